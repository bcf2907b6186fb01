//! Reads the Secrets of a cluster, and writes what [`certificates`] decides.

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt as _;
use kube::api::ObjectMeta;
use quorate_pki::lifetime::Lifetime;
use quorate_pki::names::Host;
use quorate_pki::utc;
use serde_json::json;

use crate::certificates::{self, CertificateError, ClusterName, ExistingSecret, SecretUpdate, Secrets, Settings};
use crate::crd::{ClientMode, Password, TlsMode};
use crate::kubernetes::{self, ErrorKind, Namespace};
use crate::layout::Layout;
use crate::members::Credentials;
use crate::objects::{Cluster, cert_manager, names};
use crate::{metadata, ownership};

/// An entry in the Secret of a user.
pub const PASSWORD: &str = "password";
/// How often the Secrets of users are checked. A rotation of the CA pauses at least this long, so that they follow each
/// step.
pub const USER_SECRETS_INTERVAL: Duration = Duration::from_secs(30);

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
    pub expiry: Option<certificates::Expiry>,
    /// An error that the user has to fix. The cluster goes on with what its members have.
    pub fault: Option<CertificateError>,
}

/// The Secrets that matter for a cluster.
pub struct SecretNames {
    pub client: String,
    pub members: Vec<String>,
    pub mode: ClientMode,
    pub root_password: Option<Password>,
}

impl SecretNames {
    pub fn of(layout: &Layout) -> Self {
        Self {
            client: layout.client_secret.clone(),
            members: layout.member_secrets.clone(),
            mode: layout.client_mode,
            root_password: layout.root_password.clone(),
        }
    }
}

/// Creates the certificates of a `QuorateCluster` that are missing, and renews those that are due.
pub async fn ensure(namespace: &Namespace, cluster: &Cluster<'_>, endpoints: &str) -> Result<(), Error> {
    let mut missing = None;
    match cluster.spec.tls.mode {
        TlsMode::Secrets => {}
        TlsMode::CertManager => {
            if let Some(taken) = ownership::check_issuers(namespace, cluster).await? {
                return Err(CertificateError::Other(taken.to_string()).into());
            }
            for object in cert_manager::issuers(cluster) {
                namespace.apply_dynamic(&object).await?;
            }
            // cert-manager keeps entries that are not its own.
            let secret = format!("{}-client", cluster.name);
            let read = read(namespace, std::slice::from_ref(&secret)).await?;
            if !read.contains_key(&secret) {
                // The caller must retry, even if cert-manager issues the Secret before `check` reads it.
                missing = Some(CertificateError::Missing(secret.clone()));
            }
            let entries = certificates::Entries::from([(certificates::ENDPOINTS.to_owned(), endpoints.to_owned())]);
            let lacks = |found: &ExistingSecret| {
                found
                    .entries
                    .get(certificates::ENDPOINTS)
                    .is_none_or(|old| old != endpoints)
            };
            if found(&read, |_| true).get(&secret).is_some_and(lacks) {
                write(
                    namespace,
                    SecretUpdate { secret, entries },
                    &read,
                    ObjectMeta::default(),
                )
                .await?;
            }
        }
        TlsMode::Operator => {
            let names = own_names(&cluster.name);
            let read = read(namespace, &names).await?;
            // A cluster that was a release of the chart keeps its certificates, which have one CA.
            let is_of_chart =
                |secret: &Secret| is_generated(secret, &cluster.name) && !ownership::is_managed(secret, &cluster.name);
            let [ca, peer_ca, ..] = &names;
            let settings = Settings {
                extra_hosts: &cluster.extra_hosts(),
                has_peer_ca: read.contains_key(peer_ca) || !read.get(ca).is_some_and(is_of_chart),
                ..Settings::new(cluster.lifetime(), endpoints)
            };
            let found = found(&read, |secret| {
                ownership::is_managed(secret, &cluster.name) || is_of_chart(secret)
            });
            let changes = certificates::own(cluster.cluster_name(), settings, &found, utc::now())?;
            for change in changes {
                let metadata = ObjectMeta {
                    labels: Some(cluster.labels()),
                    annotations: Some(names::keep_annotations()),
                    ..ObjectMeta::default()
                };
                write(namespace, change, &read, metadata).await?;
            }
            for secret in read.values().filter(|secret| is_generated(secret, &cluster.name)) {
                metadata::add(namespace, &mut secret.clone(), "labels", &cluster.spec.common_labels).await?;
            }
            protect(namespace, &cluster.name, &read).await?;
        }
    }
    let tls = &cluster.spec.tls;
    let lifetime = tls
        .lifetime
        .parse::<Lifetime>()
        .err()
        .map(|error| format!("tls.lifetime {error}"));
    let mut hosts = tls.extra_hosts.iter().filter_map(|host| host.parse::<Host>().err());
    let invalid = lifetime.or_else(|| hosts.next().map(|error| format!("tls.extraHosts: {error}")));
    match invalid.map(CertificateError::Other).or(missing) {
        Some(fault) => Err(fault.into()),
        None => Ok(()),
    }
}

