//! openraft's log storage on [`quorate_wal`]. Votes, the committed index and entries share one sequence of files. A
//! batch of appends costs one fdatasync.

mod byte_marks;
mod flushed;
mod force_new_cluster;
mod pending_syncs;
mod voted_term;

use crate::batch::{self, Batch};
use crate::proposer::Proposer;
use crate::runtime::{blocking, blocking_io};
use crate::sole_voter::SoleVoter;
use crate::types::{Entry, LogId, TypeConfig, Vote, log_id, position, to_pos};
use crate::vote_latencies::ElectionTimings;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures_util::{Stream, stream};
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::vote::leader_id_std::LeaderId;
use openraft::{EntryPayload, OptionalSend, RaftLogReader};
use parking_lot::Mutex;
use quorate_room::Ceiling;
use quorate_store::planted;
use quorate_wal::{LogPos, Wal};
use std::collections::BTreeSet;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::Instant;

use byte_marks::ByteMarks;
pub use flushed::Flushed;
pub use force_new_cluster::{begin_after, force_sole_voter, vote_for_self};
use pending_syncs::PendingSyncs;
pub use voted_term::VotedTerm;

/// Entries are read in pieces of about this many bytes, both for apply after a restart and for slow followers, so that
/// memory does not grow with the length of the log.
pub const READ_BYTES: usize = 1 << 20;

/// A handle; clones share the log.
#[derive(Clone)]
pub struct LogStore {
    wal: Wal,
    /// Payload bytes appended by this process.
    appended: Arc<AtomicU64>,
    marks: Arc<Mutex<ByteMarks>>,
    /// The indexes at which this process has appended a membership.
    memberships: Arc<Mutex<BTreeSet<u64>>>,
    syncs: Arc<PendingSyncs>,
    flushed: Flushed,
    sole_voter: Arc<SoleVoter>,
    pub(crate) read_bytes: Ceiling,
    timings: Arc<ElectionTimings>,
    voted: VotedTerm,
    /// Learns when its batches are appended and synced.
    proposer: Option<Arc<Proposer>>,
}

impl LogStore {
    pub fn new(wal: Wal) -> Self {
        // The entries found at the opening of the log were read from the disk, so they are durable.
        let (_, last) = wal.state();
        let voted = VotedTerm::default();
        if let Some(Ok(vote)) = wal.vote().map(decode_vote) {
            voted.record(vote.leader_id.term);
        }
        Self {
            wal,
            voted,
            appended: Arc::default(),
            marks: Arc::default(),
            memberships: Arc::default(),
            syncs: Arc::default(),
            flushed: Flushed::upto(last.map_or(0, |last| last.index)),
            sole_voter: Arc::default(),
            read_bytes: Ceiling::new(READ_BYTES),
            timings: Arc::default(),
            proposer: None,
        }
    }

    pub(crate) fn with_proposer(self, proposer: Arc<Proposer>) -> Self {
        let proposer = Some(proposer);
        Self { proposer, ..self }
    }

    /// Sets the size of the pieces in which entries are read, instead of [`READ_BYTES`].
    pub fn with_read_bytes(self, read_bytes: usize) -> Self {
        self.read_bytes.set(read_bytes);
        self
    }

    pub(crate) fn read_bytes(&self) -> usize {
        self.read_bytes.get()
    }

    /// The position up to which the log is durable.
    pub fn flushed(&self) -> Flushed {
        self.flushed.clone()
    }

    /// Whether this member is the only voter, by the newest membership in the log.
    pub fn sole_voter(&self) -> Arc<SoleVoter> {
        self.sole_voter.clone()
    }

    /// How long this log's votes and syncs take, for the timing of elections.
    pub(crate) fn timings(&self) -> Arc<ElectionTimings> {
        self.timings.clone()
    }

    /// Whether the log has the entry with this position and term.
    pub(crate) fn contains(&self, id: LogId) -> bool {
        self.wal.term_at(position(id.index)) == Some(id.leader_id.term)
    }

    /// The id of the entry with openraft's `index`, if the log has it or has purged it last.
    pub(crate) fn id_at(&self, index: u64) -> Option<LogId> {
        self.wal.term_at(position(index)).map(|term| log_id(term, index))
    }

    /// Reads the first entries of `range`. Fails unless the log has the very first one.
    pub(crate) fn read_piece(&self, range: Range<u64>) -> io::Result<Vec<Entry>> {
        let start = range.start;
        from_start(self.read(range, self.read_bytes())?, start)
    }

