//! The conditions of the status: the state of the cluster, and what to do about it.

use super::cluster::{Cluster, State};
use super::problems::{Problem, problems, split_brain, summary};
use super::{Action, moves, outage, pvc_deletion, rollout, tasks};
use crate::facts::tasks::Request;
use crate::facts::{Member, MemberState, Membership, Ordinal, Slot, World};
use crate::reason::Reason;

/// A condition of the status, in the form that Kubernetes knows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Condition {
    pub kind: ConditionType,
    pub is_true: bool,
    /// One word for programs.
    pub reason: Reason,
    /// The problem, its location and its remedy.
    pub message: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ConditionType {
    /// The cluster has a quorum.
    Available,
    /// The controller acts, or waits for a pod or a member.
    Progressing,
    /// A member needs attention.
    Degraded,
    /// The cluster serves as wanted, but survives fewer faults than its size suggests.
    AtRisk,
}

impl ConditionType {
    /// The `type` of the condition.
    pub fn name(self) -> &'static str {
        match self {
            Self::Available => "Available",
            Self::Progressing => "Progressing",
            Self::Degraded => "Degraded",
            Self::AtRisk => "AtRisk",
        }
    }
}

/// All conditions, in a fixed order. `action` is what [`super::decide`] has returned for the same facts.
pub fn conditions(world: &World, action: Option<&Action>) -> Vec<Condition> {
    let state = State::of(world);
    if let Some(text) = tasks::describe_switch(world) {
        // The members are down on purpose.
        return vec![
            condition(ConditionType::Available, (false, Reason::RunsTask, text.clone())),
            condition(ConditionType::Progressing, (true, Reason::RunsTask, text.clone())),
            condition(ConditionType::Degraded, (false, Reason::RunsTask, text)),
            condition(ConditionType::AtRisk, at_risk(world)),
        ];
    }
    let problems = problems(world, &state);
    vec![
        condition(ConditionType::Available, available(world, &state, &problems)),
        condition(
            ConditionType::Progressing,
            progressing(world, &state, action, &problems),
        ),
        condition(ConditionType::Degraded, degraded(&problems)),
        condition(ConditionType::AtRisk, at_risk(world)),
    ]
}

type Verdict = (bool, Reason, String);

fn condition(kind: ConditionType, (is_true, reason, message): Verdict) -> Condition {
    Condition {
        kind,
        is_true,
        reason,
        message,
    }
}

fn available(world: &World, state: &State<'_>, problems: &[Problem]) -> Verdict {
    match state {
        State::Running(cluster) => {
            let voters = cluster.voters();
            let serving = voters.clone().filter(|voter| cluster.votes(voter)).count();
            let text = format!("{serving} of {} voters serve", voters.count());
            (true, Reason::QuorumServes, text)
        }
        State::ScaledToZero
            if world
                .slots
                .values()
                .flat_map(|slot| &slot.claim)
                .all(|claim| claim.is_deleting) =>
        {
            let text = "0 members are wanted, so the cluster is stopped. It has no volume claims to keep";
            (false, Reason::Hibernates, text.to_owned())
        }
        State::ScaledToZero => {
            let text =
                "0 members are wanted, so the cluster is stopped. Its volumes are kept: scale up to start it again";
            (false, Reason::Hibernates, text.to_owned())
        }
        State::OtherCluster { ours, theirs } => (
            false,
            Reason::AnotherCluster,
            format!(
                "the pods respond as members of cluster {theirs}, and this StatefulSet has founded cluster {ours}. The \
                 controller changes nothing. Find out whose volumes the pods have, and restore those of cluster {ours}"
            ),
        ),
        State::Denied(_) => (true, Reason::QuorumServes, "the members report a leader".to_owned()),
        State::NoQuorum if world.records.cluster.is_none() && !has_data(world) && world.tasks.awaits_restore => {
            (false, Reason::AwaitsRestore, awaits_restore(world))
        }
        State::NoQuorum if world.records.cluster.is_none() && !has_data(world) => {
            let text = format!(
                "the first {} pods found the cluster once all of them run: {}",
                world.founders,
                summary(problems)
            );
            (false, Reason::Founds, text)
        }
        State::NoQuorum => (false, Reason::QuorumLost, outage::quorum_lost(world, problems)),
        State::Split(groups) => (false, Reason::SplitBrain, split_brain(world, groups)),
    }
}

