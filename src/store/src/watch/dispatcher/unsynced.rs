//! Serves watchers that are behind, one slice at a time. The events come from recent batches if these reach back far
//! enough, otherwise from the history reader. A group is all watchers of the same key range. Its watchers at the same
//! revision share a slice.
//!
//! If many groups wait, as after a restart of their clients, one *sweep* of history serves them all. It begins with the
//! oldest, takes the others along as it reaches them, and begins again when it has passed the last. So new watchers of old
//! revisions can't hold it back. Between its slices, the history reader serves the other groups one at a time.
//! It also does so at a transaction that is too large for a sweep, because each group's part of it may be small.

use super::super::catch_up::{Job, Reply, SWEEP_REVISIONS, Scope, Slice};
use super::super::history::HistoryError;
use super::super::inbox::StreamId;
use super::super::index::{GroupId, WatcherIndex};
use super::super::outbox::QueuePosition;
use super::super::payload::{Chunk, peek_prevs};
use super::super::slots::Ticket;
use super::{Dispatcher, State, Watcher};
use crate::planted;
use quorate_types::Revision;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Reads of history in flight at a time. Two keep the reader busy while a reply is delivered, and limit the memory of
/// replies.
const JOBS_MAX: usize = 2;
/// Slices from recent batches per turn. The rest waits, because live batches come first.
const RECENT_PER_TURN: usize = 32;
/// If more ranges than this wait for history, a sweep serves them together. Single keys don't count, because their
/// history is found without reading that of other keys.
const RANGES_READ_ALONE: usize = 8;

/// The watchers at one revision that can share a slice. Ranges sort before single keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Cohort {
    single: bool,
    group: GroupId,
    with_prev: bool,
}

/// The waiting watchers at one revision. A ticket may be void, or its watcher may have changed its state since.
type RevisionQueue = BTreeMap<Cohort, Vec<Ticket>>;

/// The watchers that wait for past events, by the revision they need next.
///
/// Invariant: the revision of each line is in `queue` or in `for_history`, exactly once.
#[derive(Debug, Default)]
pub(super) struct Unsynced {
    lines: HashMap<Revision, RevisionQueue>,
    queue: VecDeque<Revision>,
    /// Revisions that recent batches don't reach.
    for_history: VecDeque<Revision>,
    /// How many cohorts of all lines watch a range.
    ranges: usize,
    sweep: Sweep,
    /// The last transaction that was too large for a sweep.
    unswept: Option<Revision>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Sweep {
    Reading,
    /// Its next slice begins with the first line from this revision on.
    Before(Revision),
}

impl Default for Sweep {
    fn default() -> Self {
        Self::Before(Revision::default())
    }
}

impl Unsynced {
    fn push(&mut self, next: Revision, cohort: Cohort, ticket: Ticket) {
        let line = self.lines.entry(next).or_insert_with(|| {
            self.queue.push_back(next);
            RevisionQueue::new()
        });
        let tickets = line.entry(cohort).or_default();
        self.ranges += usize::from(tickets.is_empty() && !cohort.single);
        tickets.push(ticket);
    }

    /// Whether there is something to serve at once.
    pub(super) fn has_more(&self) -> bool {
        !self.queue.is_empty()
    }

    fn pop_cohort(&mut self, next: Revision) -> Option<(Cohort, Vec<Ticket>)> {
        let (cohort, tickets) = self.lines.get_mut(&next)?.pop_first()?;
        self.ranges -= usize::from(!cohort.single);
        Some((cohort, tickets))
    }

    /// Takes the lines for the next slice of the sweep, oldest first, if one is due.
    fn take_for_sweep(&mut self) -> Option<Vec<(Revision, RevisionQueue)>> {
        let Sweep::Before(position) = self.sweep else {
            return None;
        };
        if self.ranges <= RANGES_READ_ALONE {
            return None;
        }
        let from = self
            .for_history
            .iter()
            .copied()
            .filter(|next| Some(*next) != self.unswept)
            .min_by_key(|next| (*next < position, *next))?;
        let mut taken = Vec::new();
        self.for_history.retain(|next| {
            // The slice takes along the watchers that it can reach.
            let is_near = (0..SWEEP_REVISIONS as i64).contains(&(next.0 - from.0)) && Some(*next) != self.unswept;
            if is_near {
                taken.extend(self.lines.remove_entry(next));
            }
            !is_near
        });
        let cohorts = taken.iter().flat_map(|(_, line)| line.keys());
        self.ranges -= cohorts.filter(|cohort| !cohort.single).count();
        taken.sort_unstable_by_key(|(next, _)| *next);
        Some(taken)
    }

