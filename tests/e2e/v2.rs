//! The v2 API over faults, and members of two versions in one cluster. `tests/compat/v2` compares its responses with
//! etcd's.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use quorate_kit::http::{Response, request};
use quorate_kit::wait::until;
use quorate_kit::{Binary, Cluster, Config, Load, Node};

use crate::concurrency;
use crate::support::{binary, play_feature_level};

const WAIT_TIMEOUT: Duration = Duration::from_secs(30);
/// The path of a binary of the first release. `tests/run --long` builds one.
const FIRST_RELEASE: &str = "QUORATE_FIRST_RELEASE";
const REFUSED_BY_PEERS: &str = "runs an older version";
const UNKNOWN_ENTRY: &str = "log entry payload is of kind 3, which this version does not know";

fn query(node: &Node, method: &str, target: &str) -> Response {
    let target = format!("/v2/keys{target}");
    request(node.address(), method, &target, &[], b"").unwrap()
}

fn members(size: usize) -> quorate_kit::cluster::Options {
    Cluster::of(&binary()).members(size).heartbeat_ms(50).election_ms(500)
}

/// Gives a member the binary of the first release, or the present one that plays it, or the present one.
fn set_release(node: &mut Node, is_old: bool) {
    match std::env::var(FIRST_RELEASE) {
        Ok(first) if is_old => node.config.binary = Binary::at(first),
        _ => play_feature_level(&mut node.config, is_old.then_some(1)),
    }
}

fn replace(cluster: &mut Cluster, member: usize, is_old: bool) {
    cluster[member].terminate();
    relaunch(&mut cluster[member], is_old);
}

fn relaunch(node: &mut Node, is_old: bool) {
    if is_old {
        // The step of docs/operate/upgrading.md for a downgrade to the first release.
        std::fs::remove_dir(node.config.data_dir().join("member/snap/db")).unwrap();
    }
    set_release(node, is_old);
    node.relaunch();
}

