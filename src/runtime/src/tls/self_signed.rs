//! Certificates that a member generates for itself, for `--auto-tls` and `--peer-auto-tls`. They have the form and the
//! file names of etcd's, so a member keeps its certificate when it changes from one program to the other.

use std::fs::{DirBuilder, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use jiff::Timestamp;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P521_SHA512, SerialNumber,
};
use rustls::crypto::aws_lc_rs;
use tracing::{info, warn};

const SERIAL_BYTES: usize = 16;
const SECS_PER_YEAR: u64 = 365 * 86_400;

/// Why no certificate could be generated.
#[derive(Debug, thiserror::Error)]
pub enum GenerateError {
    #[error("selfSignedCertValidity is invalid,it should be greater than 0")]
    NoValidity,
    #[error("a certificate cannot be valid for {years} years")]
    Validity { years: u64 },
    #[error("{step} {path}: {source}")]
    Io {
        step: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    #[error("make a certificate for {hosts:?}: {source}")]
    Generate { hosts: Vec<String>, source: rcgen::Error },
    #[error("no random numbers for a certificate")]
    Random,
}

/// The paths of certificate and key in `dir`, whether they exist or not.
pub fn files(dir: &Path) -> (PathBuf, PathBuf) {
    (dir.join("cert.pem"), dir.join("key.pem"))
}

/// Generates certificate and key in `dir` unless both exist. `hosts` are names and addresses without ports. Blocks.
pub fn ensure(dir: &Path, hosts: &[String], years: u64) -> Result<(), GenerateError> {
    let (cert, key) = files(dir);
    // A power cut can leave the files of etcd empty.
    let has_content = |path: &Path| path.metadata().is_ok_and(|file| file.len() > 0);
    if has_content(&cert) && has_content(&key) {
        return Ok(());
    }
    if years == 0 {
        return Err(GenerateError::NoValidity);
    }
    let now = Timestamp::now();
    let validity = Duration::from_secs(years.saturating_mul(SECS_PER_YEAR));
    let not_after = now
        .checked_add(validity)
        .map_err(|_| GenerateError::Validity { years })?;
    warn!(
        "certificate-validity-bound-not-after" = not_after.to_string(),
        "automatically generate certificates"
    );

    let failed = |source| GenerateError::Generate {
        hosts: hosts.to_vec(),
        source,
    };
    let mut params = CertificateParams::new(hosts.to_vec()).map_err(failed)?;
    params.serial_number = Some(serial()?);
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, "etcd");
    let date = |time| SystemTime::try_from(time).map_err(|_| GenerateError::Validity { years });
    params.not_before = date(now)?.into();
    params.not_after = date(not_after)?.into();
    params.key_usages = vec![
        KeyUsagePurpose::KeyEncipherment,
        KeyUsagePurpose::DigitalSignature,
        KeyUsagePurpose::CrlSign,
    ];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let pair = KeyPair::generate_for(&PKCS_ECDSA_P521_SHA512).map_err(failed)?;
    let certificate = params.self_signed(&pair).map_err(failed)?;

    let at = |step, path: &Path| {
        let path = path.to_owned();
        move |source| GenerateError::Io { step, path, source }
    };
    let mut builder = DirBuilder::new();
    builder.recursive(true).mode(0o700);
    builder.create(dir).map_err(at("create", dir))?;
    // Write the key first: if the process stops between the two, the next start finds no certificate and creates both
    // anew.
    write(&key, 0o600, &pair.serialize_pem()).map_err(at("write", &key))?;
    info!(path = %key.display(), "created key file");
    write(&cert, 0o644, &certificate.pem()).map_err(at("write", &cert))?;
    info!(path = %cert.display(), "created cert file");
    Ok(())
}

fn serial() -> Result<SerialNumber, GenerateError> {
    let mut bytes = [0; SERIAL_BYTES];
    let random = aws_lc_rs::default_provider().secure_random;
    random.fill(&mut bytes).map_err(|_| GenerateError::Random)?;
    // Clear the top bit, because a serial number is positive. Set the next one, because DER allows no leading zeros.
    bytes[0] = bytes[0] & 0x7f | 0x40;
    Ok(SerialNumber::from(bytes.to_vec()))
}

/// Writes a file completely or not at all. It has `mode` from the start, so the key is never readable for others.
fn write(path: &Path, mode: u32, text: &str) -> io::Result<()> {
    let unfinished = path.with_extension("pem.new");
    // Remove the file of an interrupted attempt, because it would keep its old mode.
    match std::fs::remove_file(&unfinished) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let mut file: File = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(mode)
        .open(&unfinished)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    std::fs::rename(unfinished, path)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;
    use x509_parser::prelude::{FromDer, X509Certificate};

    #[test]
    fn a_certificate_is_generated_once_in_etcds_form() {
        let temp = tempfile::tempdir().unwrap();
        let dir = temp.path().join("fixtures/peer");
        let hosts = ["127.0.0.1", "localhost"].map(str::to_owned);
        ensure(&dir, &hosts, 2).unwrap();
        let (cert, key) = files(&dir);
        let mode = |path: &Path| path.metadata().unwrap().permissions().mode() & 0o777;
        assert_eq!((mode(&dir), mode(&key)), (0o700, 0o600));
        let chain = super::super::files::certificates(&cert).unwrap();
        let (_, parsed) = X509Certificate::from_der(&chain[0]).unwrap();
        assert_eq!(parsed.subject().to_string(), "O=etcd");
        assert_eq!(parsed.issuer(), parsed.subject());
        assert!(parsed.is_ca() && parsed.serial.bits() > 120);
        let usage = parsed.extended_key_usage().unwrap().unwrap().value;
        assert!(usage.server_auth && !usage.client_auth);
        let names = &parsed.subject_alternative_name().unwrap().unwrap().value.general_names;
        assert_eq!(names.len(), 2);
        let days = parsed.validity().not_after.timestamp() - parsed.validity().not_before.timestamp();
        assert_eq!(days / 86_400, 730);
        // ECDSA with SHA-512
        assert_eq!(parsed.signature_algorithm.algorithm.to_string(), "1.2.840.10045.4.3.4");

        let before = std::fs::read(&cert).unwrap();
        ensure(&dir, &["other".to_owned()], 0).unwrap();
        assert_eq!(std::fs::read(&cert).unwrap(), before);
    }

    #[test]
    fn a_certificate_lasts_for_some_time() {
        let temp = tempfile::tempdir().unwrap();
        let dir = temp.path().join("d");
        for (years, why) in [
            (0, "greater than 0"),
            (1 << 40, "cannot be valid"),
            (u64::MAX, "cannot be valid"),
        ] {
            let error = ensure(&dir, &[], years).unwrap_err().to_string();
            assert!(error.contains(why), "{error}");
        }
        assert!(!dir.exists());
    }
}