    #[cfg(test)]
    fn len(&self) -> usize {
        self.lines.values().flat_map(RevisionQueue::values).map(Vec::len).sum()
    }
}

impl Dispatcher {
    /// Queues a watcher in state `Queued` under the revision that it needs next.
    pub(super) fn enqueue(&mut self, ticket: Ticket) {
        if let Some((next, cohort)) = self.place_in_queue(ticket) {
            self.queued.push(next, cohort, ticket);
        }
    }

    pub(super) fn wait_for_memory(&mut self, at: WatcherIndex) {
        self.set_state(at, State::Queued);
        let ticket = self.watchers.ticket(at);
        if let Some((next, cohort)) = self.place_in_queue(ticket) {
            self.blocked.push(next, cohort, ticket);
        }
    }

    fn place_in_queue(&mut self, ticket: Ticket) -> Option<(Revision, Cohort)> {
        let watcher = self.watchers.redeem(ticket)?;
        let group = watcher.membership.group;
        let cohort = Cohort {
            single: self.index.group(group)?.range.is_single(),
            group,
            with_prev: watcher.with_prev,
        };
        (watcher.state == State::Queued).then_some((watcher.next, cohort))
    }

    #[cfg(test)]
    pub(in super::super) fn waiting(&self) -> usize {
        self.queued.len() + self.blocked.len() + self.retries.len()
    }

    /// Gives the watchers that wait for memory one slice each, in turn.
    pub(super) fn serve_blocked(&mut self) {
        while self.jobs_in_flight < JOBS_MAX
            && !self.shared.is_short_of_memory()
            && let Some(next) = self.blocked.queue.pop_front()
        {
            let Some((cohort, tickets)) = self.blocked.pop_cohort(next) else {
                self.blocked.lines.remove(&next);
                continue;
            };
            self.blocked.queue.push_back(next); // the rest of the line, after the other lines
            if self.needs_history(next) {
                self.send_to_history(cohort, next, tickets);
                continue;
            }
            let members = self.claim_ready(tickets, next);
            if !members.is_empty() {
                self.serve_from_recent(cohort, next, members);
            }
        }
    }

    fn needs_history(&self, next: Revision) -> bool {
        !self.recent.has(next) && next <= self.dispatched
    }

    pub(super) fn serve_queued(&mut self) {
        let mut budget = RECENT_PER_TURN;
        while budget > 0
            && let Some(next) = self.queued.queue.front().copied()
        {
            if self.needs_history(next) {
                self.queued.queue.pop_front();
                self.queued.for_history.push_back(next);
            } else if let Some((cohort, tickets)) = self.queued.pop_cohort(next) {
                let members = self.claim_ready(tickets, next);
                if !members.is_empty() {
                    budget -= 1;
                    self.serve_from_recent(cohort, next, members);
                }
            } else {
                self.queued.queue.pop_front();
                self.queued.lines.remove(&next);
            }
        }
        while self.jobs_in_flight < JOBS_MAX
            && let Some(lines) = self.queued.take_for_sweep()
        {
            self.sweep(lines);
        }
        while self.jobs_in_flight < JOBS_MAX
            && let Some(next) = self.queued.for_history.pop_front()
        {
            if let Some((cohort, tickets)) = self.queued.pop_cohort(next) {
                self.queued.for_history.push_back(next); // the rest of the line, after the other lines
                self.send_to_history(cohort, next, tickets);
            } else {
                self.queued.lines.remove(&next);
            }
        }
    }

    /// Returns the watchers that still need `next` and whose stream has room, and sets them to `Reading`. The caller
    /// must serve these. The other ones are parked or need nothing.
    fn claim_ready(&mut self, mut tickets: Vec<Ticket>, next: Revision) -> Vec<Ticket> {
        tickets.retain(|ticket| self.is_to_be_served(*ticket, next));
        tickets
    }

    fn is_to_be_served(&mut self, ticket: Ticket, next: Revision) -> bool {
        let Some(watcher) = self.watchers.redeem(ticket) else {
            return false;
        };
        let stream = watcher.stream;
        if watcher.state != State::Queued || watcher.next != next {
            return false;
        }
        if next > self.dispatched {
            self.set_state(ticket.at, State::Synced);
            return false;
        }
        let Some(stream) = self.stream_mut(stream) else {
            return false;
        };
        if !stream.outbox.has_room() {
            self.park(ticket.at);
            return false;
        }
        self.set_state(ticket.at, State::Reading);
        true
    }

