//! Reads the objects of a cluster, and creates or changes those that the controller is responsible for. All checks come
//! before the first write, except for those that carry out `storage.onDelete`.

use k8s_openapi::api::apps::v1::StatefulSet;
use kube::ResourceExt as _;
use tokio::time::Instant;

use super::{OBJECTS_AGE_MAX, Objects, REQUEUE_STALLED, Reconciler, RoundError};
use crate::conditions::DEGRADED;
use crate::crd::QuorateCluster;
use crate::execute::tasks::report_waiting;
use crate::facts::REPLICAS_MAX;
use crate::layout::Layout;
use crate::objects::names;
use crate::observe::resources::{self, Resources};
use crate::observe::tasks::TaskObjects;
use crate::progress::Progress;
use crate::reason::Reason;
use crate::{
    apply, bootstrap_guard, claim_protection, claim_template, metadata, ownership, pvc_cleanup, release, volumes,
};

/// The result of loading the objects with the cluster's name.
pub(super) enum Loaded {
    Nothing,
    /// It is being deleted, or waits for that.
    Deleting,
    /// The controller has deleted an object, and goes on in the next round.
    Changed,
    Cluster(Box<Objects>),
}

impl Reconciler {
    /// The objects of the last round, unless it is time to load them again.
    pub(super) fn cached(&mut self) -> Option<Objects> {
        let objects = self.objects.take()?;
        let is_due = objects.at.elapsed() >= OBJECTS_AGE_MAX || self.are_certificates_due(objects.owner.as_ref());
        (!is_due).then_some(objects)
    }

    pub(super) async fn load(&mut self) -> Result<Loaded, RoundError> {
        let (owner, set, mut tasks) = tokio::try_join!(
            self.namespace.get::<QuorateCluster>(&self.name),
            self.namespace.get::<StatefulSet>(&self.name),
            TaskObjects::read(&self.namespace, &self.name),
        )?;
        let is_cluster = |set: &StatefulSet| set.annotations().contains_key(names::FOUNDERS);
        if owner.is_none() && !set.as_ref().is_some_and(is_cluster) {
            report_waiting(&self.namespace, &tasks, &Progress::no_cluster(&self.name)).await?;
        }
        if let Some(owner) = &owner
            && !self.settle_volumes(owner, set.as_ref()).await?
        {
            return Ok(Loaded::Changed);
        }
        let set = match (&owner, set) {
            (Some(owner), _) if owner.metadata.deletion_timestamp.is_some() => return Ok(Loaded::Deleting),
            (_, Some(set)) if set.metadata.deletion_timestamp.is_some() => return Ok(Loaded::Deleting),
            (Some(owner), set) => {
                let set = claim_template::finish(&self.namespace, &self.context.defaults, owner, set).await?;
                self.maintain_object(owner, set).await?
            }
            // Kubernetes deletes it, because its QuorateCluster no longer exists.
            (None, Some(set)) if resources::owner(&set).is_some() => return Ok(Loaded::Deleting),
            (None, Some(set)) if is_cluster(&set) => self.maintain_release(set).await?,
            (None, _) => return Ok(Loaded::Nothing),
        };
        let is_paused = owner
            .as_ref()
            .map_or(is_on(&set, names::PAUSED), |owner| owner.spec.paused);
        let mut resources = Resources::read(&self.namespace, set).await?;
        if !is_paused {
            claim_protection::protect(&self.namespace, &mut resources.claims).await?;
            bootstrap_guard::extend(&self.namespace, &mut resources).await?;
            if let Some(owner) = &owner {
                if volumes::start_over(&self.namespace, owner, &resources).await? {
                    return Ok(Loaded::Changed);
                }
                let begun = claim_template::begin(&self.namespace, &self.context.defaults, owner, &resources).await;
                match begun.map_err(RoundError::from) {
                    Ok(true) => return Ok(Loaded::Changed),
                    Ok(false) => {}
                    Err(RoundError::Stalled { reason, message }) => self.obstacle = Some((reason, message)),
                    Err(error) => return Err(error),
                }
                ownership::adopt_budget(&self.namespace, &mut resources).await?;
            } else if let Some(budget) = resources
                .budget
                .take_if(|budget| ownership::is_part_of(budget, &self.name))
            {
                resources.budget = Some(release::leave_to_helm(&self.namespace, budget, &["f:minAvailable"]).await?);
            }
            match metadata::maintain(&self.namespace, owner.as_ref(), &mut resources)
                .await
                .map_err(RoundError::from)
            {
                Err(RoundError::Stalled { reason, message }) => self.obstacle = Some((reason, message)),
                maintained => maintained?,
            }
            if let Some(refusal) = volumes::grow(&self.namespace, owner.as_ref(), &mut resources).await? {
                self.obstacle = Some((Reason::VolumesKeepTheirSize, refusal));
            }
        }
        tasks.read_details(&self.namespace, &resources).await?;
        let at = Instant::now();
        Ok(Loaded::Cluster(Box::new(Objects {
            owner,
            resources,
            tasks,
            at,
        })))
    }

    /// Comes first, also in a paused cluster, because the user may delete a cluster that the checks have stalled.
    /// Returns false if the round has to end here.
    async fn settle_volumes(&mut self, owner: &QuorateCluster, set: Option<&StatefulSet>) -> Result<bool, RoundError> {
        let version = Some((owner.uid(), owner.metadata.generation));
        if self.kept != version {
            pvc_cleanup::keep(&self.namespace, owner).await?;
            self.kept = version;
        }
        if owner.metadata.deletion_timestamp.is_some() {
            let volumes = self.context.can_read_nodes.then_some(&self.context.client);
            return Ok(pvc_cleanup::finalize(&self.namespace, owner, volumes).await?);
        }
        pvc_cleanup::prepare(&self.namespace, owner, set).await?;
        Ok(true)
    }

