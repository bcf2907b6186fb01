//! One line of an audit log, and what it says about a key. `docs/operate/audit-log.md` describes the fields.

use std::borrow::Cow;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::num::NonZeroU32;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use serde::Deserialize;

/// The results after which a write may have been applied, besides HTTP's 5xx.
const OPEN_RESULTS: [&str; 6] = [
    "Canceled",
    "DeadlineExceeded",
    "Unavailable",
    "Unknown",
    "DataLoss",
    "Internal",
];

#[derive(Clone, Default, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
#[serde(default)]
pub struct Line {
    pub ts: String,
    pub server: String,
    pub lineage: Option<String>,
    pub starting: bool,
    api: String,
    user: String,
    user_base64: Option<String>,
    address: Option<String>,
    forwarded_for: Option<String>,
    pub op: String,
    key: String,
    key_base64: Option<String>,
    key_bytes: Option<usize>,
    created_key: String,
    created_key_base64: Option<String>,
    created_key_bytes: Option<usize>,
    range_end: String,
    range_end_base64: Option<String>,
    range_end_bytes: Option<usize>,
    recursive: bool,
    pub lease: Option<String>,
    deleted: u64,
    /// How many lines of this revision follow, if [`Self::is_applied`].
    pub more: u64,
    /// How many revisions up to this one were never used.
    pub skipped: u64,
    pub result: String,
    pub error: Option<String>,
    pub revision: Option<u64>,
    /// This and the rest are the fields of a report of lost lines.
    pub msg: String,
    dropped: u64,
    #[serde(rename = "dropped-changes")]
    dropped_changes: Option<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Action {
    Write,
    Delete,
    Expire,
    Revoke,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Done,
    Refused,
    Open,
}

/// How a line concerns a key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Match {
    Exact,
    /// The key is in the line's range or directory, and need not have existed.
    Inside,
    /// The line has only the start of a long key.
    Cut,
}

impl Line {
    pub fn time(&self) -> Option<Timestamp> {
        self.ts.parse().ok()
    }

    pub fn is_v2(&self) -> bool {
        self.op.starts_with("v2.")
    }

    /// Whether it says only what a revision has done to a key, and not who has asked for that.
    pub fn is_applied(&self) -> bool {
        self.op.ends_with(".Applied")
    }

    /// Whether it has the revision with which a member began to serve.
    pub fn is_start(&self) -> bool {
        self.op.ends_with(".Started")
    }

    /// Whether its change may have further lines, without saying so.
    pub fn may_continue(&self) -> bool {
        self.op.starts_with("Txn.") && self.action().is_some()
            || matches!(self.action(), Some(Action::Expire | Action::Revoke))
    }

    /// A hash that all lines of one change share, on all members. `None` if the line does not show the cause.
    pub fn cause(&self) -> Option<NonZeroU32> {
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        let caller = (&self.server, &self.user, &self.address);
        let hash = match self.action()? {
            _ if self.is_applied() => return None,
            Action::Expire | Action::Revoke => hasher.hash_one(&self.lease),
            _ if self.op.starts_with("Txn.") => hasher.hash_one(caller),
            _ => hasher.hash_one((caller, &self.op, &self.key)),
        };
        NonZeroU32::new(hash as u32)
    }

    /// Release 0.3 did not tell changes from reads.
    pub fn lost_changes(&self) -> u64 {
        self.dropped_changes.unwrap_or(self.dropped)
    }

    /// `None` if the line is no change of keys, and no attempt at one.
    pub fn action(&self) -> Option<Action> {
        let is_done = self.outcome() == Outcome::Done;
        match self.op.as_str() {
            "KV.Put" | "Txn.Put" | "v2.PUT" | "v2.POST" => Some(Action::Write),
            "KV.DeleteRange" | "Txn.DeleteRange" if self.deleted > 0 || !is_done => Some(Action::Delete),
            // One that has succeeded also has the line of its transaction.
            "Lock.Unlock" | "Election.Resign" if !is_done => Some(Action::Delete),
            _ if self.is_applied() && self.deleted > 0 => Some(Action::Delete),
            _ if self.is_applied() => Some(Action::Write),
            "v2.DELETE" => Some(Action::Delete),
            "Lease.Expired" | "v2.Expired" => Some(Action::Expire),
            "Lease.Revoked" => Some(Action::Revoke),
            _ => None,
        }
    }

