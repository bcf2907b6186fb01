//! A revoked credential ends its calls, and an expired one does not.

use std::thread::{JoinHandle, sleep};
use std::time::Duration;

use quorate_kit::http::{Exchange, request};
use quorate_kit::rpc::Bidi;
use quorate_kit::{Node, requires, wait};
use quorate_types::declared_users::{AWAITED_CHECK, role_of, role_of_check};
use quorate_types::proto::quorate::FollowRequest;
use quorate_types::proto::v3electionpb::{CampaignRequest, LeaderRequest};
use quorate_types::proto::v3lockpb::{LockRequest, UnlockRequest};
use tonic::Code;

use super::permissions::{LIMIT, next, watch};
use super::tokens::key_files;
use super::*;
use crate::gateway;
use crate::support::WATCH;

const REVOKED: &str = "etcdserver: the credentials of this call were revoked; log in again";
const KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";
const LOCK: &str = "/v3lockpb.Lock/Lock";

fn open(rpc: &Rpc, path: &'static str, first: impl Message + 'static) -> Bidi {
    let rpc = rpc.clone();
    wait_for(async move {
        let mut call = rpc.bidi(path, &first).await.unwrap();
        if path != KEEP_ALIVE {
            call.finish();
        }
        call.next::<()>(LIMIT).await.unwrap().unwrap();
        call
    })
}

/// Reads a stream up to its error.
pub(super) fn end_of(mut call: Bidi) -> (Code, String) {
    let read = async move {
        while call.next::<()>(LIMIT).await?.is_some() {}
        Ok(())
    };
    let end: Status = wait_for(async { tokio::time::timeout(LIMIT, read).await })
        .expect("an end")
        .unwrap_err();
    (end.code(), end.message().to_owned())
}

pub(super) fn revoked() -> (Code, String) {
    (Code::Unavailable, REVOKED.to_owned())
}

fn lock(lease: i64) -> LockRequest {
    let name = "a".into();
    LockRequest { name, lease }
}

/// Returns when the call has its key in the queue `a`.
fn enqueue(rpc: &Rpc, path: &'static str, lease: i64, request: impl Message + 'static) -> JoinHandle<String> {
    grant_lease(rpc, lease);
    let caller = rpc.clone();
    let call = std::thread::spawn(move || refusal(manage(&caller, path, request)));
    wait::until("the key", LIMIT, || get(rpc, &format!("a/{lease}")).unwrap().kvs.pop());
    call
}

