//! Issues certificates into the directory, new ones and those that replace others.

use anyhow::{Context as _, Result, bail, ensure};
use jiff::SignedDuration;
use quorate_pki::authority::{certificate_of, new_key};
use quorate_pki::names::Host;
use quorate_pki::{Authority, Certificate, Error, Issued};
use rcgen::PublicKeyData;

use super::directory::{Leaf, PkiDir, StagedFile};
use super::load;

/// Issues the certificate of `leaf`. It gets the key that is there, so that only one file changes: certificate and key
/// match at every moment, whenever a node reads them.
pub fn issue(authority: &Authority, leaf: &Leaf, hosts: &[Host], lifetime: SignedDuration) -> Result<Certificate> {
    if leaf.key().exists() {
        let key = load::key(&leaf.key())?;
        return commit(leaf, sign(authority, leaf, hosts, lifetime, &key)?);
    }
    match leaf.read()? {
        // The private key is kept elsewhere, and the certificate holds all that is needed.
        Some(old) => commit(leaf, sign(authority, leaf, hosts, lifetime, &old.kept_key()?)?),
        None => issue_with_new_key(authority, leaf, hosts, lifetime),
    }
}

fn sign(
    authority: &Authority,
    leaf: &Leaf,
    hosts: &[Host],
    lifetime: SignedDuration,
    key: &impl PublicKeyData,
) -> Result<Issued> {
    match authority.issue(leaf.role, &leaf.owner, hosts, lifetime, key) {
        Err(error @ Error::Expired(_)) => {
            bail!("{error}: replace it, beginning with `quoratectl pki rotate-ca begin`")
        }
        issued => issued.with_context(|| format!("issue {}", leaf.cert().display())),
    }
}

fn commit(leaf: &Leaf, issued: Issued) -> Result<Certificate> {
    StagedFile::cert(&leaf.cert(), &issued.pem)?.commit()?;
    Ok(issued.certificate)
}

/// Issues a certificate with a new key. Both files are complete before the first one gets its name, so they match again
/// after microseconds. Between the two, Quorate keeps the old pair, and etcd refuses connections. If the process exits
/// there, the next renewal finds the mismatch and issues a certificate for the key.
pub fn issue_with_new_key(
    authority: &Authority,
    leaf: &Leaf,
    hosts: &[Host],
    lifetime: SignedDuration,
) -> Result<Certificate> {
    let key = new_key()?;
    let issued = sign(authority, leaf, hosts, lifetime, &key)?;
    let key = StagedFile::key(&leaf.key(), &key.serialize_pem())?;
    let cert = StagedFile::cert(&leaf.cert(), &issued.pem)?;
    key.commit()?;
    cert.commit()?;
    Ok(issued.certificate)
}

/// The reason why a certificate can't stay as it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    OtherKey,
    UnknownIssuer,
}

impl Fault {
    pub const fn text(self) -> &'static str {
        match self {
            Self::OtherKey => "its key belongs to another certificate",
            Self::UnknownIssuer => "it was issued by a CA that is not in ca.pem",
        }
    }
}

/// Checks a certificate against its key, if that is there, and against the CAs that are trusted.
pub fn fault(leaf: &Leaf, certificate: &Certificate, trusted: &[Certificate]) -> Result<Option<Fault>> {
    if !trusted.iter().any(|ca| certificate.is_issued_by(ca)) {
        return Ok(Some(Fault::UnknownIssuer));
    }
    if !leaf.key().exists() {
        return Ok(None);
    }
    let key = load::key(&leaf.key())?;
    let is_own = certificate_of(&key, std::slice::from_ref(certificate)).is_some();
    Ok((!is_own).then_some(Fault::OtherKey))
}

/// Issues a certificate in place of `old`, with the same names and usages.
pub fn reissue(
    authority: &Authority,
    leaf: &Leaf,
    old: &Certificate,
    lifetime: SignedDuration,
    new_key: bool,
) -> Result<Certificate> {
    // What this program would issue today for the same names. It differs if another program made the certificate.
    let same = sign(authority, leaf, &old.hosts, lifetime, &old.kept_key()?)?.certificate;
    if !same.replaces(old) {
        bail!("another program made it, because its subject, names or usages differ: renew it there");
    }
    if new_key {
        issue_with_new_key(authority, leaf, &old.hosts, lifetime)
    } else {
        issue(authority, leaf, &old.hosts, lifetime)
    }
}

/// Loads the CA that issues certificates.
pub fn authority(pki: &PkiDir, trusted: &[Certificate]) -> Result<Authority> {
    ensure!(
        pki.ca_key().exists(),
        "{} is missing, and certificates can't be issued without it: copy it back from where you keep it, or replace \
         the CA, beginning with `quoratectl pki rotate-ca begin`",
        pki.ca_key().display()
    );
    load::authority(trusted, &pki.bundle(), &pki.ca_key())
}
