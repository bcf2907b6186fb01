//! Reads the objects of a cluster, and makes or changes those that the controller is responsible for. All checks come before
//! the first write.

use k8s_openapi::api::apps::v1::StatefulSet;
use kube::ResourceExt as _;
use serde_json::json;
use tokio::time::Instant;
use tracing::info;

use super::{OBJECTS_AGE_MAX, Objects, PAUSE_STALLED, Reconciler, Trouble};
use crate::crd::QuorateCluster;
use crate::layout::Layout;
use crate::objects::names;
use crate::observe::scene::{self, Scene};
use crate::world::REPLICAS_MAX;
use crate::{guard, provide, tidy};

/// What there is under the cluster's name.
pub(super) enum Found {
    Nothing,
    /// It is being deleted, or waits for that.
    Leaving,
    Cluster(Box<Objects>),
}

impl Reconciler {
    /// The objects of the last round, unless it is time to load them again.
    pub(super) fn cached(&mut self) -> Option<Objects> {
        let objects = self.objects.take()?;
        let is_due = objects.at.elapsed() >= OBJECTS_AGE_MAX || self.are_certificates_due(objects.owner.as_ref());
        (!is_due).then_some(objects)
    }

    pub(super) async fn load(&mut self) -> Result<Found, Trouble> {
        let (owner, set) = tokio::try_join!(self.namespace.get::<QuorateCluster>(&self.name), self.read_set())?;
        let set = match (&owner, set) {
            (Some(owner), _) if owner.metadata.deletion_timestamp.is_some() => return Ok(Found::Leaving),
            (_, Some(set)) if set.metadata.deletion_timestamp.is_some() => return Ok(Found::Leaving),
            (Some(owner), set) => self.maintain_object(owner, set).await?,
            // Kubernetes deletes it, because its QuorateCluster no longer exists.
            (None, Some(set)) if scene::owner(&set).is_some() => return Ok(Found::Leaving),
            (None, Some(set)) if set.annotations().contains_key(names::FOUNDERS) => self.maintain_release(set).await?,
            (None, _) => return Ok(Found::Nothing),
        };
        let is_paused = owner
            .as_ref()
            .map_or(is_on(&set, names::PAUSED), |owner| owner.spec.paused);
        let mut scene = Scene::read(&self.namespace, set).await?;
        if !is_paused {
            guard::extend(&self.namespace, &mut scene).await?;
            if let Some(owner) = &owner {
                tidy::tidy(&self.namespace, owner, &mut scene).await?;
            }
        }
        let at = Instant::now();
        Ok(Found::Cluster(Box::new(Objects { owner, scene, at })))
    }

    async fn maintain_object(
        &mut self,
        owner: &QuorateCluster,
        set: Option<StatefulSet>,
    ) -> Result<StatefulSet, Trouble> {
        check_size("spec.replicas", provide::replicas(owner))?;
        let founders = provide::check(&self.namespace, &self.context.defaults, owner, set.as_ref()).await?;
        set.as_ref().map_or(Ok(()), check_sizes)?;
        let renews = set.is_none() || self.are_certificates_due(Some(owner));
        if renews {
            self.certificates.begin();
        }
        let set = if owner.spec.paused {
            set.ok_or_else(|| Trouble::Stalled {
                reason: "Paused",
                message: "the cluster was paused before it was made: set paused to false".to_owned(),
            })?
        } else {
            if renews {
                self.certificates
                    .provide(&self.context, &self.namespace, owner, set.is_some())
                    .await?;
            }
            self.provide(owner, set, founders).await?
        };
        if renews {
            self.read_certificates(&set, owner.metadata.generation).await?;
        }
        Ok(set)
    }

