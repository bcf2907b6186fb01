//! Rate limits of users, and quotas of prefixes.

use quorate_kit::background::wait_for;
use quorate_kit::{Cluster, requires};

use super::*;
use crate::concurrency;
use crate::support::{self, binary, metric, start_with};

#[test]
fn a_user_above_its_rate_is_refused_and_keeps_its_leases() {
    let flags = ["--bcrypt-cost=4", "--user-rate-limits=shop=1,root=0"];
    let test = start_with(|config| flags.iter().fold(config, |config, flag| config.flag(flag)));
    enable_auth(&test.node);
    let anonymous = Gateway::of(&test.node);
    let root = anonymous.log_in("root");
    let shop = anonymous.log_in("shop");
    root.ok("lease/grant", json!({ "ID": 1, "TTL": 600 }));
    let (status, refusal) = (0..50)
        .map(|_| shop.put("/shop/a", "1"))
        .find(|(status, _)| *status != 200)
        .unwrap();
    assert_eq!(
        (status, &refusal["code"], &refusal["message"]),
        (429, &json!(8), &json!("etcdserver: too many requests"))
    );
    assert_eq!(metric(&test.node, "quorate_rate_limited_requests_total"), 1.0);
    for _ in 0..10 {
        assert_eq!(root.put("/shop/a", "1").0, 200);
        assert_eq!(shop.ok("lease/keepalive", json!({ "ID": 1 }))["result"]["TTL"], "600");
    }
}

#[test]
fn callers_without_a_name_are_limited_in_grpc_and_v2() {
    requires!(Etcd34);
    let test = start_with(|config| config.flag("--enable-v2").flag("--user-rate-limits=*=1"));
    assert!((0..50).any(|_| http::get(test.node.address(), "/v2/keys/").unwrap().status == 429));
    // Without "rpc error", which shows that etcd's client has recognised the error.
    let refused = |_| {
        test.node
            .etcdctl()
            .call(&["get", "a"])
            .err
            .contains("Error: etcdserver: too many requests")
    };
    assert!((0..50).any(refused));
}

#[test]
fn a_prefix_stays_within_its_quota_at_every_member_and_after_a_restart() {
    let _permit = concurrency::shared();
    let mut cluster = Cluster::of(&binary())
        .members(3)
        .flag("--prefix-quotas=/a/=1KiB,/a/b=/=100")
        .start();
    cluster.wait_leader();
    let gateways = [0, 1, 2].map(|member| Gateway::of(&cluster[member]));
    let put = |member: usize, key: &str, bytes: usize| {
        // The read makes the member apply what the others have admitted.
        gateways[member].ok("kv/range", json!({ "key": base64(key) }));
        gateways[member].put(key, vec![7; bytes - key.len()]).0
    };
    assert_eq!(
        [
            put(0, "/a/b=/x", 101),
            put(0, "/a/1", 1000),
            put(1, "/a/2", 25),
            put(2, "/a/2", 24)
        ],
        [429, 200, 429, 200]
    );
    assert_eq!(
        [put(1, "/a/1", 1000), put(0, "/a/1", 1001), put(2, "/b/1", 5000)],
        [200, 429, 200]
    );
    let nested = json!({ "request_txn": { "failure": [{ "request_put": { "key": base64("/a/3") } }] } });
    let (_, refusal) = gateways[0].call("kv/txn", json!({ "success": [nested] }));
    assert_eq!(refusal["message"], "etcdserver: mvcc: database space exceeded");
    assert_eq!(ctl(&cluster[0], "alarm list"), "");
    assert_eq!(metric(&cluster[1], "quorate_prefix_quota_refusals_total"), 1.0);

    cluster[2].terminate();
    cluster[2].restart();
    cluster.wait_leader();
    assert_eq!(put(2, "/a/3", 4), 429);
    ctl(&cluster[0], "del /a/ --prefix");
    let rpc = cluster[2].rpc();
    let puts = async move {
        let put = |number| support::put(&rpc, format!("/a/{number:02}"), vec![7; 95]);
        futures_util::future::join_all((0..40).map(put)).await
    };
    let admitted = wait_for(puts).iter().filter(|put| put.is_ok()).count();
    assert!((1..=10).contains(&admitted), "{admitted}");
    let quotas = gateways[2].ok("inspect/overview", json!({}))["quotas"].take();
    assert_eq!(number(&quotas[0]["bytes"]), 100 * admitted as u64);
}
