//! Each panel shows what the clients have counted, or what another source than `/metrics` says.

mod load;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::time::Duration;

use quorate_kit::background::handle;
use quorate_kit::prometheus::{Expected, Prometheus, Rates, Target, now};
use quorate_kit::{Cluster, Node, ports, requires};
use quorate_types::proto::etcdserverpb::StatusResponse;

use super::{Labels, Tool, addresses, give_up_on_put, move_leader, other_targets, put, status, targets, used_share};
use crate::support::{self, binary};
use load::Load;

/// Of each link, in each direction.
const DELAY: Duration = Duration::from_millis(20);
const MIB: f64 = 1_048_576.0;
const MEMORY_LIMIT: f64 = 1024.0 * MIB;
const BACKEND_QUOTA: f64 = 256.0 * MIB;
const ZERO: RangeInclusive<f64> = 0.0..=0.0;

#[test]
fn panels_show_a_known_load_and_then_faults() {
    requires!(program("prometheus"), Procfs);
    let other = support::start();
    let mut cluster = Cluster::of(&binary())
        .members(3)
        .with_links()
        .election_ms(2000)
        .flag(&format!("--memory-limit={MEMORY_LIMIT}"))
        .flag(&format!("--quota-backend-bytes={BACKEND_QUOTA}"))
        .flag("--prefix-quotas=/full/=1KiB")
        .start();
    let members = addresses(&cluster);
    let mut all = targets(&members);
    all.extend(other_targets(&other.node));
    let server = Prometheus::start(&all, &[]);
    let first_term = status(&cluster[0]).raft_term;
    server.moment();
    move_leader(&mut cluster);
    cluster.wait_leader();
    cluster.links().delay_all(DELAY, Duration::ZERO);

    let start = now();
    let before = server.moment();
    for _ in 0..9 {
        put(&other.node.rpc(), "/other", 1).unwrap();
    }
    let load = Load::send(&cluster);
    let end = now();
    let at = server.moment();
    let facts = Facts::gather(&mut cluster, first_term);

    // Each target has a sample between `start` and `before`, and one between `end` and `at`.
    let secs = at - start;
    let error = secs / (end - before);
    for labels in Labels::BOTH {
        let dashboard = labels.dashboard();
        let legends = labels.legends(&members);
        let expected = [
            overview(&load, &facts, &legends),
            requests(&load, &legends),
            disks_and_links(&facts, &legends),
            state(&load, &facts, &legends),
            memory_and_cpu(&facts, &legends),
        ];
        let expected = expected.concat();
        dashboard.assert_covered_by(&expected);
        for rates in [Rates::GrowthSince(before), Rates::Window { secs, error }] {
            if let Err(differences) = dashboard.compare(&server, &expected, rates, at) {
                panic!("{differences}");
            }
        }
        let stages = dashboard.read(&server, "Mean time by stage", Rates::GrowthSince(before), at);
        assert!(load.mean_secs().contains(&stages.values().sum()), "{stages:?}");
        let instances = members.iter().map(SocketAddr::to_string).collect();
        assert_eq!(dashboard.choices(&server, "instance", at), instances);
    }
    let choices = |name| Vec::from_iter(Labels::Kubernetes.dashboard().choices(&server, name, at));
    assert_eq!(choices("namespace"), ["default"]);
    assert_eq!(choices("cluster"), ["kv-0", "kv-1", "kv-1-0", "kv-2"]);

    cut_off_a_follower(&server, &cluster, facts.leader);
    stop_all(&server, &mut cluster);
}

/// What the members and the operating system say after the load.
struct Facts {
    leader: usize,
    elections: f64,
    statuses: Vec<StatusResponse>,
    quota_id: String,
    volume_used: f64,
    /// The bytes that the link proxies have carried from each member.
    sent: Vec<f64>,
    cpu_secs: Vec<f64>,
    resident: Vec<RangeInclusive<f64>>,
}

impl Facts {
    fn gather(cluster: &mut Cluster, first_term: u64) -> Self {
        let leader = cluster.wait_leader();
        let nodes = || (0..3).map(|member| &cluster[member]);
        let statuses: Vec<_> = nodes().map(status).collect();
        let carried = |from: usize, step: usize| cluster.links().carried_bytes(from, (from + step) % 3) as f64;
        let resident = |node: &Node| node.resident_bytes() as f64 / 2.0..=node.peak_resident_bytes() as f64 * 1.1;
        Self {
            leader,
            elections: (statuses[0].raft_term - first_term) as f64,
            quota_id: quota_id(&cluster[0]),
            volume_used: used_share(cluster.dir()),
            sent: (0..3).map(|from| carried(from, 1) + carried(from, 2)).collect(),
            cpu_secs: nodes().map(cpu_secs).collect(),
            resident: nodes().map(resident).collect(),
            statuses,
        }
    }
}

