//! The certificates of a cluster, which are kept in Secrets.
//!
//! ```text
//! NAME-ca        tls.crt, tls.key                      the CA for clients and the client port
//! NAME-peer-ca   tls.crt, tls.key                      the CA for connections between members
//! NAME-server    tls.crt, tls.key, ca.crt              of NAME-ca
//! NAME-peer      tls.crt, tls.key, ca.crt              of NAME-peer-ca
//! NAME-client    tls.crt, tls.key, ca.crt, endpoints   of NAME-ca, for the user root
//! ```
//!
//! The chart's Job creates one CA for everything, and no NAME-peer-ca. The controller renews its certificates, too.
//!
//! This module decides, and has no I/O. Members read their files again by themselves, so a renewal restarts nothing. It
//! keeps the key: certificate and key match at every moment, whichever of them the kubelet has brought up to date.
//!
//! Invariants: only a [`rotation`] replaces a CA. Keys are in no log and no message.

pub mod hosts;
pub mod rotation;

use std::collections::{BTreeMap, BTreeSet};

use crate::authority::{certificate_of, new_key, read_key};
use crate::lifetime::Lifetime;
use crate::names::Host;
use crate::{Authority, Certificate, Role, bundle, certificate};
use jiff::SignedDuration;
use jiff::civil::DateTime;

pub const CERTIFICATE: &str = "tls.crt";
pub const KEY: &str = "tls.key";
pub const CA: &str = "ca.crt";
pub const ENDPOINTS: &str = "endpoints";

/// Argo CD takes an object without an owner for its own if the instance label names an Application, and would prune it.
pub const KEEP_ANNOTATIONS: [(&str, &str); 2] = [
    ("argocd.argoproj.io/compare-options", "IgnoreExtraneous"),
    ("argocd.argoproj.io/sync-options", "Prune=false,Delete=false"),
];

/// How long a new CA is valid.
const CA_LIFETIME: SignedDuration = SignedDuration::from_hours(3650 * 24);

/// The entries of a Secret. They have no `Debug`, so that no log can contain them.
pub type Entries = BTreeMap<String, String>;

/// A Secret that exists.
pub struct ExistingSecret {
    pub entries: Entries,
    /// It was created for this cluster: by the controller for a `QuorateCluster`, or by the Job for a release of the
    /// chart.
    pub is_own: bool,
    /// cert-manager keeps it up to date.
    pub is_managed: bool,
}

/// The Secrets of a cluster that exist, by name.
pub type Secrets = BTreeMap<String, ExistingSecret>;

/// A Secret that must be created or changed. Entries that are not named here stay.
pub struct SecretUpdate {
    pub secret: String,
    pub entries: Entries,
}

/// Why the certificates of a cluster can't be used or renewed. The text says what the user can do.
#[derive(Debug, thiserror::Error)]
pub enum CertificateError {
    #[error("the Secret {0} is missing: create it with the entries tls.crt, tls.key and ca.crt")]
    Missing(String),
    #[error(
        "the Secret {0} is missing, and it has the CA of this cluster: restore it. Members and clients work on until their \
         certificates expire"
    )]
    CaMissing(String),
    #[error("the Secret {0} exists, and the controller has not made it: delete it, or give the cluster another name")]
    Foreign(String),
    /// A name is taken, or a setting is invalid.
    #[error("{0}")]
    Other(String),
    #[error("the Secret {secret} has no entry {entry}: add it")]
    NoEntry { secret: String, entry: &'static str },
    #[error("the entry {entry} of the Secret {secret} can't be used: {source}")]
    Unusable {
        secret: String,
        entry: &'static str,
        source: crate::Error,
    },
    #[error("the key in the Secret {0} belongs to another certificate: put both from the same source there")]
    OtherKey(String),
    #[error("the certificate in the Secret {secret} expired on {on}: replace it")]
    Expired { secret: String, on: jiff::civil::Date },
    #[error("certificates of the Secret {secret} can't be renewed: {source}")]
    Renewal { secret: String, source: crate::Error },
    #[error("the certificate in the Secret {0} expires soon, and another program made it: renew it there")]
    OtherProgram(String),
}

/// A certificate that a cluster needs.
struct Leaf {
    role: Role,
    /// The cluster, or the user of a client certificate.
    owner: String,
    secret: String,
    /// The Secret of the CA.
    ca: String,
    /// `None`: those of the certificate that exists.
    hosts: Option<Vec<Host>>,
    lifetime: Option<SignedDuration>,
}

