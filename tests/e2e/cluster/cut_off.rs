//! A member that can't serve sends its clients to the others.

use std::io::{Read, Write};
use std::net::{IpAddr, TcpStream};

use futures_util::future::join_all;
use quorate_kit::background::wait_for;
use quorate_kit::cluster::LIMIT;
use quorate_kit::{Cluster, Rpc, http, requires, wait};
use quorate_types::proto::etcdserverpb::{PutRequest, PutResponse};

use super::{members, millis, query};
use crate::quoratectl;
use crate::support::{PUT, get};

const CUT_OFF: usize = 2;
const CAUSE: &str = "this member is cut off, and reaches no leader. It has no link to m0, m1";

fn assert_turns_clients_away(cluster: &mut Cluster) {
    let node = &cluster[CUT_OFF];
    wait::until("the member to say why it does not serve", LIMIT, || {
        let report = http::get(node.address(), "/quorate/member").ok()?;
        report.text().contains(CAUSE).then_some(())
    });
    for probe in ["/readyz", "/health"] {
        assert_eq!(http::get(node.address(), probe).unwrap().status, 503, "{probe}");
    }
    let refusal = query::<PutResponse>(&node.rpc(), PUT, &PutRequest::new("lost", "v", 0)).unwrap_err();
    assert_eq!(refusal.message(), "there is no connection available");
    let unlock = quorate_types::proto::v3lockpb::UnlockRequest { key: "lock".into() };
    let refusal = query::<PutResponse>(&node.rpc(), "/v3lockpb.Lock/Unlock", &unlock).unwrap_err();
    assert_eq!(refusal.code(), tonic::Code::Unavailable, "{refusal}");
    for target in ["POST /v3/kv/put", "PUT /v2/keys/lost"] {
        let mut stream = TcpStream::connect(node.address()).unwrap();
        let body = r#"{"key":"bG9zdA=="}"#;
        let length = body.len();
        write!(
            stream,
            "{target} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {length}\r\n\r\n{body}"
        )
        .unwrap();
        let mut response = String::new();
        stream.set_read_timeout(Some(LIMIT)).unwrap();
        stream.read_to_string(&mut response).unwrap();
        let is_broken_off = response.contains("chunked") && !response.ends_with("\r\n0\r\n\r\n");
        assert!(response.starts_with("HTTP/1.1 5") && is_broken_off, "{response}");
    }

    // Go's client spreads its calls over all connections, and repeats a write only after some errors.
    let etcdctl = cluster.etcdctl();
    for _ in 0..6 {
        etcdctl.ok(&["put", "key", "value"]);
        etcdctl.ok(&["get", "key"]);
    }
    assert_eq!(etcdctl.ok(&["get", "lost"]).trim(), "");
    node.etcdctl().ok(&["endpoint", "status"]);
    let printed = quoratectl::fails(&["status", &format!("--endpoints={}", cluster.endpoints())]);
    let printed = Vec::from_iter(printed.split_whitespace()).join(" ");
    assert!(printed.contains(CAUSE) && !printed.contains("api-"), "{printed}");
}

#[test]
fn a_member_that_is_cut_off_holds_no_calls_before_and_after_a_restart() {
    requires!(Procfs, Etcd34);
    let mut cluster = members(3).with_links().flag("--enable-v2").start();
    // After this write, the member knows the names that the others have published.
    cluster[CUT_OFF].etcdctl().ok(&["put", "key", "value"]);
    cluster.links().isolate(CUT_OFF);
    cluster.wait_leader_without(&[CUT_OFF]);
    assert_turns_clients_away(&mut cluster);
    cluster[CUT_OFF].etcdctl().ok(&["get", "key", "--consistency=s"]);

    cluster[CUT_OFF].kill();
    cluster[CUT_OFF].relaunch();
    assert_turns_clients_away(&mut cluster);

    cluster.links().heal_all();
    cluster[CUT_OFF].wait_ready();
    cluster[CUT_OFF].etcdctl().ok(&["put", "key", "healed"]);
}

#[test]
fn a_client_that_is_turned_away_keeps_its_slot_at_a_crowded_member() {
    requires!(Procfs, program("prlimit"));
    let mut cluster = members(3).with_links().prepare();
    cluster[CUT_OFF].config.wrapper = ["prlimit", "--nofile=250"].map(Into::into).into();
    cluster.start_all();
    let client = cluster[CUT_OFF].rpc();
    let put = || query::<PutResponse>(&client, PUT, &PutRequest::new("key", "value", 0));
    put().unwrap();
    let url = cluster[CUT_OFF].config.client_url();
    let read = |rpc: Rpc| async move { tokio::time::timeout(millis(1500), get(&rpc, "key")).await.is_ok() };
    let host = |number: u8| IpAddr::from([127, 0, 1, 1 + number % 10]);
    let crowd = Vec::from_iter((0..120).map(|number| Rpc::from_address(&url, host(number))));
    let served = wait_for(join_all(crowd.iter().cloned().map(read)));
    assert!(served.contains(&false), "no client waits");

    cluster.links().isolate(CUT_OFF);
    wait::until("the client to be turned away", LIMIT, || {
        (put().err()?.message() == "there is no connection available").then_some(())
    });
    cluster.links().heal_all();
    wait::until("a write of the same client", LIMIT, || put().ok());
}
