//! Replays the records of a log in order, and checks each against the state so far.

use bytes::Bytes;

use super::window::Window;
use super::{LaterBatch, LiveSegment, READ_BYTES, Scan, Segment, SegmentStart, check_reaches, later_batch};
use crate::entry::LogPos;
use crate::format::{self, BATCH, ENTRY_BODY, HEADER, Head, RECORD, Record, record_bytes};
use crate::log::Log;
use crate::segment::{Location, SegmentId};
use crate::{Error, Torn};

/// Bounds of the batch that is being replayed.
#[derive(Clone, Copy)]
struct Extent {
    start: u64,
    end: u64,
    records_left: u32,
}

pub(super) struct Replay {
    log: Log,
    vote: Option<Bytes>,
    committed: Option<LogPos>,
    pub(super) oldest: SegmentId,
    live: Vec<LiveSegment>,
    end: Location,
    synced: Location,
    session: u32,
    /// The last record was an End record.
    clean_stop: bool,
    torn: Option<Torn>,
    /// The State record of the first segment has been replayed.
    begun: bool,
    /// See [`crate::Options::dispensable_upto`].
    dispensable_upto: Option<u64>,
    applied: Option<LogPos>,
    /// The index of each entry with a corrupt payload, and the error if that entry turns out to be needed.
    corrupt_entries: Vec<(u64, Error)>,
}

impl Replay {
    pub(super) fn new(first: SegmentId, applied: Option<LogPos>, dispensable_upto: Option<u64>) -> Self {
        let start = Location {
            segment: first,
            offset: HEADER as u64,
        };
        Self {
            log: Log::default(),
            vote: None,
            committed: None,
            oldest: SegmentId(0), // set by the first State record
            live: Vec::new(),
            end: start,
            synced: start,
            session: 0,
            clean_stop: false,
            torn: None,
            begun: false,
            applied,
            dispensable_upto,
            corrupt_entries: Vec::new(),
        }
    }

    /// Replays one segment. `next` is the start of the next segment and says where this one ends. For the last segment
    /// it is `None`: its records end at the first invalid one, unless a later batch in `rest` shows that to be
    /// corruption. `rest` holds this segment and all after it.
    pub(super) fn segment(
        &mut self,
        segment: &Segment,
        next: Option<&SegmentStart>,
        rest: &[Segment],
    ) -> Result<(), Error> {
        let id = segment.id;
        let last = next.is_none();
        let limit = match next.map(|next| next.previous_end) {
            Some(end) if end.segment == id && end.offset <= segment.bytes => end.offset,
            Some(end) => {
                let what = format!(
                    "it says that the segment before it is {} and ends at {}",
                    end.segment, end.offset
                );
                return Err(Error::corruption(id.next(), HEADER as u64, what));
            }
            None => segment.bytes,
        };
        self.live.push(LiveSegment {
            segment: segment.clone(),
            max_index: None,
        });
        let mut window = Window::new(segment, READ_BYTES);
        let mut at = HEADER as u64;
        let mut extent = Extent {
            start: at,
            end: at,
            records_left: 0,
        };
        let mut batch_with_corrupt_entry = None;
        loop {
            if at == limit
                && let Some(next) = next
            {
                // An incomplete batch is fine if a later start cut it off and put its Open record into the next
                // segment. That segment then has a higher session.
                if at < extent.end && next.session == self.session {
                    return Err(Error::corruption(
                        id,
                        at,
                        format!("the batch at {} is incomplete", extent.start),
                    ));
                }
                break;
            }
            let stop = if at > limit {
                "the records go on beyond the end of the segment".to_owned()
            } else {
                match window.record(at)? {
                    Ok((head, _)) if head.session < self.session => "an old record from before a restart".to_owned(),
                    Ok((head, body)) => {
                        let corruption = |what: String| Error::corruption(id, at, what);
                        let record = format::decode(head.kind, body).map_err(corruption)?;
                        let location = Location {
                            segment: id,
                            offset: at,
                        };
                        let bytes = record_bytes(head.len) as u64;
                        self.extent(&mut extent, location, segment.bytes, head.session, &record, bytes)
                            .map_err(corruption)?;
                        self.session = head.session;
                        self.record(location, &record).map_err(corruption)?;
                        self.clean_stop = record == Record::End;
                        at += bytes;
                        continue;
                    }
                    Err(stop) => stop,
                }
            };
            let later = if last {
                later_batch(rest, id, at, self.session)?
            } else {
                None
            };
            if self.dispensable_upto.is_some()
                && let Some((pos, len)) = self.next_entry(&mut window, at, extent, limit)?
                // Otherwise it may be the torn end of the log.
                && (!last || later.is_some() || self.applied.is_some_and(|applied| pos.index <= applied.index))
            {
                self.push_entry(
                    pos,
                    len,
                    Location {
                        segment: id,
                        offset: at,
                    },
                );
                self.corrupt_entries.push((pos.index, Error::corruption(id, at, stop)));
                extent.records_left -= 1;
                batch_with_corrupt_entry = Some(extent.start);
                at += record_bytes(ENTRY_BODY + len) as u64;
                continue;
            }
            if !last {
                return Err(Error::corruption(id, at, stop));
            }
            if let Some(LaterBatch { at: later, synced }) = later {
                // If the later batch was written when the log was already in a later segment, this segment may well end
                // here. Then the corruption is at the start of the next segment.
                let bad = if synced.segment > id {
                    Location {
                        segment: id.next(),
                        offset: HEADER as u64,
                    }
                } else {
                    Location {
                        segment: id,
                        offset: at,
                    }
                };
                let what = format!(
                    "{stop}, but the batch at {} of segment {} was written after this had been synced",
                    later.offset, later.segment
                );
                return Err(Error::corruption(bad.segment, bad.offset, what));
            }
            // That batch was synced, so it is not torn. The entry's length may be what is corrupt.
            if batch_with_corrupt_entry == Some(extent.start) && (at < extent.end || extent.records_left > 0) {
                return Err(Error::corruption(id, at, stop));
            }
            if at < extent.end {
                self.torn = Some(Torn {
                    segment: id,
                    offset: at,
                    what: stop,
                });
                self.clean_stop = false;
            }
            break;
        }
        self.end = Location {
            segment: id,
            offset: at,
        };
        Ok(())
    }

