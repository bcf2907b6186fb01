use super::*;
use crate::facts::{Alarm, LastEntry};
use crate::plan::{ConditionType, conditions};

/// `True Reason: message`, or `False …`.
fn reports(world: &World, kind: ConditionType) -> String {
    let all = conditions(world, decide(world).as_ref());
    let found = all.into_iter().find(|condition| condition.kind == kind).unwrap();
    let status = if found.is_true { "True" } else { "False" };
    format!("{status} {}: {}", found.reason, found.message)
}

#[test]
fn a_healthy_cluster_is_available_and_as_desired() {
    let world = healthy(3);
    assert_eq!(
        reports(&world, ConditionType::Available),
        "True QuorumServes: 3 of 3 voters serve"
    );
    assert_eq!(
        reports(&world, ConditionType::Progressing),
        "False AsWanted: 3 members serve"
    );
    assert_eq!(
        reports(&world, ConditionType::Degraded),
        "False AllServe: all members serve"
    );
    assert!(reports(&world, ConditionType::AtRisk).starts_with("False NoKnownRisk"));
}

#[test]
fn a_lost_quorum_names_the_pods_and_what_to_do() {
    let world = healthy(3).pod_deleted(1).without_quorum().with(|world| {
        let pod = world.pod(2);
        pod.phase = Phase::Pending;
        pod.problem = Some("ImagePullBackOff: no such image".into());
    });
    assert_eq!(
        reports(&world, ConditionType::Available),
        "False QuorumLost: fewer than 2 of 3 voters are connected. The controller removes and replaces nothing until they \
         are back. Get their pods to run: kv-1 has no pod yet; kv-2 does not run: ImagePullBackOff: no such image"
    );
    assert_eq!(
        reports(&world, ConditionType::Progressing),
        "False NoQuorum: changes wait until a quorum serves"
    );
}

#[test]
fn states_without_a_quorum_are_told_apart() {
    let new = healthy(3).waits(0).waits(1).pod_deleted(2).with(|world| {
        world.table = Membership::Unknown;
        world.records.cluster = None;
    });
    assert!(reports(&new, ConditionType::Available).starts_with("False Founds: the first 3 pods found the cluster"));
    let known = new.with(|world| world.records.cluster = Some(CLUSTER));
    assert!(
        reports(&known, ConditionType::Available).starts_with("False QuorumLost: the volumes of kv-0, kv-1 are empty")
    );
    assert!(
        reports(&known.pod_deleted(0).pod_deleted(1), ConditionType::Available)
            .starts_with("False QuorumLost: no member responds")
    );
    assert!(reports(&healthy(3).scaled(0), ConditionType::Available).starts_with("False Hibernates"));
    let other = healthy(3).with(|world| world.records.cluster = Some(ClusterId(0xc2)));
    assert!(
        reports(&other, ConditionType::Available)
            .contains("members of cluster c1, and this StatefulSet has founded cluster c2")
    );
}

#[test]
fn each_problem_says_what_to_do() {
    let dark = healthy(3).with(|world| world.pod(1).node.as_mut().unwrap().is_ready = Some(false));
    assert!(
        reports(&dark, ConditionType::Degraded)
            .contains("'kubectl taint node node-1 node.kubernetes.io/out-of-service")
    );
    let full = healthy(3).with(|world| world.alarms = [Alarm::NoSpace(id(0))].into());
    assert!(reports(&full, ConditionType::Degraded).contains("'etcdctl alarm disarm'"));
    let broken = healthy(3).reports(1, MemberState::Corrupt);
    assert!(reports(&broken, ConditionType::Degraded).ends_with("kv-1 can't read its data; the controller repairs it"));
    let often = broken.clone().recorded(&[MemberId(90), MemberId(91), MemberId(92)]);
    assert!(reports(&often, ConditionType::Degraded).contains("Look for a common cause"));
    assert!(
        reports(&broken.reports(2, MemberState::Unresponsive), ConditionType::Degraded)
            .contains("once the other voters are a quorum without it")
    );
}

#[test]
fn warnings_name_even_numbers_and_members_without_a_pod() {
    assert_eq!(
        reports(&healthy(4), ConditionType::AtRisk),
        "True EvenNumber: 4 members survive the loss of no more members than 3 do: scale to 3 or 5"
    );
    let stranger = Member {
        ordinal: None,
        ..member(8)
    };
    let world = healthy(3).with(|world| world.members_mut().push(stranger));
    assert!(reports(&world, ConditionType::AtRisk).contains("'etcdctl member remove ID'"));
    let both = healthy(4).with(|world| world.pod(2).node = world.pod(0).node.clone());
    let both = reports(&both, ConditionType::AtRisk);
    assert!(
        both.starts_with("True EvenNumber") && both.contains("share Node"),
        "{both}"
    );
}

