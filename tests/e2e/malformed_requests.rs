//! Requests that no normal client sends. None of them may end the process or stop it from serving others.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use prost::Message;
use quorate_kit::raw::{Raw, Windows, frame};
use quorate_types::proto::etcdserverpb::request_op::Request as Op;
use quorate_types::proto::etcdserverpb::watch_request::RequestUnion;
use quorate_types::proto::etcdserverpb::{
    AlarmRequest, AlarmResponse, AuthRoleAddRequest, AuthRoleGrantPermissionRequest, Compare, DeleteRangeRequest,
    DowngradeRequest, PutRequest, RangeRequest, RangeResponse, RequestOp, TxnRequest, WatchCreateRequest, WatchRequest,
};
use rand::rngs::StdRng;
use rand::{Rng, RngExt, SeedableRng};
use tonic::metadata::MetadataValue;
use tonic::{Code, Request};

use crate::support::{PUT, RANGE, TXN, WATCH, assert_serves, from_env, start};

/// The methods of all of etcd's services, including those that are not implemented, and some paths that do not exist.
const PATHS: [&str; 55] = [
    "/etcdserverpb.KV/Range",
    "/etcdserverpb.KV/RangeStream",
    "/etcdserverpb.KV/Put",
    "/etcdserverpb.KV/DeleteRange",
    "/etcdserverpb.KV/Txn",
    "/etcdserverpb.KV/Compact",
    "/etcdserverpb.Watch/Watch",
    "/etcdserverpb.Lease/LeaseGrant",
    "/etcdserverpb.Lease/LeaseRevoke",
    "/etcdserverpb.Lease/LeaseKeepAlive",
    "/etcdserverpb.Lease/LeaseTimeToLive",
    "/etcdserverpb.Lease/LeaseLeases",
    "/etcdserverpb.Cluster/MemberAdd",
    "/etcdserverpb.Cluster/MemberRemove",
    "/etcdserverpb.Cluster/MemberUpdate",
    "/etcdserverpb.Cluster/MemberList",
    "/etcdserverpb.Cluster/MemberPromote",
    "/etcdserverpb.Maintenance/Alarm",
    "/etcdserverpb.Maintenance/Status",
    "/etcdserverpb.Maintenance/Defragment",
    "/etcdserverpb.Maintenance/Hash",
    "/etcdserverpb.Maintenance/HashKV",
    "/etcdserverpb.Maintenance/Snapshot",
    "/etcdserverpb.Maintenance/MoveLeader",
    "/etcdserverpb.Maintenance/Downgrade",
    "/etcdserverpb.Auth/AuthStatus",
    "/etcdserverpb.Auth/AuthDisable",
    "/etcdserverpb.Auth/Authenticate",
    "/etcdserverpb.Auth/UserAdd",
    "/etcdserverpb.Auth/UserGet",
    "/etcdserverpb.Auth/UserList",
    "/etcdserverpb.Auth/UserDelete",
    "/etcdserverpb.Auth/UserChangePassword",
    "/etcdserverpb.Auth/UserGrantRole",
    "/etcdserverpb.Auth/UserRevokeRole",
    "/etcdserverpb.Auth/RoleAdd",
    "/etcdserverpb.Auth/RoleGet",
    "/etcdserverpb.Auth/RoleList",
    "/etcdserverpb.Auth/RoleDelete",
    "/etcdserverpb.Auth/RoleGrantPermission",
    "/etcdserverpb.Auth/RoleRevokePermission",
    "/v3lockpb.Lock/Lock",
    "/v3lockpb.Lock/Unlock",
    "/v3electionpb.Election/Campaign",
    "/v3electionpb.Election/Proclaim",
    "/v3electionpb.Election/Leader",
    "/v3electionpb.Election/Observe",
    "/v3electionpb.Election/Resign",
    "/grpc.health.v1.Health/Check",
    "/grpc.health.v1.Health/Watch",
    "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
    "/etcdserverpb.KV/Nothing",
    "/no.such.Service/Method",
    "/",
    "/a",
];

