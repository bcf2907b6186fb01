//! A member reclaims what it can before it refuses a write, and resumes by itself.

mod soak;
mod volumes;

use std::time::Duration;

use prost::Message;
use quorate_kit::background::wait_for;
use quorate_kit::cluster::LIMIT;
use quorate_kit::raw::{Raw, Windows, finish, frame};
use quorate_kit::wait::{until, until_async};
use quorate_kit::{Cluster, Config, Node, Rpc, http, tools};
use quorate_types::proto::etcdserverpb::alarm_request::AlarmAction;
use quorate_types::proto::etcdserverpb::request_op::Request;
use quorate_types::proto::etcdserverpb::watch_request::RequestUnion;
use quorate_types::proto::etcdserverpb::{
    AlarmRequest, AlarmResponse, AlarmType, CompactionRequest, CompactionResponse, DeleteRangeRequest,
    DeleteRangeResponse, PutRequest, RangeRequest, RangeResponse, RequestOp, TxnRequest, TxnResponse,
    WatchCreateRequest, WatchRequest, WatchResponse,
};

use crate::quoratectl;
use crate::support::{
    COMPACT, DELETE, KEEP_HISTORY, RANGE, TXN, WATCH, binary, get, metric, noise, prefix, put, put_at, start_with,
};

const ALARM: &str = "/etcdserverpb.Maintenance/Alarm";
const NO_SPACE: &str = "etcdserver: mvcc: database space exceeded";
const SMALL_QUOTA: &str = "--quota-backend-bytes=8Mi";

async fn is_readable_at(rpc: &Rpc, revision: i64) -> bool {
    let request = RangeRequest {
        revision,
        ..prefix("none")
    };
    rpc.unary::<RangeResponse>(RANGE, &request).await.is_ok()
}

async fn alarms(rpc: &Rpc) -> usize {
    let listed: AlarmResponse = rpc.unary(ALARM, &AlarmRequest::default()).await.unwrap();
    listed.alarms.len()
}

async fn put_all(rpc: &Rpc, pairs: impl Iterator<Item = (String, String)>) {
    let op = |(key, value)| RequestOp {
        request: Some(Request::RequestPut(PutRequest::new(key, value, 0))),
    };
    let request = TxnRequest {
        success: pairs.map(op).collect(),
        ..TxnRequest::default()
    };
    rpc.unary::<TxnResponse>(TXN, &request).await.unwrap();
}

async fn delete_all(rpc: &Rpc, keys: &str) {
    let RangeRequest { key, range_end, .. } = prefix(keys);
    let request = DeleteRangeRequest {
        key,
        range_end,
        prev_kv: false,
    };
    rpc.unary::<DeleteRangeResponse>(DELETE, &request).await.unwrap();
}

