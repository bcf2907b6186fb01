//! Transfers leadership away when the leader's disk hangs, because such a leader can't acknowledge any write and blocks
//! the whole cluster.

use super::Parts;
use crate::log_store::LogStore;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{MissedTickBehavior, interval, timeout};
use tracing::{error, warn};

/// The disk counts as hanging when it has completed no append for this many election timeouts. A single sync of a slow
/// disk may take one.
const STUCK_ELECTIONS: u32 = 2;

pub(super) async fn run(parts: Arc<Parts>, log: LogStore, look_every: Duration) {
    let mut looks = interval(look_every);
    looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let bound = parts.election * STUCK_ELECTIONS;
    loop {
        looks.tick().await;
        let stuck = log.stuck_for();
        if stuck <= bound || !parts.leads() {
            continue;
        }
        let own = parts.identity.member;
        let others: Vec<u64> = parts.voters().into_iter().filter(|id| *id != own).collect();
        if others.is_empty() {
            continue;
        }
        warn!(
            stuck_ms = stuck.as_millis(),
            "the disk of the log hangs; transferring leadership"
        );
        let given = timeout(parts.election * 2, parts.transfer_to_one_of(&others)).await;
        parts.proposer.hold(false);
        if given.is_err() {
            error!(
                stuck_ms = stuck.as_millis(),
                "the disk of the log hangs, and no other voter took over leadership"
            );
        }
    }
}
