//! Reads history for watchers that are behind. The dispatcher sends jobs, and the history reader sends replies. The
//! reader keeps no state between jobs. It has its own thread, so that a slow disk delays only the watchers that need
//! it.

use super::REVISIONS_PER_RESPONSE;
use super::history::{History, HistoryError, ReadLimits};
use super::payload::{Change, Chunk, load_prevs, peek_prevs};
use super::slots::Ticket;
use quorate_types::{KeyRange, Revision};
use std::sync::Arc;

/// The most revisions in one slice of a sweep.
pub(super) const SWEEP_REVISIONS: usize = 20_000;

/// One read that serves all `members`, none of which needs a revision before `from`.
#[derive(Debug)]
pub(super) struct Job {
    pub(super) members: Vec<Ticket>,
    pub(super) scope: Scope,
    pub(super) from: Revision,
    pub(super) with_prev: bool,
    pub(super) bytes_max: usize,
    /// The previous pairs of a slice are read only if it then takes at most this much memory.
    pub(super) loaded_bytes_max: usize,
    /// See [`super::Options::transaction_bytes_max`].
    pub(super) transaction_bytes_max: usize,
}

/// The events that the members of a job want.
#[derive(Debug)]
pub(super) enum Scope {
    /// They all watch exactly this range.
    Range(KeyRange),
    /// Different ranges. The dispatcher matches the events to groups, as it does for live events.
    Sweep(Vec<KeyRange>),
}

#[derive(Debug)]
pub(super) struct Reply {
    pub(super) members: Vec<Ticket>,
    pub(super) is_sweep: bool,
    pub(super) from: Revision,
    pub(super) result: Result<Slice, HistoryError>,
}

#[derive(Debug)]
pub(super) struct Slice {
    pub(super) changes: Vec<Arc<Change>>,
    /// `changes` has all events up to and including this revision.
    pub(super) through: Revision,
    /// See [`super::Replay::unread_events`].
    pub(super) unread_events: usize,
}

impl Job {
    pub(super) fn run(self, history: &dyn History) -> Reply {
        let result = self.read(history);
        Reply {
            members: self.members,
            is_sweep: matches!(self.scope, Scope::Sweep(_)),
            from: self.from,
            result,
        }
    }

    fn read(&self, history: &dyn History) -> Result<Slice, HistoryError> {
        let limits = |batches_max| ReadLimits {
            batches_max,
            bytes_max: self.bytes_max,
            transaction_bytes_max: self.transaction_bytes_max,
        };
        let replay = match &self.scope {
            Scope::Range(range) => history.read(range, self.from, limits(REVISIONS_PER_RESPONSE))?,
            Scope::Sweep(ranges) => history.read_ranges(ranges.clone(), self.from, limits(SWEEP_REVISIONS))?,
        };
        // After the read, because a compaction may have come during it.
        let compacted = history.compacted();
        let mut changes = Vec::new();
        for batch in replay.batches {
            debug_assert!(batch.revision >= self.from && batch.revision <= replay.through);
            let revision = batch.revision;
            changes.extend(
                batch
                    .events
                    .into_iter()
                    .map(|event| Change::from_history(event, revision, compacted)),
            );
        }
        let mut through = replay.through;
        if self.with_prev {
            peek_prevs(&changes, history, self.transaction_bytes_max);
            if let Some(end) = end_by_prevs(&changes, self.bytes_max) {
                through = Revision(changes[end].revision().0 - 1);
                changes.truncate(end);
            }
            // For a larger slice, the dispatcher requests the pairs when there is memory for them.
            if Chunk::new(changes.clone()).is_some_and(|all| all.bytes(true) <= self.loaded_bytes_max) {
                load_prevs(&changes, history)?;
            }
        }
        Ok(Slice {
            changes,
            through,
            unread_events: replay.unread_events,
        })
    }
}

/// The start of the first transaction behind `bytes_max` of previous values. History does not count them, and a short
/// deletion may have a long one.
fn end_by_prevs(changes: &[Arc<Change>], bytes_max: usize) -> Option<usize> {
    let mut bytes = 0;
    let last = changes.windows(2).position(|pair| {
        bytes += pair[0].prev_value_len().unwrap_or(0);
        bytes >= bytes_max && pair[0].revision() < pair[1].revision()
    });
    last.map(|last| last + 1)
}
