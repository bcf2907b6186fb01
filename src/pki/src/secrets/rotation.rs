//! Replaces the CA in a Secret while the cluster serves.
//!
//! ```text
//! state       tls.crt     tls.key   next.key   replaced.crt
//! Idle        old         old
//! Trusting    old + new   old       new
//! Reissuing   old + new   new                  old
//! Idle        new         new                  old
//! ```
//!
//! Each step is one write, and the other Secrets follow from the CA's. The caller takes the next step when all members
//! and clients have loaded them, so every connection succeeds, whichever CA has issued the other side's certificate.

use super::{CA, CA_LIFETIME, CERTIFICATE, CertificateError, Entries, KEY, certificates, entry};
use crate::authority::{certificate_of, new_key, read_key};
use crate::{Authority, Certificate, bundle, certificate};

const NEXT_KEY: &str = "next.key";
const REPLACED: &str = "replaced.crt";
/// The request that the last rotation has followed.
const REQUEST: &str = "rotation";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    Idle,
    Trusting,
    Reissuing,
}

impl State {
    pub fn of(ca: &Entries) -> Self {
        let trusted = read(ca, CERTIFICATE);
        let is_trusted = |old: &Certificate| trusted.iter().any(|ca| ca.der == old.der);
        match ca.get(NEXT_KEY) {
            Some(key) if !key.is_empty() => Self::Trusting,
            _ if replaced(ca).iter().any(is_trusted) => Self::Reissuing,
            _ => Self::Idle,
        }
    }
}

/// The CA that the last rotation has replaced. It issues nothing more.
pub(super) fn replaced(ca: &Entries) -> Vec<Certificate> {
    read(ca, REPLACED)
}

fn read(ca: &Entries, name: &str) -> Vec<Certificate> {
    ca.get(name)
        .and_then(|text| certificate::read(text).ok())
        .unwrap_or_default()
}

/// Whether a step is left. Each new text of `request` asks for one rotation.
pub fn is_pending(ca: &Entries, request: Option<&str>) -> bool {
    State::of(ca) != State::Idle || request.is_some_and(|request| ca.get(REQUEST).is_none_or(|last| last != request))
}

/// Whether the Secret of a certificate has all that the present step gives it.
pub fn is_followed(ca: &Entries, leaf: &Entries) -> bool {
    let trusted = read(leaf, CA);
    let own = read(leaf, CERTIFICATE);
    let is_trusted = |ca: &Certificate| trusted.iter().any(|known| known.der == ca.der);
    let is_old = |own: &Certificate| replaced(ca).iter().any(|old| own.is_issued_by(old));
    read(ca, CERTIFICATE).iter().all(is_trusted) && own.first().is_some_and(|own| !is_old(own))
}

/// The entries that the next step changes.
pub fn step(secret: &str, ca: &Entries, request: &str) -> Result<Entries, CertificateError> {
    let failed = |source| CertificateError::Renewal {
        secret: secret.to_owned(),
        source,
    };
    let mut trusted = certificates(secret, ca, CERTIFICATE)?;
    let issuer = read_key(entry(secret, ca, KEY)?).map_err(failed)?;
    let issuer = certificate_of(&issuer, &trusted).cloned();
    let issuer = issuer.ok_or_else(|| failed(crate::Error::OtherKey))?;
    let entries = match State::of(ca) {
        State::Idle => {
            let key = new_key().map_err(failed)?;
            let text = key.serialize_pem();
            trusted.push(Authority::create(key, CA_LIFETIME).map_err(failed)?.certificate);
            vec![
                (CERTIFICATE, bundle::pem(&trusted)),
                (NEXT_KEY, text),
                (REQUEST, request.to_owned()),
            ]
        }
        State::Trusting => vec![
            (KEY, entry(secret, ca, NEXT_KEY)?.clone()),
            (NEXT_KEY, String::new()),
            (REPLACED, bundle::pem([&issuer])),
        ],
        State::Reissuing => {
            let replaced = replaced(ca);
            trusted.retain(|ca| replaced.iter().all(|old| old.der != ca.der));
            vec![(CERTIFICATE, bundle::pem(&trusted))]
        }
    };
    Ok(entries
        .into_iter()
        .map(|(name, text)| (name.to_owned(), text))
        .collect())
}
