//! Tells what a data directory contains, from its identity and its markers.

use std::path::Path;

use crate::dir::{DOUBTED, Places, REMOVED, UNCHECKED};
use crate::{Error, Record};

#[derive(Clone, Debug, PartialEq)]
pub enum Contents {
    /// No identity, no store and no log.
    Empty,
    Ready(Record),
    /// The cluster has removed the member, and its data have not been moved aside yet.
    Removed(Record),
    /// The data differ from the cluster's. The member votes, but serves none of them.
    Quarantined(Record),
    /// A read has found corruption, and the whole store has not been checked since.
    Unverified(Record),
}

impl Contents {
    /// The member's identity; `None` for an empty directory.
    pub fn into_record(self) -> Option<Record> {
        match self {
            Self::Empty => None,
            Self::Ready(record) | Self::Removed(record) | Self::Quarantined(record) | Self::Unverified(record) => {
                Some(record)
            }
        }
    }
}

/// Refuses a directory of another owner or program, and one that has lost its identity or its log. Writes nothing.
pub fn inspect(root: &Path, wal_dir: Option<&Path>) -> Result<Contents, Error> {
    let places = Places::new(root, wal_dir);
    places.check()?;
    Ok(match places.record()? {
        None => Contents::Empty,
        Some(record) if places.has_marker(DOUBTED) => Contents::Quarantined(record),
        Some(record) if places.has_marker(UNCHECKED) => Contents::Unverified(record),
        Some(record) if places.has_marker(REMOVED) => Contents::Removed(record),
        Some(record) => Contents::Ready(record),
    })
}
