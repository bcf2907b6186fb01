//! The interface through which the hub reads the store's history.

use crate::command::Principal;
use crate::event::EventBatch;
use crate::tables::auth::permissions::Reader;
use quorate_types::proto::mvccpb;
use quorate_types::{KeyRange, Revision};

/// The store's past, for watchers. The hub's threads call it while entries are being applied.
///
/// `revision` should reach a batch's revision before the batch is published to the hub. If it does not, no event is
/// lost or repeated, but watchers may get events later than possible.
pub trait History: Send + Sync + 'static {
    /// Newest applied revision.
    fn revision(&self) -> Revision;

    /// Revision of the last compaction; −1 if there was none.
    fn compacted(&self) -> i64;

    /// The events in `range` from revision `from` on, in ascending order. Each batch is a whole transaction, reduced to
    /// `range`. It may stop before its limits, for example after many rows that did not match, as long as `through`
    /// advances.
    ///
    /// `from` may be the compacted revision: the changes made at that revision are still there, deletions included.
    /// Below it, the result is [`HistoryError::Compacted`].
    fn read(&self, range: &KeyRange, from: Revision, limits: ReadLimits) -> Result<Replay, HistoryError>;

    /// Like [`read`](Self::read) for several ranges. It may return events of other keys too.
    fn read_ranges(&self, _ranges: Vec<KeyRange>, from: Revision, limits: ReadLimits) -> Result<Replay, HistoryError> {
        self.read(&KeyRange::all(), from, limits)
    }

    /// The pair as written at exactly `mod_revision`; `None` if compaction has removed it.
    fn pair_at(&self, key: &[u8], mod_revision: Revision) -> Result<Option<mvccpb::KeyValue>, HistoryError>;

    /// Like [`pair_at`](Self::pair_at) for many pairs, in their order. An implementation can then take a lock or start
    /// a backend read once for all.
    fn pairs_at(&self, wanted: &[(&[u8], Revision)]) -> Result<Vec<Option<mvccpb::KeyValue>>, HistoryError> {
        wanted.iter().map(|(key, at)| self.pair_at(key, *at)).collect()
    }

    /// Like [`pairs_at`](Self::pairs_at), but reads nothing that is not in memory.
    fn peek_pairs(&self, wanted: &[(&[u8], Revision)]) -> Vec<Peeked> {
        vec![Peeked::Stored { value_len: 0 }; wanted.len()]
    }

    /// The keys that a principal may watch. Must show a change of permissions before
    /// [`Hub::reauthorize_all`](super::Hub::reauthorize_all) is called for it.
    fn reader(&self, _principal: &Principal) -> Reader {
        Reader::Unlimited
    }
}

/// The limits of one read of history. It returns at least one transaction if there is any.
#[derive(Clone, Copy, Debug)]
pub struct ReadLimits {
    pub batches_max: usize,
    /// Of keys and values, roughly.
    pub bytes_max: usize,
    /// A transaction whose events would take more memory may be left [unread](Replay::unread_events).
    pub transaction_bytes_max: usize,
}

/// What is known about a pair without a read.
#[derive(Clone, Debug, PartialEq)]
pub enum Peeked {
    /// `None` if compaction has removed the pair.
    Known(Option<mvccpb::KeyValue>),
    Stored {
        value_len: usize,
    },
}

/// The result of one read of history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replay {
    /// In ascending order of revisions. No batch is empty.
    pub batches: Vec<EventBatch>,
    /// `batches` has all events of the range from `from` up to and including this revision. At the end of history this
    /// is the newest revision; `from − 1` means that the store has not reached `from` yet.
    pub through: Revision,
    /// If not 0, the transaction at `from` has so many events in the range, and they were too large to be read. `batches`
    /// is empty then, and `through` is `from`.
    pub unread_events: usize,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HistoryError {
    /// `at` is the compacted revision.
    #[error("required revision has been compacted at {at}")]
    Compacted { at: i64 },
    /// The backend failed. The text has the error and its causes.
    #[error("read history for watchers: {0}")]
    Failed(String),
}
