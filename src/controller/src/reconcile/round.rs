//! One round: read, decide, do at most one thing, report.

use k8s_openapi::jiff::Timestamp;
use tokio::time::Instant;
use tracing::{info, warn};

use super::load::Found;
use super::{Next, Objects, PAUSE_BUSY, PAUSE_QUIET, PAUSE_STALLED, Reconciler, Trouble};
use crate::act::{self, Stage};
use crate::crd::{OnScaleDown, QuorateCluster};
use crate::observe::Scene;
use crate::observe::facts::{self, Wishes};
use crate::observe::volumes::{self, Lost};
use crate::plan::{self, Action};
use crate::provide;
use crate::report::{STALLED, Said};
use crate::world::World;

impl Reconciler {
    pub(super) async fn attempt(&mut self) -> Result<Next, Trouble> {
        let (Objects { owner, scene, at }, is_fresh) = match self.cached() {
            Some(objects) => (objects, false),
            None => match self.load().await? {
                Found::Nothing => return Ok(Next::Never),
                Found::Leaving => return Ok(Next::After(PAUSE_STALLED)),
                Found::Cluster(objects) => (*objects, true),
            },
        };
        let voices = self.crew.ask(&scene.layout, &facts::addresses(&scene)).await;
        let voices = voices.map_err(|message| Trouble::Stalled {
            reason: "CertificateFault",
            message,
        })?;
        let silent = facts::silent(&scene, &voices);
        let lost = match self.context.sees_nodes {
            true => volumes::find(&self.context.client, &scene, &silent, &mut self.absences).await?,
            false => Lost::default(),
        };
        let wishes = owner.as_ref().map(|owner| wishes(owner, &scene));
        let world = facts::world(&scene, wishes, &voices, &lost, Timestamp::now());
        let action = plan::decide(&world);
        if action.is_some() && !is_fresh {
            // The objects may have changed since they were read.
            return Ok(Next::Now);
        }
        if Instant::now() >= *self.context.until.borrow() {
            // The task that renews the lease ends this one soon.
            return Ok(Next::After(PAUSE_BUSY));
        }
        let conditions = plan::conditions(&world, action.as_ref());
        self.said = self.statements(conditions, owner.as_ref(), &scene);
        let done = match &action {
            Some(action) => {
                let stage = Stage {
                    namespace: &self.namespace,
                    scene: &scene,
                    world: &world,
                    crew: &self.crew,
                    voices: &voices,
                };
                Some(stage.perform(action).await)
            }
            None => None,
        };
        // Before the status is written, because two statuses in turn would wake this task again and again.
        if let Some(Err(act::Error::NameTaken(taken))) = done {
            return Err(provide::Error::from(taken).into());
        }
        let cluster = [self.namespace.name.as_str(), &self.name];
        self.context.metrics.world(cluster, &world);
        self.objects = Some(self.write_status(owner, scene, &world, &voices, at).await?);
        match (action, done) {
            (Some(action), Some(done)) => self.after(&action, &world, done),
            _ => Ok(Next::After(self.pause())),
        }
    }

    fn statements(&self, conditions: Vec<plan::Condition>, owner: Option<&QuorateCluster>, scene: &Scene) -> Vec<Said> {
        let mut said: Vec<Said> = conditions.into_iter().map(Said::from).collect();
        said.push(self.certificates.said());
        let size = owner.and_then(|owner| provide::kept_size(owner, &scene.set));
        said.push(match (&self.taken, size) {
            (Some(taken), _) => Said::new(STALLED, true, "NameTaken", taken.to_string()),
            (None, Some(size)) => Said::new(
                STALLED,
                true,
                "VolumesKeepTheirSize",
                format!(
                    "the volumes have {size}, and the controller can't enlarge them yet. Set storage.size to {size}, and \
                     enlarge each PersistentVolumeClaim yourself if its storage class allows that"
                ),
            ),
            (None, None) => Said::new(STALLED, false, "Works", "nothing keeps the controller from its work"),
        });
        said
    }

    fn after(&mut self, action: &Action, world: &World, done: Result<(), act::Error>) -> Result<Next, Trouble> {
        let (namespace, cluster) = (&self.namespace.name, &self.name);
        let pod = act::subject(action, world).map(|ordinal| world.pod_name(ordinal));
        let pod = pod.unwrap_or_default();
        let name = act::name(action);
        let outcome = match &done {
            Ok(()) => "done",
            Err(_) => "refused",
        };
        self.context.metrics.action(name, outcome);
        // What was read before is no longer true.
        self.objects = None;
        match done {
            Ok(()) => {
                info!(%namespace, %cluster, action = name, %pod, "changed a cluster");
                Ok(Next::Now)
            }
            Err(error @ act::Error::Member { .. }) => {
                warn!(%namespace, %cluster, action = name, %pod, %error, "members refuse a change for now; trying again");
                Ok(Next::After(PAUSE_BUSY))
            }
            Err(act::Error::NameTaken(taken)) => Err(provide::Error::from(taken).into()),
            Err(act::Error::Kubernetes(error)) => Err(error.into()),
        }
    }

    fn pause(&self) -> std::time::Duration {
        let is_quiet = |said: &Said| match said.kind {
            "Progressing" => said.is_true == Some(false),
            "Available" => said.is_true == Some(true) || said.reason == "Hibernates",
            _ => true,
        };
        match self.said.iter().all(is_quiet) {
            true => PAUSE_QUIET,
            false => PAUSE_BUSY,
        }
    }
}

fn wishes(owner: &QuorateCluster, scene: &Scene) -> Wishes {
    let repair = &owner.spec.repair;
    Wishes {
        replicas: provide::replicas(owner),
        is_paused: owner.spec.paused,
        deletes_below: match owner.spec.storage.on_scale_down {
            OnScaleDown::Delete => provide::peak_replicas(owner, Some(&scene.set)),
            OnScaleDown::Keep => 0,
        },
        repairs_max: match repair.enabled {
            true => u32::try_from(repair.max_replacements_per_hour).unwrap_or_default(),
            false => 0,
        },
    }
}
