//! One round: read, decide, do at most one thing, report.

use k8s_openapi::jiff::Timestamp;
use tokio::time::Instant;
use tracing::{info, warn};

use super::load::Loaded;
use super::{Objects, REQUEUE_BUSY, REQUEUE_IDLE, REQUEUE_STALLED, Reconciler, Requeue, RoundError};
use crate::apply;
use crate::conditions::{ClusterCondition, STALLED};
use crate::crd::{OnScaleDown, QuorateCluster};
use crate::execute::{self, Executor};
use crate::facts::World;
use crate::observe::Resources;
use crate::observe::assemble::{self, DesiredState};
use crate::observe::lost_volumes::{self, NodeFailures};
use crate::plan::{self, Action};

impl Reconciler {
    pub(super) async fn attempt(&mut self) -> Result<Requeue, RoundError> {
        let (Objects { owner, resources, at }, is_fresh) = match self.cached() {
            Some(objects) => (objects, false),
            None => match self.load().await? {
                Loaded::Nothing => return Ok(Requeue::Never),
                Loaded::Deleting => return Ok(Requeue::After(REQUEUE_STALLED)),
                Loaded::Cluster(objects) => (*objects, true),
            },
        };
        let statuses = self
            .clients
            .poll(&resources.layout, &assemble::addresses(&resources))
            .await;
        let statuses = statuses.map_err(|error| RoundError::Stalled {
            reason: "CertificateFault",
            message: error.to_string(),
        })?;
        let unresponsive = assemble::unresponsive(&resources, &statuses);
        let node_failures = match self.context.can_read_nodes {
            true => {
                lost_volumes::find(&self.context.client, &resources, &unresponsive, &mut self.missing_nodes).await?
            }
            false => NodeFailures::default(),
        };
        let desired = owner.as_ref().map(|owner| desired_state(owner, &resources));
        let world = assemble::world(&resources, desired, &statuses, &node_failures, Timestamp::now());
        let action = plan::decide(&world);
        if action.is_some() && !is_fresh {
            // The objects may have changed since they were read.
            return Ok(Requeue::Now);
        }
        if Instant::now() >= *self.context.until.borrow() {
            // The task that renews the lease ends this one soon.
            return Ok(Requeue::After(REQUEUE_BUSY));
        }
        let conditions = plan::conditions(&world, action.as_ref());
        self.conditions = self.all_conditions(conditions, owner.as_ref(), &resources);
        let done = match &action {
            Some(action) => {
                let executor = Executor {
                    namespace: &self.namespace,
                    resources: &resources,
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
        self.objects = Some(self.write_status(owner, resources, &world, &statuses, at).await?);
        match (action, done) {
            (Some(action), Some(done)) => self.after(&action, &world, done),
            _ => Ok(Requeue::After(self.delay())),
        }
    }

    fn all_conditions(
        &self,
        planned: Vec<plan::Condition>,
        owner: Option<&QuorateCluster>,
        resources: &Resources,
    ) -> Vec<ClusterCondition> {
        let mut conditions: Vec<ClusterCondition> = planned.into_iter().map(ClusterCondition::from).collect();
        conditions.push(self.certificates.condition());
        let size = owner.and_then(|owner| apply::kept_size(owner, &resources.set));
        conditions.push(match (&self.taken, size) {
            (Some(taken), _) => ClusterCondition::new(STALLED, true, "NameTaken", taken.to_string()),
            (None, Some(size)) => ClusterCondition::new(
                STALLED,
                true,
                "VolumesKeepTheirSize",
                format!(
                    "the volumes have {size}, and the controller can't enlarge them yet. Set storage.size to {size}, and \
                     enlarge each PersistentVolumeClaim yourself if its storage class allows that"
                ),
            ),
            (None, None) => ClusterCondition::new(STALLED, false, "Works", "nothing keeps the controller from its work"),
        });
        conditions
    }

    fn after(
        &mut self,
        action: &Action,
        world: &World,
        done: Result<(), execute::Error>,
    ) -> Result<Requeue, RoundError> {
        let (namespace, cluster) = (&self.namespace.name, &self.name);
        let pod = execute::subject(action, world).map(|ordinal| world.pod_name(ordinal));
        let pod = pod.unwrap_or_default();
        let name = execute::name(action);
        let outcome = match &done {
            Ok(()) => "done",
            Err(_) => "refused",
        };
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
            "Available" => condition.is_true == Some(true) || condition.reason == "Hibernates",
            _ => true,
        };
        match self.conditions.iter().all(is_idle) {
            true => REQUEUE_IDLE,
            false => REQUEUE_BUSY,
        }
    }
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
        repairs_max: match repair.enabled {
            true => u32::try_from(repair.max_replacements_per_hour).unwrap_or_default(),
            false => 0,
        },
    }
}