    fn send_to_history(&mut self, cohort: Cohort, from: Revision, tickets: Vec<Ticket>) {
        let Some(range) = self.index.group(cohort.group).map(|group| group.range.clone()) else {
            return; // all of its watchers were cancelled
        };
        let members = self.claim_ready(tickets, from);
        self.read(members, Scope::Range(range), from, cohort.with_prev);
    }

    /// Reads one slice of history for the watchers of all these lines.
    fn sweep(&mut self, lines: Vec<(Revision, RevisionQueue)>) {
        let mut from = None;
        let mut members = Vec::new();
        let mut ranges = Vec::new();
        let mut with_prev = false;
        for (next, line) in lines {
            for (cohort, tickets) in line {
                let ready = self.claim_ready(tickets, next);
                if ready.is_empty() {
                    continue;
                }
                from.get_or_insert(next);
                ranges.extend(self.index.group(cohort.group).map(|group| group.range.clone()));
                with_prev |= cohort.with_prev;
                members.extend(ready);
            }
        }
        if let Some(from) = from {
            self.queued.sweep = Sweep::Reading;
            self.read(members, Scope::Sweep(ranges), from, with_prev);
        }
    }

    fn read(&mut self, members: Vec<Ticket>, scope: Scope, from: Revision, with_prev: bool) {
        if members.is_empty() {
            return;
        }
        let sizes = &self.shared.sizes;
        let bytes_max = match scope {
            Scope::Range(_) => sizes.response_bytes.get(),
            Scope::Sweep(_) => sizes.sweep_bytes.get(),
        };
        let loaded_bytes_max = if self.shared.is_short_of_memory() {
            0
        } else {
            sizes.transaction_bytes_max.get().min(sizes.large_bytes_max.get())
        };
        self.jobs_in_flight += 1;
        self.shared.jobs.push(Job {
            members,
            scope,
            from,
            with_prev,
            bytes_max,
            loaded_bytes_max,
            transaction_bytes_max: sizes.transaction_bytes_max.get(),
        });
    }

    fn serve_from_recent(&mut self, cohort: Cohort, from: Revision, members: Vec<Ticket>) {
        let read = self.index.group(cohort.group).and_then(|group| {
            let bytes_max = self.shared.sizes.response_bytes.get();
            self.recent.read(&group.range, from, bytes_max)
        });
        // The caller has checked that recent batches reach back to `from`, and the members keep their group alive.
        debug_assert!(read.is_some());
        let Some((changes, through)) = read else {
            return self.retry_later(members);
        };
        if cohort.with_prev {
            let bytes_max = self.shared.sizes.transaction_bytes_max.get();
            peek_prevs(&changes, self.history.as_ref(), bytes_max);
        }
        let chunk = Chunk::new(changes).map(Arc::new);
        for ticket in members {
            self.advance(ticket, chunk.as_slice(), through);
        }
    }

    fn retry_later(&mut self, members: Vec<Ticket>) {
        for ticket in members {
            if self.watchers.redeem(ticket).is_some() {
                self.queue_later(ticket.at);
            }
        }
    }

    pub(super) fn take_reply(&mut self, reply: Reply) {
        let Reply {
            members,
            is_sweep,
            from,
            result,
        } = reply;
        if is_sweep {
            let through = result.as_ref().map_or(from, |slice| slice.through);
            self.queued.sweep = Sweep::Before(through.next());
        }
        match result {
            // History has not reached what was published.
            Ok(slice) if slice.through < from => self.retry_later(members),
            Ok(slice) if is_sweep && slice.unread_events > 0 => {
                self.queued.unswept = Some(from);
                for ticket in members {
                    if self.watchers.redeem(ticket).is_some() {
                        self.queue(ticket.at);
                    }
                }
            }
            Ok(slice) if is_sweep => self.deliver_by_group(members, slice),
            Ok(Slice {
                changes,
                through,
                unread_events,
            }) => {
                let chunk = match unread_events {
                    0 => Chunk::new(changes),
                    events => Some(Chunk::unread(through, events)),
                };
                let chunk = chunk.map(Arc::new);
                for ticket in members {
                    self.advance(ticket, chunk.as_slice(), through);
                }
            }
            Err(HistoryError::Compacted { at }) => {
                let compacted = self.history.compacted().max(at);
                if planted!(EventDroppedAtCompaction) {
                    let through = Revision(compacted);
                    return members
                        .into_iter()
                        .for_each(|ticket| self.advance(ticket, &[], through));
                }
                for ticket in members {
                    match self.watchers.redeem(ticket).map(|watcher| watcher.next) {
                        // A sweep has taken it along.
                        Some(next) if next > from && next.0 >= compacted => self.queue(ticket.at),
                        Some(_) => self.cancel_compacted(ticket.at, compacted),
                        None => {}
                    }
                }
            }
            Err(error @ HistoryError::Failed(_)) => {
                self.report(&error);
                self.retry_later(members);
            }
        }
    }