/// A `client-api-version` header that is not valid UTF-8 is refused. In etcd it reached a metric label, and the server
/// panicked (etcd#13560).
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_utf8_header_cannot_reach_labels() {
    let mut own = start();
    let rpc = own.node.rpc();
    let put = PutRequest {
        key: "a".into(),
        ..PutRequest::default()
    };
    let mut request = Request::new(Bytes::from(put.encode_to_vec()));
    let bad = MetadataValue::try_from(b"\xff\xfe\xc3\x28".as_slice()).unwrap();
    request.metadata_mut().insert("client-api-version", bad);
    let refused = rpc.unary_request(PUT, request).await.unwrap_err();
    assert_eq!(
        (refused.code(), refused.message()),
        (Code::InvalidArgument, "etcdserver: invalid client api version")
    );
    let page = quorate_kit::http::get(own.node.address(), "/metrics").unwrap();
    assert!(
        page.status == 200 && String::from_utf8(page.body).is_ok(),
        "the metrics page is not UTF-8"
    );
    assert_serves(&mut own.node).await;
}

/// Requests with unknown enum values (etcd#13555), missing parts and names that are too long to store. Each gets some
/// response, and the process continues. After a kill it starts again with what these requests wrote.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_request_ends_the_process() {
    let mut own = start();
    let rpc = own.node.rpc();
    let range = |sort_order, sort_target| RangeRequest {
        key: "a".into(),
        range_end: "z".into(),
        sort_order,
        sort_target,
        ..RangeRequest::default()
    };
    crate::support::put_at(&rpc, "a", "1").await;
    crate::support::put_at(&rpc, "b", "1").await;
    for (order, target) in [(3, 0), (0, 5), (-1, -1), (1, i32::MAX), (i32::MIN, 0)] {
        let refused = rpc
            .unary::<RangeResponse>(RANGE, &range(order, target))
            .await
            .unwrap_err();
        assert_eq!(
            (refused.code(), refused.message()),
            (Code::InvalidArgument, "etcdserver: invalid sort option")
        );
    }

    let op = |request| RequestOp { request: Some(request) };
    let hostile: Vec<(&str, Vec<u8>)> = vec![
        (
            TXN,
            TxnRequest {
                success: vec![RequestOp { request: None }],
                ..Default::default()
            }
            .encode_to_vec(),
        ),
        (
            TXN,
            TxnRequest {
                compare: vec![Compare::default()],
                ..Default::default()
            }
            .encode_to_vec(),
        ),
        (
            TXN,
            TxnRequest {
                compare: vec![Compare {
                    result: 99,
                    target: -7,
                    key: "a".into(),
                    ..Compare::default()
                }],
                success: vec![
                    op(Op::RequestTxn(TxnRequest::default())),
                    op(Op::RequestRange(range(9, 9))),
                ],
                failure: vec![op(Op::RequestRange(range(9, 9)))],
            }
            .encode_to_vec(),
        ),
        // Deletes a key, then puts it again without a value, which is to keep the old one. The check for duplicate keys
        // accepts this, because it ignores deletes with an open end.
        (
            TXN,
            TxnRequest {
                success: vec![
                    op(Op::RequestDeleteRange(DeleteRangeRequest {
                        key: b"\0".to_vec().into(),
                        range_end: b"\0".to_vec().into(),
                        prev_kv: true,
                    })),
                    op(Op::RequestPut(PutRequest {
                        key: "a".into(),
                        ignore_value: true,
                        ..PutRequest::default()
                    })),
                ],
                ..TxnRequest::default()
            }
            .encode_to_vec(),
        ),
        // Operations whose oneof field holds an empty message.
        (TXN, vec![0x12, 0x02, 0x0a, 0x00]),
        (TXN, vec![0x12, 0x02, 0x22, 0x00]),
        (
            "/etcdserverpb.Maintenance/Downgrade",
            DowngradeRequest {
                action: 99,
                version: "x".into(),
            }
            .encode_to_vec(),
        ),
        (
            "/etcdserverpb.Auth/RoleGrantPermission",
            AuthRoleGrantPermissionRequest {
                name: "r".into(),
                perm: None,
            }
            .encode_to_vec(),
        ),
        (
            "/etcdserverpb.Auth/RoleAdd",
            AuthRoleAddRequest {
                name: "n".repeat(40 << 10),
            }
            .encode_to_vec(),
        ),
        ("/v3electionpb.Election/Proclaim", Vec::new()),
        ("/v3electionpb.Election/Resign", Vec::new()),
    ];
    for (path, bytes) in hostile {
        // Any response is fine, also an error.
        let _ = rpc.unary_bytes(path, bytes.into()).await;
        assert_serves(&mut own.node).await;
    }
    let mut create = WatchCreateRequest {
        key: "a".into(),
        filters: vec![99, -1],
        ..WatchCreateRequest::default()
    };
    create.watch_id = i64::MIN;
    for union in [Some(RequestUnion::CreateRequest(create)), None] {
        let mut stream = rpc.bidi(WATCH, &WatchRequest { request_union: union }).await;
        if let Ok(stream) = &mut stream {
            stream.finish();
        }
        assert_serves(&mut own.node).await;
    }
    own.node.kill();
    own.node.restart();
    assert_serves(&mut own.node).await;
}

