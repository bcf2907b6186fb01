//! Writes the conditions where users look: in the status of a `QuorateCluster`, or in an annotation of the
//! chart's StatefulSet. Nothing is written if nothing has changed.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::jiff::Timestamp;
use kube::{Resource as _, ResourceExt as _};
use serde_json::json;
use tracing::warn;

use super::{Objects, Reconciler, RoundError};
use crate::conditions::{self, ClusterCondition, headline};
use crate::crd::{MemberStatus, QuorateCluster, Status};
use crate::execute::tasks::report_waiting;
use crate::facts::World;
use crate::kubernetes::Error;
use crate::members::Report;
use crate::objects::names;
use crate::observe::MemberStatuses;
use crate::observe::resources::{self, Resources};
use crate::observe::tasks::TaskObjects;
use crate::progress::Progress;
use crate::reason::Reason;
use crate::{apply, volumes};

impl Reconciler {
    /// Returns the objects as they are afterwards.
    pub(super) async fn write_status(
        &mut self,
        mut objects: Objects,
        world: &World,
        statuses: &MemberStatuses,
    ) -> Result<Objects, RoundError> {
        let cluster = [self.namespace.name.as_str(), &self.name];
        self.context.metrics.set_conditions(cluster, &self.conditions);
        let about = match objects.owner.take() {
            Some(owner) => {
                let status = self.status(&owner, &objects.resources, world, statuses);
                let owner = self.write_to_owner(owner, status).await?;
                objects.owner.insert(owner).object_ref(&())
            }
            None => {
                objects.resources.set = self.annotate(objects.resources.set).await?;
                objects.resources.set.object_ref(&())
            }
        };
        self.publish(&about).await;
        Ok(objects)
    }

    /// After a round that was not completed: keeps what the status says of the members.
    pub(super) async fn write_failure_status(&mut self) -> Result<(), Error> {
        let cluster = [self.namespace.name.as_str(), &self.name];
        self.context.metrics.set_conditions(cluster, &self.conditions);
        let about = match self.namespace.get::<QuorateCluster>(&self.name).await? {
            Some(owner) => {
                let status = Status {
                    reason: self.reason(),
                    conditions: self.status_conditions(&owner),
                    observed_generation: owner.metadata.generation,
                    ready_replicas: 0,
                    leader: None,
                    ..owner.status.clone().unwrap_or_default()
                };
                self.write_to_owner(owner, status).await?.object_ref(&())
            }
            None => match self.namespace.get::<StatefulSet>(&self.name).await? {
                Some(set) if resources::owner(&set).is_none() => self.annotate(set).await?.object_ref(&()),
                _ => return Ok(()),
            },
        };
        self.publish(&about).await;
        let tasks = TaskObjects::read(&self.namespace, &self.name).await?;
        // Otherwise a task would alternate between this status and that of the plan.
        if let Some(cause) = headline(&self.conditions).filter(|_| !self.has_planned) {
            let text = format!("waits for {}: {}", self.name, cause.message);
            report_waiting(
                &self.namespace,
                &tasks,
                &Progress::working(Reason::WaitsForCluster, text),
            )
            .await?;
        }
        Ok(())
    }

    fn reason(&self) -> String {
        headline(&self.conditions)
            .map(|condition| condition.reason.to_string())
            .unwrap_or_default()
    }

    fn status_conditions(&self, owner: &QuorateCluster) -> Vec<crate::crd::Condition> {
        let before = owner.status.as_ref().map(|status| status.conditions.as_slice());
        let generation = owner.metadata.generation;
        conditions::for_status(
            &self.conditions,
            before.unwrap_or_default(),
            generation,
            Timestamp::now(),
        )
    }

