//! Reads the Secrets of a cluster, and writes what [`certificates`] decides.

use std::collections::BTreeMap;

use jiff::civil::DateTime;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt as _;
use kube::api::ObjectMeta;
use quorate_pki::lifetime::Lifetime;
use quorate_pki::utc;
use serde_json::json;

use crate::certificates::{self, CertificateError, ClusterName, ExistingSecret, SecretUpdate, Secrets};
use crate::crd::TlsMode;
use crate::kubernetes::{self, ErrorKind, Namespace};
use crate::members::Credentials;
use crate::objects::{Cluster, cert_manager, names};
use crate::ownership;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Kubernetes(#[from] kubernetes::Error),
    #[error(transparent)]
    Certificate(#[from] CertificateError),
}

/// The result of checking the Secrets.
pub struct SecretStatus {
    pub credentials: Option<Credentials>,
    /// When the first certificate of the members and of the controller expires.
    pub expires: Option<DateTime>,
    /// An error that the user has to fix. The cluster goes on with what its members have.
    pub fault: Option<CertificateError>,
}

/// The Secrets that matter for a cluster.
pub struct SecretNames {
    pub client: String,
    pub members: Vec<String>,
}

/// Creates the certificates of a `QuorateCluster` that are missing, and renews those that are due.
pub async fn ensure(namespace: &Namespace, cluster: &Cluster<'_>, endpoints: &str) -> Result<(), Error> {
    match cluster.spec.tls.mode {
        TlsMode::Secrets => {}
        TlsMode::CertManager => {
            if let Some(taken) = ownership::check_issuers(namespace, cluster).await? {
                return Err(CertificateError::NameTaken(taken).into());
            }
            for object in cert_manager::issuers(cluster) {
                namespace.apply_dynamic(&object).await?;
            }
        }
        TlsMode::Operator => {
            let names =
                ["ca", "peer-ca", "server", "peer", "client"].map(|suffix| format!("{}-{suffix}", cluster.name));
            let read = read(namespace, &names).await?;
            let cluster_name = ClusterName {
                cluster: &cluster.name,
                namespace: &cluster.namespace,
                domain: cluster.domain,
            };
            let lifetime = cluster.spec.tls.lifetime.parse().unwrap_or(Lifetime::YEAR);
            let now = utc::now();
            let found = found(&read, |secret| ownership::is_managed(secret, &cluster.name));
            let changes = certificates::own(cluster_name, lifetime, endpoints, &found, now)?;
            for change in changes {
                let metadata = ObjectMeta {
                    labels: Some(names::labels(&cluster.name)),
                    owner_references: cluster.owner.clone().map(|owner| vec![owner]),
                    ..ObjectMeta::default()
                };
                write(namespace, change, &read, metadata).await?;
            }
        }
    }
    Ok(())
}

/// Renews the certificates of a cluster of the chart.
pub async fn renew(namespace: &Namespace, cluster: &str, domain: &str) -> Result<(), Error> {
    let names = ["ca", "server", "peer", "client"].map(|suffix| format!("{cluster}-{suffix}"));
    let read = read(namespace, &names).await?;
    let cluster_name = ClusterName {
        cluster,
        namespace: &namespace.name,
        domain,
    };
    let found = found(&read, |secret| ownership::is_part_of(secret, cluster));
    for change in certificates::renewed(cluster_name, &found, utc::now())? {
        write(namespace, change, &read, ObjectMeta::default()).await?;
    }
    Ok(())
}

/// Reads and checks the Secrets that the members and the controller use.
pub async fn check(namespace: &Namespace, secrets: &SecretNames) -> Result<SecretStatus, kubernetes::Error> {
    let mut names = secrets.members.clone();
    names.push(secrets.client.clone());
    let mut found = found(&read(namespace, &names).await?, |_| false);
    let now = utc::now();
    let mut status = SecretStatus {
        credentials: None,
        expires: None,
        fault: None,
    };
    for name in &names {
        match certificates::check(name, found.get(name), now) {
            Ok(end) => status.expires = Some(status.expires.map_or(end, |first| first.min(end))),
            Err(fault) => status.fault = status.fault.or(Some(fault)),
        }
    }
    let client = found.remove(&secrets.client).map(|found| found.entries);
    status.credentials = client.and_then(|mut entries| {
        Some(Credentials {
            secret: secrets.client.clone(),
            certificate: entries.remove(certificates::CERTIFICATE)?,
            key: entries.remove(certificates::KEY)?,
            trusted_ca: entries.remove(certificates::CA)?,
        })
    });
    Ok(status)
}

async fn read(namespace: &Namespace, names: &[String]) -> Result<BTreeMap<String, Secret>, kubernetes::Error> {
    let reads = names.iter().map(|name| async move {
        let secret = namespace.get::<Secret>(name).await?;
        Ok::<_, kubernetes::Error>(secret.map(|secret| (name.clone(), secret)))
    });
    Ok(futures_util::future::try_join_all(reads)
        .await?
        .into_iter()
        .flatten()
        .collect())
}

fn found(secrets: &BTreeMap<String, Secret>, is_own: impl Fn(&Secret) -> bool) -> Secrets {
    let of = |secret: &Secret| ExistingSecret {
        entries: secret
            .data
            .iter()
            .flatten()
            .map(|(key, value)| (key.clone(), String::from_utf8_lossy(&value.0).into_owned()))
            .collect(),
        is_own: is_own(secret),
        is_managed: secret.annotations().contains_key(names::CERT_MANAGER),
    };
    secrets
        .iter()
        .map(|(name, secret)| (name.clone(), of(secret)))
        .collect()
}

async fn write(
    namespace: &Namespace,
    change: SecretUpdate,
    read: &BTreeMap<String, Secret>,
    metadata: ObjectMeta,
) -> Result<(), kubernetes::Error> {
    let data: BTreeMap<String, ByteString> = change
        .entries
        .into_iter()
        .map(|(key, text)| (key, ByteString(text.into_bytes())))
        .collect();
    let Some(old) = read.get(&change.secret) else {
        let secret = Secret {
            metadata: ObjectMeta {
                name: Some(change.secret),
                ..metadata
            },
            type_: Some("kubernetes.io/tls".to_owned()),
            data: Some(data),
            ..Secret::default()
        };
        return namespace.create(&secret).await.map(drop);
    };
    let patch = json!({ "metadata": { "resourceVersion": old.resource_version() }, "data": data });
    match namespace.merge::<Secret>(&change.secret, &patch).await {
        // Another client was faster. If its certificate is no better, the next check finds that out.
        Err(error) if error.kind == ErrorKind::Conflict => Ok(()),
        written => written.map(drop),
    }
}
