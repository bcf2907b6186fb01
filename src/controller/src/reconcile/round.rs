//! One round: read, decide, do at most one thing, report.

use std::collections::BTreeMap;

use k8s_openapi::jiff::Timestamp;
use quorate_types::version::OLDEST_PEER;
use tokio::time::Instant;
use tracing::{info, warn};

use super::load::Loaded;
use super::status::numbers;
use super::{Objects, REQUEUE_BUSY, REQUEUE_IDLE, REQUEUE_STALLED, Reconciler, Requeue, RoundError};
use crate::conditions::{self, AVAILABLE, ClusterCondition, DEGRADED, OUTAGE_AHEAD, PROGRESSING, STALLED};
use crate::crd::{OnDelete, OnScaleDown, QuorateCluster};
use crate::execute::{self, Executor};
use crate::facts::World;
use crate::observe::assemble::{self, DesiredState};
use crate::observe::lost_volumes::{self, NodeFailures};
use crate::observe::tasks::TaskObjects;
use crate::observe::{MemberStatuses, Resources};
use crate::plan::{self, Action, Plan};
use crate::reason::Reason;
use crate::{apply, kubernetes, secrets};

impl Reconciler {
    pub(super) async fn attempt(&mut self) -> Result<Requeue, RoundError> {
        self.has_planned = false;
        let (mut objects, is_fresh) = match self.cached() {
            Some(objects) => (objects, false),
            None => match self.load().await? {
                Loaded::Nothing => return Ok(Requeue::Never),
                Loaded::Deleting => return Ok(Requeue::After(REQUEUE_STALLED)),
                Loaded::Changed => return Ok(Requeue::After(REQUEUE_BUSY)),
                Loaded::Cluster(objects) => (*objects, true),
            },
        };
        let Objects {
            owner,
            resources,
            tasks,
            ..
        } = &mut objects;
        let statuses = self
            .clients
            .poll(&resources.layout, &assemble::addresses(resources))
            .await;
        let statuses = statuses.map_err(|error| RoundError::Stalled {
            reason: Reason::CertificateFault,
            message: error.to_string(),
        })?;
        check_releases(&statuses)?;
        let unresponsive = assemble::unresponsive(resources, &statuses);
        let node_failures = if self.context.can_read_nodes {
            lost_volumes::find(&self.context.client, resources, &unresponsive, &mut self.missing_nodes).await?
        } else {
            NodeFailures::default()
        };
        let desired = owner.as_ref().map(|owner| desired_state(owner, resources));
        let mut world = assemble::world(resources, desired, &statuses, &node_failures, Timestamp::now());
        world.tasks = tasks.facts(resources, Timestamp::now());
        let Plan { updates, action } = plan::plan(&world);
        let members = (world.history.clone(), plan::members_with_data(&world));
        if (action.is_some() || members != self.surveyed) && !is_fresh {
            // The objects may have changed since they were read.
            return Ok(Requeue::Now);
        }
        if Instant::now() >= *self.context.until.borrow() {
            // The task that renews the lease ends this one soon.
            return Ok(Requeue::After(REQUEUE_BUSY));
        }
        if is_fresh {
            self.surveyed = members;
            self.survey(owner.as_ref(), resources, &world).await;
        }
        world.has_free_node = self.spread.has_free_node();
        // First, so that the users work again when a restore is ready.
        let member = statuses
            .confirmed
            .as_ref()
            .and_then(|(ordinal, _)| self.clients.member(*ordinal));
        self.users
            .run_if_due(&self.namespace, resources, &world, member.as_deref())
            .await?;
        execute::tasks::write_updates(&self.namespace, tasks, &world, &updates).await?;
        self.has_planned = true;
        match self
            .rotation
            .advance(&self.namespace, owner.as_ref(), (resources, &world, &statuses))
            .await
        {
            Ok(false) => {}
            Ok(true) => self.certificates.begin(),
            Err(secrets::Error::Kubernetes(error)) => return Err(error.into()),
            Err(secrets::Error::Certificate(fault)) => {
                self.obstacle = Some((Reason::CertificateFault, fault.to_string()))
            }
        }
        self.conditions = self.all_conditions(resources, tasks, &world, &statuses, action.as_ref());
        let has_tasks = !updates.is_empty() || resources.is_switching();
        // A restore that stays in Git is stalled for good. It needs no fast rounds, and must hold up no move.
        let is_busy = resources.is_switching() || updates.iter().any(|update| !update.progress.is_stalled());
        let is_only_crowded = |one: &ClusterCondition| (one.kind, one.reason) == (DEGRADED, Reason::QuorumOnOneNode);
        if is_fresh && action.is_none() && !is_busy && !world.is_paused && self.conditions.iter().any(is_only_crowded) {
            let client = &self.context.client;
            let requested = self
                .spread
                .request_move(client, &self.namespace, resources, &world)
                .await;
            self.tolerate(requested);
        }
        let done = match &action {
            Some(action) => {
                let executor = Executor {
                    namespace: &self.namespace,
                    resources,
                    tasks,
                    world: &world,
                    clients: &self.clients,
                    statuses: &statuses,
                };
                Some(executor.execute(action).await)
            }
            None => None,
        };
        // Before the status is written, because two statuses in turn would wake this task again and again.
        if let Some(Err(execute::Error::NameTaken(taken))) = done {
            return Err(apply::Error::from(taken).into());
        }
        let cluster = [self.namespace.name.as_str(), &self.name];
        self.context.metrics.world(cluster, &world);
        let objects = self.write_status(objects, &world, &statuses).await?;
        // No watch announces the changes of Jobs.
        self.objects = (!has_tasks).then_some(objects);
        match (action, done) {
            (Some(action), Some(done)) => self.after(&action, &world, done),
            _ if is_busy => Ok(Requeue::After(REQUEUE_BUSY)),
            _ => Ok(Requeue::After(self.delay())),
        }
    }

