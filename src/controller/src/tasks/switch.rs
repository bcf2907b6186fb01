//! The steps with which a restore or a recovery moves all pods to new data.
//!
//! The binding tells a member at its start which data are superseded. So the task changes the binding, restarts the
//! pods that have read the old one, and lets the planner add them as new members. The entries stay in the binding for
//! pods that return later.

use k8s_openapi::api::core::v1::ConfigMap;
use kube::ResourceExt as _;
use quorate_types::ClusterId;
use serde_json::{Value, json};

use super::Progress;
use crate::facts::{Membership, Ordinal, World};
use crate::kubernetes::{Error, ErrorKind, Namespace};
use crate::members::Report;
use crate::objects::{config_maps, names};
use crate::observe::{MemberStatuses, Resources};
use crate::ownership::{self, NameConflict};
use crate::plan::{self, ConditionType};
use crate::{bootstrap_guard, execute};

/// The observations of one round.
pub struct Cluster<'a> {
    pub namespace: &'a Namespace,
    pub resources: &'a Resources,
    pub world: &'a World,
    pub statuses: &'a MemberStatuses,
}

impl Cluster<'_> {
    pub(super) fn ordinal(&self, pod: Option<&str>) -> Option<Ordinal> {
        self.resources.layout.ordinal("", pod?)
    }

    pub(super) fn report(&self, pod: Option<&str>) -> Option<&Report> {
        self.statuses.reports.get(&self.ordinal(pod)?)
    }

    pub(super) fn bound(&self, variable: &str) -> Option<&str> {
        Some(self.resources.binding.as_ref()?.data.as_ref()?.get(variable)?)
    }

    /// Binds the pods to `cluster`, and sets further variables. `None` removes one.
    pub(super) async fn bind(&self, cluster: ClusterId, variables: &[(&str, Option<&str>)]) -> Result<(), Error> {
        let Resources { layout, binding, .. } = self.resources;
        let is_set = |(name, value): &(&str, Option<&str>)| self.bound(name) == *value;
        if self.world.records.cluster == Some(cluster) && variables.iter().all(is_set) {
            return Ok(());
        }
        let mut meta = execute::meta(self.resources, names::binding_map(layout.name()));
        meta.owner_references = Some(bootstrap_guard::owners(
            self.resources.owner_reference(),
            &self.resources.claims,
        ));
        let restores = |(name, id): &(&str, Option<&str>)| *name == config_maps::RESTORED_CLUSTER && id.is_some();
        // In the same write as the variables, because the restore and its status can be deleted at any time.
        let pending = variables.iter().any(restores).then_some("true");
        if let Some(value) = pending {
            let annotations = meta.annotations.get_or_insert_default();
            annotations.insert(names::RESTART_PENDING.to_owned(), value.to_owned());
        }
        let mut map = config_maps::binding(layout, cluster, meta);
        let Some(found) = binding else {
            let set = variables
                .iter()
                .filter_map(|(name, value)| Some(((*name).to_owned(), (*value)?.to_owned())));
            map.data.get_or_insert_default().extend(set);
            return self.namespace.create(&map).await.map(drop);
        };
        if self.world.records.cluster.is_none() && !ownership::is_managed(found, layout.name()) {
            return Err(Error {
                kind: ErrorKind::Invalid,
                call: "bind the pods".to_owned(),
                message: NameConflict::by(found).to_string(),
            });
        }
        let mut patch = json!({ "metadata": { "resourceVersion": found.resource_version() }, "data": map.data });
        if pending.is_some() {
            patch["metadata"]["annotations"] = json!({ names::RESTART_PENDING: pending });
        }
        for (name, value) in variables {
            patch["data"][name] = value.map_or(Value::Null, Value::from);
        }
        self.namespace
            .merge::<ConfigMap>(&found.name_any(), &patch)
            .await
            .map(drop)
    }

    pub(super) fn is_restart_pending(&self) -> bool {
        let binding = self.resources.binding.as_ref();
        binding.is_some_and(|binding| binding.annotations().contains_key(names::RESTART_PENDING))
    }

    pub(super) async fn clear_restart_pending(&self) -> Result<(), Error> {
        if self.is_restart_pending() {
            let patch = json!({ "metadata": { "annotations": { names::RESTART_PENDING: null } } });
            let name = names::binding_map(self.resources.layout.name());
            self.namespace.merge::<ConfigMap>(&name, &patch).await?;
        }
        Ok(())
    }

    /// Restarts the chosen pods once. The first call only fills `old_pods`, which the caller has to record.
    /// Returns whether all are being deleted or replaced.
    pub(super) async fn restart(
        &self,
        old_pods: &mut Option<Vec<String>>,
        is_chosen: impl Fn(Ordinal) -> bool,
    ) -> Result<bool, Error> {
        // A pod that was created after this round had read them may still have the old binding.
        let resources = Resources::read(self.namespace, self.resources.set.clone()).await?;
        let pods = crate::observe::resources::pods(&resources);
        let mut pods = pods.filter(|(ordinal, pod)| is_chosen(*ordinal) && pod.metadata.deletion_timestamp.is_none());
        let Some(old) = old_pods else {
            *old_pods = Some(pods.filter_map(|(_, pod)| pod.uid()).collect());
            return Ok(false);
        };
        while let Some((_, pod)) = pods.find(|(_, pod)| pod.uid().is_some_and(|uid| old.contains(&uid))) {
            self.namespace
                .delete_pod_soon(&pod.name_any(), &pod.uid().unwrap_or_default())
                .await?;
        }
        Ok(true)
    }

    /// What is wrong with the members, in the words of the cluster's condition `Degraded`.
    pub(super) fn problems(&self) -> Option<String> {
        let conditions = plan::conditions(self.world, None).into_iter();
        let mut degraded = conditions.filter(|one| one.kind == ConditionType::Degraded && one.is_true);
        degraded.next().map(|condition| condition.message)
    }

    /// `None` when all members serve.
    pub(super) fn joining(&self) -> Option<Progress> {
        let voters = match &self.world.table {
            Membership::Confirmed { members, .. } => members.iter().filter(|member| !member.is_learner).count(),
            _ => 0,
        };
        let desired = self.world.desired() as usize;
        let problems = self.problems();
        (voters < desired || problems.is_some()).then(|| {
            let text = format!(
                "{voters} of {desired} members have joined: {}",
                problems.unwrap_or_default()
            );
            Progress::working("Joining", text)
        })
    }
}

pub(super) fn cluster_id(text: Option<&str>) -> Option<ClusterId> {
    u64::from_str_radix(text?, 16).ok().map(ClusterId)
}
