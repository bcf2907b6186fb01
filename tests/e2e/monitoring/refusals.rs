//! Each limit is reached for real, and then has its alert and its log line.

use std::net::IpAddr;
use std::time::Duration;

use futures_util::future::join_all;
use prost::Message;
use quorate_kit::background::handle;
use quorate_kit::prometheus::Prometheus;
use quorate_kit::tls::Material;
use quorate_kit::wait::until;
use quorate_kit::{Config, Node, Rpc, http, requires};
use quorate_types::proto::etcdserverpb::{self as pb, request_op::Request, watch_request::RequestUnion};
use quorate_types::proto::inspectpb;
use quorate_types::refusal::Limit;
use serde_json::Value;

use super::alerts::{hasty_rules, provoke};
use super::{LIMIT, Labels, Tool, put, targets, v2};
use crate::mounts::{Freezable, fill_up};
use crate::quoratectl;
use crate::support::{self, TXN, TestNode, WATCH, metric};

/// The member keeps 150 of them for itself, and 50 for its peers. One address gets 38.
const OPEN_FILES: &str = "--nofile=250";

/// How to reach a limit.
struct Fault {
    flags: &'static [&'static str],
    /// Takes a step towards the limit, or beyond it. The number is different in each call.
    step: fn(&Node, usize),
}

/// `None` if another test reaches this limit.
fn fault(limit: Limit) -> Option<Fault> {
    let fault = |flags, step| Some(Fault { flags, step });
    match limit {
        Limit::BackendQuota => fault(&["--quota-backend-bytes=2Mi", support::KEEP_HISTORY], rewrite),
        Limit::MemoryQuota => fault(&["--memory-limit=64MiB"], add_v2_key),
        Limit::PrefixQuota => fault(&["--prefix-quotas=/a/=10"], rewrite),
        Limit::PrefixHistory => fault(
            &[
                "--prefix-quotas=/a/=1Mi",
                "--quota-backend-bytes=8Mi",
                support::KEEP_HISTORY,
            ],
            rewrite,
        ),
        Limit::PrefixMemory => fault(&["--prefix-quotas=/a/=100M", "--memory-limit=40MiB"], add_long_keys),
        Limit::UserRate => fault(&["--user-rate-limits=*=1"], rewrite),
        Limit::UserLeases => fault(&["--bcrypt-cost=4"], exceed_leases),
        Limit::UserWatchers => fault(&[], exceed_watchers),
        Limit::RequestSize => fault(&["--max-request-bytes=10000"], rewrite),
        Limit::TxnOps => fault(&["--max-txn-ops=10"], add_long_keys),
        Limit::ResponseSize => fault(&[], read_much_in_a_write),
        Limit::LeaseTtl => fault(&[], grant_for_ever),
        Limit::Learners => fault(&[], add_learner),
        Limit::Queue => fault(&[], open_calls_with_large_headers),
        Limit::Connections => fault(&[], |node, _| connect(node, &[2])),
        Limit::AllConnections => fault(&[], |node, _| connect(node, &[2, 3, 4, 5])),
        Limit::Tls => fault(&[], dial_with_another_ca),
        Limit::Standby => fault(&[], write_to_standby),
        Limit::DiscoveryRate => fault(&["--serve-discovery"], delete_discovery_entries),
        Limit::Other => fault(&[], declare_too_many_limits),
        Limit::DiskFull | Limit::Overload => None,
    }
}

fn configure(config: Config, limit: Limit, fault: &Fault) -> Config {
    let mut config = fault.flags.iter().fold(config, |config, flag| config.flag(flag));
    match limit {
        Limit::Connections | Limit::AllConnections => config.wrapper = ["prlimit", OPEN_FILES].map(Into::into).into(),
        Limit::Tls => config.peer_tls = Some(Material::create(&config.dir.join("tls"))),
        _ => {}
    }
    config
}

