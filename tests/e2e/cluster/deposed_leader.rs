//! A leader that is cut off believes for a while that it still leads. It must confirm nothing in that time.

use std::thread::sleep;

use quorate_kit::background::{handle, wait_for};
use quorate_kit::{Cluster, requires, wait};
use quorate_types::proto::etcdserverpb::compare::CompareResult;
use quorate_types::proto::etcdserverpb::{
    Compare, LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse, TxnRequest,
    TxnResponse,
};
use tokio::time::timeout;

use super::{members, millis, others, query};
use crate::support;

const KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";

fn grant(cluster: &Cluster, at: usize) -> i64 {
    let request = LeaseGrantRequest { ttl: 600, id: 0 };
    let granted: LeaseGrantResponse = query(&cluster[at].rpc(), "/etcdserverpb.Lease/LeaseGrant", &request).unwrap();
    granted.id
}

/// The followers acknowledge a write before they elect another leader. The acknowledgements reach the old leader after
/// a get, one after the other.
#[test]
fn late_acknowledgements_confirm_no_read() {
    requires!(Procfs);
    let mut cluster = members(3).election_ms(1000).with_links().start();
    for attempt in 0..3 {
        let old = cluster.wait_leader();
        let followers = others(&cluster, old);
        let rpc = cluster[old].rpc();
        let put = |cluster: &Cluster, at: usize, value: &'static str| {
            let rpc = cluster[at].rpc();
            wait_for(async move { support::put_at(&rpc, "key", value).await });
        };
        put(&cluster, old, "old");
        cluster.links().deafen(old);
        let writer = rpc.clone();
        let in_flight = handle().spawn(async move { support::put(&writer, "other", "x").await });
        sleep(millis(80));
        cluster.links().mute(old);
        let new = wait::until("another leader", millis(30_000), || {
            let leads = |member: &usize| {
                let status = cluster.status(*member);
                status.is_some_and(|status| status.header.is_some_and(|header| header.member_id == status.leader))
            };
            followers.iter().copied().find(leads)
        });
        put(&cluster, new, "new");

        let get = handle().spawn(async move { support::get(&rpc, "key").await });
        for follower in followers {
            sleep(millis(40));
            cluster.links().pass_responses(follower, old);
        }
        sleep(millis(200));
        cluster.links().heal_all();
        match wait_for(async move { get.await.unwrap() }) {
            Ok(found) => assert_eq!(found.kvs[0].value, "new", "attempt {attempt}"),
            // After a long election, the old leader has found that it is cut off.
            Err(refusal) => assert_eq!(refusal.message(), "there is no connection available"),
        }
        let _ = wait_for(in_flight);
    }
}

#[test]
fn a_leader_that_was_just_cut_off_renews_no_lease() {
    requires!(Procfs);
    let mut cluster = members(3).election_ms(2000).with_links().start();
    let leader = cluster.wait_leader();
    let id = grant(&cluster, leader);
    let rpc = cluster[leader].rpc();
    cluster.links().isolate(leader);
    let renewal = async move {
        let mut stream = rpc.bidi(KEEP_ALIVE, &LeaseKeepAliveRequest { id }).await?;
        stream.next::<LeaseKeepAliveResponse>(millis(60_000)).await
    };
    let response = wait_for(async move { timeout(millis(1000), renewal).await });
    assert!(!matches!(response, Ok(Ok(Some(_)))), "{response:?}");
}

/// Otherwise a client with many leases would lose them on a slow link.
#[test]
fn keepalives_that_wait_on_one_stream_share_a_confirmation() {
    const KEEPALIVES: u64 = 1000;
    requires!(Procfs);
    let mut cluster = members(3).heartbeat_ms(500).election_ms(2500).with_links().start();
    let leader = cluster.wait_leader();
    let request = LeaseKeepAliveRequest {
        id: grant(&cluster, leader),
    };
    cluster.links().delay_all(millis(20), millis(0));
    let sent_by_leader = |cluster: &Cluster| -> u64 {
        let followers = others(cluster, leader).into_iter();
        followers.map(|to| cluster.links().carried_bytes(leader, to)).sum()
    };
    let before = sent_by_leader(&cluster);
    let rpc = cluster[leader].rpc();
    wait_for(async move {
        let mut stream = rpc.bidi(KEEP_ALIVE, &request).await.unwrap();
        for _ in 1..KEEPALIVES {
            assert!(stream.send(&request).await);
        }
        for _ in 0..KEEPALIVES {
            let renewed: LeaseKeepAliveResponse = stream.next(millis(30_000)).await.unwrap().unwrap();
            assert_eq!(renewed.ttl, 600);
        }
    });
    // One query takes more than 20 bytes with its framing.
    let bytes = sent_by_leader(&cluster) - before;
    assert!(bytes < 15 * KEEPALIVES, "{bytes} bytes for {KEEPALIVES} keepalives");
}

#[test]
fn a_transaction_that_only_compares_is_not_stale() {
    let mut cluster = members(3).with_links().start();
    let old = cluster.wait_leader();
    let put = |cluster: &Cluster, at: usize| {
        let rpc = cluster[at].rpc();
        wait_for(async move { support::put_at(&rpc, "owner", format!("m{at}")).await })
    };
    let revision = put(&cluster, old);
    cluster.links().isolate(old);
    let new = cluster.wait_leader_without(&[old]);
    put(&cluster, new);
    let request = TxnRequest {
        compare: vec![Compare::modified("owner", CompareResult::Equal, revision)],
        ..TxnRequest::default()
    };
    let compare = |at: usize| query::<TxnResponse>(&cluster[at].rpc(), support::TXN, &request);
    assert!(!compare(new).unwrap().succeeded);
    compare(old).unwrap_err();
}
