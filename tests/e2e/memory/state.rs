//! A member refuses state that would not fit into its memory, and restarts within its limit on what it has accepted.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use quorate_kit::http::{Exchange, Response, request};
use quorate_kit::{Cluster, Node, Rpc, requires};
use quorate_types::Error;
use quorate_types::proto::etcdserverpb::{self as pb, request_op::Request};

use super::{Limited, count};
use crate::support::{self, COMPACT, DELETE, TXN, TestNode, metric};

const V2_BYTES: &str = r#"quorate_state_memory_bytes{part="v2_keys"}"#;

fn start() -> (Limited, TestNode) {
    let limited = Limited::to_mib(64);
    let own = support::start_with(|mut config| {
        limited.hold(&mut config);
        // These tests compact by themselves.
        config.flag(support::KEEP_HISTORY)
    });
    (limited, own)
}

fn kill_and_restart(limited: &Limited, node: &mut Node) {
    limited.check(node);
    node.kill();
    node.restart();
    limited.check(node);
}

fn query(at: SocketAddr, method: &str, target: &str) -> Response {
    request(at, method, &format!("/v2/keys{target}"), &[], b"").unwrap()
}

fn set(at: SocketAddr, path: &str, bytes: usize) -> Response {
    let form = [("Content-Type", "application/x-www-form-urlencoded")];
    let body = format!("noValueOnSuccess=true&value={}", "v".repeat(bytes));
    request(at, "PUT", &format!("/v2/keys{path}"), &form, body.as_bytes()).unwrap()
}