fn quota_id(node: &Node) -> String {
    let response = quorate_kit::http::request(node.address(), "POST", "/v3/inspect/limits", &[], b"{}");
    let limits: serde_json::Value = serde_json::from_slice(&response.unwrap().body).unwrap();
    limits["quotas"][0]["id"].as_str().unwrap().to_owned()
}

fn cpu_secs(node: &Node) -> f64 {
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", node.pid().as_raw_nonzero())).unwrap();
    let fields = stat.rsplit_once(") ").unwrap().1.split(' ');
    let ticks: f64 = fields.skip(11).take(2).map(|ticks| ticks.parse::<f64>().unwrap()).sum();
    // Both figures are rounded down to hundredths.
    (ticks + 2.0) / 100.0
}

fn overview(load: &Load, facts: &Facts, members: &[String]) -> Vec<Expected> {
    let refused = f64::from(load.count(|call| call.outcome == "refused")) / f64::from(load.count(|_| true));
    let leads = |member| f64::from(u8::from(member == facts.leader));
    vec![
        Expected::level("Members with a leader").is("members", 3),
        Expected::level("Members down").is("members", 0),
        Expected::level("Leader").is(&members[facts.leader], 1),
        Expected::level("Alarms").is("alarms", 0),
        Expected::counted("Requests per second").is("requests", load.count(|_| true)),
        Expected::level("Failed or refused").is("share", refused),
        Expected::level("Read latency, p99").within("p99", load.read_secs(0.99)),
        Expected::level("Write latency, p99").within("p99", load.write_secs(0.99)),
        Expected::level("Leadership").each(members, |member| leads(member)..=leads(member)),
        // `increase` extrapolates.
        Expected::level("Leader changes in 15 minutes").each(members, |_| 1.0..=facts.elections * 1.5),
        Expected::level("Revisions behind").each(members, |_| ZERO),
        Expected::level("Pending writes").each(members, |_| ZERO),
    ]
}

fn requests(load: &Load, members: &[String]) -> Vec<Expected> {
    let by_api = |title, is_write| {
        let add = |panel: Expected, api| {
            let is_shown = |call: &load::Call| call.api == api && call.outcome == "ok" && call.operation != "lease";
            panel.is(
                api,
                load.count(|call| is_shown(call) && (call.operation != "get") == is_write),
            )
        };
        ["grpc", "gateway", "v2"]
            .into_iter()
            .fold(Expected::counted(title), add)
    };
    let by_operation = ["get", "put", "delete", "txn", "lease"].into_iter().fold(
        Expected::counted("Requests by operation").others(ZERO),
        |panel, operation| panel.is(operation, load.count(|call| call.operation == operation)),
    );
    let by_outcome = ["invalid", "refused", "failed", "canceled"]
        .into_iter()
        .fold(Expected::counted("Unsuccessful requests"), |panel, outcome| {
            panel.is(outcome, load.count(|call| call.outcome == outcome))
        });
    let at_member = |member| f64::from(load.count(|call| call.member == member));
    let latency = |title, range: &dyn Fn(f64) -> RangeInclusive<f64>| {
        Expected::level(title)
            .within("median", range(0.5))
            .within("p99", range(0.99))
    };
    let slow = 0.0..=f64::from(load.count(|call| call.took > 2 * DELAY));
    let mean = *load.mean_secs().end();
    vec![
        by_api("Reads per second", false),
        by_api("Writes per second", true),
        by_operation,
        Expected::counted("Requests by member").each(members, |member| at_member(member)..=at_member(member)),
        latency("Read latency", &|share| load.read_secs(share)),
        latency("Write latency", &|share| load.write_secs(share)),
        Expected::level("Mean time by stage")
            .within("quorum", f64::MIN_POSITIVE..=mean)
            .others(0.0..=mean),
        Expected::counted("Slow requests by cause")
            .within("link", slow.clone())
            .others(slow),
        by_outcome,
        Expected::counted("Failed requests by member").each(members, |_| ZERO),
        Expected::counted("Refusals by limit").is("prefix_quota", load.count(|call| call.outcome == "refused")),
        Expected::counted("Lost lines and spans")
            .is("audit log", 0)
            .is("log", 0)
            .is("spans", 0),
    ]
}

