//! Builds the facts of a round from the Kubernetes resources and the members' reports. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{ContainerState, PersistentVolumeClaim, Pod as PodObject};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::ResourceExt as _;
use quorate_types::{ClusterId, MemberId};

use super::lost_volumes::NodeFailures;
use super::member_status::MemberStatuses;
use super::resources::{Resources, node_of, number, pods};
use crate::facts::tasks::{Contents, Tasks};
use crate::facts::{
    Alarm, Claim, History, LastEntry, MemberState, Membership, Node, Ordinal, Owner, Phase, Pod, Records, Serving,
    Slot, Uid, World,
};
use crate::members::{MemberList, Report};
use crate::objects::binding::{data_id, hexadecimal as id};
use crate::objects::{config_maps, leader_priorities, names};
use crate::{claim_template, ownership, release};

/// How many members may be repaired in an hour by default.
const REPAIRS_MAX: u32 = 3;

/// The state that a `QuorateCluster` specifies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DesiredState {
    pub replicas: u32,
    pub is_paused: bool,
    pub repairs_max: u32,
    /// See [`World::deletes_below`].
    pub deletes_below: u32,
}

/// Without the free Nodes, and without the tasks, which [`super::tasks::TaskObjects::facts`] gives.
pub fn world(
    resources: &Resources,
    desired: Option<DesiredState>,
    statuses: &MemberStatuses,
    node_failures: &NodeFailures,
    now: Timestamp,
) -> World {
    let set = &resources.set;
    let spec = set.spec.as_ref();
    let replicas = spec.and_then(|spec| spec.replicas).unwrap_or(1).unsigned_abs();
    let annotation = |key: &str| set.annotations().get(key).map(String::as_str);
    let strategy = spec.and_then(|spec| spec.update_strategy.as_ref());
    let table = table(resources, statuses);
    let full = statuses.reports.values().filter(|report| report.is_full);
    let full = full.filter_map(|report| Some(Alarm::Full(MemberId(id(report.member_id.as_deref()?)?))));
    World {
        name: resources.layout.name().clone(),
        owner: match desired {
            Some(desired) => Owner::Controller {
                desired: desired.replicas,
            },
            None => Owner::User {
                before_raise: number::<u32>(set, names::WANTED_REPLICAS)
                    .filter(|_| release::controller_owns(set, "f:replicas")),
            },
        },
        replicas,
        founders: founders(resources),
        is_paused: desired.map_or(annotation(names::PAUSED) == Some("true"), |desired| desired.is_paused),
        rolls_out: strategy.and_then(|strategy| strategy.type_.as_deref()) == Some("OnDelete"),
        min_available: min_available(resources, desired.is_some()),
        repairs_max: desired.map_or(REPAIRS_MAX, |desired| desired.repairs_max),
        deletes_below: desired.map_or(0, |desired| desired.deletes_below),
        history: history(resources, statuses),
        records: Records {
            cluster: resources.binding.as_ref().and_then(config_maps::bound_to),
            repairs: repairs(annotation(names::REPAIRS), now).into_keys().collect(),
        },
        slots: slots(resources, replicas, statuses, node_failures, &table),
        table,
        alarms: statuses.alarms.iter().copied().chain(full).collect(),
        has_free_node: false,
        tasks: Tasks::default(),
    }
}

/// The uid is part of it, because a cluster that was founded before release 0.3 has no lineage.
fn history(resources: &Resources, statuses: &MemberStatuses) -> Option<History> {
    let (quorum_member, listing) = statuses.confirmed.as_ref()?;
    let lineage = statuses
        .reports
        .get(quorum_member)?
        .lineage
        .as_deref()
        .unwrap_or("unknown");
    // A change of the storage class creates the StatefulSet of a `QuorateCluster` again.
    let uid = super::resources::owner(&resources.set).or(resources.set.metadata.uid.as_deref())?;
    Some(History(format!("{uid}/{}/{lineage}", listing.cluster).into()))
}