fn is_not_capable(response: &Response) -> bool {
    response.status == 500 && response.text().contains(r#""cause":"etcdserver: not capable""#)
}

/// The members are replaced one by one under load, and one goes back in between. Until all are new, none writes
/// anything that an old one can't apply.
#[test]
fn the_v2_api_begins_when_the_last_member_is_new() {
    let _permit = concurrency::shared();
    let mut cluster = members(3).prepare();
    for member in 0..3 {
        set_release(&mut cluster[member], true);
        cluster[member].relaunch();
    }
    (0..3).for_each(|member| cluster[member].wait_ready());
    // As docs/operate/upgrading.md requires, the leader is the last to leave the real first release.
    let is_real = std::env::var_os(FIRST_RELEASE).is_some();
    let last = if is_real { cluster.wait_leader() } else { 2 };
    let [first, second] = [(last + 1) % 3, (last + 2) % 3];
    let load = Load::on(&cluster).clients(4).keys(4).retrying().start();
    load.wait_acknowledged(50);
    assert_eq!(
        query(&cluster[first], "PUT", "/a?value=1").status,
        404,
        "the first release has no v2 API"
    );
    for (member, is_old) in [(first, false), (second, false), (second, true), (second, false)] {
        replace(&mut cluster, member, is_old);
        cluster[member].wait_ready();
        load.wait_acknowledged(50);
        for method in ["PUT", "GET"] {
            let response = query(&cluster[first], method, "/a?value=1");
            assert!(is_not_capable(&response), "{response:?}");
        }
    }
    replace(&mut cluster, last, false);
    cluster[last].wait_ready();
    until("all members to have reported their level", WAIT_TIMEOUT, || {
        let response = query(&cluster[first], "GET", "/");
        assert!(response.status == 200 || is_not_capable(&response), "{response:?}");
        (response.status == 200).then_some(())
    });

    // The first write raises the level. From then on the others refuse an old member, and it says why.
    cluster[second].terminate();
    load.wait_acknowledged(50);
    assert_eq!(query(&cluster[first], "PUT", "/a?value=1").status, 201);
    relaunch(&mut cluster[second], true);
    until("the old member to say that it is too old", WAIT_TIMEOUT, || {
        cluster[second].log().contains(REFUSED_BY_PEERS).then_some(())
    });
    replace(&mut cluster, second, false);
    cluster[second].wait_ready();
    assert_eq!(query(&cluster[second], "GET", "/a?quorum=true").status, 200);

    // Now the member has the v2 write in its own log. At its start, the first release bisects the log for the changes
    // of term. If that hits the write, it exits before any peer can refuse it.
    replace(&mut cluster, second, true);
    until("the old member to say why it does not serve", WAIT_TIMEOUT, || {
        let log = cluster[second].log();
        (log.contains(REFUSED_BY_PEERS) || is_real && log.contains(UNKNOWN_ENTRY)).then_some(())
    });
    assert_eq!(query(&cluster[first], "PUT", "/b?value=2").status, 201);
    load.wait_acknowledged(50);
    replace(&mut cluster, second, false);
    cluster[second].wait_ready();
    for member in 0..3 {
        let response = query(&cluster[member], "GET", "/b?quorum=true");
        assert!(response.text().contains(r#""value":"2""#), "{response:?}");
    }
    load.finish().check();
    cluster.wait_equal();
}

/// Indexes, history and TTLs continue after a kill, and after a change of the leader.
#[test]
fn keys_outlive_their_leader() {
    let _permit = concurrency::shared();
    let mut cluster = members(3).start();
    let leader = cluster.wait_leader();
    until("the members to have reported their level", WAIT_TIMEOUT, || {
        (query(&cluster[leader], "PUT", "/long?value=1&ttl=500").status == 201).then_some(())
    });
    let begun = Instant::now();
    assert_eq!(query(&cluster[leader], "PUT", "/short?value=1&ttl=4").status, 201);
    let index = |response: &Response| response.header("x-etcd-index").unwrap().parse::<u64>().unwrap();
    let before = index(&query(&cluster[leader], "GET", "/short"));
    cluster[leader].kill();
    let next = cluster.wait_leader();
    let written = query(&cluster[next], "PUT", "/after?value=1");
    assert_eq!((written.status, index(&written)), (201, before + 1));
    let past = query(&cluster[next], "GET", &format!("/short?wait=true&waitIndex={before}"));
    assert!(past.text().contains(r#""action":"set""#), "{past:?}");
    let ended = query(
        &cluster[next],
        "GET",
        &format!("/short?wait=true&waitIndex={}", before + 1),
    );
    assert!(ended.text().contains(r#""action":"expire""#), "{ended:?}");
    assert!(begun.elapsed() >= Duration::from_secs(4), "after {:?}", begun.elapsed());
    cluster[leader].restart();
    for member in 0..3 {
        assert_eq!(query(&cluster[member], "GET", "/short?quorum=true").status, 404);
        let long = query(&cluster[member], "GET", "/long?quorum=true").text();
        let ttl = long
            .split(r#""ttl":"#)
            .nth(1)
            .and_then(|rest| rest.split(',').next())
            .unwrap();
        assert!((400..=500).contains(&ttl.parse::<u32>().unwrap()), "{long}");
    }
}

/// Clients that wait continue at another member when theirs is killed. Each gets every event once.
#[test]
fn waiting_clients_miss_nothing_when_members_die() {
    const EVENTS: u64 = 300;
    let _permit = concurrency::shared();
    let mut cluster = members(3).start();
    let leader = cluster.wait_leader();
    until("the members to have reported their level", WAIT_TIMEOUT, || {
        (query(&cluster[leader], "PUT", "/first?value=1").status == 201).then_some(())
    });
    let addresses: Vec<_> = (0..3).map(|member| cluster[member].address()).collect();
    let first = query(&cluster[leader], "GET", "/first");
    let first: u64 = first.header("x-etcd-index").unwrap().parse().unwrap();
    let last = first + EVENTS;
    let deadline = Instant::now() + 2 * WAIT_TIMEOUT;
    let send = |turn: u64, method: &str, target: &str| {
        assert!(Instant::now() < deadline, "{method} {target} gets no response");
        let address = addresses[turn as usize % 3];
        let response = request(address, method, target, &[], b"").ok();
        let response = response.filter(|response| response.status < 300);
        if response.is_none() {
            std::thread::sleep(Duration::from_millis(20));
        }
        response
    };
    let wait = |mut turn: u64| {
        for index in first + 1..=last {
            let target = format!("/v2/keys/?wait=true&recursive=true&waitIndex={index}");
            let event = loop {
                let response = send(turn, "GET", &target).map(|response| response.text());
                // The member may end while the client waits. Then the response is empty.
                match response.and_then(|text| serde_json::from_str::<serde_json::Value>(&text).ok()) {
                    Some(event) => break event,
                    None => turn += 1,
                }
            };
            assert_eq!(event["node"]["modifiedIndex"], index, "{event}");
        }
    };
    std::thread::scope(|scope| {
        for client in 0..6 {
            scope.spawn(move || wait(client));
        }
        scope.spawn(|| {
            let index_now = |response: Response| response.header("x-etcd-index").unwrap().parse::<u64>().unwrap();
            let mut turn = 0;
            // A write whose response is lost may have been executed, so the index tells when there are enough.
            while send(turn, "PUT", "/v2/keys/seen/key?value=1").map_or(0, index_now) < last {
                turn += 1;
                std::thread::sleep(Duration::from_millis(5));
            }
        });
        for _ in 0..2 {
            std::thread::sleep(Duration::from_millis(700));
            let leader = cluster.wait_leader();
            cluster[leader].kill();
            cluster.wait_leader_without(&[leader]);
            cluster[leader].restart();
        }
    });
}

fn begin_wait(address: SocketAddr, query: &str) -> TcpStream {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    write!(
        stream,
        "GET /v2/keys/seen?wait=true{query} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"
    )
    .unwrap();
    stream
}

/// Many clients wait for one key, and one of them does not read. Each of the others gets its event. A large response is
/// complete although it is sent in parts.
#[test]
fn many_clients_wait_and_read() {
    let waiting = crate::support::raise_file_limit().min(20_000) / 2;
    let _permit = concurrency::shared();
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(Config::new(binary(), dir.path()));
    let address = node.address();
    let stuck = begin_wait(address, "&stream=true&recursive=true");
    let clients: Vec<_> = (0..waiting).map(|_| begin_wait(address, "")).collect();
    until("all clients to wait", WAIT_TIMEOUT, || {
        let stats = quorate_kit::http::get(address, "/v2/stats/store").unwrap().text();
        let all = format!(r#""watchers":{}}}"#, waiting + 1);
        stats.contains(&all).then_some(())
    });
    let value = "v".repeat(2000);
    std::thread::scope(|scope| {
        for part in 0..4 {
            let node = &node;
            let value = &value;
            scope.spawn(move || {
                for key in 0..100 {
                    let response = query(node, "PUT", &format!("/seen/{part}/{key}?value={value}"));
                    assert_eq!(response.status, 201);
                }
            });
        }
    });
    assert_eq!(query(&node, "DELETE", "/seen?recursive=true&dir=true").status, 200);
    for mut client in clients {
        let mut response = String::new();
        client.read_to_string(&mut response).unwrap();
        assert!(
            response.contains(r#"{"action":"delete","node":{"key":"/seen","dir":true"#),
            "{response}"
        );
    }
    drop(stuck);
    for key in 0..400 {
        assert_eq!(query(&node, "PUT", &format!("/all/{key:03}?value={value}")).status, 201);
    }
    let all = query(&node, "GET", "?recursive=true").text();
    let parsed: serde_json::Value = serde_json::from_str(&all).unwrap();
    let nodes = parsed["node"]["nodes"][0]["nodes"].as_array().unwrap();
    assert_eq!(nodes.len(), 400);
    assert!(
        nodes
            .iter()
            .enumerate()
            .all(|(at, node)| node["key"] == format!("/all/{at:03}") && node["value"] == value)
    );
}
