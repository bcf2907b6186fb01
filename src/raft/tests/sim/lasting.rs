//! Faults that last, and the progress meanwhile: if a majority is mutually connected and has working disks, its clients
//! succeed within five election timeouts.

use crate::clients::CallResult;
use crate::faults::{change_disk_speed, set_disk_speed};
use crate::leader_transfer::{calm, led_by_first};
use crate::machine::{Crash, DiskSpeed, ELECTION, FAST_DISK};
use crate::plan::Plan;
use crate::world::{World, in_world};
use futures_util::future::join_all;
use quorate_raft::Node;
use quorate_raft::node::Outage;
use quorate_store::command::Command;
use quorate_store::planted_bugs::{Bug, plant};
use quorate_types::MemberId;
use quorate_types::proto::etcdserverpb::PutRequest;
use quorate_types::proto::quorate::MemberRemove;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};

/// The longest wait of a client that counts as served, in election timeouts.
const WAIT_ELECTIONS: u32 = 5;

/// What the manual adds to that if a member wins an election although it does not apply, because it must hand over.
const HANDOVER_ELECTIONS: u32 = 2;

/// The longest wait if each connected majority has a member that does not apply, and leadership moves more than once.
const DETOUR_ELECTIONS: u32 = 10;

/// How long the faults last. Within this time, a leader without a quorum falls silent and speaks again. It must exceed
/// each allowed wait, because a wait ends with the faults.
const LASTING_ELECTIONS: u32 = 12;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    Cut(u64, u64),
    /// The packets from the first member to the second are lost.
    OneWay(u64, u64),
    /// The second member refuses the connections of the first, but can connect to it.
    Rejected(u64, u64),
    Down(u64),
    DiskHangs(u64),
    /// Its clients wait, but its log counts for the quorum.
    ApplyHangs(u64),
    /// The same, because it applies fewer entries than are written.
    SlowApply(u64),
}

impl Fault {
    /// Adds the fault to the earlier ones, because [`check_progress`] takes all of them to last.
    pub fn inject(self, world: &World) {
        world.env.trace.note(format_args!("lasting fault: {self:?}"));
        let net = &world.env.net;
        match self {
            Self::Cut(one, other) => {
                net.cut(one, other, true);
                net.cut(other, one, true);
            }
            Self::OneWay(from, to) => net.cut(from, to, true),
            Self::Rejected(from, to) => net.reject(from, to, true),
            Self::Down(member) => world.crash(member, Crash::Power),
            Self::DiskHangs(member) => change_disk_speed(world, member, |disk| {
                disk.log_hangs = true;
                disk.store_hangs = true;
            }),
            Self::ApplyHangs(member) => change_disk_speed(world, member, |disk| disk.apply_hangs = true),
            Self::SlowApply(member) => change_disk_speed(world, member, |disk| disk.apply_ms = 100),
        }
    }

    /// Whether these members are not all connected with working logs.
    fn breaks(self, members: &BTreeSet<u64>) -> bool {
        match self {
            Self::Cut(one, other) | Self::OneWay(one, other) | Self::Rejected(one, other) => {
                members.contains(&one) && members.contains(&other)
            }
            Self::Down(member) | Self::DiskHangs(member) => members.contains(&member),
            Self::ApplyHangs(_) | Self::SlowApply(_) => false,
        }
    }
}

/// The smallest majorities of the members from 1 to `size` that the faults leave whole.
pub fn connected_majorities(size: u64, faults: &[Fault]) -> Vec<BTreeSet<u64>> {
    let majorities = (0..1u64 << size).filter(|bits| u64::from(bits.count_ones()) == size / 2 + 1);
    let members = |bits: u64| (1..=size).filter(|id| bits >> (id - 1) & 1 == 1).collect();
    let is_whole = |members: &BTreeSet<u64>| !faults.iter().any(|fault| fault.breaks(members));
    majorities.map(members).filter(is_whole).collect()
}