    /// The position and the payload's length of an invalid record, if it begins exactly as the log's next entry would. No vote or
    /// truncation turns into that by chance. With a wrong length, the records no longer add up to their batch.
    fn next_entry(
        &self,
        window: &mut Window<'_>,
        at: u64,
        extent: Extent,
        limit: u64,
    ) -> Result<Option<(LogPos, usize)>, Error> {
        let end = extent.end.min(limit);
        if extent.records_left == 0 || at + (RECORD + ENTRY_BODY) as u64 > end {
            return Ok(None);
        }
        let start = window.get(at, RECORD + ENTRY_BODY)?;
        let head = Head::parse(start);
        let Ok(Record::Entry { pos, .. }) = format::decode(head.kind, &start[RECORD..]) else {
            return Ok(None);
        };
        let fits = head.len >= ENTRY_BODY && at + record_bytes(head.len) as u64 <= end;
        // The term must be known from the entry before, because the record's own may be what is corrupt.
        let follows = self
            .log
            .last()
            .is_some_and(|last| last.term == pos.term && last.index + 1 == pos.index);
        Ok((fits && follows && head.session == self.session).then(|| (pos, head.len - ENTRY_BODY)))
    }

    fn push_entry(&mut self, pos: LogPos, len: usize, at: Location) {
        self.log.push_written(pos, len, at);
        if let Some(live) = self.live.last_mut() {
            live.max_index = live.max_index.max(Some(pos.index));
        }
    }

    /// Checks a record against the bounds of its batch.
    fn extent(
        &mut self,
        extent: &mut Extent,
        at: Location,
        segment_bytes: u64,
        session: u32,
        record: &Record<'_>,
        bytes: u64,
    ) -> Result<(), String> {
        if let Record::Batch(batch) = record {
            // A batch may begin inside another one only after a restart, which cut off the incomplete one.
            if at.offset < extent.end && session == self.session {
                return Err(format!("a batch begins inside the one at {}", extent.start));
            }
            if at.offset == extent.end && extent.records_left != 0 {
                return Err(format!(
                    "the batch at {} holds {} records too few",
                    extent.start, extent.records_left
                ));
            }
            if batch.synced > at {
                return Err("the batch claims to be synced before it is written".into());
            }
            let len = u64::from(batch.bytes);
            let left = segment_bytes - at.offset;
            if len > left || len < bytes || !len.is_multiple_of(8) {
                return Err(format!("the batch claims {len} bytes, {left} are left"));
            }
            *extent = Extent {
                start: at.offset,
                end: at.offset + len,
                records_left: batch.records,
            };
            self.synced = self.synced.max(batch.synced);
            return Ok(());
        }
        if at.offset + bytes > extent.end || extent.records_left == 0 || session != self.session {
            return Err(format!("a {:?} record outside any batch", record.kind()));
        }
        extent.records_left -= 1;
        Ok(())
    }

