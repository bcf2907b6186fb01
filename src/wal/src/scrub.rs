//! Checks the records of an open log, so that corruption is found before a start refuses the log.

use std::ops::ControlFlow;

use crate::Error;
use crate::format::{self, BATCH, HEADER, Head, RECORD, Record, record_bytes};
use crate::queue::Shared;
use crate::scan::Segment;
use crate::scan::window::Window;
use crate::segment::{Location, SegmentId};

const SLICE_BYTES: u64 = 1 << 20;
/// A slice takes several reads, because the thread's heap would keep a larger buffer.
const READ_BYTES: u64 = 128 << 10;

/// The position of one pass over the log, for [`Wal::scrub`](crate::Wal::scrub).
#[derive(Debug, Default)]
pub struct Scrub {
    next: Option<Location>,
    skips_cache: bool,
}

impl Scrub {
    /// With `skips_cache`, the pass reads from the device, and not from the page cache.
    pub fn new(skips_cache: bool) -> Self {
        Self {
            next: None,
            skips_cache,
        }
    }

    pub(crate) fn step(&mut self, shared: &Shared) -> Result<ControlFlow<()>, Error> {
        let (files, synced) = {
            let core = shared.core.lock();
            (core.files.clone(), core.synced)
        };
        let first = self.next.map_or(SegmentId(0), |next| next.segment);
        let mut segments = files.range(first..).map(|(id, file)| {
            let bytes = file
                .len()
                .map_err(|e| Error::io("read log segment", id.file_name(), e))?;
            let (id, file) = (*id, file.clone());
            Ok::<_, Error>(Segment { id, bytes, file })
        });
        let Some(segment) = segments.next().transpose()? else {
            return Ok(ControlFlow::Break(()));
        };
        let Some(synced) = synced.filter(|synced| synced.segment >= segment.id) else {
            return Ok(ControlFlow::Break(()));
        };
        let from = self.next.filter(|next| next.segment == segment.id);
        let checked = match segments.next().transpose()?.filter(|_| synced.segment > segment.id) {
            Some(next) => previous_end(&next),
            None => Ok(synced.offset),
        };
        match checked.and_then(|end| check(&segment, from.map_or(0, |from| from.offset), end, self.skips_cache)) {
            Ok(next) => self.next = Some(next),
            // The segment was purged meanwhile, and its file may have been reused.
            Err(_) if !shared.core.lock().files.contains_key(&segment.id) => {}
            // An unreadable sector would stop the next start, too.
            Err(Error::Io { source, .. }) => return Err(Error::corruption(segment.id, 0, source.to_string())),
            Err(error) => return Err(error),
        }
        Ok(ControlFlow::Continue(()))
    }
}

/// Where the segment before this one ends.
fn previous_end(segment: &Segment) -> Result<u64, Error> {
    let corrupt = |what| Error::corruption(segment.id, HEADER as u64, what);
    let mut window = Window::new(segment, 0);
    let (head, body) = window.record(HEADER as u64)?.map_err(corrupt)?;
    match format::decode(head.kind, body).map_err(corrupt)? {
        Record::Batch(batch) => Ok(batch.synced.offset),
        _ => Err(corrupt("it does not begin with a batch".to_owned())),
    }
}

/// Checks one slice of the records before `end`, and returns where the next one begins.
fn check(segment: &Segment, from: u64, end: u64, skips_cache: bool) -> Result<Location, Error> {
    let id = segment.id;
    if end > segment.bytes || segment.bytes < HEADER as u64 {
        return Err(Error::corruption(id, segment.bytes, "the file was cut short"));
    }
    let mut window = Window::new(segment, READ_BYTES.min(end));
    window.skips_cache = skips_cache;
    let is_valid = |header| format::check_header(header, id, segment.bytes).is_ok();
    if from == 0 && !window.get(0, HEADER)?.first_chunk().is_some_and(is_valid) {
        return Err(Error::corruption(id, 0, "its header is not valid"));
    }
    let mut offset = from.max(HEADER as u64);
    let mut batch_end = offset;
    while offset < end {
        if offset >= batch_end.max(from + SLICE_BYTES) {
            return Ok(Location { segment: id, offset });
        }
        let corrupt = |what| Error::corruption(id, offset, what);
        // Before the record is read, because a corrupt length could take more memory than the member has.
        let len = record_bytes(Head::parse(window.get(offset.min(end - RECORD as u64), RECORD)?).len);
        if len > BATCH && offset + len as u64 > batch_end {
            return Err(corrupt("a record is longer than its batch".to_owned()));
        }
        let (head, body) = window.record(offset)?.map_err(corrupt)?;
        if let Record::Batch(batch) = format::decode(head.kind, body).map_err(corrupt)? {
            batch_end = offset + u64::from(batch.bytes);
        }
        offset += len as u64;
    }
    Ok(Location {
        segment: id.next(),
        offset: 0,
    })
}
