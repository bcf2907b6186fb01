//! Lets a member receive one snapshot at a time: the newest transfer of the latest leader.
//!
//! A new transfer replaces an older one, because the older one's sender may be unreachable and this member would wait
//! for it until the timeout.

use parking_lot::Mutex;
use tokio_util::sync::{CancellationToken, DropGuard};

/// The current transfer: the term of its leader, and a token that cancels it.
#[derive(Default)]
pub struct SnapshotSlot(Mutex<Option<(u64, CancellationToken)>>);

/// Holds the slot until a newer transfer takes it.
pub(super) struct SlotGuard(DropGuard);

impl SnapshotSlot {
    /// Replaces the current transfer, unless that comes from the leader of a later term.
    pub(super) fn begin(&self, term: u64) -> Option<SlotGuard> {
        let mut current = self.0.lock();
        let token = CancellationToken::new();
        if let Some((other, guard)) = &*current {
            if !guard.is_cancelled() && *other > term {
                return None;
            }
            guard.cancel();
        }
        *current = Some((term, token.clone()));
        Some(SlotGuard(token.drop_guard()))
    }
}

impl SlotGuard {
    pub(super) async fn cancelled(&mut self) {
        self.0.token().cancelled().await;
    }

    pub(super) fn was_replaced(&self) -> bool {
        self.0.token().is_cancelled()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_leader_gets_the_slot() {
        let receiving = SnapshotSlot::default();
        let first = receiving.begin(3).unwrap();
        let again = receiving.begin(3).unwrap();
        assert!(first.was_replaced() && !again.was_replaced());
        assert!(receiving.begin(2).is_none(), "while a later leader's comes in");
        assert!(!again.was_replaced());
        let next = receiving.begin(4).unwrap();
        assert!(again.was_replaced());
        drop(next);
        assert!(receiving.begin(2).is_some(), "nothing comes in");
    }
}
