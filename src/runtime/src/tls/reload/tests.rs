use std::ops::Range;
use std::path::Path;

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, date_time_ymd};

use super::super::{Reloadable, ServerTls, ServerTlsOptions};

const VALID: Range<i32> = 2000..2200;
const EXPIRED: Range<i32> = 2000..2001;
const FUTURE: Range<i32> = 2199..2200;

/// Writes a CA and a chain whose root and intermediate are valid in these years.
fn write_files(dir: &Path, root_years: Range<i32>, intermediate_years: Range<i32>) {
    let [root, intermediate, leaf] =
        [("root", root_years), ("between", intermediate_years), ("leaf", VALID)].map(|(name, years)| {
            let mut params = CertificateParams::default();
            params.distinguished_name.push(DnType::CommonName, name);
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            params.not_before = date_time_ymd(years.start, 1, 1);
            params.not_after = date_time_ymd(years.end, 1, 1);
            (params, KeyPair::generate().unwrap())
        });
    let sign = |own: &(CertificateParams, KeyPair), issuer: &(CertificateParams, KeyPair)| {
        let issuer = Issuer::from_params(&issuer.0, &issuer.1);
        own.0.signed_by(&own.1, &issuer).unwrap().pem()
    };
    for (file, text) in [
        ("ca", sign(&root, &root)),
        ("cert", sign(&leaf, &intermediate) + &sign(&intermediate, &root)),
        ("key", leaf.1.serialize_pem()),
    ] {
        // A new file, because a rewritten one may keep its size and its time.
        std::fs::write(dir.join("new"), text).unwrap();
        std::fs::rename(dir.join("new"), dir.join(file)).unwrap();
    }
}

#[test]
fn only_a_chain_that_is_valid_now_replaces_a_working_one() {
    for (before, root, intermediate, is_refused) in [
        (VALID, VALID, VALID, false),
        (VALID, VALID, EXPIRED, true),
        (VALID, VALID, FUTURE, true),
        (VALID, EXPIRED, VALID, true),
        (EXPIRED, VALID, FUTURE, false),
    ] {
        let dir = tempfile::tempdir().unwrap();
        write_files(dir.path(), VALID, before);
        let options = ServerTlsOptions {
            cert_file: dir.path().join("cert"),
            key_file: dir.path().join("key"),
            trusted_ca_file: Some(dir.path().join("ca")),
            ..ServerTlsOptions::default()
        };
        let tls = ServerTls::load(options).unwrap();
        let old = tls.current();
        write_files(dir.path(), root, intermediate);
        tls.refresh();
        assert_eq!(tls.reload_status().refused, is_refused);
        assert_eq!(std::sync::Arc::ptr_eq(&old, &tls.current()), is_refused);
    }
}
