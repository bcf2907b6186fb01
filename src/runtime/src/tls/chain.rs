//! Whether a certificate leads to a trusted one. The rules are those of Go's `crypto/x509`, because they decide which
//! clients and members etcd accepts.
//!
//! ```text
//! leaf ──issuer──► intermediate from the handshake ──issuer──► … ──► certificate of the trusted file
//! ```
//!
//! * A leaf that is itself in the trusted file needs no issuer; only its own validity period and purposes are checked.
//! * Trusted certificates are checked like intermediates: validity period, whether they are an authority and may sign,
//!   how many authorities may be below them, and for which names and purposes. Each handshake repeats the checks,
//!   because an authority may expire while the node runs.
//! * Several certificates can have the issuer's name, because an authority was renewed or is signed by several others.
//!   One valid chain is enough.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};

use rustls::DistinguishedName;
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::CertificateDer;
use x509_parser::asn1_rs::{Any, FromDer};

use super::certificate::{self, Certificate, Purpose, SignedData};
use super::refusal::Refusal;
use super::{policies, signature};

/// How many candidate issuers are tried for one leaf. This is Go's limit. Without it, a client could send many
/// intermediates that sign each other and keep the node busy with checking signatures.
const CANDIDATES_MAX: usize = 100;

/// The certificates at which a chain may end.
#[derive(Debug, Default)]
pub(super) struct TrustStore {
    by_subject: HashMap<Vec<u8>, Vec<Anchor>>,
    subjects: Vec<DistinguishedName>,
}

#[derive(Debug)]
struct Anchor {
    bytes: CertificateDer<'static>,
    certificate: Certificate,
    /// A verified chain has ended here, so a client or a peer depends on it.
    is_used: AtomicBool,
}

impl TrustStore {
    pub(super) fn add(&mut self, bytes: CertificateDer<'static>) -> Result<(), Refusal> {
        let (certificate, _) = Certificate::parse(&bytes)?;
        let alike = self.by_subject.entry(certificate.subject.clone()).or_default();
        if alike.is_empty() {
            let (_, subject) =
                Any::from_der(&certificate.subject).map_err(|_| Refusal::Malformed("its subject is malformed"))?;
            self.subjects.push(DistinguishedName::in_sequence(subject.data));
        }
        if !alike.iter().any(|anchor| anchor.bytes == bytes) {
            alike.push(Anchor {
                bytes,
                certificate,
                is_used: AtomicBool::new(false),
            });
        }
        Ok(())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_subject.is_empty()
    }

    /// The names that a handshake sends to clients, so that they can choose among their certificates.
    pub(super) fn subjects(&self) -> &[DistinguishedName] {
        &self.subjects
    }

    pub(super) fn certificates(&self) -> impl Iterator<Item = &Certificate> {
        self.by_subject.values().flatten().map(|anchor| &anchor.certificate)
    }

    /// Takes over which authorities are in use, because a client with an open connection shows its CA only once.
    pub(super) fn continue_from(&self, earlier: &Self) {
        for old in earlier.by_subject.values().flatten() {
            let same = self.named(&old.certificate.subject).iter();
            for new in same.filter(|new| new.certificate.key == old.certificate.key) {
                new.is_used
                    .fetch_or(old.is_used.load(Ordering::Relaxed), Ordering::Relaxed);
            }
        }
    }

    /// The authorities at which a verified chain has ended since they were first loaded.
    pub(super) fn used(&self) -> impl Iterator<Item = &Certificate> {
        let anchors = self.by_subject.values().flatten();
        let used = anchors.filter(|anchor| anchor.is_used.load(Ordering::Relaxed));
        used.map(|anchor| &anchor.certificate)
    }

    fn named(&self, subject: &[u8]) -> &[Anchor] {
        self.by_subject.get(subject).map_or(&[], Vec::as_slice)
    }
}

/// A certificate from a handshake.
#[derive(Debug)]
pub(super) struct PeerCertificate<'a> {
    bytes: &'a CertificateDer<'a>,
    pub(super) certificate: Certificate,
    signed: SignedData,
}

