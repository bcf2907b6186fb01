//! The content of a certificate, parsed as Go's `crypto/x509` does it, because etcd's decisions depend on that.
//!
//! ```text
//! bytes ──► Certificate  its owner, validity period and permitted uses
//!       └─► Signed       the signed bytes and the signature; not kept for trusted certificates
//! ```

use std::collections::HashSet;
use std::fmt;

use rustls::pki_types::AlgorithmIdentifier;
use x509_parser::asn1_rs::Oid;
use x509_parser::extensions::{BasicConstraints, ExtendedKeyUsage, ParsedExtension, X509Extension};
use x509_parser::prelude::{FromDer, X509Certificate, X509Name};

use super::constraints::Constraints;
use super::distinguished_name::DistinguishedName;
use super::names::Names;
use super::policies::Policies;
use super::refusal::Refusal;
use super::signature;

/// Log lines show at most this many characters of a name.
const SHOWN_CHARS_MAX: usize = 100;

#[derive(Debug)]
pub(super) struct Certificate {
    /// 1, 2 or 3, counted from 1 as X.509 does; only version 3 has extensions.
    pub(super) version: u32,
    /// Without leading zeros.
    pub(super) serial: Vec<u8>,
    pub(super) subject: Vec<u8>,
    pub(super) issuer: Vec<u8>,
    /// The subject's last common name, as Go reads it; `None` if it is missing or empty.
    pub(super) common_name: Option<String>,
    pub(super) validity: Validity,
    /// The encoded `SubjectPublicKeyInfo`.
    pub(super) key: Vec<u8>,
    pub(super) key_id: Option<Vec<u8>>,
    pub(super) issuer_key_id: Option<Vec<u8>>,
    pub(super) basic: Option<BasicConstraints>,
    /// Whether its key usage allows it to sign certificates; true if it has no key usage extension.
    pub(super) may_sign: bool,
    pub(super) purposes: Purposes,
    /// The encoded alternative names, to tell apart two certificates with the same key.
    pub(super) encoded_names: Option<Vec<u8>>,
    pub(super) names: Names,
    pub(super) constraints: Option<Constraints>,
    pub(super) policies: Policies,
    /// The first critical extension that this code does not understand.
    pub(super) not_understood: Option<String>,
}

/// The purposes of a certificate, by its extended key usage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Purposes {
    /// The extension lists purposes, so all others are excluded.
    limited: bool,
    server: bool,
    client: bool,
}

/// The role in which the owner presents the certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    Server,
    Client,
}

impl Purposes {
    fn of(usage: &ExtendedKeyUsage<'_>) -> Self {
        let ExtendedKeyUsage {
            any,
            server_auth,
            client_auth,
            code_signing,
            email_protection,
            time_stamping,
            ocsp_signing,
            other,
        } = usage;
        let others = *code_signing || *email_protection || *time_stamping || *ocsp_signing || !other.is_empty();
        Self {
            limited: !any && (*server_auth || *client_auth || others),
            server: *server_auth,
            client: *client_auth,
        }
    }

    pub(super) fn allow(self, purpose: Purpose) -> bool {
        !self.limited
            || match purpose {
                Purpose::Server => self.server,
                Purpose::Client => self.client,
            }
    }
}

/// The part of a certificate that its issuer signed, and the signature.
#[derive(Debug)]
pub(super) struct SignedData {
    pub(super) message: Vec<u8>,
    pub(super) signature: Vec<u8>,
    /// `None` if the algorithm is unknown, or too weak to be accepted.
    pub(super) algorithm: Option<AlgorithmIdentifier>,
}

impl Certificate {
    /// Returns an error for every certificate that Go refuses to parse.
    pub(super) fn parse(der: &[u8]) -> Result<(Self, SignedData), Refusal> {
        let (rest, parsed) = X509Certificate::from_der(der).map_err(|_| Refusal::Malformed("it cannot be parsed"))?;
        if !rest.is_empty() {
            return Err(Refusal::Malformed("there is data after its end"));
        }
        if parsed.version.0 > 2 {
            return Err(Refusal::Malformed("its version is unknown"));
        }
        if parsed.raw_serial().first().is_some_and(|first| first & 0x80 != 0) {
            return Err(Refusal::Malformed("its serial number is negative"));
        }
        if parsed.signature != parsed.signature_algorithm {
            return Err(Refusal::Malformed("it names two signature algorithms"));
        }
        let (issuer, subject) = DistinguishedName::issuer_and_subject(parsed.tbs_certificate.as_ref()).ok_or(
            Refusal::Malformed("its subject or issuer has an invalid or unsupported encoding"),
        )?;
        let mut certificate = Self {
            version: parsed.version.0 + 1,
            serial: without_zeros(parsed.raw_serial()),
            subject: subject.encoded.to_vec(),
            issuer: issuer.encoded.to_vec(),
            common_name: subject.common_name,
            validity: Validity {
                not_before: parsed.validity().not_before.timestamp(),
                not_after: parsed.validity().not_after.timestamp(),
            },
            key: parsed.public_key().raw.to_vec(),
            key_id: None,
            issuer_key_id: None,
            basic: None,
            may_sign: true,
            purposes: Purposes::default(),
            encoded_names: None,
            names: Names::default(),
            constraints: None,
            policies: Policies::default(),
            not_understood: None,
        };
        if certificate.version == 3 {
            let mut seen = HashSet::new();
            for extension in parsed.extensions() {
                if !seen.insert(&extension.oid) {
                    return Err(Refusal::Malformed("it has an extension twice"));
                }
                let is_understood = certificate.take(extension)?;
                if extension.critical && !is_understood && certificate.not_understood.is_none() {
                    certificate.not_understood = Some(extension.oid.to_string());
                }
            }
        }
        let signed = SignedData {
            message: parsed.tbs_certificate.as_ref().to_vec(),
            signature: parsed.signature_value.data.to_vec(),
            algorithm: signature::accepted(&parsed.signature_algorithm),
        };
        Ok((certificate, signed))
    }

