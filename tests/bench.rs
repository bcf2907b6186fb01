//! Tests that the benchmark runs, with a few operations of some workloads. The benchmark checks every response. Its
//! figures mean nothing after so few operations, so no test asserts their values.
#![allow(clippy::unwrap_used)]

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, PoisonError};

use quorate_bench::{args, suite};
use quorate_kit::tools::{self, require};
use serde_json::Value;

/// A busy machine causes no election with this timeout.
const STABLE_CLUSTER: &str = "--members 3 --election-ms 8000";

/// Each run loads the machine, so runs take turns.
static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());

fn quorate() -> PathBuf {
    quorate_kit::binary::program(env!("CARGO_BIN_EXE_quorate"))
}

fn etcd() -> Option<PathBuf> {
    require(tools::Etcd37).map(|programs| programs.etcd.path)
}

/// Runs the workloads on `ours`, and on `other` if there is one. Each server must produce all figures of each workload.
fn compare(ours: &Path, other: Option<&Path>, workloads: &[&str], flags: &str) {
    quorate_kit::requires!(Procfs);
    let _guard = ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner);
    let dir = tempfile::tempdir().unwrap();
    let json = dir.path().join("figures.json");
    let paths = [
        format!("--dir={}", dir.path().display()),
        format!("--json={}", json.display()),
        format!("--ours={}", ours.display()),
        other.map_or("--alone".to_owned(), |etcd| format!("--etcd={}", etcd.display())),
    ];
    let names = workloads.join(",");
    let flags = format!("--quick --ops 40 --clients 4 --repeats 1 --workloads {names} {flags}");
    let arguments = flags.split_whitespace().map(str::to_owned).chain(paths);
    let failures = suite::run_to_end(args::parse(arguments).unwrap().unwrap()).unwrap();

    let report: Value = serde_json::from_slice(&std::fs::read(json).unwrap()).unwrap();
    assert_eq!(failures, 0, "{}", report["failures"]);
    let measurements = report["measurements"].as_array().unwrap();
    let servers = 1 + usize::from(other.is_some());
    assert_eq!(measurements.len(), workloads.len() * servers, "{report}");
    for measurement in measurements {
        let mut figures = measurement["metrics"].as_object().unwrap().values();
        assert!(figures.all(Value::is_number), "{measurement}");
    }
}

#[test]
fn compare_finds_no_wrong_response() {
    let Some(etcd) = etcd() else { return };
    compare(&quorate(), Some(&etcd), &["put-256"], "");
}

#[test]
fn compare_runs_with_client_certificates_and_targets() {
    let Some(etcd) = etcd() else { return };
    compare(&quorate(), Some(&etcd), &["get-lin"], "--tls --targets");
}

#[test]
fn compare_runs_on_three_members_with_peer_tls() {
    let Some(etcd) = etcd() else { return };
    let flags = format!("{STABLE_CLUSTER} --peer-tls --targets");
    compare(&etcd, None, &["get-follower"], &flags);
}

/// Quorate proposes pending writes again after an election, so an additional election fails no request.
#[test]
fn compare_kills_and_restarts_members() {
    let workloads = ["leader-kill", "leader-stop", "rolling"];
    compare(&quorate(), None, &workloads, "--members 3 --election-ms 500");
}

#[test]
fn compare_moves_the_leader_and_adds_a_member() {
    let flags = format!("{STABLE_CLUSTER} --join-mib 1 --join-value 32768 --join-rate 20");
    compare(&quorate(), None, &["leader-move", "join"], &flags);
}

#[test]
fn compare_measures_everyday_load() {
    let workloads = ["idle", "floor", "paced-put", "after-burst"];
    compare(&quorate(), None, &workloads, &format!("--everyday {STABLE_CLUSTER}"));
}

#[test]
fn compare_restarts_a_large_store() {
    compare(&quorate(), None, &["large-store", "value-sizes"], "");
}

#[test]
fn compare_runs_real_objects_on_limited_volumes() {
    quorate_kit::requires!(Mounts);
    compare(
        &quorate(),
        None,
        &["pods-store", "pods-expiry", "pods-resume", "kube"],
        "",
    );
    let flags = format!("{STABLE_CLUSTER} --encrypted --seconds 12");
    compare(&quorate(), None, &["pods-cluster"], &flags);
}

#[test]
fn compare_runs_an_api_server() {
    let Some(program) = require(tools::KUBE_APISERVER) else {
        return;
    };
    let flags = format!("--tls --apiserver={}", program.display());
    compare(&quorate(), None, &["apiserver"], &flags);
}

#[test]
fn compare_runs_an_api_server_on_a_slow_member() {
    let Some(program) = require(tools::KUBE_APISERVER) else {
        return;
    };
    let flags = format!("--stalls {STABLE_CLUSTER} --apiserver={}", program.display());
    compare(&quorate(), None, &["slow-apiserver"], &flags);
}

#[test]
fn compare_delays_the_syncs_of_both_servers() {
    let Some(etcd) = etcd() else { return };
    compare(&quorate(), Some(&etcd), &["slow-follower"], "--stalls");
}

#[test]
fn compare_plots_latency_through_faults() {
    let dir = tempfile::tempdir().unwrap();
    let plot = dir.path().join("plot.svg");
    let data = "--join-mib 1 --join-value 32768 --join-rate 20";
    let flags = format!("--stalls {STABLE_CLUSTER} {data} --plot={}", plot.display());
    compare(&quorate(), None, &["timeline"], &flags);
    let svg = std::fs::read_to_string(plot).unwrap();
    assert!(svg.contains("Leader crashes") && svg.ends_with("</svg>\n"), "{svg}");
}

/// `--sites` needs a network namespace of its own, so the test runs itself again in one.
#[test]
fn compare_runs_on_three_sites() {
    const INSIDE: &str = "QUORATE_TEST_OWN_NETWORK";
    if std::env::var_os(INSIDE).is_some() {
        let workloads = ["sites-leases", "sites-requests", "sites-starved", "sites-lossy"];
        let flags = "--sites --election-ms 8000 --ops 5 --join-rate 5 --ours-arg=--bcrypt-cost=4";
        return compare(&quorate(), None, &workloads, flags);
    }
    quorate_kit::requires!(Mounts, program("/usr/sbin/nft"), program("setpriv"));
    let _guard = ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner);
    let script = r#"PATH=$PATH:/usr/sbin && ip link set lo up && exec "$0" --exact compare_runs_on_three_sites"#;
    let output = Command::new("unshare")
        .args(["--net", "sh", "-c", script])
        .arg(std::env::current_exe().unwrap())
        .env(INSIDE, "1")
        .output()
        .unwrap();
    assert!(
        String::from_utf8_lossy(&output.stdout).contains("ok. 1 passed"),
        "{output:?}"
    );
}

#[test]
fn compare_sends_wrong_passwords() {
    compare(&quorate(), None, &["login-flood"], "--ours-arg=--bcrypt-cost=4");
}
