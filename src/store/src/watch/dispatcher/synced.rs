//! Live batches. Each event is matched once, and each watcher gets at most one delivery per turn.

use super::super::inbox::size;
use super::super::index::GroupId;
use super::super::payload::{Change, Chunk, peek_prevs};
use super::super::sizes::Sizes;
use super::{Dispatcher, State};
use crate::event::EventBatch;
use crate::planted;
use quorate_room::Ceiling;
use quorate_types::{KeyRange, Revision};
use std::collections::VecDeque;
use std::sync::Arc;

impl Dispatcher {
    pub(super) fn dispatch(&mut self, batches: Vec<Arc<EventBatch>>) {
        let mut touched = Vec::new();
        for batch in batches {
            if batch.revision <= self.dispatched {
                continue; // dispatched already, or skipped
            }
            let gap = batch.revision > self.dispatched.next() && !planted!(InstallWithoutResync);
            if gap {
                self.flush(&mut touched);
                self.skip_to(Revision(batch.revision.0 - 1));
            }
            self.dispatched = batch.revision;
            for event in &batch.events {
                let change = || Change::new(event.clone(), batch.revision);
                self.index.gather(&event.key, &mut touched, change);
            }
            self.recent.push(batch);
        }
        self.flush(&mut touched);
    }

    /// Delivers the events that the groups have collected.
    fn flush(&mut self, touched: &mut Vec<GroupId>) {
        for id in touched.drain(..) {
            let Some(group) = self.index.group_mut(id) else {
                continue;
            };
            let changes = std::mem::take(&mut group.matched);
            let want_prev = group.want_prev > 0;
            let members = std::mem::take(&mut group.members);
            self.deliver_live(&members, changes, want_prev);
            if let Some(group) = self.index.group_mut(id) {
                group.members = members; // delivering changes no memberships
            }
        }
    }

    fn deliver_live(&mut self, members: &[u32], changes: Vec<Arc<Change>>, want_prev: bool) {
        if want_prev {
            let bytes_max = self.shared.sizes.transaction_bytes_max.get();
            peek_prevs(&changes, self.history.as_ref(), bytes_max);
        }
        let Some(chunk) = Chunk::new(changes).map(Arc::new) else {
            return;
        };
        for &at in members {
            let Some(watcher) = self.watchers.get_mut(at) else {
                continue;
            };
            if watcher.state != State::Synced {
                continue;
            }
            let delivered = self.deliver(at, &chunk, None);
            let Some(watcher) = self.watchers.get_mut(at) else {
                continue;
            };
            let Err(blocked) = delivered else {
                watcher.next = watcher.next.max(chunk.last().next());
                continue;
            };
            // The watcher continues from history at this chunk. It has got everything before.
            watcher.next = watcher.next.max(chunk.first());
            self.hold_back(at, blocked);
        }
    }

    /// The dispatcher will not get the batches up to `revision`. Watchers that need them read history.
    pub(super) fn skip_to(&mut self, revision: Revision) {
        if revision <= self.dispatched {
            return;
        }
        self.recent.clear();
        let unseen = self.dispatched.next();
        self.dispatched = revision;
        let mut behind = Vec::new();
        for (ticket, watcher) in self.watchers.iter_mut() {
            if watcher.state == State::Synced && watcher.next <= revision {
                watcher.next = watcher.next.max(unseen);
                behind.push(ticket);
            }
        }
        for ticket in behind {
            self.queue(ticket.at);
        }
    }
}

/// The last dispatched batches, without a gap up to `dispatched`.
#[derive(Debug)]
pub(super) struct RecentBatches {
    batches: VecDeque<Arc<EventBatch>>,
    bytes: usize,
    batches_max: Ceiling,
    bytes_max: Ceiling,
}

impl RecentBatches {
    pub(super) fn new(sizes: &Sizes) -> Self {
        Self {
            batches: VecDeque::new(),
            bytes: 0,
            batches_max: sizes.recent_batches.clone(),
            bytes_max: sizes.recent_bytes.clone(),
        }
    }

    pub(super) fn clear(&mut self) {
        self.batches.clear();
        self.bytes = 0;
    }

    fn push(&mut self, batch: Arc<EventBatch>) {
        debug_assert!(
            self.batches
                .back()
                .is_none_or(|last| last.revision.next() == batch.revision)
        );
        self.bytes += size(&batch);
        self.batches.push_back(batch);
        while self.bytes > self.bytes_max.get() || self.batches.len() > self.batches_max.get() {
            let Some(oldest) = self.batches.pop_front() else {
                break;
            };
            self.bytes -= size(&oldest);
        }
    }

    /// The position of the batch with revision `from`; `None` if it is not among the recent ones.
    fn position(&self, from: Revision) -> Option<usize> {
        let first = self.batches.front()?.revision;
        let at = usize::try_from(from.0.checked_sub(first.0)?).ok()?;
        (at < self.batches.len()).then_some(at)
    }

    pub(super) fn has(&self, from: Revision) -> bool {
        self.position(from).is_some()
    }

    /// The events in `range` from revision `from` on, and the revision up to which they are complete: the newest one,
    /// or the one at which `bytes_max` was reached.
    pub(super) fn read(
        &self,
        range: &KeyRange,
        from: Revision,
        bytes_max: usize,
    ) -> Option<(Vec<Arc<Change>>, Revision)> {
        let mut changes = Vec::new();
        let mut through = from;
        let mut bytes = 0;
        for batch in self.batches.range(self.position(from)?..) {
            let before = changes.len();
            let wanted = batch.events.iter().filter(|event| range.contains(&event.key));
            changes.extend(wanted.map(|event| Change::new(event.clone(), batch.revision)));
            through = batch.revision;
            if changes.len() > before {
                bytes += size(batch);
            }
            if bytes >= bytes_max {
                break;
            }
        }
        Some((changes, through))
    }
}