    pub fn outcome(&self) -> Outcome {
        match self.result.as_str() {
            "OK" | "200" | "201" => Outcome::Done,
            // A quota has refused a v2 write.
            "507" => Outcome::Refused,
            result if OPEN_RESULTS.contains(&result) || result.starts_with('5') => Outcome::Open,
            _ => Outcome::Refused,
        }
    }

    pub fn concerns(&self, key: &[u8]) -> Option<Match> {
        if self.is_v2() {
            return self.concerns_v2(key);
        }
        let start = decoded(&self.key, &self.key_base64);
        let end = decoded(&self.range_end, &self.range_end_base64);
        let begins_like = |bound: &[u8], len: Option<usize>| len.is_some() && key.starts_with(bound);
        if end.is_empty() {
            return match self.key_bytes {
                Some(len) => (len == key.len() && key.starts_with(&start)).then_some(Match::Cut),
                None => (*key == *start).then_some(Match::Exact),
            };
        }
        if begins_like(&start, self.key_bytes) || begins_like(&end, self.range_end_bytes) {
            return Some(Match::Cut);
        }
        (*start <= *key && (*end == *b"\0" || *key < *end)).then_some(Match::Inside)
    }

    fn concerns_v2(&self, key: &[u8]) -> Option<Match> {
        let (path, len) = match decoded(&self.created_key, &self.created_key_base64) {
            created if created.is_empty() => (decoded(&self.key, &self.key_base64), self.key_bytes),
            created => (created, self.created_key_bytes),
        };
        // Requests for members and users have no key.
        if path.is_empty() {
            return None;
        }
        match without_slashes(key).strip_prefix(without_slashes(&path))? {
            _ if len.is_some() => Some(Match::Cut),
            [] => Some(Match::Exact),
            [b'/', ..] if self.recursive && self.op == "v2.DELETE" => Some(Match::Inside),
            _ => None,
        }
    }

    /// The keys of a line that matches [`Match::Inside`].
    pub fn range(&self) -> String {
        let start = decoded(&self.key, &self.key_base64);
        let end = decoded(&self.range_end, &self.range_end_base64);
        if self.is_v2() {
            format!("the directory {}", start.escape_ascii())
        } else {
            format!("the range [{}, {})", start.escape_ascii(), end.escape_ascii())
        }
    }

    pub fn caller(&self) -> String {
        if self.api == "internal" {
            return format!(
                "member {}, for a client that gave up a lock or an election",
                self.server
            );
        }
        let mut text = match decoded(&self.user, &self.user_base64) {
            user if user.is_empty() => "an anonymous client".to_owned(),
            user => format!("user {}", String::from_utf8_lossy(&user)),
        };
        text.extend(self.address.iter().map(|address| format!(" at {address}")));
        text.extend(
            self.forwarded_for
                .iter()
                .map(|client| format!(", forwarded for {client}")),
        );
        match self.server.as_str() {
            "" => format!("{text} ({})", self.api),
            server => format!("{text} ({}, {server})", self.api),
        }
    }
}

fn decoded<'a>(text: &'a str, base64: &Option<String>) -> Cow<'a, [u8]> {
    match base64 {
        Some(base64) => STANDARD.decode(base64).unwrap_or_default().into(),
        None => text.as_bytes().into(),
    }
}

/// `a`, `/a` and `/a/` are the same v2 key.
fn without_slashes(path: &[u8]) -> &[u8] {
    let path = path.strip_prefix(b"/").unwrap_or(path);
    path.strip_suffix(b"/").unwrap_or(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_the_server_errors_of_v2_only_a_full_quota_is_a_refusal() {
        for (result, is_open) in [("507", false), ("500", true)] {
            let line = Line {
                result: result.to_owned(),
                ..Line::default()
            };
            assert_eq!(line.outcome() == Outcome::Open, is_open, "{result}");
        }
    }
}