    /// Delivers a slice of the sweep: each member gets those of its group.
    fn deliver_by_group(&mut self, members: Vec<Ticket>, slice: Slice) {
        let Slice { changes, through, .. } = slice;
        let mut touched = Vec::new();
        for change in &changes {
            self.index.gather(change.key(), &mut touched, || Arc::clone(change));
        }
        let mut chunks: HashMap<GroupId, Vec<Arc<Chunk>>> = HashMap::new();
        for id in touched {
            let matched = self.index.group_mut(id).map(|group| std::mem::take(&mut group.matched));
            if let Some(matched) = matched {
                chunks.insert(id, Chunk::split(&matched, self.shared.sizes.response_bytes.get()));
            }
        }
        for ticket in members {
            let Some(group) = self.watchers.redeem(ticket).map(|watcher| watcher.membership.group) else {
                continue;
            };
            self.advance(ticket, chunks.get(&group).map_or(&[], Vec::as_slice), through);
        }
    }

    /// Delivers a slice, which is complete up to `through`, to a watcher that needs nothing before it.
    fn advance(&mut self, ticket: Ticket, chunks: &[Arc<Chunk>], through: Revision) {
        let at = ticket.at;
        if self.watchers.redeem(ticket).is_none() {
            return; // cancelled meanwhile
        }
        let header = if planted!(HeaderAheadOfEvents) {
            self.revision()
        } else {
            through
        };
        if let Err(blocked) = self.deliver_each(at, chunks, Some(header)) {
            return self.hold_back(at, blocked);
        }
        let dispatched = self.dispatched;
        let Some(watcher) = self.watchers.redeem(ticket) else {
            return;
        };
        watcher.next = watcher.next.max(through.next());
        if watcher.next > dispatched {
            self.set_state(at, State::Synced);
        } else {
            self.queue(at);
        }
    }

    /// If all streams together have too much queued, slow streams give up their events, to read them from history
    /// later.
    pub(super) fn evict_slow(&mut self) {
        let queued_bytes = self.shared.counters.totals.bytes.load(Ordering::Relaxed);
        let over = queued_bytes >= self.shared.sizes.outboxes_bytes_max.get() || self.shared.is_short_of_memory();
        for id in 0..self.streams.len() {
            let Some(Some(stream)) = self.streams.get(id) else {
                continue;
            };
            // Check every stream, because `is_slow` compares with the previous call.
            if stream.outbox.is_slow() && over {
                self.take_back(id as StreamId, |_| true);
            }
        }
    }

    /// Previous pairs could not be read. Their watchers go on from history, where they hold up no other response.
    pub(super) fn reread_with_prevs(&mut self, stream: StreamId) {
        // Events from recent batches would be queued without their pairs again.
        self.recent.clear();
        self.take_back(stream, |watcher| watcher.with_prev);
        // For the events that can't be taken back.
        self.prev_retries.push(stream);
    }

    /// Parks the chosen watchers of a stream before their queued events.
    fn take_back(&mut self, id: StreamId, is_chosen: impl Fn(&Watcher) -> bool) {
        let Some(Some(stream)) = self.streams.get(id as usize) else {
            return;
        };
        // Leave out watchers in state `Reading`. The reply would advance them past the events taken back here.
        let watcher = |id| {
            let at = stream.ids.get(&id).copied().flatten()?;
            let watcher = self.watchers.get(at)?;
            (watcher.state != State::Reading && is_chosen(watcher)).then_some(at)
        };
        let taken = stream.outbox.take_back(|id| watcher(id).is_some());
        let taken: Vec<_> = taken
            .into_iter()
            .filter_map(|(id, first)| Some((watcher(id)?, first)))
            .collect();
        for (at, first) in taken {
            let Some(watcher) = self.watchers.get_mut(at) else {
                continue;
            };
            watcher.next = watcher.next.min(first);
            watcher.last_position = QueuePosition::default();
            if watcher.state != State::Parked {
                self.park(at);
            }
        }
    }
}
