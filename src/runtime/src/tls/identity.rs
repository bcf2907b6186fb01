//! The identity in a verified certificate.

use rustls::pki_types::CertificateDer;

use super::certificate::Certificate;

/// The parts of a client's certificate that the server acts on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateIdentity {
    /// The subject's last common name, as Go reads it; `None` if it is missing or empty.
    pub common_name: Option<String>,
}

impl CertificateIdentity {
    /// `None` if the bytes can't be parsed as a certificate.
    pub fn of(certificate: &CertificateDer<'_>) -> Option<Self> {
        let (certificate, _) = Certificate::parse(certificate).ok()?;
        Some(Self {
            common_name: certificate.common_name,
        })
    }
}

/// The SHA-256 digest of a certificate's public key, in hex. A renewal that keeps the key keeps the digest.
pub fn key_digest(certificate: &CertificateDer<'_>) -> Option<String> {
    let (certificate, _) = Certificate::parse(certificate).ok()?;
    Some(super::files::digest(&certificate.key))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair};

    /// etcd takes the last common name as the user. If we took another one, a certificate could belong to different
    /// users here and there.
    #[test]
    fn the_last_common_name_counts() {
        let common_name = |names: &[&str]| {
            let mut params = CertificateParams::default();
            params.distinguished_name = DistinguishedName::new();
            for (n, name) in names.iter().enumerate() {
                // The library keeps one value for each type, so the same attribute is added under two types.
                let kind = match n {
                    0 => DnType::CommonName,
                    _ => DnType::CustomDnType(vec![2, 5, 4, 3]),
                };
                params.distinguished_name.push(kind, *name);
            }
            let key = KeyPair::generate().unwrap();
            let certificate = params.self_signed(&key).unwrap();
            CertificateIdentity::of(certificate.der()).unwrap().common_name
        };
        assert_eq!(common_name(&[]), None);
        assert_eq!(common_name(&["alice"]).as_deref(), Some("alice"));
        assert_eq!(common_name(&["alice", "root"]).as_deref(), Some("root"));
        assert_eq!(common_name(&["alice", ""]), None);
    }
}