    /// Looks after what belongs to no namespace: volumes and Nodes.
    async fn survey(&mut self, owner: Option<&QuorateCluster>, resources: &Resources, world: &World) {
        if !self.context.can_read_nodes || world.is_paused {
            return;
        }
        let client = &self.context.client;
        let keeps = owner.is_none_or(|owner| owner.spec.storage.on_delete == OnDelete::Keep);
        let retained = self.retention.maintain(client, resources, world, keeps).await;
        let observed = self.spread.observe(client, resources, world).await;
        self.tolerate(retained.and(observed));
    }

    /// A platform may forbid changes of volumes, and repairs and restores must go on all the same.
    fn tolerate(&self, result: Result<(), kubernetes::Error>) {
        if let Err(error) = result {
            warn!(namespace = %self.namespace.name, cluster = %self.name, %error, "could not retain volumes or spread members");
        }
    }

    fn all_conditions(
        &self,
        resources: &Resources,
        tasks: &TaskObjects,
        world: &World,
        statuses: &MemberStatuses,
        action: Option<&Action>,
    ) -> Vec<ClusterCondition> {
        let mut all: Vec<_> = plan::conditions(world, action)
            .into_iter()
            .map(ClusterCondition::from)
            .collect();
        let is_silent = statuses.reports.is_empty() && !assemble::addresses(resources).is_empty();
        let observed = resources
            .set
            .status
            .as_ref()
            .and_then(|status| status.observed_generation);
        for condition in &mut all {
            match (condition.kind, condition.reason, self.certificates.fault()) {
                (AVAILABLE, Reason::QuorumLost, Some(fault)) if is_silent => {
                    let text = format!("the controller can't reach the members: {fault}");
                    *condition = ClusterCondition::new(AVAILABLE, false, Reason::CertificateFault, text);
                    condition.is_true = None;
                }
                (AVAILABLE, Reason::QuorumLost | Reason::Founds, _) if !self.retention.unclaimed.is_empty() => {
                    condition.message = format!(
                        "deleted claims have left the volumes {}, which may have the data: see 'A deleted claim' in \
                         docs/runbook.md. Otherwise: {}",
                        self.retention.unclaimed.join(", "),
                        condition.message
                    );
                }
                (DEGRADED, Reason::AllServe, _) if world.desired() > 0 => {
                    if let Some(text) = tasks.failing_backup() {
                        *condition = ClusterCondition::new(DEGRADED, true, Reason::NotBackedUp, text);
                    }
                }
                // Until then all pods count as current, and Helm would take the rollout for complete.
                (PROGRESSING, Reason::AsWanted, ..) if observed < resources.set.metadata.generation => {
                    let text = "waits until Kubernetes has seen the last change of the StatefulSet";
                    *condition = ClusterCondition::new(PROGRESSING, true, Reason::Waits, text);
                }
                _ => {}
            }
        }
        all.push(self.certificates.condition());
        all.extend(outage_ahead(statuses));
        all.extend(self.rotation.condition.clone());
        all.push(match &self.obstacle {
            Some((reason, message)) => ClusterCondition::new(STALLED, true, *reason, message),
            None => ClusterCondition::new(
                STALLED,
                false,
                Reason::Works,
                "nothing keeps the controller from its work",
            ),
        });
        conditions::with_summary(all)
    }