impl<'a> PeerCertificate<'a> {
    pub(super) fn parse(bytes: &'a CertificateDer<'a>) -> Result<Self, Refusal> {
        let (certificate, signed) = Certificate::parse(bytes)?;
        Ok(Self {
            bytes,
            certificate,
            signed,
        })
    }
}

/// Whether `leaf` may be used for `purpose` at time `now`, in seconds since 1970.
pub(super) fn check(
    trusted: &TrustStore,
    leaf: &PeerCertificate<'_>,
    intermediates: &[PeerCertificate<'_>],
    purpose: Purpose,
    now: i64,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<(), Refusal> {
    leaf.certificate.check_understood()?;
    leaf.certificate.validity.check(now)?;
    if trusted
        .named(&leaf.certificate.subject)
        .iter()
        .any(|anchor| anchor.bytes == *leaf.bytes)
    {
        return check_purpose(&[&leaf.certificate], purpose);
    }
    let mut search = Search {
        trusted,
        intermediates,
        purpose,
        now,
        algorithms,
        candidates_left: CANDIDATES_MAX,
        whole: None,
        part: None,
    };
    if search.reaches_trusted(&mut vec![leaf]) {
        return Ok(());
    }
    let Search { whole, part, .. } = search;
    let nowhere = || {
        let issuer = certificate::shown(&leaf.certificate.issuer);
        Refusal::UnknownAuthority(format!("its issuer {issuer} is not known"))
    };
    Err(whole.or(part).unwrap_or_else(nowhere))
}

fn check_purpose(chain: &[&Certificate], purpose: Purpose) -> Result<(), Refusal> {
    let Some(limited) = chain
        .iter()
        .rev()
        .find(|certificate| !certificate.purposes.allow(purpose))
    else {
        return Ok(());
    };
    let needed = match purpose {
        Purpose::Server => "servers (serverAuth)",
        Purpose::Client => "clients (clientAuth)",
    };
    Err(Refusal::WrongUse(format!(
        "the extended key usage of {limited} is not for {needed}"
    )))
}

/// Searches for a chain from a leaf to a trusted certificate by trying every candidate issuer.
struct Search<'a> {
    trusted: &'a TrustStore,
    intermediates: &'a [PeerCertificate<'a>],
    purpose: Purpose,
    now: i64,
    algorithms: &'a WebPkiSupportedAlgorithms,
    candidates_left: usize,
    /// Why the first chain that reached a trusted certificate was refused.
    whole: Option<Refusal>,
    /// Why the first candidate issuer was refused.
    part: Option<Refusal>,
}

impl<'a> Search<'a> {
    /// `chain` begins with the leaf; each certificate is signed by the next one.
    fn reaches_trusted(&mut self, chain: &mut Vec<&'a PeerCertificate<'a>>) -> bool {
        let Some(last) = chain.last().copied() else {
            return false;
        };
        let mut anchors: Vec<_> = self.trusted.named(&last.certificate.issuer).iter().collect();
        anchors.sort_by_key(|anchor| issuer_rank(&anchor.certificate, &last.certificate));
        for Anchor {
            certificate, is_used, ..
        } in anchors
        {
            if !self.is_issuer(certificate, false, chain) {
                continue;
            }
            match self.check_whole(chain, certificate) {
                Ok(()) => {
                    is_used.store(true, Ordering::Relaxed);
                    return true;
                }
                Err(refusal) => {
                    self.whole.get_or_insert(refusal);
                }
            }
        }
        let named = |issuer: &&PeerCertificate<'_>| issuer.certificate.subject == last.certificate.issuer;
        let mut between: Vec<_> = self.intermediates.iter().filter(named).collect();
        between.sort_by_key(|issuer| issuer_rank(&issuer.certificate, &last.certificate));
        for issuer in between {
            if self.is_issuer(&issuer.certificate, true, chain) {
                chain.push(issuer);
                if self.reaches_trusted(chain) {
                    return true;
                }
                chain.pop();
            }
        }
        false
    }

