//! Events, nodes and errors, in the terms of etcd's v2 API.

use std::borrow::Cow;
use std::sync::Arc;

use super::node::Node;
use super::{Path, Value};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Get,
    Set,
    Create,
    Update,
    CompareAndSwap,
    Delete,
    CompareAndDelete,
    Expire,
}

impl Action {
    /// In the order of their numbers in stored events.
    pub(super) const ALL: [Self; 8] = [
        Self::Get,
        Self::Set,
        Self::Create,
        Self::Update,
        Self::CompareAndSwap,
        Self::Delete,
        Self::CompareAndDelete,
        Self::Expire,
    ];

    pub const fn name(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::Set => "set",
            Self::Create => "create",
            Self::Update => "update",
            Self::CompareAndSwap => "compareAndSwap",
            Self::Delete => "delete",
            Self::CompareAndDelete => "compareAndDelete",
            Self::Expire => "expire",
        }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct Event {
    pub action: Action,
    /// The index that the write got.
    pub index: u64,
    pub node: NodeView,
    /// The node as it was.
    pub before: Option<NodeView>,
    /// It changed only the TTL, and no waiting client is notified of it.
    pub is_refresh: bool,
}

/// A node as an event shows it, without its children.
#[derive(Clone, Debug, PartialEq)]
pub struct NodeView {
    pub path: Path,
    /// `None` for directories, and for a file that the event removed.
    pub value: Option<Value>,
    pub is_dir: bool,
    pub remaining_ttl: Option<RemainingTtl>,
    pub modified: u64,
    pub created: u64,
}

/// The remainder of a TTL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RemainingTtl {
    /// By the replicated clock, in milliseconds.
    pub end: i64,
    /// Seconds left when the view was created, rounded up.
    pub secs: i64,
}

impl RemainingTtl {
    pub(super) fn of(end: i64, clock: i64) -> Self {
        let millis = end.saturating_sub(clock).max(0) as u64;
        Self {
            end,
            secs: millis.div_ceil(1000) as i64,
        }
    }
}

impl NodeView {
    pub(super) fn of(path: &Path, node: &Node, clock: i64) -> Self {
        Self {
            path: path.clone(),
            value: node.value().cloned(),
            is_dir: node.is_dir(),
            remaining_ttl: node.end.map(|end| RemainingTtl::of(end, clock)),
            modified: node.modified,
            created: node.created,
        }
    }
}

/// A write, and the nodes that it removed.
#[derive(Clone, Debug, PartialEq)]
pub struct Change {
    pub event: Arc<Event>,
    /// The paths of all nodes that were removed, that of the event's own node included.
    pub removed: Vec<Path>,
}

/// The reason why a request was refused. Nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error {
    pub code: ErrorCode,
    pub cause: Cause,
    /// The index of the tree.
    pub index: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cause {
    /// A path, or a sentence.
    Text(Vec<u8>),
    /// The expected and the actual side of each condition that failed. The actual value is shared with the tree, because
    /// one entry can have thousands of short commands that fail on the same large value.
    Comparison(Vec<(Value, Value)>),
}

impl Cause {
    /// The cause in etcd's words.
    pub fn text(&self) -> Cow<'_, [u8]> {
        let differences = match self {
            Self::Text(text) => return text.into(),
            Self::Comparison(differences) => differences,
        };
        let mut parts: Vec<&[u8]> = Vec::new();
        for (expected, actual) in differences {
            let opening: &[u8] = if parts.is_empty() { b"[" } else { b" [" };
            parts.extend([opening, expected, b" != ", actual, b"]"]);
        }
        parts.concat().into()
    }
}

macro_rules! codes {
    ($($name:ident = $code:literal, $status:literal, $message:literal;)*) => {
        /// Errors of the tree, with the numbers and texts of etcd.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum ErrorCode { $($name = $code,)* }

        impl ErrorCode {
            pub const fn number(self) -> u16 {
                self as u16
            }

            /// The status of the HTTP response.
            pub const fn status(self) -> u16 {
                match self { $(Self::$name => $status,)* }
            }

            pub const fn message(self) -> &'static str {
                match self { $(Self::$name => $message,)* }
            }
        }
    };
}

codes! {
    KeyNotFound = 100, 404, "Key not found";
    CompareFailed = 101, 412, "Compare failed";
    NotAFile = 102, 403, "Not a file";
    NotADirectory = 104, 400, "Not a directory";
    KeyExists = 105, 412, "Key already exists";
    RootIsReadOnly = 107, 400, "Root is read only";
    DirectoryNotEmpty = 108, 403, "Directory not empty";
    HistoryCleared = 401, 400, "The event in requested index is outdated and cleared";
}