fn listed(at: SocketAddr) -> usize {
    query(at, "GET", "/?recursive=true")
        .text()
        .matches(r#""value":"#)
        .count()
}

/// Creates keys with parallel writers until each of them is refused. Returns the number of keys.
fn fill_v2(at: SocketAddr, suffix: &str, bytes: usize) -> usize {
    const WRITERS: usize = 16;
    let next = AtomicUsize::new(0);
    let write = || loop {
        let response = set(
            at,
            &format!("/dir/{}{suffix}", next.fetch_add(1, Ordering::Relaxed)),
            bytes,
        );
        if response.status != 201 {
            assert!(
                response.status == 507 && response.text().contains("delete keys or raise"),
                "{}",
                response.text()
            );
            return;
        }
    };
    std::thread::scope(|scope| (0..WRITERS).for_each(|_| drop(scope.spawn(write))));
    next.into_inner() - WRITERS
}

#[test]
fn rewrites_of_a_v2_key_shorten_the_history_only_if_they_are_large() {
    requires!(Procfs);
    let (limited, mut own) = start();
    let at = own.node.address();
    let since = |index: u64| query(at, "GET", &format!("/a?wait=true&waitIndex={index}")).text();
    (0..1000).for_each(|_| assert!(set(at, "/a", 1000).status < 300));
    assert!(since(1).contains(r#""modifiedIndex":1,"#));
    let mut silent = Exchange::begin(at, b"GET /v2/keys/a?wait=true&stream=true HTTP/1.1\r\nHost: a\r\n\r\n");
    assert_eq!(silent.head().0, 200);
    (0..120).for_each(|_| assert_eq!(set(at, "/a", 500_000).status, 200));
    kill_and_restart(&limited, &mut own.node);
    assert!(since(1001).contains(r#""errorCode":401"#));
    assert!(since(1119).contains(r#""modifiedIndex":1119,"#));
}

#[test]
fn failed_comparisons_with_a_large_v2_value_fit_the_limit() {
    requires!(Procfs);
    let (limited, mut own) = start();
    let at = own.node.address();
    assert_eq!(set(at, "/a", 1_000_000).status, 201);
    // All requests are sent before the first response is read, so that many of them share an entry.
    let compare = b"PUT /v2/keys/a?prevValue=other&value=new HTTP/1.1\r\nHost: a\r\nContent-Length: 0\r\n\r\n";
    own.node.pause();
    let clients: Vec<_> = (0..100).map(|_| Exchange::begin(at, compare)).collect();
    own.node.resume();
    for mut client in clients {
        assert_eq!(client.head().0, 412);
    }
    kill_and_restart(&limited, &mut own.node);
    let cause = format!(r#""cause":"[other != {}]""#, "v".repeat(1_000_000));
    assert!(query(at, "DELETE", "/a?prevValue=other").text().contains(&cause));
}

/// No delete and no compaction could free a quota that the history has filled.
#[test]
fn the_v2_history_does_not_fill_the_backend_quota() {
    let mut own = support::start_with(|config| config.flag("--quota-backend-bytes=50000000"));
    let at = own.node.address();
    // Each event stores the value twice.
    let rewrite = |times| (0..times).for_each(|_| assert!(set(at, "/a", 1_000_000).status < 300));
    rewrite(30);
    own.node.kill();
    own.node.restart();
    rewrite(5);
    let refused = (0..60).find(|key| set(at, &format!("/{key}"), 1_000_000).status != 201);
    assert!(refused.is_some(), "the keys themselves count");
}

#[test]
fn a_member_that_is_full_of_v2_keys_restarts_rewrites_and_deletes() {
    requires!(Procfs);
    let (limited, mut own) = start();
    let at = own.node.address();
    assert_eq!(set(at, &format!("/{}", "n".repeat(460)).repeat(128), 1).status, 400);
    for (suffix, bytes) in [(String::new(), 50_000), ("/d".repeat(30), 1)] {
        let keys = fill_v2(at, &suffix, bytes);
        let used = metric(&own.node, V2_BYTES);
        assert!(used > 12e6 && used <= metric(&own.node, r#"quorate_state_memory_quota_bytes{part="v2_keys"}"#));
        assert_eq!(set(at, &format!("/dir/0{suffix}"), bytes).status, 200);
        kill_and_restart(&limited, &mut own.node);
        assert_eq!((listed(at), metric(&own.node, V2_BYTES)), (keys, used));
        let deleted = query(at, "DELETE", "/dir?recursive=true");
        assert_eq!(deleted.status, 200, "{}", deleted.text());
        kill_and_restart(&limited, &mut own.node);
        assert_eq!(metric(&own.node, V2_BYTES), 0.0);
    }
}

#[test]
fn v2_keys_above_the_quota_open_whole() {
    requires!(Procfs);
    let limited = Limited::to_mib(64);
    let mut own = support::start();
    let at = own.node.address();
    (0..300).for_each(|key| assert_eq!(set(at, &format!("/{key}"), 100_000).status, 201));
    own.node.kill();
    limited.hold(&mut own.node.config);
    own.node.restart();
    assert_eq!(listed(at), 300);
    assert_eq!(set(at, "/new", 1).status, 507);
    assert_eq!(set(at, "/0", 100_000).status, 200);
    assert_eq!(query(at, "DELETE", "/1").status, 200);
    limited.check(&mut own.node);
}

#[test]
fn a_full_member_installs_a_snapshot_and_agrees_with_larger_members() {
    requires!(Procfs);
    let limited = Limited::to_mib(64);
    let mut cluster = Cluster::of(&support::binary())
        .members(3)
        .flag("--snapshot-count=50")
        .flag("--snapshot-catchup-entries=10")
        .flag("--feature-gates=InitialCorruptCheck=true")
        .prepare();
    limited.hold(&mut cluster[0].config);
    cluster.start_all();
    let small = cluster[0].address();
    let large = cluster[1].address();
    assert_eq!(set(small, "/last", 1).status, 201);
    let keys = fill_v2(small, "", 50_000) + 1;
    cluster[0].terminate();
    // The log is purged once a second, up to the last commit but one.
    for _ in 0..400 {
        assert_eq!(set(large, "/last", 2).status, 200);
        std::thread::sleep(Duration::from_millis(10));
    }
    cluster[0].restart();
    assert_eq!(cluster[0].log().matches("restarting to load it").count(), 1);
    let last = |at| query(at, "GET", "/last?quorum=true").text();
    assert_eq!((last(small), listed(small)), (last(large), keys));
    // The start compares the checksums with the peers.
    kill_and_restart(&limited, &mut cluster[0]);
}

/// Puts keys until the member refuses them. Returns the number of puts.
async fn fill_v3(rpc: &Rpc, lease: i64, key: impl Fn(u32) -> String) -> i64 {
    let put = |number| pb::RequestOp {
        request: Some(Request::RequestPut(pb::PutRequest {
            key: key(number).into(),
            lease,
            ..Default::default()
        })),
    };
    let mut puts = 0;
    loop {
        let txn = pb::TxnRequest {
            success: (puts..puts + 128).map(put).collect(),
            ..Default::default()
        };
        if let Err(refused) = rpc.unary::<pb::TxnResponse>(TXN, &txn).await {
            assert_eq!(refused.message(), Error::NoSpace.text());
            return puts.into();
        }
        puts += 128;
    }
}

fn scattered(number: u32) -> String {
    format!("key/{:08x}/0123456", number.wrapping_mul(0x9e37_79b1))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_index_restarts_and_shrinks_by_deletes_and_compaction() {
    requires!(Procfs);
    for (padding, at_least) in [(100, 100_000), (4000, 3000)] {
        let (limited, mut own) = start();
        let keys = fill_v3(&own.node.rpc(), 0, |number| scattered(number) + &"k".repeat(padding)).await;
        assert!(keys > at_least, "{keys}");
        kill_and_restart(&limited, &mut own.node);
        let rpc = own.node.rpc();
        assert_eq!(count(&rpc).await, keys);
        let delete = async |end: &'static str| {
            let range = pb::DeleteRangeRequest {
                key: "key/".into(),
                range_end: end.into(),
                prev_kv: false,
            };
            rpc.unary::<pb::DeleteRangeResponse>(DELETE, &range).await
        };
        assert!(
            delete("key0")
                .await
                .unwrap_err()
                .message()
                .contains("delete smaller ranges")
        );
        for end in ["key/04", "key/08", "key/0c", "key/1"] {
            let revision = delete(end).await.unwrap().header.unwrap().revision;
            let compact = pb::CompactionRequest {
                revision,
                physical: true,
            };
            rpc.unary::<pb::CompactionResponse>(COMPACT, &compact).await.unwrap();
        }
        support::put_at(&rpc, "again", "1").await;
        limited.check(&mut own.node);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_is_full_of_small_keys_defragments() {
    requires!(Procfs);
    let (limited, mut own) = start();
    let rpc = own.node.rpc();
    let keys = fill_v3(&rpc, 0, |number| format!("key/pods/namespace-abc/{number:08}")).await;
    for _ in 0..3 {
        let path = "/etcdserverpb.Maintenance/Defragment";
        let _: pb::DefragmentResponse = rpc.unary(path, &pb::DefragmentRequest {}).await.unwrap();
        limited.check(&mut own.node);
    }
    assert_eq!(count(&rpc).await, keys);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lease_that_fills_the_member_can_end() {
    requires!(Procfs);
    let (limited, mut own) = start();
    let rpc = own.node.rpc();
    let grant = pb::LeaseGrantRequest { id: 1, ttl: 600 };
    rpc.unary::<pb::LeaseGrantResponse>("/etcdserverpb.Lease/LeaseGrant", &grant)
        .await
        .unwrap();
    assert!(fill_v3(&rpc, 1, scattered).await > 50_000);
    rpc.unary::<pb::LeaseRevokeResponse>("/etcdserverpb.Lease/LeaseRevoke", &pb::LeaseRevokeRequest { id: 1 })
        .await
        .unwrap();
    kill_and_restart(&limited, &mut own.node);
    assert_eq!(count(&own.node.rpc()).await, 0);
}

#[test]
fn roles_count_towards_the_quota() {
    requires!(Procfs);
    let (limited, mut own) = start();
    let at = own.node.address();
    let role = |call: &str, field: &str, number: usize| {
        let body = format!(r#"{{"{field}":"{number:03}{}"}}"#, "r".repeat(100_000));
        request(at, "POST", &format!("/v3/auth/role/{call}"), &[], body.as_bytes()).unwrap()
    };
    let refused = (0..999)
        .find(|number| role("add", "name", *number).status != 200)
        .unwrap();
    kill_and_restart(&limited, &mut own.node);
    assert!(role("add", "name", refused).text().contains(Error::NoSpace.text()));
    assert_eq!(role("delete", "role", 0).status, 200);
    assert_eq!(role("add", "name", refused).status, 200);
}
