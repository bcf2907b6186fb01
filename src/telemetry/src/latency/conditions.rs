//! How this member's disk and CPU, its links and its peers have done in the last seconds.
//!
//! A member that gets too little CPU sees slow syncs and slow round trips too. So a sync counts without the time in
//! which its thread waited for a CPU, and a link counts with the shortest of its last round trips.

mod cpu;
mod disk;
mod episodes;

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_raft::Node;
use quorate_runtime::metrics::{Kind, Page};
use quorate_types::proto::inspectpb as pb;
use quorate_types::proto::quorate::peer::Delays;

use self::cpu::Cpu;
use self::disk::Disk;
use self::episodes::Episodes;
use super::cause::{Evidence, Peer, Roster};

/// A shorter apply explains no slow request.
const NOTABLE_APPLY: Duration = Duration::from_millis(25);
/// What a member tells its peers covers this time.
const REPORTED: Duration = Duration::from_secs(2);
/// What `quoratectl status` calls the present.
const PRESENT: Duration = Duration::from_secs(5);
/// Two connections to each peer send a ping twice a second, so these cover a second.
const ROUND_TRIPS: usize = 4;
/// A peer has missed two pings on each connection by then.
const SILENCE: Duration = Duration::from_millis(1500);
/// Under overload thousands of requests are slow each second. They share one copy of the members table for this long.
const ROSTER_AGE_MAX: Duration = Duration::from_millis(100);

#[derive(Default)]
pub struct Conditions {
    pub disk: Disk,
    cpu: Cpu,
    applies: Mutex<Episodes>,
    peers: Mutex<BTreeMap<u64, PeerCondition>>,
    node: OnceLock<Weak<Node>>,
    roster: Mutex<Option<(Instant, Arc<Roster>)>>,
}

struct PeerCondition {
    round_trips: VecDeque<Duration>,
    delays: Delays,
    heard_at: Instant,
}

impl PeerCondition {
    fn round_trip(&self) -> Option<Duration> {
        self.round_trips.iter().min().copied()
    }

    fn is_silent(&self) -> bool {
        self.heard_at.elapsed() > SILENCE
    }
}

impl Conditions {
    /// Starts the thread that watches the CPU. It exits after the result is dropped.
    pub fn start() -> io::Result<Arc<Self>> {
        let conditions = Arc::<Self>::default();
        let weak = Arc::downgrade(&conditions);
        std::thread::Builder::new().name("cpu-monitor".into()).spawn(move || {
            while let Some(conditions) = weak.upgrade() {
                let pause = conditions.cpu.tick();
                drop(conditions);
                std::thread::sleep(pause);
            }
        })?;
        Ok(conditions)
    }

    pub fn attach(&self, node: &Arc<Node>) {
        self.node.get_or_init(|| Arc::downgrade(node));
    }

    pub fn applied(&self, took: Duration) {
        if took >= NOTABLE_APPLY {
            self.applies.lock().push(Instant::now(), took);
        }
    }

    fn node(&self) -> Option<Arc<Node>> {
        self.node.get()?.upgrade()
    }

    fn pending_sync(&self) -> Duration {
        self.node().map(|node| node.sync_pending_for()).unwrap_or_default()
    }

    /// What this member tells its peers.
    pub fn delays(&self) -> Delays {
        let now = Instant::now();
        let since = now.checked_sub(REPORTED).unwrap_or(now);
        let stall = self.cpu.stalls(since, now).total;
        let pending_sync = self.pending_sync().saturating_sub(stall);
        Delays {
            sync_us: micros(self.disk.syncs(since, now).longest.max(pending_sync)),
            stall_us: micros(stall),
            cpu_wait_percent: self.cpu.wait_percent(since),
        }
    }

    pub fn heard_from(&self, peer: u64, round_trip: Option<Duration>, delays: Option<Delays>) {
        let heard_at = Instant::now();
        let mut peers = self.peers.lock();
        let known = peers.entry(peer).or_insert(PeerCondition {
            round_trips: VecDeque::new(),
            delays: Delays::default(),
            heard_at,
        });
        known.heard_at = heard_at;
        known.delays = delays.unwrap_or_default();
        known.round_trips.extend(round_trip);
        if known.round_trips.len() > ROUND_TRIPS {
            known.round_trips.pop_front();
        }
    }

