//! Programs that were written for etcd's v2 API, and Patroni with both APIs, unmodified: what they return, print and
//! raise is the same on both servers. The scripts in `clients/` use them as their users do, and print what they see.

use std::process::{Command, Output, Stdio};

use quorate_kit::tools::{Tool, require};
use quorate_kit::{Config, Node};

use super::{Call, Side, Sides, servers};

/// Debian's own Python, which finds Debian's packages. Another one may come first in `PATH`.
const PYTHON: &str = "/usr/bin/python3";

#[test]
fn python_etcd_sees_no_difference() {
    agree("python_etcd.py", "etcd", "python3-etcd");
}

#[test]
fn patroni_sees_no_difference() {
    agree("patroni_dcs.py", "patroni.dcs.etcd", "patroni");
}

#[test]
fn patroni_sees_no_difference_in_the_v3_api() {
    agree("patroni_etcd3.py", "patroni.dcs.etcd3", "patroni");
}

/// etcd is a client of this API, too: new members can find each other through keys.
#[test]
fn new_members_of_an_etcd_cluster_find_each_other() {
    let Some(servers) = servers() else {
        return;
    };
    let mut side = Side::start(&servers.ours);
    let size = Call::new("PUT", "/v2/keys/discovery/token/_config/size").form("value=2");
    side.query(&size);
    let discovery = format!("--discovery={}/v2/keys/discovery/token", side.node.config.client_url());
    let dir = tempfile::tempdir().unwrap();
    let mut members = ["one", "two"].map(|name| {
        let mut config = Config::new(servers.oracle.clone(), dir.path());
        config.name = name.to_owned();
        // They must not know each other in advance.
        Node::launch(config.flag("--initial-cluster=").flag(&discovery))
    });
    members.iter_mut().for_each(Node::wait_ready);
    for member in &members {
        let listed = member.etcdctl().ok(&["member", "list"]);
        assert_eq!(listed.lines().count(), 2, "{listed}");
    }
}

struct PythonModule<'a> {
    module: &'a str,
    package: &'a str,
}

impl Tool for PythonModule<'_> {
    type Found = ();

    fn find(self) -> Result<(), String> {
        match python().args(["-c", &format!("import {}", self.module)]).output() {
            Ok(output) if output.status.success() => Ok(()),
            _ => Err(format!("Debian's package {} is not installed", self.package)),
        }
    }
}

/// Runs a script on both servers and compares the output. It needs `module`, which is in Debian's `package`.
fn agree(script: &str, module: &str, package: &str) {
    let Some(servers) = servers() else {
        return;
    };
    let Some(()) = require(PythonModule { module, package }) else {
        return;
    };
    let two = Sides::start(&servers);
    let running = [&two.ours, &two.etcd].map(|side| start(script, side));
    let [ours, etcd] = running.map(|running| running.join().unwrap());
    for (server, seen) in [("ours", &ours), ("etcd", &etcd)] {
        let printed = text(&seen.stdout);
        let errors = text(&seen.stderr);
        assert!(
            seen.status.success(),
            "{script} on {server}: {}\n{printed}\n{errors}",
            seen.status
        );
    }
    let ours = text(&ours.stdout);
    let etcd = text(&etcd.stdout);
    let differ = ours.lines().zip(etcd.lines()).filter(|(ours, etcd)| ours != etcd);
    let differ: Vec<_> = differ
        .map(|(ours, etcd)| format!("  ours {ours}\n  etcd {etcd}"))
        .collect();
    assert!(differ.is_empty(), "{script} sees a difference\n{}", differ.join("\n"));
    assert_eq!(ours, etcd);
}

fn python() -> Command {
    let mut command = Command::new(PYTHON);
    command
        .env_clear()
        .env("PYTHONUTF8", "1")
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .stdin(Stdio::null());
    command
}

fn start(script: &str, side: &Side) -> std::thread::JoinHandle<Output> {
    let config = &side.node.config;
    let mut command = python();
    command
        .arg(format!(
            "{}/tests/compat/v2/clients/{script}",
            env!("CARGO_MANIFEST_DIR")
        ))
        .args([config.client_port, config.peer_port].map(|port| port.to_string()));
    std::thread::spawn(move || command.output().unwrap())
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
