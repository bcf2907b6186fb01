//! Carries out the steps of restores and recoveries, and writes their status.

use futures_util::future::try_join_all;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;
use quorate_types::ClusterId;
use serde_json::{Value, json};

use super::workload::{self, Workload};
use super::{Error, Executor, meta, status};
use crate::bootstrap_guard;
use crate::crd::QuorateRestore;
use crate::crd::restore::RestorePhase;
use crate::facts::tasks::{Binding, Goal, TaskPhase};
use crate::facts::{Ordinal, Uid, World};
use crate::kubernetes::{self, Namespace};
use crate::objects::{binding, config_maps, jobs, names, restore_job};
use crate::observe::Resources;
use crate::observe::tasks::{TaskObjects, recovery_phase, restore_phase, uid};
use crate::ownership::{self, NameConflict};
use crate::plan::{TaskAction, Update};
use crate::progress::Progress;
use crate::reason::Reason;

impl Executor<'_> {
    pub(super) async fn execute_task(&self, action: &TaskAction) -> Result<(), Error> {
        let restore = |task: &Uid| self.tasks.restores.iter().find(|restore| uid(*restore) == *task);
        match action {
            TaskAction::RecordConsent { task, data } => {
                let annotations = json!({ names::CONSENT: binding::consent_annotation(task, data) });
                if let Some(restore) = restore(task) {
                    let patch = json!({ "metadata": { "resourceVersion": restore.resource_version(), "annotations": annotations } });
                    self.namespace
                        .merge::<QuorateRestore>(&restore.name_any(), &patch)
                        .await?;
                }
            }
            TaskAction::StartJob { task, pod } => {
                if let Some(restore) = restore(task) {
                    self.start_job(restore, *pod).await?;
                }
            }
            TaskAction::DeleteJob(job) => {
                if let Some(observed) = self.tasks.jobs.iter().find(|observed| uid(&observed.job) == *job) {
                    workload::delete_job(self.namespace, &observed.job).await?;
                }
            }
            TaskAction::Rebind { cluster, binding } => self.rebind(*cluster, binding).await?,
            TaskAction::RestartPods(pods) => {
                let deletions = pods.iter().map(|(ordinal, uid)| async move {
                    self.namespace
                        .delete_pod_soon(&self.world.pod_name(*ordinal), &uid.0)
                        .await
                });
                try_join_all(deletions).await?;
            }
        }
        Ok(())
    }

    /// A refusal ends the restore, because the planner would otherwise repeat this step instead of repairing members.
    async fn start_job(&self, restore: &QuorateRestore, ordinal: Ordinal) -> Result<(), kubernetes::Error> {
        let Resources { set, layout, .. } = self.resources;
        let workload = Workload::new(self.namespace, restore, "restore");
        let create = async {
            let mut pod = restore_job::pod(layout, restore, workload.pod(set).await?, ordinal);
            if let Some(claim) = self.world.slots.get(&ordinal).and_then(|slot| slot.claim.as_ref()) {
                pod.annotate(names::STAGED_CLAIM, &claim.uid.0);
            }
            let seen = self.statuses.reports.values().filter_map(|report| report.revision);
            restore_job::stay_above(&mut pod, seen.max().unwrap_or(0), Timestamp::now().as_millisecond());
            workload.ensure::<Job>(&restore.spec.cluster, pod.job()).await
        };
        let refusal = match create.await {
            Ok(Ok(_)) => return Ok(()),
            Ok(Err(taken)) => Progress::stalled(Reason::NameTaken, taken.message),
            Err(error) => status::refusal(error)?,
        };
        let mut failed = restore.status.clone().unwrap_or_default();
        failed.phase = RestorePhase::Failed;
        status::write(self.namespace, restore, &failed, status::conditions(&refusal))
            .await
            .map(drop)
    }

    async fn rebind(&self, cluster: Option<ClusterId>, wanted: &Binding) -> Result<(), Error> {
        let Resources {
            layout,
            binding: found,
            claims,
            ..
        } = self.resources;
        let mut map = match found {
            Some(found) if self.world.records.cluster.is_none() && !ownership::is_managed(found, layout.name()) => {
                return Err(NameConflict::by(found).into());
            }
            Some(found) => found.clone(),
            None => {
                let mut metadata = meta(self.resources, names::binding_map(layout.name()));
                metadata.owner_references = Some(bootstrap_guard::owners(self.resources.owner_reference(), claims));
                ConfigMap {
                    metadata,
                    ..ConfigMap::default()
                }
            }
        };
        let bound = cluster.and_then(|cluster| config_maps::binding(layout, cluster, Default::default()).data);
        let mut patch = json!({ "metadata": { "resourceVersion": map.resource_version() }, "data": bound });
        map.data = bound;
        for (name, value) in binding::variables(wanted, &self.world.tasks.binding, layout) {
            patch["data"][name] = json!(value);
            map.data
                .get_or_insert_default()
                .extend(value.map(|value| (name.to_owned(), value)));
        }
        for (key, value) in binding::annotations(wanted, Timestamp::now()) {
            patch["metadata"]["annotations"][key] = json!(value);
            map.annotations_mut().extend(value.map(|value| (key.to_owned(), value)));
        }
        match found {
            Some(_) => self.namespace.merge(&map.name_any(), &patch).await?,
            None => self.namespace.create(&map).await?,
        };
        Ok(())
    }
}