/// Annotation of the StatefulSet. It has one, or the controller would not manage it; a text that is no number counts
/// as one founder, which founds nothing that others have not agreed to.
pub fn founders(resources: &Resources) -> u32 {
    number::<u32>(&resources.set, names::FOUNDERS).unwrap_or(1).max(1)
}

fn min_available(resources: &Resources, is_owned: bool) -> Option<u32> {
    let Some(budget) = &resources.budget else {
        // The chart creates one, unless its user wants none.
        return is_owned.then_some(0);
    };
    if !ownership::is_part_of(budget, resources.layout.name()) {
        return None;
    }
    match budget.spec.as_ref()?.min_available.as_ref() {
        Some(IntOrString::Int(number)) => u32::try_from(*number).ok(),
        _ => Some(0),
    }
}

/// The repairs of the last hour, from their annotation: `ID=TIME,ID=TIME`.
pub fn repairs(annotation: Option<&str>, now: Timestamp) -> BTreeMap<MemberId, Timestamp> {
    let entries = annotation.unwrap_or_default().split(',');
    let read = entries.filter_map(|entry| {
        let (member, at) = entry.split_once('=')?;
        Some((MemberId(id(member)?), at.parse::<Timestamp>().ok()?))
    });
    let is_recent = |at: Timestamp| now.duration_since(at) < SignedDuration::from_hours(1);
    read.filter(|(_, at)| is_recent(*at)).collect()
}

fn slots(
    resources: &Resources,
    replicas: u32,
    statuses: &MemberStatuses,
    node_failures: &NodeFailures,
    table: &Membership,
) -> BTreeMap<Ordinal, Slot> {
    let listed = |ordinal: Ordinal| match table {
        Membership::Confirmed { members, .. } => members.iter().find(|member| member.ordinal == Some(ordinal)),
        _ => None,
    };
    let mut slots: BTreeMap<Ordinal, Slot> = BTreeMap::new();
    for claim in &resources.claims {
        if let Some(ordinal) = resources.layout.claim_ordinal(claim) {
            slots.entry(ordinal).or_default().claim = Some(self::claim(resources, claim, node_failures));
        }
    }
    for (ordinal, object) in pods(resources) {
        let slot = slots.entry(ordinal).or_default();
        let member = listed(ordinal).map(|member| member.id);
        let report = statuses.reports.get(&ordinal);
        slot.member_state = match report.map(|report| member_state(report, member)) {
            Some(MemberState::Starting | MemberState::Serving(_)) if statuses.has_other_history(ordinal) => {
                MemberState::OtherHistory
            }
            member_state => member_state.unwrap_or_default(),
        };
        let last_entry = report.and_then(|report| report.last_term.zip(report.last_index));
        slot.last_entry = last_entry.map(|(term, index)| LastEntry { term, index });
        slot.contents = report.map(contents).unwrap_or_default();
        slot.may_be_copy = report.is_some_and(|report| report.may_be_copy);
        let is_ready = match report {
            // A member that responds is on a Node that works, whatever Kubernetes thinks of it.
            Some(_) => Some(true),
            None if node_failures.knows_nodes => Some(
                !node_failures
                    .unready_nodes
                    .contains(node_of(object).unwrap_or_default()),
            ),
            None => None,
        };
        slot.pod = Some(pod(resources, object, is_ready));
    }
    for ordinal in (0..replicas).map(Ordinal) {
        slots.entry(ordinal).or_default();
    }
    slots
}

fn contents(report: &Report) -> Contents {
    let cluster = report.cluster_id.as_deref();
    match report.state.as_str() {
        "waits" => Contents::Empty {
            expects: cluster.and_then(id).map(ClusterId),
        },
        state if state == "damaged" || report.last_index.is_some() => Contents::Data {
            id: data_id(cluster, report.lineage.as_deref()),
            // The last revisions may not be on a disk that hangs.
            revision: report.revision.filter(|_| !report.disk_hangs),
        },
        _ => Contents::Unknown,
    }
}

