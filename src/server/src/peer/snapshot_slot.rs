//! Lets a member receive one snapshot at a time: the newest transfer of the latest leader.
//!
//! A new transfer replaces an older one, because the older one's sender may be unreachable and this member would wait
//! for it until the timeout.

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

/// The current transfer: the term of its leader, and a token that cancels it.
#[derive(Default)]
pub struct Receiving(Mutex<Option<(u64, CancellationToken)>>);

/// The right to receive a snapshot, until a newer transfer takes it.
pub(super) struct Turn(CancellationToken);

impl Receiving {
    /// Replaces the current transfer, unless that comes from the leader of a later term.
    pub(super) fn begin(&self, term: u64) -> Option<Turn> {
        let mut current = self.0.lock();
        let mine = CancellationToken::new();
        if let Some((other, turn)) = &*current {
            if !turn.is_cancelled() && *other > term {
                return None;
            }
            turn.cancel();
        }
        *current = Some((term, mine.clone()));
        Some(Turn(mine))
    }
}

impl Turn {
    pub(super) async fn is_over(&mut self) {
        self.0.cancelled().await;
    }

    pub(super) fn was_replaced(&self) -> bool {
        self.0.is_cancelled()
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.0.cancel();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_leader_has_its_turn() {
        let receiving = Receiving::default();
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
