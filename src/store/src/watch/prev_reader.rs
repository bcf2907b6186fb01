//! Reads the previous pairs that live events still lack, on a thread of its own.
//!
//! The dispatcher queues such events at once, so their watchers stay synced and progress keeps its order. Their stream
//! sends nothing past them until the pairs are read. So a slow disk delays only the streams that need it.

use super::history::History;
use super::hub::Shared;
use super::inbox::{Request, StreamId};
use super::outbox::Outbox;
use super::payload::load_prevs;
use std::sync::Arc;

/// Pairs that are read for one stream before the next stream has its turn.
const PAIRS_PER_TURN: usize = 32;

/// A stream's turn. See [`Outbox::claim_prevs`].
#[derive(Debug)]
pub(super) struct PrevJob {
    pub(super) stream: StreamId,
    pub(super) outbox: Arc<Outbox>,
}

impl PrevJob {
    pub(super) fn run(self, history: &dyn History, shared: &Shared) {
        let changes = self.outbox.lacking_prevs(PAIRS_PER_TURN);
        let read = load_prevs(&changes, history);
        self.outbox.release_prevs();
        match read {
            Ok(()) => {
                self.outbox.wake();
                if self.outbox.claim_prevs() {
                    shared.prev_jobs.push(self);
                }
            }
            Err(error) => {
                shared.options.observer.history_failed(&error);
                shared.inbox.request(Request::PrevsFailed(self.stream));
            }
        }
    }
}