/// Whether the controller or the chart's Job has issued the certificate in this Secret.
pub fn is_generated(secret: &Secret, cluster: &str) -> bool {
    ownership::is_part_of(secret, cluster) && !secret.annotations().contains_key(names::CERT_MANAGER)
}

/// The Secrets of a `QuorateCluster` whose certificates the controller issues.
pub fn own_names(cluster: &str) -> [String; 5] {
    ["ca", "peer-ca", "server", "peer", "client"].map(|suffix| format!("{cluster}-{suffix}"))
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
    Ok(protect(namespace, cluster, &read).await?)
}

/// Keeps Argo CD from pruning the Secrets that an earlier release has generated.
async fn protect(
    namespace: &Namespace,
    cluster: &str,
    read: &BTreeMap<String, Secret>,
) -> Result<(), kubernetes::Error> {
    for (name, secret) in read
        .iter()
        .filter(|(_, secret)| ownership::is_part_of(*secret, cluster))
    {
        if let Some(patch) = names::keep_patch(secret) {
            namespace.merge::<Secret>(name, &patch).await?;
        }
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
        expiry: None,
        fault: None,
    };
    for name in &names {
        match certificates::check(name, found.get(name), now) {
            Ok(own) => status.expiry = Some(status.expiry.map_or(own, |first| first.earlier(own))),
            Err(fault) => status.fault = status.fault.or(Some(fault)),
        }
    }
    let client = found.remove(&secrets.client).map(|found| found.entries);
    let password = match &secrets.root_password {
        Some(Password { secret, key }) => {
            let found = read(namespace, std::slice::from_ref(secret)).await?;
            let entry = found.get(secret).and_then(|found| found.data.as_ref()?.get(key));
            let Some(text) = entry.and_then(|entry| String::from_utf8(entry.0.clone()).ok()) else {
                let text = format!("the Secret {secret} needs the entry {key} with the password of root, in UTF-8");
                status.fault = Some(CertificateError::Other(text));
                return Ok(status);
            };
            Some(text)
        }
        None => None,
    };
    status.credentials = client.and_then(|mut entries| {
        Some(Credentials {
            password,
            mode: secrets.mode,
            secret: secrets.client.clone(),
            certificate: entries.remove(certificates::CERTIFICATE)?,
            key: entries.remove(certificates::KEY)?,
            trusted_ca: entries.remove(certificates::CA)?,
        })
    });
    Ok(status)
}

/// The digest of the key in a user's certificate; see [`quorate_types::key_pin`].
pub fn key_digest(certificate: &str) -> Option<String> {
    let chain = quorate_pki::certificate::read(certificate).ok()?;
    quorate_runtime::tls::identity::key_digest(&chain.first()?.der)
}

pub async fn read(namespace: &Namespace, names: &[String]) -> Result<BTreeMap<String, Secret>, kubernetes::Error> {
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

pub fn found(secrets: &BTreeMap<String, Secret>, is_own: impl Fn(&Secret) -> bool) -> Secrets {
    let of = |secret: &Secret| ExistingSecret {
        entries: secret
            .data
            .iter()
            .flatten()
            // PEM allows any bytes between its sections. Its reader refuses a replaced byte within one.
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

pub async fn write(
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
            type_: data
                .contains_key(certificates::KEY)
                .then(|| "kubernetes.io/tls".to_owned()),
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