/// The limits are tested in two halves, because Prometheus can't scrape twenty members a second on a busy machine.
fn each_fires_the_alert(limits: &[Limit]) {
    let start = |limit: &Limit| {
        let fault = fault(*limit)?;
        let test = support::start_with(|config| configure(config, *limit, &fault));
        Some((*limit, fault, test))
    };
    let members: Vec<(Limit, Fault, TestNode)> = limits.iter().filter_map(start).collect();
    let targets = members
        .iter()
        .map(|(.., test)| Labels::Plain.target(0, test.node.address()));
    let server = Prometheus::start(&Vec::from_iter(targets), &hasty_rules());
    // A rate needs a sample from before the refusal.
    server.moment();

    let mut steps = 0..;
    let mut reach = |limit: Limit, fault: &Fault, node: &Node| {
        let count = || metric(node, &format!(r#"quorate_refusals_total{{limit="{}"}}"#, limit.label()));
        let before = count();
        until(limit.label(), LIMIT, || {
            (fault.step)(node, steps.next().unwrap());
            (count() > before).then_some(())
        });
    };
    for (limit, fault, test) in &members {
        reach(*limit, fault, &test.node);
    }
    for (limit, fault, test) in &members {
        server.wait_for(limit.label(), || {
            if has_fired(&server, *limit, &test.node) {
                return Ok(());
            }
            reach(*limit, fault, &test.node);
            Err("it has not fired".to_owned())
        });
        match limit {
            Limit::Tls => crate::auto::wait_for_log(&test.node, limit.message()),
            _ => assert_logged(&test.node, *limit),
        }
    }
}

fn has_fired(server: &Prometheus, limit: Limit, node: &Node) -> bool {
    let labels = format!(r#"limit="{}",instance="{}""#, limit.label(), node.address());
    !server
        .fired(&format!(r#"alertname="QuorateRefusing",{labels}"#))
        .is_empty()
}

fn assert_logged(node: &Node, limit: Limit) {
    let line = until("the log line", LIMIT, || {
        let log = node.log();
        let mut lines = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        lines.find(|line| line["limit"] == limit.label())
    });
    assert!(
        line["subject"].as_str().is_some_and(|subject| !subject.is_empty()),
        "{line}"
    );
}

#[test]
fn the_first_half_of_the_limits_fire_the_alert() {
    requires!(program("prometheus"), program("prlimit"));
    each_fires_the_alert(&Limit::ALL[..Limit::ALL.len() / 2]);
}

#[test]
fn the_second_half_of_the_limits_fire_the_alert() {
    requires!(program("prometheus"), program("prlimit"));
    each_fires_the_alert(&Limit::ALL[Limit::ALL.len() / 2..]);
}

#[test]
fn a_disk_that_hangs_or_is_full_fires_its_alerts() {
    requires!(program("prometheus"), Mounts);
    let (config, dir) = support::config();
    let at = dir.path().join("disk");
    std::fs::create_dir(&at).unwrap();
    let image = dir.path().join("image");
    // Declared first, so that a failure thaws the disk before it kills the member, which could not exit otherwise.
    #[allow(clippy::needless_late_init)]
    let node;
    let disk = Freezable::mount(&image, &at, 400);
    let config = config.flag(support::KEEP_HISTORY);
    node = Node::start(config.flag(&format!("--data-dir={}", at.join("data").display())));
    let server = Prometheus::start(&targets(&[node.address()]), &hasty_rules());
    server.moment();

    disk.freeze();
    handle().block_on(super::give_up_on_put(&node.rpc()));
    provoke(&server, "QuorateDiskHangs", || ());
    disk.thaw();

    fill_up(&at.join("ballast"));
    provoke(&server, "QuorateVolumeFull", || ());
    crate::auto::wait_for_log(&node, "a volume is nearly full");
    // The preallocated space of the log holds some more writes.
    let rpc = node.rpc();
    assert!((0..1000).any(|_| put(&rpc, "/a/1", 500_000).is_err()));
    provoke(&server, "QuorateRefusing", || rewrite(&node, 0));
    provoke(&server, "QuorateFull", || ());
    assert!(has_fired(&server, Limit::DiskFull, &node));
    assert_logged(&node, Limit::DiskFull);
}

/// Ignores the response, because the member's counter tells whether it was the wanted refusal.
fn send(node: &Node, path: &str, request: &impl Message) {
    let _ = handle().block_on(node.rpc().unary_bytes(path, request.encode_to_vec().into()));
}

fn rewrite(node: &Node, _: usize) {
    let _ = put(&node.rpc(), "/a/1", 500_000);
}

fn add_v2_key(node: &Node, number: usize) {
    let form = format!("value={}", "v".repeat(500_000));
    v2(node.address(), "PUT", &format!("/{number}"), &form);
}

fn txn(node: &Node, requests: impl Iterator<Item = Request>) {
    let success = requests.map(|request| pb::RequestOp { request: Some(request) });
    let txn = pb::TxnRequest {
        success: success.collect(),
        ..Default::default()
    };
    send(node, TXN, &txn);
}

fn put_of(key: String) -> Request {
    Request::RequestPut(pb::PutRequest {
        key: key.into(),
        ..Default::default()
    })
}

fn add_long_keys(node: &Node, number: usize) {
    txn(node, (0..100).map(|key| put_of(format!("/a/{number}/{key:02000}"))));
}

fn read_much_in_a_write(node: &Node, _: usize) {
    put(&node.rpc(), "/a/1", 1_000_000).unwrap();
    let reads = std::iter::repeat_n(Request::RequestRange(support::prefix("/a/")), 100);
    txn(node, reads.chain([put_of("/b".to_owned())]));
}

fn grant_for_ever(node: &Node, _: usize) {
    let ttl = i64::MAX;
    send(
        node,
        "/etcdserverpb.Lease/LeaseGrant",
        &pb::LeaseGrantRequest { id: 0, ttl },
    );
}

fn exceed_leases(node: &Node, _: usize) {
    let endpoints = format!("--endpoints={}", node.config.client_url());
    // Only a user owns leases. In later steps all commands but the last fail, because they need a login.
    for line in [
        "user add root:secret",
        "user grant-role root root",
        "user add shop:secret",
        "limit user shop --leases=1",
        "auth enable",
        "--user=shop:secret lease grant 600",
    ] {
        quoratectl::call_with_input(&Vec::from_iter([&*endpoints].into_iter().chain(line.split(' '))), "");
    }
}

/// Opens a watch stream on each, all at the same time.
fn watch_at_once(connections: &[Rpc]) {
    let create = pb::WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(pb::WatchCreateRequest {
            key: "/a/1".into(),
            ..Default::default()
        })),
    };
    let watch = async |rpc: &Rpc| {
        let mut stream = rpc.bidi(WATCH, &create).await.ok()?;
        stream.next::<pb::WatchResponse>(LIMIT).await.ok()?;
        Some(stream)
    };
    handle().block_on(join_all(connections.iter().map(watch)));
}

fn exceed_watchers(node: &Node, _: usize) {
    let endpoints = format!("--endpoints={}", node.config.client_url());
    quoratectl::ok(&[&endpoints, "limit", "user", "*", "--watchers=1"]);
    watch_at_once(&vec![node.rpc(); 5]);
}

fn open_calls_with_large_headers(node: &Node, _: usize) {
    let rpc = node.rpc().with_token(&"x".repeat(40_000));
    watch_at_once(&vec![rpc; 300]);
}

fn add_learner(node: &Node, number: usize) {
    let add = pb::MemberAddRequest {
        peer_ur_ls: vec![format!("unix://learner:{}", 1 + number)],
        is_learner: true,
    };
    send(node, "/etcdserverpb.Cluster/MemberAdd", &add);
}

/// Holds 40 connections from each address 127.0.0.`host`, until the member has served or delayed them all.
fn connect(node: &Node, hosts: &[u8]) {
    let from = |host: &u8| Rpc::from_address(&node.config.client_url(), IpAddr::from([127, 0, 0, *host]));
    let connections = Vec::from_iter(hosts.iter().cycle().take(40 * hosts.len()).map(from));
    let get = async |rpc: &Rpc| tokio::time::timeout(Duration::from_secs(3), support::get(rpc, "/a/1")).await;
    handle().block_on(join_all(connections.iter().map(get)));
}

fn dial_with_another_ca(node: &Node, _: usize) {
    let other = Material::create(&node.config.dir.join("other"));
    let rpc = Rpc::with_tls(&node.config.peer_url(), &other);
    put(&rpc, "/a/1", 1).unwrap_err();
}

fn write_to_standby(node: &Node, number: usize) {
    if metric(node, "quorate_standby") == 0.0 {
        let source = support::start();
        let from = source.node.config.client_url();
        let _following = Tool::spawn(&[
            "standby",
            "run",
            "--from",
            &from,
            "--endpoints",
            &node.config.client_url(),
        ]);
        until("a standby", LIMIT, || {
            (metric(node, "quorate_standby") == 1.0).then_some(())
        });
    }
    rewrite(node, number);
}

fn delete_discovery_entries(node: &Node, _: usize) {
    // The write counts although its query is invalid, and then needs no sync.
    let entry = format!("/{}/1?prevIndex=x", "0".repeat(32));
    for _ in 0..100 {
        http::request(node.address(), "DELETE", &entry, &[], b"").unwrap();
    }
}

fn declare_too_many_limits(node: &Node, _: usize) {
    let limit = |number| inspectpb::Limit {
        name: format!("/{number}/").into(),
        keys: Some(1),
        ..Default::default()
    };
    let request = inspectpb::SetLimitsRequest {
        limits: (0..2001).map(limit).collect(),
        ..Default::default()
    };
    send(node, "/inspectpb.Inspect/SetLimits", &request);
}