/// Draws faults that leave a connected majority, and checks the progress.
pub async fn run(world: &Arc<World>) -> Result<(), String> {
    // A link that has just come up counts as recovering, and moves no leadership.
    sleep(6 * ELECTION).await;
    let size = world.whole().len() as u64;
    let random = &world.faults;
    let mut faults = Vec::new();
    for _ in 0..=random.below(size + 1) {
        let any = 1 + random.below(size);
        let one = world.leader().filter(|_| random.chance(50)).unwrap_or(any);
        let other = 1 + (one + random.below(size - 1)) % size;
        faults.push(match random.below(12) {
            0..3 => Fault::Cut(one, other),
            3 => Fault::OneWay(one, other),
            4 => Fault::OneWay(other, one),
            5 => Fault::Rejected(other, one),
            6..8 => Fault::Down(any),
            8 => Fault::DiskHangs(any),
            9 => Fault::SlowApply(any),
            _ => Fault::ApplyHangs(any),
        });
        if connected_majorities(size, &faults).is_empty() {
            faults.pop();
        }
    }
    check_progress(world, &faults).await.map(drop)
}

/// Injects the faults, and returns the members whose clients are served. They must include a connected majority, unless:
///
/// * only one member reaches all the majorities, and it cannot lead;
/// * the leader can commit, but reaches the majority only through members whose store hangs;
/// * the cluster has more than five members, and no single member reaches all the majorities.
pub async fn check_progress(world: &Arc<World>, faults: &[Fault]) -> Result<BTreeSet<u64>, String> {
    let members = world.whole();
    let earlier_terms = world.env.leaders.lock().len();
    faults.iter().for_each(|fault| fault.inject(world));
    let period = world.env.election * LASTING_ELECTIONS;
    let waits = join_all(members.iter().map(|member| longest_wait(world, *member, period))).await;
    let applies = |id: u64| !faults.contains(&Fault::ApplyHangs(id)) && !faults.contains(&Fault::SlowApply(id));
    let winners: Vec<u64> = world.env.leaders.lock().values().skip(earlier_terms).copied().collect();
    let majorities = connected_majorities(members.len() as u64, faults);
    let has_healthy_majority = majorities.iter().any(|group| group.iter().copied().all(applies));
    let allowed_elections = if !has_healthy_majority && winners.len() > 1 {
        DETOUR_ELECTIONS
    } else if winners.into_iter().all(applies) {
        WAIT_ELECTIONS
    } else {
        WAIT_ELECTIONS + HANDOVER_ELECTIONS
    };
    let in_time = members
        .iter()
        .zip(&waits)
        .filter(|(_, wait)| **wait <= world.env.election * allowed_elections);
    let served: BTreeSet<u64> = in_time.map(|(member, _)| *member).collect();
    let is_served = |group: &BTreeSet<u64>| group.iter().all(|id| served.contains(id) || !applies(*id));
    if majorities.is_empty() || majorities.iter().any(is_served) {
        return Ok(served);
    }
    // A leader that can commit hands over only to a neighbour that applies. If no connected majority contains such a
    // neighbour, the leader stays, and must serve all of them.
    if let Some(leader) = world.leader() {
        let is_linked = |id: &u64| !faults.iter().any(|fault| fault.breaks(&[leader, *id].into()));
        let neighbours: Vec<u64> = members.iter().copied().filter(is_linked).collect();
        let can_commit = neighbours.len() > members.len() / 2;
        let successors: BTreeSet<u64> = neighbours.into_iter().filter(|id| applies(*id)).collect();
        let is_out_of_reach = |majority: &BTreeSet<u64>| majority.is_disjoint(&successors);
        if can_commit && served.is_superset(&successors) && majorities.iter().all(is_out_of_reach) {
            return Ok(served);
        }
    }
    Err(format!(
        "no connected majority serves during {faults:?}; the clients waited {waits:?}"
    ))
}

