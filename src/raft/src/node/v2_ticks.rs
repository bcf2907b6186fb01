//! Advances the clock of the v2 keys while this member leads and a key has a TTL.

use super::Shared;
use crate::batch::Batch;
use crate::v2_clock::TICK;
use std::sync::Arc;
use tokio::time::{MissedTickBehavior, interval};

pub(super) async fn run(shared: Arc<Shared>) {
    let mut ticks = interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        if shared.leads() && shared.store.v2(|keys| keys.has_expiries()) {
            // Returns when the tick is applied or lost, so at most one is in the log without a quorum.
            let proposer = shared.proposer.clone();
            proposer.accept(shared.raft.clone(), Batch::tick(), false, None).await;
        }
    }
}
