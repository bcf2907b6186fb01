//! Transfers leadership away when the leader's disk hangs, because such a leader can't acknowledge any write and blocks
//! the whole cluster.

use super::Shared;
use crate::log_store::LogStore;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{MissedTickBehavior, interval, timeout};
use tracing::{error, warn};

/// The disk counts as hanging when it has completed no append for this many election timeouts. A single sync of a slow
/// disk may take one.
const STUCK_ELECTIONS: u32 = 2;

pub(super) async fn run(shared: Arc<Shared>, log: LogStore, check_interval: Duration) {
    let mut ticks = interval(check_interval);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let bound = shared.election_timeout * STUCK_ELECTIONS;
    loop {
        ticks.tick().await;
        let stuck = log.stuck_for();
        if stuck <= bound || !shared.leads() {
            continue;
        }
        let own = shared.identity.member;
        let others: Vec<u64> = shared.voters().into_iter().filter(|id| *id != own).collect();
        if others.is_empty() {
            continue;
        }
        warn!(
            stuck_ms = stuck.as_millis(),
            "the disk of the log hangs; transferring leadership"
        );
        let transferred = timeout(shared.election_timeout * 2, shared.transfer_to_one_of(&others)).await;
        shared.proposer.set_paused(false);
        if transferred.is_err() {
            error!(
                stuck_ms = stuck.as_millis(),
                "the disk of the log hangs, and no other voter took over leadership"
            );
        }
    }
}
