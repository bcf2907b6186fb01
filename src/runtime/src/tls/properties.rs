//! Properties of the X.509 parser and the chain check. An input is one certificate in DER.
//!
//! The input is also signed again, as a leaf and as an intermediate, because otherwise no mutation would get past the
//! signature check. Keys are fixed and Ed25519 is deterministic, so each run has the same samples.

use std::net::IpAddr;
use std::sync::LazyLock;

use rcgen::{
    BasicConstraints, CertificateParams, CidrSubnet, DnType, DnValue, ExtendedKeyUsagePurpose, GeneralSubtree, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, NameConstraints, SanType, SigningKey,
};
use rustls::pki_types::CertificateDer;
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

use super::certificate::{self, Certificate, Purpose};
use super::chain::{self, PeerCertificate, TrustStore};
use super::der;

const NOW: i64 = 1_800_000_000;
/// The host name in all sample leaves.
const HOST: &str = "a.example";

static PKI: LazyLock<Pki> = LazyLock::new(|| Pki::new().expect("the fixed parameters are valid"));

/// Valid leaves, and their intermediate.
pub fn samples() -> Vec<Vec<u8>> {
    PKI.leaves.iter().chain([&PKI.intermediate]).cloned().collect()
}

/// Panics if a property is violated.
pub fn check(input: &[u8]) {
    certificate::shown(input);
    let Ok((ours, signed)) = Certificate::parse(input) else {
        return;
    };
    let (_, reference) = X509Certificate::from_der(input).expect("the library reads each valid certificate");
    check_names(&ours, &reference);
    if PKI.accepts(input, &PKI.intermediate) {
        let has_message = |sample: &Vec<u8>| sample.windows(signed.message.len()).any(|part| part == signed.message);
        assert!(
            samples().iter().chain([&PKI.root]).any(has_message),
            "a forged certificate was accepted"
        );
    }
    if PKI.accepts(&sign(&signed.message, &PKI.intermediate_key), &PKI.intermediate) {
        check_usable(&reference);
        check_constrained(&reference);
    }
    if PKI.accepts(&PKI.leaves[0], &sign(&signed.message, &PKI.root_key)) {
        check_usable(&reference);
        check_authority(&reference);
    }
}

fn check_names(ours: &Certificate, reference: &X509Certificate<'_>) {
    let fields = der::sequence(&ours.subject).expect("a valid subject is a sequence");
    let encoded: Vec<u8> = fields
        .iter()
        .flat_map(|set| der::encode(set.tag, set.content))
        .collect();
    assert_eq!(
        der::encode(der::SEQUENCE, &encoded),
        ours.subject,
        "DER has one encoding"
    );
    // The library stops at an empty set.
    if reference.subject().as_raw() == ours.subject {
        let name = ours.common_name.as_deref().unwrap_or_default();
        let ucs2: Vec<u8> = name.encode_utf16().flat_map(u16::to_be_bytes).collect();
        let latin1 = name.chars().map(|letter| letter as u8).collect();
        let encodings = [name.as_bytes().to_vec(), latin1, [&ucs2[..], &[0, 0]].concat(), ucs2];
        let last = reference.subject().iter_common_name().last();
        let last = last.map_or(Vec::new(), |last| last.as_slice().to_vec());
        assert!(encodings.contains(&last), "{name:?} is not the last common name");
    }
    let names_host = |name: &String| [HOST, "*.example"].contains(&name.to_ascii_lowercase().as_str());
    assert_eq!(ours.names.check(HOST).is_ok(), ours.names.hosts.iter().any(names_host));
}

fn check_usable(accepted: &X509Certificate<'_>) {
    let validity = accepted.validity();
    assert!((validity.not_before.timestamp()..=validity.not_after.timestamp()).contains(&NOW));
    if let (2, Ok(Some(usage))) = (accepted.version.0, accepted.extended_key_usage()) {
        let usage = usage.value;
        assert!(usage.any || usage.client_auth || !usage.server_auth && usage.other.is_empty());
    }
}

/// The constraints of [`authority`], stated a second way.
fn check_constrained(leaf: &X509Certificate<'_>) {
    let (2, Ok(Some(names))) = (leaf.version.0, leaf.subject_alternative_name()) else {
        return;
    };
    for name in &names.value.general_names {
        let is_permitted = match name {
            GeneralName::DNSName(host) => {
                let host = format!(".{}", host.to_ascii_lowercase());
                host.ends_with(".example") && !host.ends_with(".c.example") && host != ".*.example"
            }
            GeneralName::RFC822Name(mail) => mail.to_ascii_lowercase().rsplit(['@', '.']).next() == Some("example"),
            GeneralName::IPAddress(address) => matches!(address, [10, _, _, _]),
            _ => true,
        };
        assert!(is_permitted, "{name:?} violates a constraint");
    }
}

