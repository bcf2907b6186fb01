//! Writes the remaining time of long leases to the log, in slices, so that the next leader continues from there and
//! does not give each lease its full TTL again.

use super::Shared;
use crate::lessor::Remainder;
use quorate_store::command::Command;
use quorate_types::proto::quorate::{LeaseCheckpoint, LeaseRemainder};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{MissedTickBehavior, interval};

/// Leases in one command, about 12 KB; etcd's number.
const LEASES_PER_SLICE: usize = 1000;

/// How often due leases are searched for; a tenth of the checkpoint period if that is shorter.
const SCAN_INTERVAL: Duration = Duration::from_secs(1);

pub(super) async fn run(shared: Arc<Shared>, period: Duration) {
    let mut scan = interval(SCAN_INTERVAL.min(period / 10).max(Duration::from_millis(1)));
    scan.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        scan.tick().await;
        while let Some((term, remainders)) = shared.lessor.checkpoints(LEASES_PER_SLICE) {
            let ids: Vec<_> = remainders.iter().map(|left| left.id).collect();
            let response = shared.proposer.propose(&checkpoint(term, remainders));
            // Wait for each slice before the next one is proposed, so that client writes get into the log in between.
            let applied = match response {
                Ok(response) => matches!(response.await, Ok(Ok(_))),
                Err(_) => false,
            };
            if !applied {
                ids.into_iter().for_each(|id| shared.lessor.checkpoint_failed(term, id));
                break;
            }
        }
    }
}

impl Shared {
    /// Resets the remaining time in the log to the full TTL, because a client renews the lease. A task of its own waits
    /// for the outcome, even if the client gives up: until there is one, the lease can't be renewed.
    pub(super) fn reset_checkpoint(&self, term: u64, id: i64) {
        let full = Remainder { id, remaining_secs: 0 };
        let lessor = self.lessor.clone();
        match self.proposer.propose(&checkpoint(term, vec![full])) {
            Ok(response) => {
                crate::runtime::spawn(async move {
                    if !matches!(response.await, Ok(Ok(_))) {
                        lessor.checkpoint_failed(term, id);
                    }
                });
            }
            Err(_) => lessor.checkpoint_failed(term, id),
        }
    }
}

fn checkpoint(term: u64, remainders: Vec<Remainder>) -> Command {
    let remainder = |Remainder { id, remaining_secs }| LeaseRemainder { id, remaining_secs };
    Command::LeaseCheckpoint(LeaseCheckpoint {
        term,
        remainders: remainders.into_iter().map(remainder).collect(),
    })
}
