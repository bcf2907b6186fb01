//! Delivery to a peer whose port is blocked or crowded, and delivery of large packets and the longest requests.

use std::net::{IpAddr, SocketAddr, TcpStream};

use futures_util::future::join_all;
use quorate_kit::background::wait_for;
use quorate_kit::cluster::LIMIT;
use quorate_kit::{Cluster, Rpc, http, requires, wait};

use super::{members, millis, move_to, others};
use crate::mounts::Freezable;
use crate::support::{binary, get};

/// A follower whose peer port is blocked can still open connections to the other members. On these connections
/// they send it entries and vote requests.
#[test]
fn a_follower_with_a_blocked_port_follows() {
    requires!(Procfs);
    let mut cluster = members(3).with_links().start();
    let leader = cluster.wait_leader();
    let rest = others(&cluster, leader);
    let shut = rest[0];
    let third = rest[1];
    cluster.links().shut(shut);
    let put = |cluster: &Cluster, through: usize, value: &'static str| {
        let client = cluster.client_of(&[through]).within(LIMIT);
        wait_for(async move { client.put("key", value).await.unwrap() });
    };
    // The leader first has to notice that its own connection carries nothing.
    let on_its_own = "can't dial a peer; sending requests on a connection that it opened";
    wait::until("the leader to use the follower's connection", LIMIT, || {
        cluster[leader].log().contains(on_its_own).then_some(())
    });
    put(&cluster, leader, "first");
    let client = cluster.client_of(&[shut]).within(LIMIT);
    let found = wait_for(async move { client.get("key").await.unwrap() });
    assert_eq!(found.kvs[0].value, "first");
    put(&cluster, shut, "second");
    // Each of the two remaining members needs the other's vote.
    cluster[leader].kill();
    cluster.wait_leader_without(&[leader]);
    put(&cluster, third, "third");
    put(&cluster, shut, "fourth");
    cluster.links().heal_all();
    cluster[leader].restart();
    cluster.wait_equal();
}

#[test]
fn clients_take_no_slot_of_a_peer() {
    requires!(program("prlimit"));
    let mut cluster = members(2).prepare();
    cluster[0].config.wrapper = ["prlimit", "--nofile=250"].map(Into::into).into();
    cluster.start_all();
    let url = cluster[0].config.client_url();
    let read = |rpc: Rpc| async move { tokio::time::timeout(millis(500), get(&rpc, "key")).await.is_ok() };
    let crowd =
        Vec::from_iter((0..120).map(|number| Rpc::from_address(&url, IpAddr::from([127, 0, 1, 1 + number % 10]))));
    assert!(
        wait_for(join_all(crowd.iter().cloned().map(read))).contains(&false),
        "no client waits"
    );
    // Others have taken the peer port for a client port.
    let peer_port = SocketAddr::from(([127, 0, 0, 1], cluster[0].config.peer_port));
    let _strays = Vec::from_iter((0..100).map(|_| TcpStream::connect(peer_port).unwrap()));
    cluster[1].kill();
    cluster[1].restart();
    // A member that can't be dialled would serve too, on the connections that it has opened.
    assert!(!cluster[1].log().contains("can't dial a peer"));
}

#[test]
fn a_link_that_loses_large_packets_is_reopened_with_smaller_ones() {
    requires!(Procfs);
    let mut cluster = members(2).with_links().start();
    let leader = cluster.wait_leader();
    let follower = others(&cluster, leader)[0];
    // The first size is enough for the entries, and only the second one for the forwarded writes.
    for (from, to, bytes) in [(leader, follower, 1300), (follower, leader, 600)] {
        cluster
            .links()
            .set(from, to, |fault| fault.segment_bytes_max = Some(bytes));
    }
    let client = cluster.client_of(&[follower]).within(LIMIT);
    wait_for(async move { client.put("large", vec![b'x'; 5000]).await.unwrap() });
    assert!(cluster[follower].log().contains(r#""segment_bytes_max":536"#));
    cluster.wait_equal();
}

/// The election timeout for the longest request, which also sets the request timeout. On a busy machine, the members need
/// several seconds to copy and sync 68 MiB.
const ELECTION_MS: u32 = 5000;

/// Members can forward and replicate the longest request that a client may send, and later requests still get through.
#[test]
#[ignore = "needs an idle machine"]
fn the_longest_request_gets_to_all_members() {
    let bytes = 68 << 20;
    let mut cluster = Cluster::of(&binary())
        .members(3)
        .election_ms(ELECTION_MS)
        .in_memory()
        .flag(&format!("--max-request-bytes={}", 2 * bytes))
        .start();
    let leader = cluster.wait_leader();
    let through = others(&cluster, leader)[0];
    let client = cluster.client_of(&[through]).within(LIMIT);
    wait_for(async move {
        client.put("long", vec![b'x'; bytes]).await.unwrap();
        client.put("short", "value").await.unwrap();
    });
    cluster.wait_equal();
}

/// A member whose disk hangs reads no further requests while the longest request waits for a sync. The leader must not
/// take it for dead: it would send that request again.
#[test]
#[ignore = "needs an idle machine"]
fn a_member_that_writes_for_long_keeps_its_connection() {
    requires!(Mounts);
    let dir = tempfile::tempdir().unwrap();
    let at = dir.path().join("disk");
    std::fs::create_dir(&at).unwrap();
    let disk = Freezable::mount(&dir.path().join("image"), &at, 1000);
    let bytes = 68 << 20;
    let mut cluster = Cluster::of(&binary())
        .members(3)
        .election_ms(ELECTION_MS)
        .in_memory()
        .flag(&format!("--max-request-bytes={}", 2 * bytes))
        .flag_of(2, &format!("--data-dir={}", at.join("data").display()))
        .start();
    if cluster.wait_leader() == 2 {
        move_to(&mut cluster, 2, 0);
    }
    let leader = cluster.wait_leader();
    let family = format!(
        "etcd_network_peer_sent_failures_total{{To=\"{:x}\"}}",
        cluster.member_id(2)
    );
    let failures = |cluster: &Cluster| {
        let page = http::get(cluster[leader].address(), "/metrics").unwrap().text();
        page.lines().find(|line| line.starts_with(&family)).map(str::to_owned)
    };
    let before = failures(&cluster);
    disk.freeze();
    let client = cluster.client_of(&[leader]).within(LIMIT);
    let put = wait_for(async move { client.put("long", vec![b'x'; bytes]).await });
    // The leader waits for two election timeouts before it closes a connection.
    std::thread::sleep(3 * millis(ELECTION_MS.into()));
    disk.thaw();
    // Not earlier, because a failed test could not end a member whose disk is frozen.
    put.unwrap();
    cluster.wait_equal();
    assert_eq!(failures(&cluster), before);
    // End the members before their disk is unmounted.
    drop(cluster);
}
