//! Writes the remaining time of long leases to the log, in slices, so that the next leader continues from there and
//! does not give each lease its full TTL again.

use super::Parts;
use crate::lessor::Remainder;
use quorate_store::command::Command;
use quorate_types::proto::quorate::{LeaseCheckpoint, LeaseRemainder};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{MissedTickBehavior, interval};

/// Leases in one command, about 12 KB; etcd's number.
const SLICE: usize = 1000;

/// How often due leases are searched for; a tenth of the checkpoint period if that is shorter.
const SCAN: Duration = Duration::from_secs(1);

pub(super) async fn run(parts: Arc<Parts>, period: Duration) {
    let mut scan = interval(SCAN.min(period / 10).max(Duration::from_millis(1)));
    scan.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        scan.tick().await;
        while let Some((term, remainders)) = parts.lessor.checkpoints(SLICE) {
            let ids: Vec<_> = remainders.iter().map(|left| left.id).collect();
            let answer = parts.proposer.propose(&checkpoint(term, remainders));
            // Wait for each slice before the next one is proposed, so that client writes get into the log in between.
            let applied = match answer {
                Ok(answer) => matches!(answer.await, Ok(Ok(_))),
                Err(_) => false,
            };
            if !applied {
                ids.into_iter().for_each(|id| parts.lessor.unsettled(term, id));
                break;
            }
        }
    }
}

impl Parts {
    /// Resets the remaining time in the log to the full TTL, because a client renews the lease. A task of its own waits
    /// for the outcome, even if the client gives up: until there is one, the lease can't be renewed.
    pub(super) fn reset(&self, term: u64, id: i64) {
        let full = Remainder { id, remaining_secs: 0 };
        let lessor = self.lessor.clone();
        match self.proposer.propose(&checkpoint(term, vec![full])) {
            Ok(answer) => {
                crate::runtime::spawn(async move {
                    if !matches!(answer.await, Ok(Ok(_))) {
                        lessor.unsettled(term, id);
                    }
                });
            }
            Err(_) => lessor.unsettled(term, id),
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
