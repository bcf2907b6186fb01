//! What restores and recoveries tell a user who has to act. `tests/model_check` checks their safety.

use super::*;
use crate::facts::LastEntry;
use crate::facts::tasks::{
    Consent, Contents, DataId, Dataset, Goal, Job, JobState, NO_CLUSTER, Placement, Request, Restore, Stage, Switch,
    Task, TaskPhase,
};
use crate::plan::{TaskAction, conditions, plan};

fn task(request: Request) -> Task {
    Task {
        uid: uid("task", 0),
        title: "task/first".into(),
        request,
        is_expired: false,
        status: Default::default(),
    }
}

fn restore() -> Task {
    task(Request::Restore(Restore {
        consent: Consent::None,
        fingerprint: "first".into(),
        placement: Placement::Any,
        fences_source: false,
    }))
}

/// One pod with an empty volume.
fn empty(expects: ClusterId) -> World {
    healthy(1).waits(0).with(|world| {
        world.founders = 1;
        world.table = Membership::Unknown;
        world.slot(0).contents = Contents::Empty { expects: Some(expects) };
    })
}

fn awaiting_restore() -> World {
    empty(NO_CLUSTER).with(|world| {
        world.records.cluster = None;
        world.tasks.awaits_restore = true;
    })
}

#[test]
fn pods_restart_when_they_no_longer_have_to_wait_for_a_restore() {
    let mut world = awaiting_restore();
    assert_eq!(decide(&world), None);
    world.tasks.awaits_restore = false;
    let restart = TaskAction::RestartPods(vec![(Ordinal(0), uid("pod", 0))]);
    assert_eq!(decide(&world), Some(Action::Task(restart)));
}

#[test]
fn a_waiting_cluster_names_the_restore_that_will_not_run_again() {
    let mut world = awaiting_restore();
    world.tasks.all.push(restore());
    for (phase, has_ended) in [(TaskPhase::Staging, false), (TaskPhase::Completed, true)] {
        world.tasks.all[0].status.phase = phase;
        let shown = format!("{:?}", conditions(&world, None));
        assert_eq!(shown.contains("task/first has ended"), has_ended, "{shown}");
    }
}

#[test]
fn a_recovery_waits_for_a_survivor_only_while_a_volume_may_have_data() {
    let mut world = empty(CLUSTER);
    world.tasks.all.push(task(Request::Recovery {
        survivor: None,
        confirm: None,
    }));
    assert!(plan(&world).updates[0].progress.is_stalled());
    *world.slot(0) = slot(0, MemberState::Unresponsive);
    assert!(!plan(&world).updates[0].progress.is_stalled());
}

#[test]
fn a_switch_names_the_node_that_keeps_a_pod_from_stopping() {
    let mut world = healthy(1);
    world.pod(0).phase = Phase::Terminating;
    world.pod(0).node.as_mut().unwrap().is_ready = Some(false);
    world.tasks.all.push(restore());
    world.tasks.pods.push((Ordinal(0), uid("pod", 0)));
    world.tasks.binding.switch = Some(Switch {
        task: uid("task", 0),
        title: "task/first".into(),
        goal: Goal::Restore(ClusterId(0xc2)),
        first: Ordinal(0),
        claim: None,
        stage: Stage::Stopping,
        minority: 0,
        old_pods: Some(vec![uid("pod", 0)]),
    });
    let message = &plan(&world).updates[0].progress.message;
    assert!(message.contains("kubectl taint node node-0 "), "{message}");
}

#[test]
fn a_restore_waits_for_a_rollout_that_crashes() {
    let mut world = awaiting_restore().scaled(2).waits(1);
    world.slot(1).contents = world.slot(0).contents;
    world.tasks.all.push(restore());
    world.pod(1).phase = Phase::Pending;
    world.pod(1).has_crashed = true;
    let message = |world: &World| plan(world).updates[0].progress.message.clone();
    assert!(message(&world).starts_with("restoring"), "{}", message(&world));
    world.pod(0).is_current = false;
    assert!(
        message(&world).contains("revert the last change"),
        "{}",
        message(&world)
    );
}

/// Three members, and a restore that may replace their data.
fn replacing() -> World {
    let mut world = healthy(3);
    world.tasks.binding_uid = Some(uid("binding", 0));
    let data = Dataset {
        binding: Some(format!("{}/{CLUSTER}/0", uid("binding", 0).0).into()),
        ..Dataset::default()
    };
    let mut task = restore();
    if let Request::Restore(restore) = &mut task.request {
        restore.consent = Consent::For(data);
    }
    world.tasks.all.push(task);
    world
}

