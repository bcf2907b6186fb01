//! Restores and recoveries, with each disturbance at each step. The invariants:
//!
//! * two lineages never both accept writes, unless a user deletes the binding while superseded data are left;
//! * no data are set aside, and no member continues alone, without a valid consent for those data;
//! * every task ends, or says what the user has to do.
//!
//! The controller keeps no state, so a crash is a round that is left out, cut short, or whose request comes late.

mod controller;
mod model;
mod search;
mod users;

use quorate_planner::facts::World;
use quorate_planner::facts::tasks::{
    Consent, Contents, JobState, NO_CLUSTER, Request, Restore as RestoreRequest, Stage, TaskPhase,
};
use quorate_planner::plan::{Action, Plan, TaskAction, plan};
use quorate_planner::reason::Reason;

use self::model::{Event, FOUNDED, Model, SLOTS};
use self::search::{Planner, Search};
use self::users::Disturbance::{self, *};

fn start(mut model: Model, disturbances: &[Disturbance]) -> Model {
    (0..SLOTS).for_each(|ordinal| model.apply(Event::PodStarts(ordinal)).unwrap());
    disturbances
        .iter()
        .fold(model, |model, disturbance| model.disturbed(*disturbance).unwrap())
}

fn serving(disturbances: &[Disturbance]) -> Model {
    start(Model::new([Some(FOUNDED); SLOTS]), disturbances)
}

fn restore() -> Model {
    serving(&[Restore(2)])
}

fn restore_of_release() -> Model {
    Model {
        is_release: true,
        ..restore()
    }
}

fn first_restore() -> Model {
    start(Model::new([None; SLOTS]), &[Seed])
}

fn recovery_of_lost_volumes() -> Model {
    start(Model::new([None, Some(FOUNDED), None]), &[Recover(1)])
}

/// The other two members serve where the controller can't see them.
fn recovery_in_partition() -> Model {
    serving(&[CutOff(1), CutOff(2), Recover(0)])
}

fn check(start: Model, disturbances: &[Disturbance], budget: usize) {
    let states = Search::run(|world| plan(&world), start, disturbances, budget);
    println!("{} states", states.unwrap_or_else(|found| panic!("{found}")));
}

#[test]
fn a_restore_in_place_survives_each_disturbance() {
    check(restore(), &users::all(), 1);
    check(restore_of_release(), &[Scale(0), Scale(1), Scale(SLOTS), DeleteTask], 2);
}

#[test]
fn a_first_restore_survives_each_disturbance() {
    check(first_restore(), &users::all(), 1);
}

#[test]
fn a_recovery_survives_each_disturbance() {
    check(recovery_of_lost_volumes(), &users::all(), 1);
    check(recovery_in_partition(), &users::all(), 1);
}

/// `tests/run --long` sets the variable.
#[test]
fn two_disturbances_at_once() {
    if std::env::var_os("QUORATE_EXHAUSTIVE").is_none() {
        return quorate_kit::tools::skip("it runs only with tests/run --long");
    }
    for (start, first) in [(restore(), 2), (first_restore(), 0), (recovery_in_partition(), 0)] {
        check(
            start.clone(),
            &[
                DeleteTask,
                LateRequest,
                CutOff(1),
                LoseVolume(first),
                MemberCrashes(first),
            ],
            2,
        );
        check(start, &[DeleteTask, Restore(0), Recover(1), Scale(1)], 2);
    }
}

fn with_restores(mut world: World, change: impl Fn(&mut RestoreRequest)) -> Plan {
    for task in &mut world.tasks.all {
        if let Request::Restore(restore) = &mut task.request {
            change(restore);
        }
    }
    plan(&world)
}

fn without_action(world: &World, is_dropped: impl Fn(&Action) -> bool) -> Plan {
    let mut plan = plan(world);
    plan.action.take_if(|action| is_dropped(action));
    plan
}

fn assert_found(start: Model, disturbance: Disturbance, expected: &str, planner: Planner) {
    let found = Search::run(planner, start, &[disturbance], 1).expect_err("the planted bug is not found");
    assert!(found.lines().next().unwrap().contains(expected), "{found}");
}

#[test]
fn planted_bugs_in_consent_are_found() {
    let expected = "without consent";
    assert_found(restore(), JobIsStuck, expected, |world| {
        let mut plan = plan(&world);
        let stuck = plan
            .updates
            .iter_mut()
            .filter(|update| update.progress.reason == Reason::PodNotRunning);
        stuck.for_each(|update| update.status.phase = TaskPhase::Staging);
        plan
    });
    for start in [restore(), recovery_of_lost_volumes()] {
        assert_found(start, ConsentExpires, expected, |mut world| {
            world.tasks.all.iter_mut().for_each(|task| task.is_expired = false);
            plan(&world)
        });
    }
    assert_found(restore(), ApplyManifest, expected, |mut world| {
        world.tasks.binding.used.clear();
        plan(&world)
    });
    assert_found(restore(), Reinstall { replaces_data: true }, expected, |world| {
        with_restores(world, |restore| {
            if let Consent::New { predates_cluster } = &mut restore.consent {
                *predates_cluster = false;
            }
        })
    });
    // A missing binding is taken for empty volumes.
    assert_found(
        serving(&[]),
        Reinstall { replaces_data: false },
        expected,
        |mut world| {
            if world.records.cluster.is_none() {
                world.slots.values_mut().for_each(|slot| {
                    slot.contents = Contents::Empty {
                        expects: Some(NO_CLUSTER),
                    }
                });
            }
            for job in &mut world.tasks.jobs {
                if let JobState::Staged { replaces_data, .. } = &mut job.state {
                    *replaces_data = false;
                }
            }
            plan(&world)
        },
    );
}

#[test]
fn planted_bugs_in_the_switch_are_found() {
    let split = "two lineages";
    // The switch is recorded only in the task's status.
    assert_found(recovery_in_partition(), DeleteTask, split, |mut world| {
        world
            .tasks
            .binding
            .switch
            .take_if(|switch| switch.stage == Stage::Forcing && world.tasks.all.is_empty());
        plan(&world)
    });
    for start in [restore(), recovery_in_partition()] {
        assert_found(start.clone(), DeleteTask, split, |mut world| {
            world
                .tasks
                .pods
                .retain(|(ordinal, _)| world.slots[ordinal].pod.as_ref().is_some_and(|pod| !pod.is_stopping()));
            plan(&world)
        });
        assert_found(start, DeleteTask, split, |world| {
            let mut plan = plan(&world);
            if let Some(Action::Task(TaskAction::Rebind { binding, .. })) = &mut plan.action {
                binding.is_suspended = false;
            }
            plan
        });
    }
    assert_found(restore_of_release(), Scale(1), "never ends", |world| {
        without_action(&world, |action| matches!(action, Action::Scale { note: Some(_), .. }))
    });
    assert_found(restore(), JobFails, "pins", |world| {
        without_action(&world, |action| {
            matches!(action, Action::Task(TaskAction::DeleteJob(_)))
        })
    });
}
