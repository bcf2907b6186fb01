//! Only one replica of the controller acts: the one that holds a Lease in Kubernetes.
//!
//! The holder renews the Lease every [`RETRY_PERIOD`]. If it can't for [`RENEW_DEADLINE`], it stops acting. Others may
//! take the Lease only when they have seen no renewal for [`LEASE_DURATION`], which is longer. Both sides measure with
//! their own monotonic clocks, so clocks that differ do no harm.
//!
//! No crate replaces this module. `kube-lease-manager` 0.13 compares the holder's `renewTime` with the local wall
//! clock, so a replica whose clock is ahead would take a Lease that is still held. `kubert` 0.25 needs kube 1.1, and
//! `kube-leader-election` 0.44 needs kube 4, while the controller uses kube 5.

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use k8s_openapi::jiff::Timestamp;
use kube::Client;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::{debug, info, warn};

use crate::health::Health;
use crate::kubernetes::{Error, ErrorKind, Namespace};

/// How long a Lease counts after its last renewal.
pub const LEASE_DURATION: Duration = Duration::from_secs(15);
/// The holder stops acting when its last successful renewal began this long ago.
pub const RENEW_DEADLINE: Duration = Duration::from_secs(10);
pub const RETRY_PERIOD: Duration = Duration::from_secs(2);

pub struct LeaderElection {
    namespace: Namespace,
    name: String,
    /// This replica.
    identity: String,
    /// The Lease as it was seen last, and since when it has been like that.
    seen: Option<(Option<String>, Instant)>,
    until: watch::Sender<Instant>,
    health: Arc<Health>,
}

impl LeaderElection {
    pub fn new(client: Client, namespace: &str, name: &str, identity: &str, health: Arc<Health>) -> Self {
        Self {
            namespace: Namespace::new(client, namespace),
            name: name.to_owned(),
            identity: identity.to_owned(),
            seen: None,
            until: watch::Sender::new(Instant::now()),
            health,
        }
    }

    /// Until when this replica may act. A process that was paused notices by it that others may act now.
    pub fn until(&self) -> watch::Receiver<Instant> {
        self.until.subscribe()
    }

    /// Waits until this replica holds the Lease. Returns when the attempt that succeeded began.
    pub async fn acquire(&mut self) -> Instant {
        let mut last_error = String::new();
        loop {
            let began = Instant::now();
            match self.attempt().await {
                Ok(true) => {
                    self.until.send_replace(began + RENEW_DEADLINE);
                    info!(lease = %self.name, identity = %self.identity, "this replica looks after the clusters now");
                    return began;
                }
                Ok(false) => last_error.clear(),
                Err(error) if error.kind == ErrorKind::Conflict => debug!(%error, "another replica was faster"),
                Err(error) => {
                    let text = error.to_string();
                    if text != last_error {
                        warn!(error = %text, "can't get the lease; trying again");
                        last_error = text;
                    }
                }
            }
            tokio::time::sleep(RETRY_PERIOD).await;
        }
    }

    /// Renews the Lease as long as possible. Returns when this replica must stop acting. `since` is when the last
    /// renewal began.
    pub async fn hold(&mut self, mut since: Instant) {
        loop {
            let deadline = since + RENEW_DEADLINE;
            tokio::time::sleep(RETRY_PERIOD).await;
            let began = Instant::now();
            match tokio::time::timeout_at(deadline, self.attempt()).await {
                Ok(Ok(true)) => {
                    since = began;
                    self.until.send_replace(began + RENEW_DEADLINE);
                }
                Ok(Ok(false)) => {
                    warn!(lease = %self.name, "another replica has taken the lease");
                    return;
                }
                Ok(Err(error)) => {
                    debug!(%error, "could not renew the lease; trying again");
                    if Instant::now() >= deadline {
                        warn!(%error, "could not renew the lease in time: this replica stops acting");
                        return;
                    }
                }
                Err(_) => {
                    warn!("kubernetes did not respond in time for the lease: this replica stops acting");
                    return;
                }
            }
        }
    }

    /// Gives the Lease back, so that another replica need not wait until it expires.
    pub async fn release(&self) -> Result<(), Error> {
        let Some(mut lease) = self.namespace.get::<Lease>(&self.name).await? else {
            return Ok(());
        };
        let spec = lease.spec.get_or_insert_default();
        if spec.holder_identity.as_deref() != Some(&self.identity) {
            return Ok(());
        }
        spec.holder_identity = None;
        self.namespace.replace(&self.name, &lease).await.map(drop)
    }

    /// Takes or renews the Lease if that is allowed. Returns whether this replica holds it.
    async fn attempt(&mut self) -> Result<bool, Error> {
        let attempted = self.take().await;
        let error = attempted
            .as_ref()
            .err()
            .filter(|error| error.kind != ErrorKind::Conflict);
        self.health.set_api_error(error);
        attempted
    }

    async fn take(&mut self) -> Result<bool, Error> {
        let Some(mut lease) = self.namespace.get::<Lease>(&self.name).await? else {
            let lease = Lease {
                metadata: ObjectMeta {
                    name: Some(self.name.clone()),
                    ..ObjectMeta::default()
                },
                spec: Some(self.taken(None)),
            };
            return self.namespace.create(&lease).await.map(|_| true);
        };
        let version = lease.metadata.resource_version.clone();
        let now = Instant::now();
        let since = match &self.seen {
            Some((seen, since)) if *seen == version => *since,
            _ => now,
        };
        self.seen = Some((version, since));
        let spec = lease.spec.take();
        let holder = spec
            .as_ref()
            .and_then(|spec| spec.holder_identity.as_deref())
            .unwrap_or_default();
        let is_free = holder.is_empty() || now - since >= LEASE_DURATION;
        if holder != self.identity && !is_free {
            return Ok(false);
        }
        lease.spec = Some(self.taken(spec));
        // Fails if another replica has changed the Lease since it was read.
        self.namespace.replace(&self.name, &lease).await.map(|_| true)
    }

    fn taken(&self, before: Option<LeaseSpec>) -> LeaseSpec {
        let before = before.unwrap_or_default();
        let now = MicroTime(Timestamp::now());
        let is_own = before.holder_identity.as_deref() == Some(&self.identity);
        let changes = before.lease_transitions.unwrap_or_default();
        LeaseSpec {
            holder_identity: Some(self.identity.clone()),
            lease_duration_seconds: i32::try_from(LEASE_DURATION.as_secs()).ok(),
            acquire_time: before.acquire_time.filter(|_| is_own).or_else(|| Some(now.clone())),
            renew_time: Some(now),
            lease_transitions: Some(if is_own { changes } else { changes.saturating_add(1) }),
            ..before
        }
    }
}
