//! The keys of [age](https://age-encryption.org). A writer needs only public ones.

use std::collections::BTreeSet;
use std::path::Path;

use age::{Identity, Recipient};
use aws_lc_rs::digest::{SHA256, digest};
use quorate_types::encoding;

use crate::{Error, Result};

const SECRET_KEY_PREFIX: &str = "AGE-SECRET-KEY-";

/// Public keys. Without any, nothing is encrypted.
#[derive(Default)]
pub struct Recipients {
    pub(crate) keys: Vec<Box<dyn Recipient>>,
    /// Equal for equal sets of keys, and empty without any.
    pub(crate) fingerprint: String,
}

impl Recipients {
    pub fn parse(texts: &[String]) -> Result<Self> {
        if texts.is_empty() {
            return Ok(Self::default());
        }
        let texts: BTreeSet<_> = texts.iter().map(|text| text.trim()).collect();
        // The text is not repeated, because it may be a secret key.
        let invalid =
            || Error::refused("--recipient needs a public key of age, which begins with `age1`: see `age-keygen -y`");
        let keys = texts
            .iter()
            .map(|text| recipient(text).ok_or_else(invalid))
            .collect::<Result<_>>()?;
        let hash = digest(&SHA256, String::from_iter(texts).as_bytes());
        let fingerprint = hash.as_ref()[..8].iter().map(|byte| format!("{byte:02x}")).collect();
        Ok(Self { keys, fingerprint })
    }
}

/// Secret keys.
#[derive(Default)]
pub struct Identities(pub(crate) Vec<Box<dyn Identity>>);

impl Identities {
    /// Reads files as `age-keygen` writes them.
    pub fn read(files: &[impl AsRef<Path>]) -> Result<Self> {
        let mut identities = Self::default();
        for file in files {
            let name = file.as_ref().display().to_string();
            let bytes = std::fs::read(file).map_err(|error| {
                if name.to_uppercase().contains(SECRET_KEY_PREFIX) {
                    Error::refused("--identity needs the name of a file with the secret key, not the key itself")
                } else {
                    Error::local(error).context(format!("read {name}"))
                }
            })?;
            let text = encoding::decode(&bytes).map_err(|reason| Error::refused(reason).context(&name))?;
            identities.add(&text, &name)?;
        }
        Ok(identities)
    }

    pub(crate) fn add(&mut self, text: &str, file: &str) -> Result<()> {
        let lines = text.lines().map(str::trim).zip(1..);
        let before = self.0.len();
        for (line, number) in lines.filter(|(line, _)| !line.is_empty() && !line.starts_with('#')) {
            let invalid = || {
                Error::Refused(format!(
                    "line {number} of {file} is not a secret key of age, which begins with {SECRET_KEY_PREFIX}"
                ))
            };
            self.0.push(identity(line).ok_or_else(invalid)?);
        }
        if self.0.len() == before {
            return Err(Error::Refused(format!("{file} has no secret key of age")));
        }
        Ok(())
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

#[expect(deprecated, reason = "`age-keygen` makes X25519 keys by default")]
fn recipient(text: &str) -> Option<Box<dyn Recipient>> {
    match text.parse::<age::pq::Recipient>() {
        Ok(key) => Some(Box::new(key)),
        Err(_) => Some(Box::new(text.parse::<age::x25519::Recipient>().ok()?)),
    }
}

fn identity(text: &str) -> Option<Box<dyn Identity>> {
    match text.parse::<age::pq::Identity>() {
        Ok(key) => Some(Box::new(key)),
        Err(_) => Some(Box::new(text.parse::<age::x25519::Identity>().ok()?)),
    }
}
