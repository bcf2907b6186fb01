//! What the audit log records besides plain requests.

use quorate_kit::background::wait_for;

use super::*;

#[test]
fn a_revocation_names_its_keys_even_if_their_lines_exceed_the_buffer() {
    let (test, log) = start_audited(&[]);
    let gateway = Gateway::of(&test.node);
    gateway.ok("lease/grant", json!({ "ID": 10, "TTL": 600 }));
    gateway.ok("kv/put", json!({ "key": base64("/a"), "lease": 10 }));
    gateway.ok("kv/put", json!({ "key": base64("/a"), "ignore_lease": true }));
    let key = |nth: usize| format!("/b/{nth:01000}");
    for first in (0..5000).step_by(100) {
        let put = |nth| json!({ "request_put": { "key": base64(key(nth)), "lease": 10 } });
        gateway.ok(
            "kv/txn",
            json!({ "success": Vec::from_iter((first..first + 100).map(put)) }),
        );
    }
    gateway.ok("lease/revoke", json!({ "ID": 10 }));
    let request = wait_line(
        &log,
        json!({ "op": "Lease.LeaseRevoke", "deleted": 5001, "keys_count": 5001 }),
    );
    assert_eq!(request["keys"][0], "/a");
    wait_line(&log, json!({ "op": "Lease.Revoked", "key": key(4999) }));
    let revoked = json!({ "op": "Lease.Revoked", "lease": "a", "revision": request["revision"] });
    assert_eq!(lines_with(&log, &revoked).len(), 5001);
}

#[test]
fn automatic_compaction_and_the_expiry_of_an_empty_lease_are_recorded() {
    let (test, log) = start_audited(&["--auto-compaction-retention=1s"]);
    ctl(&test.node, "put a 1");
    Gateway::of(&test.node).ok("lease/grant", json!({ "ID": 10, "TTL": 1 }));
    wait_line(
        &log,
        json!({ "api": "internal", "op": "KV.Compact", "compact_revision": 2 }),
    );
    wait_line(&log, json!({ "op": "Lease.Expired", "lease": "a", "key": null }));
}

#[test]
fn denials_before_the_handler_are_recorded() {
    let (test, log) = start_audited(&["--console=read-only", "--audit-log-reads=false"]);
    enable_auth(&test.node);
    let gateway = Gateway::of(&test.node);
    let token = gateway.log_in("root").token.unwrap();
    let headers = [("grpc-metadata-token", &token[..]), ("x-quorate-console", "on")];
    let body = json!({ "key": base64("/a") }).to_string();
    for (headers, error) in [
        (&headers[..], "the console is read-only"),
        (&headers[..1], "only the console's own page may call this API"),
    ] {
        for (method, path, op) in [
            ("POST", "v3/kv/deleterange", "KV.DeleteRange"),
            ("DELETE", "v2/keys/a", "v2.DELETE"),
        ] {
            let path = format!("/console/api/{path}");
            let response = http::request(gateway.address, method, &path, headers, body.as_bytes()).unwrap();
            assert_eq!(response.status, 403);
            wait_line(&log, json!({ "op": op, "user": "root", "key": "/a", "error": error }));
        }
    }
    assert_ne!(gateway.put("/b", vec![0; 300_000]).0, 200);
    let rpc = test.node.rpc();
    wait_for(async move { support::put(&rpc, "/b", vec![0; 300_000]).await.unwrap_err() });
    for api in ["gateway", "grpc"] {
        wait_line(
            &log,
            json!({ "api": api, "op": "KV.Put", "error": "etcdserver: user name is empty" }),
        );
    }
}

#[test]
fn a_long_response_records_only_the_branch_that_ran() {
    let (test, log) = start_audited(&[]);
    let gateway = Gateway::of(&test.node);
    gateway.put("/large", vec![0; 500_000]);
    let read = |key| json!([{ "request_range": { "key": base64(key) } }]);
    let fails = json!([{ "key": base64("/large"), "target": "VERSION", "version": 7 }]);
    gateway.ok(
        "kv/txn",
        json!({ "success": read("/large"), "failure": read("/untaken") }),
    );
    gateway.ok(
        "kv/txn",
        json!({ "compare": fails, "success": read("/untaken"), "failure": read("/large") }),
    );
    gateway.put("/end", "");
    wait_line(&log, json!({ "key": "/end" }));
    let reads = lines_with(&log, &json!({ "op": "Txn.Range" }));
    assert_eq!(Vec::from_iter(reads.iter().map(|line| &line["key"])), ["/large"; 2]);
}

#[test]
fn lines_have_roles_created_keys_forwarded_addresses_and_peer_urls() {
    let (test, log) = start_audited(&[]);
    let node = &test.node;
    v2(
        node,
        "PUT",
        "auth/roles/app",
        json!({ "role": "app", "permissions": { "kv": { "read": ["/app/*"] } } }),
    );
    wait_line(
        &log,
        json!({ "path": "/v2/auth/roles/app", "read": ["/app/*"], "write": [] }),
    );
    v2(
        node,
        "PUT",
        "auth/users/ann",
        json!({ "user": "ann", "password": "pw", "roles": ["app"] }),
    );
    wait_line(&log, json!({ "path": "/v2/auth/users/ann", "roles": ["app"] }));
    let created = v2(node, "POST", "keys/queue?value=1", Value::Null);
    wait_line(&log, json!({ "key": "/queue", "created_key": created["node"]["key"] }));

    let headers = [("X-Forwarded-For", "192.0.2.1"), ("X-Forwarded-For", "192.0.2.2")];
    for (api, path) in [("gateway", "/v3/kv/range"), ("v2", "/v2/keys/queue")] {
        http::request(node.address(), "POST", path, &headers, b"{}").unwrap();
        wait_line(&log, json!({ "api": api, "forwarded_for": "192.0.2.1, 192.0.2.2" }));
    }

    let gateway = Gateway::of(node);
    let peers = [(); 3].map(|()| std::net::TcpListener::bind("127.0.0.1:0").unwrap());
    let urls = peers
        .each_ref()
        .map(|peer| [format!("http://{}", peer.local_addr().unwrap())]);
    let added = gateway.ok("cluster/member/add", json!({ "peerURLs": urls[0], "isLearner": true }));
    let id = &added["member"]["ID"];
    gateway.ok("cluster/member/update", json!({ "ID": id, "peerURLs": urls[1] }));
    v2(
        node,
        "PUT",
        &format!("members/{:x}", number(id)),
        json!({ "peerURLs": urls[2] }),
    );
    for (op, urls) in ["Cluster.MemberAdd", "Cluster.MemberUpdate", "v2.PUT"].iter().zip(urls) {
        wait_line(&log, json!({ "op": op, "peer_urls": urls }));
    }
}
