//! Gives each request of an operation each fault in turn.

use std::future::pending;
use std::time::Duration;

use super::faulty_store::Fault;
use super::world::{HOUR, World};
use crate::catalog::Depth;
use crate::writer::Options;
use crate::{Error, Target};

const FAULTS: [Fault; 4] = [Fault::Fail, Fault::FailAfter, Fault::Hang, Fault::Lose];

/// Every second run takes a base.
pub fn after_runs(runs: usize) -> World {
    let world = World::new();
    for _ in 0..runs {
        world.wait(4 * HOUR);
        world.write();
        world.back_up(&world.options(), pending()).unwrap();
    }
    world
}

fn at_every_call<T>(runs: usize, faults: &[Fault], operate: impl Fn(&World) -> T, check: impl Fn(&World, Fault, T)) {
    for fault in faults {
        for request in 0.. {
            println!("{fault:?} at request {request}");
            let world = after_runs(runs);
            world.store.plan(*fault, request);
            let result = operate(&world);
            if !world.store.heal() {
                assert!(request > 5);
                break;
            }
            check(&world, *fault, result);
        }
    }
}

#[test]
fn a_writer_succeeds_only_with_a_backup_and_the_next_one_succeeds() {
    for (runs, new_base) in [(0, false), (1, false), (2, true)] {
        let back_up = |world: &World| {
            world.write();
            let options = Options {
                new_base,
                retention: Some(Duration::ZERO),
                ..world.options()
            };
            world.back_up(&options, pending())
        };
        at_every_call(runs, &FAULTS, back_up, |world, _, result| {
            if let Ok(moment) = result {
                world.assert_is_backed_up(moment);
            }
            world.assert_restorable_restores();
            world.assert_is_backed_up(back_up(world).unwrap());
        });
    }
}

#[test]
fn a_prune_never_takes_the_latest_state() {
    at_every_call(
        4,
        &FAULTS,
        |world| world.prune(HOUR),
        |world, fault, _| {
            let disk = world.disk();
            assert!(world.restorable().contains(&(disk.name(), disk.revision)));
            world.assert_restorable_restores();
            if fault != Fault::Lose {
                world.prune(HOUR).unwrap();
                assert_eq!(world.family(Depth::All).unwrap().lineages[0].base_data.len(), 1);
            }
        },
    );
}

#[test]
fn a_restore_is_complete_or_names_the_kind_of_its_failure() {
    for (target, revision) in [(Target::Latest, 5), (Target::Revision(3), 3)] {
        let restore = |world: &World| world.restore(world.family(Depth::Bases)?.choose(target, None)?, target);
        at_every_call(4, &[Fault::Fail, Fault::Lose], restore, |_, fault, result| {
            match (fault, result) {
                (_, Ok(disk)) => assert_eq!(disk.revision, revision),
                (Fault::Fail, Err(Error::Unavailable(_)))
                | (Fault::Lose, Err(Error::Corrupt(_) | Error::Refused(_))) => {}
                (_, Err(error)) => panic!("{error:?}"),
            }
        });
    }
}