    fn status(
        &self,
        owner: &QuorateCluster,
        resources: &Resources,
        world: &World,
        statuses: &MemberStatuses,
    ) -> Status {
        let serving = statuses.reports.values().filter(|report| report.is_serving());
        let leaders = serving.clone().filter_map(|report| report.leader.as_ref());
        let is_leader = |report: &&Report| leaders.clone().any(|leader| Some(leader) == report.member_id.as_ref());
        let versions = serving.clone().filter_map(|report| report.version.clone());
        let selector = names::selector(&self.name)
            .into_iter()
            .map(|(key, value)| format!("{key}={value}"));
        let listing = statuses.confirmed.as_ref().map(|(_, listing)| listing);
        Status {
            observed_generation: owner.metadata.generation,
            replicas: i32::try_from(resources.pods.len()).unwrap_or(i32::MAX),
            ready_replicas: i32::try_from(serving.clone().filter(|report| !report.is_learner).count())
                .unwrap_or(i32::MAX),
            selector: selector.collect::<Vec<_>>().join(","),
            leader: serving.clone().find(is_leader).map(|report| report.name.clone()),
            version: versions.min_by_key(|version| numbers(version)),
            reason: self.reason(),
            cluster_id: listing.map(|listing| listing.cluster.to_string()),
            client_secret: Some(resources.layout.client_secret.clone()),
            endpoints: apply::endpoints(owner, &self.context.defaults.domain),
            bound_volumes: Some(volumes::bound(resources)),
            members: members(world, statuses),
            conditions: self.status_conditions(owner),
        }
    }

    async fn write_to_owner(&self, owner: QuorateCluster, status: Status) -> Result<QuorateCluster, Error> {
        if owner.status.as_ref() == Some(&status) {
            return Ok(owner);
        }
        let object = json!({
            "apiVersion": QuorateCluster::api_version(&()),
            "kind": QuorateCluster::kind(&()),
            "metadata": { "name": self.name, "uid": owner.uid() },
            "status": status,
        });
        self.namespace.apply_status(&self.name, &object).await
    }

    async fn annotate(&self, set: StatefulSet) -> Result<StatefulSet, Error> {
        let describe = |condition: &ClusterCondition| format!("{}: {}", condition.reason, condition.message);
        let text = headline(&self.conditions).map(|first| {
            // The annotation is the only status of a release, so it has the warnings too.
            let warnings = self.conditions.iter().filter(|other| !first.is_bad() && other.is_bad());
            let all: Vec<_> = std::iter::once(first).chain(warnings).map(describe).collect();
            all.join(". ")
        });
        if set.annotations().get(names::STATUS) == text.as_ref() {
            return Ok(set);
        }
        let patch = json!({ "metadata": { "uid": set.uid(), "annotations": { names::STATUS: text } } });
        self.namespace.merge(&self.name, &patch).await
    }

    async fn publish(&mut self, about: &ObjectReference) {
        if let Err(error) = self.events.publish(&self.conditions, about).await {
            warn!(namespace = %self.namespace.name, cluster = %self.name, %error, "could not send an event");
        }
    }
}

fn members(world: &World, statuses: &MemberStatuses) -> Vec<MemberStatus> {
    let state = |name: &str| {
        let report = statuses.reports.values().find(|report| report.name == name);
        let state = report.map_or("silent", |report| report.state.as_str());
        let mut letters = state.chars();
        let first = letters.next().map(|first| first.to_ascii_uppercase());
        first.into_iter().chain(letters).collect()
    };
    let member = |member: &crate::facts::Member| {
        let name = match member.ordinal {
            Some(ordinal) => world.pod_name(ordinal),
            None => member.label.to_string(),
        };
        MemberStatus {
            state: state(&name),
            name,
            id: member.id.to_string(),
            role: if member.is_learner { "Learner" } else { "Voter" }.to_owned(),
        }
    };
    let mut members: Vec<_> = world.members().iter().collect();
    members.sort_by_key(|member| (member.ordinal.is_none(), member.ordinal, member.id));
    members.into_iter().map(member).collect()
}

/// The numbers of a version, so that 0.10 is newer than 0.9.
pub(super) fn numbers(version: &str) -> Vec<u64> {
    let parts = version.split(|letter: char| !letter.is_ascii_digit());
    parts.filter_map(|part| part.parse().ok()).collect()
}
