//! Finds the files of a log, replays it, and prepares the directory for further writes.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use crate::disk::{Disk, File};
use crate::format::HEADER;
use crate::owner::Owner;
use crate::preallocate::{PreparedSegment, Preparer, Spare, is_copied_on_write};
use crate::scan::{self, LiveSegment, Scan, Segment};
use crate::segment::{self, Name, SegmentId};
use crate::{Error, LogPos, Options};

/// The log's files in its directory.
#[derive(Debug, Default)]
struct Files {
    segments: Vec<Segment>,
    spares: Vec<SegmentId>,
    unfinished: bool,
}

type Open = fn(&dyn Disk, &Path) -> io::Result<Arc<dyn File>>;

fn list(disk: &dyn Disk, dir: &Path, open: Open) -> Result<Files, Error> {
    let mut files = Files::default();
    let mut segments = BTreeMap::new();
    for name in disk.list(dir).map_err(|e| Error::io("list log directory", dir, e))? {
        match segment::parse(&name) {
            Name::Segment(id) => {
                segments.insert(id, dir.join(name));
            }
            Name::Spare(id) => files.spares.push(id),
            Name::Unfinished => files.unfinished = true,
            Name::Foreign => {}
        }
    }
    for (id, path) in segments {
        let file = open(disk, &path).map_err(|e| Error::io("open log segment", &path, e))?;
        let bytes = file
            .len()
            .map_err(|e| Error::io("read length of log segment", &path, e))?;
        files.segments.push(Segment { id, bytes, file });
    }
    Ok(files)
}

/// Reads the log in `dir` without changing anything.
pub(crate) fn inspect(disk: &dyn Disk, dir: &Path, applied: Option<LogPos>) -> Result<Option<Scan>, Error> {
    let files = list(disk, dir, |disk, path| disk.open_read(path))?;
    scan::scan(files.segments, &mut Owner::new(dir, 0), applied, None)
}

/// Like [`list`], for reading. A missing directory has no files.
fn list_existing(disk: &dyn Disk, dir: &Path) -> Result<Files, Error> {
    match disk.list(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Files::default()),
        _ => list(disk, dir, |disk, path| disk.open_read(path)),
    }
}

pub(crate) fn segments(disk: &dyn Disk, dir: &Path) -> Result<Vec<Segment>, Error> {
    Ok(list_existing(disk, dir)?.segments)
}

/// Runs the checks of [`recover`] without changing anything.
pub(crate) fn dry_run(disk: &dyn Disk, dir: &Path, owner: u64, applied: Option<LogPos>) -> Result<Option<Scan>, Error> {
    let files = list_existing(disk, dir)?;
    let mut owner = Owner::new(dir, owner);
    let Some(scan) = scan::scan(files.segments, &mut owner, applied, None)? else {
        return check_new(applied).map(|()| None);
    };
    for id in files.spares {
        spare_bytes(disk, &dir.join(segment::spare_name(id)), id, &mut owner)?;
    }
    Ok(Some(scan))
}

/// A log may be new only if no entry has been applied.
fn check_new(applied: Option<LogPos>) -> Result<(), Error> {
    scan::check_reaches(&Default::default(), applied, "applied")
        .map_err(|what| Error::corruption(SegmentId::FIRST, 0, what))
}

/// Recovers the log, or creates one if there is none. Afterwards its file names are durable, leftovers are removed, and
/// `preparer` has the spares.
///
/// Purged segments are kept for now, because their purge may have been read from the page cache only.
/// [`Writer::open`](crate::writer::Writer::open) makes it durable and then releases them.
pub(crate) fn recover(disk: &Arc<dyn Disk>, options: &Options, preparer: &Preparer) -> Result<Scan, Error> {
    let dir = &options.dir;
    create_dir(disk.as_ref(), dir)?;
    let files = list(disk.as_ref(), dir, |disk, path| disk.open(path))?;
    let mut owner = Owner::new(dir, options.owner);
    let found = scan::scan(files.segments, &mut owner, options.applied, options.dispensable_upto)?;
    let remove = |name: String| {
        let path = dir.join(name);
        disk.remove(&path)
            .map_err(|e| Error::io("remove log leftover", path, e))
    };
    if files.unfinished {
        remove(segment::UNFINISHED.to_owned())?;
    }
    let mut spares = Vec::new();
    for id in files.spares {
        let path = dir.join(segment::spare_name(id));
        // Without a log, the spares are from a deleted one. A new log counts segments from 1 again, so old records in a
        // reused spare could have valid checksums.
        let mut keep = found.is_some() && spares.len() < options.spare_segments;
        if keep {
            let bytes = spare_bytes(disk.as_ref(), &path, id, &mut owner)?;
            keep = bytes == Some(options.segment_bytes) && !is_copied_on_write(disk.as_ref(), &path);
        }
        if keep {
            let bytes = options.segment_bytes;
            spares.push(Spare { id, bytes });
        } else {
            remove(segment::spare_name(id))?;
        }
    }
    let Some(mut scan) = found else {
        check_new(options.applied)?;
        disk.sync_dir(dir)
            .map_err(|e| Error::io("sync log directory", dir, e))?;
        preparer.adopt(Vec::new(), None, owner.number());
        let fresh = preparer.create_first()?;
        return Ok(Scan::of_new_log(fresh.into()));
    };
    for unused in scan.unused.drain(..) {
        remove(unused.id.file_name())?;
    }
    disk.sync_dir(dir)
        .map_err(|e| Error::io("sync log directory", dir, e))?;
    let ready = scan.next.take().map(|Segment { id, bytes, file }| PreparedSegment {
        id,
        bytes,
        file,
        is_recycled: false,
    });
    preparer.adopt(spares, ready, owner.number());
    Ok(scan)
}

/// Creates the directory, and makes it and all parents created for it durable.
fn create_dir(disk: &dyn Disk, dir: &Path) -> Result<(), Error> {
    let parents = || dir.ancestors().skip(1).filter(|parent| !parent.as_os_str().is_empty());
    let missing = |dir: &Path| matches!(disk.list(dir), Err(e) if e.kind() == io::ErrorKind::NotFound);
    // Sync the parent even if the directory exists: an earlier start may have created it and ended before the sync.
    let made = 1 + parents().take_while(|parent| missing(parent)).count();
    disk.create_dir_all(dir)
        .map_err(|e| Error::io("create log directory", dir, e))?;
    for parent in parents().take(made) {
        disk.sync_dir(parent)
            .map_err(|e| Error::io("sync directory", parent, e))?;
    }
    Ok(())
}

/// Length of a spare, or `None` if its header is not valid and so names no owner.
fn spare_bytes(disk: &dyn Disk, path: &Path, id: SegmentId, owner: &mut Owner<'_>) -> Result<Option<u64>, Error> {
    let failed = |e| Error::io("read spare log segment", path, e);
    let file = disk.open_read(path).map_err(failed)?;
    let bytes = file.len().map_err(failed)?;
    if bytes < HEADER as u64 {
        return Ok(None);
    }
    let mut header = [0; HEADER];
    file.read_at(&mut header, 0).map_err(failed)?;
    Ok(owner.check(id, &header)?.then_some(bytes))
}

impl From<PreparedSegment> for LiveSegment {
    fn from(PreparedSegment { id, bytes, file, .. }: PreparedSegment) -> Self {
        Self {
            segment: Segment { id, bytes, file },
            max_index: None,
        }
    }
}