/// Where the members of a cluster are.
#[derive(Clone, Copy, Debug)]
pub struct ClusterName<'a> {
    pub cluster: &'a str,
    pub namespace: &'a str,
    pub domain: &'a str,
}

impl ClusterName<'_> {
    fn owner(self, role: Role) -> String {
        match role {
            Role::Client => "root",
            Role::Server | Role::Peer => self.cluster,
        }
        .to_owned()
    }
}

/// What the certificates from a cluster's own CAs must be like.
#[derive(Clone, Copy, Debug)]
pub struct Settings<'a> {
    pub lifetime: Lifetime,
    pub ca_lifetime: Lifetime,
    pub endpoints: &'a str,
    /// More names for the server certificate.
    pub extra_hosts: &'a [Host],
    /// Otherwise one CA issues all certificates.
    pub has_peer_ca: bool,
}

impl<'a> Settings<'a> {
    pub fn new(lifetime: Lifetime, endpoints: &'a str) -> Self {
        Self {
            lifetime,
            ca_lifetime: Lifetime(CA_LIFETIME),
            endpoints,
            extra_hosts: &[],
            has_peer_ca: true,
        }
    }
}

const ROLES: [(Role, &str, &str); 3] = [
    (Role::Server, "server", "ca"),
    (Role::Peer, "peer", "peer-ca"),
    (Role::Client, "client", "ca"),
];

/// The updates that give a cluster certificates from its own CAs, which are created if there are none.
pub fn own(
    cluster_name: ClusterName<'_>,
    settings: Settings<'_>,
    secrets: &Secrets,
    now: DateTime,
) -> Result<Vec<SecretUpdate>, CertificateError> {
    let name = |suffix: &str| format!("{}-{suffix}", cluster_name.cluster);
    let all = ["ca", "peer-ca", "server", "peer", "client"].map(name);
    if let Some(foreign) = all
        .iter()
        .find(|name| secrets.get(*name).is_some_and(|found| !found.is_own))
    {
        return Err(CertificateError::Foreign(foreign.clone()));
    }
    let Settings {
        lifetime, endpoints, ..
    } = settings;
    let mut changes = Vec::new();
    for (role, suffix, ca) in ROLES {
        let leaf = Leaf {
            role,
            owner: cluster_name.owner(role),
            secret: name(suffix),
            ca: name(if settings.has_peer_ca { ca } else { "ca" }),
            hosts: Some(hosts::of(role, cluster_name, settings.extra_hosts)),
            lifetime: Some(lifetime.0),
        };
        let new_ca = changes.iter().find(|change: &&SecretUpdate| change.secret == leaf.ca);
        let ca = match (new_ca, secrets.get(&leaf.ca)) {
            (Some(new), _) => new.entries.clone(),
            (None, Some(found)) => found.entries.clone(),
            // Others may still trust the lost one, so a new CA would separate them from the members.
            (None, None) if secrets.contains_key(&leaf.secret) => return Err(CertificateError::CaMissing(leaf.ca)),
            (None, None) => {
                let entries = new_ca_entries(settings.ca_lifetime).map_err(|source| CertificateError::Renewal {
                    secret: leaf.ca.clone(),
                    source,
                })?;
                changes.push(SecretUpdate {
                    secret: leaf.ca.clone(),
                    entries: entries.clone(),
                });
                entries
            }
        };
        let mut entries = leaf.issued(&ca, secrets.get(&leaf.secret), now)?;
        let has_endpoints = |found: &ExistingSecret| found.entries.get(ENDPOINTS).is_some_and(|old| old == endpoints);
        if role == Role::Client && !secrets.get(&leaf.secret).is_some_and(has_endpoints) {
            entries.insert(ENDPOINTS.to_owned(), endpoints.to_owned());
        }
        if !entries.is_empty() {
            changes.push(SecretUpdate {
                secret: leaf.secret,
                entries,
            });
        }
    }
    Ok(changes)
}

