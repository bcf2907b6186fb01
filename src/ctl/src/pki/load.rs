//! Reads the files of the directory.

use std::path::Path;

use anyhow::{Context as _, Result, bail};
use quorate_pki::{Authority, Certificate, Error, KeyPair};
use quorate_runtime::tls::files;

/// All certificates of a PEM file.
pub fn certificates(path: &Path) -> Result<Vec<Certificate>> {
    let parse = |der| Certificate::parse(der).with_context(|| format!("read {}", path.display()));
    files::certificates(path)?.into_iter().map(parse).collect()
}

pub fn key(path: &Path) -> Result<KeyPair> {
    let key = files::private_key(path)?;
    KeyPair::try_from(&key).with_context(|| format!("use the key in {}", path.display()))
}

/// The CA among `bundle` to which the key in `key_path` belongs.
pub fn authority(bundle: &[Certificate], bundle_path: &Path, key_path: &Path) -> Result<Authority> {
    match Authority::new(bundle, key(key_path)?) {
        Ok(authority) => Ok(authority),
        Err(Error::OtherKey) => bail!(
            "the key {} belongs to no certificate in {}: restore both from the same backup",
            key_path.display(),
            bundle_path.display()
        ),
        Err(Error::NoCa) => bail!("{} holds no CA certificate", bundle_path.display()),
        Err(error) => Err(error).with_context(|| format!("use the CA in {}", bundle_path.display())),
    }
}
