//! Looks after one cluster, round by round:
//!
//! ```text
//! read objects ─► certificates, objects of a QuorateCluster ─► ask members ─► decide ─► act ─► report
//!      ▲                                                                                        │
//!      └──────────── a change in Kubernetes, or some seconds; later after errors ───────────────┘
//! ```
//!
//! Each cluster has a task of its own, so a slow one delays no other. A round never waits for a pod or a member to get
//! ready. The next one looks again.
//!
//! * [`round`] — one round; [`trouble`] — why it could not be completed;
//! * [`load`] — reads the objects, and keeps those of the controller up to date;
//! * [`certificates`] — when to look at the Secrets;
//! * [`status`] — writes the status where it has changed.

mod certificates;
mod load;
mod round;
mod status;
mod trouble;

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::apps::v1::StatefulSet;
use kube::Client;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::{debug, info, warn};

use self::certificates::Certificates;
use self::trouble::Trouble;
use crate::crd::QuorateCluster;
use crate::kubernetes::Namespace;
use crate::members::Network;
use crate::metrics::Metrics;
use crate::observe::volumes::Absences;
use crate::observe::{Crew, Scene};
use crate::ownership::Taken;
use crate::provide::Defaults;
use crate::report::{Herald, Said};

/// Between two rounds at least, because one change in Kubernetes often follows another.
const PAUSE_MIN: Duration = Duration::from_millis(100);
/// While something is under way. Kubernetes says nothing when a member has caught up.
const PAUSE_BUSY: Duration = Duration::from_secs(1);
/// While all is as wanted. A lost quorum is noticed within this time.
const PAUSE_QUIET: Duration = Duration::from_secs(5);
/// After many errors in a row.
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// After an error that only a change by the user can mend. Such a change ends the pause.
const PAUSE_STALLED: Duration = Duration::from_secs(300);

/// Objects are read again after this time, even if Kubernetes has announced no change.
const OBJECTS_AGE_MAX: Duration = Duration::from_secs(30);

/// What all clusters share.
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
    pub sees_nodes: bool,
}

/// When to look again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Next {
    /// The last step may have made the next one possible.
    Now,
    After(Duration),
    /// There is no such cluster any more.
    Never,
}

/// The objects that were read last.
struct Objects {
    owner: Option<QuorateCluster>,
    scene: Scene,
    at: Instant,
}

pub struct Reconciler {
    context: Arc<Context>,
    namespace: Namespace,
    name: String,
    crew: Crew,
    herald: Herald,
    certificates: Certificates,
    /// `None` after a change by the controller itself.
    objects: Option<Objects>,
    /// When the objects around a StatefulSet were last written.
    provided: Option<Instant>,
    /// One of them that belongs to another application.
    taken: Option<Taken>,
    absences: Absences,
    said: Vec<Said>,
    failures: u32,
}

impl Reconciler {
    pub fn new(context: Arc<Context>, namespace: &str, name: &str) -> Self {
        Self {
            herald: Herald::new(Namespace::new(context.client.clone(), namespace), &context.identity),
            namespace: Namespace::new(context.client.clone(), namespace),
            name: name.to_owned(),
            crew: Crew::new(context.network.clone()),
            certificates: Certificates::default(),
            objects: None,
            provided: None,
            taken: None,
            absences: Absences::default(),
            said: Vec::new(),
            failures: 0,
            context,
        }
    }

    /// Runs until the cluster no longer exists. `changes` counts what Kubernetes has announced. Returns the count at the
    /// last look, so that the caller notices a cluster that was made again meanwhile.
    pub async fn run(mut self, mut changes: watch::Receiver<u64>) -> u64 {
        loop {
            let seen = *changes.borrow_and_update();
            let pause = match self.round().await {
                Next::Now => Duration::ZERO,
                Next::After(pause) => pause,
                Next::Never => {
                    self.context
                        .metrics
                        .forget([&self.namespace.name, &self.name], &self.said);
                    return seen;
                }
            };
            tokio::time::sleep(PAUSE_MIN).await;
            if let Ok(changed) = tokio::time::timeout(pause, changes.changed()).await {
                self.objects = None;
                if changed.is_err() {
                    return seen;
                }
            }
        }
    }

    async fn round(&mut self) -> Next {
        let (outcome, next) = match self.attempt().await {
            Ok(next) => {
                self.failures = 0;
                ("done", next)
            }
            Err(trouble) => {
                self.objects = None;
                (trouble.outcome(), self.suffer(trouble).await)
            }
        };
        self.context.metrics.round(outcome);
        next
    }

    /// Reports what has gone wrong, and decides when to try again.
    async fn suffer(&mut self, trouble: Trouble) -> Next {
        let (namespace, name) = (&self.namespace.name, &self.name);
        self.failures = self.failures.saturating_add(1);
        let pause = PAUSE_BUSY
            .saturating_mul(2u32.saturating_pow(self.failures - 1))
            .min(PAUSE_MAX);
        match &trouble {
            Trouble::Changed(error) => {
                debug!(%namespace, cluster = %name, %error, "an object has changed meanwhile; looking again");
                return Next::After(if self.failures > 3 { pause } else { Duration::ZERO });
            }
            Trouble::Away(error) => {
                // A Node can't register either while Kubernetes is away.
                self.absences = Absences::default();
                warn!(%namespace, cluster = %name, %error, "could not look after the cluster; trying again");
                return Next::After(pause);
            }
            Trouble::Stalled { reason, message } => {
                let said = trouble.said(&self.said);
                if self.said != said {
                    warn!(%namespace, cluster = %name, reason, error = %message, "the cluster needs attention");
                }
                self.said = said;
            }
        }
        if let Err(error) = self.write_status_alone().await {
            info!(namespace = %self.namespace.name, cluster = %self.name, %error, "could not write the status");
            return Next::After(pause);
        }
        Next::After(PAUSE_STALLED.min(pause.saturating_mul(5)))
    }

    /// The StatefulSet that this cluster has, also one that the user made.
    async fn read_set(&self) -> Result<Option<StatefulSet>, crate::kubernetes::Error> {
        self.namespace.get(&self.name).await
    }
}