/// Renews the certificates that the chart's Job has created. It creates none that are missing, and leaves those of
/// another CA alone.
pub fn renewed(
    cluster_name: ClusterName<'_>,
    secrets: &Secrets,
    now: DateTime,
) -> Result<Vec<SecretUpdate>, CertificateError> {
    let name = |suffix: &str| format!("{}-{suffix}", cluster_name.cluster);
    let Some(ca) = secrets.get(&name("ca")).filter(|ca| !ca.is_managed) else {
        return Ok(Vec::new());
    };
    let mut changes = Vec::new();
    for (role, suffix, _) in ROLES {
        let leaf = Leaf {
            role,
            owner: cluster_name.owner(role),
            secret: name(suffix),
            ca: name("ca"),
            hosts: None,
            lifetime: None,
        };
        let Some(found) = secrets
            .get(&leaf.secret)
            .filter(|found| found.is_own && !found.is_managed)
        else {
            continue;
        };
        let trusted = certificates(&leaf.ca, &ca.entries, CERTIFICATE)?;
        let old = Pair::read(&leaf.secret, &found.entries)?.certificate;
        if !trusted.iter().any(|ca| old.is_issued_by(ca)) {
            continue;
        }
        let mut entries = leaf.issued(&ca.entries, Some(found), now)?;
        // A further CA in the bundle is part of a rotation by hand.
        let bundle = certificates(&leaf.secret, &found.entries, CA).unwrap_or_default();
        let replaced = rotation::replaced(&ca.entries);
        if !bundle
            .iter()
            .all(|old| trusted.iter().chain(&replaced).any(|ca| ca.der == old.der))
        {
            entries.remove(CA);
        }
        if !entries.is_empty() {
            changes.push(SecretUpdate {
                secret: leaf.secret,
                entries,
            });
        }
    }
    Ok(changes)
}

/// The entries that give an application's Secret a certificate for `user`. `ca`: the name and the entries of the CA's
/// Secret.
pub fn for_user(
    user: &str,
    secret: &str,
    ca: (&str, &Entries),
    found: Option<&ExistingSecret>,
    lifetime: SignedDuration,
    now: DateTime,
) -> Result<Entries, CertificateError> {
    let leaf = Leaf {
        role: Role::Client,
        owner: user.to_owned(),
        secret: secret.to_owned(),
        ca: ca.0.to_owned(),
        hosts: Some(Vec::new()),
        lifetime: Some(lifetime),
    };
    leaf.issued(ca.1, found, now)
}

fn new_ca_entries(lifetime: Lifetime) -> Result<Entries, crate::Error> {
    let key = new_key()?;
    let text = key.serialize_pem();
    let authority = Authority::create(key, lifetime.0)?;
    Ok([
        (CERTIFICATE.to_owned(), bundle::pem([&authority.certificate])),
        (KEY.to_owned(), text),
    ]
    .into())
}

impl Leaf {
    /// The entries that must change. None if the certificate can stay.
    fn issued(&self, ca: &Entries, found: Option<&ExistingSecret>, now: DateTime) -> Result<Entries, CertificateError> {
        let trusted = certificates(&self.ca, ca, CERTIFICATE)?;
        let bundle = entry(&self.ca, ca, CERTIFICATE)?;
        let old = match found.map(|found| Pair::read(&self.secret, &found.entries)) {
            // Only the certificate could tell what the new one is for.
            Some(Err(fault)) if self.hosts.is_none() => return Err(fault),
            old => old.and_then(Result::ok),
        };
        let mut entries = Entries::new();
        if found.and_then(|found| found.entries.get(CA)) != Some(bundle) {
            entries.insert(CA.to_owned(), bundle.clone());
        }
        let is_replaced = |old: &Pair| rotation::replaced(ca).iter().any(|ca| old.certificate.is_issued_by(ca));
        if old
            .as_ref()
            .is_some_and(|old| self.is_good(old, &trusted, now) && !is_replaced(old))
        {
            return Ok(entries);
        }
        let failed = |source| CertificateError::Renewal {
            secret: self.secret.clone(),
            source,
        };
        let old_hosts = || old.as_ref().map(|old| old.certificate.hosts.clone());
        let hosts = self.hosts.clone().or_else(old_hosts).unwrap_or_default();
        let authority = read_key(entry(&self.ca, ca, KEY)?).and_then(|key| Authority::new(&trusted, key));
        let authority = authority.map_err(|source| CertificateError::Unusable {
            secret: self.ca.clone(),
            entry: KEY,
            source,
        })?;
        let lifetime = self
            .lifetime
            .or_else(|| old.as_ref().map(|old| old.certificate.next_lifetime(&trusted)));
        let lifetime = lifetime.unwrap_or(Lifetime::YEAR.0);
        let issue = |key| {
            authority
                .issue(self.role, &self.owner, &hosts, lifetime, key)
                .map_err(failed)
        };
        let issued = match &old {
            Some(old) => issue(&old.key)?,
            None => {
                let key = new_key().map_err(failed)?;
                entries.insert(KEY.to_owned(), key.serialize_pem());
                issue(&key)?
            }
        };
        if self.hosts.is_none() && old.is_some_and(|old| !issued.certificate.replaces(&old.certificate)) {
            return Err(CertificateError::OtherProgram(self.secret.clone()));
        }
        entries.insert(CERTIFICATE.to_owned(), issued.pem);
        Ok(entries)
    }

