//! Reads a whole log: restores its state, finds its end, and decides whether that end is a torn batch or corruption.
//!
//! A scan only reads. It replays the records in order. The first invalid one is either the torn end of a batch that was
//! never acknowledged, or corruption. It is corruption if later data shows that this location had been synced: a later
//! batch that says so, a later segment, the committed position, or the position that the backend has applied.

use std::sync::Arc;

use bytes::Bytes;

use crate::disk::File;
use crate::entry::LogPos;
use crate::format::{self, BATCH, HEADER, Head, HeaderFault, Kind, RECORD, Record};
use crate::log::Log;
use crate::owner::Owner;
use crate::segment::{Location, SegmentId};
use crate::{Error, Torn};

mod replay;
pub(crate) mod salvage;
pub(crate) mod window;

use replay::Replay;
use window::Window;

/// A file named as a segment of the log.
#[derive(Clone, Debug)]
pub(crate) struct Segment {
    pub id: SegmentId,
    /// Length of the file.
    pub bytes: u64,
    pub file: Arc<dyn File>,
}

/// A segment that the log uses.
#[derive(Clone, Debug)]
pub(crate) struct LiveSegment {
    pub segment: Segment,
    /// Largest index of an entry in this segment. Once the log is purged up to it, the segment is no longer needed.
    pub max_index: Option<u64>,
}

/// The result of a scan: the state of the log and its files.
#[derive(Debug)]
pub(crate) struct Scan {
    pub log: Log,
    pub vote: Option<Bytes>,
    pub committed: Option<LogPos>,
    /// Segments in use, oldest first. The writer continues in the last one.
    pub live: Vec<LiveSegment>,
    /// Segments that were purged but not yet released when the process exited.
    pub retired: Vec<Segment>,
    /// The prepared next segment, which was never written to.
    pub next: Option<Segment>,
    /// Files named as segments that were never written to and cannot become the next one.
    pub unused: Vec<Segment>,
    /// The oldest segment that is still needed.
    pub oldest: SegmentId,
    /// Where the log ends.
    pub end: Location,
    /// Everything before this is known to have been synced.
    pub synced: Location,
    pub session: u32,
    pub clean_stop: bool,
    pub torn: Option<Torn>,
}

impl Scan {
    /// The scan of a new log, with one empty segment.
    pub(crate) fn of_new_log(first: LiveSegment) -> Self {
        let start = Location {
            segment: first.segment.id,
            offset: HEADER as u64,
        };
        Self {
            log: Log::default(),
            vote: None,
            committed: None,
            oldest: first.segment.id,
            live: vec![first],
            retired: Vec::new(),
            next: None,
            unused: Vec::new(),
            end: start,
            synced: start,
            session: 0,
            clean_stop: true,
            torn: None,
        }
    }
}

/// Bytes per disk read during replay.
const READ_BYTES: u64 = 1 << 20;
/// Bytes per disk read when only the first two records of a segment are needed.
const START_READ_BYTES: u64 = 4 << 10;
/// No batch begins in zeros, because its length is never zero. Most space after the end of a log is zeros, so the
/// search for later batches skips them in blocks of this size.
static BLANK: [u8; 4 << 10] = [0; 4 << 10];

/// Facts from the first two records of a segment in use.
struct SegmentStart {
    /// Where the segment before it ends.
    previous_end: Location,
    session: u32,
    oldest: SegmentId,
}