    /// Whether the entries from openraft's `index` on can be read without waiting for the disk.
    pub(crate) fn is_cached(&self, index: u64) -> bool {
        self.wal.is_cached(position(index))
    }

    /// The entries up to this position are applied. The cache keeps them only if there is a peer that may need them.
    pub(crate) fn applied(&self, position: u64) {
        if self.sole_voter.is_active() {
            self.wal.evict(position);
        }
    }

    pub(crate) fn wal(&self) -> &Wal {
        &self.wal
    }

    /// The newest term in which this member has voted.
    pub fn voted(&self) -> VotedTerm {
        self.voted.clone()
    }

    /// The last saved vote.
    pub fn vote(&self) -> io::Result<Option<Vote>> {
        self.wal.vote().map(decode_vote).transpose()
    }

    /// Payload bytes appended by this process so far. Lets the purge follow the size of the log.
    pub fn appended_bytes(&self) -> u64 {
        self.appended.load(Ordering::Relaxed)
    }

    /// A position after which this process has appended at least `bytes` of payload; 0 if it has appended less.
    pub fn with_bytes_behind(&self, bytes: u64) -> u64 {
        match self.appended_bytes().checked_sub(bytes) {
            Some(before) => self.marks.lock().behind(before),
            None => 0,
        }
    }

    /// How long appends or a vote have been in flight without one completing; zero if none is in flight.
    pub fn stuck_for(&self) -> Duration {
        self.syncs.stuck_for()
    }

    /// How long an append takes at present: the last one if it is recent, or the one in progress if that is longer.
    pub(crate) fn sync_time(&self) -> Duration {
        self.timings.recent_sync().max(self.stuck_for())
    }

    /// Reads entries of `range`: about `max_bytes` at most, but at least one entry if there is one.
    fn read(&self, range: Range<u64>, max_bytes: usize) -> io::Result<Vec<Entry>> {
        if range.is_empty() {
            return Ok(Vec::new());
        }
        let read = || self.wal.read(position(range.start)..position(range.end), max_bytes);
        let entries = if self.is_cached(range.start) {
            read()
        } else {
            blocking(read)
        };
        entries.map_err(other)?.into_iter().map(to_entry).collect()
    }

    /// The part of `range` that the log has. openraft allows a read to leave out entries that were purged at its start,
    /// or not appended yet at its end.
    fn bounds(&self, range: &impl RangeBounds<u64>) -> Range<u64> {
        let requested = RequestedRange::new(range);
        let stored = self.stored();
        requested.start.unwrap_or(0).max(stored.start)..requested.end.min(stored.end)
    }

    /// The entries that the log has now, as openraft's indexes, which begin with 0.
    fn stored(&self) -> Range<u64> {
        // The log counts from 1, so `pos.index` is openraft's index plus one: the first index after the purged entries,
        // and the exclusive end of all entries.
        let (purged, last) = self.wal.state();
        purged.map_or(0, |pos| pos.index)..last.map_or(0, |pos| pos.index)
    }

    /// The entries that a stream of `range` must yield: from the start of the range, even if the log begins later, to
    /// the end of the log or of the range. Committed entries belong to it even if the log ends before them, so that a
    /// log that lacks some gives an error.
    fn required_range(&self, range: &impl RangeBounds<u64>) -> Range<u64> {
        let requested = RequestedRange::new(range);
        let stored = self.stored();
        let committed = self.wal.committed().map_or(0, |pos| pos.index);
        requested.start.unwrap_or(stored.start)..requested.end.min(stored.end.max(committed))
    }
}

/// A stream to a follower tries an unreadable entry again after this time.
const UNREADABLE_PAUSE: Duration = Duration::from_secs(1);

/// The bounds of a range, which openraft may leave open at either side.
struct RequestedRange {
    start: Option<u64>,
    end: u64,
}

impl RequestedRange {
    fn new(range: &impl RangeBounds<u64>) -> Self {
        Self {
            start: match range.start_bound() {
                Bound::Included(at) => Some(*at),
                Bound::Excluded(at) => Some(at.saturating_add(1)),
                Bound::Unbounded => None,
            },
            end: match range.end_bound() {
                Bound::Included(at) => at.saturating_add(1),
                Bound::Excluded(at) => *at,
                Bound::Unbounded => u64::MAX,
            },
        }
    }
}

