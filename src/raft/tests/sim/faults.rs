//! Injects faults. They start one after the other and have random durations, so they overlap.

use crate::leases::DRIFT;
use crate::machine::{Crash, DiskSpeed, FAST_DISK};
use crate::world::World;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Pause,
    Kill,
    Power,
    Blackout,
    Cut,
    OneWay,
    Ring,
    Reset,
    Reject,
    SlowLink,
    SlowDisk,
    Hang,
    SlowApply,
    /// A sync of the log fails.
    Fail,
    /// A member's lease clock changes its speed.
    Drift,
}

pub async fn run(world: Arc<World>) {
    if world.plan.quiet {
        return cut_off(world).await;
    }
    let which = &world.plan.faults;
    let all = [
        (which.pauses, Fault::Pause),
        (which.kills, Fault::Kill),
        (which.power, Fault::Power),
        (which.blackouts, Fault::Blackout),
        (which.cuts, Fault::Cut),
        (which.one_way, Fault::OneWay),
        (which.cuts, Fault::Ring),
        (which.resets, Fault::Reset),
        (which.rejects, Fault::Reject),
        (which.slow_links, Fault::SlowLink),
        (which.slow_disks, Fault::SlowDisk),
        (which.hangs, Fault::Hang),
        (which.slow_apply, Fault::SlowApply),
        (which.fails, Fault::Fail),
        (which.drift, Fault::Drift),
    ];
    let some: Vec<Fault> = all.into_iter().filter_map(|(is, fault)| is.then_some(fault)).collect();
    loop {
        sleep(world.faults.millis(20..world.plan.rest_ms + 21)).await;
        if let Some(fault) = world.faults.pick(&some) {
            tokio::spawn(inject(world.clone(), *fault));
        }
    }
}

/// Cuts off a member that does not lead, for a while. When it is back, it must not force an election.
async fn cut_off(world: Arc<World>) {
    loop {
        // Members must first notice the connection attempts that failed during the last cut, and connect again. If
        // another member was cut off before that, the leader would have no quorum.
        sleep(world.faults.millis(900..1600)).await;
        let leader = world.leader();
        let ids: Vec<u64> = world.machines.lock().keys().copied().collect();
        let others: Vec<u64> = ids.iter().copied().filter(|id| Some(*id) != leader).collect();
        let (Some(_), Some(one)) = (leader, world.faults.pick(&others).copied()) else {
            continue;
        };
        let far: Vec<u64> = ids.into_iter().filter(|id| *id != one).collect();
        world.env.trace.note(format_args!("{one} is cut off"));
        cut(&world, &[one], &far, world.faults.millis(500..2500), true).await;
    }
}

