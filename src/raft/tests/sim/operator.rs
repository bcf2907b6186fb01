//! Simulates an operator: adds and starts members, promotes learners, removes members, replaces members that lost their
//! disk, transfers leadership and compacts.

use crate::clients::CallResult;
use crate::machine::{Crash, ELECTION, Machine, peer_urls};
use crate::world::World;
use quorate_store::command::Command;
use quorate_types::proto::etcdserverpb::CompactionRequest;
use quorate_types::proto::quorate::{MemberAdd, MemberPromote, MemberRemove};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

const REQUEST_TIMEOUT: Duration = Duration::from_millis(6 * ELECTION.as_millis() as u64);

/// The largest number of members at any time.
const MEMBERS_MAX: usize = 5;

pub async fn compact(world: Arc<World>) {
    let random = &world.faults;
    loop {
        sleep(random.millis(100..1500)).await;
        let newest = world.env.recorder.newest();
        let revision = (newest - random.below(40) as i64).max(1);
        let compaction = Command::Compact(CompactionRequest {
            revision,
            physical: false,
        });
        world.env.trace.note(format_args!("compaction to {revision}"));
        let _ = world.command(world.some_member(), REQUEST_TIMEOUT, compaction).await;
    }
}

pub async fn transfer(world: Arc<World>) {
    let random = &world.faults;
    loop {
        sleep(random.millis(100..2500)).await;
        let leader = world.leader();
        let (Some(leader), target) = (leader, world.some_member()) else {
            continue;
        };
        world
            .env
            .trace
            .note(format_args!("{leader} gives leadership to {target}"));
        if random.chance(50) {
            let moved = world
                .call(leader, REQUEST_TIMEOUT, move |_, node| async move {
                    node.transfer(target, ELECTION).await
                })
                .await;
            if let CallResult::Done(moved) = moved {
                world.env.trace.note(format_args!("leadership moved: {moved:?}"));
            }
        } else {
            // A planned restart: the leader hands over its leadership and then stops.
            let _ = world
                .call(leader, REQUEST_TIMEOUT, |_, node| async move {
                    node.step_down(ELECTION).await
                })
                .await;
            world.crash(leader, Crash::Kill);
            sleep(random.millis(1..100)).await;
            world.start(leader);
        }
    }
}

pub async fn reconfigure(world: Arc<World>) {
    let random = &world.faults;
    let mut next = 10;
    loop {
        sleep(random.millis(50..1200)).await;
        let Some(table) = world.table() else { continue };
        let learner = table.iter().find(|member| member.is_learner).map(|member| member.id);
        let voters = table.len() - usize::from(learner.is_some());
        let chosen = random.below(100);
        let world = &world;
        match (chosen, learner) {
            (0..45, _) if table.len() < MEMBERS_MAX => {
                next += 1;
                let known = table.iter().map(|member| member.id).chain([next]).collect();
                add(world, next, chosen < 20 && learner.is_none(), known).await;
            }
            (_, Some(learner)) if chosen < 70 => promote(world, learner).await,
            _ if voters > 1 => {
                let all: Vec<u64> = table.iter().map(|member| member.id).collect();
                if let Some(member) = random.pick(&all) {
                    remove(world, *member).await;
                }
            }
            _ => {}
        }
    }
}

pub async fn add(world: &Arc<World>, id: u64, is_learner: bool, known: BTreeSet<u64>) {
    let random = &world.faults;
    let add = Command::MemberAdd(MemberAdd {
        id,
        peer_urls: peer_urls(id),
        is_learner,
        max_learners: 1,
        strict: random.chance(50),
    });
    world.env.trace.note(format_args!("adding {id}, learner {is_learner}"));
    let machine = Machine::new(id, world.env.random.seed() | 1, BTreeSet::new(), known);
    match world.command(world.some_member(), REQUEST_TIMEOUT, add).await {
        CallResult::Done(Ok((_, Ok(_)))) => {}
        CallResult::Done(Ok((_, Err(error)))) => return world.env.trace.note(format_args!("not added: {error:?}")),
        // The cluster may add the member later. It is never started.
        _ => return,
    }
    world.machines.lock().insert(id, machine);
    if random.chance(90) {
        sleep(random.millis(1..800)).await;
        world.start(id);
    }
}

pub async fn promote(world: &Arc<World>, id: u64) {
    let in_sync = world
        .call(world.some_member(), REQUEST_TIMEOUT, move |_, node| async move {
            node.is_in_sync(id).await
        })
        .await;
    if !matches!(in_sync, CallResult::Done(Ok(true))) {
        return;
    }
    let promote = Command::MemberPromote(MemberPromote { id, strict: false });
    world.env.trace.note(format_args!("promoting {id}"));
    let _ = world.command(world.some_member(), REQUEST_TIMEOUT, promote).await;
}

pub async fn remove(world: &Arc<World>, id: u64) {
    let remove = Command::MemberRemove(MemberRemove {
        id,
        strict: world.faults.chance(50),
    });
    world.env.trace.note(format_args!("removing {id}"));
    let is_first = world.removing.lock().insert(id);
    let removed = world.command(world.some_member(), REQUEST_TIMEOUT, remove).await;
    if let CallResult::Done(Ok((_, response))) = removed {
        world
            .env
            .trace
            .note(format_args!("removed: {:?}", response.as_ref().map(|_| ())));
        match response {
            // An earlier removal with an unknown result may have removed the member, or may do so later.
            Err(_) if is_first => drop(world.removing.lock().remove(&id)),
            _ => {}
        }
    }
}

/// A member comes back without its data and under its old id. The cluster must refuse it, and the operator removes it.
pub async fn lose_disk(world: Arc<World>) {
    let random = &world.faults;
    sleep(random.millis(200..3000)).await;
    let Some(table) = world.table() else { return };
    // The other members must still be a quorum. And the cluster can refuse the member only if it knows its incarnation.
    let ids: Vec<u64> = table.iter().map(|member| member.id).collect();
    let Some(id) = random.pick(&ids).copied().filter(|_| ids.len() > 2) else {
        return;
    };
    if !world.all_know(id) {
        return;
    }
    world.env.trace.note(format_args!("{id} loses its disk"));
    if let Some(machine) = world.machines.lock().get_mut(&id) {
        machine.wipe(&world.env);
    }
    sleep(random.millis(1..1000)).await;
    world.start(id);
    sleep(random.millis(1000..4000)).await;
    remove(&world, id).await;
}