/// Checks that `entries` begin with `start`, so that missing entries are never skipped silently.
fn from_start(entries: Vec<Entry>, start: u64) -> io::Result<Vec<Entry>> {
    match entries.first().map(RaftEntry::index) {
        Some(first) if first == start => Ok(entries),
        found => {
            let found = found.map_or("none after it".to_owned(), |first| format!("entry {first} follows"));
            Err(io::Error::other(format!("the log has no entry {start}, and {found}")))
        }
    }
}

impl RaftLogReader<TypeConfig> for LogStore {
    /// Only apply uses this. openraft collects the whole stream, and reads ahead by 1,024 entries whatever their size.
    /// That could take a GiB, so it gets placeholders, and the state machine reads each entry when its turn has come.
    async fn entries_stream<RB>(&mut self, range: RB) -> impl Stream<Item = Result<Entry, io::Error>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let placeholder = |index| {
            // openraft takes its response to a change of the membership from this entry.
            if self.memberships.lock().contains(&index) {
                return Ok(self.read_piece(index..index + 1)?.swap_remove(0));
            }
            let id = self.id_at(index);
            let id = id.ok_or_else(|| io::Error::other(format!("the log has no entry {index}")))?;
            Ok(Entry::new(id, EntryPayload::Normal(Batch::placeholder())))
        };
        stream::iter(self.required_range(&range).map(placeholder))
    }

    async fn try_get_log_entries<RB>(&mut self, range: RB) -> Result<Vec<Entry>, io::Error>
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        match (self.read(self.bounds(&range), usize::MAX), range.end_bound()) {
            // In this way openraft searches for the ends of the terms at a start. It needs only the id, which the log
            // knows even for a corrupt entry.
            (Err(error), Bound::Included(index)) if is_unreadable(&error) && self.bounds(&range).start == *index => {
                let id = self.id_at(*index).ok_or(error)?;
                Ok(vec![Entry::new(id, EntryPayload::Normal(Batch::placeholder()))])
            }
            (read, _) => read,
        }
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        self.vote()
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry>, io::Error> {
        if start >= end {
            return Ok(Vec::new());
        }
        let entries = if self.is_cached(start) {
            self.read(start..end, self.read_bytes())?
        } else {
            let log = self.clone();
            match blocking_io(move || log.read(start..end, log.read_bytes())).await {
                // An error would end this member. The follower gets a snapshot once the scrub has purged the entry.
                Err(error) if is_unreadable(&error) => {
                    tokio::time::sleep(UNREADABLE_PAUSE).await;
                    return Ok(Vec::new());
                }
                read => read?,
            }
        };
        // openraft truncates without waiting for the replication streams that it has closed, and any error here would
        // end consensus. It drops what such a stream has read. The log may have grown again since the read.
        let was_truncated = entries.is_empty() && start >= self.stored().start;
        if was_truncated {
            return Ok(entries);
        }
        from_start(entries, start)
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        let (purged, last) = self.wal.state();
        let last_purged_log_id = purged.map(from_pos);
        Ok(LogState {
            last_purged_log_id,
            last_log_id: last.map(from_pos).or(last_purged_log_id),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        // Publish the term before the vote can have an effect, because read barriers rely on it.
        self.voted.record(vote.leader_id.term);
        let granted = Vote {
            committed: false,
            ..*vote
        };
        let confirms_granted_vote = vote.committed && self.vote()? == Some(granted);
        let (done, synced) = done();
        let begun = Instant::now();
        if !vote.committed {
            self.timings.vote_started();
        }
        self.wal.save_vote(encode_vote(vote), done);
        if planted!(VoteBeforeSync) {
            self.timings.vote_synced();
            return Ok(());
        }
        // Once this call returns, openraft takes all earlier appends for durable, and acknowledges their entries. So
        // only one vote may skip the wait: the one that says that the candidate of the last vote is elected. That last
        // vote is synced, and no append can lie between the two.
        if confirms_granted_vote {
            return Ok(());
        }
        self.syncs.begin();
        let result = wait(synced).await;
        self.syncs.end();
        result?;
        if !vote.committed {
            self.timings.record_sync(begun.elapsed());
            self.timings.vote_synced();
        }
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        if let Some(committed) = committed {
            self.wal.save_committed(to_pos(committed));
        }
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.wal.committed().map(from_pos))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        // Entries of elections and membership changes may use reserved space, so that they work on a full disk: they
        // may be needed to free space.
        let mut reserved = true;
        let mut own_batches = Vec::new();
        let entries: Vec<_> = entries
            .into_iter()
            .map(|entry| {
                reserved &= !matches!(entry.payload, EntryPayload::Normal(_));
                let pos = to_pos(entry.log_id());
                if let (EntryPayload::Normal(batch), Some(proposer)) = (&entry.payload, &self.proposer) {
                    own_batches.extend(proposer.progress_of(batch.origin()));
                }
                if let EntryPayload::Membership(_) = entry.payload {
                    // This member must stop reading without a barrier before another member can get this entry.
                    self.sole_voter.membership_appended(pos.index);
                    self.memberships.lock().insert(entry.index());
                }
                quorate_wal::Entry {
                    pos,
                    payload: batch::encode(&entry.payload),
                }
            })
            .collect();
        let bytes: usize = entries.iter().map(|entry| entry.payload.len()).sum();
        let before = self.appended.fetch_add(bytes as u64, Ordering::Relaxed);
        if let Some(first) = entries.first() {
            self.marks.lock().record(first.pos.index, before);
        }
        self.syncs.begin();
        let callback = if planted!(AckBeforeSync) {
            callback.io_completed(Ok(()));
            IOFlushed::noop()
        } else {
            callback
        };
        let syncs = self.syncs.clone();
        let timings = self.timings.clone();
        let begun = Instant::now();
        own_batches.iter().for_each(|batch| batch.appended(begun.into_std()));
        let flushed = self.flushed.clone();
        let last = entries.last().map_or(0, |entry| entry.pos.index);
        let done = Box::new(move |result: Result<(), _>| {
            syncs.end();
            let ended = Instant::now();
            timings.record_sync(ended - begun);
            own_batches.iter().for_each(|batch| batch.synced(ended.into_std()));
            match &result {
                Ok(()) => flushed.appended(last),
                Err(_) => flushed.failed(),
            }
            callback.io_completed(result.map_err(other));
        });
        if reserved {
            self.wal.append_reserved(entries, done);
        } else {
            self.wal.append(entries, done);
        }
        Ok(())
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        let (done, synced) = done();
        let last = last_log_id.map(|id| position(id.index));
        self.wal.truncate_after(last, done);
        wait(synced).await?;
        self.flushed.truncated(last.unwrap_or(0));
        Ok(())
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), io::Error> {
        self.memberships.lock().retain(|index| *index > log_id.index);
        // Don't wait for the sync: if a crash loses the purge, the log only keeps entries that are not needed.
        self.wal.purge(to_pos(log_id), Box::new(|_| {}));
        Ok(())
    }
}

