//! A tenant uses up each resource in each protocol, through three members at once. Its neighbour must not notice.

use std::ops::RangeInclusive;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;

use super::client::{Client, Open, PROTOCOLS, Protocol};
use super::*;

struct Case {
    /// Also the tenant's user, and its prefix.
    name: &'static str,
    prefix_limits: &'static str,
    user_limits: &'static str,
    /// Gets the prefix, and the number of the attempt.
    attempt: fn(&Client, &str, usize) -> Result<Open, String>,
    /// How many attempts succeed before each client has had a refusal.
    admitted: RangeInclusive<usize>,
    /// A part of the error's text in v3, and in v2.
    errors: [&'static str; 2],
}

/// Each tenant begins with one key of this size.
const LARGE: usize = 256 << 10;

const CASES: [Case; 8] = [
    Case {
        name: "bytes",
        prefix_limits: "--bytes=1Mi",
        user_limits: "--rate=0",
        attempt: |client, prefix, nth| done(client.put(&[format!("{prefix}{nth}")], LARGE)),
        admitted: 2..=2,
        errors: [NO_SPACE, "/bytes/ has a quota of 1048576 bytes"],
    },
    Case {
        name: "keys",
        prefix_limits: "--keys=21",
        user_limits: "--rate=0",
        attempt: |client, prefix, nth| done(client.put(&[format!("{prefix}{nth}")], 0)),
        admitted: 20..=20,
        errors: [NO_SPACE, "has a quota of 21 keys"],
    },
    Case {
        name: "leases",
        prefix_limits: "--keys=11",
        user_limits: "--leases=10",
        attempt: |client, prefix, nth| done(client.grant(&format!("{prefix}{nth}"))),
        admitted: 10..=10,
        errors: ["limit of leases", "has a quota of 11 keys"],
    },
    Case {
        name: "watches",
        prefix_limits: "--bytes=1Mi",
        user_limits: "--watchers=5",
        attempt: |client, prefix, nth| client.watch(&format!("{prefix}{nth}")),
        admitted: 15..=15,
        errors: ["limit of watchers"; 2],
    },
    Case {
        name: "reads",
        prefix_limits: "--bytes=1Mi",
        user_limits: "--rate=1",
        attempt: |client, prefix, _| done(client.get(&format!("{prefix}large"))),
        admitted: 3..=6,
        errors: [TOO_MANY; 2],
    },
    Case {
        name: "transactions",
        prefix_limits: "--bytes=1Mi",
        user_limits: "--rate=2",
        attempt: |client, prefix, nth| done(client.put(&keys(prefix, nth, 1), 1)),
        admitted: 0..=3,
        errors: [TOO_MANY; 2],
    },
    Case {
        name: "history",
        prefix_limits: "--bytes=1Mi",
        user_limits: "--rate=0",
        attempt: |client, prefix, _| done(client.put(&[format!("{prefix}large")], LARGE)),
        admitted: 20..=256,
        errors: [NO_SPACE, "the history of the prefix /history/"],
    },
    Case {
        name: "memory",
        prefix_limits: "--bytes=1Gi",
        user_limits: "--rate=0",
        attempt: |client, prefix, nth| done(client.put(&keys(prefix, nth, 1000), 0)),
        admitted: 1..=100,
        errors: [NO_SPACE, "share of the member's memory"],
    },
];

const TOO_MANY: &str = "etcdserver: too many requests";
const NEIGHBOUR: &str = "neighbour";

fn done(result: Result<(), String>) -> Result<Open, String> {
    result.map(|()| Box::new(()) as Open)
}

fn keys(prefix: &str, nth: usize, width: usize) -> Vec<String> {
    (0..128).map(|key| format!("{prefix}{nth}-{key:0width$}")).collect()
}

#[test]
fn no_tenant_stops_another_through_grpc() {
    run_cases(Protocol::Grpc);
}

#[test]
fn no_tenant_stops_another_through_the_gateway() {
    run_cases(Protocol::Gateway);
}

#[test]
fn no_tenant_stops_another_through_v2() {
    run_cases(Protocol::V2);
}

fn run_cases(protocol: Protocol) {
    let mut cluster = Cluster::of(&binary())
        .members(3)
        .flag("--enable-v2")
        .flag("--bcrypt-cost=4")
        .flag("--election-timeout=3000")
        .flag("--memory-limit=40MiB")
        .flag("--quota-backend-bytes=67108864")
        .flag(support::KEEP_HISTORY)
        .start();
    cluster.wait_leader();
    add_users(&cluster[0]);
    limit(&cluster[0], NEIGHBOUR, "--bytes=1Mi", "--rate=1000");
    let neighbours = Vec::from_iter((0..9).map(|nth| Client::new(&cluster[nth % 3], NEIGHBOUR, PROTOCOLS[nth / 3])));
    neighbours[0].gateway.ok("lease/grant", json!({ "ID": 1, "TTL": 10 }));
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| {
            while !is_over.load(Ordering::Relaxed) {
                neighbours.iter().for_each(assert_undisturbed);
                thread::sleep(Duration::from_millis(200));
            }
        });
        // As in real clients, the keepalives do not wait for other requests.
        scope.spawn(|| {
            while !is_over.load(Ordering::Relaxed) {
                renew(&neighbours[0]);
                thread::sleep(Duration::from_secs(1));
            }
        });
        let _end = SetOnDrop(&is_over);
        for case in &CASES {
            run_case(&cluster, case, protocol, &neighbours);
        }
    });
    assert_eq!(ctl(&cluster[0], "--user=root:root-password alarm list"), "");
}

