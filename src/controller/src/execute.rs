//! Carries out one action. Each write has the preconditions of the facts that it was decided from, so an old fact makes
//! it fail, and harms nothing. The next round sees whether a write has happened whose response was lost.
//!
//! * [`tasks`] — the steps of restores and recoveries; [`workload`] — Jobs, CronJobs and Deployments;
//! * [`status`] — the status of a task, backup or user.

pub mod status;
pub mod tasks;
pub mod workload;

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Pod};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;
use quorate_types::{ClusterId, MemberId};
use serde_json::json;

use crate::bootstrap_guard;
use crate::facts::{History, Ordinal, Uid, World};
use crate::kubernetes::{self, Namespace};
use crate::members::{self, Member};
use crate::objects::{config_maps, disruption_budget, names};
use crate::observe::assemble;
use crate::observe::tasks::TaskObjects;
use crate::observe::{MemberClients, MemberStatuses, Resources};
use crate::ownership::{self, NameConflict};
use crate::plan::{Action, TaskAction};

/// Why an action was not carried out, or may not have been.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Kubernetes(#[from] kubernetes::Error),
    #[error(transparent)]
    NameTaken(#[from] NameConflict),
    /// Members refuse changes for some seconds after each change, and while a learner catches up. That is normal.
    #[error("{operation}: {reason}")]
    Member { operation: &'static str, reason: String },
}

/// Executes actions with the clients and the observations of one round.
pub struct Executor<'a> {
    pub namespace: &'a Namespace,
    pub resources: &'a Resources,
    pub tasks: &'a TaskObjects,
    pub world: &'a World,
    pub clients: &'a MemberClients,
    pub statuses: &'a MemberStatuses,
}

impl Executor<'_> {
    pub async fn execute(&self, action: &Action) -> Result<(), Error> {
        match action {
            Action::Bind(cluster) => self.bind(*cluster).await?,
            Action::RecordRepair(member) => self.record_repair(*member).await?,
            Action::SetMinAvailable(number) => self.set_min_available(*number).await?,
            Action::AddLearner(ordinal) => {
                let url = self.resources.layout.peer_url(*ordinal);
                member_result("add a member", self.quorum_member()?.add_learner(url).await)?;
            }
            Action::Promote(member) => member_result("promote a member", self.quorum_member()?.promote(*member).await)?,
            Action::Remove(member) => member_result("remove a member", self.quorum_member()?.remove(*member).await)?,
            Action::MoveLeader { from, to } => {
                let leader = self.find_member(*from).ok_or_else(|| Error::Member {
                    operation: "move leadership",
                    reason: format!("the leader {from} has no pod"),
                })?;
                member_result("move leadership", leader.move_leader(*to).await)?;
            }
            Action::Disarm(member) => member_result("disarm an alarm", self.quorum_member()?.disarm(*member).await)?,
            Action::DeletePod { ordinal, uid: Uid(uid) } => {
                let name = self.resources.layout.pod_name(*ordinal);
                self.namespace.delete::<Pod>(&name, uid, None).await?;
            }
            Action::DeleteClaim { ordinal, uid: Uid(uid) } => {
                let name = self.resources.layout.claim_name(*ordinal);
                self.namespace.delete::<PersistentVolumeClaim>(&name, uid, None).await?;
            }
            Action::MarkClaim { ordinal, uid, leaves } => self.mark_claim(*ordinal, uid, leaves.as_ref()).await?,
            Action::DiscardClaim { ordinal, uid } => self.discard_claim(*ordinal, uid).await?,
            Action::Task(action) => self.execute_task(action).await?,
            Action::Scale { from, to, note } => self.scale(*from, *to, *note).await?,
        }
        Ok(())
    }

    /// The member that has passed on the confirmed table.
    fn quorum_member(&self) -> Result<Arc<dyn Member>, Error> {
        let ordinal = self.statuses.confirmed.as_ref().map(|(ordinal, _)| *ordinal);
        ordinal
            .and_then(|ordinal| self.clients.member(ordinal))
            .ok_or_else(|| Error::Member {
                operation: "change the members",
                reason: "no member speaks for a quorum".to_owned(),
            })
    }

    fn find_member(&self, member: MemberId) -> Option<Arc<dyn Member>> {
        let found = self.world.members().iter().find(|found| found.id == member)?;
        self.clients.member(found.ordinal?)
    }

    async fn bind(&self, cluster: ClusterId) -> Result<(), Error> {
        let Resources {
            layout,
            binding,
            claims,
            ..
        } = self.resources;
        let meta = ObjectMeta {
            owner_references: Some(bootstrap_guard::owners(self.resources.owner_reference(), claims)),
            resource_version: binding.as_ref().and_then(|map| map.resource_version()),
            ..meta(self.resources, names::binding_map(layout.name()))
        };
        let map: ConfigMap = config_maps::binding(layout, cluster, meta);
        match binding {
            None => self.namespace.create(&map).await?,
            Some(found) if ownership::is_managed(found, layout.name()) => self.namespace.apply(&map).await?,
            Some(found) => return Err(NameConflict::by(found).into()),
        };
        Ok(())
    }

    async fn mark_claim(&self, ordinal: Ordinal, uid: &Uid, leaves: Option<&History>) -> Result<(), kubernetes::Error> {
        let name = self.resources.layout.claim_name(ordinal);
        let annotations = json!({ names::LEAVES: leaves.map(|history| &*history.0) });
        let patch = json!({ "metadata": { "uid": &*uid.0, "annotations": annotations } });
        self.namespace
            .merge::<PersistentVolumeClaim>(&name, &patch)
            .await
            .map(drop)
    }

    async fn discard_claim(&self, ordinal: Ordinal, uid: &Uid) -> Result<(), kubernetes::Error> {
        let name = self.resources.layout.claim_name(ordinal);
        let claim = self.resources.claims.iter().find(|claim| claim.name_any() == name);
        let version = claim.and_then(|claim| claim.resource_version());
        self.namespace
            .delete::<PersistentVolumeClaim>(&name, &uid.0, version)
            .await
    }

    async fn record_repair(&self, member: MemberId) -> Result<(), kubernetes::Error> {
        let now = Timestamp::now();
        let before = self.resources.set.annotations().get(names::REPAIRS);
        let mut repairs: BTreeMap<_, _> = assemble::repairs(before.map(String::as_str), now);
        repairs.entry(member).or_insert(now);
        let entries: Vec<_> = repairs.iter().map(|(member, at)| format!("{member}={at:.0}")).collect();
        let patch = json!({ "metadata": { "annotations": { names::REPAIRS: entries.join(",") } } });
        self.change_set(patch).await
    }

    async fn set_min_available(&self, number: u32) -> Result<(), kubernetes::Error> {
        let Some(budget) = &self.resources.budget else {
            let name = self.resources.layout.name().to_string();
            let budget = disruption_budget::budget(&name, meta(self.resources, name.clone()), number);
            return self.namespace.create(&budget).await.map(drop);
        };
        let patch = json!({
            "metadata": { "resourceVersion": budget.resource_version() },
            "spec": { "minAvailable": number },
        });
        let name = budget.name_any();
        self.namespace
            .merge::<PodDisruptionBudget>(&name, &patch)
            .await
            .map(drop)
    }

    async fn scale(&self, from: u32, to: u32, note: Option<u32>) -> Result<(), kubernetes::Error> {
        debug_assert_eq!(
            from, self.world.replicas,
            "the version of the object stands for this number"
        );
        // `null` removes the annotation.
        let note = note.map(|desired| desired.to_string());
        let patch = json!({
            "metadata": { "annotations": { names::WANTED_REPLICAS: note } },
            "spec": { "replicas": to },
        });
        self.change_set(patch).await
    }

    /// Fails if the StatefulSet has changed since it was read.
    async fn change_set(&self, mut patch: serde_json::Value) -> Result<(), kubernetes::Error> {
        let set = &self.resources.set;
        patch["metadata"]["resourceVersion"] = set.resource_version().into();
        patch["metadata"]["uid"] = set.uid().into();
        self.namespace
            .merge::<StatefulSet>(&set.name_any(), &patch)
            .await
            .map(drop)
    }
}