fn opening(segment: &Segment) -> Result<Option<SegmentStart>, Error> {
    if segment.bytes < (HEADER + BATCH + RECORD) as u64 {
        return Ok(None);
    }
    let mut window = Window::new(segment, START_READ_BYTES);
    // A record with a valid checksum was written at this location, so a wrong kind is corruption.
    let wrong = |offset: usize, what: String| Error::corruption(segment.id, offset as u64, what);
    let Ok((head, body)) = window.record(HEADER as u64)? else {
        return Ok(None);
    };
    let (batch, session) = match format::decode(head.kind, body).map_err(|what| wrong(HEADER, what))? {
        Record::Batch(batch) => (batch, head.session),
        other => return Err(wrong(HEADER, format!("a {:?} record begins the segment", other.kind()))),
    };
    let second = HEADER + BATCH;
    let Ok((head, body)) = window.record(second as u64)? else {
        return Ok(None);
    };
    match format::decode(head.kind, body).map_err(|what| wrong(second, what))? {
        Record::State(state) => Ok(Some(SegmentStart {
            previous_end: batch.synced,
            session,
            oldest: SegmentId(state.oldest),
        })),
        other => Err(wrong(
            second,
            format!("a {:?} record where the state should be", other.kind()),
        )),
    }
}

/// Replays the segments of a log, which must be sorted. Returns `None` if there is no log yet.
pub(crate) fn scan(
    segments: Vec<Segment>,
    owner: &mut Owner<'_>,
    applied: Option<LogPos>,
    dispensable_upto: Option<u64>,
) -> Result<Option<Scan>, Error> {
    let mut faults = Vec::with_capacity(segments.len());
    for segment in &segments {
        faults.push(header_fault(segment, owner)?);
    }
    // The log is the last run of consecutive numbers. Segments before a gap should be purged ones; if one of them is
    // still needed, the check for the oldest segment below finds that.
    let run = (1..segments.len())
        .rev()
        .find(|&at| segments[at - 1].id.next() != segments[at].id)
        .unwrap_or(0);
    let mut openings = Vec::with_capacity(segments.len());
    for (at, segment) in segments.iter().enumerate() {
        openings.push(if at < run { None } else { opening(segment)? });
    }
    let Some(used) = openings.iter().rposition(Option::is_some) else {
        return match segments.last() {
            None => Ok(None),
            // The log's first start ended before it wrote anything.
            Some(last)
                if last.id == SegmentId::FIRST && later_batch(&segments, last.id, HEADER as u64, 0)?.is_none() =>
            {
                Ok(None)
            }
            Some(last) => Err(Error::corruption(
                last.id,
                HEADER as u64,
                "no segment has a readable first batch",
            )),
        };
    };
    let oldest = openings.iter().flatten().map(|opening| opening.oldest).max();
    let start = (run..used).find(|&at| Some(segments[at].id) >= oldest).unwrap_or(used);
    for (at, segment) in segments.iter().enumerate().skip(start) {
        if at <= used && openings[at].is_none() {
            return Err(Error::corruption(
                segment.id,
                HEADER as u64,
                "its first batch is unreadable and later segments exist",
            ));
        }
        // A segment gets its name only after its full length is synced. If it is shorter now, data was lost.
        if let Some(Fault { what, .. }) = faults[at].as_ref().filter(|fault| at <= used || fault.short) {
            return Err(Error::corruption(segment.id, 0, format!("its header is wrong: {what}")));
        }
    }
    let mut replay = Replay::new(segments[start].id, applied, dispensable_upto);
    for (at, segment) in segments.iter().enumerate().take(used + 1).skip(start) {
        let next = if at < used { openings[at + 1].as_ref() } else { None };
        replay.segment(segment, next, &segments[at..])?;
    }
    // The State records may name an older segment as needed, if a later purge has released it. Only a purge may do
    // that.
    if replay.oldest < segments[start].id {
        return Err(Error::corruption(replay.oldest, 0, "the file is missing"));
    }
    let mut scan = replay.finish()?;
    for (at, segment) in segments.into_iter().enumerate() {
        if at < start {
            scan.retired.push(segment);
        } else if at == used + 1 && faults[at].is_none() {
            scan.next = Some(segment);
        } else if at > used {
            scan.unused.push(segment);
        }
    }
    let dead = scan
        .live
        .iter()
        .take_while(|live| live.segment.id < scan.oldest)
        .count();
    scan.retired.extend(scan.live.drain(..dead).map(|live| live.segment));
    Ok(Some(scan))
}