/// The addresses of those pods whose member may respond.
pub fn addresses(resources: &Resources) -> BTreeMap<Ordinal, IpAddr> {
    // The timeouts of members that a switch has stopped would make its outage longer.
    let is_stopped = |pod: &PodObject| resources.is_switching() && pod.metadata.deletion_timestamp.is_some();
    let running = pods(resources).filter(|(_, pod)| is_running(pod) && !is_stopped(pod));
    let address = |pod: &PodObject| pod.status.as_ref()?.pod_ip.as_ref()?.parse().ok();
    running
        .filter_map(|(ordinal, pod)| Some((ordinal, address(pod)?)))
        .collect()
}

fn uid(uid: Option<String>) -> Uid {
    Uid(uid.unwrap_or_default().into())
}

fn claim(resources: &Resources, claim: &PersistentVolumeClaim, node_failures: &NodeFailures) -> Claim {
    Claim {
        uid: uid(claim.uid()),
        is_deleting: claim.metadata.deletion_timestamp.is_some(),
        is_lost: claim.uid().is_some_and(|uid| node_failures.claims.contains(&uid)),
        is_inherited: claim.creation_timestamp() < resources.set.creation_timestamp(),
        must_move: claim
            .annotations()
            .get(names::MOVE)
            .is_some_and(|value| value == "true")
            || claim_template::has_old_class(&resources.set, claim),
        leaves: claim
            .annotations()
            .get(names::LEAVES)
            .map(|history| History(history.as_str().into())),
    }
}

fn pod(resources: &Resources, pod: &PodObject, is_node_ready: Option<bool>) -> Pod {
    let phase = match is_running(pod) {
        _ if pod.metadata.deletion_timestamp.is_some() => Phase::Terminating,
        true => Phase::Running,
        false => Phase::Pending,
    };
    Pod {
        uid: uid(pod.uid()),
        phase,
        is_current: is_current(resources, pod),
        node: node_of(pod).map(|name| Node {
            name: name.into(),
            is_ready: is_node_ready,
        }),
        problem: problem(pod),
        is_stuck: is_stuck(pod),
        has_crashed: has_crashed(pod),
        unready_sidecar: unready_sidecar(pod),
        leader_priority: leader_priorities::of_pod(pod),
    }
}

/// An init container that has ended well counts as ready, so only native sidecars are left of those.
fn unready_sidecar(pod: &PodObject) -> Option<Arc<str>> {
    let status = pod.status.as_ref()?;
    let mut containers = status
        .container_statuses
        .iter()
        .chain(&status.init_container_statuses)
        .flatten();
    let found = containers.find(|container| container.name != names::APP && !container.ready)?;
    Some(found.name.as_str().into())
}

fn has_crashed(pod: &PodObject) -> bool {
    container_state(pod).is_some_and(|state| {
        let reason = state.waiting.as_ref().and_then(|waiting| waiting.reason.as_deref());
        state.terminated.is_some() || reason == Some("CrashLoopBackOff")
    })
}

fn is_stuck(pod: &PodObject) -> bool {
    let state = container_state(pod);
    let reason = state.and_then(|state| state.waiting.as_ref()?.reason.as_deref());
    let has_failed = reason.is_some_and(|reason| !matches!(reason, "ContainerCreating" | "PodInitializing"));
    let has_ended = state.is_some_and(|state| state.terminated.is_some());
    has_failed || has_ended || pod.status.as_ref().is_none_or(|status| status.pod_ip.is_none())
}

/// Whether the pod was created from the newest template. While Kubernetes has not looked at the newest template yet,
/// nothing tells, and the pod counts as current.
fn is_current(resources: &Resources, pod: &PodObject) -> bool {
    let Some(status) = &resources.set.status else {
        return true;
    };
    let is_seen = status.observed_generation >= resources.set.metadata.generation;
    let own = pod.labels().get("controller-revision-hash");
    // A rolling update would create a pod below its partition from the old template again.
    let strategy = resources
        .set
        .spec
        .as_ref()
        .and_then(|spec| spec.update_strategy.as_ref());
    let rolling = strategy.filter(|strategy| strategy.type_.as_deref() == Some("RollingUpdate"));
    let is_held = rolling.is_some_and(|strategy| {
        let update = strategy.rolling_update.as_ref();
        update.is_none_or(|update| update.partition.unwrap_or(0) != 0)
    });
    !is_seen || is_held || own.is_none() || own == status.update_revision.as_ref()
}

