use super::*;
use crate::facts::Alarm;

fn lost_disk() -> World {
    healthy(3).reports(1, MemberState::Waiting { lost_disk: true })
}

fn lose_volume(world: &mut World, ordinal: u32) {
    world.slot(ordinal).claim.as_mut().unwrap().is_lost = true;
}

#[test]
fn only_proof_of_a_loss_replaces_a_member() {
    type Change = fn(&mut World);
    let cases: [(&str, Change, bool); 10] = [
        (
            "it lost its disk",
            |world| world.slot(1).member_state = MemberState::Waiting { lost_disk: true },
            true,
        ),
        (
            "it can't read its data",
            |world| world.slot(1).member_state = MemberState::Corrupt,
            true,
        ),
        (
            "its volume is lost",
            |world| {
                (
                    lose_volume(world, 1),
                    world.slot(1).member_state = MemberState::Unresponsive,
                )
                    .1
            },
            true,
        ),
        ("it serves all the same", |world| lose_volume(world, 1), false),
        (
            "it waits",
            |world| world.slot(1).member_state = MemberState::Waiting { lost_disk: false },
            false,
        ),
        (
            "it starts",
            |world| world.slot(1).member_state = MemberState::Starting,
            false,
        ),
        (
            "it is silent",
            |world| world.slot(1).member_state = MemberState::Unresponsive,
            false,
        ),
        ("it has no pod", |world| *world.slot(1) = Slot::default(), false),
        (
            "its Node is not ready",
            |world| {
                world.pod(1).node.as_mut().unwrap().is_ready = Some(false);
                world.slot(1).member_state = MemberState::Unresponsive;
            },
            false,
        ),
        (
            "its pod stops",
            |world| {
                world.pod(1).phase = Phase::Terminating;
                world.slot(1).member_state = MemberState::Unresponsive;
            },
            false,
        ),
    ];
    for (what, change, is_proof) in cases {
        let world = healthy(3).with(change);
        assert_eq!(
            decide(&world),
            is_proof.then_some(Action::RecordRepair(id(1))),
            "{what}"
        );
    }
}

#[test]
fn a_broken_member_is_removed_and_added_again() {
    let recorded = lost_disk().recorded(&[id(1)]);
    assert_eq!(decide(&recorded), Some(Action::Remove(id(1))));
    let removed = recorded.unlisted(1).waits(1);
    assert_eq!(decide(&removed), Some(Action::AddLearner(Ordinal(1))));
    let old = removed.with(|world| world.pod(0).is_current = false);
    assert_eq!(
        decide(&old),
        Some(Action::AddLearner(Ordinal(1))),
        "before a rollout goes on"
    );
}

#[test]
fn a_repair_needs_a_quorum_without_the_member() {
    assert_eq!(decide(&lost_disk().reports(2, MemberState::Unresponsive)), None);
    let five = healthy(5)
        .reports(1, MemberState::Corrupt)
        .reports(2, MemberState::Corrupt);
    assert_eq!(decide(&five), Some(Action::RecordRepair(id(1))), "three of four serve");
    assert_eq!(decide(&lost_disk().without_quorum()), None);
}

#[test]
fn repairs_are_limited_by_the_hour() {
    let earlier = [MemberId(90), MemberId(91), MemberId(92)];
    assert_eq!(
        decide(&lost_disk().recorded(&earlier[..2])),
        Some(Action::RecordRepair(id(1)))
    );
    assert_eq!(decide(&lost_disk().recorded(&earlier)), None);
    let begun = lost_disk().recorded(&earlier[..2]).recorded(&[id(1)]);
    assert_eq!(decide(&begun), Some(Action::Remove(id(1))), "the last one is finished");
}

#[test]
fn a_lost_volume_is_replaced_after_the_removal() {
    let lost = healthy(3)
        .reports(1, MemberState::Unresponsive)
        .with(|world| lose_volume(world, 1))
        .recorded(&[id(1)]);
    assert_eq!(decide(&lost), Some(Action::Remove(id(1))));
    let removed = lost.unlisted(1);
    let ordinal = Ordinal(1);
    let uid = uid("claim", 1);
    assert_eq!(decide(&removed), Some(Action::DeleteClaim { ordinal, uid }));
    let deleting = removed.with(|world| world.slot(1).claim.as_mut().unwrap().is_deleting = true);
    assert_eq!(decide(&deleting), delete_pod(1), "the pod keeps the claim");
    let unassigned = deleting.with(|world| world.pod(1).node = None);
    assert_eq!(decide(&unassigned), None);
}

#[test]
fn a_member_with_other_data_takes_a_copy() {
    let differs = |world: &mut World| {
        let MemberState::Serving(serving) = &mut world.slot(1).member_state else {
            unreachable!()
        };
        serving.differs = true;
    };
    let named = healthy(3).with(|world| world.alarms = [Alarm::Corrupt(id(1))].into());
    assert_eq!(decide(&named), None, "it still compares its data");
    let world = named.with(differs);
    assert_eq!(decide(&world), Some(Action::RecordRepair(id(1))));
    assert_eq!(decide(&world.clone().recorded(&[id(1)])), Some(Action::Disarm(id(1))));
    assert_eq!(
        decide(&world.clone().reports(2, MemberState::Starting)),
        None,
        "it restarts with the copy"
    );
    let pair = healthy(2).scaled(1).with(|world| {
        let MemberState::Serving(serving) = &mut world.slot(0).member_state else {
            unreachable!()
        };
        serving.differs = true;
    });
    assert_eq!(
        decide(&pair),
        None,
        "the member with the right data stays until the other has a copy"
    );
    let copies = healthy(3).with(differs);
    assert_eq!(decide(&copies), None, "it takes the copy");
    let old = copies.with(|world| world.pod(2).is_current = false);
    assert_eq!(decide(&old), None, "a rollout waits for the copy");
}
