//! The objects that name a cluster of either form.
//!
//! * [`restore`], [`recovery`] — replace the cluster's data or membership. They run in the cluster's own rounds, so
//!   they never race with its planner; [`switch`] has their common steps;
//! * [`backup`], [`user`] — only read the cluster's objects, so each has a task of its own;
//! * [`workload`] — the Jobs and Deployments of backups and restores; [`progress`] — the status of all four.
//!
//! A task records each step in its status before it takes the next, and can repeat every step.

pub mod backup;
mod progress;
mod recovery;
mod restore;
mod switch;
pub mod user;
mod workload;

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::apps::v1::StatefulSet;
use kube::ResourceExt as _;
use tokio::sync::watch;
use tracing::warn;

use self::progress::Progress;
pub use self::switch::Cluster;
use crate::crd::recovery::RecoveryPhase;
use crate::crd::restore::RestorePhase;
use crate::crd::{QuorateRecovery, QuorateRestore};
use crate::kubernetes::{Error, ErrorKind, Namespace, or_default};
use crate::objects::names;
use crate::reconcile::Context;

const ROUND_INTERVAL_MIN: Duration = Duration::from_millis(500);
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// The restores and recoveries of one cluster that have not ended, the oldest first.
#[derive(Clone, Debug, Default)]
pub struct Unfinished(Vec<Task>);

#[derive(Clone, Debug)]
enum Task {
    Restore(Box<QuorateRestore>),
    Recovery(Box<QuorateRecovery>),
}

impl Unfinished {
    pub async fn read(namespace: &Namespace, cluster: &str) -> Result<Self, Error> {
        let restores = namespace.list("", |restore: &QuorateRestore| {
            let has_ended = matches!(
                restore::status(restore).phase,
                RestorePhase::Completed | RestorePhase::Failed
            );
            restore.spec.cluster == cluster && !has_ended
        });
        let recoveries = namespace.list("", |recovery: &QuorateRecovery| {
            recovery.spec.cluster == cluster && recovery::status(recovery).phase != RecoveryPhase::Completed
        });
        let (restores, recoveries) = tokio::join!(restores, recoveries);
        let restores = or_default(restores)?
            .into_iter()
            .map(|restore| Task::Restore(restore.into()));
        let recoveries = or_default(recoveries)?
            .into_iter()
            .map(|recovery| Task::Recovery(recovery.into()));
        let mut tasks: Vec<_> = restores.chain(recoveries).collect();
        tasks.sort_by_key(|task| match task {
            Task::Restore(restore) => restore.creation_timestamp(),
            Task::Recovery(recovery) => recovery.creation_timestamp(),
        });
        Ok(Self(tasks))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Takes the next step of each task. Returns the name of one that the planner has to wait for.
    pub async fn advance(&self, cluster: &Cluster<'_>) -> Result<Option<String>, Error> {
        if cluster.world.is_paused {
            self.wait(cluster.namespace, "Paused", "the cluster is paused").await?;
            return Ok(None);
        }
        if cluster.resources.layout.has_wal_dir {
            for task in &self.0 {
                let text = "members with --wal-dir can't set their data aside: follow the runbook's steps \
                            without the controller";
                task.report(cluster.namespace, Progress::stalled("SeparateLog", text))
                    .await?;
            }
            return Ok(None);
        }
        let mut active = self.0.iter().find(|task| task.is_exclusive()).map(Task::name);
        if active.is_none() {
            recovery::clear_leftovers(cluster).await?;
            restore::finish_switch(cluster).await?;
        }
        for task in &self.0 {
            match &active {
                Some(other) if *other != task.name() && !task.is_joining() => {
                    let progress = Progress::working("WaitsForTask", format!("waits until {other} has ended"));
                    task.report(cluster.namespace, progress).await?;
                }
                _ => {
                    let is_exclusive = match task {
                        Task::Restore(restore) => restore::advance(cluster, restore).await?,
                        Task::Recovery(recovery) => recovery::advance(cluster, recovery).await?,
                    };
                    active = active.or(is_exclusive.then(|| task.name()));
                }
            }
        }
        Ok(self.0.iter().find(|task| task.changes_members()).map(Task::name))
    }

    /// Tells the tasks why they can't go on.
    pub async fn wait(&self, namespace: &Namespace, reason: &'static str, message: &str) -> Result<(), Error> {
        for task in &self.0 {
            task.report(namespace, Progress::working(reason, message)).await?;
        }
        Ok(())
    }
}

impl Task {
    fn name(&self) -> String {
        match self {
            Self::Restore(restore) => format!("QuorateRestore {}", restore.name_any()),
            Self::Recovery(recovery) => format!("QuorateRecovery {}", recovery.name_any()),
        }
    }