    /// Stores the extension's content. Returns whether all of it was understood.
    fn take(&mut self, extension: &X509Extension<'_>) -> Result<bool, Refusal> {
        let never_critical = |what| {
            if extension.critical {
                Err(Refusal::Malformed(what))
            } else {
                Ok(true)
            }
        };
        match extension.parsed_extension() {
            ParsedExtension::KeyUsage(usage) => self.may_sign = usage.flags == 0 || usage.key_cert_sign(),
            ParsedExtension::BasicConstraints(basic) => self.basic = Some(basic.clone()),
            ParsedExtension::ExtendedKeyUsage(usage) => self.purposes = Purposes::of(usage),
            ParsedExtension::SubjectAlternativeName(names) => {
                self.encoded_names = Some(extension.value.to_vec());
                self.names = Names::of(&names.general_names)?;
                return Ok(!self.names.is_empty());
            }
            ParsedExtension::NameConstraints(constraints) => {
                let (constraints, are_understood) = Constraints::of(constraints, extension.value)?;
                self.constraints = Some(constraints);
                return Ok(are_understood);
            }
            ParsedExtension::SubjectKeyIdentifier(id) => {
                self.key_id = Some(id.0.to_vec());
                return never_critical("its subject key identifier is marked critical");
            }
            ParsedExtension::AuthorityKeyIdentifier(id) => {
                self.issuer_key_id = id.key_identifier.as_ref().map(|id| id.0.to_vec());
                return never_critical("its authority key identifier is marked critical");
            }
            ParsedExtension::AuthorityInfoAccess(_) => {
                return never_critical("its authority information access is marked critical");
            }
            ParsedExtension::CRLDistributionPoints(_) => {}
            ParsedExtension::ParseError { .. } => return unreadable(&extension.oid),
            other => return self.policies.take(other),
        }
        Ok(true)
    }

    pub(super) fn check_understood(&self) -> Result<(), Refusal> {
        self.not_understood
            .clone()
            .map_or(Ok(()), |extension| Err(Refusal::NotUnderstood(extension)))
    }
}

/// Both ends are inclusive, in seconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Validity {
    pub(super) not_before: i64,
    pub(super) not_after: i64,
}

impl Validity {
    pub(super) fn check(self, now: i64) -> Result<(), Refusal> {
        match now {
            _ if now < self.not_before => Err(Refusal::NotYetValid {
                now,
                not_before: self.not_before,
            }),
            _ if now > self.not_after => Err(Refusal::Expired {
                now,
                not_after: self.not_after,
            }),
            _ => Ok(()),
        }
    }
}

impl fmt::Display for Certificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&shown(&self.subject))
    }
}

/// The text that messages show for an encoded name: its common name or, without one, the whole name.
pub(super) fn shown(name: &[u8]) -> String {
    let Ok((_, parsed)) = X509Name::from_der(name) else {
        return "?".to_owned();
    };
    let common_name = DistinguishedName::parse(name).and_then(|name| name.common_name);
    let text = common_name.unwrap_or_else(|| parsed.to_string());
    let text: String = text.chars().take(SHOWN_CHARS_MAX).collect();
    format!("{text:?}")
}

/// Whether an extension that could not be parsed makes the certificate unusable. It does if a check here depends on it.
fn unreadable(oid: &Oid<'_>) -> Result<bool, Refusal> {
    /// The last byte of `id-ce` ids: key usage, names, basic and name constraints, policies with mappings and
    /// constraints, extended key usage.
    const DEPENDED_ON: [u8; 9] = [15, 17, 19, 30, 32, 33, 36, 37, 54];
    /// CRL distribution points and the key identifiers. They may be malformed, because the checks work without them.
    const ANY_CONTENT: [u8; 3] = [14, 31, 35];
    match oid.as_bytes() {
        [0x55, 0x1d, last] if DEPENDED_ON.contains(last) => {
            Err(Refusal::Malformed("one of its extensions is malformed"))
        }
        [0x55, 0x1d, last] => Ok(ANY_CONTENT.contains(last)),
        _ => Ok(false),
    }
}

/// Returns a serial number without the leading zeros that DER adds.
pub(super) fn without_zeros(serial: &[u8]) -> Vec<u8> {
    let zeros = serial.iter().take_while(|byte| **byte == 0).count();
    serial[zeros..].to_vec()
}
