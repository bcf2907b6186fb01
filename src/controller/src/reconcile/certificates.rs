//! Looks at the Secrets of a cluster: at the start, now and then, and when no member accepts the certificate that the
//! controller has.

use std::time::Duration;

use time::OffsetDateTime;
use tokio::time::Instant;

use super::{Context, Trouble};
use crate::certificates::Fault;
use crate::certify::{self, Certified, Use};
use crate::crd::QuorateCluster;
use crate::kubernetes::Namespace;
use crate::layout::Layout;
use crate::objects::{Cluster, members};
use crate::provide;
use crate::report::{CERTIFICATES, Said};

const INTERVAL: Duration = Duration::from_secs(600);
const INTERVAL_IN_TROUBLE: Duration = Duration::from_secs(10);

#[derive(Default)]
pub struct Certificates {
    looked: Option<Instant>,
    generation: Option<i64>,
    expires: Option<OffsetDateTime>,
    fault: Option<Fault>,
}

impl Certificates {
    /// `is_heard`: a member has answered in the last round.
    pub fn is_due(&self, generation: Option<i64>, is_heard: bool) -> bool {
        let interval = match is_heard && self.fault.is_none() {
            true => INTERVAL,
            false => INTERVAL_IN_TROUBLE,
        };
        self.generation != generation || self.looked.is_none_or(|looked| looked.elapsed() >= interval)
    }

    /// Begins a pass: a renewal, and then [`Self::look`]. The certificates stay due until the pass is complete.
    pub fn begin(&mut self) {
        (self.looked, self.fault) = (None, None);
    }

    /// Makes the certificates that a `QuorateCluster` lacks. `has_members`: there is a StatefulSet already.
    pub async fn provide(
        &mut self,
        context: &Context,
        namespace: &Namespace,
        owner: &QuorateCluster,
        has_members: bool,
    ) -> Result<(), Trouble> {
        let cluster = Cluster::new(owner, &context.defaults.domain);
        let endpoints = provide::endpoints(owner, &context.defaults.domain).join(",");
        match certify::provide(namespace, &cluster, &endpoints).await {
            Ok(()) => {}
            Err(certify::Error::Kubernetes(error)) => return Err(error.into()),
            Err(certify::Error::Fault(fault)) => self.fault = Some(fault),
        }
        if !has_members && self.fault.is_none() {
            // cert-manager needs some seconds. Pods would wait for the Secrets without saying so.
            let used = Use {
                client: members::secret(&cluster, "client"),
                members: ["server", "peer"].map(|role| members::secret(&cluster, role)).into(),
            };
            self.fault = certify::check(namespace, &used).await?.fault;
        }
        match &self.fault {
            // The members go on with the certificates that they have.
            Some(fault) if !has_members => Err(Trouble::Stalled {
                reason: "CertificateMissing",
                message: fault.to_string(),
            }),
            _ => Ok(()),
        }
    }

    /// Renews the certificates of a cluster of the chart.
    pub async fn renew(&mut self, namespace: &Namespace, layout: &Layout) -> Result<(), Trouble> {
        match certify::renew(namespace, layout.name(), layout.cluster_domain()).await {
            Ok(()) => Ok(()),
            Err(certify::Error::Kubernetes(error)) => Err(error.into()),
            Err(certify::Error::Fault(fault)) => {
                self.fault = Some(fault);
                Ok(())
            }
        }
    }

    /// Reads what the members and the controller use now.
    pub async fn look(
        &mut self,
        namespace: &Namespace,
        layout: &Layout,
        generation: Option<i64>,
    ) -> Result<Certified, Trouble> {
        let used = Use {
            client: layout.client_secret.clone(),
            members: layout.member_secrets.clone(),
        };
        let mut certified = certify::check(namespace, &used).await?;
        self.fault = self.fault.take().or(certified.fault.take());
        self.expires = certified.expires;
        self.looked = Some(Instant::now());
        self.generation = generation;
        Ok(certified)
    }

    pub fn said(&self) -> Said {
        match (&self.fault, self.expires) {
            (Some(fault), _) => Said::new(CERTIFICATES, false, "CertificateFault", fault.to_string()),
            (None, Some(end)) => {
                let text = format!("the first certificate expires on {}", end.date());
                Said::new(CERTIFICATES, true, "Valid", text)
            }
            (None, None) => Said {
                is_true: None,
                ..Said::new(CERTIFICATES, false, "NotRead", "the controller has not read them yet")
            },
        }
    }
}