    /// Fills in the figures from which [`super::bottlenecks`] are found.
    pub fn report(&self, status: &mut pb::MemberStatus) {
        self.cpu.refresh();
        let now = Instant::now();
        let since = now.checked_sub(PRESENT).unwrap_or(now);
        let stall = self.cpu.stalls(since, now).total;
        let stall_percent = (100.0 * stall.div_duration_f64(PRESENT)) as u32;
        status.cpu_wait_percent = self.cpu.wait_percent(since).max(stall_percent);
        status.sync_us = micros(self.disk.typical_sync(self.pending_sync().saturating_sub(stall)));
        let round_trip = |(member, peer): (&u64, &PeerCondition)| {
            let duration_us = micros(peer.round_trip().filter(|_| !peer.is_silent())?);
            let member = *member;
            Some(pb::RoundTrip { member, duration_us })
        };
        status.round_trips = self.peers.lock().iter().filter_map(round_trip).collect();
    }

    /// What is known about the time of a request.
    pub(super) fn evidence(&self, began: Instant, ended: Instant) -> Evidence {
        self.cpu.refresh();
        let node = self.node();
        let roster = node.as_deref().map(|node| self.roster(node)).unwrap_or_default();
        let stall = self.cpu.stalls(began, ended).total;
        let mut syncs = self.disk.syncs(began, ended);
        let pending_sync = self.pending_sync().saturating_sub(stall);
        syncs.total += pending_sync.min(ended - began);
        syncs.longest = syncs.longest.max(pending_sync);
        let peers = self.peers.lock();
        let peer = |id: &u64| match peers.get(id).filter(|peer| !peer.is_silent()) {
            Some(known) => Peer {
                id: *id,
                is_silent: false,
                round_trip: known.round_trip().unwrap_or_default(),
                sync: Duration::from_micros(known.delays.sync_us),
                stall: Duration::from_micros(known.delays.stall_us),
                cpu_wait_percent: known.delays.cpu_wait_percent.min(100),
            },
            None => Peer {
                id: *id,
                is_silent: true,
                ..Peer::default()
            },
        };
        let peers_of_roster = roster.other_voters.iter().map(peer).collect();
        drop(peers);
        Evidence {
            leader: node.as_ref().and_then(|node| node.leader()),
            leader_age: node.and_then(|node| node.leader_age()),
            stall,
            cpu_wait_percent: self.cpu.wait_percent(began),
            sync_total: syncs.total,
            sync_longest: syncs.longest,
            commit_longest: self.disk.commits(began, ended).longest,
            apply_total: self.applies.lock().overlap(began, ended).total,
            peers: peers_of_roster,
            roster,
        }
    }

    fn roster(&self, node: &Node) -> Arc<Roster> {
        let mut cached = self.roster.lock();
        if let Some((_, roster)) = cached.as_ref().filter(|(at, _)| at.elapsed() < ROSTER_AGE_MAX) {
            return roster.clone();
        }
        let own = node.member();
        let members = node.members();
        let other_voters = members.iter().filter(|member| !member.is_learner && member.id != own);
        let roster = Arc::new(Roster {
            own,
            other_voters: other_voters.map(|member| member.id).collect(),
            is_learner: members.iter().any(|member| member.is_learner && member.id == own),
            names: members.into_iter().map(|member| (member.id, member.name)).collect(),
        });
        *cached = Some((Instant::now(), roster.clone()));
        roster
    }

    pub(super) fn write_metrics(&self, page: &mut Page) {
        page.single(
            "quorate_cpu_wait_seconds_total",
            "Time in which threads of normal priority were runnable and waited for a CPU.",
            Kind::Counter,
            self.cpu.waited().as_secs_f64(),
        );
        page.single(
            "quorate_log_sync_pending_seconds",
            "How long the log has completed no sync although one is due.",
            Kind::Gauge,
            self.pending_sync().as_secs_f64(),
        );
    }
}

fn micros(time: Duration) -> u64 {
    time.as_micros() as u64
}