type Synced = oneshot::Receiver<Result<(), quorate_wal::Error>>;

fn done() -> (quorate_wal::Done, Synced) {
    let (tx, rx) = oneshot::channel();
    (Box::new(move |result| drop(tx.send(result))), rx)
}

async fn wait(synced: Synced) -> io::Result<()> {
    match synced.await {
        Ok(result) => result.map_err(other),
        Err(_) => Err(io::Error::other("the log was closed before it could sync")),
    }
}

fn other(error: quorate_wal::Error) -> io::Error {
    io::Error::other(error)
}

fn is_unreadable(error: &io::Error) -> bool {
    let of_log = error
        .get_ref()
        .and_then(|error| error.downcast_ref::<quorate_wal::Error>());
    of_log.is_some_and(quorate_wal::Error::is_unreadable)
}

fn from_pos(pos: LogPos) -> LogId {
    log_id(pos.term, pos.index - 1)
}

fn to_entry(entry: quorate_wal::Entry) -> io::Result<Entry> {
    let payload = batch::decode(entry.payload).map_err(|error| {
        io::Error::new(
            io::ErrorKind::InvalidData,
            format!("entry {}: {error}", entry.pos.index),
        )
    })?;
    Ok(Entry::new(from_pos(entry.pos), payload))
}

/// term u64 · voted for u64 · committed u8, little-endian.
fn encode_vote(vote: &Vote) -> Bytes {
    let mut out = BytesMut::with_capacity(17);
    out.put_u64_le(vote.leader_id.term);
    out.put_u64_le(vote.leader_id.voted_for);
    out.put_u8(u8::from(vote.committed));
    out.freeze()
}

pub(crate) fn decode_vote(mut raw: Bytes) -> io::Result<Vote> {
    if raw.len() != 17 {
        let why = format!("vote of {} bytes, expected 17", raw.len());
        return Err(io::Error::new(io::ErrorKind::InvalidData, why));
    }
    let leader_id = LeaderId {
        term: raw.get_u64_le(),
        voted_for: raw.get_u64_le(),
    };
    Ok(Vote {
        leader_id,
        committed: raw.get_u8() != 0,
    })
}

#[cfg(test)]
mod tests;