    fn changes_members(&self) -> bool {
        match self {
            Self::Restore(restore) => restore::status(restore).phase == RestorePhase::Switching,
            Self::Recovery(recovery) => {
                matches!(
                    recovery::status(recovery).phase,
                    RecoveryPhase::Forcing | RecoveryPhase::Switching
                )
            }
        }
    }

    /// Whether other tasks have to wait for this one.
    fn is_exclusive(&self) -> bool {
        let is_staging =
            matches!(self, Self::Restore(restore) if restore::status(restore).phase == RestorePhase::Staging);
        is_staging || self.changes_members()
    }

    fn is_joining(&self) -> bool {
        match self {
            Self::Restore(restore) => restore::status(restore).phase == RestorePhase::Joining,
            Self::Recovery(recovery) => recovery::status(recovery).phase == RecoveryPhase::Joining,
        }
    }

    async fn report(&self, namespace: &Namespace, progress: Progress) -> Result<(), Error> {
        match self {
            Self::Restore(restore) => progress.write(namespace, &**restore, &restore::status(restore)).await,
            Self::Recovery(recovery) => {
                progress
                    .write(namespace, &**recovery, &recovery::status(recovery))
                    .await
            }
        }
    }
}

/// A task for one object.
pub trait Rounds: Send {
    fn new(context: Arc<Context>, namespace: Namespace, name: String) -> Self;

    /// Returns the time until the next round. `None`: the object no longer exists.
    fn round(&mut self) -> impl Future<Output = Result<Option<Duration>, Error>> + Send;
}

/// Like [`crate::reconcile::Reconciler::run`].
pub async fn run<T: Rounds>(
    context: Arc<Context>,
    namespace: String,
    name: String,
    mut changes: watch::Receiver<u64>,
) -> u64 {
    let mut rounds = T::new(
        context.clone(),
        Namespace::new(context.client.clone(), &namespace),
        name.clone(),
    );
    loop {
        let seen = *changes.borrow_and_update();
        let delay = match rounds.round().await {
            Ok(Some(delay)) => delay,
            Ok(None) => return seen,
            Err(error) => {
                if error.kind != ErrorKind::Conflict {
                    warn!(%namespace, %name, %error, "could not look after an object; trying again");
                }
                RETRY_DELAY
            }
        };
        // The task's own status is a change too.
        tokio::time::sleep(ROUND_INTERVAL_MIN).await;
        if let Ok(Err(_)) = tokio::time::timeout(delay, changes.changed()).await {
            return seen;
        }
    }
}

/// The StatefulSet of the cluster with this name.
async fn members(namespace: &Namespace, cluster: &str) -> Result<Option<StatefulSet>, Error> {
    let set = namespace.get::<StatefulSet>(cluster).await?;
    Ok(set.filter(|set| set.annotations().contains_key(names::FOUNDERS) && set.metadata.deletion_timestamp.is_none()))
}

pub fn no_cluster(cluster: &str) -> String {
    format!(
        "this namespace has no cluster {cluster} yet: create it, or name a QuorateCluster or a StatefulSet of the chart"
    )
}
