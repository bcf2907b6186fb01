//! This node's own certificate and key, for its listeners and its connections.

use std::path::Path;
use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};

use super::certificate::{Certificate, Validity};
use super::{Error, files, signature};

/// A certificate with its key.
#[derive(Clone, Debug)]
pub(super) struct Credentials {
    pub(super) own: Arc<SingleCertAndKey>,
    pub(super) validity: Validity,
    /// The certificates of the file that can be parsed. The first is our own.
    pub(super) chain: Arc<[Certificate]>,
}

/// Reads both files and checks that they match.
pub(super) fn load(cert: &Path, key: &Path, provider: &CryptoProvider) -> Result<Credentials, Error> {
    let chain = files::certificates(cert)?;
    let private = files::private_key(key)?;
    join(cert, key, chain, private, provider)
}

/// Checks that certificate and key match. rustls has such a check, too, but it parses the certificate by stricter rules
/// than Go and refuses some that etcd serves. The paths name both in errors.
pub(super) fn join(
    cert: &Path,
    key: &Path,
    chain: Vec<CertificateDer<'static>>,
    private: PrivateKeyDer<'static>,
    provider: &CryptoProvider,
) -> Result<Credentials, Error> {
    let unusable = |why: String| Error::Identity {
        cert: cert.to_owned(),
        key: key.to_owned(),
        why,
    };
    // `files::certificates` returns at least one certificate, or an error.
    let (own, _) = chain
        .first()
        .map(|first| Certificate::parse(first))
        .transpose()
        .map_err(|refusal| unusable(refusal.to_string()))?
        .ok_or_else(|| unusable("there is no certificate".to_owned()))?;
    signature::check_key(&own.key)
        .map_err(|why| unusable(format!("the key of the certificate cannot be used: {why}")))?;
    let private = provider
        .key_provider
        .load_private_key(private)
        .map_err(|error| unusable(error.to_string()))?;
    let parsed = chain.iter().filter_map(|bytes| Certificate::parse(bytes).ok());
    let parsed = parsed.map(|(certificate, _)| certificate).collect();
    match private.public_key() {
        Some(public) if *public != *own.key => Err(unusable("the key belongs to another certificate".to_owned())),
        _ => Ok(Credentials {
            own: Arc::new(CertifiedKey::new(chain, private).into()),
            validity: own.validity,
            chain: parsed,
        }),
    }
}
