//! The keys of [age](https://age-encryption.org). A writer needs only public ones.

use std::path::Path;

use age::{Identity, Recipient};
use anyhow::{Context, anyhow, ensure};

/// Public keys. Without any, nothing is encrypted.
#[derive(Default)]
pub struct Recipients(pub(crate) Vec<Box<dyn Recipient>>);

impl Recipients {
    pub fn parse(keys: &[String]) -> anyhow::Result<Self> {
        // The text is not repeated, because it may be a secret key.
        let invalid =
            || anyhow!("--recipient needs a public key of age, which begins with `age1`: see `age-keygen -y`");
        let recipients = keys.iter().map(|key| recipient(key.trim()).ok_or_else(invalid));
        Ok(Self(recipients.collect::<Result<_, _>>()?))
    }
}

/// Secret keys.
#[derive(Default)]
pub struct Identities(pub(crate) Vec<Box<dyn Identity>>);

impl Identities {
    /// Reads files as `age-keygen` writes them.
    pub fn read(files: &[impl AsRef<Path>]) -> anyhow::Result<Self> {
        let mut identities = Vec::new();
        for file in files {
            let name = file.as_ref().display();
            let text = std::fs::read_to_string(file).with_context(|| format!("read {name}"))?;
            let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim).zip(1..);
            let before = identities.len();
            for (line, number) in lines.filter(|(line, _)| !line.is_empty() && !line.starts_with('#')) {
                let invalid =
                    || anyhow!("line {number} of {name} is not a secret key of age, which begins with AGE-SECRET-KEY-");
                identities.push(identity(line).ok_or_else(invalid)?);
            }
            ensure!(identities.len() > before, "{name} has no secret key of age");
        }
        Ok(Self(identities))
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
