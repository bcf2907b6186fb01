//! Describes the problems of members, and their remedies.

use super::cluster::{Cluster, DataFault, State};
use super::outage::has_no_data;
use super::{moves, repair};
use crate::facts::{Alarm, Member, MemberState, Ordinal, Phase, Slot, World};
use crate::reason::Reason;

/// One thing that is not as it should be.
pub(super) struct Problem {
    pub reason: Reason,
    pub text: String,
}

pub(super) fn summary(problems: &[Problem]) -> String {
    let texts: Vec<_> = problems.iter().map(|problem| problem.text.as_str()).collect();
    texts.join("; ")
}

pub(super) const MANUAL: &str = "in docs/runbook.md";

/// Said of a pod while no quorum has a copy of its data.
pub(super) const CLAIM_DELETED: &str = "has a claim that is being deleted, so it loses its data when its pod ends. To keep \
    them, run 'kubectl exec POD -- quoratectl snapshot save - >FILE', and restore that snapshot";

pub(super) fn access_denied(error: &str) -> String {
    format!(
        "the members have a leader, but the controller can't use their client port: {error}. Check the password or \
         certificate of root in the cluster's Secrets, and any network policy"
    )
}

pub(super) fn split_brain(world: &World, groups: &[Vec<Ordinal>]) -> String {
    let groups: Vec<_> = groups
        .iter()
        .map(|group| format!("({})", world.pod_names(group)))
        .collect();
    format!(
        "the pods {} are separate clusters, and each accepts writes. The controller changes nothing. Stop the clients, and \
         follow 'Two clusters under one name' {MANUAL}",
        groups.join(" and ")
    )
}

pub(super) fn problems(world: &World, state: &State<'_>) -> Vec<Problem> {
    let cluster = match state {
        State::Running(cluster) => Some(cluster),
        State::ScaledToZero => return Vec::new(),
        State::Split(groups) => {
            let text = split_brain(world, groups);
            return vec![Problem {
                reason: Reason::SplitBrain,
                text,
            }];
        }
        State::Denied(error) => {
            let text = access_denied(error);
            return vec![Problem {
                reason: Reason::AccessDenied,
                text,
            }];
        }
        State::NoQuorum | State::OtherCluster { .. } => None,
    };
    let full = world.alarms.iter().filter_map(|alarm| match alarm {
        Alarm::NoSpace(member) => Some(Problem {
            reason: Reason::NoSpace,
            text: format!(
                "member {member} has reached its quota, so the cluster accepts no more data: raise the quota, or \
                 delete keys and compact. The members disarm the alarm when a tenth is free; \
                 'etcdctl alarm disarm' does so at once"
            ),
        }),
        Alarm::Full(member) if !world.alarms.contains(&Alarm::NoSpace(*member)) => Some(Problem {
            reason: Reason::NoSpace,
            text: format!(
                "member {member} refuses writes, because its data fill its volume or a quota: raise storage.size, the \
                 quota or the memory limit, or delete keys"
            ),
        }),
        Alarm::Full(_) | Alarm::Corrupt(_) => None,
    });
    let crowd = cluster.and_then(moves::needless_crowd).map(|text| Problem {
        reason: Reason::QuorumOnOneNode,
        text,
    });
    let ordinals = (0..world.desired()).map(Ordinal);
    let empty = Slot::default();
    let slots = ordinals.filter_map(|ordinal| {
        let slot = world.slots.get(&ordinal).unwrap_or(&empty);
        let (reason, text) = problem(cluster, ordinal, slot)?;
        let text = format!("{} {text}", world.pod_name(ordinal));
        Some(Problem { reason, text })
    });
    slots.chain(full).chain(crowd).collect()
}

