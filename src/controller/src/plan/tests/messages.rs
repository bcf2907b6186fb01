use super::*;
use crate::plan::{Kind, conditions};
use crate::world::{Alarm, LastEntry};

/// `True Reason: message`, or `False …`.
fn says(world: &World, kind: Kind) -> String {
    let all = conditions(world, decide(world).as_ref());
    let found = all.into_iter().find(|condition| condition.kind == kind).unwrap();
    let status = if found.is_true { "True" } else { "False" };
    format!("{status} {}: {}", found.reason, found.message)
}

#[test]
fn a_healthy_cluster_is_available_and_as_wanted() {
    let world = healthy(3);
    assert_eq!(says(&world, Kind::Available), "True QuorumServes: 3 of 3 voters serve");
    assert_eq!(says(&world, Kind::Progressing), "False AsWanted: 3 members serve");
    assert_eq!(says(&world, Kind::Degraded), "False AllServe: all members serve");
    assert_eq!(says(&world, Kind::EvenMembers), "False OddNumber: 3 members are wanted");
    assert_eq!(
        says(&world, Kind::UnknownMembers),
        "False AllHavePods: each member has a pod"
    );
}

#[test]
fn a_lost_quorum_names_the_pods_and_what_to_do() {
    let world = healthy(3).gone(1).without_quorum().with(|world| {
        let pod = world.pod(2);
        (pod.phase, pod.trouble) = (Phase::Pending, Some("ImagePullBackOff: no such image".into()));
    });
    assert_eq!(
        says(&world, Kind::Available),
        "False QuorumLost: fewer than 2 of 3 voters are connected. The controller removes and replaces nothing until they \
         are back. Get their pods to run: kv-1 has no pod yet; kv-2 does not run: ImagePullBackOff: no such image"
    );
    assert_eq!(
        says(&world, Kind::Progressing),
        "False NoQuorum: changes wait until a quorum serves"
    );
}

#[test]
fn states_without_a_quorum_are_told_apart() {
    let new = healthy(3).waits(0).waits(1).gone(2).with(|world| {
        (world.table, world.notes.cluster) = (Table::Unknown, None);
    });
    assert!(says(&new, Kind::Available).starts_with("False Founds: the first 3 pods found the cluster"));
    let known = new.with(|world| world.notes.cluster = Some(CLUSTER));
    assert!(says(&known, Kind::Available).starts_with("False QuorumLost: the volumes of kv-0, kv-1 are empty"));
    assert!(says(&known.gone(0).gone(1), Kind::Available).starts_with("False QuorumLost: no member answers"));
    assert!(says(&healthy(3).scaled(0), Kind::Available).starts_with("False Hibernates"));
    let other = healthy(3).with(|world| world.notes.cluster = Some(ClusterId(0xc2)));
    assert!(
        says(&other, Kind::Available).contains("members of cluster c1, and this StatefulSet has founded cluster c2")
    );
}

#[test]
fn each_trouble_says_what_to_do() {
    let dark = healthy(3).with(|world| world.pod(1).node.as_mut().unwrap().is_ready = Some(false));
    assert!(says(&dark, Kind::Degraded).contains("'kubectl taint node node-1 node.kubernetes.io/out-of-service"));
    let full = healthy(3).with(|world| world.alarms = [Alarm::NoSpace(id(0))].into());
    assert!(says(&full, Kind::Degraded).contains("'etcdctl alarm disarm'"));
    let broken = healthy(3).says(1, Word::Damaged);
    assert!(says(&broken, Kind::Degraded).ends_with("kv-1 can't read its data; the controller repairs it"));
    let often = broken.clone().noted(&[MemberId(90), MemberId(91), MemberId(92)]);
    assert!(says(&often, Kind::Degraded).contains("Look for a common cause"));
    assert!(
        says(&broken.says(2, Word::Silence), Kind::Degraded).contains("once the other voters are a quorum without it")
    );
}

#[test]
fn warnings_name_even_numbers_and_members_without_a_pod() {
    assert_eq!(
        says(&healthy(4), Kind::EvenMembers),
        "True EvenNumber: 4 members survive the loss of no more members than 3 do: scale to 3 or 5"
    );
    let stranger = Member {
        ordinal: None,
        ..member(8)
    };
    let world = healthy(3).with(|world| world.members_mut().push(stranger));
    assert!(says(&world, Kind::UnknownMembers).contains("'etcdctl member remove ID'"));
}

#[test]
fn progress_names_the_step_or_what_it_waits_for() {
    let progress = |world: &World| says(world, Kind::Progressing);
    assert_eq!(
        progress(&healthy(3).scaled(1)),
        "True RemovesMember: removes the member kv-2"
    );
    assert_eq!(
        progress(&healthy(3).scaled(4).waits(3)),
        "True AddsMember: adds kv-3 as a learner"
    );
    assert!(progress(&healthy(5).scaled(4).gone(1).gone(2)).contains("the quorum needs kv-4"));
    assert!(progress(&healthy(3).scaled(4)).contains("kv-3 has no pod yet"));
    let paused = healthy(3).scaled(1).with(|world| world.is_paused = true);
    assert!(progress(&paused).starts_with("False Paused"));
}

#[test]
fn kept_volumes_are_named_if_no_member_can_say_more() {
    let world = healthy(3).scaled(1).gone(1).gone(2).says(0, Word::Damaged);
    let world = world.with(|world| world.table = Table::Unknown);
    assert_eq!(decide(&world), None);
    assert!(says(&world, Kind::Available).ends_with("up to that of kv-2: if they hold members, scale to 3"));
}

#[test]
fn a_lost_majority_names_the_survivors_and_the_way_out() {
    let world = healthy(3).waits(0).says(2, Word::Damaged).without_quorum();
    let world = world.with(|world| world.slot(1).last_entry = Some(LastEntry { term: 4, index: 17 }));
    let restarted = world
        .clone()
        .says(1, Word::Starts)
        .with(|world| world.table = Table::Unknown);
    for world in [&world, &restarted] {
        let said = says(world, Kind::Available);
        for part in [
            "volumes of kv-0, kv-2 are",
            "left on kv-1 (term 4, index 17)",
            "--force-new-cluster",
        ] {
            assert!(said.contains(part) && !said.contains("Get their pods"), "{said}");
        }
    }
    let said = says(&restarted.waits(1), Kind::Available);
    assert!(
        said.contains("all members (kv-0, kv-1, kv-2) are lost or damaged. Restore"),
        "{said}"
    );
}

#[test]
fn old_volumes_without_a_binding_are_no_new_cluster() {
    let world = healthy(3).waits(0).waits(1).says(2, Word::Starts).with(|world| {
        (world.table, world.notes.cluster) = (Table::Unknown, None);
        world.slot(2).claim.as_mut().unwrap().is_inherited = true;
    });
    assert!(says(&world, Kind::Available).contains("Data may be left on kv-2"));
}

#[test]
fn a_pod_that_serves_and_is_no_member_degrades_the_cluster() {
    assert!(says(&healthy(3).unlisted(2), Kind::Degraded).starts_with("True NotAMember: kv-2"));
}

#[test]
fn a_node_whose_loss_costs_the_quorum_is_named() {
    let shared = |members| healthy(members).with(|world| world.pod(2).node = world.pod(0).node.clone());
    assert!(says(&shared(3), Kind::SharedNode).starts_with("True QuorumOnOneNode: kv-0, kv-2 share Node node-0"));
    for world in [shared(5), healthy(3), healthy(1)] {
        assert!(says(&world, Kind::SharedNode).starts_with("False"));
    }
}
