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
fn the_next_pod_waits_until_the_last_has_caught_up() {
    let started = renewed(old(5), &[4]);
    assert_eq!(decide(&started), delete_pod(3));
    for word in [Word::Silence, Word::Starts, Word::Waits { lost_disk: false }] {
        assert_eq!(decide(&started.clone().says(4, word)), None);
    }
    assert_eq!(decide(&started.clone().gone(4)), None);
    let behind = started.with(|world| {
        let Word::Serves(serving) = &mut world.slot(4).word else {
            unreachable!()
        };
        serving.applied = 10;
    });
    assert_eq!(decide(&behind), None);
}

#[test]
fn a_broken_pod_restarts_before_healthy_ones() {
    assert_eq!(decide(&old(3).says(1, Word::Silence)), delete_pod(1));
    assert_eq!(
        decide(&old(5).says(1, Word::Starts).says(2, Word::Starts)),
        delete_pod(2)
    );
    let stuck = old(3)
        .with(|world| world.pod(1).phase = Phase::Pending)
        .says(1, Word::Silence);
    assert_eq!(decide(&stuck), delete_pod(1));
    let stopping = old(3).with(|world| world.pod(1).phase = Phase::Terminating);
    assert_eq!(decide(&stopping), None, "it comes back with the new template");
}

#[test]
fn without_a_quorum_only_pods_that_run_no_process_are_replaced() {
    let lost = old(3).says(0, Word::Silence).says(1, Word::Silence).without_quorum();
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
    let unclear = old(2).says(0, Word::Silence);
    assert_eq!(decide(&unclear), None, "one of two voters names a leader");
}
