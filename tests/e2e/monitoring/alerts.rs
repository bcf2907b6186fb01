//! Each alert fires for a real fault, and none for a healthy cluster.
//!
//! The rules are those that users get, with minutes shortened to seconds. `tests/chart/alerts.tsv` has cases with the
//! real durations. The step `alerts` of `tests/k8s` provokes the alerts of the controller.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::sync::Arc;
use std::time::Duration;

use quorate_kit::background::handle;
use quorate_kit::prometheus::{Expected, Prometheus, Rates, now, shortened};
use quorate_kit::rpc::Bidi;
use quorate_kit::tls::Material;
use quorate_kit::{Cluster, Node, Rpc, requires};
use serde_json::Value;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use super::{Labels, addresses, give_up_on_put, move_leader, other_targets, put, targets, used_share, v2, watch};
use crate::support::{self, binary};

const PLAIN: &str = include_str!("../../../deploy/quorate.rules.yml");
const BACKUP: &str = include_str!("../../../deploy/backup.rules.yml");
const MANIFESTS: &str = include_str!("../../../deploy/monitoring/monitoring.yaml");

/// What a minute of `for` becomes in a test that waits for alerts.
const HASTY_MINUTE: Duration = Duration::from_millis(200);
/// What it becomes in a test of silence. An election or a restart on a busy machine must fit in.
const PATIENT_MINUTE: Duration = Duration::from_secs(10);

/// The plain rules, and those of the chart.
fn rules(for_minute: Duration) -> Vec<Value> {
    let objects: Vec<Value> = serde_saphyr::from_multiple(MANIFESTS).unwrap();
    let is_of_cluster = |object: &&Value| object["kind"] == "PrometheusRule" && object["metadata"]["name"] == "kv";
    let chart = &objects.iter().find(is_of_cluster).unwrap()["spec"];
    let plain = serde_saphyr::from_str(PLAIN).unwrap();
    [shortened(&plain, for_minute), shortened(chart, for_minute)].concat()
}

/// For a test that waits for alerts.
pub fn hasty_rules() -> Vec<Value> {
    rules(HASTY_MINUTE)
}

/// These rules also have ages in seconds, which become three seconds.
pub fn backup_rules() -> Vec<Value> {
    let text = BACKUP.replace("> 300\n", "> 3\n").replace("> 60\n", "> 3\n");
    shortened(&serde_saphyr::from_str(&text).unwrap(), HASTY_MINUTE)
}

/// The pending and firing alerts.
fn active(server: &Prometheus) -> Vec<Value> {
    for group in server.api("rules")["groups"].as_array().unwrap() {
        for rule in group["rules"].as_array().unwrap() {
            assert_ne!(rule["health"], "err", "{rule}");
        }
    }
    server.api("alerts")["alerts"].as_array().unwrap().clone()
}

fn describe(alerts: &[Value]) -> String {
    let line = |alert: &Value| format!("\n{} {}", alert["state"], alert["labels"]);
    alerts.iter().map(line).collect()
}

/// Succeeds if the alert fires for exactly these jobs, with a summary in which each label has a value.
fn check_firing(server: &Prometheus, name: &str, jobs: &[&str]) -> Result<(), String> {
    let active = active(server);
    let firing = active
        .iter()
        .filter(|alert| alert["labels"]["alertname"] == name && alert["state"] == "firing");
    let mut found = BTreeSet::new();
    for alert in firing {
        let summary = alert["annotations"]["summary"].as_str().unwrap();
        let has_gap = summary.starts_with(' ') || ["  ", "<", "()", " ."].iter().any(|gap| summary.contains(gap));
        assert!(!has_gap, "{alert}");
        assert_ne!(alert["labels"]["pod"], "kv-1-0", "that is another cluster");
        found.insert(alert["labels"]["job"].as_str().unwrap_or_default());
    }
    if found == BTreeSet::from_iter(jobs.iter().copied()) {
        Ok(())
    } else {
        Err(describe(&active))
    }
}

#[track_caller]
pub fn wait_until_firing(server: &Prometheus, name: &str, jobs: &[&str]) {
    server.wait_for(name, || check_firing(server, name, jobs));
}

/// Repeats `fault` until the alert fires for both sets of labels.
#[track_caller]
pub fn provoke(server: &Prometheus, name: &str, mut fault: impl FnMut()) {
    server.wait_for(name, || {
        fault();
        check_firing(server, name, &Labels::BOTH.map(Labels::job))
    });
}

/// Waits until no alert is even pending, except those that are `justified`.
pub fn wait_for_silence(server: &Prometheus, justified: &[&str]) {
    server.wait_for("silence", || {
        let mut active = active(server);
        active.retain(|alert| justified.iter().all(|name| alert["labels"]["alertname"] != *name));
        if active.is_empty() {
            Ok(())
        } else {
            Err(describe(&active))
        }
    });
}

