//! The client of `src/client`, with members that stop, leases, logins and renewed certificates.

use std::time::Duration;

use quorate_client::{Client, ClientTlsOptions, Config, Credentials};
use quorate_kit::wait::until_async;
use quorate_kit::{Binary, Cluster, Node, background, requires};
use quorate_types::proto::etcdserverpb::{
    LeaseGrantRequest, LeaseRevokeRequest, PutRequest, RangeRequest, WatchCreateRequest,
};
use tokio::time::timeout;

use crate::support::{binary, config, start};

const LIMIT: Duration = Duration::from_secs(60);

fn trio() -> Cluster {
    let options = Cluster::of(&binary()).members(3);
    options.heartbeat_ms(50).election_ms(500).start()
}

fn client_of(cluster: &Cluster) -> Client {
    let _runtime = background::handle().enter();
    Client::new(Config::new(cluster.endpoints().split(','))).unwrap()
}

fn put(key: &str, value: impl Into<Vec<u8>>) -> PutRequest {
    PutRequest {
        key: key.to_owned().into(),
        value: value.into().into(),
        ..PutRequest::default()
    }
}

/// Lists of endpoints often name all members, also one that has not been promoted yet.
#[test]
fn a_request_that_a_learner_refuses_goes_to_another_endpoint() {
    let mut cluster = Cluster::of(&binary()).members(1).start();
    let learner = cluster.add_learner();
    cluster[learner].relaunch();
    let learner_url = cluster[learner].config.client_url();
    let voter_url = cluster[0].config.client_url();
    background::handle().block_on(async {
        let alone = Client::new(Config::new([learner_url.as_str()])).unwrap();
        until_async("the learner to refuse a put", LIMIT, || async {
            let status = alone.send(put("k", "v")).await.unwrap_err();
            (status.message() == "etcdserver: rpc not supported for learner").then_some(())
        })
        .await;
        let both = Client::new(Config::new([learner_url.as_str(), voter_url.as_str()])).unwrap();
        for _ in 0..20 {
            both.send(put("k", "v")).await.unwrap();
        }
        let found = both.send(RangeRequest::single("k")).await.unwrap();
        assert_eq!(found.kvs[0].version, 20);
        let id = both.send(LeaseGrantRequest { ttl: 60, id: 0 }).await.unwrap().id;
        for _ in 0..4 {
            assert_eq!(both.keep_alive(id).next().await.unwrap().unwrap().ttl, 60);
            let request = WatchCreateRequest {
                key: "k".into(),
                ..Default::default()
            };
            both.watch(request).await.unwrap();
        }
    });
}

/// One writer puts numbers, while each member is killed once. The watch returns each number that was stored, in order.
#[test]
fn a_watch_has_no_gap_when_members_are_killed() {
    let mut cluster = trio();
    let client = client_of(&cluster);
    let create = WatchCreateRequest {
        key: "w".into(),
        ..WatchCreateRequest::default()
    };
    let mut watch = background::handle().block_on(client.watch(create)).unwrap();
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let writer = background::handle().spawn(async move {
        let mut acknowledged = Vec::new();
        let mut number = 0u32;
        while stopped.is_empty() {
            number += 1;
            if client.send(put("w", number.to_string())).await.is_ok() {
                acknowledged.push(number);
            }
        }
        (client, acknowledged)
    });
    for member in 0..3 {
        cluster[member].kill();
        cluster.wait_leader_without(&[member]);
        cluster[member].restart();
    }
    stop.send(()).unwrap();
    background::handle().block_on(async {
        let (client, acknowledged) = writer.await.unwrap();
        assert!(acknowledged.len() > 10, "{acknowledged:?}");
        client.send(put("w", "end")).await.unwrap();
        let mut seen = Vec::new();
        loop {
            let response = timeout(LIMIT, watch.next()).await.unwrap().unwrap().unwrap();
            let values = response.events.into_iter().map(|event| event.kv.unwrap().value);
            seen.extend(values.map(|value| String::from_utf8(value.to_vec()).unwrap()));
            if seen.last().is_some_and(|last| last == "end") {
                break;
            }
        }
        seen.pop();
        let seen: Vec<u32> = seen.iter().map(|value| value.parse().unwrap()).collect();
        assert!(
            seen.is_sorted_by(|one, next| one < next),
            "an event came twice or late: {seen:?}"
        );
        // A put without a response may have been applied, too.
        let missing: Vec<_> = acknowledged
            .iter()
            .filter(|number| seen.binary_search(number).is_err())
            .collect();
        assert!(missing.is_empty(), "{missing:?}");
    });
}