/// The longest time within `period` that a client of `member` needs for a write, a read and a renewal.
pub async fn longest_wait(world: &Arc<World>, member: u64, period: Duration) -> Duration {
    let end = Instant::now() + period;
    let mut longest = Duration::ZERO;
    while Instant::now() < end {
        let begun = Instant::now();
        let succeeded = async { while !try_requests(world, member).await {} };
        let _ = timeout_at(end, succeeded).await;
        longest = longest.max(begun.elapsed());
        sleep(Duration::from_millis(100)).await;
    }
    longest
}

async fn try_requests(world: &World, member: u64) -> bool {
    let requests = move |_, node: Arc<Node>| async move {
        let put = Command::Put(PutRequest {
            key: format!("progress/{member}").into(),
            ..Default::default()
        });
        // Only a leader that keeps the deadlines can say that a lease does not exist.
        node.propose(&put).await.is_ok() && node.barrier().pass().await.is_ok() && node.renew(i64::MAX).await.is_ok()
    };
    let limit = world.env.election * WAIT_ELECTIONS;
    matches!(world.call(member, limit, requests).await, CallResult::Done(true))
}

/// [`check_progress`] in a new cluster that member 1 leads.
pub fn served_during(seed: u64, size: u64, faults: &[Fault]) -> Result<BTreeSet<u64>, String> {
    served_after(seed, size, &[], faults)
}

/// The same, but the stores hang one write earlier. Only then does a leader that commits nothing see that they hang.
pub fn served_after_stores_hang(seed: u64, size: u64, faults: &[Fault]) -> Result<BTreeSet<u64>, String> {
    let is_of_store = |fault: &Fault| matches!(fault, Fault::ApplyHangs(_));
    let earlier: Vec<Fault> = faults.iter().copied().filter(is_of_store).collect();
    served_after(seed, size, &earlier, faults)
}

fn served_after(seed: u64, size: u64, earlier: &[Fault], faults: &[Fault]) -> Result<BTreeSet<u64>, String> {
    let plan = |plan: &mut Plan| {
        calm(size)(plan);
        plan.apply_window = 8;
    };
    in_world(seed, false, plan, async |world| {
        led_by_first(&world).await;
        if !earlier.is_empty() {
            earlier.iter().for_each(|fault| fault.inject(&world));
            longest_wait(&world, 1, ELECTION / 10).await;
        }
        let served = check_progress(&world, faults).await;
        world.env.trace.failure().map_or(served, Err)
    })
}

fn assert_served_unless_planted(bug: Bug, size: u64, faults: &[Fault], served: &[u64]) {
    for seed in 0..3 {
        assert_eq!(served_during(seed, size, faults), Ok(served.iter().copied().collect()));
        plant(Some(bug));
        assert!(served_during(seed, size, faults).is_err(), "{bug:?} is not found");
        plant(None);
    }
}

/// The leader's neighbour is down, and the link between the main sites fails.
#[test]
fn a_leader_without_a_quorum_lets_the_majority_elect_another() {
    let faults = [Fault::Down(2), Fault::Cut(1, 3), Fault::Cut(1, 4)];
    assert_served_unless_planted(Bug::HeartbeatsWithoutQuorum, 5, &faults, &[1, 3, 4, 5]);
}

#[test]
fn the_log_of_a_follower_whose_store_hangs_counts_for_the_quorum() {
    assert_served_unless_planted(Bug::LogWaitsForApply, 3, &[Fault::ApplyHangs(2), Fault::Down(3)], &[1]);
}

#[test]
fn a_leader_whose_store_hangs_hands_over_and_counts_for_the_quorum() {
    let faults = [Fault::ApplyHangs(1), Fault::Down(3)];
    assert_eq!(served_during(0, 3, &faults), Ok([2].into()));
}

/// With a working disk, member 1 would keep leading through the log of member 3.
#[test]
fn a_hanging_disk_lasts_through_a_later_fault_of_the_same_member() {
    for later in [Fault::SlowApply(1), Fault::ApplyHangs(1)] {
        let faults = [Fault::Cut(1, 2), Fault::DiskHangs(1), Fault::ApplyHangs(3), later];
        assert_eq!(served_during(0, 3, &faults), Ok([2].into()));
    }
}

