//! The leader asks the other voters twice per election timeout whether they reach it, and whether they could lead.
//! [`unreachable_leader`] and [`preferred_leader`] act on the responses.

use super::Shared;
use super::preferred_leader::PreferredLeader;
use super::unreachable_leader::{self, CutOff};
use crate::peer::{Lane, Request, Response};
use futures_util::future::join_all;
use quorate_types::proto::quorate::peer::{Reach, ReachResponse};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{MissedTickBehavior, interval, timeout};

/// A member whose pending changes take more than this share of their memory can't keep up with the writes.
const BEHIND_PERCENT: usize = 50;

pub(super) async fn run(shared: Arc<Shared>) {
    let period = shared.election_timeout / 2;
    let mut ticks = interval(period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut cut_off = CutOff::default();
    let mut preferred = PreferredLeader::default();
    loop {
        ticks.tick().await;
        let voters = shared.voters();
        if !shared.leads() || voters.len() < 2 {
            cut_off = CutOff::default();
            preferred.reset();
            shared.probed.lock().clear();
            continue;
        }
        let responses = shared.probe_voters(&voters, period).await;
        *shared.probed.lock() = responses.clone();
        if !shared.leads() {
            continue;
        }
        if unreachable_leader::check(&shared, &mut cut_off, &responses).await {
            preferred.reset();
            continue;
        }
        preferred.check(&shared, &responses).await;
    }
}

impl Shared {
    /// Those that don't respond in time are left out.
    async fn probe_voters(&self, voters: &BTreeSet<u64>, limit: Duration) -> BTreeMap<u64, ReachResponse> {
        let others = voters.iter().copied().filter(|id| *id != self.identity.member);
        let probes = others.map(|id| {
            let response = self.network.call(id, Lane::Control, Request::Reach(Reach {}));
            async move {
                match timeout(limit, response).await {
                    Ok(Ok(Ok(Response::Reach(response)))) => Some((id, response)),
                    _ => None,
                }
            }
        });
        join_all(probes).await.into_iter().flatten().collect()
    }

    /// Responds to the probe of a leader.
    pub(crate) fn reach(&self, caller: u64) -> ReachResponse {
        let mut connected = self.network.connected(Duration::ZERO);
        connected.insert(self.identity.member);
        let voters = self.voters();
        let is_full = !self.proposer.log_grows() || self.store.is_full();
        let is_behind = self.store.pending_percent() > BEHIND_PERCENT;
        ReachResponse {
            caller: connected.contains(&caller),
            quorum: voters.intersection(&connected).count() > voters.len() / 2,
            unfit: self.quarantined.load(Ordering::Acquire) || is_full || is_behind,
            applied: Some(*self.applied.borrow()),
            sync_millis: u64::try_from(self.log.sync_time().as_millis()).unwrap_or(u64::MAX),
        }
    }

    /// Whether a voter would make a good leader, by the last probe. One that was not probed gets the benefit of the doubt.
    pub(super) fn is_fit(&self, voter: u64) -> bool {
        // A new leader syncs twice before it commits, and all writes wait for that.
        let sync_max = (self.election_timeout / 10).max(2 * self.timings.recent_sync());
        let probed = self.probed.lock().get(&voter).copied();
        probed.is_none_or(|probed| !probed.unfit && Duration::from_millis(probed.sync_millis) <= sync_max)
    }

    /// Whether a voter's disk hangs, by the last probe.
    pub(super) fn has_hanging_disk(&self, voter: u64) -> bool {
        let probed = self.probed.lock().get(&voter).copied();
        probed.is_some_and(|probed| Duration::from_millis(probed.sync_millis) > self.hang_time())
    }
}
