//! Raises and lifts the fence of a cutover during faults. From its acknowledgement on, no member may renew a lease, or pass a
//! read barrier without seeing the fence.

use crate::clients::CallResult;
use crate::faults;
use crate::leader_transfer::settled;
use crate::machine::ELECTION;
use crate::plan::Plan;
use crate::world::{Report, World, in_world, with_panics};
use futures_util::future::join_all;
use quorate_raft::Node;
use quorate_store::command::Command;
use quorate_store::planted_bugs::{Bug, plant};
use quorate_types::fence::ID_PREFIX;
use quorate_types::proto::etcdserverpb::AlarmType;
use quorate_types::proto::quorate::{AlarmSet, LeaseGrant};
use std::sync::Arc;
use tokio::time::{Instant, sleep};

const SEEDS: u64 = 10;
const CUTOVERS: u64 = 6;
const ATTEMPTS_MAX: usize = 10;
const LEASE: i64 = 1;

#[test]
fn no_member_serves_behind_a_fence() {
    crate::search(SEEDS, run);
}

#[test]
fn the_search_notices_a_member_that_serves() {
    for (bug, finding) in [(Bug::UnappliedFenceIgnored, "renews"), (Bug::FenceForgotten, "reads")] {
        plant(Some(bug));
        let has_found = |seed: &u64| run(*seed, false).failure.is_some_and(|what| what.contains(finding));
        let failed = (0..10 * SEEDS).find(has_found);
        plant(None);
        let seed = failed.unwrap_or_else(|| panic!("{bug:?} is not found"));
        println!("{bug:?}: found by seed {seed}");
        assert_eq!(run(seed, false).failure, None, "seed {seed} without {bug:?}");
    }
}

fn run(seed: u64, print: bool) -> Report {
    let change = |plan: &mut Plan| {
        plan.quiet = false;
        plan.slow = None;
    };
    let (mut report, panicked) = with_panics(|| in_world(seed, print, change, live));
    report.seed = seed;
    report.failure = panicked.or(report.failure);
    report
}

async fn live(world: Arc<World>) -> Report {
    tokio::spawn(world.clone().reap_exited());
    settled(&world).await;
    let grant = LeaseGrant {
        id: LEASE,
        ttl_secs: 3600,
    };
    assert!(commit(&world, Command::LeaseGrant(grant)).await);
    tokio::spawn(faults::run(world.clone()));
    for cutover in 0..CUTOVERS {
        // Each has its own id, so a late request to lift an earlier one does no harm.
        let fence = |active| {
            Command::AlarmSet(AlarmSet {
                member_id: ID_PREFIX << 32 | cutover,
                alarm: AlarmType::Corrupt.into(),
                active,
                is_automatic: None,
            })
        };
        sleep(world.clients.millis(0..1000)).await;
        if commit(&world, fence(true)).await {
            world.env.trace.note("the cluster is fenced");
            let end = Instant::now() + world.clients.millis(1..3000);
            join_all((1..=world.plan.members).map(|member| probe(&world, member, end))).await;
        }
        commit(&world, fence(false)).await;
    }
    world.report()
}

/// Returns whether a member has acknowledged the command.
async fn commit(world: &Arc<World>, command: Command) -> bool {
    for _ in 0..ATTEMPTS_MAX {
        match world.command(world.some_member(), 2 * ELECTION, command.clone()).await {
            CallResult::Done(Ok((_, Ok(_)))) => return true,
            _ => sleep(ELECTION / 2).await,
        }
    }
    false
}

async fn probe(world: &World, member: u64, end: Instant) {
    let renew = |_, node: Arc<Node>| async move { matches!(node.renew(LEASE).await, Ok(Some(_))) };
    let read = |_, node: Arc<Node>| async move { node.barrier().pass().await.is_ok() && !node.store().is_fenced() };
    while Instant::now() < end {
        let (renewed, read) = tokio::join!(world.call(member, ELECTION, renew), world.call(member, ELECTION, read));
        for (served, verb) in [(read, "reads"), (renewed, "renews a lease")] {
            if let CallResult::Done(true) = served {
                world.env.trace.fail(format_args!("{member} {verb} behind the fence"));
            }
        }
        sleep(world.clients.millis(1..200)).await;
    }
}