#[test]
fn a_lease_is_kept_while_members_are_killed_and_ends_when_it_is_dropped() {
    let mut cluster = trio();
    let client = client_of(&cluster);
    // Longer than three elections in a row.
    const TTL: i64 = 9;
    let lease = LeaseGrantRequest { id: 7, ttl: TTL };
    let exists = async |client: &Client| {
        let get = RangeRequest {
            key: "leased".into(),
            ..RangeRequest::default()
        };
        client.send(get).await.unwrap().count == 1
    };
    let handle = background::handle();
    let mut kept = handle.block_on(async {
        client.send(lease).await.unwrap();
        let leased = PutRequest {
            lease: 7,
            ..put("leased", "1")
        };
        client.send(leased).await.unwrap();
        let mut kept = client.keep_alive(7);
        assert_eq!(timeout(LIMIT, kept.next()).await.unwrap().unwrap().unwrap().ttl, TTL);
        kept
    });
    for member in 0..3 {
        cluster[member].kill();
        cluster.wait_leader_without(&[member]);
        cluster[member].restart();
    }
    handle.block_on(async {
        tokio::time::sleep(Duration::from_secs(TTL as u64 + 1)).await;
        assert!(exists(&client).await, "the lease has ended");
        while let Ok(Some(response)) = timeout(Duration::ZERO, kept.next()).await {
            assert_eq!(response.unwrap().ttl, TTL);
        }
        drop(kept);
        until_async("the lease ends", LIMIT, async || (!exists(&client).await).then_some(())).await;
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lease_that_was_revoked_is_reported_to_its_holder() {
    let own = start();
    let client = Client::new(Config::new([own.node.config.client_url()])).unwrap();
    client.send(LeaseGrantRequest { id: 7, ttl: 3 }).await.unwrap();
    let mut kept = client.keep_alive(7);
    assert_eq!(kept.next().await.unwrap().unwrap().id, 7);
    client.send(LeaseRevokeRequest { id: 7 }).await.unwrap();
    let end = loop {
        if let Err(status) = timeout(LIMIT, kept.next()).await.unwrap().unwrap() {
            break status;
        }
    };
    assert_eq!(end.message(), "etcdserver: requested lease not found");
    assert!(kept.next().await.is_none());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_from_a_compacted_revision_says_so() {
    let own = start();
    let client = Client::new(Config::new([own.node.config.client_url()])).unwrap();
    for value in ["1", "2", "3"] {
        client.send(put("k", value)).await.unwrap();
    }
    let compact = quorate_types::proto::etcdserverpb::CompactionRequest {
        revision: 3,
        ..Default::default()
    };
    client.send(compact).await.unwrap();
    let from = |start_revision| WatchCreateRequest {
        key: "k".into(),
        start_revision,
        ..WatchCreateRequest::default()
    };
    let text = "etcdserver: mvcc: required revision has been compacted";
    // The server creates the watch and cancels it afterwards.
    let told = match client.watch(from(2)).await {
        Ok(mut watch) => timeout(LIMIT, watch.next()).await.unwrap().unwrap().unwrap_err(),
        Err(status) => status,
    };
    assert_eq!(told.message(), text);
    let mut watch = client.watch(from(4)).await.unwrap();
    let seen = timeout(LIMIT, watch.next()).await.unwrap().unwrap().unwrap();
    assert_eq!(seen.events.len(), 1);
}

/// The server is etcd, whose tokens expire after two seconds without use.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_expired_login_is_renewed() {
    requires!(Etcd34, Etcd37);
    let (mut config, _dir) = config();
    config.binary = Binary::oracle();
    let node = Node::start(config.flag("--auth-token-ttl=2"));
    let etcdctl = node.etcdctl();
    etcdctl.ok(&["user", "add", "root:a secret"]);
    etcdctl.ok(&["user", "grant-role", "root", "root"]);
    let with = |password: &str| {
        let credentials = Credentials::Password {
            user: "root".to_owned(),
            password: password.to_owned(),
        };
        let config = Config {
            credentials,
            ..Config::new([node.config.client_url()])
        };
        Client::new(config).unwrap()
    };
    let client = with("a secret");
    client.send(put("k", "without authentication")).await.unwrap();
    etcdctl.ok(&["auth", "enable"]);
    client.send(put("k", "with it")).await.unwrap();
    tokio::time::sleep(Duration::from_secs(5)).await;
    client.send(put("k", "after the token's end")).await.unwrap();
    tokio::time::sleep(Duration::from_secs(5)).await;
    let create = WatchCreateRequest {
        key: "k".into(),
        ..WatchCreateRequest::default()
    };
    let mut watch = client.watch(create).await.unwrap();
    client.send(put("k", "watched")).await.unwrap();
    let seen = timeout(LIMIT, watch.next()).await.unwrap().unwrap().unwrap();
    assert_eq!(seen.events[0].kv.as_ref().unwrap().value, "watched");
    let refused = with("another").send(put("k", "no")).await.unwrap_err();
    assert_eq!(
        refused.message(),
        "etcdserver: authentication failed, invalid user ID or password"
    );
}

#[test]
fn a_certificate_that_was_replaced_is_used_for_the_next_connection() {
    let mut cluster = Cluster::of(&binary()).with_client_tls().start();
    let material = cluster.client_tls().unwrap().clone();
    let own = cluster.dir().join("own");
    std::fs::create_dir(&own).unwrap();
    let cert = own.join("cert.pem");
    let key = own.join("key.pem");
    let present = |pair: &quorate_kit::tls::Pair| {
        std::fs::copy(&pair.cert, &cert).unwrap();
        std::fs::copy(&pair.key, &key).unwrap();
    };
    present(&material.stranger);
    let config = Config {
        tls: Some(ClientTlsOptions {
            identity: Some((cert.clone(), key.clone())),
            trusted_ca_file: Some(material.ca.clone()),
            ..ClientTlsOptions::default()
        }),
        connect_timeout: Duration::from_secs(2),
        ..Config::new(cluster.endpoints().split(','))
    };
    let handle = background::handle();
    let client = {
        let _runtime = handle.enter();
        Client::new(config).unwrap()
    };
    handle.block_on(client.send(put("k", "1"))).unwrap_err();
    present(&material.client);
    let accepted = async || client.send(put("k", "2")).await.ok();
    handle.block_on(until_async("the new certificate is used", LIMIT, accepted));
    cluster[0].assert_alive();
}
