//! Creates certificates for the table, including invalid ones.

use std::sync::Arc;

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose, SigningKey as _};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

/// The subject alternative names of a leaf by default.
pub const NAMES: [&str; 2] = ["127.0.0.1", "localhost"];

/// A certificate with its key.
#[derive(Clone)]
pub struct TestCertificate {
    pub der: CertificateDer<'static>,
    params: CertificateParams,
    key: Arc<KeyPair>,
}

impl TestCertificate {
    pub fn pem(&self) -> String {
        pem::encode(&pem::Pem::new("CERTIFICATE", self.der.to_vec()))
    }

    pub fn private_key(&self) -> PrivateKeyDer<'static> {
        PrivateKeyDer::try_from(self.key.serialize_der()).unwrap()
    }
}

/// A self-signed certificate that may sign others, unless `change` says otherwise.
pub fn authority(name: &str, change: impl FnOnce(&mut CertificateParams)) -> TestCertificate {
    self_signed(name, KeyPair::generate().unwrap(), change)
}

pub fn self_signed(name: &str, key: KeyPair, change: impl FnOnce(&mut CertificateParams)) -> TestCertificate {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyCertSign];
    change(&mut params);
    TestCertificate {
        der: params.self_signed(&key).unwrap().der().clone(),
        params,
        key: Arc::new(key),
    }
}

/// A leaf certificate for [`NAMES`], unless `change` says otherwise.
pub fn child(issuer: &TestCertificate, change: impl FnOnce(&mut CertificateParams)) -> TestCertificate {
    issued(issuer, KeyPair::generate().unwrap(), change)
}

pub fn issued(issuer: &TestCertificate, key: KeyPair, change: impl FnOnce(&mut CertificateParams)) -> TestCertificate {
    let mut params = CertificateParams::new(NAMES.map(str::to_owned)).unwrap();
    params.distinguished_name.push(DnType::CommonName, "leaf");
    change(&mut params);
    let signer = Issuer::from_params(&issuer.params, &*issuer.key);
    TestCertificate {
        der: params.signed_by(&key, &signer).unwrap().der().clone(),
        params,
        key: Arc::new(key),
    }
}

/// Converts a certificate to X.509 version 1, which has no extensions, and signs it again.
pub fn version_1(made: &TestCertificate, issuer: &TestCertificate) -> TestCertificate {
    const VERSION: u8 = 0xa0;
    const EXTENSIONS: u8 = 0xa3;
    let whole = elements(elements(&made.der)[0].1);
    let [(_, body, _), (_, _, algorithm), _] = whole[..] else {
        panic!("a certificate has three parts");
    };
    let kept: Vec<u8> = elements(body)
        .iter()
        .filter(|(tag, ..)| ![VERSION, EXTENSIONS].contains(tag))
        .flat_map(|(.., all)| all.iter().copied())
        .collect();
    let body = element(0x30, &kept);
    let signature = [&[0], &issuer.key.sign(&body).unwrap()[..]].concat();
    let der = element(0x30, &[&body, algorithm, &element(0x03, &signature)].concat());
    TestCertificate {
        der: der.into(),
        ..made.clone()
    }
}

/// Splits DER into its elements. Returns the tag, the content and the whole encoding of each.
fn elements(mut der: &[u8]) -> Vec<(u8, &[u8], &[u8])> {
    let mut found = Vec::new();
    while let [tag, first, rest @ ..] = der {
        let more = if *first < 0x80 { 0 } else { usize::from(first & 0x7f) };
        let long = rest[..more].iter().fold(0, |len, byte| len << 8 | usize::from(*byte));
        let len = if more == 0 { usize::from(*first) } else { long };
        let end = 2 + more + len;
        found.push((*tag, &der[2 + more..end], &der[..end]));
        der = &der[end..];
    }
    found
}

fn element(tag: u8, content: &[u8]) -> Vec<u8> {
    let len = content.len().to_be_bytes();
    let zeros = len.iter().take_while(|byte| **byte == 0).count();
    let len = match &len[zeros..] {
        [] => vec![0],
        [short @ 0..=0x7f] => vec![*short],
        long => [&[0x80 | u8::try_from(long.len()).unwrap()], long].concat(),
    };
    [&[tag], &len[..], content].concat()
}
