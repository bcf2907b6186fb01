//! Faults of one member at a time, with rests between them. The drill's thread causes them whenever it waits.

use std::ops::Range;
use std::time::{Duration, Instant};

use quorate_kit::Cluster;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::deployment::MEMBERS;

const FAULT_MS: Range<u64> = 1_000..5_000;
/// Longer than the five seconds for which members must be connected before the cluster accepts another.
const REST_MS: Range<u64> = 7_000..12_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Kill,
    Stop,
    Pause,
    Isolate,
    Mute,
    ResetConnections,
}

#[derive(Clone, Copy, Debug)]
enum State {
    Suspended,
    Resting { until: Instant },
    Active { kind: Kind, member: usize, until: Instant },
}

pub struct Faults {
    rng: StdRng,
    state: State,
    /// A member that no fault stops or starts, because the step does that or measures its process.
    pub spared: Option<usize>,
    names: Vec<String>,
}

impl Faults {
    pub fn new(seed: u64) -> Self {
        Self {
            rng: StdRng::seed_from_u64(seed),
            state: State::Suspended,
            spared: None,
            names: Vec::new(),
        }
    }

    /// The next fault begins at once.
    pub fn resume(&mut self) {
        if let State::Suspended = self.state {
            self.state = State::Resting { until: Instant::now() };
        }
    }

    pub fn suspend(&mut self, cluster: &mut Cluster) {
        if let State::Active { kind, member, .. } = self.state {
            end(cluster, kind, member);
        }
        self.state = State::Suspended;
        self.spared = None;
    }

    /// The faults since the last call.
    pub fn take_names(&mut self) -> Vec<String> {
        std::mem::take(&mut self.names)
    }

    pub fn tick(&mut self, cluster: &mut Cluster) {
        let now = Instant::now();
        match self.state {
            State::Resting { until } if until <= now => self.begin(cluster),
            State::Active { kind, member, until } if until <= now => {
                end(cluster, kind, member);
                let until = self.after(REST_MS);
                self.state = State::Resting { until };
            }
            State::Suspended | State::Resting { .. } | State::Active { .. } => {}
        }
    }

    fn begin(&mut self, cluster: &mut Cluster) {
        use Kind::*;
        let kinds = [Kill, Stop, Pause, Isolate, Mute, ResetConnections];
        let kind = *kinds.choose(&mut self.rng).unwrap();
        let drawn = self.rng.random_range(0..MEMBERS);
        let strikes_leader = self.rng.random_bool(0.5);
        let mut member = cluster.leader().filter(|_| strikes_leader).unwrap_or(drawn);
        if self.spared == Some(member) && matches!(kind, Kill | Stop | Pause) {
            member = (member + 1) % MEMBERS;
        }
        match kind {
            Kill => cluster[member].kill(),
            Stop => drop(cluster[member].terminate()),
            Pause => cluster[member].pause(),
            Isolate => cluster.links().isolate(member),
            Mute => cluster.links().mute(member),
            ResetConnections => (0..MEMBERS).for_each(|other| cluster.links().reset(member, other)),
        }
        self.names.push(format!("{kind:?} m{member}"));
        let until = self.after(FAULT_MS);
        self.state = State::Active { kind, member, until };
    }

    fn after(&mut self, milliseconds: Range<u64>) -> Instant {
        Instant::now() + Duration::from_millis(self.rng.random_range(milliseconds))
    }
}

fn end(cluster: &mut Cluster, kind: Kind, member: usize) {
    match kind {
        Kind::Kill | Kind::Stop => cluster[member].relaunch(),
        Kind::Pause => cluster[member].resume(),
        Kind::Isolate | Kind::Mute => reconnect(cluster, member),
        Kind::ResetConnections => {}
    }
}

/// Ends the cuts of the member's links, and keeps their delays.
pub fn reconnect(cluster: &Cluster, member: usize) {
    for other in 0..MEMBERS {
        cluster.links().set(member, other, |link| link.cut = false);
        cluster.links().set(other, member, |link| link.cut = false);
    }
}
