//! Decides when this member can't serve although others may, by its peers' [health](super::health). Its clients are then
//! better off with a refusal than with a wait. While no member can serve, they wait, so that they ride out an election.

use super::{Node, Shared};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{MissedTickBehavior, interval};
use tracing::{info, warn};

/// A member is cut off after this many election timeouts without a leader, but not before [`LEADERLESS_MIN`].
const LEADERLESS_ELECTIONS: u32 = 2;

const LEADERLESS_MIN: Duration = Duration::from_secs(2);

/// Less than that, so that no record from before the loss of the leader counts.
const RECORD_AGE_MAX: Duration = Duration::from_millis(1500);

/// The network reports a peer several times a second while it refuses connections.
const EXIT_AGE_MAX: Duration = Duration::from_secs(1);

const CHECK_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outage {
    /// It has no leader, and others may have one.
    CutOff,
    /// For longer than a request may take, it has lacked an entry that another member has applied.
    Behind,
    /// Its store is corrupt, and that of another member is not.
    Corrupt,
}

impl fmt::Display for Outage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::CutOff => "this member is cut off, and reaches no leader",
            Self::Behind => "this member is too far behind the others",
            Self::Corrupt => "this member's store is corrupt, and it waits for a peer's copy",
        })
    }
}

impl Node {
    pub fn outage(&self) -> Option<Outage> {
        let outage = *self.shared.outage.borrow();
        outage.filter(|outage| *outage != Outage::CutOff || self.leader().is_none())
    }
}

pub(super) async fn run(shared: Arc<Shared>) {
    let leaderless_max = (shared.election_timeout * LEADERLESS_ELECTIONS).max(LEADERLESS_MIN);
    let mut ticks = interval(CHECK_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // The times are sums of checks, so that a pause of this process does not count.
    let mut leaderless = Duration::ZERO;
    let mut behind = Duration::ZERO;
    // How long the member took for the entry before. A steady lag would otherwise end the outage with each such entry.
    let mut last_lag = Duration::ZERO;
    let mut awaited = 0;
    loop {
        ticks.tick().await;
        let peers = shared.peers_health(RECORD_AGE_MAX);
        let served = peers.values().filter(|health| health.has_leader);
        let served_upto = served.map(|health| health.applied()).max();
        leaderless = match shared.view.leader() {
            Some(_) => Duration::ZERO,
            None => leaderless + CHECK_INTERVAL,
        };
        behind += CHECK_INTERVAL;
        if served_upto.is_none() || *shared.applied.borrow() >= awaited {
            awaited = served_upto.unwrap_or(0);
            last_lag = std::mem::take(&mut behind);
        }
        let outage = if leaderless > leaderless_max && (served_upto.is_some() || shared.may_others_be_a_quorum()) {
            Some(Outage::CutOff)
        } else if shared.store.damage().is_some() && peers.values().any(|health| health.has_leader && !health.unfit) {
            Some(Outage::Corrupt)
        } else {
            (behind.max(last_lag) > shared.clocks.proposal_ttl()).then_some(Outage::Behind)
        };
        if shared
            .outage
            .send_if_modified(|before| std::mem::replace(before, outage) != outage)
        {
            match outage {
                Some(outage) => warn!("{outage}; sending its clients to other members"),
                None => info!("this member no longer sends its clients to other members"),
            }
        }
    }
}

impl Shared {
    /// Whether the voters that this member knows nothing of could serve without it. A wrong hint of an exit only lets
    /// clients wait.
    fn may_others_be_a_quorum(&self) -> bool {
        let connected = self.connected();
        let exits = self.exits.subscribe().borrow().clone();
        let has_exited = |id| exits.get(&id).is_some_and(|at| at.elapsed() < EXIT_AGE_MAX);
        self.is_quorum(|id| !connected.contains(&id) && !has_exited(id))
    }
}
