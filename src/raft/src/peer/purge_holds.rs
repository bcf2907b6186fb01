//! Keeps log entries for snapshots in transfer. A peer that has installed a snapshot continues with the entries after
//! it. If those were purged meanwhile, it would need the next snapshot, and so on for ever.

use super::slow_followers::Purge;
use crate::runtime::watch;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// How long entries are kept after a transfer, so that the peer can get those after its snapshot.
const HOLD_AFTER_TRANSFER: Duration = Duration::from_secs(10);

/// Shared by the transfers and the purge task.
#[derive(Clone)]
pub struct PurgeHolds(Arc<Shared>);

struct Shared {
    held: Mutex<Held>,
    purges: watch::Sender<Purge>,
}

impl Default for PurgeHolds {
    fn default() -> Self {
        Self(Arc::new(Shared {
            held: Mutex::default(),
            purges: watch::Sender::new(Purge::default()),
        }))
    }
}

#[derive(Default)]
struct Held {
    next: u64,
    positions: BTreeMap<u64, u64>,
}

/// Keeps the entries after a position in the log until it is dropped, and for a while after that.
pub struct PurgeHold {
    holds: PurgeHolds,
    number: u64,
}

impl PurgeHolds {
    pub fn hold(&self, position: u64) -> PurgeHold {
        let mut held = self.0.held.lock();
        held.next += 1;
        let number = held.next;
        held.positions.insert(number, position);
        PurgeHold {
            holds: self.clone(),
            number,
        }
    }

    /// Notifies the streams to the followers of a purge, so that no slow follower holds it up for good.
    pub fn announce_purge(&self, purge: Purge) {
        self.0.purges.send_replace(purge);
    }

    pub(super) fn purges(&self) -> watch::Receiver<Purge> {
        self.0.purges.subscribe()
    }

    /// The position up to which the log may be purged; `None`: there is no limit.
    pub fn lowest(&self) -> Option<u64> {
        self.0.held.lock().positions.values().min().copied()
    }
}

impl Drop for PurgeHold {
    fn drop(&mut self) {
        let holds = self.holds.clone();
        let number = self.number;
        let release = async move {
            tokio::time::sleep(HOLD_AFTER_TRANSFER).await;
            holds.0.held.lock().positions.remove(&number);
        };
        match tokio::runtime::Handle::try_current() {
            Ok(_) => drop(crate::runtime::spawn(release)),
            // Without a runtime the process is ending, so release the position at once.
            Err(_) => drop(self.holds.0.held.lock().positions.remove(&self.number)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn entries_after_a_snapshot_are_held_beyond_its_transfer() {
        let holds = PurgeHolds::default();
        assert_eq!(holds.lowest(), None);
        let first = holds.hold(7);
        let second = holds.hold(5);
        assert_eq!(holds.lowest(), Some(5));
        drop(second);
        tokio::time::sleep(HOLD_AFTER_TRANSFER / 2).await;
        assert_eq!(holds.lowest(), Some(5));
        tokio::time::sleep(HOLD_AFTER_TRANSFER).await;
        assert_eq!(holds.lowest(), Some(7));
        drop(first);
        tokio::time::sleep(HOLD_AFTER_TRANSFER * 2).await;
        assert_eq!(holds.lowest(), None);
    }
}
