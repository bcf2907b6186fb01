//! Reads certificate, key and revocation list files.

use std::collections::HashSet;
use std::io;
use std::path::{Path, PathBuf};

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};
use x509_parser::prelude::{CertificateRevocationList, FromDer};

use super::certificate::without_zeros;
use super::chain::TrustStore;

/// Longest file that is read. Bundles of all public roots have some hundred KiB, CRLs a few MiB.
const BYTES_MAX: u64 = 64 * 1024 * 1024;

/// Where Linux distributions and BSDs keep the bundle of public root certificates.
const SYSTEM_BUNDLES: [&str; 6] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/pki/tls/cacert.pem",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// Why a file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    #[error("read {path}: {source}")]
    Read { path: PathBuf, source: io::Error },
    #[error("{path} is too long for a certificate, key or CRL file ({len} bytes)")]
    TooLong { path: PathBuf, len: u64 },
    #[error("{path} is not valid PEM: {why}")]
    Pem { path: PathBuf, why: String },
    #[error("{path} holds no {what}; expected a PEM section of that kind")]
    Missing { path: PathBuf, what: &'static str },
    #[error("{path} holds {found}")]
    Other { path: PathBuf, found: &'static str },
    #[error("{path} holds a {what} that cannot be parsed: {why}")]
    Parse {
        path: PathBuf,
        what: &'static str,
        why: String,
    },
}

fn read(path: &Path) -> Result<Vec<u8>, FileError> {
    let error = |source| FileError::Read {
        path: path.to_owned(),
        source,
    };
    let len = std::fs::metadata(path).map_err(error)?.len();
    if len > BYTES_MAX {
        return Err(FileError::TooLong {
            path: path.to_owned(),
            len,
        });
    }
    std::fs::read(path).map_err(error)
}

/// Whether the bytes begin like DER: a sequence longer than 127 bytes. All certificates and CRLs are longer.
fn is_der(bytes: &[u8]) -> bool {
    matches!(bytes, [0x30, 0x80..=0xff, ..])
}

fn normalise(path: &Path, file: &[u8]) -> Result<String, FileError> {
    quorate_types::pem::normalise(file).map_err(|why| FileError::Pem {
        path: path.to_owned(),
        why,
    })
}

/// All sections of one kind.
fn sections<T: PemObject>(path: &Path, file: &[u8]) -> Result<Vec<T>, FileError> {
    let found: Result<_, _> = T::pem_slice_iter(normalise(path, file)?.as_bytes()).collect();
    // The library's errors can quote a key.
    found.map_err(|_| FileError::Pem {
        path: path.to_owned(),
        why: "a section is not valid base64".to_owned(),
    })
}

/// The SHA-256 of a file's content, in hexadecimal.
pub fn digest(content: &[u8]) -> String {
    let digest = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, content);
    digest.as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

/// All certificates of a file, in file order.
pub fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, FileError> {
    certificates_in(path, &read(path)?)
}

/// All certificates of a PEM text. `path` names it in errors.
pub(super) fn certificates_in(path: &Path, text: &[u8]) -> Result<Vec<CertificateDer<'static>>, FileError> {
    required_sections(path, text, "certificate")
}

/// The marks of files that users give by mistake, and what such a file holds.
const MISTAKES: [(&str, &str); 6] = [
    (
        "ENCRYPTED",
        "a private key with a password: remove that with `openssl pkey -in OLD -out NEW`",
    ),
    (
        "CERTIFICATE REQUEST-----",
        "a signing request, and not the certificate that a CA has issued for it",
    ),
    ("BEGIN OPENSSH PRIVATE KEY", "a key of SSH"),
    (
        "PRIVATE KEY-----",
        "a private key, and no certificate: are the two files swapped?",
    ),
    (
        "BEGIN CERTIFICATE-----",
        "a certificate, and no private key: are the two files swapped?",
    ),
    ("PUBLIC KEY-----", "only a public key"),
];

/// At least one section of a kind. Otherwise the error says what the file holds instead.
fn required_sections<T: PemObject>(path: &Path, file: &[u8], what: &'static str) -> Result<Vec<T>, FileError> {
    let path_buf = || path.to_owned();
    let error = match sections(path, file) {
        Ok(found) if !found.is_empty() => return Ok(found),
        Ok(_) => FileError::Missing { path: path_buf(), what },
        Err(error) => error,
    };
    let text = String::from_utf8_lossy(file);
    // Only a password makes a well-formed section unreadable.
    let possible = if matches!(error, FileError::Missing { .. }) {
        &MISTAKES[..]
    } else {
        &MISTAKES[..1]
    };
    let found = match possible.iter().find(|(mark, _)| text.contains(mark)) {
        Some((_, found)) => found,
        // A key may be shorter than any certificate.
        None if file.starts_with(&[0x30]) && str::from_utf8(file).is_err() => {
            "binary data, such as DER or PKCS #12: convert it to PEM with openssl"
        }
        None => return Err(error),
    };
    Err(FileError::Other {
        path: path_buf(),
        found,
    })
}

