//! A healthy member gets a new volume.

use super::*;

fn claim(world: &mut World, ordinal: u32) -> &mut Claim {
    world.slot(ordinal).claim.as_mut().unwrap()
}

fn requested(members: u32, ordinal: u32) -> World {
    healthy(members).with(|world| claim(world, ordinal).must_move = true)
}

/// All that precedes the removal is done.
fn prepared(members: u32, ordinal: u32) -> World {
    requested(members, ordinal).with(|world| {
        world.records.repairs.insert(id(ordinal));
        claim(world, ordinal).leaves = world.history.clone();
    })
}

#[test]
fn a_member_leaves_only_while_at_least_two_others_have_all_data() {
    assert_eq!(decide(&requested(3, 2)), Some(Action::RecordRepair(id(2))));
    assert_eq!(decide(&requested(3, 2).with(|world| world.repairs_max = 0)), None);
    assert_eq!(decide(&prepared(3, 2)), Some(Action::Remove(id(2))));
    assert_eq!(
        decide(&prepared(3, 0)),
        Some(Action::MoveLeader { from: id(0), to: id(1) })
    );
    for world in [
        prepared(2, 1),
        prepared(3, 2).reports(1, MemberState::Unresponsive),
        prepared(3, 2).with(|world| claim(world, 1).is_deleting = true),
        prepared(5, 2).unlisted(4),
    ] {
        assert_eq!(decide(&world), None);
    }
}

#[test]
fn a_claim_goes_only_in_the_history_that_has_removed_its_member() {
    let removed = || prepared(3, 2).unlisted(2);
    let (ordinal, uid) = (Ordinal(2), uid("claim", 2));
    assert_eq!(decide(&removed()), Some(Action::DeleteClaim { ordinal, uid }));
    assert_eq!(
        decide(&removed().with(|world| world.history = Some(History("recovered".into())))),
        None
    );
    assert_eq!(decide(&requested(3, 2).unlisted(2)), None);
}