fn container_state(pod: &PodObject) -> Option<&ContainerState> {
    let mut containers = pod.status.as_ref()?.container_statuses.iter().flatten();
    let member = containers.find(|container| container.name == names::APP)?;
    member.state.as_ref()
}

fn is_running(pod: &PodObject) -> bool {
    container_state(pod).is_some_and(|state| state.running.is_some())
}

/// Why the pod does not run, in the words of Kubernetes.
fn problem(pod: &PodObject) -> Option<Arc<str>> {
    if is_running(pod) {
        return None;
    }
    let describe = |reason: Option<&String>, message: Option<&String>| -> Option<Arc<str>> {
        let words: Vec<_> = reason.into_iter().chain(message).map(String::as_str).collect();
        (!words.is_empty()).then(|| words.join(": ").into())
    };
    let status = pod.status.as_ref()?;
    let state = container_state(pod);
    let waiting = state.and_then(|state| state.waiting.as_ref());
    let ended = state.and_then(|state| state.terminated.as_ref());
    let conditions = status.conditions.iter().flatten();
    let mut unscheduled = conditions.filter(|one| one.type_ == "PodScheduled" && one.status == "False");
    waiting
        .and_then(|waiting| describe(waiting.reason.as_ref(), waiting.message.as_ref()))
        .or_else(|| ended.and_then(|ended| describe(ended.reason.as_ref(), ended.message.as_ref())))
        .or_else(|| {
            unscheduled
                .next()
                .and_then(|one| describe(one.reason.as_ref(), one.message.as_ref()))
        })
        .or_else(|| describe(status.reason.as_ref(), status.message.as_ref()))
}

/// `listed` is the member that a quorum lists for the pod. A report about lost or corrupt data can be older than the
/// table, and then it is about the member before this one. It must not end the new one.
fn member_state(report: &Report, listed: Option<MemberId>) -> MemberState {
    let member = report.member_id.as_deref().and_then(id).map(MemberId);
    match (report.state.as_str(), member) {
        ("starts", _) => MemberState::Starting,
        ("waits", _) => MemberState::Waiting {
            lost_disk: report.lost_disk && listed.is_some() && member == listed,
        },
        ("damaged", _) if listed.is_some() && member != listed => MemberState::Starting,
        ("damaged", _) => MemberState::Corrupt,
        ("serves", Some(member)) => MemberState::Serving(Serving {
            member,
            leader: report.leader.as_deref().and_then(id).map(MemberId),
            applied: report.applied_index,
            differs: report.differs,
            disk_hangs: report.disk_hangs,
        }),
        // A newer member may have states that this controller does not know. They prove nothing.
        _ => MemberState::Unresponsive,
    }
}

fn table(resources: &Resources, statuses: &MemberStatuses) -> Membership {
    let members = |listing: &MemberList| resources.layout.naming.members(listing.members.iter().cloned());
    match (&statuses.confirmed, &statuses.unconfirmed) {
        _ if !statuses.split.is_empty() => Membership::Split(statuses.split.clone()),
        (Some((_, listing)), _) => Membership::Confirmed {
            cluster: listing.cluster,
            members: members(listing),
        },
        (None, Some(listing)) => Membership::Unconfirmed(members(listing)),
        (None, None) => statuses
            .denial
            .as_deref()
            .map_or(Membership::Unknown, |error| Membership::Denied(error.into())),
    }
}

/// The slots whose member does not respond. The controller reads only their Nodes and volumes.
pub fn unresponsive(resources: &Resources, statuses: &MemberStatuses) -> BTreeSet<Ordinal> {
    let claimed = resources
        .claims
        .iter()
        .filter_map(|claim| resources.layout.claim_ordinal(claim));
    let all = claimed.chain(pods(resources).map(|(ordinal, _)| ordinal));
    all.filter(|ordinal| !statuses.reports.contains_key(ordinal)).collect()
}

#[cfg(test)]
mod tests;