    fn after(
        &mut self,
        action: &Action,
        world: &World,
        done: Result<(), execute::Error>,
    ) -> Result<Requeue, RoundError> {
        let namespace = &self.namespace.name;
        let cluster = &self.name;
        let pod = execute::subject(action, world).map(|ordinal| world.pod_name(ordinal));
        let pod = pod.unwrap_or_default();
        let name = execute::name(action);
        let outcome = if done.is_ok() { "done" } else { "refused" };
        self.context.metrics.action(name, outcome);
        // The cached objects are stale.
        self.objects = None;
        match done {
            Ok(()) => {
                info!(%namespace, %cluster, action = name, %pod, "changed a cluster");
                Ok(Requeue::Now)
            }
            Err(error @ execute::Error::Member { .. }) => {
                warn!(%namespace, %cluster, action = name, %pod, %error, "members refuse a change for now; trying again");
                Ok(Requeue::After(REQUEUE_BUSY))
            }
            Err(execute::Error::NameTaken(taken)) => Err(apply::Error::from(taken).into()),
            Err(execute::Error::Kubernetes(error)) => Err(error.into()),
        }
    }

    fn delay(&self) -> std::time::Duration {
        let is_idle = |condition: &ClusterCondition| match condition.kind {
            "Progressing" => condition.is_true == Some(false),
            "Available" => condition.is_true == Some(true) || condition.reason == Reason::Hibernates,
            _ => true,
        };
        if self.conditions.iter().all(is_idle) {
            REQUEUE_IDLE
        } else {
            REQUEUE_BUSY
        }
    }
}

/// The planner's steps are safe only with members of release 0.5.0 or later.
fn check_releases(statuses: &MemberStatuses) -> Result<(), RoundError> {
    for report in statuses.reports.values() {
        let version = report.version.as_deref().unwrap_or_default();
        if matches!(numbers(version)[..], [major, minor, ..] if (major, minor) < OLDEST_PEER) {
            return Err(RoundError::Stalled {
                reason: Reason::ReleaseTooOld,
                message: format!(
                    "{} runs Quorate {version}: install the controller of 0.5.0, and upgrade the members to 0.5.0 first",
                    report.name
                ),
            });
        }
    }
    Ok(())
}

fn outage_ahead(statuses: &MemberStatuses) -> Option<ClusterCondition> {
    let mut warned: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for report in statuses.reports.values() {
        for warning in &report.warnings {
            warned.entry(warning).or_default().push(&report.name);
        }
    }
    let texts = warned.iter().map(|(text, pods)| format!("{}: {text}", pods.join(", ")));
    let text = Vec::from_iter(texts).join("; ");
    (!warned.is_empty()).then(|| ClusterCondition::new(OUTAGE_AHEAD, true, Reason::MembersWarn, text))
}

fn desired_state(owner: &QuorateCluster, resources: &Resources) -> DesiredState {
    let repair = &owner.spec.repair;
    DesiredState {
        replicas: apply::replicas(owner),
        is_paused: owner.spec.paused,
        deletes_below: match owner.spec.storage.on_scale_down {
            OnScaleDown::Delete => apply::peak_replicas(owner, Some(&resources.set)),
            OnScaleDown::Keep => 0,
        },
        repairs_max: if repair.enabled {
            u32::try_from(repair.max_replacements_per_hour).unwrap_or_default()
        } else {
            0
        },
    }
}
