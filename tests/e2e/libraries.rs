//! Client libraries from their registries, unmodified, with and without users. The programs in `tests/clients` use
//! them. APISIX is played by its requests, because the program needs a whole web server.

use std::net::SocketAddr;
use std::process::{Command, Stdio};

use quorate_kit::http::{self, Exchange};
use quorate_kit::requires;
use serde_json::{Value, json};

use crate::support::{TestNode, start, start_with};

/// Makes a user with all permissions. From then on users have to log in.
fn enable_users(test: &TestNode) {
    let ctl = test.node.etcdctl();
    ctl.ok(&["user", "add", "root:secret"]);
    ctl.ok(&["user", "grant-role", "root", "root"]);
    ctl.ok(&["auth", "enable"]);
}

fn tour(language: &str, test: &TestNode, login: &[&str]) {
    let mut command = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/clients/run"));
    command
        .arg(language)
        .arg(test.node.address().to_string())
        .args(login)
        .stdin(Stdio::null());
    let ended = command.output().unwrap();
    let printed = [ended.stdout, ended.stderr].concat();
    let printed = String::from_utf8_lossy(&printed);
    assert!(ended.status.success(), "{language}: {printed}");
}

/// `needs`: the program without which the library can't be used.
fn tours(language: &str, needs: &'static str, has_users: bool) {
    requires!(program(needs));
    let test = start();
    tour(language, &test, &[]);
    if has_users {
        enable_users(&test);
        tour(language, &test, &["root", "secret"]);
    }
}

#[test]
fn clientv3_of_go_works() {
    requires!(Etcd34);
    tours("go", "go", true);
}

/// It has clients of the lock and election services.
#[test]
fn jetcd_of_java_works() {
    requires!(Etcd34);
    tours("java", "mvn", true);
}

/// Its watches send tokens only over TLS.
#[test]
fn etcd3_of_python_works() {
    requires!(Etcd34);
    tours("python", "python3", false);
}

#[test]
fn etcd3_of_node_works() {
    requires!(Etcd34);
    tours("node", "npm", true);
}

/// The calls of its library: token, routes, a watch of them all, and leases of services.
#[test]
fn apisix_works() {
    requires!(Etcd34);
    let test = start_with(|config| config.flag("--bcrypt-cost=4"));
    enable_users(&test);
    let at = test.node.address();
    let login = call(
        at,
        "",
        "auth/authenticate",
        json!({"name": "root", "password": "secret"}),
    );
    let token = login["token"].as_str().unwrap();

    // "/apisix/routes/", and the key that follows all of them.
    let all = "L2FwaXNpeC9yb3V0ZXMv";
    let end = "L2FwaXNpeC9yb3V0ZXMw";
    let listed = call(at, token, "kv/range", json!({"key": all, "range_end": end}));
    assert_eq!(listed["kvs"], Value::Null);
    let from = revision(&listed) + 1;

    let route = "L2FwaXNpeC9yb3V0ZXMvMQ=="; // "/apisix/routes/1"
    let put = call(
        at,
        token,
        "kv/put",
        json!({"key": route, "value": "eyJhIjoxfQ==", "prev_kv": true}),
    );
    assert_eq!(revision(&put), from);

    let create = json!({"create_request": {
        "key": all, "range_end": end, "start_revision": from, "progress_notify": true,
    }});
    let mut watch = Exchange::begin(at, request(token, "watch", &create).as_bytes());
    assert_eq!(watch.head().0, 200);
    let events = loop {
        let line: Value = serde_json::from_str(&watch.line().unwrap()).unwrap();
        if let Some(events) = line["result"]["events"].as_array() {
            break events.clone();
        }
    };
    assert_eq!(events[0]["kv"]["key"], route);

    let lease = call(at, token, "lease/grant", json!({"TTL": 60, "ID": 0}));
    let kept = call(at, token, "lease/keepalive", json!({"ID": lease["ID"]}));
    assert_eq!(kept["result"]["TTL"], "60");
    let isolated = json!({
        "compare": [{"key": route, "result": "EQUAL", "target": "MOD", "mod_revision": from}],
        "success": [{"requestPut": {"key": route, "value": "e30=", "lease": lease["ID"]}}],
    });
    assert_eq!(call(at, token, "kv/txn", isolated)["succeeded"], true);
    call(at, token, "lease/revoke", json!({"ID": lease["ID"]}));
    let gone = call(at, token, "kv/deleterange", json!({"key": route}));
    assert_eq!(gone["deleted"], Value::Null, "the lease has deleted it");
}

fn revision(response: &Value) -> u64 {
    response["header"]["revision"].as_str().unwrap().parse().unwrap()
}

fn call(at: SocketAddr, token: &str, path: &str, body: Value) -> Value {
    let headers: &[(&str, &str)] = if token.is_empty() {
        &[]
    } else {
        &[("Authorization", token)]
    };
    let response = http::request(at, "POST", &format!("/v3/{path}"), headers, body.to_string().as_bytes()).unwrap();
    assert_eq!(response.status, 200, "{path}: {}", response.text());
    serde_json::from_str(&response.text()).unwrap()
}

/// A whole request that keeps its connection open.
fn request(token: &str, path: &str, body: &Value) -> String {
    let body = body.to_string();
    let length = body.len();
    format!(
        "POST /v3/{path} HTTP/1.1\r\nHost: apisix\r\nAuthorization: {token}\r\nContent-Length: {length}\r\n\r\n{body}"
    )
}