    /// Whether `issuer` signed the last certificate of the chain and had the right to. An intermediate must say that it
    /// is an authority. A trusted certificate of version 1 or 2 cannot say so, and counts as one.
    fn is_issuer(&mut self, issuer: &Certificate, is_between: bool, chain: &[&PeerCertificate<'_>]) -> bool {
        if self.candidates_left == 0 {
            return false;
        }
        self.candidates_left -= 1;
        if chain.iter().any(|presented| is_same(&presented.certificate, issuer)) {
            return false;
        }
        match self.check_issuer(issuer, is_between, chain) {
            Ok(()) => true,
            Err(refusal) => {
                self.part.get_or_insert(refusal);
                false
            }
        }
    }

    fn check_issuer(
        &self,
        issuer: &Certificate,
        is_between: bool,
        chain: &[&PeerCertificate<'_>],
    ) -> Result<(), Refusal> {
        let refuse = |why: &str| {
            let why = format!("{issuer} is not accepted as issuer: {why}");
            Err(Refusal::UnknownAuthority(why))
        };
        let is_authority = match &issuer.basic {
            Some(basic) => basic.ca,
            None => issuer.version < 3 && !is_between,
        };
        if !is_authority {
            return refuse("it is not an authority (no CA:TRUE in its basic constraints)");
        }
        if !issuer.may_sign {
            return refuse("it may not sign certificates (no keyCertSign in its key usage)");
        }
        if let Some(last) = chain.last()
            && let Err(failure) = signature::check(self.algorithms, &last.signed, &issuer.key)
        {
            return refuse(&failure.to_string());
        }
        issuer
            .check_understood()
            .and_then(|()| issuer.validity.check(self.now))
            .map_err(|refusal| refusal.of_issuer(issuer))?;
        let below = chain.len() - 1;
        match issuer.basic.as_ref().and_then(|basic| basic.path_len_constraint) {
            Some(most) if usize::try_from(most).is_ok_and(|most| below > most) => refuse(&format!(
                "it allows {most} authorities below it (pathlen in its basic constraints), and there are {below}"
            )),
            _ => Ok(()),
        }
    }

    /// The checks that need the complete chain.
    fn check_whole(&self, chain: &[&PeerCertificate<'_>], anchor: &Certificate) -> Result<(), Refusal> {
        let mut whole: Vec<_> = chain.iter().map(|presented| &presented.certificate).collect();
        let down: Vec<_> = whole.iter().rev().copied().collect();
        if !policies::allow(&down) {
            return Err(Refusal::Policies);
        }
        whole.push(anchor);
        check_purpose(&whole, self.purpose)?;
        for (n, authority) in whole.iter().enumerate() {
            let Some(constraints) = &authority.constraints else {
                continue;
            };
            for below in &whole[..n] {
                constraints.check(&below.names)?;
            }
        }
        Ok(())
    }
}

/// The sort key of candidate issuers: first those whose key identifier matches, then those where either side has none.
/// This order avoids most signature checks that would fail.
fn issuer_rank(issuer: &Certificate, issued: &Certificate) -> u8 {
    match (&issuer.key_id, &issued.issuer_key_id) {
        (own, wanted) if own == wanted => 0,
        (None, _) | (_, None) => 1,
        _ => 2,
    }
}

/// Whether both are the same authority. A chain must not contain one twice, because authorities that sign each other
/// would form an endless loop.
fn is_same(one: &Certificate, other: &Certificate) -> bool {
    one.subject == other.subject && one.key == other.key && one.encoded_names == other.encoded_names
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{
        BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
        PublicKeyData, SignatureAlgorithm, date_time_ymd,
    };
    use rustls::crypto::aws_lc_rs;

    const NOW: i64 = 1_800_000_000;

    /// The verdict on a client whose authority is created with this change.
    fn said(change: impl FnOnce(&mut CertificateParams)) -> String {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, "root");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        change(&mut params);
        let mut trusted = TrustStore::default();
        trusted.add(params.self_signed(&key).unwrap().der().clone()).unwrap();
        let mut leaf = CertificateParams::default();
        leaf.distinguished_name.push(DnType::CommonName, "leaf");
        let issuer = Issuer::from_params(&params, &key);
        let leaf = leaf.signed_by(&KeyPair::generate().unwrap(), &issuer).unwrap();
        verify(&trusted, leaf.der())
    }

    fn verify(trusted: &TrustStore, leaf: &CertificateDer<'_>) -> String {
        let algorithms = aws_lc_rs::default_provider().signature_verification_algorithms;
        let leaf = PeerCertificate::parse(leaf).unwrap();
        match check(trusted, &leaf, &[], Purpose::Client, NOW, &algorithms) {
            Ok(()) => "believed".to_owned(),
            Err(refusal) => refusal.to_string(),
        }
    }

    /// The compatibility tests compare many certificates with etcd. This test checks that the log names the cause of a
    /// refusal.
    #[test]
    fn who_is_refused_for_an_authority_can_read_why() {
        assert_eq!(said(|_| {}), "believed");
        let time = "x509: certificate has expired or is not yet valid: current time 2027-01-15T08:00:00Z is";
        let unknown = "x509: certificate signed by unknown authority (\"root\" is not accepted as issuer: ";
        type Change = fn(&mut CertificateParams);
        let cases: [(Change, &str); 4] = [
            (
                |params| params.not_after = date_time_ymd(2021, 1, 1),
                &format!("{time} after 2021-01-01T00:00:00Z (in the certificate of the authority \"root\")"),
            ),
            (
                |params| params.not_before = date_time_ymd(2090, 1, 1),
                &format!("{time} before 2090-01-01T00:00:00Z (in the certificate of the authority \"root\")"),
            ),
            (
                |params| params.is_ca = IsCa::ExplicitNoCa,
                &format!("{unknown}it is not an authority (no CA:TRUE in its basic constraints))"),
            ),
            (
                |params| params.key_usages = vec![KeyUsagePurpose::DigitalSignature],
                &format!("{unknown}it may not sign certificates (no keyCertSign in its key usage))"),
            ),
        ];
        for (change, why) in cases {
            assert_eq!(said(change), why);
        }
        assert_eq!(
            said(|params| params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth]),
            "x509: certificate specifies an incompatible key usage: the extended key usage of \"root\" is not for clients \
             (clientAuth)"
        );
        let alone = CertificateParams::default().self_signed(&KeyPair::generate().unwrap());
        assert!(verify(&TrustStore::default(), alone.unwrap().der()).ends_with("is not known)"));
    }

    /// An invented RSA key of 1024 bits.
    struct Short([u8; 139]);

    impl Short {
        fn new() -> Self {
            let mut key = [0xab; 139];
            key[..6].copy_from_slice(&[0x30, 0x81, 136, 0x02, 0x81, 129]);
            key[6] = 0;
            key[135..].copy_from_slice(&[0x02, 0x02, 0x01, 0x01]);
            Self(key)
        }
    }

    impl PublicKeyData for Short {
        fn der_bytes(&self) -> &[u8] {
            &self.0
        }

        fn algorithm(&self) -> &'static SignatureAlgorithm {
            &rcgen::PKCS_RSA_SHA256
        }
    }

    #[test]
    fn a_key_that_is_too_short_is_called_so() {
        let issuer = KeyPair::generate().unwrap();
        let params = CertificateParams::default();
        let issuer = Issuer::from_params(&params, &issuer);
        let short = params.signed_by(&Short::new(), &issuer).unwrap();
        let (certificate, _) = Certificate::parse(short.der()).unwrap();
        assert_eq!(
            signature::check_key(&certificate.key).unwrap_err(),
            "it is an RSA key of 1024 bits, and only 2048 to 8192 are supported"
        );
    }
}
