//! Reconciles one cluster, round by round:
//!
//! ```text
//! read objects ─► certificates, objects of a QuorateCluster ─► poll members ─► plan ─► execute ─► status
//!      ▲                                                                                        │
//!      └──────────── a change in Kubernetes, or some seconds; later after errors ───────────────┘
//! ```
//!
//! Each cluster has a task of its own, so a slow one delays no other. A round never waits for a pod or a member to get
//! ready. The next one looks again.
//!
//! * [`round`] — one round; [`error`] — why it could not be completed;
//! * [`load`] — reads the objects, and keeps those of the controller up to date;
//! * [`certificates`] — schedules the checks of the Secrets; [`rotation`] — replaces their CA;
//! * [`users`] — deletes users that are no longer declared, and checks all after a restore;
//! * [`retention`] — lets volumes outlive their claims; [`spread`] — moves a member off a shared Node;
//! * [`status`] — writes the status where it has changed.

mod certificates;
mod error;
mod load;
pub(crate) mod retention;
mod rotation;
mod round;
mod spread;
mod status;
mod users;

use std::sync::Arc;
use std::time::Duration;

use kube::Client;
use quorate_types::Backoff;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::{debug, info, warn};

use self::certificates::Certificates;
use self::error::RoundError;
use self::rotation::Rotation;
use crate::apply::Defaults;
use crate::conditions::ClusterCondition;
use crate::crd::QuorateCluster;
use crate::events::EventRecorder;
use crate::facts::{History, Ordinal};
use crate::kubernetes::Namespace;
use crate::members::Network;
use crate::metrics::Metrics;
use crate::observe::lost_volumes::MissingNodes;
use crate::observe::tasks::TaskObjects;
use crate::observe::{MemberClients, Resources};
use crate::reason::Reason;

/// Between two rounds at least, because one change in Kubernetes often follows another.
const REQUEUE_MIN: Duration = Duration::from_millis(100);
/// While something is under way. Kubernetes says nothing when a member has caught up.
const REQUEUE_BUSY: Duration = Duration::from_secs(1);
/// While all is as wanted. A lost quorum is noticed within this time.
const REQUEUE_IDLE: Duration = Duration::from_secs(5);
/// After errors in a row.
const BACKOFF: Backoff = Backoff::doubling(REQUEUE_BUSY, Duration::from_secs(60));
/// After an error that only a change by the user can fix. Such a change ends the pause.
const REQUEUE_STALLED: Duration = Duration::from_secs(300);

/// Objects are read again after this time, even if Kubernetes has announced no change.
const OBJECTS_AGE_MAX: Duration = Duration::from_secs(30);

/// The clients and settings that all clusters share.
pub struct Context {
    pub client: Client,
    pub network: Arc<dyn Network>,
    pub defaults: Defaults,
    pub metrics: Metrics,
    /// This replica of the controller, for events.
    pub identity: String,
    /// Until when this replica may act.
    pub until: watch::Receiver<Instant>,
    /// The controller may read Nodes and volumes, which belong to no namespace.
    pub can_read_nodes: bool,
}

/// The time of the next round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Requeue {
    /// The last step may have made the next one possible.
    Now,
    After(Duration),
    /// There is no such cluster any more.
    Never,
}

/// The objects that were read last.
struct Objects {
    owner: Option<QuorateCluster>,
    resources: Resources,
    tasks: TaskObjects,
    at: Instant,
}

pub struct Reconciler {
    context: Arc<Context>,
    namespace: Namespace,
    name: String,
    clients: MemberClients,
    events: EventRecorder,
    certificates: Certificates,
    /// `None` after a change by the controller itself.
    objects: Option<Objects>,
    /// When the objects around a StatefulSet were last written.
    applied_at: Option<Instant>,
    /// The uid and the generation of the `QuorateCluster` that last gave up its claims and Secrets.
    kept: Option<(Option<String>, Option<i64>)>,
    /// Why one of them could not be written, or why the volumes can't grow. The members are looked after all the same.
    obstacle: Option<(Reason, String)>,
    rotation: Rotation,
    users: users::Sweep,
    retention: retention::Retention,
    spread: spread::Spread,
    /// The history and the steady members when the volumes and Nodes were last read.
    surveyed: (Option<History>, Vec<Ordinal>),
    missing_nodes: MissingNodes,
    conditions: Vec<ClusterCondition>,
    /// This round has written the status of the tasks.
    has_planned: bool,
    failures: u32,
    backoff: Backoff,
}