/// With this seed, such a member wins after the leader has lost both its links, and the clients wait for over five timeouts.
#[test]
fn clients_are_served_after_a_member_whose_store_hangs_has_won_the_election() {
    assert_eq!(crate::world::run(1_799_095_976, false).failure, None);
}

/// Members 2, 4 and 5 reach each other, but the leader reaches only member 2 of them.
#[test]
fn a_leader_with_a_quorum_does_not_hand_over_through_a_member_whose_store_hangs() {
    let mut faults = vec![Fault::Cut(1, 4), Fault::Cut(1, 5), Fault::Cut(2, 3), Fault::Cut(3, 4)];
    assert!(served_during(0, 5, &faults).unwrap().is_superset(&[2, 4, 5].into()));
    faults.push(Fault::ApplyHangs(2));
    assert_eq!(served_during(0, 5, &faults), Ok([1, 3].into()));
}

/// The leader gets heartbeats from members 3 and 4, but can't commit, because the log of member 4 hangs.
#[test]
fn a_leader_that_can_not_commit_hands_over_through_a_member_whose_store_hangs() {
    let faults = [
        Fault::Cut(1, 2),
        Fault::Cut(1, 5),
        Fault::ApplyHangs(3),
        Fault::DiskHangs(4),
    ];
    assert_eq!(served_after_stores_hang(0, 5, &faults), Ok([2, 5].into()));
}

#[test]
fn a_follower_queues_one_window_for_apply_and_catches_up_later() {
    let plan = |plan: &mut Plan| {
        calm(3)(plan);
        plan.apply_window = 16;
    };
    in_world(0, false, plan, async |world| {
        led_by_first(&world).await;
        Fault::ApplyHangs(2).inject(&world);
        longest_wait(&world, 1, 14 * ELECTION).await;
        let status = |member| world.serving(member).unwrap().1.status();
        assert!(status(1).committed > status(2).applied + 48);
        assert!(
            status(2).committed > status(2).applied + 48,
            "monitoring sees the whole lag"
        );
        let queued = world.serving(2).unwrap().1.wal().committed().unwrap();
        assert_eq!(queued.index, status(2).applied + 16);
        set_disk_speed(&world, 2, FAST_DISK);
        sleep(2 * ELECTION).await;
        assert_eq!(status(2).applied, status(1).applied);
    });
}

/// Like [`longest_wait`], for puts that need several packets.
async fn longest_wait_of_large_puts(world: &Arc<World>, member: u64, period: Duration) -> Duration {
    let put = |_, node: Arc<Node>| async move {
        let put = Command::Put(PutRequest::new("large", vec![0; 4000], 0));
        node.propose(&put).await.is_ok()
    };
    let end = Instant::now() + period;
    let mut longest = Duration::ZERO;
    while Instant::now() < end {
        let begun = Instant::now();
        let succeeded =
            async { while !matches!(world.call(member, 5 * ELECTION, put).await, CallResult::Done(true)) {} };
        let _ = timeout_at(end, succeeded).await;
        longest = longest.max(begun.elapsed());
        sleep(Duration::from_millis(100)).await;
    }
    longest
}

/// The lost packet stalls its connection, and the next one has smaller packets.
#[test]
fn links_that_lose_large_packets_cost_one_timeout_each_and_no_election() {
    for (size, lossy) in [
        (3, &[(2, 1)][..]),
        (3, &[(1, 2), (1, 3)]),
        (5, &[(2, 1), (1, 2), (1, 3), (1, 4)]),
    ] {
        in_world(0, false, calm(size), async |world| {
            led_by_first(&world).await;
            for (from, to) in lossy {
                world.env.net.lose_large_packets(*from, *to);
            }
            let limit = world.env.proposal_ttl;
            let waited = longest_wait_of_large_puts(&world, 2, 2 * limit).await;
            assert!(ELECTION / 2 < waited && waited < limit, "{lossy:?}: {waited:?}");
            let waited = longest_wait_of_large_puts(&world, 2, 30 * ELECTION).await;
            assert!(waited < ELECTION / 2, "{lossy:?}: {waited:?}");
            assert_eq!(world.leader(), Some(1));
        });
    }
}

