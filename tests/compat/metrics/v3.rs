//! All `etcd_*` and `grpc_*` metrics, against etcd 3.7.

use prost::Message;
use quorate_kit::rpc::{self, Bidi};
use quorate_kit::{Rpc, http};
use quorate_types::proto::etcdserverpb::request_op::Request as Op;
use quorate_types::proto::etcdserverpb::watch_request::RequestUnion;
use quorate_types::proto::etcdserverpb::{self as pb, compare};

use super::{Comparison, LIMIT, Role};

const FLAGS: [&str; 4] = [
    "--metrics=extensive",
    // Otherwise the speed of the machine decides what counts as slow.
    "--warning-apply-duration=1h",
    "--bcrypt-cost=4",
    // It is on by default only in ours.
    "--feature-gates=CompactHashCheck=false",
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn v3_metrics_count_what_etcds_count() {
    let Some(servers) = crate::servers() else { return };
    let mut both = Comparison::start(&servers, &FLAGS, &["etcd_", "grpc_"]);
    both.allow("v3");
    both.check("the start");

    let clients = Clients::of(&both, Role::Follower);
    for node in both.nodes(Role::Follower) {
        for (path, body) in [
            ("/v3/kv/put", r#"{"key":"Zw=="}"#),
            ("/v3/kv/range", r#"{"key":"Zw=="}"#),
        ] {
            let response = http::request(node.address(), "POST", path, &[], body.as_bytes()).unwrap();
            assert_eq!(response.status, 200);
        }
    }
    both.check("requests to the gateway");
    let mut watches = clients.watch().await;
    both.check("a watch");
    clients.maintenance().await;
    both.check("hashes and a defragmentation");

    both.allow("errors and ends of streams");
    for role in [Role::Follower, Role::Leader] {
        let clients = Clients::of(&both, role);
        clients.keys().await;
        both.check(&format!("requests for keys at the {role:?}"));
        clients.txns().await;
        both.check(&format!("transactions at the {role:?}"));
        clients.leases().await;
        both.check(&format!("leases at the {role:?}"));
    }
    clients.users().await;
    both.check("changes of users");

    both.allow("compaction");
    let compact = pb::CompactionRequest {
        revision: 20,
        physical: true,
    };
    clients.ok("KV/Compact", &compact).await;
    clients.refused("KV/Compact", &compact).await;
    clients
        .refused(
            "KV/Range",
            &pb::RangeRequest {
                revision: 2,
                ..get("a")
            },
        )
        .await;
    clients
        .refused("Maintenance/HashKV", &pb::HashKvRequest { revision: 2 })
        .await;
    both.check("a compaction");

    both.allow("cancel");
    for watch in &mut watches {
        let cancel = RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id: 0 });
        watch.send(&watch_request(cancel)).await;
        assert!(next::<pb::WatchResponse>(watch).await.canceled);
    }
    both.check("the end of a watcher");
    // The test's client half-closes a stream before it resets it, and ours would end one without watchers with OK.
    for watch in &mut watches {
        watch.send(&create_watch()).await;
        assert!(next::<pb::WatchResponse>(watch).await.created);
    }
    drop(watches);
    both.check("the end of a watch stream");

    both.allow("snapshot");
    for rpc in &clients.0 {
        let parts = rpc.collect::<pb::SnapshotResponse>("/etcdserverpb.Maintenance/Snapshot", &pb::SnapshotRequest {});
        parts.await.unwrap();
    }
    both.check("a snapshot");

    both.allow("expiry");
    clients.expiry().await;
    both.check("the expiry of a lease");

    both.allow("probes");
    for node in both.nodes(Role::Follower) {
        for path in ["/health", "/livez", "/readyz"] {
            assert_eq!(http::get(node.address(), path).unwrap().status, 200, "{path}");
        }
    }
    both.check("probes");

    both.allow("reads of users");
    let name = "user".to_owned();
    clients.ok("Auth/UserGet", &pb::AuthUserGetRequest { name }).await;
    both.check("a read of a user");
}

/// A client for each cluster.
struct Clients([Rpc; 2]);

impl Clients {
    fn of(both: &Comparison, role: Role) -> Self {
        Self(both.nodes(role).map(|node| node.rpc()))
    }

    async fn call(&self, method: &str, request: &(impl Message + std::fmt::Debug), succeeds: bool) {
        for rpc in &self.0 {
            let path = format!("/etcdserverpb.{method}");
            let response = rpc.unary_bytes(&path, request.encode_to_vec().into()).await;
            assert_eq!(response.is_ok(), succeeds, "{method} {request:?}: {response:?}");
            assert!(!response.is_err_and(|status| rpc::is_timeout(&status)));
        }
    }

    async fn ok(&self, method: &str, request: &(impl Message + std::fmt::Debug)) {
        self.call(method, request, true).await;
    }

    async fn refused(&self, method: &str, request: &(impl Message + std::fmt::Debug)) {
        self.call(method, request, false).await;
    }

    async fn keys(&self) {
        for key in ["a", "a", "d1", "d2", "d3", "e"] {
            self.ok("KV/Put", &put(key)).await;
        }
        let keeping = |key| pb::PutRequest {
            value: Default::default(),
            ignore_value: true,
            ..put(key)
        };
        self.ok("KV/Put", &put_with_previous("a")).await;
        self.ok("KV/Put", &keeping("a")).await;
        self.refused("KV/Put", &keeping("missing")).await;
        self.refused("KV/Put", &pb::PutRequest { lease: 99, ..put("a") }).await;
        self.refused("KV/Put", &put("")).await;

        self.ok("KV/Range", &get("a")).await;
        self.ok("KV/Range", &get("missing")).await;
        self.ok(
            "KV/Range",
            &pb::RangeRequest {
                serializable: true,
                ..get("a")
            },
        )
        .await;
        self.refused(
            "KV/Range",
            &pb::RangeRequest {
                revision: 1 << 40,
                ..get("a")
            },
        )
        .await;
        self.refused("KV/Range", &get("")).await;
        for rpc in &self.0 {
            let request = get("a");
            let parts = rpc.collect::<pb::RangeStreamResponse>("/etcdserverpb.KV/RangeStream", &request);
            parts.await.unwrap();
        }

        let three_keys = pb::DeleteRangeRequest {
            range_end: "e".into(),
            ..delete("d")
        };
        self.ok("KV/DeleteRange", &three_keys).await;
        self.ok("KV/DeleteRange", &delete("missing")).await;
        self.ok(
            "KV/DeleteRange",
            &pb::DeleteRangeRequest {
                prev_kv: true,
                ..delete("e")
            },
        )
        .await;
    }

    async fn txns(&self) {
        let read = || Op::RequestRange(get("a"));
        let write = |key| Op::RequestPut(put(key));
        let nested = txn(&["a"], vec![read(), write("n")]);
        for request in [
            txn(&[], vec![]),
            txn(&[], vec![read()]),
            txn(&["a"], vec![read()]),
            txn(&["missing", "a"], vec![read(), read()]),
            // The create and the update of kube-apiserver.
            txn(&["a"], vec![write("b")]),
            txn(&["missing"], vec![write("b")]),
            txn(&["a", "b"], vec![write("b"), write("c"), read()]),
            txn(&["a"], vec![Op::RequestPut(put_with_previous("b"))]),
            txn(
                &[],
                vec![
                    Op::RequestDeleteRange(delete("c")),
                    Op::RequestDeleteRange(delete("missing")),
                ],
            ),
            txn(&["a"], vec![Op::RequestTxn(nested)]),
        ] {
            self.ok("KV/Txn", &request).await;
        }
        let without_lease = Op::RequestPut(pb::PutRequest { lease: 99, ..put("b") });
        self.refused("KV/Txn", &txn(&["a"], vec![without_lease])).await;
        self.refused("KV/Txn", &txn(&[], vec![write("b"), write("b")])).await;
    }

    async fn leases(&self) {
        let id = 7;
        let grant = pb::LeaseGrantRequest { id, ttl: 600 };
        self.ok("Lease/LeaseGrant", &grant).await;
        self.refused("Lease/LeaseGrant", &grant).await;
        for key in ["l1", "l2"] {
            self.ok("KV/Put", &pb::PutRequest { lease: id, ..put(key) }).await;
        }
        for rpc in &self.0 {
            let renew = pb::LeaseKeepAliveRequest { id };
            let mut stream = rpc.bidi("/etcdserverpb.Lease/LeaseKeepAlive", &renew).await.unwrap();
            assert_eq!(next::<pb::LeaseKeepAliveResponse>(&mut stream).await.ttl, 600);
            stream.send(&pb::LeaseKeepAliveRequest { id: 99 }).await;
            assert_eq!(next::<pb::LeaseKeepAliveResponse>(&mut stream).await.ttl, 0);
            stream.finish();
            assert_eq!(stream.next::<pb::LeaseKeepAliveResponse>(LIMIT).await.unwrap(), None);
        }
        self.ok("Lease/LeaseTimeToLive", &pb::LeaseTimeToLiveRequest { id, keys: true })
            .await;
        self.ok("Lease/LeaseLeases", &pb::LeaseLeasesRequest {}).await;
        self.ok("Lease/LeaseRevoke", &pb::LeaseRevokeRequest { id }).await;
        self.refused("Lease/LeaseRevoke", &pb::LeaseRevokeRequest { id }).await;
    }

    /// Opens a stream to each cluster, with a watcher of the key `w`.
    async fn open_watches(&self) -> Vec<Bidi> {
        let mut streams = Vec::new();
        for rpc in &self.0 {
            let mut stream = rpc.bidi("/etcdserverpb.Watch/Watch", &create_watch()).await.unwrap();
            assert!(next::<pb::WatchResponse>(&mut stream).await.created);
            streams.push(stream);
        }
        streams
    }

    /// Each event is received before the next one is caused, so that no two can share a response.
    async fn watch(&self) -> Vec<Bidi> {
        let mut streams = self.open_watches().await;
        for _ in 0..3 {
            self.ok("KV/Put", &put("w")).await;
            for stream in &mut streams {
                assert_eq!(next::<pb::WatchResponse>(stream).await.events.len(), 1);
            }
        }
        streams
    }

    async fn maintenance(&self) {
        self.ok("Maintenance/Status", &pb::StatusRequest {}).await;
        self.ok("Maintenance/Hash", &pb::HashRequest {}).await;
        self.ok("Maintenance/HashKV", &pb::HashKvRequest { revision: 0 }).await;
        self.ok("Maintenance/Defragment", &pb::DefragmentRequest {}).await;
        self.ok("Cluster/MemberList", &pb::MemberListRequest { linearizable: true })
            .await;
    }

    async fn users(&self) {
        let user = pb::AuthUserAddRequest {
            name: "user".into(),
            password: "password".into(),
            ..Default::default()
        };
        self.ok("Auth/UserAdd", &user).await;
        self.refused("Auth/UserAdd", &user).await;
        self.ok("Auth/RoleAdd", &pb::AuthRoleAddRequest { name: "role".into() })
            .await;
        let grant = pb::AuthUserGrantRoleRequest {
            user: "user".into(),
            role: "role".into(),
        };
        self.ok("Auth/UserGrantRole", &grant).await;
    }

    /// Returns when a lease with the shortest TTL has expired.
    async fn expiry(&self) {
        let mut streams = self.open_watches().await;
        self.ok("Lease/LeaseGrant", &pb::LeaseGrantRequest { id: 8, ttl: 1 })
            .await;
        self.ok("KV/Put", &pb::PutRequest { lease: 8, ..put("w") }).await;
        for _put_then_delete in 0..2 {
            for stream in &mut streams {
                assert_eq!(next::<pb::WatchResponse>(stream).await.events.len(), 1);
            }
        }
    }
}

async fn next<A: Message + Default>(stream: &mut Bidi) -> A {
    stream.next(LIMIT).await.unwrap().unwrap()
}

fn create_watch() -> pb::WatchRequest {
    watch_request(RequestUnion::CreateRequest(pb::WatchCreateRequest {
        key: "w".into(),
        ..Default::default()
    }))
}

fn watch_request(request: RequestUnion) -> pb::WatchRequest {
    pb::WatchRequest {
        request_union: Some(request),
    }
}

fn put(key: &'static str) -> pb::PutRequest {
    pb::PutRequest {
        key: key.into(),
        value: "value".into(),
        ..Default::default()
    }
}

fn put_with_previous(key: &'static str) -> pb::PutRequest {
    pb::PutRequest {
        prev_kv: true,
        ..put(key)
    }
}

fn get(key: &'static str) -> pb::RangeRequest {
    pb::RangeRequest {
        key: key.into(),
        ..Default::default()
    }
}

fn delete(key: &'static str) -> pb::DeleteRangeRequest {
    pb::DeleteRangeRequest {
        key: key.into(),
        ..Default::default()
    }
}

/// Runs `success` if all keys of `existing` exist, and otherwise reads one key.
fn txn(existing: &[&'static str], success: Vec<Op>) -> pb::TxnRequest {
    let exists = |key: &&'static str| pb::Compare {
        key: (*key).into(),
        result: compare::CompareResult::Greater.into(),
        target: compare::CompareTarget::Version.into(),
        target_union: Some(compare::TargetUnion::Version(0)),
        ..Default::default()
    };
    let op = |request| pb::RequestOp { request: Some(request) };
    pb::TxnRequest {
        compare: existing.iter().map(exists).collect(),
        success: success.into_iter().map(op).collect(),
        failure: vec![op(Op::RequestRange(get("a")))],
    }
}
