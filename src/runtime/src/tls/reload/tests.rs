use std::ops::Range;
use std::path::Path;

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, date_time_ymd};

use super::super::{Reloadable, ServerTls, ServerTlsOptions};

/// Writes a leaf that `between` has issued, which `root` has issued. `sent` follows the leaf in its file.
///
/// A certificate is written as `NAME` or `NAME/ISSUER`. A leading `-` makes it expired, and a `+` not yet valid.
fn write_files(dir: &Path, sent: &str, trusted: &str) {
    let keys = ["leaf", "between", "root", "other"].map(|name| (name, KeyPair::generate().unwrap()));
    let key = |name: &str| &keys.iter().find(|(own, _)| *own == name).unwrap().1;
    let params = |name: &str, years: Range<i32>| {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.not_before = date_time_ymd(years.start, 1, 1);
        params.not_after = date_time_ymd(years.end, 1, 1);
        params
    };
    let pem = |word: &str| {
        let (years, names) = match word.split_at(1) {
            ("-", names) => (2000..2001, names),
            ("+", names) => (2199..2300, names),
            _ => (2000..2200, word),
        };
        let (name, issuer) = names.split_once('/').unwrap_or((names, names));
        let issuer_params = params(issuer, 2000..2200);
        let issuer = Issuer::from_params(&issuer_params, key(issuer));
        params(name, years).signed_by(key(name), &issuer).unwrap().pem()
    };
    for (file, text) in [
        ("ca", trusted.split(' ').map(pem).collect()),
        (
            "cert",
            ["leaf/between"].into_iter().chain(sent.split(' ')).map(pem).collect(),
        ),
        ("key", key("leaf").serialize_pem()),
    ] {
        // A new file, because a rewritten one may keep its size and its time.
        std::fs::write(dir.join("new"), text).unwrap();
        std::fs::rename(dir.join("new"), dir.join(file)).unwrap();
    }
}

/// Whether a listener that has sent `before` takes these files.
fn is_loaded(before: &str, sent: &str, trusted: &str) -> bool {
    let dir = tempfile::tempdir().unwrap();
    write_files(dir.path(), before, "root");
    let options = ServerTlsOptions {
        cert_file: dir.path().join("cert"),
        key_file: dir.path().join("key"),
        trusted_ca_file: Some(dir.path().join("ca")),
        ..ServerTlsOptions::default()
    };
    let tls = ServerTls::load(options).unwrap();
    let old = tls.current();
    write_files(dir.path(), sent, trusted);
    tls.refresh();
    let is_loaded = !std::sync::Arc::ptr_eq(&old, &tls.current());
    assert_eq!(tls.reload_status().refused, !is_loaded);
    is_loaded
}

#[test]
fn files_with_which_every_handshake_fails_replace_only_others_of_that_kind() {
    for (sent, trusted) in [
        ("-between/root", "root"),
        ("+between/root", "root"),
        ("between/root", "-root"),
    ] {
        assert!(!is_loaded("between/root", sent, trusted), "{sent}; {trusted}");
        assert!(is_loaded("-between/root", sent, trusted), "{sent}; {trusted}");
    }
}

#[test]
fn a_spare_certificate_that_is_not_valid_blocks_no_renewal() {
    for (sent, trusted) in [
        ("between/root", "root"),
        ("between/root", "root +other"),
        ("between/root", "root -between/root"),
        ("between/root", "-root other"),
        ("between/root -root/other", "root"),
        ("between/root -root/other", "other"),
        ("between/root -root", "other"),
        ("+between/root between/root", "root"),
    ] {
        assert!(is_loaded("between/root", sent, trusted), "{sent}; {trusted}");
    }
}