/// A fault in a segment's header.
struct Fault {
    what: String,
    /// The file does not have its original length.
    short: bool,
}

/// Checks a segment's header. A newer format version or another owner is an error at once, because no other file of the
/// log may be used then.
fn header_fault(segment: &Segment, owner: &mut Owner<'_>) -> Result<Option<Fault>, Error> {
    let bytes = segment.bytes;
    if bytes < format::SEGMENT_BYTES_MIN {
        return Ok(Some(Fault {
            what: format!("the file has only {bytes} bytes"),
            short: true,
        }));
    }
    let mut header = [0; HEADER];
    let read = segment.file.read_at(&mut header, 0);
    read.map_err(|e| Error::io("read log segment", segment.id.file_name(), e))?;
    owner.check(segment.id, &header)?;
    let fault = |what: String| Ok(Some(Fault { what, short: false }));
    match format::check_header(&header, segment.id, bytes) {
        Ok(()) => Ok(None),
        Err(HeaderFault::Version(found)) => Err(Error::Version {
            segment: segment.id,
            found,
            supported: format::VERSION,
        }),
        Err(HeaderFault::Magic) => fault("the file is not a log segment".into()),
        Err(HeaderFault::Checksum) => fault("wrong checksum".into()),
        Err(HeaderFault::Id(id)) => fault(format!("it belongs to segment {}", SegmentId(id))),
        Err(HeaderFault::Bytes(made)) => {
            let what = format!("the segment was made with {made} bytes, the file has {bytes}");
            Ok(Some(Fault { what, short: true }))
        }
    }
}

/// A batch found after an invalid record, which proves that the record had been synced.
struct LaterBatch {
    at: Location,
    synced: Location,
}

/// Searches after `(segment, offset)` for a batch that was written when that location was already synced. Ignores
/// batches of sessions before `session`.
fn later_batch(
    segments: &[Segment],
    segment: SegmentId,
    offset: u64,
    session: u32,
) -> Result<Option<LaterBatch>, Error> {
    let bad = Location { segment, offset };
    for segment in segments.iter().filter(|s| s.id >= bad.segment) {
        let mut window = Window::new(segment, READ_BYTES);
        let mut at = if segment.id == bad.segment {
            (offset + 8).max(HEADER as u64)
        } else {
            HEADER as u64
        };
        while at + BATCH as u64 <= segment.bytes {
            if at.is_multiple_of(BLANK.len() as u64) {
                at = window.skip_blank(at, &BLANK)?;
                if at + BATCH as u64 > segment.bytes {
                    break;
                }
            }
            let head = Head::parse(window.get(at, RECORD)?);
            if head.kind == Kind::Batch as u8
                && head.len == format::BATCH_BODY
                && head.session >= session
                && let Ok((head, body)) = window.record(at)?
                && let Ok(Record::Batch(batch)) = format::decode(head.kind, body)
                && batch.synced > bad
            {
                return Ok(Some(LaterBatch {
                    at: Location {
                        segment: segment.id,
                        offset: at,
                    },
                    synced: batch.synced,
                }));
            }
            at += 8;
        }
    }
    Ok(None)
}

/// Checks that the log has, or has purged, the entry at `pos`. `what` is the state in which that entry is known to be,
/// for the error text.
pub(crate) fn check_reaches(log: &Log, pos: Option<LogPos>, what: &str) -> Result<(), String> {
    let Some(pos) = pos else { return Ok(()) };
    let last = log.last();
    if last.is_none_or(|last| last.index < pos.index) {
        let last = last.map_or("nothing".to_owned(), |last| last.to_string());
        return Err(format!(
            "the log ends with {last}, but {pos} (term/index) is already {what}"
        ));
    }
    match log.term_at(pos.index) {
        Some(term) if term != pos.term => Err(format!(
            "the log has term {term} at index {}, but {pos} (term/index) is already {what}",
            pos.index
        )),
        _ => Ok(()),
    }
}