/// Repeats a request until the result is dropped.
fn keep_sending<F>(request: impl Fn() -> F + Send + 'static) -> JoinSet<()>
where
    F: Future<Output = ()> + Send + 'static,
{
    let mut sender = JoinSet::new();
    let repeat = async move {
        let mut requests = JoinSet::new();
        loop {
            requests.spawn(request());
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    };
    sender.spawn_on(repeat, handle());
    sender
}

fn keep_putting(rpc: Rpc) -> JoinSet<()> {
    keep_sending(move || {
        let rpc = rpc.clone();
        async move { give_up_on_put(&rpc).await }
    })
}

/// Keeps sending a request that gets no response, and leaves each one after `patience`.
fn keep_giving_up(node: &Node, request: String, patience: Duration) -> JoinSet<()> {
    let address = node.address();
    let request: Arc<str> = request.into();
    keep_sending(move || {
        let request = request.clone();
        async move {
            let mut open = TcpStream::connect(address).await.unwrap();
            // The member may refuse the request before it has read it.
            let _ = open.write_all(request.as_bytes()).await;
            tokio::time::sleep(patience).await;
        }
    })
}

#[test]
fn no_alert_fires_while_idle_under_a_light_load_or_in_a_rolling_restart() {
    requires!(program("prometheus"));
    let mut cluster = Cluster::of(&binary()).members(3).with_peer_tls().start();
    let server = Prometheus::start(&targets(&addresses(&cluster)), &rules(PATIENT_MINUTE));
    let justified: &[&str] = if used_share(cluster.dir()) > 0.85 {
        &["QuorateVolumeFull"]
    } else {
        &[]
    };
    server.moment();
    wait_for_silence(&server, justified);

    let client = Arc::new(cluster.client());
    let _load = keep_sending(move || {
        let client = client.clone();
        async move {
            let _ = client.put("/a", "1").await;
            let _ = client.get("/a").await;
        }
    });
    for member in 0..3 {
        cluster[member].terminate();
        cluster[member].restart();
    }
    // Long polls that their clients end, and watchers of a future revision, are no faults.
    let _future = watch(&cluster[0].rpc(), "/a", 1_000_000);
    let poll = "GET /v2/keys/quiet?wait=true HTTP/1.1\r\nHost: localhost\r\n\r\n";
    let _polls = keep_giving_up(&cluster[1], poll.to_owned(), Duration::from_millis(1500));
    server.wait_for("polls to end", || {
        let ended = r#"increase(quorate_requests_total{job="quorate",api="v2"}[1m]) >= 5"#;
        let is_counted = !server.query(ended, now()).is_empty();
        is_counted.then_some(()).ok_or_else(|| "too few are counted".to_owned())
    });
    server.moment();
    wait_for_silence(&server, justified);
    let mut fired = server.fired("");
    fired.retain(|alert| !justified.contains(&alert.label("alertname")));
    assert!(fired.is_empty(), "{fired:?}");
}

#[test]
fn faults_of_a_cluster_fire_their_alerts() {
    requires!(program("prometheus"));
    let other = support::start();
    let mut cluster = Cluster::of(&binary()).members(3).with_links().election_ms(2000).start();
    let mut all = targets(&addresses(&cluster));
    all.extend(other_targets(&other.node));
    let server = Prometheus::start(&all, &hasty_rules());
    server.moment();
    provoke(&server, "QuorateLeaderChanges", || move_leader(&mut cluster));

    let leader = cluster.wait_leader();
    let _load = keep_putting(cluster[leader].rpc());
    cluster.links().delay_all(Duration::from_millis(300), Duration::ZERO);
    provoke(&server, "QuorateRequestsSlow", || ());

    for follower in [1, 2].map(|step| (leader + step) % 3) {
        cluster[follower].kill();
    }
    for name in ["QuorateMemberUnreachable", "QuorateNoLeader", "QuorateRequestsFailing"] {
        provoke(&server, name, || ());
    }
    cluster[leader].kill();
    // Its end shows that the rules no longer see the last member.
    wait_until_firing(&server, "QuorateMemberUnreachable", &[]);
    provoke(&server, "QuorateNoLeader", || ());
}

/// A command prefix under which each sync takes 0.6 s.
fn slow_disk() -> Vec<OsString> {
    // With `-D` the program is the test's own child.
    let line = "strace -D -f --seccomp-bpf -o /dev/null -e trace=fdatasync -e inject=fdatasync:delay_exit=600000";
    line.split(' ').map(OsString::from).collect()
}

/// Each fault has a single member of its own. Their alerts don't depend on the others.
#[test]
fn faults_of_a_member_fire_their_alerts() {
    requires!(program("prometheus"), program("strace"));
    let (mut config, _dir) = support::config();
    config.wrapper = slow_disk();
    let mut slow = Node::launch(config);
    let small = support::start_with(|config| config.flag("--memory-limit=64MiB"));
    let tls_dir = tempfile::tempdir().unwrap();
    let material = Material::create(tls_dir.path());
    let full = support::start_with(|mut config| {
        config.peer_tls = Some(material.clone());
        config
            .flag("--quota-backend-bytes=16777216")
            .flag("--audit-log-output=/dev/full")
    });
    let members = [slow.address(), small.node.address(), full.node.address()];
    let server = Prometheus::start(&targets(&members), &hasty_rules());
    slow.wait_ready();
    let since = server.moment();

    let _syncs = keep_putting(slow.rpc());
    let _stalled = fill_the_store(&full.node);
    replace_certificate(&material);
    fill_the_memory_quota(&small.node);
    for name in [
        "QuorateAuditLinesLost",
        "QuorateAlarm",
        "QuorateRefusing",
        "QuorateSpaceLow",
        "QuorateWatchersSlow",
        "QuorateMemoryQuotaLow",
        "QuorateSlowDisk",
        "QuorateCertificateExpires",
    ] {
        // Each put loses another line.
        provoke(&server, name, || drop(put(&full.node.rpc(), "/a", 1)));
    }
    std::fs::write(&material.server.cert, "no certificate").unwrap();
    let _uploads = overload(&small.node);
    for name in ["QuorateOverloaded", "QuorateCertificateRefused"] {
        provoke(&server, name, || ());
    }

    let some = 1.0..=f64::MAX;
    let legends = Labels::Plain.legends(&members);
    let expected = [
        Expected::level("Alarms").is("alarms", 1),
        Expected::level("Watchers").is("all", 1).is("behind", 1),
        Expected::level("Sync of the log, p99")
            .within(&legends[0], 0.512..=8.192)
            .others(0.0..=8.192),
        Expected::counted("Refusals by limit")
            .is("memory_quota", 1)
            .within("backend_quota", some.clone())
            .within("overload", some.clone()),
        Expected::counted("Lost lines and spans")
            .within("audit log", some)
            .others(0.0..=0.0),
    ];
    let dashboard = Labels::Plain.dashboard();
    server.wait_for("the panels", || {
        dashboard.compare(&server, &expected, Rates::GrowthSince(since), now())
    });
}

#[test]
fn a_history_that_nothing_compacts_is_announced_before_it_stops_its_tenant() {
    requires!(program("prometheus"));
    let flags = [
        "--quota-backend-bytes=32Mi",
        "--prefix-quotas=/shop/=1Mi",
        support::KEEP_HISTORY,
    ];
    let test = support::start_with(|config| flags.iter().fold(config, |config, flag| config.flag(flag)));
    let server = Prometheus::start(&targets(&[test.node.address()]), &hasty_rules());
    let rpc = test.node.rpc();
    let rewrite = || put(&rpc, "/shop/state", 500_000);
    (0..20).for_each(|_| drop(rewrite().unwrap()));
    provoke(&server, "QuorateNotCompacted", || ());
    while rewrite().is_ok() {}
    for name in ["QuoratePrefixQuotaLow", "QuorateRefusing"] {
        provoke(&server, name, || drop(rewrite()));
    }
    let report = quorate_kit::http::get(test.node.address(), "/quorate/member")
        .unwrap()
        .text();
    assert!(report.contains("change --auto-compaction-retention"), "{report}");

    let without_pods = Prometheus::start(&[Labels::Plain.target(0, test.node.address())], &hasty_rules());
    wait_until_firing(&without_pods, "QuorateMembersAbsent", &[""]);
}

/// Writes until the quota is reached, for a watcher that reads nothing. Returns its stream.
fn fill_the_store(node: &Node) -> Bidi {
    let stalled = watch(&node.rpc(), "/big/", 0);
    let rpc = node.rpc();
    let refusal = (0..1000).find_map(|nth| put(&rpc, &format!("/big/{nth}"), 200_000).err());
    assert_eq!(refusal.unwrap().message(), "etcdserver: mvcc: database space exceeded");
    stalled
}

/// Writes v2 keys until one is refused.
fn fill_the_memory_quota(node: &Node) {
    let form = format!("value={}", "v".repeat(500_000));
    let mut statuses = (0..100).map(|nth| v2(node.address(), "PUT", &format!("/{nth}"), &form));
    assert_eq!(statuses.find(|status| *status != 201), Some(507));
}

/// The new certificate expires in a day.
fn replace_certificate(material: &Material) {
    let key = rcgen::KeyPair::generate().unwrap();
    let mut params = rcgen::CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    params.not_after = (std::time::SystemTime::now() + Duration::from_secs(86_400)).into();
    std::fs::write(&material.server.key, key.serialize_pem()).unwrap();
    std::fs::write(&material.server.cert, params.self_signed(&key).unwrap().pem()).unwrap();
}

/// Begins large requests that never end, while others wait for their memory.
fn overload(node: &Node) -> JoinSet<()> {
    let head = "POST /v3/kv/put HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1000000\r\n\r\n";
    let part = format!(r#"{{"value":"{}"#, "A".repeat(900_000));
    keep_giving_up(node, format!("{head}{part}"), Duration::from_secs(5))
}
