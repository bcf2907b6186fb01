//! Checks signatures with the public key alone. rustls's own functions also parse the whole certificate by stricter
//! rules than Go's, so they refuse some certificates that etcd accepts.

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{AlgorithmIdentifier, CertificateDer, SubjectPublicKeyInfoDer, alg_id};
use rustls::{CertificateError, DigitallySignedStruct};
use x509_parser::asn1_rs::{Any, FromDer, oid};
use x509_parser::certificate::X509CertificateParser;
use x509_parser::nom::Parser;
use x509_parser::signature_algorithm::RsaSsaPssParams;
use x509_parser::x509;

use super::certificate::SignedData;

/// The RSA key lengths that the crypto library supports.
const RSA_BITS: std::ops::RangeInclusive<usize> = 2048..=8192;

/// Returns the signature algorithm if certificates may be signed with it. As in Go: no MD5, no SHA-1, and PSS only with
/// a salt as long as its hash. Empty parameters (NULL) may be present or missing.
pub(super) fn accepted(algorithm: &x509::AlgorithmIdentifier<'_>) -> Option<AlgorithmIdentifier> {
    let known = [
        (oid!(1.2.840.113549.1.1.11), alg_id::RSA_PKCS1_SHA256),
        (oid!(1.2.840.113549.1.1.12), alg_id::RSA_PKCS1_SHA384),
        (oid!(1.2.840.113549.1.1.13), alg_id::RSA_PKCS1_SHA512),
        (oid!(1.2.840.10045.4.3.2), alg_id::ECDSA_SHA256),
        (oid!(1.2.840.10045.4.3.3), alg_id::ECDSA_SHA384),
        (oid!(1.2.840.10045.4.3.4), alg_id::ECDSA_SHA512),
        (oid!(1.3.101.112), alg_id::ED25519),
    ];
    if let Some((_, found)) = known.into_iter().find(|(oid, _)| *oid == algorithm.algorithm) {
        return Some(found);
    }
    if algorithm.algorithm != oid!(1.2.840.113549.1.1.10) {
        return None;
    }
    let parameters = RsaSsaPssParams::try_from(algorithm.parameters.as_ref()?).ok()?;
    let mask = parameters.mask_gen_algorithm().ok()?;
    let hash = parameters.hash_algorithm_oid();
    if mask.mgf != oid!(1.2.840.113549.1.1.8) || mask.hash != *hash || parameters.trailer_field() != 1 {
        return None;
    }
    let known = [
        (oid!(2.16.840.1.101.3.4.2.1), 32, alg_id::RSA_PSS_SHA256),
        (oid!(2.16.840.1.101.3.4.2.2), 48, alg_id::RSA_PSS_SHA384),
        (oid!(2.16.840.1.101.3.4.2.3), 64, alg_id::RSA_PSS_SHA512),
    ];
    known
        .into_iter()
        .find(|(oid, salt, _)| oid == hash && *salt == parameters.salt_length())
        .map(|(.., found)| found)
}

/// The methods with which each of rustls's verifiers checks the handshake. The verifier needs a field `algorithms`.
macro_rules! handshake_methods {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &rustls::DigitallySignedStruct,
        ) -> Result<rustls::client::danger::HandshakeSignatureValid, rustls::Error> {
            signature::check_tls12(&self.algorithms, message, certificate, signature)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &rustls::DigitallySignedStruct,
        ) -> Result<rustls::client::danger::HandshakeSignatureValid, rustls::Error> {
            signature::check_tls13(&self.algorithms, message, certificate, signature)
        }

        fn supported_verify_schemes(&self) -> Vec<rustls::SignatureScheme> {
            self.algorithms.supported_schemes()
        }
    };
}
pub(super) use handshake_methods;

/// Why a signature was not accepted as that of an issuer.
#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    #[error("the signature is of a kind that is not accepted")]
    Algorithm,
    #[error("its key cannot be used here: {0}")]
    Key(String),
    #[error("it has the name of the issuer, but another key made the signature")]
    Mismatch,
}

/// Whether the owner of `issuer_key`, a `SubjectPublicKeyInfo`, made the signature.
pub(super) fn check(
    algorithms: &WebPkiSupportedAlgorithms,
    signed: &SignedData,
    issuer_key: &[u8],
) -> Result<(), Failure> {
    let wanted = signed.algorithm.ok_or(Failure::Algorithm)?;
    let key = Key::of(issuer_key).map_err(Failure::Key)?;
    let algorithm = algorithms
        .all
        .iter()
        .find(|algorithm| algorithm.signature_alg_id() == wanted && key.is(algorithm.public_key_alg_id()))
        .ok_or(Failure::Mismatch)?;
    algorithm
        .verify_signature(key.bits, &signed.message, &signed.signature)
        .map_err(|_| Failure::Mismatch)
}

