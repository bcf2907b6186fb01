//! Transfers leadership away from a leader that most voters can't connect to.
//!
//! Each member sends its requests on connections that it opens itself. So a leader whose peer port is blocked, or whose
//! certificate the others reject, still sends heartbeats and stays the leader. But the requests of the other members
//! can't reach it, or only on a connection that the leader has opened:
//!
//! ```text
//!   leader ── heartbeats, entries ──────────► followers     works: the leader opens the connection
//!   leader ◄──╳── forwards, read index ────── followers     fails: the followers open it
//! ```
//!
//! This happens only if a majority of the voters has not been connected to the leader for an election timeout. Only a
//! voter that is connected to a quorum can take over; otherwise as many members would be cut off afterwards.

use super::Shared;
use quorate_types::proto::quorate::peer::ReachResponse;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use tracing::{error, warn};

/// Pause after a transfer. The same fault may cut off the next leader from other members, and leadership should not
/// keep moving.
const TRANSFER_BACKOFF: Duration = Duration::from_secs(30);

/// Returns true if it has tried a transfer.
pub(super) async fn check(shared: &Shared, cut_off: &mut CutOff, responses: &BTreeMap<u64, ReachResponse>) -> bool {
    let bound = shared.election_timeout;
    let candidates = cut_off.candidates(shared.voters().len(), responses, bound);
    if candidates.is_empty() {
        return false;
    }
    warn!("most voters can't connect to this leader; transferring leadership");
    let transferred = timeout(bound * 2, shared.transfer_to_one_of(&candidates)).await;
    shared.proposer.set_paused(false);
    if transferred.is_err() {
        error!("most voters can't connect to this leader, and no other voter took over leadership");
    }
    *cut_off = CutOff::default();
    sleep(TRANSFER_BACKOFF).await;
    true
}

/// Voters that respond to this member but have no connection to it, and since when.
#[derive(Default)]
pub(super) struct CutOff(BTreeMap<u64, Instant>);

impl CutOff {
    /// Records the voters' responses. If more than half of all `voters` have been cut off for `bound`, returns those
    /// that could lead instead.
    fn candidates(&mut self, voters: usize, responses: &BTreeMap<u64, ReachResponse>, bound: Duration) -> Vec<u64> {
        self.0
            .retain(|id, _| responses.get(id).is_some_and(|response| !response.caller));
        for (id, _) in responses.iter().filter(|(_, response)| !response.caller) {
            self.0.entry(*id).or_insert_with(Instant::now);
        }
        let long: Vec<u64> = self
            .0
            .iter()
            .filter_map(|(id, since)| (since.elapsed() >= bound).then_some(*id))
            .collect();
        if long.len() <= voters / 2 {
            return Vec::new();
        }
        let could_lead = |id: &u64| responses.get(id).is_some_and(|response| response.quorum);
        long.into_iter().filter(could_lead).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BOUND: Duration = Duration::from_secs(1);

    fn responses<const N: usize>(all: [(u64, bool, bool); N]) -> BTreeMap<u64, ReachResponse> {
        let response = |caller, quorum| ReachResponse {
            caller,
            quorum,
            ..Default::default()
        };
        all.map(|(id, caller, quorum)| (id, response(caller, quorum))).into()
    }

    #[tokio::test(start_paused = true)]
    async fn most_voters_must_be_cut_off_for_a_while() {
        let mut cut_off = CutOff::default();
        let both = responses([(2, false, true), (3, false, false)]);
        assert!(cut_off.candidates(3, &both, BOUND).is_empty());
        sleep(BOUND / 2).await;
        assert!(cut_off.candidates(3, &both, BOUND).is_empty());
        sleep(BOUND / 2).await;
        assert_eq!(cut_off.candidates(3, &both, BOUND), [2], "the other could not lead");
        assert!(cut_off.candidates(4, &both, BOUND).is_empty(), "half are not most");
    }

    #[tokio::test(start_paused = true)]
    async fn a_restored_link_or_a_missing_response_resets_the_timer() {
        let mut cut_off = CutOff::default();
        let both = responses([(2, false, true), (3, false, true)]);
        for better in [
            responses([(2, false, true), (3, true, true)]),
            responses([(2, false, true)]),
        ] {
            cut_off.candidates(3, &both, BOUND);
            sleep(BOUND).await;
            assert!(cut_off.candidates(3, &better, BOUND).is_empty());
            assert!(cut_off.candidates(3, &both, BOUND).is_empty());
            sleep(BOUND).await;
            assert_eq!(cut_off.candidates(3, &both, BOUND), [2, 3]);
            cut_off = CutOff::default();
        }
    }
}