fn disks_and_links(facts: &Facts, members: &[String]) -> Vec<Expected> {
    let volumes: Vec<_> = members.iter().map(|member| format!("{member} data")).collect();
    let id = |member: usize| facts.statuses[member].header.as_ref().unwrap().member_id;
    let pairs = (0..3).flat_map(|from| [1, 2].map(|step| (from, (from + step) % 3)));
    let links = pairs.map(|(from, to)| format!("{} to {:x}", members[from], id(to)));
    let replicated = |member| {
        if member == facts.leader {
            2.0 * load::STORED_BYTES
        } else {
            1.0
        }
    };
    vec![
        // Only the members can time their disks. The test of the alert slows one down.
        Expected::level("Sync of the log, p99").each(members, |_| 0.0001..=8.192),
        Expected::level("Commit of the store, p99").each(members, |_| 0.0001..=8.192),
        // Other tests write to the same volume.
        Expected::level("Volume in use").each(&volumes, |_| facts.volume_used - 0.05..=facts.volume_used + 0.05),
        // A quantile is known only to the bucket, whose bounds differ by a factor of two.
        Expected::level("Round trip between members, p99")
            .each(&Vec::from_iter(links), |_| DELAY.as_secs_f64()..=3.2768),
        Expected::level("Unreachable peers").each(members, |_| ZERO),
        Expected::counted("Sent to peers").each(members, |member| replicated(member)..=facts.sent[member]),
    ]
}

fn state(load: &Load, facts: &Facts, members: &[String]) -> Vec<Expected> {
    // The store commits in the background, so its size may have changed since the scrape.
    let size = |read: fn(&StatusResponse) -> i64| {
        let largest = facts.statuses.iter().map(read).max().unwrap() as f64;
        load::STORED_BYTES..=largest * 1.25
    };
    let in_use = size(|status| status.db_size_in_use);
    let revision = facts.statuses[0].header.as_ref().unwrap().revision;
    vec![
        Expected::level("Backend quota in use").each(members, |_| {
            in_use.start() / BACKEND_QUOTA..=in_use.end() / BACKEND_QUOTA
        }),
        Expected::level("Size of the store")
            .within("in use", in_use)
            .within("file", size(|status| status.db_size)),
        Expected::level("Keys and history")
            .is("keys", load.keys)
            .is("revisions", revision as f64),
        Expected::level("Prefix quotas in use")
            .is(&format!("{} bytes", facts.quota_id), load::BELOW_QUOTA_BYTES / 1024.0)
            .others(0.0..=0.01),
        Expected::level("Watchers")
            .is("all", load.watchers.len() as f64)
            .is("behind", 0),
        Expected::counted("Watch events per second").is("events", load.events),
        Expected::level("Leases").is("leases", load::LASTING_LEASES),
        Expected::counted("Expired leases per second").is("leases", 1),
        Expected::level("Age of the last restorable moment"),
        Expected::level("Backup errors and gaps in an hour"),
        Expected::level("Standby lag"),
    ]
}

fn memory_and_cpu(facts: &Facts, members: &[String]) -> Vec<Expected> {
    let resident = |member: usize| facts.resident[member].clone();
    let share = |range: RangeInclusive<f64>, of: f64| range.start() / of..=range.end() / of;
    let parts = |part| Vec::from_iter(members.iter().map(|member| format!("{member} {part}")));
    // The costs of keys and the quotas are those of docs/operate/maintenance.md.
    let v2_keys = f64::from(load::V2_KEYS) * 384.0;
    let v3_keys = f64::from(load::KEYS) * 45.0;
    vec![
        Expected::level("Resident memory").each(members, resident),
        Expected::level("Memory limit in use").each(members, |member| share(resident(member), MEMORY_LIMIT)),
        Expected::level("Memory quota in use")
            .each(&parts("v2_keys"), |_| share(v2_keys..=2.0 * v2_keys, 335.0 * MIB))
            .each(&parts("total"), |_| share(v2_keys + v3_keys..=MIB, 502.0 * MIB)),
        Expected::counted("CPU").each(members, |member| 0.01..=facts.cpu_secs[member]),
        Expected::counted("Waiting for a CPU").each(members, |_| 0.0..=f64::MAX),
    ]
}

fn wait_for_panels(server: &Prometheus, rates: Rates, expected: impl Fn(Labels) -> Vec<Expected>) {
    for labels in Labels::BOTH {
        let dashboard = labels.dashboard();
        let expected = expected(labels);
        server.wait_for("the panels", || dashboard.compare(server, &expected, rates, now()));
    }
}