pub async fn write_updates(
    namespace: &Namespace,
    objects: &mut TaskObjects,
    world: &World,
    updates: &[Update],
) -> Result<(), kubernetes::Error> {
    for update in updates {
        let mut fields = status_fields(world, update);
        let conditions = status::conditions(&update.progress);
        if let Some(restore) = objects.restores.iter_mut().find(|task| uid(*task) == update.task) {
            *restore = status::write(namespace, restore, &fields, conditions).await?;
        } else if let Some(recovery) = objects.recoveries.iter_mut().find(|task| uid(*task) == update.task) {
            let survivors = update.status.survivors.iter();
            fields["survivors"] = survivors
                .map(|(pod, end)| json!({ "pod": world.pod_name(*pod), "term": end.term, "index": end.index }))
                .collect();
            *recovery = status::write(namespace, recovery, &fields, conditions).await?;
        }
    }
    Ok(())
}

fn status_fields(world: &World, Update { task, status, .. }: &Update) -> Value {
    let switch = world
        .tasks
        .binding
        .switch
        .as_ref()
        .filter(|switch| switch.task == *task && status.phase < TaskPhase::Joining);
    let old_pods = switch.and_then(|switch| switch.old_pods.as_ref());
    let mut fields = json!({
        "phase": status.phase,
        "pod": status.pod.map(|pod| world.pod_name(pod)),
        "time": status.time.as_deref(),
        "confirmWith": status.confirm_with.as_deref(),
        "oldPods": old_pods.map(|pods| pods.iter().map(|uid| &*uid.0).collect::<Vec<_>>()),
    });
    match status.goal {
        Some(Goal::Restore(cluster)) => {
            fields["clusterId"] = cluster.to_string().into();
            fields["previousData"] = format!("before-{cluster}").into();
        }
        Some(Goal::Recovery(lineage)) => {
            fields["lineage"] = lineage.to_string().into();
            let is_set_aside = world.tasks.binding.superseded.contains(&lineage);
            fields["previousData"] = is_set_aside.then(|| format!("lineage-{lineage}")).into();
        }
        None => {}
    }
    jobs::remove_nulls(&mut fields);
    fields
}

/// Tells the unfinished tasks why there is nothing to plan with.
pub async fn report_waiting(
    namespace: &Namespace,
    objects: &TaskObjects,
    progress: &Progress,
) -> Result<(), kubernetes::Error> {
    for task in &objects.restores {
        if restore_phase(task) < TaskPhase::Completed {
            let fields = task.status.clone().unwrap_or_default();
            status::write(namespace, task, &fields, status::conditions(progress)).await?;
        }
    }
    for task in &objects.recoveries {
        if recovery_phase(task) < TaskPhase::Completed {
            let fields = task.status.clone().unwrap_or_default();
            status::write(namespace, task, &fields, status::conditions(progress)).await?;
        }
    }
    Ok(())
}
