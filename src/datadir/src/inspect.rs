//! Tells what a data directory contains, from its identity and its markers.

use std::path::Path;

use crate::dir::{Paths, QUARANTINED, REMOVED, RESTORING};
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
}

/// Refuses a directory of another owner or program, and one that has lost its identity or its log. Writes nothing.
pub fn inspect(root: &Path, wal_dir: Option<&Path>) -> Result<Contents, Error> {
    let paths = Paths::new(root, wal_dir);
    paths.check()?;
    Ok(match paths.record()? {
        // A start would found an empty cluster in place of the restored one.
        None if root.join(RESTORING).exists() => {
            return Err(Error::RestoreUnfinished {
                path: root.join(RESTORING),
            });
        }
        None => Contents::Empty,
        Some(record) if paths.has_marker(QUARANTINED) => Contents::Quarantined(record),
        Some(record) if paths.has_marker(REMOVED) => Contents::Removed(record),
        Some(record) => Contents::Ready(record),
    })
}
