//! Checks the promises about leases while the leadership moves between members. Some leaders have not learned yet that
//! they are deposed, some proposals are applied late or never, and some renewals are acknowledged long after they have
//! arrived.

use super::*;
use proptest::prelude::*;
use proptest::test_runner::{RngAlgorithm, TestRng, TestRunner};
use std::collections::BTreeMap;

const MEMBERS: usize = 3;
const ELECTION_MS: u64 = 1000;
const PERIOD_MS: u64 = 4000;
/// Longest time between two checks of the deadlines by the leader.
const SCAN_MS: u64 = 700;

#[derive(Clone, Debug)]
enum Step {
    /// A lease with this TTL in seconds. Ids are never used again.
    Grant(i64),
    /// A renewal of the nth lease, at a member.
    Renew(usize, usize),
    /// Time passes, the leader checks its deadlines, and all proposals are applied.
    Wait(u64),
    /// A member checks its deadlines, and nothing is applied yet.
    Scan(usize),
    /// A member wins an election. Two bits for each pending proposal say whether it is applied before, after or never.
    Elect(usize, u64),
    /// A member learns who leads.
    LearnLeader(usize),
    /// The leader loses its quorum for a while and then continues. Its pending proposals stay pending.
    Pause,
}

fn step() -> impl Strategy<Value = Step> {
    let member = || 0..MEMBERS;
    prop_oneof![
        2 => (1..20i64).prop_map(Step::Grant),
        6 => (0..8usize, member()).prop_map(|(nth, member)| Step::Renew(nth, member)),
        12 => (0..=SCAN_MS).prop_map(Step::Wait),
        2 => member().prop_map(Step::Scan),
        2 => (member(), any::<u64>()).prop_map(|(member, bits)| Step::Elect(member, bits)),
        2 => member().prop_map(Step::LearnLeader),
        2 => Just(Step::Pause),
    ]
}

#[derive(Clone, Copy, Debug)]
enum Proposal {
    Revoke(i64),
    Checkpoint(Remainder),
}

struct Lease {
    ttl_secs: i64,
    remaining_secs: Option<i64>,
    /// The lease must not expire before this time.
    promised_ms: u64,
    /// The lease must have expired by this time.
    last_ms: u64,
}

struct Cluster {
    clock: ManualClock,
    lessors: Vec<Lessor>,
    leader: usize,
    term: u64,
    /// The start of each term.
    began_ms: BTreeMap<u64, u64>,
    store: BTreeMap<i64, Lease>,
    granted: i64,
    /// Pending proposals, with the term and the member that proposed them.
    in_flight: Vec<(u64, usize, Proposal)>,
    checkpoints: usize,
}

impl Cluster {
    fn new() -> Self {
        let clock = ManualClock::default();
        let lessor = || Lessor::with_checkpoints(Box::new(clock.clone()), Duration::from_millis(PERIOD_MS));
        let mut cluster = Self {
            lessors: (0..MEMBERS).map(|_| lessor()).collect(),
            clock,
            leader: 0,
            term: 0,
            began_ms: BTreeMap::new(),
            store: BTreeMap::new(),
            granted: 0,
            in_flight: Vec::new(),
            checkpoints: 0,
        };
        cluster.elect(0, 0);
        cluster
    }

    fn now_ms(&self) -> u64 {
        self.clock.0.load(Ordering::Relaxed)
    }

    fn grant(&mut self, ttl_secs: i64) {
        self.granted += 1;
        let deadlines = self.now_ms() + 1000 * ttl_secs as u64;
        let lease = Lease {
            ttl_secs,
            remaining_secs: None,
            promised_ms: deadlines,
            last_ms: deadlines + SCAN_MS,
        };
        self.store.insert(self.granted, lease);
        self.lessors[self.leader].granted(self.granted, ttl_secs);
    }

    fn renew(&mut self, nth: usize, member: usize) {
        let now_ms = self.now_ms();
        let Some((id, lease)) = self.store.iter_mut().nth(nth) else {
            return;
        };
        let deadlines = now_ms + 1000 * lease.ttl_secs as u64;
        let renewal = self.lessors[member].renew(*id);
        if member == self.leader
            && matches!(
                renewal,
                Renewal::Renewed { .. } | Renewal::Reset { .. } | Renewal::CheckpointPending
            )
        {
            lease.last_ms = deadlines + SCAN_MS;
        }
        match renewal {
            Renewal::Renewed { term, .. } => {
                // A deposed leader acknowledges only renewals that have arrived before the next election, see
                // `node/leadership_check.rs`. This one has arrived at the last such moment.
                let next = self.began_ms.range(term + 1..).next();
                let arrived_ms = next.map_or(now_ms, |(_, began_ms)| *began_ms);
                lease.promised_ms = lease.promised_ms.max(arrived_ms + 1000 * lease.ttl_secs as u64);
            }
            Renewal::Reset { term } => {
                let full = Remainder {
                    id: *id,
                    remaining_secs: 0,
                };
                self.in_flight.push((term, member, Proposal::Checkpoint(full)));
            }
            Renewal::CheckpointPending | Renewal::Expired | Renewal::Unknown | Renewal::NotLeader => {}
        }
    }

