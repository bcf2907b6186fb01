//! Each member's [`Health`] record. A member judges only itself, and sends the result with each pong. The leader policy,
//! the probes, the status and the checks of member changes read these records.
//!
//! ```text
//!   log, store, links ─► own record ─► pongs, responses to probes ─► PeerHealth ─► voter_probes, outage, server
//! ```

use super::{Node, Shared, link_survey};
use crate::peer::{Lane, Request, Response};
use crate::runtime;
use parking_lot::Mutex;
use quorate_types::Error;
use quorate_types::proto::quorate::peer::health::Disk;
use quorate_types::proto::quorate::peer::{Health, Reach};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};
use tracing::{error, info};

/// A disk hangs when a sync or a commit takes this long. The console and an alert have the same limit.
const HANG_TIME: Duration = Duration::from_secs(10);

/// A member whose pending changes take more than this share of their memory can't keep up with the writes.
const BEHIND_PERCENT: usize = 50;

/// Pongs come several times within this time.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// An older record says nothing, unless the leader's probes are further apart.
const AGE_MAX: Duration = Duration::from_secs(3);

/// The last record of each peer, and when it came.
#[derive(Default)]
pub(super) struct PeerHealth(Mutex<BTreeMap<u64, (Instant, Health)>>);

impl PeerHealth {
    fn record(&self, peer: u64, mut health: Health) {
        // Release 0.5.0 sends only the time.
        if health.disk.is_none() && Duration::from_millis(health.sync_millis) >= HANG_TIME {
            health.set_disk(Disk::LogHangs);
        }
        self.0.lock().insert(peer, (Instant::now(), health));
    }

    fn forget_before(&self, peer: u64, time: Instant) {
        self.0.lock().retain(|id, (at, _)| *id != peer || *at > time);
    }
}

/// Logs each change of the disk, because the warning about a slow sync comes only when it has ended. Also asks the peers
/// whose pongs have no record, as in release 0.5.0.
pub(super) async fn run(shared: Arc<Shared>) {
    let mut ticks = interval(PROBE_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut before = Disk::Works;
    loop {
        ticks.tick().await;
        let disk = shared.disk();
        match hang_of(disk) {
            _ if disk == before => {}
            Some(hang) => error!("{}, so this member stores no write: check its disk", hang.text()),
            None => info!("the disk syncs again"),
        }
        before = disk;
        for peer in shared.network.connected(PROBE_INTERVAL) {
            if shared
                .health_of(peer)
                .is_none_or(|(at, _)| at.elapsed() > PROBE_INTERVAL)
            {
                shared.probe(peer, false);
            }
        }
    }
}

fn hang_of(disk: Disk) -> Option<Error> {
    match disk {
        Disk::Works => None,
        Disk::LogHangs => Some(Error::LogHangs),
        Disk::StoreHangs => Some(Error::StoreHangs),
    }
}

impl Node {
    /// The error that says what hangs on this member. With `--wal-dir`, the log and the store have different disks.
    pub fn hang(&self) -> Option<Error> {
        hang_of(self.shared.disk())
    }

    /// The members whose log hangs, this one included. They stay connected and apply entries, but add nothing to a quorum.
    pub fn with_hanging_log(&self) -> BTreeSet<u64> {
        let peers = self.shared.peers_health(AGE_MAX).into_iter();
        let disks = peers.map(|(id, health)| (id, health.disk()));
        let disks = disks.chain([(self.member(), self.shared.disk())]);
        disks
            .filter(|(_, disk)| *disk == Disk::LogHangs)
            .map(|(id, _)| id)
            .collect()
    }

    /// Whether the peers with space on their disks are a quorum without this member.
    pub fn have_others_room(&self) -> bool {
        let peers = self.shared.peers_health(AGE_MAX);
        self.is_quorum(|id| peers.get(&id).is_some_and(|health| !health.disk_is_full))
    }

    pub fn has_intact_peer(&self) -> bool {
        !self.shared.intact_peers().is_empty()
    }

    /// Whether a majority of the voters has intact data without this member.
    pub fn has_intact_majority(&self) -> bool {
        self.shared.has_intact_majority()
    }

    pub(crate) fn record_health(&self, peer: u64, health: Health) {
        self.shared.peer_health.record(peer, health);
    }
}

impl Shared {
    /// The peers that report intact data, and keep up.
    fn intact_peers(&self) -> BTreeSet<u64> {
        let peers = self.peers_health(AGE_MAX).into_iter();
        peers.filter(|(_, health)| !health.unfit).map(|(id, _)| id).collect()
    }

    /// By the members table, because raft has no membership beside a stand-in.
    pub(super) fn has_intact_majority(&self) -> bool {
        let intact = self.intact_peers();
        let voters = Vec::from_iter(self.store.members().into_iter().filter(|listed| !listed.is_learner));
        voters.iter().filter(|voter| intact.contains(&voter.id)).count() > voters.len() / 2
    }

    fn disk(&self) -> Disk {
        if self.log.stuck_for() >= HANG_TIME {
            Disk::LogHangs
        } else if self.store.commit_pending_for() >= HANG_TIME {
            Disk::StoreHangs
        } else {
            Disk::Works
        }
    }

    /// This member's record, for the member `receiver`.
    pub(super) fn health(&self, receiver: u64) -> Health {
        let connected = self.connected();
        let is_full = !self.proposer.log_grows() || self.store.is_full();
        let is_behind = self.store.pending_percent() > BEHIND_PERCENT;
        Health {
            reaches_receiver: connected.contains(&receiver),
            reaches_quorum: self.is_quorum(|id| connected.contains(&id)),
            unfit: self.doubts_data() || is_full || is_behind,
            applied: Some(*self.applied.borrow()),
            sync_millis: u64::try_from(self.log.sync_time().as_millis()).unwrap_or(u64::MAX),
            links: self.survey.links().into_iter().map(link_survey::put_link).collect(),
            disk_is_full: is_full,
            disk: Some(self.disk() as i32),
            has_leader: self.view.leader().is_some(),
        }
    }

    /// A member's record and when it came, unless the member has stopped responding.
    pub(super) fn health_of(&self, member: u64) -> Option<(Instant, Health)> {
        if member == self.identity.member {
            return Some((Instant::now(), self.health(member)));
        }
        let known = self.peer_health.0.lock().get(&member).cloned();
        known.filter(|(at, _)| self.is_current(*at))
    }

    /// The peers' records that are at most this old.
    pub(super) fn peers_health(&self, age_max: Duration) -> BTreeMap<u64, Health> {
        let mut known = self.peer_health.0.lock();
        known.retain(|_, (at, _)| self.is_current(*at));
        let recent = known.iter().filter(|(_, (at, _))| at.elapsed() <= age_max);
        recent.map(|(id, (_, health))| (*id, health.clone())).collect()
    }

    fn is_current(&self, at: Instant) -> bool {
        at.elapsed() < AGE_MAX.max(self.election_timeout)
    }

    /// Asks a peer for its record, without waiting. `survey` also has it measure its links for a while.
    pub(super) fn probe(&self, peer: u64, survey: bool) {
        let sent = Instant::now();
        let reply = self.network.call(peer, Lane::Control, Request::Reach(Reach { survey }));
        let reply = timeout(self.election_timeout, reply);
        let known = self.peer_health.clone();
        runtime::spawn(async move {
            match reply.await {
                Ok(Ok(Ok(Response::Reach(health)))) => known.record(peer, health),
                _ => known.forget_before(peer, sent),
            }
        });
    }
}