/// Each of the three could go alone, but the two that stay are no quorum until Raft's membership has changed.
#[test]
fn members_that_are_removed_together_stay_while_their_votes_are_needed() {
    const REMOVED: [u64; 3] = [3, 4, 5];
    in_world(0, false, calm(5), async |world| {
        led_by_first(&world).await;
        world.removing.lock().extend(REMOVED);
        tokio::spawn(world.clone().reap_exited());
        let remove = |id| world.command(1, ELECTION, Command::MemberRemove(MemberRemove { id, strict: false }));
        let knows = |id| world.serving(id).unwrap().1.store().is_removed(MemberId(id));
        let cut_all = async {
            while !REMOVED.into_iter().all(knows) {
                sleep(Duration::from_millis(1)).await;
            }
            for one in 1..=5 {
                (1..one).for_each(|other| Fault::Cut(one, other).inject(&world));
            }
        };
        tokio::join!(join_all(REMOVED.map(remove)), cut_all);
        sleep(Duration::from_secs(25)).await;
        assert!(!world.serving(1).unwrap().1.is_quorum(|id| id <= 2), "cut too late");
        world.env.net.heal();
        let waited = longest_wait(&world, 1, Duration::from_secs(25)).await;
        assert!(waited < 10 * ELECTION, "{waited:?}");
        assert!(REMOVED.into_iter().all(|id| world.serving(id).is_none()));
    });
}

/// Keepalives have waited for its election already.
#[test]
fn a_new_leader_that_does_not_apply_its_first_entry_hands_over_early() {
    in_world(0, false, calm(3), async |world| {
        led_by_first(&world).await;
        Fault::ApplyHangs(2).inject(&world);
        let transfer = |_, node: Arc<Node>| async move { node.transfer(2, ELECTION).await };
        let transferred = world.call(1, 2 * ELECTION, transfer).await;
        assert!(matches!(transferred, CallResult::Done(Ok(()))));
        let waited = longest_wait(&world, 3, 5 * ELECTION).await;
        assert!(waited < ELECTION * 5 / 2, "{waited:?}");
    });
}

#[test]
fn the_only_member_that_reaches_all_takes_over_with_a_slow_disk() {
    in_world(0, false, calm(3), async |world| {
        led_by_first(&world).await;
        let slow = DiskSpeed {
            sync_min_ms: 350,
            sync_ms: 350,
            ..FAST_DISK
        };
        set_disk_speed(&world, 3, slow);
        Fault::Cut(1, 2).inject(&world);
        // Two writers keep a sync in progress.
        let period = 7 * ELECTION;
        tokio::join!(longest_wait(&world, 1, period), longest_wait(&world, 3, period));
        assert_eq!(world.leader(), Some(3));
    });
}

#[test]
fn a_member_has_an_outage_only_while_others_may_serve() {
    in_world(0, false, calm(3), async |world| {
        led_by_first(&world).await;
        let outages = || [1, 2, 3].map(|id| world.serving(id).and_then(|(_, node)| node.outage()));
        for other in [1, 2] {
            Fault::Cut(3, other).inject(&world);
        }
        sleep(6 * ELECTION).await;
        assert_eq!(outages(), [None, None, Some(Outage::CutOff)]);
        world.env.net.heal();
        sleep(2 * ELECTION).await;
        assert_eq!(outages(), [None; 3]);

        // It still hears its leader.
        Fault::ApplyHangs(3).inject(&world);
        longest_wait(&world, 1, world.env.proposal_ttl - ELECTION).await;
        assert_eq!(outages(), [None; 3]);
        longest_wait(&world, 1, 3 * ELECTION).await;
        assert_eq!(outages(), [None, None, Some(Outage::Behind)]);

        for other in [1, 3] {
            world.crash(other, Crash::Kill);
        }
        sleep(6 * ELECTION).await;
        assert_eq!(outages(), [None; 3]);
    });
}