fn check_authority(issuer: &X509Certificate<'_>) {
    assert!(issuer.is_ca());
    assert_eq!(
        *issuer.public_key().subject_public_key.data,
        *PKI.intermediate_key.public_key_raw()
    );
    if let Ok(Some(constraints)) = issuer.name_constraints() {
        let mut excluded = constraints.value.excluded_subtrees.iter().flatten();
        assert!(excluded.all(|tree| tree.base != GeneralName::DNSName(HOST)));
    }
}

struct Pki {
    trusted: TrustStore,
    root: Vec<u8>,
    root_key: KeyPair,
    intermediate: Vec<u8>,
    intermediate_key: KeyPair,
    leaves: Vec<Vec<u8>>,
}

impl Pki {
    fn new() -> Result<Self, rcgen::Error> {
        let root_key = key(1)?;
        let intermediate_key = key(2)?;
        let root = authority("root").self_signed(&root_key)?;
        let intermediate = authority("intermediate");
        let issuer = Issuer::from_params(&intermediate, &intermediate_key);
        let mut leaves = Vec::new();
        for name in [
            DnValue::Utf8String("é_app".into()),
            DnValue::PrintableString("app".try_into()?),
            DnValue::TeletexString("my_app".try_into()?),
            DnValue::BmpString("é_app".try_into()?),
            DnValue::Ia5String("my_app".try_into()?),
        ] {
            leaves.push(leaf(name)?.signed_by(&key(3)?, &issuer)?.der().to_vec());
        }
        let intermediate = intermediate.signed_by(&intermediate_key, &Issuer::new(authority("root"), &root_key))?;
        let mut trusted = TrustStore::default();
        trusted.add(root.der().clone()).expect("the root is valid");
        Ok(Self {
            trusted,
            root: root.der().to_vec(),
            root_key,
            intermediate: intermediate.der().to_vec(),
            intermediate_key,
            leaves,
        })
    }

    fn accepts(&self, leaf: &[u8], intermediate: &[u8]) -> bool {
        let algorithms = rustls::crypto::aws_lc_rs::default_provider().signature_verification_algorithms;
        let chain = [leaf, intermediate].map(CertificateDer::from);
        let [Ok(leaf), Ok(intermediate)] = chain.each_ref().map(PeerCertificate::parse) else {
            return false;
        };
        chain::check(&self.trusted, &leaf, &[intermediate], Purpose::Client, NOW, &algorithms).is_ok()
    }
}

const ED25519: &[u8] = b"\x30\x05\x06\x03\x2b\x65\x70";

fn key(seed: u8) -> Result<KeyPair, rcgen::Error> {
    let pkcs8 = [b"\x02\x01\x00", ED25519, b"\x04\x22\x04\x20", &[seed; 32]].concat();
    KeyPair::try_from(der::encode(der::SEQUENCE, &pkcs8))
}

fn sign(message: &[u8], key: &KeyPair) -> Vec<u8> {
    const BIT_STRING: u8 = 3;
    let signature = [vec![0], key.sign(message).expect("Ed25519 signs any message")].concat();
    der::encode(
        der::SEQUENCE,
        &[message, ED25519, &der::encode(BIT_STRING, &signature)].concat(),
    )
}

fn authority(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(1));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    params.name_constraints = Some(NameConstraints {
        permitted_subtrees: vec![
            GeneralSubtree::DnsName("example".into()),
            GeneralSubtree::Rfc822Name("example".into()),
            GeneralSubtree::IpAddress(CidrSubnet::from_v4_prefix([10, 0, 0, 0], 8)),
        ],
        // One bit away from `HOST`.
        excluded_subtrees: vec![GeneralSubtree::DnsName("c.example".into())],
    });
    params
}

fn leaf(last_name: DnValue) -> Result<CertificateParams, rcgen::Error> {
    let mut params = CertificateParams::new([HOST.to_owned(), "*.b.example".to_owned()])?;
    params.distinguished_name.push(DnType::CommonName, "root");
    params
        .distinguished_name
        .push(DnType::CustomDnType(vec![2, 5, 4, 3]), last_name);
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    params.subject_alt_names.extend([
        SanType::IpAddress(IpAddr::from([10, 0, 0, 1])),
        SanType::Rfc822Name("app@example".try_into()?),
        SanType::URI("spiffe://example/app".try_into()?),
    ]);
    Ok(params)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_are_accepted_and_can_be_signed_again() {
        samples().iter().for_each(|sample| check(sample));
        for leaf in &PKI.leaves {
            assert!(PKI.accepts(leaf, &PKI.intermediate));
            let (_, signed) = Certificate::parse(leaf).unwrap();
            assert_eq!(sign(&signed.message, &PKI.intermediate_key), *leaf);
        }
    }
}