/// The problem of one desired member.
fn problem(cluster: Option<&Cluster<'_>>, ordinal: Ordinal, slot: &Slot) -> Option<(Reason, String)> {
    let member = cluster.and_then(|cluster| Some((cluster, cluster.at(ordinal)?)));
    if let Some((cluster, member)) = member
        && let Some(data_fault) = cluster.data_fault(member)
    {
        return Some((Reason::Damaged, describe_fault(cluster, member, data_fault)));
    }
    if slot.claim.as_ref().is_some_and(|claim| claim.is_lost) && cluster.is_none() {
        let text = "has its volume on a Node that is gone or out of service. If that Node never comes back, delete the \
                    pod and its claim";
        return Some((Reason::VolumeLost, text.to_owned()));
    }
    let Some(pod) = &slot.pod else {
        return Some((Reason::NoPod, "has no pod yet".to_owned()));
    };
    if slot.is_claim_deleted() && cluster.is_none() && !has_no_data(slot) {
        return Some((Reason::ClaimDeleted, CLAIM_DELETED.to_owned()));
    }
    if let Some(node) = pod.unready_node() {
        let text = format!(
            "is on Node {0}, which is not ready. If that Node never comes back, let Kubernetes move the pod: 'kubectl \
             taint node {0} node.kubernetes.io/out-of-service=nodeshutdown:NoExecute'",
            node.name
        );
        return Some((Reason::NodeNotReady, text));
    }
    match (pod.phase, &slot.member_state) {
        (Phase::Pending, _) => {
            let why = pod.problem.as_deref().unwrap_or("Kubernetes has not started it yet");
            Some((Reason::PodNotRunning, format!("does not run: {why}")))
        }
        (Phase::Terminating, _) => Some((Reason::PodStops, "is being deleted".to_owned())),
        (Phase::Running, MemberState::Unresponsive) => {
            let text = "runs, but does not respond to the controller at its metrics port";
            Some((Reason::NoAnswer, text.to_owned()))
        }
        (Phase::Running, MemberState::Starting) => Some((Reason::Starts, "is starting".to_owned())),
        (Phase::Running, MemberState::Waiting { .. }) => {
            Some((Reason::WaitsToJoin, "waits until it can join the cluster".to_owned()))
        }
        (Phase::Running, MemberState::Corrupt) => {
            let text = "can't read its data, and is replaced when there is a quorum without it";
            Some((Reason::Damaged, text.to_owned()))
        }
        (Phase::Running, MemberState::OtherHistory) => {
            let text = "has data of another history than the quorum. Save a snapshot of it if you need them, then delete \
                        the pod and its claim";
            Some((Reason::OtherHistory, text.to_owned()))
        }
        (Phase::Running, MemberState::Serving(serving)) => match member {
            None if cluster.is_some() => {
                let text = "serves, but the quorum does not list it. If this lasts, its data are of another history: save \
                            a snapshot of it if you need them, then delete the pod and its claim";
                Some((Reason::NotAMember, text.to_owned()))
            }
            Some(_) if serving.disk_hangs => {
                let text = "can't sync its log, because its disk hangs. Look for errors of the volume on its Node";
                Some((Reason::CatchesUp, text.to_owned()))
            }
            Some((cluster, member)) if cluster.leader.is_some() && !cluster.votes(member) => Some((
                Reason::CatchesUp,
                "does not follow the leader. If this lasts, check the network between the members".to_owned(),
            )),
            Some((_, member)) if member.is_learner => {
                Some((Reason::CatchesUp, "is a learner that catches up".to_owned()))
            }
            Some((cluster, member)) if !cluster.is_steady(member) => {
                Some((Reason::CatchesUp, "has not caught up with the leader".to_owned()))
            }
            Some((cluster, member)) if cluster.is_claim_deleted(member) => {
                let text = "has a claim that is being deleted, so it loses its data when its pod ends. Once at least three \
                            members serve, delete the pod, and the controller replaces the member";
                Some((Reason::ClaimDeleted, text.to_owned()))
            }
            _ => pod.unready_sidecar.as_ref().map(|name| {
                let text = format!("gets no clients from the Service, because its container {name} is not ready");
                (Reason::PodNotRunning, text)
            }),
        },
    }
}

fn describe_fault(cluster: &Cluster<'_>, member: &Member, data_fault: DataFault) -> String {
    let what = match data_fault {
        DataFault::LostDisk => "has lost its data directory",
        DataFault::LostVolume => "has lost its volume, which was local to a Node that is out of service",
        DataFault::Unreadable => "can't read its data",
        DataFault::Differs => "has other data than the majority",
    };
    let world = cluster.world;
    let is_recorded = world.records.repairs.contains(&member.id);
    let is_safe = match data_fault {
        DataFault::Differs => cluster.may_restart(member, Cluster::votes),
        _ => cluster.may_remove(member),
    };
    let next = if !is_safe {
        "it is repaired once the other voters are a quorum without it".to_owned()
    } else if is_recorded || repair::has_budget(world) {
        "the controller repairs it".to_owned()
    } else if world.repairs_max == 0 {
        "repairs are disabled: set repair.enabled to true".to_owned()
    } else {
        format!(
            "the controller has repaired {} members within the last hour and goes on later. Look for a common cause, such \
             as a faulty disk",
            world.records.repairs.len()
        )
    };
    format!("{what}; {next}")
}
