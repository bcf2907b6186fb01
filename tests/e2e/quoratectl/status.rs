//! `status` shows a cluster on one screen.

use std::time::{Duration, SystemTime};

use quorate_kit::tls::{Link, Material};
use quorate_kit::{Config, Node};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};

use super::{call, fails, ok};
use crate::support::{TestDir, binary, start, start_with};

#[test]
fn the_status_tells_what_needs_attention() {
    let dir = TestDir::new();
    let mut config = Config::new(binary(), dir.path());
    let tls = Material::create(&dir.path().join("tls"));
    let files = [
        ("cacert", &tls.ca),
        ("cert", &tls.client.cert),
        ("key", &tls.client.key),
    ];
    let files = files.map(|(flag, path)| format!("--{flag}={}", path.display()));
    config.tls = Some(tls);
    let mut node = Node::start(config);
    let endpoints = format!("--endpoints={}", node.config.client_url());
    let flags = [&endpoints, &files[0], &files[1], &files[2]].map(String::as_str);
    let with = |more: &[&'static str]| [&["status"], &flags[..], more].concat();
    let printed = ok(&with(&[]));
    for part in ["it has a quorum", "leader", "days", env!("CARGO_PKG_VERSION")] {
        assert!(printed.contains(part), "{part}: {printed}");
    }
    assert!(!printed.contains('\u{1b}'), "a pipe gets no colours");
    assert!(ok(&with(&["-w", "json"])).contains("\"hasQuorum\":true"));
    node.kill();
    let (done, printed) = call(&with(&["--dial-timeout=1s"]));
    assert!(!done && printed.contains("no endpoint can be reached"), "{printed}");
}

#[test]
fn the_status_shows_the_share_of_the_quota() {
    let dir = TestDir::new();
    let node = Node::start(Config::new(binary(), dir.path()));
    let printed = ok(&["status", &format!("--endpoints={}", node.config.client_url())]);
    assert!(printed.contains("QUOTA") && printed.contains(" 0% "), "{printed}");
}

#[test]
fn the_status_passes_only_for_one_cluster() {
    // The IDs of a member and its cluster are derived from this URL.
    let port = quorate_kit::ports::free();
    let [one, namesake] = [(); 2].map(|()| {
        start_with(|config| Config {
            advertised_peer_port: Some(port),
            ..config
        })
    });
    let mut other = start();
    let [url, namesake_url, other_url] = [&one, &namesake, &other].map(|own| own.node.config.client_url());
    let endpoints = |first: &str, second: &str| format!("--endpoints={first},{second}");
    for (second, cause) in [
        (&other_url, "clusters: cluster "),
        (&namesake_url, "clusters: lineage "),
    ] {
        for endpoints in [endpoints(&url, second), endpoints(second, &url)] {
            let printed = fails(&["status", &endpoints]);
            assert!(printed.contains(cause) && printed.contains(second), "{printed}");
        }
    }
    ok(&["status", &endpoints(&url, &one.node.address().to_string())]);

    let with_other = ["status", &endpoints(&url, &other_url)];
    other.node.pause();
    assert!(fails(&with_other).contains("does not tell its cluster"));
    other.node.kill();
    assert!(ok(&with_other).contains("can't be reached"));
}

#[test]
fn a_ca_that_ends_before_its_certificates_needs_attention() {
    let dir = TestDir::new();
    // Within the first second, a whole day would be left.
    let now = SystemTime::now() - Duration::from_secs(1);
    let params = |name: &str, hours: u64| {
        let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        params.not_before = (now - Duration::from_secs(60)).into();
        params.not_after = (now + Duration::from_secs(hours * 3600)).into();
        params
    };
    for (ca_hours, leaf_hours, shown, is_fine) in [(24, 1, "minutes", true), (24, 8760, "23 hours", false)] {
        let [ca_key, key] = [(); 2].map(|()| KeyPair::generate().unwrap());
        let mut ca = params("the CA", ca_hours);
        ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let leaf = params("leaf", leaf_hours).signed_by(&key, &Issuer::from_params(&ca, &ca_key));
        let home = dir.path().join(leaf_hours.to_string());
        let tls = Material::create(&home.join("tls"));
        std::fs::write(&tls.ca, ca.self_signed(&ca_key).unwrap().pem()).unwrap();
        std::fs::write(&tls.server.cert, leaf.unwrap().pem()).unwrap();
        std::fs::write(&tls.server.key, key.serialize_pem()).unwrap();
        let mut config = Config::new(binary(), &home);
        config.peer_tls = Some(tls);
        let node = Node::start(config);
        let (done, printed) = call(&["status", &format!("--endpoints={}", node.config.client_url())]);
        assert!(done == is_fine && printed.contains(shown), "{printed}");
        if !is_fine {
            crate::auto::wait_for_log(&node, "the CA");
        }
    }
}

#[test]
fn a_ca_that_only_the_client_knows_needs_attention() {
    let dir = TestDir::new();
    let own = Material::with_chain(&dir.path().join("server"), Some(Link::Root));
    let clients = Material::create(&dir.path().join("clients"));
    let mut config = Config::new(binary(), dir.path());
    config.tls = Some(Material {
        server: own.server,
        ..clients.clone()
    });
    let node = Node::start(config);
    let (done, printed) = call(&[
        "status",
        &format!("--endpoints={}", node.config.client_url()),
        &format!("--cacert={}", own.ca.display()),
        &format!("--cert={}", clients.client.cert.display()),
        &format!("--key={}", clients.client.key.display()),
    ]);
    assert!(!done && printed.contains("23 hours"), "{printed}");
}
