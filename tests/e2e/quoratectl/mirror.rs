//! `make-mirror` between running clusters.

use std::process::Stdio;
use std::time::Duration;

use quorate_kit::wait::until;
use quorate_kit::{Config, Node, requires};

use super::program;
use crate::support::{TestDir, binary, start};

#[test]
fn a_mirror_follows_its_source() {
    requires!(Etcd34);
    let dir = TestDir::new();
    let source = start();
    let mut config = Config::new(binary(), dir.path());
    config.name = "mirror".to_owned();
    let mut mirror = Node::start(config);
    let ctl = source.node.etcdctl();
    let copy = mirror.etcdctl();
    ctl.ok(&["put", "/a/1", "one"]);
    let endpoints = format!("--endpoints={}", source.node.config.client_url());
    let mut command = program(&[
        &endpoints,
        "make-mirror",
        "--prefix=/a/",
        "--dest-cacert=",
        "--dest-cert=",
        "--dest-key=",
        "--dest-prefix=/b/",
        &mirror.config.client_url(),
    ]);
    let mut running = command.stdout(Stdio::null()).spawn().unwrap();
    let shows = |expected: &str| {
        until("the mirror to follow", Duration::from_secs(60), || {
            (copy.ok(&["get", "--prefix", "/"]) == expected).then_some(())
        });
    };
    shows("/b/1\none\n");
    mirror.terminate();
    let printed = ctl.call_with_input(&["txn"], "\nput /a/2 two\ndel /a/1\nput /c no\n\n\n");
    assert!(printed.ok, "{}", printed.err);
    // The outage outlasts --dial-timeout.
    std::thread::sleep(Duration::from_millis(2500));
    mirror.restart();
    shows("/b/2\ntwo\n");
    running.kill().unwrap();
    running.wait().unwrap();
}
