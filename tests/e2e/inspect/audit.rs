//! The audit log, and the log level at run time.
//!
//! - [`fields`]: what is recorded; [`output`]: files and lost lines; [`story`]: `quoratectl audit`.

mod fields;
mod output;
mod story;

use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_kit::wait::until;

use super::*;
use crate::support::{self, config, metric, start_with};

const TIMEOUT: Duration = Duration::from_secs(30);

/// A member whose audit log is the only file in its directory.
fn start_audited(flags: &[&str]) -> (support::TestNode, PathBuf) {
    let path = |config: &quorate_kit::Config| config.data_dir().with_file_name("logs/audit.log");
    let test = start_with(|config| {
        let output = format!("--audit-log-output={}", path(&config).display());
        let config = config.flag(&output).flag("--bcrypt-cost=4").flag("--enable-v2");
        flags.iter().fold(config, |config, flag| config.flag(flag))
    });
    let path = path(&test.node.config);
    (test, path)
}

/// The complete lines that have all of these fields.
fn lines_with(path: &Path, fields: &Value) -> Vec<Value> {
    let text = std::fs::read_to_string(path).unwrap_or_default();
    let lines = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
    let has_fields = |line: &Value| {
        fields
            .as_object()
            .unwrap()
            .iter()
            .all(|(name, value)| line[name] == *value)
    };
    lines
        .map(|line| serde_json::from_str(line).unwrap())
        .filter(has_fields)
        .collect()
}

fn wait_line(path: &Path, fields: Value) -> Value {
    until(&format!("a line with {fields}"), TIMEOUT, || {
        lines_with(path, &fields).pop()
    })
}

fn v2(node: &Node, method: &str, path: &str, body: Value) -> Value {
    let headers = [("Content-Type", "application/json")];
    let body = if body.is_null() {
        String::new()
    } else {
        body.to_string()
    };
    let response = http::request(
        node.address(),
        method,
        &format!("/v2/{path}"),
        &headers,
        body.as_bytes(),
    )
    .unwrap();
    assert!(response.status < 300, "{path}: {}", response.text());
    serde_json::from_str(&response.text()).unwrap_or_default()
}