/// A request with an unknown alarm or an unknown action is served, but raises no alarm and does not change the
/// revision.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unknown_alarms_and_actions_change_nothing() {
    const ALARM: &str = "/etcdserverpb.Maintenance/Alarm";
    let mut own = start();
    let rpc = own.node.rpc();
    let revision = crate::support::put_at(&rpc, "a", "1").await;
    let list = AlarmRequest::default(); // GET, NONE
    for (action, alarm) in [
        (1, 99),
        (99, 1),
        (-1, -1),
        (1, -1),
        (1, 0),
        (2, 99),
        (i32::MAX, i32::MIN),
        (0, 99),
    ] {
        let request = AlarmRequest {
            action,
            member_id: 0,
            alarm,
        };
        let response: AlarmResponse = rpc
            .unary(ALARM, &request)
            .await
            .unwrap_or_else(|status| panic!("{request:?}: {status}"));
        assert_eq!(response.alarms, [], "{request:?}");
        assert_eq!(response.header.unwrap().revision, revision, "{request:?}");
        let raised: AlarmResponse = rpc.unary(ALARM, &list).await.unwrap();
        assert_eq!(raised.alarms, [], "raised by {request:?}");
    }
    assert_eq!(crate::support::put_at(&rpc, "a", "2").await, revision + 1);
    own.node.kill();
    own.node.restart();
    let raised: AlarmResponse = own.node.rpc().unary(ALARM, &list).await.unwrap();
    assert_eq!(raised.alarms, [], "after a restart");
    assert_serves(&mut own.node).await;
}

/// The largest accepted request is as large as etcd's. Measured with etcd 3.4 and 3.7.1 and a key of one byte: the
/// largest value has 1,572,840 bytes if the member's request ids are encoded in nine bytes, as with the default single
/// node, and one byte less if they take ten. These ids begin with the low 16 bits of the member id, which depends on
/// the test's ports.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_largest_request_is_etcds() {
    const LIMIT: usize = 1_572_864;
    let own = start();
    let rpc = own.node.rpc();
    let first = crate::support::put(&rpc, "a", "1").await.unwrap().header.unwrap();
    let largest = match first.member_id as u16 {
        0x8000.. => 1_572_839,
        0x100.. => 1_572_840,
        2.. => 1_572_841,
        _ => 1_572_842,
    };
    let mut revision = first.revision;
    for bytes in LIMIT - 40..=LIMIT + 1 {
        let response = crate::support::put(&rpc, "a", vec![b'x'; bytes]).await;
        if bytes <= largest {
            revision += 1;
            assert_eq!(response.unwrap().header.unwrap().revision, revision, "{bytes}");
        } else {
            let refused = response.expect_err("too large");
            assert_eq!(
                (refused.code(), refused.message()),
                (Code::InvalidArgument, "etcdserver: request is too large"),
                "{bytes}"
            );
        }
    }
    let got = crate::support::get(&rpc, "a").await.unwrap();
    assert_eq!(got.header.unwrap().revision, revision, "refusals changed nothing");
    assert_eq!(got.kvs[0].value.len(), largest);
}

/// Sends random bytes, truncated and changed messages, and frames with wrong headers to every path. None may cause a
/// panic.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_request_bytes_never_panic() {
    let seed: u64 = from_env("QUORATE_SEED", 0xbad_b17e5);
    println!("seed {seed}");
    let mut own = start();
    let mut rng = StdRng::seed_from_u64(seed);
    let id_before = own.node.pid();
    for path in PATHS {
        for round in 0..30 {
            let body = body(&mut rng, path, round);
            if let Err(why) = send_and_forget(own.node.address(), path, body.clone()).await {
                own.node.assert_alive();
                panic!("{path}, round {round}, {body:?}: {why}");
            }
        }
        own.node.assert_alive();
    }
    assert_eq!(own.node.pid(), id_before);
    assert_serves(&mut own.node).await;
    // The node can start with whatever these requests wrote.
    own.node.kill();
    own.node.restart();
    assert_serves(&mut own.node).await;
}