/// Opens a call of each kind as bob, and revokes his credential.
fn all_calls_end(node: &Node, revoke: impl FnOnce(&Rpc)) {
    let rpc = node.rpc();
    let root = set_up(&rpc);
    add_user(&root, "bob", "b").unwrap();
    grant_role(&root, "bob", "root").unwrap();
    // More than the buffers of a snapshot's stream hold.
    for key in 0..4 {
        let value = Vec::from_iter((0..1 << 20).map(|_| rand::random::<u8>()));
        let request = pb::PutRequest::new(format!("x{key}"), value, 0);
        manage(&root, PUT, request).unwrap();
    }
    assert_eq!(enqueue(&root, LOCK, 1, lock(1)).join().unwrap(), "");
    let token = token(&rpc, "bob", "b").unwrap();
    let bob = rpc.with_token(&token);
    let (unharmed, _) = watch(&log_in(&rpc, "alice", "a").unwrap(), "b", "");
    let (mut watcher, _) = watch(&bob, "b", "");
    // With a connection of its own, because it is not read meanwhile.
    let snapshot = open(&node.rpc().with_token(&token), "/etcdserverpb.Maintenance/Snapshot", ());
    let streams = [
        open(&bob, KEEP_ALIVE, pb::LeaseKeepAliveRequest { id: 1 }),
        open(
            &bob,
            "/v3electionpb.Election/Observe",
            LeaderRequest { name: "a".into() },
        ),
        open(&bob, "/quorate.Replication/Follow", FollowRequest::default()),
    ];
    let campaign = CampaignRequest {
        name: "a".into(),
        lease: 3,
        ..Default::default()
    };
    let queued = [
        enqueue(&bob, LOCK, 2, lock(2)),
        enqueue(&bob, "/v3electionpb.Election/Campaign", 3, campaign),
    ];
    let create = r#"{"create_request":{"key":"Yg=="}}"#;
    let address = node.address();
    let head = format!(
        "POST /v3/watch HTTP/1.1\r\nHost: {address}\r\nAuthorization: {token}\r\nTransfer-Encoding: chunked\r\n\r\n"
    );
    let mut http = Exchange::begin(address, head.as_bytes());
    http.send(create);
    assert!(http.head().0 == 200 && http.line().unwrap().contains("created"));
    let mut socket = gateway::open_as(address, "/v3/watch", &token);
    socket.write(&gateway::frame(0x81, create.as_bytes()));
    gateway::received(&mut socket);
    // bob:b
    let head = format!("GET /v2/keys/b?wait=true HTTP/1.1\r\nHost: {address}\r\nAuthorization: Basic Ym9iOmI=\r\n\r\n");
    let mut v2 = Exchange::begin(address, head.as_bytes());
    assert_eq!(v2.head().0, 200);

    revoke(&root);
    put(&root, "b").unwrap();
    let login = format!("Basic {}", super::v2::ROOT);
    let written = request(address, "PUT", "/v2/keys/b?value=1", &[("Authorization", &login)], b"");
    assert_eq!(written.unwrap().status, 201);

    let event = wait_for(async move { watcher.next::<pb::WatchResponse>(LIMIT).await });
    assert_eq!(refusal(event), REVOKED);
    for (at, stream) in streams.into_iter().enumerate() {
        assert_eq!(end_of(stream), revoked(), "{at}");
    }
    // In the middle of a message, a stream can only be reset.
    let end = end_of(snapshot);
    assert!(
        end == revoked() || end.1 == "error reading a body from connection",
        "{end:?}"
    );
    assert_eq!(queued.map(|call| call.join().unwrap()), [REVOKED; 2]);
    let has_left = |key| get(&root, key).unwrap().kvs.is_empty();
    wait::until("an empty queue", LIMIT, || {
        (has_left("a/2") && has_left("a/3")).then_some(())
    });
    let line = format!(r#"{{"error":{{"code":14,"message":"{REVOKED}"}}}}"#);
    assert_eq!(http.line().unwrap().trim_end(), line);
    assert_eq!(gateway::received(&mut socket).1, line.as_bytes());
    assert_eq!(v2.line(), None);
    assert_eq!(next(unharmed).1.events.len(), 1);
    assert!(manage(&bob, "/etcdserverpb.Auth/UserList", ()).is_err());
}

fn web_tokens(dir: &std::path::Path, ttl: &str) -> String {
    let [_, private] = key_files(dir);
    format!("--auth-token=jwt,priv-key={private},sign-method=ES256,ttl={ttl}")
}

#[test]
fn a_new_password_ends_all_calls() {
    all_calls_end(&start().node, |root| change_password(root, "bob", "new").unwrap());
}

#[test]
fn the_deletion_of_a_user_ends_all_calls() {
    all_calls_end(&start().node, |root| delete_user(root, "bob").unwrap());
}

#[test]
fn a_web_token_ends_with_its_password_or_its_key() {
    let keys = tempfile::tempdir().unwrap();
    let test = start_with(|config| config.flag(QUICK).flag(&web_tokens(keys.path(), "1h")));
    let rpc = test.node.rpc();
    let root = set_up(&rpc);
    let [(of_root, _), (of_alice, _)] =
        [root.clone(), log_in(&rpc, "alice", "a").unwrap()].map(|user| watch(&user, "a", ""));
    change_password(&root, "root", "new").unwrap();
    assert_eq!(end_of(of_root), revoked());
    assert_eq!(refusal(disable(&root)), "etcdserver: revision of auth store is old");
    put(&log_in(&rpc, "root", "new").unwrap(), "a").unwrap();
    let (of_alice, event) = next(of_alice);
    assert_eq!(event.events.len(), 1);
    key_files(keys.path());
    assert_eq!(end_of(of_alice), revoked());
}

#[test]
fn an_expired_token_ends_no_call_and_begins_none() {
    let keys = tempfile::tempdir().unwrap();
    for flag in ["--auth-token-ttl=4".to_owned(), web_tokens(keys.path(), "5s")] {
        let test = start_with(|config| config.flag(QUICK).flag(&flag));
        let rpc = test.node.rpc();
        assert_eq!(enqueue(&set_up(&rpc), LOCK, 1, lock(1)).join().unwrap(), "");
        let alice = log_in(&rpc, "alice", "a").unwrap();
        let (watcher, _) = watch(&alice, "a", "");
        let renew = pb::LeaseKeepAliveRequest { id: 1 };
        let mut renewals = open(&alice, KEEP_ALIVE, renew);
        let waiting = enqueue(&alice, LOCK, 2, lock(2));
        sleep(Duration::from_millis(5100));
        assert_eq!(refusal(get(&alice, "a")), INVALID, "{flag}");

        let renewed = wait_for(async move {
            renewals.send(&renew).await;
            renewals.next::<pb::LeaseKeepAliveResponse>(LIMIT).await
        });
        assert_eq!(renewed.unwrap().unwrap().ttl, 900, "{flag}");
        let root = log_in(&rpc, "root", "secret").unwrap();
        manage(&root, "/v3lockpb.Lock/Unlock", UnlockRequest { key: "a/1".into() }).unwrap();
        assert_eq!(waiting.join().unwrap(), "", "{flag}");
        add_user(&root, "bob", "b").unwrap();
        put(&log_in(&rpc, "root", "secret").unwrap(), "a").unwrap();
        let (watcher, event) = next(watcher);
        assert_eq!(event.events.len(), 1, "{flag}");
        let watcher = wait_for(async move {
            watcher.send(&watch_request()).await;
            watcher
        });
        assert!(next(watcher).1.cancel_reason.ends_with(INVALID), "{flag}");
    }
}

fn watch_request() -> pb::WatchRequest {
    let create = pb::WatchCreateRequest {
        key: "a".into(),
        start_revision: 1,
        ..Default::default()
    };
    let request_union = Some(pb::watch_request::RequestUnion::CreateRequest(create));
    pb::WatchRequest { request_union }
}

/// The first response with events, or the stream's error.
async fn first_events(rpc: Rpc) -> Result<(), Status> {
    let mut call = rpc.bidi(WATCH, &watch_request()).await?;
    while call
        .next::<pb::WatchResponse>(2 * LIMIT)
        .await?
        .unwrap()
        .events
        .is_empty()
    {}
    Ok(())
}

#[test]
fn a_member_that_is_cut_off_serves_no_data_for_a_token() {
    requires!(Procfs);
    let mut cluster = members(3).with_links().start();
    let leader = cluster.wait_leader();
    let late = (leader + 1) % 3;
    let root = set_up(&cluster[leader].rpc());
    let alice = log_in(&cluster[late].rpc(), "alice", "a").unwrap();
    put(&alice, "a").unwrap();
    cluster.links().isolate(late);
    change_password(&root, "alice", "new").unwrap();
    let early = alice.clone();
    let early = std::thread::spawn(move || wait_for(first_events(early)));
    wait::until("the loss of the leader", LIMIT, || {
        let status: pb::StatusResponse = query(&alice, "/etcdserverpb.Maintenance/Status", ()).unwrap();
        (status.leader == 0).then_some(())
    });
    let read = pb::RangeRequest {
        key: "a".into(),
        serializable: true,
        ..Default::default()
    };
    let both = wait_for(async move { tokio::join!(alice.unary::<()>(RANGE, &read), first_events(alice.clone())) });
    assert_eq!([both.0, both.1].map(refusal), ["there is no connection available"; 2]);
    assert_eq!(early.join().unwrap().unwrap_err().code(), Code::Unavailable);
}

/// Takes the steps of the controller on data whose password for alice was revoked since.
#[test]
fn declared_users_are_refused_until_the_controller_has_checked_them() {
    let mut test = start();
    let root = set_up(&test.node.rpc());
    for role in [role_of("alice"), role_of_check("earlier")] {
        add_role(&root, &role).unwrap();
    }
    grant_role(&root, "alice", &role_of("alice")).unwrap();
    let leaked = token(&root, "alice", "a").unwrap();
    test.node.config.env.push((AWAITED_CHECK.to_owned(), "now".to_owned()));
    test.node.terminate();
    test.node.restart();

    let rpc = test.node.rpc();
    let alice = rpc.with_token(&leaked);
    let logins = [("alice", "a"), ("alice", "new"), ("later", "new")]
        .map(|(user, password)| token(&rpc, user, password).map(drop));
    let calls = [
        get(&alice, "a").map(drop),
        put(&alice, "a").map(drop),
        wait_for(first_events(alice.clone())),
    ];
    for refused in logins.into_iter().chain(calls).map(Result::unwrap_err) {
        assert!(
            refused.code() == Code::Unavailable && refused.message().contains("controller"),
            "{refused:?}"
        );
    }
    let root = log_in(&rpc, "root", "secret").unwrap();
    assert_eq!(refusal(token(&root, "alice", "new")), FAILED);
    change_password(&root, "alice", "new").unwrap();
    add_role(&root, &role_of_check("now")).unwrap();
    assert_eq!(refusal(get(&alice, "a")), INVALID);
    put(&log_in(&rpc, "alice", "new").unwrap(), "a").unwrap();
    test.node.terminate();
    test.node.restart();
    put(&log_in(&test.node.rpc(), "alice", "new").unwrap(), "a").unwrap();
}
