//! Makes the facts of a round from what Kubernetes and the members have said. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{ContainerStatus, PersistentVolumeClaim, Pod as PodObject};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::ResourceExt as _;
use quorate_types::{ClusterId, MemberId};

use super::scene::Scene;
use super::voices::Voices;
use super::volumes::Lost;
use crate::members::{Listing, Report};
use crate::objects::{names, variables};
use crate::ownership;
use crate::world::{
    Claim, History, LastEntry, Node, Notes, Ordinal, Owner, Phase, Pod, Serving, Slot, Table, Uid, Word, World,
};

/// How many members may be repaired in an hour if nothing else is said.
const REPAIRS_MAX: u32 = 3;

/// What a `QuorateCluster` says of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Wishes {
    pub replicas: u32,
    pub is_paused: bool,
    pub repairs_max: u32,
    /// See [`World::deletes_below`].
    pub deletes_below: u32,
}

pub fn world(scene: &Scene, wishes: Option<Wishes>, voices: &Voices, lost: &Lost, now: Timestamp) -> World {
    let set = &scene.set;
    let spec = set.spec.as_ref();
    let replicas = spec.and_then(|spec| spec.replicas).unwrap_or(1).unsigned_abs();
    let annotation = |key: &str| set.annotations().get(key).map(String::as_str);
    let strategy = spec.and_then(|spec| spec.update_strategy.as_ref());
    let table = table(scene, voices);
    World {
        name: scene.layout.name().clone(),
        owner: match wishes {
            Some(wishes) => Owner::Controller {
                wanted: wishes.replicas,
            },
            None => Owner::User {
                before_raise: annotation(names::WANTED_REPLICAS)
                    .and_then(|wanted| wanted.parse().ok())
                    .filter(|_| owns_replicas(scene)),
            },
        },
        replicas,
        founders: founders(scene),
        is_paused: wishes.map_or(annotation(names::PAUSED) == Some("true"), |wishes| wishes.is_paused),
        rolls_out: strategy.and_then(|strategy| strategy.type_.as_deref()) == Some("OnDelete"),
        min_available: min_available(scene, wishes.is_some()),
        repairs_max: wishes.map_or(REPAIRS_MAX, |wishes| wishes.repairs_max),
        deletes_below: wishes.map_or(0, |wishes| wishes.deletes_below),
        history: history(scene, voices),
        notes: Notes {
            cluster: bound_to(scene),
            repairs: repairs(annotation(names::REPAIRS), now).into_keys().collect(),
        },
        slots: slots(scene, replicas, voices, lost, &table),
        table,
        alarms: voices.alarms.iter().copied().collect(),
    }
}

/// The uid is part of it, because members of earlier releases report no lineage.
fn history(scene: &Scene, voices: &Voices) -> Option<History> {
    let (speaker, listing) = voices.confirmed.as_ref()?;
    let lineage = voices.reports.get(speaker)?.lineage.as_deref().unwrap_or("unknown");
    Some(History(
        format!("{}/{}/{lineage}", scene.set.uid()?, listing.cluster).into(),
    ))
}

/// Annotation of the StatefulSet. It has one, or the controller would not look after it; a text that is no number counts
/// as one founder, which founds nothing that others have not agreed to.
pub fn founders(scene: &Scene) -> u32 {
    let text = scene.set.annotations().get(names::FOUNDERS);
    text.and_then(|text| text.parse().ok()).unwrap_or(1).max(1)
}

/// Whether the controller was the last to set `spec.replicas`. Each change by another client takes the field from it.
fn owns_replicas(scene: &Scene) -> bool {
    let mut managers = scene.set.managed_fields().iter();
    managers.any(|entry| {
        let fields = entry.fields_v1.as_ref().map(|fields| &fields.0);
        entry.manager.as_deref() == Some(names::MANAGER)
            && fields.is_some_and(|fields| fields["f:spec"].get("f:replicas").is_some())
    })
}

fn min_available(scene: &Scene, is_owned: bool) -> Option<u32> {
    let Some(budget) = &scene.budget else {
        // The chart makes one, unless its user wants none.
        return is_owned.then_some(0);
    };
    if !ownership::is_part_of(budget, scene.layout.name()) {
        return None;
    }
    match budget.spec.as_ref()?.min_available.as_ref() {
        Some(IntOrString::Int(number)) => u32::try_from(*number).ok(),
        _ => Some(0),
    }
}

/// The cluster to which pods without data are bound.
fn bound_to(scene: &Scene) -> Option<ClusterId> {
    variables::bound_to(scene.binding.as_ref()?)
}