/// Clients match on these texts. Go's gRPC library has another text for streaming calls than for unary ones.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bytes_that_are_no_protobuf_get_gos_words() {
    let own = start();
    let mut raw = Raw::connect(own.node.address(), Windows::default()).await.unwrap();
    const UNARY: &str = "grpc: error unmarshalling request: ";
    const STREAMED: &str = "grpc: failed to unmarshal the received message: ";
    for (path, text) in [
        (RANGE, UNARY),
        ("/grpc.health.v1.Health/Check", UNARY),
        ("/etcdserverpb.KV/RangeStream", STREAMED),
        ("/grpc.health.v1.Health/Watch", STREAMED),
        (WATCH, STREAMED),
    ] {
        let ended = raw.call(path, frame(b"\xff\xff\xff")).await.unwrap();
        assert_eq!(ended.grpc_status.as_deref(), Some("13"), "{path}");
        let message = ended.grpc_message.unwrap_or_default();
        assert!(message.starts_with(text), "{path}: {message}");
    }
}

/// A random request body. Most have a valid gRPC frame with invalid content, some an invalid frame.
fn body(rng: &mut StdRng, path: &str, round: usize) -> Bytes {
    let mut random = vec![0; rng.random_range(0..200)];
    rng.fill_bytes(&mut random);
    match round % 6 {
        0 => frame(&random),
        1 => frame(&sequence_bytes(rng)),
        2 => {
            // A plausible message with some bytes changed.
            let mut message = sequence_bytes(rng);
            for _ in 0..rng.random_range(1..4) {
                if !message.is_empty() {
                    let at = rng.random_range(0..message.len());
                    message[at] = rng.random();
                }
            }
            frame(&message)
        }
        3 => {
            // The length in the frame is one byte too high, or far too high.
            let mut lying = BytesMut::new();
            lying.put_u8(0);
            lying.put_u32(*[random.len() as u32 + 1, 1 << 20, u32::MAX].get(round / 6 % 3).unwrap());
            lying.put_slice(&random);
            lying.freeze()
        }
        4 => {
            // The frame claims to be compressed, or its flag is invalid.
            let mut framed = BytesMut::from(frame(&random).as_ref());
            framed[0] = if path.len().is_multiple_of(2) { 1 } else { 0xff };
            framed.freeze()
        }
        _ => {
            // Messages that are nested up to 300 levels deep.
            let mut nested = Vec::new();
            for _ in 0..rng.random_range(1..300) {
                let mut outer = vec![*[0x0a, 0x12, 0x1a, 0x22].get(rng.random_range(0..4)).unwrap()];
                prost::encoding::encode_varint(nested.len() as u64, &mut outer);
                outer.extend_from_slice(&nested);
                nested = outer;
            }
            frame(&nested)
        }
    }
}

/// A sequence of protobuf fields with low numbers.
fn sequence_bytes(rng: &mut StdRng) -> Vec<u8> {
    let mut message = Vec::new();
    for _ in 0..rng.random_range(0..8) {
        let number = rng.random_range(1..13u64);
        match rng.random_range(0..2) {
            0 => {
                prost::encoding::encode_varint(number << 3, &mut message);
                let value = *[0, 1, 2, 5, 99, u64::MAX, 1 << 63, rng.random()]
                    .get(rng.random_range(0..8))
                    .unwrap();
                prost::encoding::encode_varint(value, &mut message);
            }
            _ => {
                prost::encoding::encode_varint(number << 3 | 2, &mut message);
                let mut bytes = vec![0; rng.random_range(0..20)];
                rng.fill_bytes(&mut bytes);
                prost::encoding::encode_varint(bytes.len() as u64, &mut message);
                message.extend_from_slice(&bytes);
            }
        }
    }
    message
}

/// Sends one request and waits at most 30 ms for its end, because a stream may stay open.
async fn send_and_forget(address: SocketAddr, path: &str, body: Bytes) -> Result<(), String> {
    let mut raw = Raw::connect(address, Windows::default())
        .await
        .map_err(|error| format!("connect: {error}"))?;
    // Any result is fine, also an HTTP/2 error.
    let _ = tokio::time::timeout(Duration::from_millis(30), raw.call(path, body)).await;
    Ok(())
}
