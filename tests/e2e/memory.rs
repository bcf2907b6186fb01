//! Members with a memory limit of 64 MiB survive heavy load, because they let writers wait.
//!
//! The limit is set by a control group, whose processes the kernel kills if they exceed it. Where no control group can
//! be created, the limit is set by `--memory-limit`, and the test compares the memory in use with it.

mod crowds;
mod large_deletions;
mod large_responses;
mod resize;
mod state;
mod stored_values;

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate_kit::tools::{self, require};
use quorate_kit::{Cluster, Config, MemoryGroup, Node, Rpc, requires};
use quorate_types::proto::etcdserverpb::{RangeRequest, RangeResponse};

use crate::support::{self, RANGE, noise, put_at};

const MIB: u64 = 1 << 20;

/// The memory limit of one member, and its control group if there is one.
struct Limited {
    bytes: u64,
    group: Option<MemoryGroup>,
}

impl Limited {
    fn to_mib(mib: u64) -> Self {
        // Without a control group the test still runs, with `--memory-limit`.
        Self {
            bytes: mib * MIB,
            group: require(tools::MemoryLimit(mib * MIB)),
        }
    }

    /// Applies the limit to a member that is not started yet.
    fn hold(&self, config: &mut Config) {
        match &self.group {
            Some(group) => config.wrapper = group.wrapper(),
            None => config.extra.push(format!("--memory-limit={}", self.bytes)),
        }
    }

    fn check(&self, node: &mut Node) {
        if let Some(group) = &self.group {
            assert_eq!(group.kills(), 0, "the kernel killed {}", node.config.name);
        }
        node.assert_alive();
        let held = node.anonymous_bytes();
        println!("{} holds {} MiB", node.config.name, held / MIB);
        assert!(held < self.bytes, "{} holds {} MiB", node.config.name, held / MIB);
    }
}

/// Writes `puts` new keys with values of 1 KiB. Each of 100 clients has one request pending at a time.
async fn write(rpcs: &[Rpc], puts: u64) {
    const CLIENTS: usize = 100;
    let next = Arc::new(AtomicU64::new(0));
    let clients = (0..CLIENTS).map(|client| {
        let rpc = rpcs[client % rpcs.len()].clone();
        let next = next.clone();
        tokio::spawn(async move {
            loop {
                let key = next.fetch_add(1, Ordering::Relaxed);
                if key >= puts {
                    return;
                }
                put_at(&rpc, format!("key/{key:08}"), noise(1024)).await;
            }
        })
    });
    for client in clients.collect::<Vec<_>>() {
        client.await.unwrap();
    }
}

