use super::*;

#[test]
fn a_member_is_added_once_its_pod_waits_for_that() {
    let scaled = healthy(3).scaled(5);
    assert_eq!(decide(&scaled), None, "there is no pod yet");
    let waits = scaled.waits(4).waits(3);
    assert_eq!(decide(&waits), Some(Action::AddLearner(Ordinal(3))));
    let stuck = waits.clone().with(|world| world.pod(3).phase = Phase::Pending);
    assert_eq!(
        decide(&stuck),
        Some(Action::AddLearner(Ordinal(4))),
        "one pod does not hold up another"
    );
    let lacking = waits.reports(1, MemberState::Unresponsive);
    assert_eq!(decide(&lacking), None, "two of four voters would be no quorum");
    assert_eq!(
        decide(&healthy(1).scaled(2).waits(1)),
        Some(Action::AddLearner(Ordinal(1)))
    );
}

#[test]
fn members_join_one_at_a_time_and_vote_when_they_have_caught_up() {
    let joined = healthy(4).learner(3).scaled(5).waits(4);
    assert_eq!(decide(&joined), Some(Action::Promote(id(3))));
    let behind = joined.with(|world| {
        let MemberState::Serving(serving) = &mut world.slot(3).member_state else {
            unreachable!()
        };
        serving.applied = 10;
    });
    assert_eq!(decide(&behind), None);
}

#[test]
fn the_highest_ordinals_are_removed_first_and_never_while_they_lead() {
    let scaled = healthy(5).scaled(3);
    assert_eq!(decide(&scaled), Some(Action::Remove(id(4))));
    assert_eq!(decide(&scaled.clone().unlisted(4)), Some(Action::Remove(id(3))));
    assert_eq!(decide(&scaled.clone().unlisted(4).unlisted(3)), None);
    let move_leader = Action::MoveLeader { from: id(4), to: id(0) };
    assert_eq!(decide(&scaled.clone().led_by(4)), Some(move_leader));
    assert_eq!(
        decide(&scaled.learner(3)),
        Some(Action::Remove(id(3))),
        "a learner has no vote"
    );
}

#[test]
fn a_leader_that_would_take_leadership_back_is_removed_without_a_move() {
    let scaled = |priorities: &[u16]| healthy(5).prioritized(priorities).scaled(3).led_by(4);
    let move_leader = Action::MoveLeader { from: id(4), to: id(1) };
    assert_eq!(decide(&scaled(&[0, 2, 2, 2, 2])), Some(move_leader));
    assert_eq!(decide(&scaled(&[0, 2, 2, 3, 3])), Some(Action::Remove(id(4))));
}

#[test]
fn a_member_whose_pod_has_left_goes_before_one_that_the_quorum_needs() {
    let scaled = healthy(3).scaled(1).pod_deleted(1);
    assert_eq!(decide(&scaled), Some(Action::Remove(id(1))));
    assert_eq!(decide(&scaled.unlisted(1)), Some(Action::Remove(id(2))));
    let lacking = healthy(4).scaled(3).pod_deleted(1);
    assert_eq!(decide(&lacking), Some(Action::Remove(id(3))), "two of three remain");
    let lacking = healthy(5).scaled(4).pod_deleted(1).pod_deleted(2);
    assert_eq!(decide(&lacking), None, "two of four would be no quorum");
}

#[test]
fn the_controller_lowers_its_own_replicas_last() {
    let object = healthy(3).owned(1);
    assert_eq!(decide(&object), Some(Action::Remove(id(2))));
    assert_eq!(decide(&object.clone().unlisted(2)), Some(Action::Remove(id(1))));
    assert_eq!(decide(&object.unlisted(2).unlisted(1)), scale(3, 1, None));
    assert_eq!(decide(&healthy(3).owned(5)), scale(3, 5, None));
}

#[test]
fn no_member_is_removed_for_a_hibernation() {
    assert_eq!(decide(&healthy(3).owned(0)), scale(3, 0, None));
    let sleeps = healthy(3).pod_deleted(0).pod_deleted(1).pod_deleted(2).scaled(0);
    let sleeps = sleeps.with(|world| world.table = Membership::Unknown);
    assert_eq!(decide(&sleeps), None);
    assert_eq!(decide(&sleeps.owned(3)), scale(0, 3, None), "back with all volumes");
}

