//! The database file of etcd, which is also its snapshot: a B+ tree of [bbolt](https://github.com/etcd-io/bbolt) with
//! one bucket for each kind of data.
//!
//! ```text
//! page 0, 1  meta: where the root is, how many pages there are
//! page 2     free pages: none in a new file
//! then       of each bucket: leaf pages, and above them branch pages
//! last page  the root, a leaf page with the buckets
//! ```
//!
//! * [`page`] — the layout of pages;
//! * [`writer`] — writes a file from its first byte to its last, without going back;
//! * [`reader`] — reads a file and checks all of its pages; [`live`] — reads it while etcd commits to it;
//! * [`scan`] — one interface to both;
//! * [`snapshot`] — the hash at the end of a snapshot, and what its status says;
//! * [`schema`] — etcd's buckets, and how it encodes what is in them.
//!
//! A member of etcd 3.5 and older has more than its database: the entries after the last commit of it, and the keys of
//! the v2 API.
//!
//! * [`wal`] — reads its log; [`raft`] and [`v3`] — what the log contains;
//! * [`v2`] — reads the keys of the v2 API from its raft snapshots;
//! * [`raft_state`] — writes the log and the raft snapshot with which a member starts on a database.

#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod live;
pub mod page;
pub mod raft;
pub mod raft_state;
pub mod reader;
pub mod scan;
pub mod schema;
pub mod snapshot;
pub mod v2;
pub mod v3;
pub mod wal;
pub mod writer;

pub use reader::{Bucket, Reader};
pub use writer::{Size, Writer};

/// Whether etcd may write to a member's files while they are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    Stopped,
    Running,
}