    fn scan(&mut self, member: usize) {
        while let Some((term, expired_ids)) = self.lessors[member].expired(3) {
            let revoke = |id| (term, member, Proposal::Revoke(id));
            self.in_flight.extend(expired_ids.into_iter().map(revoke));
        }
        while let Some((term, due)) = self.lessors[member].checkpoints(3) {
            let note = |left| (term, member, Proposal::Checkpoint(left));
            self.in_flight.extend(due.into_iter().map(note));
        }
    }

    /// Applies a proposal in an entry of the term `entry`.
    fn apply(&mut self, entry: u64, (term, by, proposal): (u64, usize, Proposal)) {
        let now_ms = self.now_ms();
        match proposal {
            Proposal::Revoke(id) if term == entry => {
                if let Some(lease) = self.store.remove(&id) {
                    assert!(
                        now_ms >= lease.promised_ms,
                        "{id} ends {} ms early",
                        lease.promised_ms - now_ms
                    );
                    assert!(now_ms <= lease.last_ms, "{id} ends {} ms late", now_ms - lease.last_ms);
                }
                self.lessors.iter().for_each(|lessor| lessor.revoked(id));
            }
            Proposal::Revoke(_) => {}
            Proposal::Checkpoint(left) => {
                if let Some(lease) = self.store.get_mut(&left.id).filter(|_| term == entry) {
                    lease.remaining_secs = (left.remaining_secs > 0).then_some(left.remaining_secs);
                    self.checkpoints += 1;
                }
                self.lessors[by].checkpoint_applied(term, entry, left);
            }
        }
    }

    fn elect(&mut self, member: usize, outcomes: u64) {
        let before = self.term;
        let now_ms = self.now_ms();
        let mut late = Vec::new();
        for (nth, proposal) in std::mem::take(&mut self.in_flight).into_iter().enumerate() {
            match outcomes >> (2 * (nth % 32)) & 3 {
                0 | 1 => self.apply(before, proposal),
                2 => late.push(proposal),
                _ => {}
            }
        }
        self.in_flight = late;
        self.term += 1;
        self.leader = member;
        self.began_ms.insert(self.term, now_ms);
        self.lead();
    }

    fn lead(&mut self) {
        for lease in self.store.values_mut() {
            lease.last_ms += ELECTION_MS + SCAN_MS + PERIOD_MS.min(1000 * lease.ttl_secs as u64);
        }
        let known = |(id, lease): (&i64, &Lease)| StoredLease {
            id: *id,
            ttl_secs: lease.ttl_secs,
            remaining_secs: lease.remaining_secs,
        };
        let extend = Duration::from_millis(ELECTION_MS);
        self.lessors[self.leader].lead(self.term, extend, || self.store.iter().map(known).collect());
    }

    fn step(&mut self, step: Step) {
        match step {
            Step::Grant(ttl_secs) => self.grant(ttl_secs),
            Step::Renew(nth, member) => self.renew(nth, member),
            Step::Scan(member) => self.scan(member),
            Step::Elect(member, outcomes) => self.elect(member, outcomes),
            Step::LearnLeader(member) if member != self.leader => self.lessors[member].follow(),
            Step::LearnLeader(_) => {}
            Step::Pause => {
                self.lessors[self.leader].suspend();
                self.lead();
            }
            Step::Wait(millis) => {
                self.clock.advance_ms(millis);
                self.scan(self.leader);
                for proposal in std::mem::take(&mut self.in_flight) {
                    self.apply(self.term, proposal);
                }
            }
        }
    }
}

/// No lease expires before its TTL has passed since the last acknowledged renewal arrived, however often the leader
/// changes (etcd#12528, etcd#15247: deposed leaders revoked live leases). And every lease expires, because each leader
/// adds no more than the election timeout and the time since the last remainder was checkpointed (etcd#9395).
#[test]
fn leader_changes_neither_shorten_leases_nor_keep_them() {
    let config = ProptestConfig {
        failure_persistence: None,
        ..ProptestConfig::default()
    };
    let seed = TestRng::from_seed(RngAlgorithm::ChaCha, &[9; 32]);
    let mut runner = TestRunner::new_with_rng(config, seed);
    let checkpoints = std::cell::Cell::new(0);
    let ran = runner.run(&proptest::collection::vec(step(), 0..250), |steps| {
        let mut cluster = Cluster::new();
        steps.into_iter().for_each(|step| cluster.step(step));
        for _ in 0..2_000 {
            cluster.step(Step::Wait(SCAN_MS / 2));
        }
        assert!(cluster.store.is_empty(), "some leases never end");
        checkpoints.set(checkpoints.get() + cluster.checkpoints);
        Ok(())
    });
    ran.unwrap_or_else(|failure| panic!("{failure}"));
    assert!(
        checkpoints.get() > 100,
        "remainders took no part: {}",
        checkpoints.get()
    );
}