/// A hexadecimal id.
fn id(text: &str) -> Option<u64> {
    u64::from_str_radix(text, 16).ok()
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

fn slots(scene: &Scene, replicas: u32, voices: &Voices, lost: &Lost, table: &Table) -> BTreeMap<Ordinal, Slot> {
    let listed = |ordinal: Ordinal| match table {
        Table::Confirmed { members, .. } => members.iter().find(|member| member.ordinal == Some(ordinal)),
        Table::Unconfirmed(_) | Table::Split(_) | Table::Unknown => None,
    };
    let mut slots: BTreeMap<Ordinal, Slot> = BTreeMap::new();
    for claim in &scene.claims {
        if let Some(ordinal) = scene.layout.ordinal("data-", &claim.name_any()) {
            slots.entry(ordinal).or_default().claim = Some(self::claim(scene, claim, lost));
        }
    }
    for (ordinal, object) in pods(scene) {
        let slot = slots.entry(ordinal).or_default();
        let member = listed(ordinal).map(|member| member.id);
        let report = voices.reports.get(&ordinal);
        slot.word = match report.map(|report| word(report, member)) {
            Some(Word::Starts | Word::Serves(_)) if voices.has_other_history(ordinal) => Word::OtherHistory,
            word => word.unwrap_or_default(),
        };
        let last_entry = report.and_then(|report| report.last_term.zip(report.last_index));
        slot.last_entry = last_entry.map(|(term, index)| LastEntry { term, index });
        let is_ready = match report {
            // A member that answers is on a Node that works, whatever Kubernetes thinks of it.
            Some(_) => Some(true),
            None if lost.knows_nodes => Some(!lost.unready_nodes.contains(node_of(object).unwrap_or_default())),
            None => None,
        };
        slot.pod = Some(pod(scene, object, is_ready));
    }
    for ordinal in (0..replicas).map(Ordinal) {
        slots.entry(ordinal).or_default();
    }
    slots
}

/// The pods with their ordinals.
pub fn pods(scene: &Scene) -> impl Iterator<Item = (Ordinal, &PodObject)> {
    let ordinal = |pod: &PodObject| scene.layout.ordinal("", &pod.name_any());
    scene.pods.iter().filter_map(move |pod| Some((ordinal(pod)?, pod)))
}

/// The addresses of those pods whose member may answer.
pub fn addresses(scene: &Scene) -> BTreeMap<Ordinal, IpAddr> {
    let running = pods(scene).filter(|(_, pod)| is_running(pod));
    let address = |pod: &PodObject| pod.status.as_ref()?.pod_ip.as_ref()?.parse().ok();
    running
        .filter_map(|(ordinal, pod)| Some((ordinal, address(pod)?)))
        .collect()
}

pub fn node_of(pod: &PodObject) -> Option<&str> {
    pod.spec.as_ref()?.node_name.as_deref()
}

fn uid(uid: Option<String>) -> Uid {
    Uid(uid.unwrap_or_default().into())
}

fn claim(scene: &Scene, claim: &PersistentVolumeClaim, lost: &Lost) -> Claim {
    Claim {
        uid: uid(claim.uid()),
        is_deleting: claim.metadata.deletion_timestamp.is_some(),
        is_lost: claim.uid().is_some_and(|uid| lost.claims.contains(&uid)),
        is_inherited: claim.creation_timestamp() < scene.set.creation_timestamp(),
        leaves: claim
            .annotations()
            .get(names::LEAVES)
            .map(|history| History(history.as_str().into())),
    }
}

fn pod(scene: &Scene, pod: &PodObject, is_node_ready: Option<bool>) -> Pod {
    let phase = match is_running(pod) {
        _ if pod.metadata.deletion_timestamp.is_some() => Phase::Terminating,
        true => Phase::Running,
        false => Phase::Pending,
    };
    Pod {
        uid: uid(pod.uid()),
        phase,
        is_current: is_current(scene, pod),
        node: node_of(pod).map(|name| Node {
            name: name.into(),
            is_ready: is_node_ready,
        }),
        trouble: trouble(pod),
        is_stuck: is_stuck(pod),
    }
}

fn is_stuck(pod: &PodObject) -> bool {
    let state = member_container(pod).and_then(|container| container.state.as_ref());
    let reason = state.and_then(|state| state.waiting.as_ref()?.reason.as_deref());
    let has_failed = reason.is_some_and(|reason| !matches!(reason, "ContainerCreating" | "PodInitializing"));
    let has_ended = state.is_some_and(|state| state.terminated.is_some());
    has_failed || has_ended || pod.status.as_ref().is_none_or(|status| status.pod_ip.is_none())
}

/// Whether the pod was made from the newest template. While Kubernetes has not looked at the newest template yet, nothing
/// tells, and the pod counts as current.
fn is_current(scene: &Scene, pod: &PodObject) -> bool {
    let Some(status) = &scene.set.status else { return true };
    let is_seen = status.observed_generation >= scene.set.metadata.generation;
    let own = pod.labels().get("controller-revision-hash");
    !is_seen || own.is_none() || own == status.update_revision.as_ref()
}

fn member_container(pod: &PodObject) -> Option<&ContainerStatus> {
    let mut containers = pod.status.as_ref()?.container_statuses.iter().flatten();
    containers.find(|container| container.name == names::APP)
}

fn is_running(pod: &PodObject) -> bool {
    let state = member_container(pod).and_then(|container| container.state.as_ref());
    state.is_some_and(|state| state.running.is_some())
}

/// Why the pod does not run, in the words of Kubernetes.
fn trouble(pod: &PodObject) -> Option<Arc<str>> {
    if is_running(pod) {
        return None;
    }
    let said = |reason: Option<&String>, message: Option<&String>| -> Option<Arc<str>> {
        let words: Vec<_> = reason.into_iter().chain(message).map(String::as_str).collect();
        (!words.is_empty()).then(|| words.join(": ").into())
    };
    let status = pod.status.as_ref()?;
    let state = member_container(pod).and_then(|container| container.state.as_ref());
    let waiting = state.and_then(|state| state.waiting.as_ref());
    let ended = state.and_then(|state| state.terminated.as_ref());
    let conditions = status.conditions.iter().flatten();
    let mut unscheduled = conditions.filter(|one| one.type_ == "PodScheduled" && one.status == "False");
    waiting
        .and_then(|waiting| said(waiting.reason.as_ref(), waiting.message.as_ref()))
        .or_else(|| ended.and_then(|ended| said(ended.reason.as_ref(), ended.message.as_ref())))
        .or_else(|| {
            unscheduled
                .next()
                .and_then(|one| said(one.reason.as_ref(), one.message.as_ref()))
        })
        .or_else(|| said(status.reason.as_ref(), status.message.as_ref()))
}

pub fn serves(report: &Report) -> bool {
    report.state == "serves"
}

/// `listed` is the member that a quorum lists for the pod. A report about lost or damaged data can be older than the table,
/// and then it is about the member before this one. It must not end the new one.
fn word(report: &Report, listed: Option<MemberId>) -> Word {
    let member = report.member_id.as_deref().and_then(id).map(MemberId);
    match (report.state.as_str(), member) {
        ("starts", _) => Word::Starts,
        ("waits", _) => Word::Waits {
            lost_disk: report.lost_disk && listed.is_some() && member == listed,
        },
        ("damaged", _) if listed.is_some() && member != listed => Word::Starts,
        ("damaged", _) => Word::Damaged,
        ("serves", Some(member)) => Word::Serves(Serving {
            member,
            leader: report.leader.as_deref().and_then(id).map(MemberId),
            applied: report.applied_index,
            differs: report.differs,
        }),
        // A newer member may have states that this controller does not know. They prove nothing.
        _ => Word::Silence,
    }
}

fn table(scene: &Scene, voices: &Voices) -> Table {
    let members = |listing: &Listing| scene.layout.naming.members(listing.members.iter().cloned());
    match (&voices.confirmed, &voices.unconfirmed) {
        _ if !voices.split.is_empty() => Table::Split(voices.split.clone()),
        (Some((_, listing)), _) => Table::Confirmed {
            cluster: listing.cluster,
            members: members(listing),
        },
        (None, Some(listing)) => Table::Unconfirmed(members(listing)),
        (None, None) => Table::Unknown,
    }
}

/// The slots whose member does not answer. Only for them the controller asks about Nodes and volumes.
pub fn silent(scene: &Scene, voices: &Voices) -> BTreeSet<Ordinal> {
    let claimed = scene
        .claims
        .iter()
        .filter_map(|claim| scene.layout.ordinal("data-", &claim.name_any()));
    let all = claimed.chain(pods(scene).map(|(ordinal, _)| ordinal));
    all.filter(|ordinal| !voices.reports.contains_key(ordinal)).collect()
}

#[cfg(test)]
mod tests;
