use std::time::Duration;

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::CertificateDer;

use super::super::certificate::Purpose;
use super::super::chain::{self, PeerCertificate};
use super::*;

/// Valid from the start of 1970 for `secs`.
struct Made {
    params: CertificateParams,
    key: KeyPair,
    der: CertificateDer<'static>,
}

fn make(name: &str, secs: i64, issuer: Option<&Made>) -> Made {
    make_with(KeyPair::generate().unwrap(), name, secs, issuer)
}

fn make_with(key: KeyPair, name: &str, secs: i64, issuer: Option<&Made>) -> Made {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.not_before = rcgen::date_time_ymd(1970, 1, 1);
    params.not_after = params.not_before + Duration::from_secs(secs.unsigned_abs());
    let signed = match issuer {
        Some(issuer) => params.signed_by(&key, &Issuer::from_params(&issuer.params, &issuer.key)),
        None => params.self_signed(&key),
    };
    let der = signed.unwrap().der().clone();
    Made { params, key, der }
}

fn store(anchors: &[&Made]) -> TrustStore {
    let mut trusted = TrustStore::default();
    anchors.iter().for_each(|made| trusted.add(made.der.clone()).unwrap());
    trusted
}

/// The subject, the end and the margin.
fn found(chain: &[&Made], trusted: &TrustStore) -> (String, i64, i64) {
    let chain = Vec::from_iter(chain.iter().map(|made| Certificate::parse(&made.der).unwrap().0));
    let expiry = earliest(&chain, Some(trusted), 1).unwrap();
    let subject = expiry.subject.trim_matches('"').to_owned();
    (subject, expiry.not_after, expiry.not_after - expiry.renewal_due)
}

#[test]
fn each_link_of_the_chain_can_be_the_first_to_end() {
    for (days, subject, margin_days) in [
        ([3650, 3650, 365], "leaf", 7),
        ([3650, 330, 365], "between", 30),
        ([1, 3650, 365], "root", 7),
    ] {
        let root = make("root", days[0] * DAY_SECS, None);
        let between = make("between", days[1] * DAY_SECS, Some(&root));
        let leaf = make("leaf", days[2] * DAY_SECS, Some(&between));
        let end = days.into_iter().min().unwrap() * DAY_SECS;
        let expected = (subject.to_owned(), end, margin_days * DAY_SECS);
        assert_eq!(found(&[&leaf, &between], &store(&[&root])), expected);
    }
}

#[test]
fn the_margin_of_a_short_certificate_is_short() {
    let root = make("root", DAY_SECS, None);
    let leaf = make("leaf", HOUR_SECS, Some(&root));
    let expected = ("leaf".to_owned(), HOUR_SECS, HOUR_SECS / 8);
    assert_eq!(found(&[&leaf], &store(&[&root])), expected);
}

#[test]
fn a_renewed_authority_replaces_its_old_certificate() {
    let old = make("root", DAY_SECS, None);
    let same_key = KeyPair::from_pem(&old.key.serialize_pem()).unwrap();
    let renewed = make_with(same_key, "root", 3650 * DAY_SECS, None);
    let leaf = make("leaf", 365 * DAY_SECS, Some(&old));
    assert_eq!(found(&[&leaf], &store(&[&old, &renewed])).0, "leaf");
}

#[test]
fn a_renewal_that_begins_after_a_gap_replaces_nothing() {
    let old = make("root", DAY_SECS, None);
    let leaf = make("leaf", 365 * DAY_SECS, Some(&old));
    for (first_day, subject) in [(2, "leaf"), (3, "root")] {
        let mut params = old.params.clone();
        params.not_before = rcgen::date_time_ymd(1970, 1, first_day);
        params.not_after = rcgen::date_time_ymd(1980, 1, 1);
        let mut trusted = store(&[&old]);
        trusted
            .add(params.self_signed(&old.key).unwrap().der().clone())
            .unwrap();
        assert_eq!(found(&[&leaf], &trusted).0, subject);
    }
}

#[test]
fn another_authority_counts_once_a_client_depends_on_it() {
    let root = make("root", 3650 * DAY_SECS, None);
    let other = make("other", DAY_SECS, None);
    let leaf = make("leaf", 365 * DAY_SECS, Some(&root));
    let trusted = store(&[&root, &other]);
    assert_eq!(found(&[&leaf], &trusted).0, "leaf");

    let client = make("client", DAY_SECS, Some(&other));
    let client = PeerCertificate::parse(&client.der).unwrap();
    let algorithms = default_provider().signature_verification_algorithms;
    chain::check(&trusted, &client, &[], Purpose::Client, 1, &algorithms).unwrap();
    assert_eq!(found(&[&leaf], &trusted).0, "other");
    assert_eq!(found(&[&leaf], &store(&[&other])).0, "other");
    for (anchors, subject) in [(&[&root, &other][..], "other"), (&[&root], "leaf")] {
        let reloaded = store(anchors);
        reloaded.continue_from(&trusted);
        assert_eq!(found(&[&leaf], &reloaded).0, subject);
    }
}
