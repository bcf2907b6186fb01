//! Checks a log without opening it for writing, and reads the intact entries of a corrupt one.

use std::collections::BTreeSet;
use std::path::Path;

use bytes::Bytes;

use crate::disk::Disk;
use crate::entry::{Entry, LogPos};
use crate::options::Torn;
use crate::scan::{Scan, salvage};
use crate::{Error, recover};

/// Contents of a log that passed all checks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    pub segments: usize,
    pub entries: u64,
    pub vote: Option<Bytes>,
    pub committed: Option<LogPos>,
    pub purged: Option<LogPos>,
    pub last: Option<LogPos>,
    pub clean_stop: bool,
    pub torn: Option<Torn>,
}

/// Checks every record of the log in `dir`, and that the records are consistent with each other. Returns `None` if
/// there is no log.
///
/// Changes nothing. No process may write to the log meanwhile.
pub fn check(disk: &dyn Disk, dir: &Path, applied: Option<LogPos>) -> Result<Option<Report>, Error> {
    Ok(recover::inspect(disk, dir, applied)?.map(report))
}

/// Like [`check`], but fails whenever [`Wal::open`](crate::Wal::open) would refuse the files for this owner.
pub fn check_owned(disk: &dyn Disk, dir: &Path, owner: u64, applied: Option<LogPos>) -> Result<Option<Report>, Error> {
    Ok(recover::dry_run(disk, dir, owner, applied)?.map(report))
}

fn report(scan: Scan) -> Report {
    Report {
        segments: scan.live.len(),
        entries: scan.log.next() - scan.log.first(),
        vote: scan.vote,
        committed: scan.committed,
        purged: scan.log.purged(),
        last: scan.log.last(),
        clean_stop: scan.clean_stop,
        torn: scan.torn,
    }
}

/// The owners that the valid segment headers in `dir` name.
pub fn owners(disk: &dyn Disk, dir: &Path) -> Result<BTreeSet<u64>, Error> {
    salvage::owners(&recover::segments(disk, dir)?)
}

/// All entries of `owner` from index `from` on that can still be read, in order. Corruption leaves gaps between them.
pub fn salvage(disk: &dyn Disk, dir: &Path, owner: u64, from: u64) -> Result<Vec<Entry>, Error> {
    salvage::entries(&recover::segments(disk, dir)?, owner, from)
}
