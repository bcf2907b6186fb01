//! `lock` and `elect`, together with etcd's own tools.

use std::fs;
use std::io::{BufRead, BufReader};
use std::process::Stdio;
use std::time::Duration;

use quorate_kit::requires;
use quorate_kit::wait::until;

use super::{call, program};
use crate::support::start;

/// Both programs take turns: in each step, a counter is read, and written a little later.
#[test]
fn a_lock_excludes_callers_of_etcdctl() {
    requires!(Etcd34);
    let own = start();
    let counter = own.dir.path().join("counter");
    fs::write(&counter, "0").unwrap();
    let step = format!("n=$(cat {0}); sleep 0.05; echo $((n + 1)) > {0}", counter.display());
    let endpoints = format!("--endpoints={}", own.node.config.client_url());
    let mut running = Vec::new();
    for number in 0..10 {
        let mut command = match number % 2 {
            0 => program(&[]),
            _ => std::process::Command::new(quorate_kit::binary::etcdctl()),
        };
        command
            .env("ETCDCTL_API", "3")
            .args([&endpoints, "lock", "turn", "--", "sh", "-c", &step]);
        running.push(command.spawn().unwrap());
    }
    for mut child in running {
        assert!(child.wait().unwrap().success());
    }
    assert_eq!(fs::read_to_string(&counter).unwrap(), "10\n");
    assert_eq!(own.node.etcdctl().ok(&["get", "--prefix", "turn"]), "");
    let (done, printed) = call(&[&endpoints, "lock", "turn", "--", "sh", "-c", "exit 7"]);
    assert!(!done && printed.contains("exit status 7"), "{printed}");
}

#[test]
fn a_candidate_leads_when_the_leader_has_exited() {
    requires!(Etcd34);
    let own = start();
    let endpoints = format!("--endpoints={}", own.node.config.client_url());
    let campaign = |name: &str| {
        let mut command = program(&[&endpoints, "elect", "race", name]);
        command.stdout(Stdio::piped()).spawn().unwrap()
    };
    let leader = || {
        let ctl = own.node.etcdctl();
        ctl.ok(&[
            "get",
            "--prefix",
            "race/",
            "--sort-by=CREATE",
            "--limit=1",
            "--print-value-only",
        ])
    };
    let lead = |name: &str| {
        until("a leader", Duration::from_secs(60), || {
            (leader().trim() == name).then_some(())
        })
    };
    let mut first = campaign("first");
    lead("first");
    // Its key exists a moment before it knows that it leads.
    let mut shown = String::new();
    let mut lines = BufReader::new(first.stdout.as_mut().unwrap());
    lines.read_line(&mut shown).unwrap();
    assert!(shown.starts_with("race/"), "{shown}");
    let mut second = campaign("second");
    let pid = rustix::process::Pid::from_raw(first.id() as i32).unwrap();
    rustix::process::kill_process(pid, rustix::process::Signal::INT).unwrap();
    assert!(first.wait().unwrap().success());
    lead("second");
    second.kill().unwrap();
    second.wait().unwrap();
}