fn awaits_restore(world: &World) -> String {
    let text = "the members serve nothing until a QuorateRestore has filled the cluster";
    let mut restores = world
        .tasks
        .all
        .iter()
        .filter(|task| matches!(task.request, Request::Restore(_)));
    match (restores.next_back(), world.tasks.unfinished().next()) {
        (Some(ended), None) => format!(
            "{text}. {} has ended, and runs only once: delete it, and create it again",
            ended.title
        ),
        _ => text.to_owned(),
    }
}

fn has_data(world: &World) -> bool {
    let has_data = |slot: &Slot| match slot.member_state {
        MemberState::Serving(_) | MemberState::Corrupt | MemberState::OtherHistory => true,
        MemberState::Waiting { .. } => false,
        MemberState::Unresponsive | MemberState::Starting => {
            let has_old_data = world.tasks.awaits_restore && slot.last_entry.is_some();
            has_old_data || slot.claim.as_ref().is_some_and(|claim| claim.is_inherited)
        }
    };
    world.table != Membership::Unknown || world.slots.values().any(has_data)
}

fn progressing(world: &World, state: &State<'_>, action: Option<&Action>, problems: &[Problem]) -> Verdict {
    match (action, state) {
        _ if world.is_paused => {
            let text = "the cluster is paused, so the controller changes nothing";
            (false, Reason::Paused, text.to_owned())
        }
        (Some(action), _) => {
            let (reason, text) = describe(world, action);
            (true, reason, text)
        }
        (None, State::Running(cluster)) => match waits_for(cluster) {
            Some(text) => (true, Reason::Waits, text),
            None if problems.is_empty() => (false, Reason::AsWanted, as_desired(cluster)),
            None => (true, Reason::Waits, summary(problems)),
        },
        (None, State::ScaledToZero) => (false, Reason::Hibernates, "0 members are wanted".to_owned()),
        (None, State::NoQuorum) => (false, Reason::NoQuorum, "changes wait until a quorum serves".to_owned()),
        (None, State::Denied(_)) => (false, Reason::AccessDenied, summary(problems)),
        (None, State::Split(_)) => (
            false,
            Reason::SplitBrain,
            "changes wait until only one cluster serves".to_owned(),
        ),
        (None, State::OtherCluster { .. }) => (
            false,
            Reason::AnotherCluster,
            "changes wait until the pods have their own data".to_owned(),
        ),
    }
}

fn as_desired(cluster: &Cluster<'_>) -> String {
    let text = format!("{} members serve", cluster.world.desired());
    match pvc_deletion::kept(cluster).as_slice() {
        [] => text,
        kept => format!(
            "{text}. The unused volumes of {} are kept, because they may hold data that this cluster lacks",
            cluster.world.pod_names(kept)
        ),
    }
}

/// The reason why the next step waits although all desired members are healthy.
fn waits_for(cluster: &Cluster<'_>) -> Option<String> {
    let world = cluster.world;
    if let Some(pod) = tasks::held_pod(world) {
        return Some(format!(
            "the scale-down waits for the restore into the volume of {}",
            world.pod_name(pod)
        ));
    }
    let surplus: Vec<_> = cluster
        .members
        .iter()
        .filter(|member| member.ordinal >= Some(Ordinal(world.desired())))
        .map(|member| &*member.label)
        .collect();
    if !surplus.is_empty() {
        let names = surplus.join(", ");
        return Some(format!(
            "the quorum needs {names} until more of the other members serve"
        ));
    }
    let old: Vec<_> = rollout::old_pods(world)
        .map(|(ordinal, _)| world.pod_name(ordinal))
        .collect();
    if !world.rolls_out || old.is_empty() {
        return moves::waits_for(cluster);
    }
    let names = old.join(", ");
    Some(match rollout::full_with_new_template(cluster) {
        Some(full) => format!(
            "{} has no room with the newest template, so {names} keep the old one: revert the change, or make room",
            world.pod_name(full)
        ),
        None => format!("{names} restart with the newest template once all other members serve"),
    })
}