/// Runs `act` against a member with an audit log. Returns that as text, and the lines of requests without time, member and
/// address.
fn audited(flags: &[&str], act: impl FnOnce(&Node)) -> (String, Vec<Value>) {
    let (config, dir) = config();
    let path = dir.path().join("logs/audit.log");
    let config = config.flag(&format!("--audit-log-output={}", path.display()));
    let mut node = Node::start(
        flags
            .iter()
            .fold(config.flag("--bcrypt-cost=4"), |config, flag| config.flag(flag)),
    );
    act(&node);
    http::request(node.address(), "DELETE", "/v2/keys/end", &[], b"").unwrap();
    let read = || std::fs::read_to_string(&path).unwrap();
    until("the last line", TIMEOUT, || read().contains("/end").then_some(()));
    node.terminate();
    let line = |text| {
        let mut line: serde_json::Map<_, _> = serde_json::from_str(text).unwrap();
        assert!(line.remove("ts").unwrap().as_str().unwrap().ends_with('Z'));
        assert!(
            line.remove("address")
                .unwrap()
                .as_str()
                .unwrap()
                .starts_with("127.0.0.1:")
        );
        assert_eq!(line.remove("server").unwrap(), node.config.name);
        assert!(line.remove("lineage").is_some());
        Value::Object(line)
    };
    let text = read();
    let of_requests = text.lines().filter(|line| !line.contains(r#".Started""#));
    let lines = of_requests.map(line).collect();
    (text, lines)
}

#[test]
fn every_protocol_is_recorded_without_values_and_secrets() {
    let mut token = String::new();
    let (text, lines) = audited(&["--enable-v2"], |node| {
        enable_auth(node);
        ctl(node, "--user=shop:shop-password put /shop/a secret-value");
        let shop = Gateway::of(node).log_in("shop");
        token = shop.token.clone().unwrap();
        assert_eq!(shop.put("/other", "secret-value").0, 403);
        shop.call(
            "auth/authenticate",
            json!({ "name": "root", "password": "wrong-password" }),
        );
        let delete = json!({ "request_delete_range": { "key": base64("/shop/"), "range_end": base64("/shop0") } });
        let compare = json!({ "key": base64("/shop/a"), "target": "VALUE", "value": base64("secret-other") });
        let txn = json!({
            "compare": [compare],
            "success": [{ "request_put": { "key": base64("/shop/not-executed") } }],
            "failure": [{ "request_txn": { "success": [delete] } }],
        });
        shop.ok("kv/txn", txn);
        shop.put(b"/shop/\xff", "secret-value");
        ctl(node, "--user=root:root-password get /shop/a");
        let snapshot = node.config.data_dir().with_file_name("snapshot");
        ctl(
            node,
            &format!("--user=root:root-password snapshot save {}", snapshot.display()),
        );
        for login in ["root:root-password", "root:wrong-password"] {
            let headers = [("Authorization", &format!("Basic {}", base64(login))[..])];
            http::request(node.address(), "PUT", "/v2/keys/old?value=secret-value", &headers, b"").unwrap();
        }
    });
    let denied = "etcdserver: permission denied";
    let failed = "etcdserver: authentication failed, invalid user ID or password";
    for expected in [
        json!({ "api": "grpc", "user": "", "op": "Auth.UserAdd", "target_user": "shop", "result": "OK", "revision": 1 }),
        json!({ "api": "grpc", "user": "shop", "op": "KV.Put", "key": "/shop/a", "result": "OK", "revision": 2 }),
        json!({ "api": "gateway", "user": "shop", "op": "KV.Put", "key": "/other", "result": "PermissionDenied", "error": denied, "unchanged": true }),
        json!({ "api": "gateway", "user": "shop", "op": "Auth.Authenticate", "target_user": "root", "result": "InvalidArgument", "error": failed, "unchanged": true }),
        json!({ "api": "gateway", "user": "shop", "op": "Txn.DeleteRange", "key": "/shop/", "range_end": "/shop0", "deleted": 1, "result": "OK", "revision": 3 }),
        json!({ "api": "gateway", "user": "shop", "op": "KV.Put", "key_base64": base64(b"/shop/\xff"), "result": "OK", "revision": 4 }),
        json!({ "api": "grpc", "user": "root", "op": "KV.Range", "key": "/shop/a", "result": "OK", "revision": 4, "unchanged": true }),
        json!({ "api": "grpc", "user": "root", "op": "Maintenance.Snapshot", "result": "Started" }),
        json!({ "api": "v2", "user": "", "op": "v2.PUT", "key": "/old", "target_user": "root", "result": "401", "unchanged": true }),
    ] {
        assert!(lines.contains(&expected), "{expected} is not in\n{text}");
    }
    assert!(
        lines
            .iter()
            .any(|line| line["op"] == "v2.PUT" && line["user"] == "root" && line["result"] == "201")
    );
    for secret in ["secret-", "-password", &base64("secret-value"), &token, "not-executed"] {
        assert!(!text.contains(secret), "{secret} is in\n{text}");
    }
}

#[test]
fn reads_can_be_left_out_but_not_their_denials_and_no_discovery_token_is_written() {
    let mut token = String::new();
    let (text, lines) = audited(
        &["--audit-log-reads=false", "--enable-v2", "--serve-discovery"],
        |node| {
            token = http::get(node.address(), "/new")
                .unwrap()
                .text()
                .trim()
                .rsplit('/')
                .next()
                .unwrap()
                .to_owned();
            enable_auth(node);
            let shop = Gateway::of(node).log_in("shop");
            shop.ok("kv/range", json!({ "key": base64("/shop/read") }));
            shop.ok(
                "kv/txn",
                json!({ "success": [{ "request_range": { "key": base64("/shop/read") } }] }),
            );
            shop.call("kv/range", json!({ "key": base64("/denied") }));
        },
    );
    assert!(
        lines.iter().any(|line| line["key"] == "/denied") && text.contains("/_etcd/registry/"),
        "{text}"
    );
    assert!(
        token.len() == 32 && !text.contains(&token) && !text.contains("/shop/read"),
        "{text}"
    );
}

#[test]
fn the_log_level_changes_at_run_time() {
    let test = support::start();
    let url = test.node.config.client_url();
    // A client that sends no HTTP/2 frame after its preface causes a debug line.
    let debug_lines = || {
        use std::io::Write;
        let mut socket = std::net::TcpStream::connect(test.node.address()).unwrap();
        socket
            .write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\nnot a frame of HTTP/2")
            .unwrap();
        test.node.log().matches(r#""level":"debug""#).count()
    };
    assert_eq!(
        (ctl(&test.node, "log-level"), debug_lines()),
        (format!("{url}: info\n"), 0)
    );
    assert_eq!(ctl(&test.node, "log-level debug --cluster"), format!("{url}: debug\n"));
    until("a debug line", TIMEOUT, || (debug_lines() > 0).then_some(()));
    assert_eq!(ctl(&test.node, "log-level warn"), format!("{url}: warn\n"));
    assert_eq!(
        Gateway::of(&test.node)
            .call("inspect/loglevel", json!({ "level": "loud" }))
            .0,
        400
    );
}