/// The same, when its data are in the first volume.
fn staged() -> World {
    let mut world = replacing();
    let status = &mut world.tasks.all[0].status;
    status.phase = TaskPhase::Staging;
    status.pod = Some(Ordinal(0));
    world.tasks.jobs.push(Job {
        uid: uid("job", 0),
        task: uid("task", 0),
        pod: Some(Ordinal(0)),
        claim: Some(uid("claim", 0)),
        state: JobState::Staged {
            cluster: ClusterId(0xc2),
            time: None,
            replaces_data: true,
        },
        is_unschedulable: false,
    });
    world
}

fn switches(world: &World) -> bool {
    matches!(decide(world), Some(Action::Task(TaskAction::Rebind { .. })))
}

#[test]
fn without_a_quorum_a_restore_begins_with_a_pod_that_fits_with_the_newest_template() {
    let mut world = staged().without_quorum();
    (0..3).for_each(|ordinal| world.pod(ordinal).is_current = false);
    let restart = TaskAction::RestartPods(vec![(Ordinal(0), uid("pod", 0))]);
    assert_eq!(decide(&world), Some(Action::Task(restart)));
    world.pod(0).phase = Phase::Terminating;
    assert_eq!(decide(&world), None);

    world.pod(0).phase = Phase::Running;
    world.pod(0).is_current = true;
    assert!(switches(&world));

    world.pod(0).phase = Phase::Pending;
    world.pod(0).node = None;
    let chosen = |world: &World| (plan(world).updates[0].status.pod, decide(world));
    assert_eq!(
        chosen(&world),
        (Some(Ordinal(0)), None),
        "the scheduler has not decided"
    );
    world.pod(0).problem = Some("Unschedulable".into());
    assert_eq!(chosen(&world), (Some(Ordinal(1)), None));
    world.pod(2).is_current = true;
    assert_eq!(chosen(&world), (Some(Ordinal(2)), None));
    world.pod(1).is_current = true;
    assert_eq!(chosen(&world), (Some(Ordinal(1)), None), "it was the last old pod");
}

#[test]
fn a_restore_switches_only_if_all_pods_can_restart() {
    let mut world = staged();
    assert!(switches(&world));

    assert!(
        !switches(&world.clone().with(|world| world.pod(0).node = None)),
        "the first member could not start"
    );

    let mut doomed = world.clone();
    doomed.slot(1).claim.as_mut().unwrap().is_deleting = true;
    assert!(
        !switches(&doomed),
        "the switch would delete the data that it promises to keep"
    );

    world.pod(0).is_current = false;
    world.pod(1).is_current = false;
    assert_eq!(
        decide(&world),
        delete_pod(1),
        "the Nodes may have room for only one new pod"
    );

    let mut unschedulable = world.clone().reports(2, MemberState::Unresponsive);
    unschedulable.pod(2).phase = Phase::Pending;
    assert!(!switches(&unschedulable));

    world.pod(2).is_current = false;
    assert_eq!(decide(&world), delete_pod(2), "the rollout tries the template");
}

#[test]
fn a_new_binding_learns_which_consents_were_used() {
    let mut world = replacing();
    world.tasks.all[0].status.phase = TaskPhase::Completed;
    let Some(Action::Task(TaskAction::Rebind { binding, .. })) = decide(&world) else {
        panic!("the consent would count again");
    };
    assert_eq!(binding.used, ["first".into()]);
}

#[test]
fn a_restore_passes_over_a_deleted_claim() {
    let mut world = replacing();
    world.slot(0).claim.as_mut().unwrap().is_deleting = true;
    assert_eq!(plan(&world).updates[0].status.pod, Some(Ordinal(1)));
}

#[test]
fn a_recovery_restarts_no_survivor_whose_claim_is_deleted() {
    let mut world = healthy(5).waits(2).waits(3).waits(4).without_quorum();
    for survivor in 0..2 {
        let slot = world.slot(survivor);
        slot.last_entry = Some(LastEntry { term: 2, index: 9 });
        slot.contents = Contents::Data {
            id: DataId {
                cluster: CLUSTER,
                lineage: None,
            },
            revision: None,
        };
    }
    world.tasks.all.push(task(Request::Recovery {
        survivor: None,
        confirm: None,
    }));
    let token = |world: &World| plan(world).updates[0].status.confirm_with.clone();
    world.slot(0).claim.as_mut().unwrap().is_deleting = true;
    assert_eq!(token(&world).as_deref(), Some("kv-1:2:9"));

    world.slot(1).claim.as_mut().unwrap().is_deleting = true;
    assert_eq!(token(&world), None);
    let message = &plan(&world).updates[0].progress.message;
    assert!(message.contains("snapshot save"), "{message}");
    let shown = format!("{:?}", conditions(&world, None));
    assert!(shown.contains("kv-0 has a claim that is being deleted"), "{shown}");
}