/// Metadata of an object that is deleted together with the StatefulSet, or with the `QuorateCluster` that owns both.
pub fn meta(resources: &Resources, name: String) -> ObjectMeta {
    ObjectMeta {
        name: Some(name),
        namespace: resources.set.namespace(),
        labels: Some(names::with_labels(
            &resources.layout.common_labels,
            names::labels(resources.layout.name()),
        )),
        owner_references: resources.owner_reference().map(|owner| vec![owner]),
        ..ObjectMeta::default()
    }
}

fn member_result(operation: &'static str, result: Result<(), members::Error>) -> Result<(), Error> {
    result.map_err(|error| Error::Member {
        operation,
        reason: error.to_string(),
    })
}

/// For logs and metrics.
pub fn name(action: &Action) -> &'static str {
    match action {
        Action::Bind(_) => "bind",
        Action::RecordRepair(_) => "note-repair",
        Action::SetMinAvailable(_) => "set-budget",
        Action::AddLearner(_) => "add-member",
        Action::Promote(_) => "promote",
        Action::Remove(_) => "remove-member",
        Action::MoveLeader { .. } => "move-leader",
        Action::DeletePod { .. } => "replace-pod",
        Action::DeleteClaim { .. } => "replace-volume",
        Action::MarkClaim { .. } => "mark-volume",
        Action::DiscardClaim { .. } => "delete-volume",
        Action::Scale { .. } => "scale",
        Action::Disarm(_) => "disarm",
        Action::Task(TaskAction::RecordConsent { .. }) => "record-consent",
        Action::Task(TaskAction::StartJob { .. }) => "start-job",
        Action::Task(TaskAction::DeleteJob(_)) => "delete-job",
        Action::Task(TaskAction::Rebind { .. }) => "rebind",
        Action::Task(TaskAction::RestartPods(_)) => "restart-pods",
    }
}

/// The pod that an action is about.
pub fn subject(action: &Action, world: &World) -> Option<Ordinal> {
    let find_member = |member: &MemberId| world.members().iter().find(|found| found.id == *member)?.ordinal;
    match action {
        Action::AddLearner(ordinal)
        | Action::DeletePod { ordinal, .. }
        | Action::DeleteClaim { ordinal, .. }
        | Action::MarkClaim { ordinal, .. }
        | Action::DiscardClaim { ordinal, .. } => Some(*ordinal),
        Action::RecordRepair(member) | Action::Promote(member) | Action::Remove(member) | Action::Disarm(member) => {
            find_member(member)
        }
        Action::MoveLeader { to, .. } => find_member(to),
        Action::Bind(_) | Action::SetMinAvailable(_) | Action::Scale { .. } | Action::Task(_) => None,
    }
}