impl Reconciler {
    pub fn new(context: Arc<Context>, namespace: &str, name: &str) -> Self {
        Self {
            events: EventRecorder::new(Namespace::new(context.client.clone(), namespace), &context.identity),
            namespace: Namespace::new(context.client.clone(), namespace),
            name: name.to_owned(),
            clients: MemberClients::new(context.network.clone()),
            certificates: Certificates::default(),
            objects: None,
            applied_at: None,
            kept: None,
            obstacle: None,
            rotation: Rotation::default(),
            users: users::Sweep::default(),
            retention: retention::Retention::default(),
            spread: spread::Spread::default(),
            surveyed: (None, Vec::new()),
            missing_nodes: MissingNodes::default(),
            conditions: Vec::new(),
            has_planned: false,
            failures: 0,
            backoff: BACKOFF,
            context,
        }
    }

    /// Runs until the cluster no longer exists. `changes` counts what Kubernetes has announced. Returns the count at
    /// the last round, so that the caller notices a cluster that was created again meanwhile.
    pub async fn run(mut self, mut changes: watch::Receiver<u64>) -> u64 {
        loop {
            let seen = *changes.borrow_and_update();
            let delay = match self.round().await {
                Requeue::Now => Duration::ZERO,
                Requeue::After(delay) => delay,
                Requeue::Never => {
                    self.context.metrics.forget([&self.namespace.name, &self.name]);
                    return seen;
                }
            };
            tokio::time::sleep(REQUEUE_MIN).await;
            if let Ok(changed) = tokio::time::timeout(delay, changes.changed()).await {
                self.objects = None;
                if changed.is_err() {
                    return seen;
                }
            }
        }
    }

    async fn round(&mut self) -> Requeue {
        let (outcome, next) = match self.attempt().await {
            Ok(next) => {
                self.failures = 0;
                self.backoff.reset();
                ("done", next)
            }
            Err(failure) => {
                self.objects = None;
                (failure.outcome(), self.handle_failure(failure).await)
            }
        };
        self.context.metrics.round(outcome);
        next
    }

    /// Reports what has gone wrong, and decides when to try again.
    async fn handle_failure(&mut self, failure: RoundError) -> Requeue {
        let namespace = &self.namespace.name;
        let name = &self.name;
        self.failures = self.failures.saturating_add(1);
        let delay = self.backoff.next_delay();
        match &failure {
            RoundError::Conflict(error) => {
                debug!(%namespace, cluster = %name, %error, "an object has changed meanwhile; looking again");
                return Requeue::After(if self.failures > 3 { delay } else { Duration::ZERO });
            }
            RoundError::Unavailable(error) => {
                // A Node can't register either while Kubernetes is unavailable.
                self.missing_nodes = MissingNodes::default();
                warn!(%namespace, cluster = %name, %error, "could not look after the cluster; trying again");
                return Requeue::After(delay);
            }
            RoundError::Waiting(_) => self.conditions = failure.conditions(&self.conditions),
            RoundError::Stalled { reason, message } => {
                let conditions = failure.conditions(&self.conditions);
                if self.conditions != conditions {
                    warn!(%namespace, cluster = %name, %reason, error = %message, "the cluster needs attention");
                }
                self.conditions = conditions;
            }
        }
        if let Err(error) = self.write_failure_status().await {
            info!(namespace = %self.namespace.name, cluster = %self.name, %error, "could not write the status");
            return Requeue::After(delay);
        }
        Requeue::After(match failure {
            RoundError::Waiting(_) => delay.min(REQUEUE_IDLE),
            _ => REQUEUE_STALLED.min(delay.saturating_mul(5)),
        })
    }
}