pub fn private_key(path: &Path) -> Result<PrivateKeyDer<'static>, FileError> {
    private_key_in(path, &read(path)?)
}

/// The private key of a PEM text. `path` names it in errors.
pub(super) fn private_key_in(path: &Path, text: &[u8]) -> Result<PrivateKeyDer<'static>, FileError> {
    Ok(required_sections(path, text, "private key")?.swap_remove(0))
}

/// The certificates of a bundle, as trusted ones.
pub(super) fn trusted(path: &Path) -> Result<TrustStore, FileError> {
    as_trusted(path, certificates(path)?)
}

/// One certificate that can't be parsed makes the whole bundle an error, because skipping it could shut out every
/// client. `path` names the bundle in errors.
pub(super) fn as_trusted(path: &Path, certificates: Vec<CertificateDer<'static>>) -> Result<TrustStore, FileError> {
    let mut trusted = TrustStore::default();
    for certificate in certificates {
        trusted.add(certificate).map_err(|refusal| FileError::Parse {
            path: path.to_owned(),
            what: "certificate",
            why: refusal.to_string(),
        })?;
    }
    Ok(trusted)
}

/// The certificates of the system's bundle. Entries that can't be parsed are skipped.
pub(super) fn trusted_by_system() -> Option<TrustStore> {
    let named = std::env::var_os("SSL_CERT_FILE").map(PathBuf::from);
    named
        .into_iter()
        .chain(SYSTEM_BUNDLES.map(PathBuf::from))
        .find_map(|path| {
            let mut trusted = TrustStore::default();
            let file = read(&path).ok()?;
            let file = normalise(&path, &file).map_or(file, String::into_bytes);
            let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&file).collect();
            for certificate in found.ok()? {
                let _ = trusted.add(certificate);
            }
            (!trusted.is_empty()).then_some(trusted)
        })
}

/// The serial numbers in a certificate revocation list, which may be PEM or DER.
pub(super) fn revoked_serials(path: &Path) -> Result<HashSet<Vec<u8>>, FileError> {
    let bytes = read(path)?;
    let lists: Vec<CertificateRevocationListDer<'_>> = if is_der(&bytes) {
        vec![CertificateRevocationListDer::from(&bytes[..])]
    } else {
        sections(path, &bytes)?
    };
    if lists.is_empty() {
        return Err(FileError::Missing {
            path: path.to_owned(),
            what: "X509 CRL",
        });
    }
    let mut serials = HashSet::new();
    for list in lists {
        let (rest, parsed) = CertificateRevocationList::from_der(&list).map_err(|error| FileError::Parse {
            path: path.to_owned(),
            what: "revocation list",
            why: error.to_string(),
        })?;
        if !rest.trim_ascii().is_empty() {
            return Err(FileError::Parse {
                path: path.to_owned(),
                what: "revocation list",
                why: "more data follow it; to join several lists, convert each to PEM".to_owned(),
            });
        }
        serials.extend(
            parsed
                .iter_revoked_certificates()
                .map(|revoked| without_zeros(revoked.raw_serial())),
        );
    }
    Ok(serials)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn section(kind: &str, headers: &str) -> Vec<u8> {
        format!("-----BEGIN {kind}-----\n{headers}AAAA\n-----END {kind}-----\n").into()
    }

    #[test]
    fn an_error_says_what_the_file_holds_instead() {
        let path = Path::new("file");
        let old_encryption = "Proc-Type: 4,ENCRYPTED\nDEK-Info: AES-256-CBC,00\n\n";
        for (file, expected) in [
            (section("EC PRIVATE KEY", old_encryption), "with a password"),
            (section("ENCRYPTED PRIVATE KEY", ""), "with a password"),
            (section("CERTIFICATE", ""), "swapped"),
            (b"\x30\x77\x02\x01\x01\x04\x20\xff".to_vec(), "DER"),
            (Vec::new(), "no private key"),
        ] {
            let error = private_key_in(path, &file).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
        for (kind, expected) in [("CERTIFICATE REQUEST", "signing request"), ("PRIVATE KEY", "swapped")] {
            let error = certificates_in(path, &section(kind, "")).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