    fn record(&mut self, at: Location, record: &Record<'_>) -> Result<(), String> {
        match record {
            Record::Batch(_) | Record::Open | Record::End => {}
            Record::State(state) => {
                if at.offset != (HEADER + BATCH) as u64 {
                    return Err("a State record that is not at the start of the segment".into());
                }
                self.state(state, at.segment)?;
            }
            Record::Entry { pos, payload } => {
                let last = self.log.last();
                if !Log::follows(last, *pos) {
                    let last = last.map_or("nothing".to_owned(), |last| last.to_string());
                    return Err(format!("entry {pos} follows {last} (term/index)"));
                }
                self.push_entry(*pos, payload.len(), at);
            }
            Record::Vote(vote) => self.vote = Some(Bytes::copy_from_slice(vote)),
            Record::Committed(pos) => self.committed = Some(*pos),
            Record::Truncate(None) => self.log.truncate(None),
            Record::Truncate(Some(last)) => {
                let known = self.log.term_at(last.index).is_none_or(|term| term == last.term);
                if !known || self.log.last().is_none_or(|end| end.index < last.index) {
                    return Err(format!("truncation after {last}, which is not in the log"));
                }
                self.log.truncate_below(*last);
            }
            Record::Purge { upto, oldest } => {
                if self.log.last().is_none_or(|last| last.index < upto.index) {
                    return Err(format!("purge up to {upto}, which is beyond the log"));
                }
                self.log.purge(*upto);
                self.free(*oldest)?;
            }
            Record::Reset { upto, oldest } => {
                self.log.reset(*upto);
                self.live.iter_mut().for_each(|live| live.max_index = None);
                self.free(*oldest)?;
            }
        }
        Ok(())
    }

    fn state(&mut self, state: &format::State<'_>, segment: SegmentId) -> Result<(), String> {
        let format::State {
            vote,
            committed,
            purged,
            last,
            oldest,
        } = state;
        if self.begun {
            // The writer recorded its own state here. It must equal the replayed one.
            let same = self.vote.as_deref() == *vote
                && self.committed == *committed
                && self.log.purged() == *purged
                && self.log.last() == *last;
            if !same {
                return Err("the State record differs from the state of the segments before it".into());
            }
        } else {
            self.begun = true;
            self.vote = vote.map(Bytes::copy_from_slice);
            self.committed = *committed;
            self.log = Log::after(*purged, *last);
        }
        if *oldest > segment.0 {
            return Err(format!(
                "it names {} as the oldest segment needed, which is later than this one",
                SegmentId(*oldest)
            ));
        }
        self.free(SegmentId(*oldest))
    }

    fn free(&mut self, oldest: SegmentId) -> Result<(), String> {
        if self.live.last().is_some_and(|live| live.segment.id < oldest) {
            return Err(format!(
                "it names {oldest} as the oldest segment needed, which is later than this one"
            ));
        }
        self.oldest = self.oldest.max(oldest);
        Ok(())
    }

    pub(super) fn finish(self) -> Result<Scan, Error> {
        let Self {
            log,
            vote,
            committed,
            oldest,
            live,
            end,
            synced,
            session,
            clean_stop,
            torn,
            begun: _,
            applied,
            dispensable_upto,
            corrupt_entries,
        } = self;
        let dispensable_upto = dispensable_upto.max(log.purged().map(|purged| purged.index));
        if let Some((_, error)) = corrupt_entries
            .into_iter()
            .find(|(index, _)| Some(*index) > dispensable_upto)
        {
            return Err(error);
        }
        let corruption = |what: String| Error::corruption(end.segment, end.offset, what);
        if log.has_hole() {
            return Err(corruption(format!(
                "entries before index {} are missing and were not purged",
                log.first()
            )));
        }
        check_reaches(&log, committed, "committed").map_err(corruption)?;
        check_reaches(&log, applied, "applied").map_err(corruption)?;
        Ok(Scan {
            log,
            vote,
            committed,
            live,
            retired: Vec::new(),
            next: None,
            unused: Vec::new(),
            oldest,
            end,
            synced,
            session,
            clean_stop,
            torn,
        })
    }
}