    async fn maintain_object(
        &mut self,
        owner: &QuorateCluster,
        set: Option<StatefulSet>,
    ) -> Result<StatefulSet, RoundError> {
        check_size("spec.replicas", apply::replicas(owner))?;
        let founders = apply::check(&self.namespace, &self.context.defaults, owner, set.as_ref()).await?;
        set.as_ref().map_or(Ok(()), check_sizes)?;
        let renews = set.is_none() || self.are_certificates_due(Some(owner));
        if renews {
            self.certificates.begin();
        }
        let set = if owner.spec.paused {
            set.ok_or_else(|| RoundError::Stalled {
                reason: Reason::Paused,
                message: "the cluster was paused before it was made: set paused to false".to_owned(),
            })?
        } else {
            if renews {
                self.certificates
                    .ensure(&self.context, &self.namespace, owner, set.is_some())
                    .await?;
            }
            self.ensure(owner, set, founders).await?
        };
        if renews {
            self.read_certificates(&set, owner.metadata.generation).await?;
        }
        Ok(set)
    }

    async fn ensure(
        &mut self,
        owner: &QuorateCluster,
        set: Option<StatefulSet>,
        founders: u32,
    ) -> Result<StatefulSet, RoundError> {
        let namespace = &self.namespace;
        let defaults = &self.context.defaults;
        let is_current = set.as_ref().is_some_and(|set| apply::is_current(owner, set));
        // Other clients may have changed the objects since.
        let is_due = self.applied_at.is_none_or(|at| at.elapsed() >= REQUEUE_STALLED);
        let is_due = is_due || !is_current || self.obstacle.take().is_some();
        let taken = apply::supporting_objects(namespace, defaults, owner, founders, !is_due).await?;
        self.obstacle = taken.map(|taken| (Reason::NameTaken, taken.to_string()));
        if is_due {
            match apply::optional_objects(namespace, defaults, owner)
                .await
                .map_err(RoundError::from)
            {
                Err(RoundError::Stalled { reason, message }) => self.obstacle = Some((reason, message)),
                applied => applied?,
            }
            self.applied_at = Some(Instant::now());
        }
        if set.is_none() {
            super::users::require_check(namespace, &self.name).await?;
        }
        if let Some(set) = set.as_ref().filter(|_| is_current) {
            return Ok(set.clone());
        }
        let applied = apply::statefulset(namespace, defaults, owner, set.clone(), founders).await;
        match (applied.map_err(RoundError::from), set) {
            // The members keep their template, and still get their repairs.
            (
                Err(RoundError::Stalled {
                    reason: Reason::Refused,
                    message,
                }),
                Some(set),
            ) if resources::owner(&set).is_some() => {
                self.obstacle = Some((Reason::Refused, message));
                Ok(set)
            }
            (applied, _) => applied,
        }
    }

    async fn maintain_release(&mut self, set: StatefulSet) -> Result<StatefulSet, RoundError> {
        check_sizes(&set)?;
        self.obstacle = None;
        let set = if is_on(&set, names::PAUSED) {
            set
        } else {
            release::maintain(&self.namespace, set).await?
        };
        if self.are_certificates_due(None) {
            self.certificates.begin();
            if !is_on(&set, names::PAUSED) && !is_on(&set, names::USER_SECRETS) {
                self.certificates.renew(&self.namespace, &Layout::of(&set)).await?;
            }
            self.read_certificates(&set, None).await?;
        }
        Ok(set)
    }

    fn are_certificates_due(&self, owner: Option<&QuorateCluster>) -> bool {
        let generation = owner.and_then(|owner| owner.metadata.generation);
        let has_stuck_pod = self
            .conditions
            .iter()
            .any(|one| one.kind == DEGRADED && one.reason == Reason::PodNotRunning);
        self.certificates
            .is_due(generation, self.clients.is_reachable() && !has_stuck_pod)
    }

    async fn read_certificates(&mut self, set: &StatefulSet, generation: Option<i64>) -> Result<(), RoundError> {
        let certified = self
            .certificates
            .check(&self.namespace, &Layout::of(set), generation)
            .await?;
        if let Some(credentials) = certified.credentials {
            self.clients.set_credentials(credentials);
        }
        if let Some(expiry) = certified.expiry {
            let cluster = [self.namespace.name.as_str(), &self.name];
            self.context.metrics.set_certificate_expiry(cluster, expiry);
        }
        Ok(())
    }
}

fn is_on(set: &StatefulSet, annotation: &str) -> bool {
    set.annotations().get(annotation).is_some_and(|value| value == "true")
}

/// Kubernetes limits none of these numbers, and the controller's memory would grow with them.
fn check_sizes(set: &StatefulSet) -> Result<(), RoundError> {
    let replicas = set.spec.as_ref().and_then(|spec| spec.replicas);
    check_size(
        "spec.replicas of the StatefulSet",
        replicas.map_or(1, i32::unsigned_abs),
    )?;
    for key in [names::FOUNDERS, names::WANTED_REPLICAS] {
        let number = resources::number(set, key).unwrap_or(0);
        check_size(&format!("the annotation {key} of the StatefulSet"), number)?;
    }
    Ok(())
}

fn check_size(field: &str, number: u32) -> Result<(), RoundError> {
    if number <= REPLICAS_MAX {
        return Ok(());
    }
    Err(RoundError::Stalled {
        reason: Reason::TooManyReplicas,
        message: format!("{field} is {number}, and the controller manages at most {REPLICAS_MAX} pods: lower it"),
    })
}
