//! The keys of [age](https://age-encryption.org). A writer needs only public ones.

use std::collections::BTreeSet;
use std::path::Path;

use age::{Identity, Recipient};
use aws_lc_rs::digest::{SHA256, digest};
use quorate_runtime::text_file;
use quorate_types::list;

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
        // The text is not repeated, because it may be a secret key.
        let invalid =
            || Error::refused("--recipient needs a public key of age, which begins with `age1`: see `age-keygen -y`");
        // An unset variable must not turn encryption off, or leave a key out.
        if texts.iter().any(|text| list::words(text).next().is_none()) {
            return Err(invalid());
        }
        let texts: BTreeSet<_> = texts.iter().flat_map(|text| list::words(text)).collect();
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
            let text = text_file::read(file).map_err(|error| {
                if name.to_uppercase().contains(SECRET_KEY_PREFIX) {
                    Error::refused("--identity needs the name of a file with the secret key, not the key itself")
                } else if error.kind() == std::io::ErrorKind::InvalidData {
                    Error::Refused(format!("{name}: {error}"))
                } else {
                    Error::local(error).context(format!("read {name}"))
                }
            })?;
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

#[cfg(test)]
mod tests {
    use super::*;

    /// A key whose bytes are all 0x42.
    const KEY: &str = "AGE-SECRET-KEY-1GFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPQ4EGAEX";

    #[test]
    fn key_files_are_read_as_editors_save_them() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let text = format!("\u{feff}# created\r{KEY}\r");
        let utf16 = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [text.into_bytes(), utf16] {
            std::fs::write(&file, bytes).unwrap();
            assert_eq!(Identities::read(&[&file]).unwrap().0.len(), 1);
        }
        assert!(!Identities::read(&[KEY]).err().unwrap().to_string().contains(KEY));
    }

    #[test]
    fn an_empty_recipient_does_not_turn_encryption_off() {
        assert!(Recipients::parse(&[String::new()]).is_err());
    }
}