#[test]
fn pods_come_back_if_they_have_taken_the_quorum_with_them() {
    let away = healthy(3).scaled(1).pod_deleted(1).pod_deleted(2).without_quorum();
    assert_eq!(decide(&away), scale(1, 2, Some(1)), "two of three are a quorum");
    assert_eq!(decide(&away.clone().owned(1)), scale(1, 2, None));
    let raised = |world: World| world.with(|world| world.owner = Owner::User { before_raise: Some(1) });
    let back = raised(healthy(3).scaled(2).pod_deleted(2));
    assert_eq!(decide(&back), Some(Action::Remove(id(2))));
    assert_eq!(decide(&back.clone().unlisted(2)), Some(Action::Remove(id(1))));
    assert_eq!(decide(&back.unlisted(2).unlisted(1)), scale(2, 1, None));

    let five = healthy(5)
        .scaled(2)
        .pod_deleted(2)
        .pod_deleted(3)
        .pod_deleted(4)
        .without_quorum();
    assert_eq!(decide(&five), scale(2, 3, Some(2)));
    let lost = five.with(|world| world.slot(2).claim.as_mut().unwrap().is_lost = true);
    assert_eq!(decide(&lost), scale(2, 4, Some(2)), "the next volume has to do");
}

#[test]
fn replicas_stay_as_they_are_if_more_pods_would_not_help() {
    let restarts = healthy(3).pod_deleted(1).pod_deleted(2).without_quorum();
    assert_eq!(decide(&restarts), None, "the StatefulSet makes these pods by itself");
    let leaving = healthy(3).scaled(1).pod_deleted(2).without_quorum();
    assert_eq!(decide(&leaving), None, "an election; the pod that stops still votes");
    let deleted = healthy(3).scaled(1).pod_deleted(1).pod_deleted(2).without_quorum();
    let deleted = deleted.with(|world| {
        world.slot(1).claim = None;
        world.slot(2).claim = None;
    });
    assert_eq!(decide(&deleted), None, "the volumes were deleted");
}

#[test]
fn founders_get_their_pods_even_if_the_user_wants_fewer() {
    let new = healthy(1).waits(0).with(|world| {
        world.table = Membership::Unknown;
        world.records.cluster = None;
    });
    assert_eq!(decide(&new), scale(1, 3, Some(1)));
    assert_eq!(decide(&new.clone().with(|world| world.founders = 1)), None);
    let lost = new.with(|world| world.records.cluster = Some(CLUSTER));
    assert_eq!(decide(&lost), None, "the cluster exists, and its only disk is lost");
}

#[test]
fn the_disruption_budget_is_a_majority_of_the_larger_number() {
    let budget = |members, desired, now| {
        let world = healthy(members)
            .scaled(desired)
            .with(|world| world.min_available = Some(now));
        match decide(&world) {
            Some(Action::SetMinAvailable(number)) => Some(number),
            _ => None,
        }
    };
    for (members, desired, now, set) in [
        (3, 3, 2, None),
        (3, 3, 0, Some(2)),
        (3, 5, 2, Some(3)), // before a member is added
        (5, 3, 3, None),    // after the last one is removed
        (5, 3, 2, Some(3)),
        (4, 4, 2, Some(3)),
        (3, 3, 3, Some(2)),
        (1, 1, 0, None), // a budget would block each drain
        (2, 2, 2, Some(0)),
        (1, 3, 0, Some(2)),
    ] {
        assert_eq!(
            budget(members, desired, now),
            set,
            "{members} members, {desired} wanted, {now} now"
        );
    }
}

#[test]
fn members_without_a_pod_are_left_alone() {
    let stranger = Member {
        ordinal: None,
        ..member(8)
    };
    let world = healthy(3).with(|world| world.members_mut().push(stranger));
    assert_eq!(decide(&world), None);
    assert_eq!(
        decide(&world.scaled(2)),
        Some(Action::Remove(id(2))),
        "two of three serve"
    );
}
