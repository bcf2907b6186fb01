//! Decides when this member stands for election. openraft's own election timer is off: it draws one random timeout for
//! everything, and starts the next campaign when that is over, even if the answers to the last one can't have arrived
//! yet.
//!
//! ```text
//!   last message of a leader ─── 1 to 1¼ election timeouts ────► campaign
//!   a vote given or asked for ── measured time of an election, plus 3/8 to 5/8 of a timeout ──► the next campaign
//! ```
//!
//! A campaign begins with a pre-vote: this member asks the others whether they would vote for it. While they hear a
//! leader they refuse, and no term changes.

use super::Parts;
use crate::runtime::random_up_to;
use crate::types::TypeConfig;
use openraft::async_runtime::WatchReceiver;
use openraft::error::Fatal;
#[cfg(feature = "planted")]
use quorate_store::planted::{self, Bug};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// After a restart, the first campaign waits for one to two times this long, at random, so that members that start
/// together don't campaign together.
const START_SPREAD: Duration = Duration::from_millis(20);

/// Campaigns while no member leads, until consensus ends. `founds`: this start creates the cluster, so its other
/// members may not be running yet.
pub(super) async fn run(parts: Arc<Parts>, founds: bool) {
    let mut metrics = parts.raft.server_metrics();
    let mut random = random_up_to(parts.election / 4);
    let first = match founds {
        true => pause(parts.election, random),
        false => START_SPREAD + random_up_to(START_SPREAD),
    };
    let first = Instant::now() + first;
    loop {
        let (voters, leads) = {
            let metrics = WatchReceiver::borrow_and_update(&mut metrics);
            let voters: BTreeSet<u64> = metrics.membership_config.voter_ids().collect();
            (voters, metrics.state.is_leader())
        };
        let at = parts.next_campaign(&voters, random);
        let alone = voters.iter().eq([&parts.identity.member]);
        let at = if alone { at } else { at.max(Some(first)) };
        if leads || at.is_some_and(|at| at > Instant::now()) {
            tokio::select! {
                biased;
                changed = WatchReceiver::changed(&mut metrics) => if changed.is_err() { return },
                // Compute the time again before a campaign, because the leader may have sent a message meanwhile.
                () = sleep_until(at.unwrap_or(first)), if !leads => {}
            }
            continue;
        }
        random = random_up_to(parts.election / 4);
        if parts.campaign(!alone).await.is_err() {
            return;
        }
    }
}

/// The shortest pause between two campaigns, without the measured time of an election.
fn pause(election: Duration, random: Duration) -> Duration {
    election * 3 / 8 + random
}

impl Parts {
    /// The earliest time of the next campaign. `None` if this member knows of no leader and no election.
    fn next_campaign(&self, voters: &BTreeSet<u64>, random: Duration) -> Option<Instant> {
        let own = self.identity.member;
        let over = self.ballots.over_at(own, voters, pause(self.election, random));
        if voters.iter().eq([&own]) {
            // No other member can lead.
            return over;
        }
        let heard = self.heard.lock().map(|heard| heard.at + self.election + random);
        heard.max(over)
    }

    async fn campaign(&self, ask_first: bool) -> Result<(), Fatal<TypeConfig>> {
        self.ballots.ask();
        #[cfg(feature = "planted")]
        let ask_first = ask_first && !planted::is(Bug::NoPreVote);
        self.raft.trigger().elect(ask_first).await
    }
}