fn cut_off_a_follower(server: &Prometheus, cluster: &Cluster, leader: usize) {
    let follower = (leader + 1) % 3;
    let connected = cluster[follower].rpc();
    put(&connected, "/before", 1).unwrap();
    cluster.links().isolate(follower);
    for _ in 0..6 {
        put(&cluster[leader].rpc(), "/missed", 1).unwrap();
    }
    let since = server.moment();
    handle().block_on(async { tokio::join!(give_up_on_put(&connected), give_up_on_put(&connected)) });
    let of_follower =
        |own: f64, others: f64| move |member| if member == follower { own..=own } else { others..=others };
    wait_for_panels(server, Rates::GrowthSince(since), |labels| {
        let members = labels.legends(&addresses(cluster));
        vec![
            Expected::level("Members with a leader").is("members", 2),
            Expected::level("Members down").is("members", 1),
            Expected::level("Failed or refused").is("share", 1),
            Expected::counted("Failed requests by member").each(&members, of_follower(2.0, 0.0)),
            Expected::level("Unreachable peers").each(&members, of_follower(2.0, 1.0)),
            Expected::level("Revisions behind").each(&members, of_follower(6.0, 0.0)),
        ]
    });
}

fn stop_all(server: &Prometheus, cluster: &mut Cluster) {
    cluster.kill_all();
    let rates = Rates::Window { secs: 2.0, error: 1.0 };
    wait_for_panels(server, rates, |_| {
        vec![
            Expected::level("Members with a leader").is("members", 0),
            Expected::counted("Requests per second").is("requests", 0),
            Expected::counted("Reads per second").is("none", 0),
            Expected::counted("Writes per second").is("none", 0),
            Expected::level("Watchers").is("all", 0).is("behind", 0),
            Expected::level("Leader").is("none", 0),
            // These would look healthy with a 0. Each has a text for no series.
            Expected::level("Members down"),
            Expected::level("Alarms"),
            Expected::level("Failed or refused"),
        ]
    });
    let jobs = ["pods", "quorate", "quorate-other"].map(str::to_owned);
    assert_eq!(
        Labels::Plain.dashboard().choices(server, "job", now()),
        BTreeSet::from(jobs)
    );
}

#[test]
fn panels_and_alerts_show_a_backup_and_a_standby_that_fall_behind() {
    requires!(program("prometheus"));
    let source = support::start();
    let standby = support::start();
    let backup = SocketAddr::from(([127, 0, 0, 1], ports::free()));
    let mut all = targets(&[standby.node.address()]);
    all.push(Target::new(backup, "quorate-backup"));
    let server = Prometheus::start(&all, &super::alerts::backup_rules());
    put(&source.node.rpc(), "/a", 1).unwrap();
    let from = source.node.config.client_url();
    let to = standby.node.config.client_url();
    let location = source.dir.path().join("backup");
    let _following = Tool::spawn(&["standby", "run", "--from", &from, "--endpoints", &to]);
    let backing_up = Tool::spawn(&[
        "backup",
        "run",
        location.to_str().unwrap(),
        "--interval=200ms",
        &format!("--endpoints={from}"),
        &format!("--listen-metrics={backup}"),
    ]);
    let ages = |labels: Labels, range: RangeInclusive<f64>| {
        let members = labels.legends(&[standby.node.address()]);
        vec![
            Expected::level("Age of the last restorable moment").within(&backup.to_string(), range.clone()),
            Expected::level("Standby lag").each(&members, |_| range.clone()),
        ]
    };
    let rates = Rates::GrowthSince(now());
    wait_for_panels(&server, rates, |labels| {
        let mut expected = ages(labels, 0.0..=3.0);
        let errors = Expected::level("Backup errors and gaps in an hour");
        expected.push(
            errors
                .is(&format!("{backup} errors"), 0)
                .is(&format!("{backup} gaps"), 0),
        );
        expected
    });
    super::alerts::wait_for_silence(&server, &[]);
    let choices = Labels::Plain.dashboard().choices(&server, "backup", server.moment());
    assert_eq!(choices, BTreeSet::from([backup.to_string()]));

    source.node.pause();
    wait_for_panels(&server, rates, |labels| ages(labels, 4.0..=120.0));
    super::alerts::wait_until_firing(&server, "QuorateBackupStale", &["quorate-backup"]);
    super::alerts::wait_until_firing(&server, "QuorateStandbyLagging", &["pods", "quorate"]);
    drop(backing_up);
    super::alerts::wait_until_firing(&server, "QuorateBackupMissing", &[""]);
}