/// Ends the neighbour's thread after a failed assertion, too.
struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

fn run_case(cluster: &Cluster, case: &Case, protocol: Protocol, neighbours: &[Client]) {
    let name = case.name;
    let prefix = format!("/{name}/");
    let large = [format!("{prefix}large")];
    Client::new(&cluster[0], name, protocol).put(&large, LARGE).unwrap();
    limit(&cluster[0], name, case.prefix_limits, case.user_limits);
    // A login makes each member apply the limits.
    let clients = Vec::from_iter((0..6).map(|nth| Client::new(&cluster[nth % 3], name, protocol)));
    let attempts = AtomicUsize::new(0);
    let admitted = Mutex::new(Vec::new());
    let use_up = |client: &Client| loop {
        let nth = attempts.fetch_add(1, Ordering::Relaxed);
        assert!(
            nth < case.admitted.end() + clients.len(),
            "{name}: too many attempts succeed"
        );
        match (case.attempt)(client, &prefix, nth) {
            Ok(open) => admitted.lock().unwrap().push(open),
            Err(error) => break error,
        }
    };
    let expected = case.errors[usize::from(protocol == Protocol::V2)];
    thread::scope(|scope| {
        for client in &clients {
            scope.spawn(|| {
                let error = use_up(client);
                assert!(error.contains(expected), "{name}: {error}");
            });
        }
    });
    let count = admitted.lock().unwrap().len();
    assert!(case.admitted.contains(&count), "{name}: {count} attempts succeeded");

    clients[0].put(&large, LARGE - 1).expect("a write that shrinks");
    clients[1].delete(&large[0]).expect("a deletion");
    neighbours.iter().for_each(assert_undisturbed);
}

fn assert_undisturbed(neighbour: &Client) {
    static KEYS: AtomicUsize = AtomicUsize::new(0);
    let key = [format!("/{NEIGHBOUR}/{}", KEYS.fetch_add(1, Ordering::Relaxed))];
    let _watch = neighbour.watch(&key[0]).unwrap();
    neighbour.put(&key, 100).unwrap();
    neighbour.get(&key[0]).unwrap();
    neighbour.grant(&key[0]).unwrap();
    neighbour.delete(&key[0]).unwrap();
    renew(neighbour);
}

fn renew(neighbour: &Client) {
    let renewed = neighbour.gateway.ok("lease/keepalive", json!({ "ID": 1 }));
    assert_eq!(renewed["result"]["TTL"], "10");
}

fn limit(node: &Node, name: &str, prefix_limits: &str, user_limits: &str) {
    ctl(
        node,
        &format!("--user=root:root-password limit prefix /{name}/ {prefix_limits}"),
    );
    ctl(
        node,
        &format!("--user=root:root-password limit user {name} {user_limits}"),
    );
}

/// Each has the same name, password and prefix in both APIs.
fn add_users(node: &Node) {
    let v3 = Gateway::of(node);
    let root = format!("Basic {}", base64("root:root-password"));
    let v2 = |path: &str, body: Value| {
        let headers = [("Content-Type", "application/json"), ("Authorization", &root)];
        let response = http::request(
            node.address(),
            "PUT",
            &format!("/v2/auth/{path}"),
            &headers,
            body.to_string().as_bytes(),
        )
        .unwrap();
        assert!(response.status < 300, "{path}: {}", response.text());
    };
    for name in CASES.iter().map(|case| case.name).chain([NEIGHBOUR, "root"]) {
        let password = format!("{name}-password");
        let range = json!({ "permType": "READWRITE", "key": base64(format!("/{name}/")), "range_end": base64(format!("/{name}0")) });
        v3.ok("auth/role/add", json!({ "name": name }));
        v3.ok("auth/role/grant", json!({ "name": name, "perm": range }));
        v3.ok("auth/user/add", json!({ "name": name, "password": password }));
        v3.ok("auth/user/grant", json!({ "user": name, "role": name }));
        if name != "root" {
            let keys = [format!("/{name}/*")];
            v2(
                &format!("roles/{name}"),
                json!({ "role": name, "permissions": { "kv": { "read": keys, "write": keys } } }),
            );
        }
        v2(
            &format!("users/{name}"),
            json!({ "user": name, "password": password, "roles": [name] }),
        );
    }
    v3.ok("auth/enable", json!({}));
    v2("enable", json!({}));
}