fn describe(world: &World, action: &Action) -> (Reason, String) {
    let pod = |ordinal: &Ordinal| world.pod_name(*ordinal);
    let label = |id| match world.members().iter().find(|member| member.id == id) {
        Some(Member {
            ordinal: Some(ordinal), ..
        }) => pod(ordinal),
        _ => format!("member {id}"),
    };
    match action {
        Action::Bind(cluster) => (Reason::Binds, format!("binds all pods to cluster {cluster}")),
        Action::RecordRepair(member) => (Reason::Repairs, format!("begins to repair {}", label(*member))),
        Action::SetMinAvailable(number) => (Reason::SetsBudget, format!("sets the disruption budget to {number}")),
        Action::AddLearner(ordinal) => (Reason::AddsMember, format!("adds {} as a learner", pod(ordinal))),
        Action::Promote(member) => (Reason::Promotes, format!("makes {} a voter", label(*member))),
        Action::Remove(member) => (Reason::RemovesMember, format!("removes the member {}", label(*member))),
        Action::MoveLeader { from, to } => {
            let text = format!("moves leadership from {} to {}", label(*from), label(*to));
            (Reason::MovesLeader, text)
        }
        Action::DeletePod { ordinal, .. } => (Reason::ReplacesPod, format!("replaces the pod {}", pod(ordinal))),
        Action::DeleteClaim { ordinal, .. } => {
            let text = format!("deletes the claim of {}, whose volume is lost or vacated", pod(ordinal));
            (Reason::ReplacesVolume, text)
        }
        Action::MarkClaim { ordinal, leaves, .. } => {
            let verb = if leaves.is_some() { "marks" } else { "no longer marks" };
            (
                Reason::MarksVolume,
                format!("{verb} the claim of {} for deletion", pod(ordinal)),
            )
        }
        Action::DiscardClaim { ordinal, .. } => {
            let text = format!("deletes the claim of {}, whose member it has removed", pod(ordinal));
            (Reason::DeletesVolume, text)
        }
        Action::Scale { from, to, .. } if to < from => {
            (Reason::RemovesPods, format!("lowers replicas from {from} to {to}"))
        }
        Action::Scale {
            from,
            to,
            note: Some(desired),
        } => {
            let text = format!(
                "raises replicas from {from} to {to} until there is a quorum that can remove members; then {desired} stay"
            );
            (Reason::RegainsQuorum, text)
        }
        Action::Scale { from, to, .. } => (Reason::AddsPods, format!("raises replicas from {from} to {to}")),
        Action::Task(_) => (Reason::RunsTask, "takes a step of a restore or recovery".to_owned()),
        Action::Disarm(member) => {
            let text = format!("lets {} take a copy of the leader's data", label(*member));
            (Reason::Repairs, text)
        }
    }
}

fn degraded(problems: &[Problem]) -> Verdict {
    match problems.first() {
        Some(first) => (true, first.reason, summary(problems)),
        None => (false, Reason::AllServe, "all members serve".to_owned()),
    }
}

/// The first risk gives the reason, and the message has all.
fn at_risk(world: &World) -> Verdict {
    let risks = Vec::from_iter([unknown(world), even(world), shared_node(world)].into_iter().flatten());
    match risks.first() {
        Some(first) => (true, first.reason, summary(&risks)),
        None => (
            false,
            Reason::NoKnownRisk,
            "the number and the placement of the members are sound".to_owned(),
        ),
    }
}

fn even(world: &World) -> Option<Problem> {
    let desired = world.desired();
    (desired > 0 && desired.is_multiple_of(2)).then(|| Problem {
        reason: Reason::EvenNumber,
        text: format!(
            "{desired} members survive the loss of no more members than {0} do: scale to {0} or {1}",
            desired - 1,
            desired + 1
        ),
    })
}

fn unknown(world: &World) -> Option<Problem> {
    let foreign = world.members().iter().filter(|member| member.ordinal.is_none());
    let foreign = Vec::from_iter(foreign.map(|member| format!("{} {}", member.id, member.label)));
    (!foreign.is_empty()).then(|| Problem {
        reason: Reason::UnknownMembers,
        text: format!(
            "these members belong to no pod of this StatefulSet: {}. The controller leaves them alone, and they count \
             for the quorum. Remove them with 'etcdctl member remove ID' if they are not yours",
            foreign.join(", ")
        ),
    })
}

fn shared_node(world: &World) -> Option<Problem> {
    moves::crowded_node(world).map(|(node, pods)| Problem {
        reason: Reason::QuorumOnOneNode,
        text: format!(
            "{} share Node {node}, so its loss costs the quorum. Make room on another Node",
            world.pod_names(&pods)
        ),
    })
}
