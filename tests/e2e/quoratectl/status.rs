//! `status` shows a cluster on one screen.

use quorate_kit::tls::Material;
use quorate_kit::{Config, Node};

use super::{call, ok};
use crate::support::{TestDir, binary};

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