#[test]
fn progress_names_the_step_or_what_it_waits_for() {
    let progress = |world: &World| reports(world, ConditionType::Progressing);
    assert_eq!(
        progress(&healthy(3).scaled(1)),
        "True RemovesMember: removes the member kv-2"
    );
    assert_eq!(
        progress(&healthy(3).scaled(4).waits(3)),
        "True AddsMember: adds kv-3 as a learner"
    );
    assert!(progress(&healthy(5).scaled(4).pod_deleted(1).pod_deleted(2)).contains("the quorum needs kv-4"));
    assert!(progress(&healthy(3).scaled(4)).contains("kv-3 has no pod yet"));
    let paused = healthy(3).scaled(1).with(|world| world.is_paused = true);
    assert!(progress(&paused).starts_with("False Paused"));
}

#[test]
fn kept_volumes_are_named_if_no_member_can_say_more() {
    let world = healthy(3)
        .scaled(1)
        .pod_deleted(1)
        .pod_deleted(2)
        .reports(0, MemberState::Corrupt);
    let world = world.with(|world| world.table = Membership::Unknown);
    assert_eq!(decide(&world), None);
    assert!(
        reports(&world, ConditionType::Available).ends_with("up to that of kv-2: if they hold members, scale to 3")
    );
}

#[test]
fn a_lost_majority_names_the_survivors_and_the_way_out() {
    let world = healthy(3).waits(0).reports(2, MemberState::Corrupt).without_quorum();
    let world = world.with(|world| world.slot(1).last_entry = Some(LastEntry { term: 4, index: 17 }));
    let restarted = world
        .clone()
        .reports(1, MemberState::Starting)
        .with(|world| world.table = Membership::Unknown);
    for world in [&world, &restarted] {
        let verdict = reports(world, ConditionType::Available);
        for part in [
            "volumes of kv-0, kv-2 are",
            "left on kv-1 (term 4, index 17)",
            "kubectl quorate recover",
        ] {
            assert!(
                verdict.contains(part) && !verdict.contains("Get their pods"),
                "{verdict}"
            );
        }
    }
    let verdict = reports(&restarted.waits(1), ConditionType::Available);
    assert!(
        verdict.contains("all members (kv-0, kv-1, kv-2) are lost or corrupt. Restore"),
        "{verdict}"
    );
}

#[test]
fn a_copied_namespace_is_told_how_to_continue() {
    let world = healthy(1).reports(0, MemberState::Starting).with(|world| {
        world.table = Membership::Unknown;
        world.slot(0).may_be_copy = true;
    });
    let verdict = reports(&world, ConditionType::Available);
    assert!(
        verdict.contains("kv-0 may be a copy") && verdict.contains("recover kv"),
        "{verdict}"
    );
}

#[test]
fn old_volumes_without_a_binding_are_no_new_cluster() {
    let world = healthy(3)
        .waits(0)
        .waits(1)
        .reports(2, MemberState::Starting)
        .with(|world| {
            world.table = Membership::Unknown;
            world.records.cluster = None;
            world.slot(2).claim.as_mut().unwrap().is_inherited = true;
        });
    assert!(reports(&world, ConditionType::Available).contains("Data may be left on kv-2"));
}

#[test]
fn a_pod_that_serves_and_is_no_member_degrades_the_cluster() {
    assert!(reports(&healthy(3).unlisted(2), ConditionType::Degraded).starts_with("True NotAMember: kv-2"));
}

#[test]
fn a_node_whose_loss_costs_the_quorum_is_named() {
    let shared = |members| healthy(members).with(|world| world.pod(2).node = world.pod(0).node.clone());
    assert!(
        reports(&shared(3), ConditionType::AtRisk).starts_with("True QuorumOnOneNode: kv-0, kv-2 share Node node-0")
    );
    assert!(reports(&shared(3), ConditionType::Degraded).starts_with("False"));
    let needless = shared(3).with(|world| world.has_free_node = true);
    assert!(reports(&needless, ConditionType::Degraded).starts_with("True QuorumOnOneNode"));
    for world in [shared(5), healthy(3), healthy(1)] {
        assert!(reports(&world, ConditionType::AtRisk).starts_with("False"));
    }
}

#[test]
fn a_full_volume_degrades_the_cluster() {
    let full = healthy(3).with(|world| world.alarms = [Alarm::Full(id(1))].into());
    assert!(reports(&full, ConditionType::Degraded).starts_with("True NoSpace: member 2 refuses writes"));
}
