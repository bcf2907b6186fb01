use super::*;

/// All pods have the old template.
fn old(members: u32) -> World {
    healthy(members).with(|world| {
        world
            .slots
            .values_mut()
            .for_each(|slot| slot.pod.as_mut().unwrap().is_current = false)
    })
}

fn renewed(mut world: World, ordinals: &[u32]) -> World {
    ordinals
        .iter()
        .for_each(|ordinal| world.pod(*ordinal).is_current = true);
    world
}

#[test]
fn followers_restart_first_and_the_leader_last() {
    assert_eq!(decide(&old(3)), delete_pod(2));
    assert_eq!(decide(&renewed(old(3), &[2])), delete_pod(1));
    let leader = renewed(old(3), &[1, 2]);
    assert_eq!(decide(&leader), Some(Action::MoveLeader { from: id(0), to: id(1) }));
    assert_eq!(decide(&leader.led_by(1)), delete_pod(0));
    assert_eq!(decide(&old(3).led_by(2)), delete_pod(1));
    assert_eq!(decide(&old(1)), delete_pod(0), "there is no other voter");
}

#[test]
fn leadership_moves_to_the_highest_priority_unless_it_would_return() {
    let last = |priorities: &[u16]| renewed(old(3), &[1, 2]).prioritized(priorities);
    let move_leader = Action::MoveLeader { from: id(0), to: id(2) };
    assert_eq!(decide(&last(&[2, 0, 2])), Some(move_leader));
    assert_eq!(decide(&last(&[3, 0, 2])), delete_pod(0));
    assert_eq!(decide(&last(&[3, 0, 2]).reports(2, MemberState::Starting)), None);
}

#[test]
fn no_other_pod_restarts_while_a_disk_hangs() {
    let hanging = renewed(old(3), &[2]).with(|world| {
        let MemberState::Serving(serving) = &mut world.slot(2).member_state else {
            unreachable!()
        };
        serving.disk_hangs = true;
    });
    assert_eq!(decide(&hanging), None);
}

#[test]
fn the_next_pod_waits_until_the_last_has_caught_up() {
    let started = renewed(old(5), &[4]);
    assert_eq!(decide(&started), delete_pod(3));
    for member_state in [
        MemberState::Unresponsive,
        MemberState::Starting,
        MemberState::Waiting { lost_disk: false },
    ] {
        assert_eq!(decide(&started.clone().reports(4, member_state)), None);
    }
    assert_eq!(decide(&started.clone().pod_deleted(4)), None);
    let behind = started.with(|world| {
        let MemberState::Serving(serving) = &mut world.slot(4).member_state else {
            unreachable!()
        };
        serving.applied = 10;
    });
    assert_eq!(decide(&behind), None);
}

#[test]
fn a_broken_pod_restarts_before_healthy_ones() {
    assert_eq!(decide(&old(3).reports(1, MemberState::Unresponsive)), delete_pod(1));
    assert_eq!(
        decide(
            &old(5)
                .reports(1, MemberState::Starting)
                .reports(2, MemberState::Starting)
        ),
        delete_pod(2)
    );
    let stuck = old(3)
        .with(|world| world.pod(1).phase = Phase::Pending)
        .reports(1, MemberState::Unresponsive);
    assert_eq!(decide(&stuck), delete_pod(1));
    let stopping = old(3).with(|world| world.pod(1).phase = Phase::Terminating);
    assert_eq!(decide(&stopping), None, "it comes back with the new template");
}

#[test]
fn without_a_quorum_only_pods_that_run_no_process_are_replaced() {
    let lost = old(3)
        .reports(0, MemberState::Unresponsive)
        .reports(1, MemberState::Unresponsive)
        .without_quorum();
    assert_eq!(decide(&lost), None);
    let stuck = lost.with(|world| world.pod(1).phase = Phase::Pending);
    assert_eq!(decide(&stuck), delete_pod(1), "it can't start from the old template");
    let dark = stuck.with(|world| world.pod(1).node.as_mut().unwrap().is_ready = Some(false));
    assert_eq!(decide(&dark), None, "it may run");
}

#[test]
fn a_cluster_that_grows_to_three_restarts_no_member_of_two() {
    assert_eq!(decide(&old(2)), delete_pod(1), "the user wants two");
    assert_eq!(decide(&old(2).scaled(3)), None);
}

#[test]
fn the_statefulset_rolls_out_by_itself_without_on_delete() {
    assert_eq!(decide(&old(3).with(|world| world.rolls_out = false)), None);
}

#[test]
fn no_voter_restarts_while_the_leader_is_unknown() {
    let unclear = old(2).reports(0, MemberState::Unresponsive);
    assert_eq!(decide(&unclear), None, "one of two voters names a leader");
}

#[test]
fn a_member_whose_claim_is_deleted_is_neither_restarted_nor_relied_on() {
    let deleted = |world: World| world.with(|world| world.slot(0).claim.as_mut().unwrap().is_deleting = true);
    assert_eq!(decide(&deleted(old(1))), None);
    assert_eq!(decide(&deleted(healthy(3)).owned(1)), None);
    assert_eq!(decide(&deleted(healthy(5)).owned(3)), Some(Action::Remove(id(4))));
    let shown = format!("{:?}", crate::plan::conditions(&deleted(healthy(1)), None));
    assert!(shown.contains("ClaimDeleted"), "{shown}");
    let shown = format!("{:?}", crate::plan::conditions(&deleted(healthy(1)).owned(0), None));
    assert!(shown.contains("no volume claims"), "{shown}");
}

#[test]
fn a_rollout_stops_at_a_new_pod_without_room_unless_the_next_has_none_either() {
    use crate::facts::Alarm;
    for alarm in [Alarm::NoSpace, Alarm::Full] {
        let full = old(3).with(|world| {
            world.pod(2).is_current = true;
            world.alarms.insert(alarm(id(2)));
        });
        assert_eq!(decide(&full), None);
        assert_eq!(
            decide(&full.with(|world| world.alarms.extend([alarm(id(1))]))),
            delete_pod(1)
        );
    }
}

#[test]
fn a_sole_member_whose_claim_is_deleted_is_not_evicted() {
    let world = healthy(1).with(|world| {
        world.min_available = Some(0);
        world.slot(0).claim.as_mut().unwrap().is_deleting = true;
    });
    assert_eq!(decide(&world), Some(Action::SetMinAvailable(1)));
}

#[test]
fn a_rollout_stops_at_a_sidecar_that_is_not_ready_and_later_begins_there() {
    let broken = old(3).with(|world| world.pod(1).unready_sidecar = Some("proxy".into()));
    assert_eq!(decide(&renewed(broken.clone(), &[1])), None);
    assert_eq!(decide(&broken), delete_pod(1));
}