    fn is_good(&self, old: &Pair, trusted: &[Certificate], now: DateTime) -> bool {
        let set = |hosts: &[Host]| hosts.iter().cloned().collect::<BTreeSet<_>>();
        let has_hosts = |hosts: &Vec<Host>| set(hosts) == set(&old.certificate.hosts);
        let issuer = trusted.iter().find(|ca| old.certificate.is_issued_by(ca));
        // A new certificate would end with the CA, too.
        let expires_with_ca = issuer.is_some_and(|ca| ca.not_after <= old.certificate.not_after);
        issuer.is_some()
            && (expires_with_ca || !old.certificate.is_due(now))
            && self.hosts.as_ref().is_none_or(has_hosts)
    }
}

/// A certificate with its key.
struct Pair {
    certificate: Certificate,
    key: crate::KeyPair,
}

impl Pair {
    fn read(secret: &str, entries: &Entries) -> Result<Self, CertificateError> {
        let mut chain = certificates(secret, entries, CERTIFICATE)?;
        let key = read_key(entry(secret, entries, KEY)?).map_err(|source| CertificateError::Unusable {
            secret: secret.to_owned(),
            entry: KEY,
            source,
        })?;
        chain.truncate(1); // those that follow are of intermediate CAs
        match (certificate_of(&key, &chain).is_some(), chain.pop()) {
            (true, Some(certificate)) => Ok(Self { certificate, key }),
            _ => Err(CertificateError::OtherKey(secret.to_owned())),
        }
    }
}

fn entry<'a>(secret: &str, entries: &'a Entries, entry: &'static str) -> Result<&'a String, CertificateError> {
    entries.get(entry).ok_or_else(|| CertificateError::NoEntry {
        secret: secret.to_owned(),
        entry,
    })
}

fn certificates(secret: &str, entries: &Entries, name: &'static str) -> Result<Vec<Certificate>, CertificateError> {
    certificate::read(entry(secret, entries, name)?).map_err(|source| CertificateError::Unusable {
        secret: secret.to_owned(),
        entry: name,
        source,
    })
}

/// When certificates end, and from when their renewal is overdue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Expiry {
    pub not_after: DateTime,
    pub renewal_due: DateTime,
}

impl Expiry {
    /// A certificate is renewed when a third of its lifetime is left.
    fn of(certificate: &Certificate) -> Self {
        let margin = (certificate.lifetime() / 4).min(SignedDuration::from_hours(7 * 24));
        Self {
            not_after: certificate.not_after,
            renewal_due: certificate.not_after.saturating_sub(margin),
        }
    }

    pub fn earlier(self, other: Self) -> Self {
        Self {
            not_after: self.not_after.min(other.not_after),
            renewal_due: self.renewal_due.min(other.renewal_due),
        }
    }
}

/// Checks a Secret that members mount, also one that the user created. The expiry includes the certificate's issuers.
pub fn check(secret: &str, found: Option<&ExistingSecret>, now: DateTime) -> Result<Expiry, CertificateError> {
    let found = found.ok_or_else(|| CertificateError::Missing(secret.to_owned()))?;
    let mut authorities = certificates(secret, &found.entries, CA)?;
    let mut last = Pair::read(secret, &found.entries)?.certificate;
    authorities.extend(certificates(secret, &found.entries, CERTIFICATE)?.into_iter().skip(1));
    // A renewed authority replaces its earlier certificates.
    authorities.sort_by_key(|authority| authority.not_after);
    let mut expiry = Expiry::of(&last);
    while let Some(at) = authorities.iter().rposition(|issuer| last.is_issued_by(issuer)) {
        last = authorities.remove(at);
        expiry = expiry.earlier(Expiry::of(&last));
        if last.is_issued_by(&last) {
            break;
        }
    }
    if expiry.not_after <= now {
        return Err(CertificateError::Expired {
            secret: secret.to_owned(),
            on: expiry.not_after.date(),
        });
    }
    Ok(expiry)
}

#[cfg(test)]
mod tests;