    async fn provide(
        &mut self,
        owner: &QuorateCluster,
        set: Option<StatefulSet>,
        founders: u32,
    ) -> Result<StatefulSet, Trouble> {
        let (namespace, defaults) = (&self.namespace, &self.context.defaults);
        let is_current = set.as_ref().is_some_and(|set| provide::is_current(owner, set));
        // Other clients may have changed the objects since.
        let is_due = self.provided.is_none_or(|at| at.elapsed() >= PAUSE_STALLED);
        if !is_current || is_due || self.taken.is_some() {
            self.taken = provide::surroundings(namespace, defaults, owner, founders).await?;
            self.provided = Some(Instant::now());
        }
        match set {
            Some(set) if is_current => Ok(set),
            set => Ok(provide::statefulset(namespace, defaults, owner, set, founders).await?),
        }
    }

    async fn maintain_release(&mut self, set: StatefulSet) -> Result<StatefulSet, Trouble> {
        check_sizes(&set)?;
        self.taken = None;
        let set = self.take_over(set).await?;
        if self.are_certificates_due(None) {
            self.certificates.begin();
            if !is_on(&set, names::PAUSED) && !is_on(&set, names::USER_SECRETS) {
                self.certificates.renew(&self.namespace, &Layout::of(&set)).await?;
            }
            self.read_certificates(&set, None).await?;
        }
        Ok(set)
    }

    /// The controller restarts the pods of the chart's StatefulSet itself, because Kubernetes would go by ordinals, and not
    /// by the quorum. The chart keeps this setting.
    async fn take_over(&self, set: StatefulSet) -> Result<StatefulSet, Trouble> {
        let strategy = set.spec.as_ref().and_then(|spec| spec.update_strategy.as_ref());
        let is_taken = strategy.and_then(|strategy| strategy.type_.as_deref()) == Some("OnDelete");
        if is_taken || is_on(&set, names::PAUSED) {
            return Ok(set);
        }
        info!(namespace = %self.namespace.name, cluster = %self.name, "takes over the rollouts of a cluster");
        let patch = json!({
            "metadata": { "resourceVersion": set.resource_version(), "uid": set.uid() },
            "spec": { "updateStrategy": { "type": "OnDelete", "rollingUpdate": null } },
        });
        Ok(self.namespace.merge(&self.name, &patch).await?)
    }

    fn are_certificates_due(&self, owner: Option<&QuorateCluster>) -> bool {
        let generation = owner.and_then(|owner| owner.metadata.generation);
        self.certificates.is_due(generation, self.crew.is_heard())
    }

    async fn read_certificates(&mut self, set: &StatefulSet, generation: Option<i64>) -> Result<(), Trouble> {
        let certified = self
            .certificates
            .look(&self.namespace, &Layout::of(set), generation)
            .await?;
        if let Some(credentials) = certified.credentials {
            self.crew.log_in(credentials);
        }
        if let Some(end) = certified.expires {
            let cluster = [self.namespace.name.as_str(), &self.name];
            self.context.metrics.certificate_ends(cluster, end.unix_timestamp());
        }
        Ok(())
    }
}

fn is_on(set: &StatefulSet, annotation: &str) -> bool {
    set.annotations().get(annotation).is_some_and(|value| value == "true")
}

/// Kubernetes limits none of these numbers, and the controller's memory would grow with them.
fn check_sizes(set: &StatefulSet) -> Result<(), Trouble> {
    let replicas = set.spec.as_ref().and_then(|spec| spec.replicas);
    check_size(
        "spec.replicas of the StatefulSet",
        replicas.map_or(1, i32::unsigned_abs),
    )?;
    [names::FOUNDERS, names::WANTED_REPLICAS]
        .into_iter()
        .try_for_each(|key| {
            let number = set.annotations().get(key).and_then(|text| text.parse().ok());
            check_size(
                &format!("the annotation {key} of the StatefulSet"),
                number.unwrap_or_default(),
            )
        })
}

fn check_size(field: &str, number: u32) -> Result<(), Trouble> {
    if number <= REPLICAS_MAX {
        return Ok(());
    }
    Err(Trouble::Stalled {
        reason: "TooManyReplicas",
        message: format!("{field} is {number}, and the controller manages at most {REPLICAS_MAX} pods: lower it"),
    })
}
