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
    /// Resets the remaining times in the log to the full TTLs, because a client renews the leases. A task of its own
    /// waits for the outcome, even if the client gives up: until there is one, the leases can't be renewed.
    pub(super) fn reset_checkpoints(&self, term: u64, ids: Vec<i64>) {
        let full = ids.iter().map(|&id| Remainder { id, remaining_secs: 0 }).collect();
        let lessor = self.lessor.clone();
        let fail = move || ids.into_iter().for_each(|id| lessor.checkpoint_failed(term, id));
        match self.proposer.propose(&checkpoint(term, full)) {
            Ok(response) => {
                crate::runtime::spawn(async move {
                    if !matches!(response.await, Ok(Ok(_))) {
                        fail();
                    }
                });
            }
            Err(_) => fail(),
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
