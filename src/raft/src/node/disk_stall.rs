//! Transfers leadership away from a leader whose disk hangs, or can't keep up with the writes.
//!
//! The followers commit without the leader's disk, so a slow one delays no write at first. But the leader holds the
//! entries in memory until they are synced, and their changes until the store has committed them. When either memory is
//! used up, it holds up the whole cluster.

use super::Shared;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};
use tracing::{error, warn};

/// The disk counts as hanging when it has completed no append for this many election timeouts. A shorter hang is best
/// waited out, because this member needs its disk to follow another leader, and its own clients would wait for that.
const STUCK_ELECTIONS: u32 = 4;

/// The disk counts as too slow when it has held up writes for this share of an election timeout.
const BOTTLENECK_DIVISOR: u32 = 2;

/// Apply is about to wait for the store's commits when the pending changes take this share of their memory.
const BACKLOG_PERCENT: usize = 75;

pub(super) async fn run(shared: Arc<Shared>, check_interval: Duration) {
    let mut ticks = interval(check_interval);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut leading = shared.leading.subscribe();
    let mut bottleneck_since = None;
    loop {
        ticks.tick().await;
        if !shared.leads() {
            bottleneck_since = None;
            // Saves the followers a timer. The sender lives as long as `shared`.
            let _ = timeout(shared.election_timeout, leading.wait_for(|leading| *leading)).await;
            continue;
        }
        bottleneck_since = shared
            .is_disk_the_bottleneck(check_interval)
            .then(|| bottleneck_since.unwrap_or_else(Instant::now));
        let is_too_slow = |since: Instant| since.elapsed() >= shared.election_timeout / BOTTLENECK_DIVISOR;
        let stuck = shared.log.stuck_for();
        let fault = if stuck > shared.hang_time() {
            "hangs"
        } else if bottleneck_since.is_some_and(is_too_slow) {
            "can't keep up with the writes"
        } else {
            continue;
        };
        let own = shared.identity.member;
        let others: Vec<u64> = shared.voters().into_iter().filter(|id| *id != own).collect();
        if others.is_empty() {
            continue;
        }
        let stuck_ms = stuck.as_millis();
        warn!(stuck_ms, "this member's disk {fault}; transferring leadership");
        let transferred = timeout(shared.election_timeout * 2, shared.transfer_to_one_of(&others)).await;
        shared.proposer.set_paused(false);
        bottleneck_since = None;
        if transferred.is_err() && shared.voted.term() == shared.view.leadership.borrow().term {
            error!(
                stuck_ms,
                "this member's disk {fault}, and no other voter took over leadership"
            );
        }
    }
}

impl Shared {
    /// A disk that completes no append for this long hangs.
    pub(super) fn hang_time(&self) -> Duration {
        self.election_timeout * STUCK_ELECTIONS
    }

    /// Whether this leader's disk has held up writes in the last `period`, while a quorum of the others could keep up.
    fn is_disk_the_bottleneck(&self, period: Duration) -> bool {
        let is_log_behind = self.proposer.was_held_up(period) && !self.flushed.holds(self.cluster_committed());
        let is_store_behind = self.store.pending_percent() > BACKLOG_PERCENT;
        let keeps_up = |voter| voter != self.identity.member && self.is_fit(voter);
        (is_log_behind || is_store_behind) && self.is_quorum(keeps_up)
    }
}