async fn inject(world: Arc<World>, fault: Fault) {
    let random = &world.faults;
    let ids: Vec<u64> = world.machines.lock().keys().copied().collect();
    let one = random.pick(&ids).copied().unwrap_or(1);
    let others: Vec<u64> = ids.iter().copied().filter(|id| *id != one).collect();
    let long = match random.below(4) {
        0 => random.millis(1..100),
        1..3 => random.millis(100..1200),
        _ => random.millis(1000..3000),
    };
    let note = |what: &dyn std::fmt::Debug| {
        world
            .env
            .trace
            .note(format_args!("fault: {fault:?} {what:?} for {long:?}"));
    };
    match fault {
        Fault::Pause => {
            // Mostly the leader, because the loss of a follower has little effect.
            let one = world.leader().filter(|_| random.chance(50)).unwrap_or(one);
            let Some((instance, _)) = world.serving(one) else {
                return;
            };
            note(&one);
            instance.process.stop();
            sleep(long).await;
            world.env.trace.note(format_args!("{one} goes on"));
            instance.process.resume();
        }
        Fault::Kill => down(&world, &[one], Crash::Kill, long).await,
        Fault::Power => down(&world, &[one], Crash::Power, long).await,
        Fault::Blackout => {
            note(&"all");
            down(&world, &ids, Crash::Power, long.min(Duration::from_millis(500))).await;
        }
        Fault::Cut => {
            let (near, far): (Vec<u64>, Vec<u64>) = ids.iter().partition(|_| random.chance(40));
            note(&(&near, &far));
            cut(&world, &near, &far, long, true).await;
        }
        Fault::OneWay => {
            let far: Vec<u64> = others.iter().copied().filter(|_| random.chance(60)).collect();
            note(&(one, &far));
            if random.chance(50) {
                cut(&world, &[one], &far, long, false).await
            } else {
                cut(&world, &far, &[one], long, false).await
            }
        }
        // Each member reaches only its two neighbours.
        Fault::Ring => {
            note(&ids);
            let far = |a: usize, b: usize| (a + 1) % ids.len() != b && (b + 1) % ids.len() != a && a != b;
            let pairs: Vec<(u64, u64)> = (0..ids.len())
                .flat_map(|a| (0..ids.len()).map(move |b| (a, b)))
                .filter(|(a, b)| far(*a, *b))
                .map(|(a, b)| (ids[a], ids[b]))
                .collect();
            pairs.iter().for_each(|(a, b)| world.env.net.cut(*a, *b, true));
            sleep(long).await;
            pairs.iter().for_each(|(a, b)| world.env.net.cut(*a, *b, false));
        }
        Fault::Reset => {
            for other in others.into_iter().filter(|_| random.chance(50)) {
                note(&(one, other));
                world.env.net.reset(one, other);
                if random.chance(50) {
                    world.env.net.reset(other, one);
                }
            }
        }
        // Mostly the leader, because its followers then take it for crashed while it goes on serving.
        Fault::Reject => {
            let one = world.leader().filter(|_| random.chance(80)).unwrap_or(one);
            let far: Vec<u64> = ids
                .iter()
                .copied()
                .filter(|id| *id != one && random.chance(85))
                .collect();
            let both = random.chance(70);
            note(&(one, &far, both));
            reject(&world, one, &far, both, true);
            sleep(long).await;
            reject(&world, one, &far, both, false);
        }
        Fault::SlowLink => {
            note(&one);
            let slow = 20 + random.below(300);
            others.iter().for_each(|other| world.env.net.slow(one, *other, slow));
            sleep(long).await;
            others.iter().for_each(|other| world.env.net.slow(one, *other, 0));
        }
        Fault::Fail => {
            note(&one);
            if let Some(machine) = world.machines.lock().get_mut(&one)
                && machine.instance.is_some()
            {
                machine.failing = true;
                machine.log.fail_sync(1 + random.below(3));
            }
        }
        Fault::Drift => {
            let rate = 1000 - DRIFT + random.below(2 * u64::from(DRIFT) + 1) as u32;
            note(&(one, rate));
            if let Some(machine) = world.machines.lock().get(&one) {
                machine.clock.set(rate);
            }
        }
        Fault::SlowApply => {
            let disk_speed = DiskSpeed {
                apply_ms: random.below(30),
                apply_hangs: random.chance(30),
                ..FAST_DISK
            };
            note(&(one, disk_speed));
            set_disk_speed(&world, one, disk_speed);
            sleep(long).await;
            set_disk_speed(&world, one, FAST_DISK);
        }
        Fault::SlowDisk | Fault::Hang => {
            note(&one);
            let sync_ms = 10 + random.below(150);
            let commit_ms = 100 + random.below(1000);
            let log_hangs = fault == Fault::Hang;
            // The log may have a disk of its own.
            let is_only_log = sync_ms.is_multiple_of(2);
            let disk_speed = DiskSpeed {
                sync_ms,
                commit_ms: if is_only_log { FAST_DISK.commit_ms } else { commit_ms },
                log_hangs,
                store_hangs: log_hangs && !is_only_log,
                ..FAST_DISK
            };
            set_disk_speed(&world, one, disk_speed);
            sleep(long).await;
            set_disk_speed(&world, one, FAST_DISK);
        }
    }
}

/// Rejects the connections of `far` to `member`, or ends that. With `both`, also those of `member` to them.
pub fn reject(world: &World, member: u64, far: &[u64], both: bool, rejects: bool) {
    for other in far {
        world.env.net.reject(*other, member, rejects);
        if both {
            world.env.net.reject(member, *other, rejects);
        }
    }
}

pub fn set_disk_speed(world: &World, member: u64, disk_speed: DiskSpeed) {
    change_disk_speed(world, member, |current| *current = disk_speed);
}

pub fn change_disk_speed(world: &World, member: u64, change: impl FnOnce(&mut DiskSpeed)) {
    if let Some(machine) = world.machines.lock().get(&member) {
        machine.disk_speed.send_modify(change);
    }
}

async fn down(world: &Arc<World>, members: &[u64], how: Crash, long: Duration) {
    for member in members {
        world.crash(*member, how);
        sleep(world.faults.millis(0..3)).await;
    }
    for member in members {
        let late = world.faults.millis(0..100);
        let world = world.clone();
        let member = *member;
        tokio::spawn(async move {
            sleep(long + late).await;
            world.start(member);
        });
    }
}

async fn cut(world: &World, near: &[u64], far: &[u64], long: Duration, both: bool) {
    let set = |cut| {
        for a in near {
            for b in far {
                world.env.net.cut(*a, *b, cut);
                if both {
                    world.env.net.cut(*b, *a, cut);
                }
            }
        }
    };
    set(true);
    sleep(long).await;
    set(false);
}