async fn count(rpc: &Rpc) -> i64 {
    let all = RangeRequest {
        count_only: true,
        ..support::prefix("key/")
    };
    rpc.unary::<RangeResponse>(RANGE, &all).await.unwrap().count
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an idle machine"]
async fn a_member_with_64_mib_survives_its_writers_and_long_lists() {
    requires!(Procfs);
    const PUTS: u64 = 20_000;
    let limited = Limited::to_mib(64);
    let mut own = support::start_with(|mut config| {
        limited.hold(&mut config);
        config
    });
    let printed = own.node.log();
    let planned = format!(r#""limit_bytes":{}"#, 64 * MIB);
    assert!(printed.contains(&planned), "the log shows the member's memory limit");
    let rpcs: Vec<Rpc> = (0..10).map(|_| own.node.rpc()).collect();
    write(&rpcs, PUTS).await;
    limited.check(&mut own.node);
    assert_eq!(count(&rpcs[0]).await, PUTS as i64);
    // Four reads of 20 MiB at the same time.
    let lists = rpcs[..4]
        .iter()
        .cloned()
        .map(|rpc| tokio::spawn(async move { rpc.unary::<RangeResponse>(RANGE, &support::prefix("key/")).await }));
    for list in lists.collect::<Vec<_>>() {
        assert_eq!(list.await.unwrap().unwrap().kvs.len(), PUTS as usize);
    }
    limited.check(&mut own.node);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an idle machine"]
async fn members_with_64_mib_survive_their_writers_and_a_fourth_that_joins() {
    requires!(Procfs);
    const PUTS: u64 = 15_000;
    let mut limits: Vec<Limited> = (0..3).map(|_| Limited::to_mib(64)).collect();
    let mut cluster = Cluster::of(&support::binary()).members(3).prepare();
    for (member, limited) in limits.iter().enumerate() {
        limited.hold(&mut cluster[member].config);
    }
    cluster.start_all();
    let rpcs: Vec<Rpc> = (0..9).map(|at| cluster[at % 3].rpc()).collect();
    write(&rpcs, PUTS).await;
    for (member, limited) in limits.iter().enumerate() {
        limited.check(&mut cluster[member]);
    }
    assert_eq!(count(&rpcs[0]).await, PUTS as i64);
    // The fourth member gets all data from the leader, which must not hold it in memory.
    let fourth = cluster.add();
    limits.push(Limited::to_mib(64));
    limits[fourth].hold(&mut cluster[fourth].config);
    cluster[fourth].restart();
    cluster.wait_equal();
    for (member, limited) in limits.iter().enumerate() {
        limited.check(&mut cluster[member]);
        // Each thread has a heap of its own. Consensus needs one, and one for each kind of work that it awaits.
        let threads = cluster[member].threads_named("raft");
        assert!((1..=8).contains(&threads), "member {member} has {threads} threads");
    }
}

/// The response to a rewrite has the old and the new value, and each `<` takes six bytes there.
#[test]
fn a_member_with_64_mib_survives_the_largest_v2_values() {
    requires!(Procfs);
    let limited = Limited::to_mib(64);
    let mut own = support::start_with(|mut config| {
        limited.hold(&mut config);
        config
    });
    let form = [("Content-Type", "application/x-www-form-urlencoded")];
    let values = [
        ("x", 1, 201),
        ("<", 2_700_000, 400),
        ("<", 690_000, 200),
        ("<", 690_000, 200),
        ("x", 2_700_000, 200),
        ("x", 2_700_000, 200),
    ];
    for (character, count, status) in values {
        let body = format!("value={}", character.repeat(count));
        let response = quorate_kit::http::request(own.node.address(), "PUT", "/v2/keys/a", &form, body.as_bytes());
        assert_eq!(response.unwrap().status, status, "{count} of {character}");
    }
    limited.check(&mut own.node);
}

/// The HTTP/2 library takes memory for a call before admission can refuse it.
#[test]
fn a_member_with_64_mib_survives_bursts_of_calls_without_a_message() {
    requires!(Procfs);
    const HEADERS: &[u8] = b"\x83\x86\x04\x14/etcdserverpb.KV/Put\x0f\x10\x10application/grpc";
    let limited = Limited::to_mib(64);
    let mut own = support::start_with(|mut config| {
        limited.hold(&mut config);
        config
    });
    let mut burst = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0".to_vec();
    for stream in (1..10_000_u32).step_by(2) {
        burst.extend([&[0, 0, HEADERS.len() as u8, 1, 4][..], &stream.to_be_bytes(), HEADERS].concat());
    }
    let mut sockets = [(); 12].map(|()| TcpStream::connect(own.node.address()).unwrap());
    // The member may disconnect a client at any point.
    sockets.iter_mut().for_each(|socket| drop(socket.write_all(&burst)));
    std::thread::scope(|scope| {
        for socket in &mut sockets {
            socket.set_read_timeout(Some(Duration::from_secs(2))).unwrap();
            scope.spawn(|| drop(socket.read_to_end(&mut Vec::new())));
        }
    });
    limited.check(&mut own.node);
    assert_eq!(
        quorate_kit::http::get(own.node.address(), "/health").unwrap().status,
        200
    );
}
