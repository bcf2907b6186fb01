//! Metrics and log lines that tell an operator about faults: the metrics change as in etcd, and the log names the
//! cause.

use std::time::Duration;

use quorate_kit::background::wait_for;
use quorate_kit::cluster::LIMIT;
use quorate_kit::http::get as http_get;
use quorate_kit::{Binary, Cluster, Node, requires, wait};
use quorate_types::proto::etcdserverpb::{CompactionRequest, CompactionResponse};
use rcgen::{CertificateParams, KeyPair, date_time_ymd};

use crate::mounts::Freezable;
use crate::support::{COMPACT, binary, noise, put_at, start_with};

fn members(binary: &Binary) -> Cluster {
    Cluster::of(binary).members(3).heartbeat_ms(50).election_ms(500).start()
}

fn figure(node: &Node, name: &str) -> f64 {
    let page = http_get(node.address(), "/metrics").unwrap().text();
    let found = page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    found.unwrap_or_else(|| panic!("{name} is not there")).parse().unwrap()
}

/// The warnings and errors in the log from the byte offset `from` on.
fn warnings(node: &Node, from: usize) -> Vec<String> {
    let log = node.log();
    let lines = log[from..].lines();
    let loud = |line: &&str| line.contains(r#""level":"warn""#) || line.contains(r#""level":"error""#);
    lines.filter(loud).map(str::to_owned).collect()
}

const FIGURES: [&str; 5] = [
    "etcd_server_has_leader",
    "etcd_server_proposals_failed_total",
    "etcd_server_proposals_pending",
    "etcd_server_read_indexes_failed_total",
    "etcd_server_slow_read_indexes_total",
];

/// Kills two of the three members, sends three puts and three gets to the last one, which all fail, and returns its
/// number.
fn fail_without_quorum(cluster: &mut Cluster) -> usize {
    let leader = cluster.wait_leader();
    let left = (leader + 1) % 3;
    for member in [leader, (leader + 2) % 3] {
        cluster[member].kill();
    }
    let client = cluster
        .client_of(&[left])
        .within(Duration::from_millis(1500))
        .without_retries();
    for count in 1..=3 {
        let client = client.clone();
        wait_for(async move {
            client.put("key", "value").await.unwrap_err();
            client.get("key").await.unwrap_err();
        });
        // In etcd, all gets that arrive while one ReadIndex is pending share the next one.
        wait::until("the ReadIndex to time out", LIMIT, || {
            (figure(&cluster[left], FIGURES[4]) >= f64::from(count)).then_some(())
        });
    }
    left
}

#[test]
fn figures_without_a_quorum_are_those_of_etcd() {
    requires!(Etcd37);
    let figures = |binary: &Binary| {
        let mut cluster = members(binary);
        let left = fail_without_quorum(&mut cluster);
        wait::until("all requests to end", LIMIT, || {
            let figures = FIGURES.map(|name| figure(&cluster[left], name));
            (figures[2] == 0.0 && figures[4] >= 3.0).then_some(figures)
        })
    };
    let ours = figures(&binary());
    assert_eq!(ours, figures(&Binary::oracle()), "{FIGURES:?}");
    assert_eq!(ours, [0.0, 3.0, 0.0, 0.0, 3.0], "{FIGURES:?}");
}

#[test]
fn a_founder_that_waits_alone_calls_nobody_removed() {
    let (mut config, _dir) = crate::support::config();
    let absent = quorate_kit::ports::free();
    config.initial_cluster = format!("{}={},absent=http://127.0.0.1:{absent}", config.name, config.peer_url());
    let node = Node::launch(config);
    crate::auto::wait_for_log(&node, "): this member");
    assert!(!node.log().contains("removed member"), "{}", node.log());
}

#[test]
fn the_log_says_that_the_quorum_is_lost_and_back() {
    let mut cluster = members(&binary());
    let leader = cluster.wait_leader();
    let left = (leader + 1) % 3;
    let other = (leader + 2) % 3;
    let begin = cluster[left].log().len();
    cluster[leader].kill();
    cluster[other].kill();
    let log = |cluster: &Cluster| cluster[left].log()[begin..].to_owned();
    let line = wait::until("the log line about the lost quorum", LIMIT, || {
        let log = log(&cluster);
        log.lines()
            .find(|line| line.contains("quorum is lost"))
            .map(str::to_owned)
    });
    for member in [leader, other] {
        let id = cluster.status(left).unwrap().header.unwrap().member_id;
        assert!(line.contains(&format!("({id:x}): this member")), "{line}");
        let name = &cluster[member].config.name;
        assert!(line.contains(&format!("{name} (")), "{name} is not in {line}");
    }
    assert_eq!(line.matches("no connection").count(), 2, "{line}");
    cluster[other].restart();
    wait::until("the log line about the regained quorum", LIMIT, || {
        log(&cluster).contains("quorum is back").then_some(())
    });
}

/// A planned restart causes no warning on any member.
#[test]
fn a_member_that_stops_in_order_leaves_no_warning() {
    let mut cluster = members(&binary());
    let leader = cluster.wait_leader();
    let client = cluster.client();
    wait_for(async move { client.put("key", "value").await.unwrap() });
    let others = [(leader + 1) % 3, (leader + 2) % 3];
    let begin = others.map(|member| cluster[member].log().len());
    let own = cluster[leader].log().len();
    cluster[leader].terminate();
    assert_eq!(warnings(&cluster[leader], own), [""; 0]);
    cluster.wait_leader_without(&[leader]);
    let client = cluster.client_of(&others);
    wait_for(async move { client.put("key", "value").await.unwrap() });
    cluster[leader].restart();
    cluster.wait_equal();
    for (member, begin) in others.into_iter().zip(begin) {
        assert_eq!(warnings(&cluster[member], begin), [""; 0]);
    }
}

#[test]
fn the_log_names_a_slow_disk() {
    requires!(Mounts);
    let dir = tempfile::tempdir().unwrap();
    let at = dir.path().join("disk");
    std::fs::create_dir(&at).unwrap();
    let disk = Freezable::mount(&dir.path().join("image"), &at, 400);
    let place = format!("--data-dir={}", at.join("data").display());
    let cluster = Cluster::of(&binary()).members(1).flag_of(0, &place).start();
    let client = cluster.client();
    std::thread::scope(|scope| {
        disk.freeze();
        scope.spawn(|| wait_for(async move { client.put("key", "value").await.unwrap() }));
        std::thread::sleep(Duration::from_millis(1500));
        disk.thaw();
    });
    let log = cluster[0].log();
    let line = log
        .lines()
        .find(|line| line.contains("slow fdatasync"))
        .unwrap_or_else(|| panic!("{log}"));
    assert!(
        line.contains("/member/wal/") && line.contains(r#""took":"1."#),
        "{line}"
    );
    // End the member before its disk is unmounted.
    drop(cluster);
}

/// Common alerts compare the file's size with the quota, but only the bytes in use count for the refusal of writes. So
/// the member defragments its file before free pages fill the quota.
#[test]
fn free_pages_do_not_fill_the_quota() {
    const QUOTA: f64 = (24 << 20) as f64;
    let own = start_with(|config| {
        config
            .flag(&format!("--quota-backend-bytes={QUOTA}"))
            .flag(crate::support::KEEP_HISTORY)
    });
    let rpc = own.node.rpc();
    let size = || figure(&own.node, "etcd_mvcc_db_total_size_in_bytes");
    let filling = rpc.clone();
    let revision = wait_for(async move {
        let mut revision = 0;
        for number in 0..232 {
            let value = noise(100_000);
            revision = put_at(&filling, format!("{}", number % 20), value).await;
        }
        revision
    });
    wait::until("the file to grow to 90% of the quota", LIMIT, || {
        (size() > 0.9 * QUOTA).then_some(())
    });
    wait_for(async move {
        let physical = true;
        let compact = CompactionRequest { revision, physical };
        let _: CompactionResponse = rpc.unary(COMPACT, &compact).await.unwrap();
    });
    wait::until("the member to defragment itself", LIMIT, || {
        (size() < 0.5 * QUOTA).then_some(())
    });
    let in_use = figure(&own.node, "etcd_mvcc_db_total_size_in_use_in_bytes");
    assert!(in_use > 0.9 * size(), "{in_use} of {}", size());
}

/// Otherwise a member whose disk is slow to remove rows would stop the writes of all others.
#[test]
fn compacted_rows_that_await_their_removal_raise_no_alarm() {
    let own = start_with(|config| {
        config
            .flag("--quota-backend-bytes=4000000")
            .flag("--backend-batch-interval=2s")
            .flag(crate::support::KEEP_HISTORY)
    });
    let rpc = own.node.rpc();
    wait_for(async move {
        let value = || (0..1_100_000).map(|_| rand::random()).collect::<Vec<u8>>();
        let last = value();
        for _ in 0..3 {
            put_at(&rpc, "key", value()).await;
        }
        let revision = put_at(&rpc, "key", "small").await;
        let physical = false;
        let compact = CompactionRequest { revision, physical };
        let _: CompactionResponse = rpc.unary(COMPACT, &compact).await.unwrap();
        put_at(&rpc, "key", last).await;
    });
    assert!(!own.node.log().contains("NOSPACE"));
}

/// A renewal that delivers an expired certificate must not end the service, and an alert must be able to show it.
#[test]
fn metrics_tell_when_a_renewed_certificate_is_refused() {
    let files = tempfile::tempdir().unwrap();
    let certificate = files.path().join("own.pem");
    let key_file = files.path().join("own.key");
    let key = KeyPair::generate().unwrap();
    std::fs::write(&key_file, key.serialize_pem()).unwrap();
    let renew = |year: i32| {
        let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        params.not_after = date_time_ymd(year, 1, 1);
        std::fs::write(&certificate, params.self_signed(&key).unwrap().pem()).unwrap();
        date_time_ymd(year, 1, 1).unix_timestamp() as f64
    };
    let first = renew(2100);
    let own = start_with(|config| {
        config
            .flag("--listen-metrics-urls=https://127.0.0.1:0")
            .flag(&format!("--cert-file={}", certificate.display()))
            .flag(&format!("--key-file={}", key_file.display()))
    });
    let figures = || {
        ["quorate_tls_certificate_not_after_seconds", "quorate_tls_files_refused"]
            .map(|name| figure(&own.node, &format!("{name}{{listener=\"client\"}}")))
    };
    assert_eq!(figures(), [first, 0.0]);
    renew(2001);
    wait::until("the expired certificate to be refused", LIMIT, || {
        (figures() == [first, 1.0]).then_some(())
    });
    let second = renew(2101);
    wait::until("the next one to be used", LIMIT, || {
        (figures() == [second, 0.0]).then_some(())
    });
}