/// Adds keys below `live/` until one is refused.
async fn fill(rpc: &Rpc, value_bytes: usize) {
    for number in 0..2000 {
        if let Err(refusal) = put(rpc, format!("live/{number}"), noise(value_bytes)).await {
            return assert_eq!(refusal.message(), NO_SPACE);
        }
    }
    panic!("no write was refused");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_revisions_give_way_at_the_quota_and_at_the_share_of_a_prefix() {
    for flag in ["--prefix-quotas=/b/=1Mi", "--prefix-quotas=/a/=1Mi"] {
        let own = start_with(|config| config.flag(SMALL_QUOTA).flag(flag));
        let rpc = own.node.rpc();
        let mut revision = 0;
        for _ in 0..300 {
            revision = put_at(&rpc, "/a/status", noise(100_000)).await;
        }
        assert!(!is_readable_at(&rpc, 2).await, "{flag}");
        assert!(is_readable_at(&rpc, revision - 2).await, "{flag}");
        let log = own.node.log();
        assert!(log.contains("compacted old revisions to make room") && !log.contains("NOSPACE"));
    }
}

/// The event of such an overwrite takes a whole page of the file.
#[test]
fn the_v2_history_takes_nothing_of_the_quota() {
    let own = start_with(|config| config.flag("--quota-backend-bytes=1Mi"));
    let form = [("Content-Type", "application/x-www-form-urlencoded")];
    let body = format!("noValueOnSuccess=true&value={}", "v".repeat(1030));
    for number in 0..1100 {
        let path = format!("/v2/keys/{}", number % 10);
        let response = http::request(own.node.address(), "PUT", &path, &form, body.as_bytes()).unwrap();
        assert!(response.status < 300, "write {number}: {}", response.text());
    }
}

#[test]
fn a_restored_v2_history_above_the_quota_refuses_no_write() {
    let source = start_with(|config| config.flag(SMALL_QUOTA));
    let form = [("Content-Type", "application/x-www-form-urlencoded")];
    let body = format!("noValueOnSuccess=true&value={}", "v".repeat(200_000));
    for _ in 0..50 {
        let response = http::request(source.node.address(), "PUT", "/v2/keys/k", &form, body.as_bytes()).unwrap();
        assert!(response.status < 300, "{}", response.text());
    }
    let (config, dir) = crate::support::config();
    let snapshot = dir.path().join("snapshot.db").display().to_string();
    let endpoints = format!("--endpoints={}", source.node.config.client_url());
    quoratectl::ok(&["snapshot", "save", &snapshot, &endpoints, "--command-timeout=60s"]);
    let data_dir = format!("--data-dir={}", config.data_dir().display());
    let name = format!("--name={}", config.name);
    let peer_urls = format!("--initial-advertise-peer-urls={}", config.peer_url());
    let members = format!("--initial-cluster={}={}", config.name, config.peer_url());
    quoratectl::ok(&["snapshot", "restore", &snapshot, &data_dir, &name, &peer_urls, &members]);
    let restored = quorate_kit::Node::start(config.flag(SMALL_QUOTA));
    let rpc = restored.rpc();
    wait_for(async move { put_at(&rpc, "first", "1").await });
}

/// Only a commit of the store shows how much a v2 write has replaced, and a quiet store seldom commits.
#[test]
fn v2_writes_near_the_quota_are_committed_soon() {
    let own = start_with(|config| config.flag(SMALL_QUOTA));
    let form = [("Content-Type", "application/x-www-form-urlencoded")];
    let body = format!("noValueOnSuccess=true&value={}", "v".repeat(20_000));
    let commits = || metric(&own.node, "etcd_disk_backend_commit_duration_seconds_count");
    let before = commits();
    for _ in 0..100 {
        let response = http::request(own.node.address(), "PUT", "/v2/keys/a/status", &form, body.as_bytes()).unwrap();
        assert!(response.status < 300, "{}", response.text());
    }
    until("a commit", Duration::from_secs(10), || {
        (commits() > before).then_some(())
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_revisions_give_way_at_the_memory_quota() {
    let own = start_with(|config| config.flag("--memory-limit=40MiB"));
    let rpc = own.node.rpc();
    // Deleted keys stay in memory until a compaction. These take 40 MB in all.
    for round in 0..40 {
        let key = |number| format!("job/{round}/{number:010000}");
        put_all(&rpc, (0..100).map(|number| (key(number), String::new()))).await;
        delete_all(&rpc, "job/").await;
    }
    assert!(own.node.log().contains("memory quota"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_revisions_give_way_to_a_large_deletion() {
    let own = start_with(|config| config.flag("--memory-limit=64MiB"));
    let rpc = own.node.rpc();
    for round in 0..8 {
        let key = |number| format!("job/{round}/{number:010000}");
        put_all(&rpc, (0..100).map(|number| (key(number), String::new()))).await;
        delete_all(&rpc, "job/").await;
    }
    for round in 0..320 {
        put_all(
            &rpc,
            (0..125).map(|number| (format!("live/{round}/{number}"), String::new())),
        )
        .await;
    }
    assert!(is_readable_at(&rpc, 2).await, "the history has gone too early");
    delete_all(&rpc, "live/").await;
    assert!(
        !is_readable_at(&rpc, 2).await,
        "the deletion has fitted beside the history"
    );
}

/// Tombstones take as much room as these keys, and no write follows the one revision that has them all.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_deletion_of_long_keys_ends_the_alarm() {
    let own = start_with(|config| config.flag("--quota-backend-bytes=2Mi"));
    let rpc = own.node.rpc();
    let key = |number: usize| format!("live/{number:020000}");
    let mut keys = 0;
    while put(&rpc, key(keys), "").await.is_ok() {
        keys += 1;
        assert!(keys < 200);
    }
    let create = WatchCreateRequest {
        key: "after".into(),
        ..WatchCreateRequest::default()
    };
    let request_union = Some(RequestUnion::CreateRequest(create));
    let mut watch = rpc.bidi(WATCH, &WatchRequest { request_union }).await.unwrap();
    assert!(watch.next::<WatchResponse>(LIMIT).await.unwrap().unwrap().created);
    delete_all(&rpc, "live/").await;
    until_async("a write", LIMIT, async || put(&rpc, "after", key(0)).await.ok()).await;
    let delivered = watch.next::<WatchResponse>(LIMIT).await.unwrap().unwrap();
    assert_eq!(delivered.events.len(), 1, "{delivered:?}");
}

/// The write that waits for the deleted bytes would have them compacted at once.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deletion_at_the_quota_reaches_its_watchers_with_the_previous_values() {
    let own = start_with(|config| config.flag("--quota-backend-bytes=2Mi"));
    let rpc = own.node.rpc();
    fill(&rpc, 100_000).await;
    let RangeRequest { key, range_end, .. } = prefix("live/");
    let create = WatchCreateRequest {
        key,
        range_end,
        prev_kv: true,
        start_revision: get(&rpc, "none").await.unwrap().header.unwrap().revision + 1,
        ..WatchCreateRequest::default()
    };
    let request_union = Some(RequestUnion::CreateRequest(create));
    delete_all(&rpc, "live/").await;
    let write = until_async("a write", LIMIT, async || put(&rpc, "after", "1").await.ok());
    let watch = async {
        // As a watcher does that has to reconnect.
        tokio::time::sleep(Duration::from_millis(300)).await;
        let mut watch = rpc.bidi(WATCH, &WatchRequest { request_union }).await.unwrap();
        assert!(watch.next::<WatchResponse>(LIMIT).await.unwrap().unwrap().created);
        watch.next::<WatchResponse>(LIMIT).await.unwrap().unwrap()
    };
    let (_, delivered) = tokio::join!(write, watch);
    assert!(!delivered.events.is_empty(), "{delivered:?}");
    assert!(delivered.events.iter().all(|event| event.prev_kv.is_some()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_explicit_retention_keeps_its_revisions() {
    for retention in [KEEP_HISTORY, "--auto-compaction-retention=1h"] {
        let own = start_with(|config| config.flag(SMALL_QUOTA).flag(retention));
        let rpc = own.node.rpc();
        let mut writes = 0;
        while put(&rpc, "status", noise(100_000)).await.is_ok() {
            writes += 1;
            assert!(writes < 100, "{retention}");
        }
        assert_eq!(alarms(&rpc).await, 1);
        assert!(is_readable_at(&rpc, 2).await, "{retention}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_that_could_never_fit_stops_no_other() {
    let own = start_with(|config| config.flag("--quota-backend-bytes=1Mi"));
    let rpc = own.node.rpc();
    let refusal = put(&rpc, "large", noise(1_200_000)).await.unwrap_err();
    assert_eq!(refusal.message(), NO_SPACE);
    put_at(&rpc, "small", "1").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stalled_reader_loses_its_response_and_the_writes_go_on() {
    // gRPC clients report this reason as `Unavailable`, and repeat the call.
    assert_eq!(stall(RANGE, prefix("big/")).await, h2::Reason::REFUSED_STREAM);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_stalled_response_of_a_write_does_not_end_as_a_refusal() {
    let ops = [
        Request::RequestRange(prefix("big/")),
        Request::RequestPut(PutRequest::new("reader", "1", 0)),
    ];
    let write = TxnRequest {
        success: ops.map(|op| RequestOp { request: Some(op) }).into(),
        ..TxnRequest::default()
    };
    assert_eq!(stall(TXN, write).await, h2::Reason::INTERNAL_ERROR);
}

/// The reader holds too little history to be ended for it, so the compaction never finishes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_compaction_that_lags_does_not_hide_a_full_store() {
    let own = start_with(|config| config.flag(SMALL_QUOTA));
    let rpc = own.node.rpc();
    for key in 0..20 {
        put_at(&rpc, format!("big/{key}"), noise(100_000)).await;
    }
    let _stalled = leave_unread(&own.node, RANGE, prefix("big/")).await;
    put_at(&rpc, "small", "1").await;
    let compaction = CompactionRequest {
        revision: put_at(&rpc, "small", "2").await,
        physical: false,
    };
    rpc.unary::<CompactionResponse>(COMPACT, &compaction).await.unwrap();
    fill(&rpc, 100_000).await;
    assert_eq!(alarms(&rpc).await, 1);
}

/// Returns the response, and what keeps its connection open.
async fn leave_unread(node: &Node, path: &str, request: impl Message) -> (h2::client::ResponseFuture, impl Sized) {
    let windows = Windows {
        stream: 20_000,
        connection: 65_535,
    };
    let mut raw = Raw::connect(node.address(), windows).await.unwrap();
    let (response, stream) = raw.start(path, frame(&request.encode_to_vec()), true).await.unwrap();
    until("the read to begin", LIMIT, || {
        (metric(node, "etcd_mvcc_db_open_read_transactions") > 0.0).then_some(())
    });
    (response, (raw, stream))
}

/// Leaves the response unread while other writes exceed the quota. Returns how the member has reset it.
async fn stall(path: &str, request: impl Message) -> h2::Reason {
    let own = start_with(|config| config.flag(SMALL_QUOTA));
    let rpc = own.node.rpc();
    for key in 0..20 {
        put_at(&rpc, format!("big/{key}"), noise(100_000)).await;
    }
    let (response, _connection) = leave_unread(&own.node, path, request).await;
    for _ in 0..200 {
        put_at(&rpc, "other", noise(100_000)).await;
    }
    assert!(!own.node.log().contains("NOSPACE"));
    finish(response).await.err().unwrap().reason().unwrap()
}

#[test]
fn the_alarm_of_an_absent_member_stops_no_writes() {
    let mut cluster = Cluster::of(&binary()).members(3).flag_of(2, SMALL_QUOTA).start();
    cluster.wait_leader();
    let [small, other] = [cluster[2].rpc(), cluster[0].rpc()];
    let stopped = other.clone();
    wait_for(async move {
        fill(&small, 100_000).await;
        assert_eq!(put(&stopped, "key", "1").await.unwrap_err().message(), NO_SPACE);
    });
    cluster[2].kill();
    wait_for(async move {
        until_async("a write", LIMIT, async || put(&other, "key", "1").await.ok()).await;
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_alarm_that_a_client_has_raised_stays_even_with_the_flag_of_the_charts() {
    let own = start_with(|config| config.flag("--auto-disarm-nospace"));
    let rpc = own.node.rpc();
    let raise = AlarmRequest {
        action: AlarmAction::Activate as i32,
        member_id: get(&rpc, "none").await.unwrap().header.unwrap().member_id,
        alarm: AlarmType::Nospace as i32,
    };
    rpc.unary::<AlarmResponse>(ALARM, &raise).await.unwrap();
    // The member looks at its alarms twice a second.
    tokio::time::sleep(std::time::Duration::from_millis(1500)).await;
    assert_eq!(put(&rpc, "key", "1").await.unwrap_err().message(), NO_SPACE);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_flag_disarms_an_alarm_of_the_last_release() {
    let Some(last_release) = tools::require(tools::LastRelease) else {
        return;
    };
    let mut own = start_with(|config| {
        Config {
            binary: last_release,
            ..config
        }
        .flag("--quota-backend-bytes=1Mi")
    });
    fill(&own.node.rpc(), 100_000).await;
    own.node.terminate();
    own.node.config.binary = binary();
    own.node.config.extra = vec!["--auto-disarm-nospace".to_owned()];
    own.node.restart();
    let rpc = own.node.rpc();
    until_async("a write", LIMIT, async || put(&rpc, "key", "1").await.ok()).await;
}