/// Whether this key, a `SubjectPublicKeyInfo`, can sign handshakes. The error says what is wrong with it.
pub(super) fn check_key(key: &[u8]) -> Result<(), String> {
    Key::of(key).map(drop)
}

/// A key of a supported kind: the two parts of its `SubjectPublicKeyInfo`.
struct Key<'a> {
    algorithm: &'a [u8],
    bits: &'a [u8],
}

impl<'a> Key<'a> {
    fn of(info: &'a [u8]) -> Result<Self, String> {
        let key = Self::split(info).ok_or("it is malformed")?;
        let served = [
            alg_id::ECDSA_P256,
            alg_id::ECDSA_P384,
            alg_id::ECDSA_P521,
            alg_id::ED25519,
        ];
        if key.is(alg_id::RSA_ENCRYPTION) {
            let bits = rsa_bits(key.bits).ok_or("it is malformed")?;
            return if RSA_BITS.contains(&bits) {
                Ok(key)
            } else {
                Err(format!(
                    "it is an RSA key of {bits} bits, and only {} to {} are supported",
                    RSA_BITS.start(),
                    RSA_BITS.end()
                ))
            };
        }
        if served.into_iter().any(|kind| key.is(kind)) {
            Ok(key)
        } else {
            Err("only RSA, Ed25519, and ECDSA with P-256, P-384 or P-521 are supported".to_owned())
        }
    }

    fn split(info: &'a [u8]) -> Option<Self> {
        let (_, info) = Any::from_der(info).ok()?;
        let (rest, algorithm) = Any::from_der(info.data).ok()?;
        let (_, bits) = Any::from_der(rest).ok()?;
        // The first byte of a bit string is the number of unused bits at its end; a key has none.
        let (0, bits) = bits.data.split_first()? else {
            return None;
        };
        Some(Self {
            algorithm: algorithm.data,
            bits,
        })
    }

    fn is(&self, algorithm: AlgorithmIdentifier) -> bool {
        self.algorithm == algorithm.as_ref()
    }
}

fn rsa_bits(key: &[u8]) -> Option<usize> {
    let (_, key) = Any::from_der(key).ok()?;
    let (_, modulus) = Any::from_der(key.data).ok()?;
    let zeros = modulus.data.iter().take_while(|byte| **byte == 0).count();
    let first = modulus.data.get(zeros)?;
    Some((modulus.data.len() - zeros) * 8 - first.leading_zeros() as usize)
}

/// The public key of a certificate. Extensions are not parsed, so corrupt ones do no harm.
fn key_of<'a>(certificate: &'a CertificateDer<'_>) -> Result<&'a [u8], CertificateError> {
    let mut parser = X509CertificateParser::new().with_deep_parse_extensions(false);
    let (_, parsed) = parser.parse(certificate).map_err(|_| CertificateError::BadEncoding)?;
    Ok(parsed.tbs_certificate.subject_pki.raw)
}

/// Checks the signature over a TLS 1.2 handshake.
pub(super) fn check_tls12(
    algorithms: &WebPkiSupportedAlgorithms,
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signature: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, rustls::Error> {
    let key = Key::of(key_of(certificate)?).map_err(|_| CertificateError::BadSignature)?;
    // In TLS 1.2 an ECDSA scheme does not name the curve, so the algorithm is chosen by the key.
    algorithms
        .mapping
        .iter()
        .filter(|(scheme, _)| *scheme == signature.scheme)
        .flat_map(|(_, algorithms)| algorithms.iter())
        .find(|algorithm| key.is(algorithm.public_key_alg_id()))
        .and_then(|algorithm| {
            algorithm
                .verify_signature(key.bits, message, signature.signature())
                .ok()
        })
        .map(|()| HandshakeSignatureValid::assertion())
        .ok_or(CertificateError::BadSignature.into())
}

/// Checks the signature over a TLS 1.3 handshake.
pub(super) fn check_tls13(
    algorithms: &WebPkiSupportedAlgorithms,
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signature: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, rustls::Error> {
    let key = SubjectPublicKeyInfoDer::from(key_of(certificate)?);
    verify_tls13_signature_with_raw_key(message, &key, signature, algorithms)
}
