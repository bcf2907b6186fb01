//! Checks the Secrets of a cluster: at the start, now and then, and when no member accepts the certificate that the
//! controller has.

use std::time::Duration;

use jiff::civil::DateTime;
use tokio::time::Instant;

use super::{Context, RoundError};
use crate::apply;
use crate::certificates::CertificateError;
use crate::conditions::{CERTIFICATES, ClusterCondition};
use crate::crd::{QuorateCluster, TlsMode};
use crate::kubernetes::Namespace;
use crate::layout::Layout;
use crate::objects::{Cluster, statefulset};
use crate::reason::Reason;
use crate::secrets::{self, SecretNames, SecretStatus};

const INTERVAL: Duration = Duration::from_secs(600);
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Default)]
pub struct Certificates {
    checked_at: Option<Instant>,
    generation: Option<i64>,
    expires: Option<DateTime>,
    fault: Option<CertificateError>,
}

impl Certificates {
    /// `is_reachable`: a member has responded in the last round, and no pod may be waiting for a Secret.
    pub fn is_due(&self, generation: Option<i64>, is_reachable: bool) -> bool {
        let interval = if is_reachable && self.fault.is_none() {
            INTERVAL
        } else {
            RETRY_INTERVAL
        };
        self.generation != generation
            || self
                .checked_at
                .is_none_or(|checked_at| checked_at.elapsed() >= interval)
    }

    /// Begins a pass: a renewal, and then [`Self::check`]. The certificates stay due until the pass is complete.
    pub fn begin(&mut self) {
        self.checked_at = None;
        self.fault = None;
    }

    /// Creates the certificates that a `QuorateCluster` lacks. `has_members`: there is a StatefulSet already.
    pub async fn ensure(
        &mut self,
        context: &Context,
        namespace: &Namespace,
        owner: &QuorateCluster,
        has_members: bool,
    ) -> Result<(), RoundError> {
        let cluster = Cluster::new(owner, &context.defaults.domain);
        let endpoints = apply::endpoints(owner, &context.defaults.domain).join(",");
        match secrets::ensure(namespace, &cluster, &endpoints).await {
            Ok(()) => {}
            Err(secrets::Error::Kubernetes(error)) => return Err(error.into()),
            Err(secrets::Error::Certificate(fault)) => self.fault = Some(fault),
        }
        if !has_members && self.fault.is_none() {
            // cert-manager needs some seconds. Pods would wait for the Secrets without saying so.
            let used = SecretNames {
                client: statefulset::secret(&cluster, "client"),
                members: ["server", "peer"]
                    .map(|role| statefulset::secret(&cluster, role))
                    .into(),
                mode: owner.spec.clients.mode,
                root_password: owner.spec.clients.root_password.clone(),
            };
            self.fault = secrets::check(namespace, &used).await?.fault;
        }
        match &self.fault {
            Some(CertificateError::Missing(secret)) if !has_members && owner.spec.tls.mode == TlsMode::CertManager => {
                Err(RoundError::Waiting(format!(
                    "waits until cert-manager has issued the Secret {secret}"
                )))
            }
            // The members go on with the certificates that they have.
            Some(fault) if !has_members => Err(RoundError::Stalled {
                reason: Reason::CertificateMissing,
                message: fault.to_string(),
            }),
            _ => Ok(()),
        }
    }

    /// Renews the certificates of a cluster of the chart.
    pub async fn renew(&mut self, namespace: &Namespace, layout: &Layout) -> Result<(), RoundError> {
        match secrets::renew(namespace, layout.name(), layout.cluster_domain()).await {
            Ok(()) => Ok(()),
            Err(secrets::Error::Kubernetes(error)) => Err(error.into()),
            Err(secrets::Error::Certificate(fault)) => {
                self.fault = Some(fault);
                Ok(())
            }
        }
    }

    /// Reads what the members and the controller use now.
    pub async fn check(
        &mut self,
        namespace: &Namespace,
        layout: &Layout,
        generation: Option<i64>,
    ) -> Result<SecretStatus, RoundError> {
        let mut status = secrets::check(namespace, &SecretNames::of(layout)).await?;
        self.fault = self.fault.take().or(status.fault.take());
        self.expires = status.expiry.map(|expiry| expiry.not_after);
        self.checked_at = Some(Instant::now());
        self.generation = generation;
        Ok(status)
    }

    pub fn fault(&self) -> Option<&CertificateError> {
        self.fault.as_ref()
    }

    pub fn condition(&self) -> ClusterCondition {
        match (&self.fault, self.expires) {
            (Some(fault), _) => ClusterCondition::new(CERTIFICATES, false, Reason::CertificateFault, fault.to_string()),
            (None, Some(end)) => {
                let text = format!("the first certificate expires on {}", end.date());
                ClusterCondition::new(CERTIFICATES, true, Reason::Valid, text)
            }
            (None, None) => ClusterCondition {
                is_true: None,
                ..ClusterCondition::new(
                    CERTIFICATES,
                    false,
                    Reason::NotRead,
                    "the controller has not read them yet",
                )
            },
        }
    }
}
