//! Rate limits of users, and quotas of prefixes.

mod client;
mod commands;
mod isolation;
mod refusals;
mod shares;

use std::time::{Duration, Instant};

use quorate_kit::background::wait_for;
use quorate_kit::wait::until;
use quorate_kit::{Cluster, requires};

use super::*;
use crate::support::{self, binary, metric, noise, start_with};

const NO_SPACE: &str = "etcdserver: mvcc: database space exceeded";
const FORM: (&str, &str) = ("Content-Type", "application/x-www-form-urlencoded");

/// Makes the backend commit, with a compaction that removes nothing.
fn commit(gateway: &Gateway) {
    gateway.ok("kv/compaction", json!({ "revision": 1, "physical": true }));
}

fn put_op(key: &str, value_bytes: usize) -> Value {
    json!({ "request_put": { "key": base64(key), "value": base64(noise(value_bytes)) } })
}

fn delete_op(key: &str, range_end: &str) -> Value {
    json!({ "request_delete_range": { "key": base64(key), "range_end": base64(range_end) } })
}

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
    let mut cluster = Cluster::of(&binary())
        .members(3)
        .flag("--prefix-quotas=/a/=1KiB,/a/b=/=100")
        .start();
    cluster.wait_leader();
    let gateways = [0, 1, 2].map(|member| Gateway::of(&cluster[member]));
    let put = |member: usize, key: &str, bytes: usize| gateways[member].put(key, vec![7; bytes - key.len()]).0;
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
    let nested = json!({ "request_txn": { "success": [{ "request_put": { "key": base64("/a/3") } }] } });
    let (_, refusal) = gateways[0].call("kv/txn", json!({ "success": [nested] }));
    assert_eq!(refusal["message"], NO_SPACE);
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
    assert_eq!(admitted, 10);
    let quotas = gateways[2].ok("inspect/overview", json!({}))["quotas"].take();
    assert_eq!(number(&quotas[0]["bytes"]), 100 * admitted as u64);
}

#[test]
fn a_transaction_counts_with_the_net_effect_of_its_branch() {
    let test = start_with(|config| config.flag("--enable-v2").flag("--prefix-quotas=/a/=1000,/b/=0"));
    let gateway = Gateway::of(&test.node);
    let v2 = |method, path, form: &str| {
        http::request(test.node.address(), method, path, &[FORM], form.as_bytes())
            .unwrap()
            .status
    };
    let cases = [
        (
            json!([put_op("/a/1", 496), put_op("/a/2", 496), put_op("/b/1", 5000)]),
            200,
        ),
        (json!([delete_op("/b/1", ""), put_op("/a/3", 0)]), 429),
        (
            json!([delete_op("/", "/a/2"), delete_op("/a/1", ""), put_op("/a/3", 497)]),
            429,
        ),
        (json!([delete_op("/", "/a/2"), put_op("/a/3", 496)]), 200),
        (json!([put_op("/a/2", 0), put_op("/a/3", 982)]), 200),
    ];
    for (success, status) in cases {
        let txn = json!({ "success": success, "failure": [put_op("/a/9", 5000)] });
        assert_eq!(gateway.call("kv/txn", txn).0, status, "{success}");
    }
    assert_eq!(v2("POST", "/v2/keys/a", ""), 507);
    assert_eq!(v2("PUT", "/v2/keys/a/4", "value=123456"), 201);
    assert_eq!(v2("PUT", "/v2/keys/a/4?prevExist=false", "value=1234567"), 412);
    assert_eq!(gateway.put("/a/2", "1").0, 429);
    for command in ["status", "du"] {
        assert!(ctl(&test.node, command).contains("1.0 kB of 1.0 kB"), "{command}");
    }
    assert!(ctl(&test.node, "du").contains("/a/4"));
    let page = http::get(test.node.address(), "/metrics").unwrap().text();
    assert!(
        page.contains("resource=\"bytes\"} 1\n") && !page.contains("/a/"),
        "{page}"
    );
}

#[test]
fn a_user_above_its_rate_can_unlock_and_resign() {
    let test = start_with(|config| config.flag("--user-rate-limits=*=1"));
    let gateway = Gateway::of(&test.node);
    let puts = Vec::from_iter((0..100).map(|key| put_op(&key.to_string(), 1)));
    gateway.ok("kv/txn", json!({ "success": puts }));
    assert_eq!(
        gateway.ok("kv/deleterange", json!({ "key": base64("1") }))["deleted"],
        "1"
    );
    let is_own = json!({ "key": base64("2"), "target": "CREATE", "create_revision": 2 });
    let resigned = gateway.ok(
        "kv/txn",
        json!({ "compare": [is_own], "success": [delete_op("2", "")] }),
    );
    assert_eq!(resigned["succeeded"], true);
    assert_eq!(gateway.put("3", "1").0, 429);
}

#[test]
fn a_user_at_its_limits_keeps_its_place_in_a_lock() {
    let test = start_with(|config| config.flag("--enable-v2"));
    let gateway = Gateway::of(&test.node);
    let v2_put = |form: &str| {
        let response = http::request(test.node.address(), "PUT", "/v2/keys/leader", &[FORM], form.as_bytes());
        response.unwrap().status
    };
    assert_eq!(v2_put("value=a&ttl=600"), 201);
    ctl(&test.node, "limit user * --rate=1 --watchers=1");
    // The lock's read waits until they are paid for, a second for each.
    let puts = Vec::from_iter((0..6).map(|key| put_op(&key.to_string(), 1)));
    gateway.ok("kv/txn", json!({ "success": puts }));
    assert_eq!(
        ["value=a&prevValue=a&ttl=600", "value=b&prevValue=a&ttl=600"].map(v2_put),
        [200, 429]
    );
    let mut read = json!({ "key": base64("/e/"), "range_end": base64("/e0"), "limit": 1, "sort_target": "CREATE" });
    assert_eq!(gateway.call("kv/range", read.clone()).0, 429);
    read["max_create_revision"] = json!(1);
    gateway.ok("kv/range", read);
    let keys = ["/config/a", "/config/b", "/e/694d7a1c2b3f4e05"];
    let watches = keys.map(|key| wait_for(client::grpc_watch(test.node.rpc(), key.to_owned(), 1)));
    assert_eq!(watches.map(|watch| watch.is_ok()), [true, false, true]);
}

#[test]
fn reads_like_those_of_a_lock_pass_at_the_rate() {
    let test = start_with(|config| config.flag("--user-rate-limits=*=10"));
    let gateway = Gateway::of(&test.node);
    let read = json!({
        "key": base64("/e/"), "range_end": base64("/e0"), "limit": 1, "sort_target": "CREATE", "max_create_revision": 1,
    });
    let began = Instant::now();
    std::thread::scope(|scope| {
        for _ in 0..40 {
            scope.spawn(|| gateway.ok("kv/range", read.clone()));
        }
    });
    // The first ten are the burst.
    assert!(began.elapsed() >= Duration::from_secs(3), "{:?}", began.elapsed());
}

#[test]
fn beyond_the_limit_a_watch_needs_the_key_of_a_lock() {
    let test = support::start();
    let gateway = Gateway::of(&test.node);
    ctl(&test.node, "limit user * --watchers=1");
    let lease = 0x694d_7a1c_2b3f_4e05_i64;
    let key = |lock: &str| format!("/{lock}/{lease:x}");
    let watch = |lock: &str| wait_for(client::grpc_watch(test.node.rpc(), key(lock), 1));
    gateway.ok("lease/grant", json!({ "ID": lease.to_string(), "TTL": 600 }));
    for lock in ["a", "b"] {
        gateway.ok(
            "kv/put",
            json!({ "key": base64(key(lock)), "lease": lease.to_string() }),
        );
    }
    gateway.put(key("unleased"), "");
    let watches = ["spare", "counted", "missing", "unleased", "a", "b", "a"].map(watch);
    assert_eq!(
        watches.each_ref().map(Result::is_ok),
        [true, true, false, false, true, true, false]
    );
    drop(watches);
    until("all places to be free", Duration::from_secs(20), || {
        let watches = ["spare", "counted", "a"].map(watch);
        watches.iter().all(Result::is_ok).then_some(())
    });
}

#[test]
fn a_quota_above_that_of_the_backend_has_a_warning() {
    const WARNING: &str = "the quota of the prefix \"/a/\" is larger than --quota-backend-bytes";
    let test = start_with(|config| config.flag("--quota-backend-bytes=8Mi"));
    assert!(!ctl(&test.node, "limit prefix /a/ --bytes=8Mi").contains(WARNING));
    let listed = ctl(&test.node, "limit prefix /a/ --bytes=9Mi");
    assert!(listed.contains(WARNING), "{listed}");
}

#[test]
fn values_that_take_twice_their_size_in_the_file_raise_no_alarm() {
    let test = start_with(|config| {
        config
            .flag("--prefix-quotas=/a/=500K")
            .flag("--quota-backend-bytes=8Mi")
            .flag(support::KEEP_HISTORY)
    });
    let gateway = Gateway::of(&test.node);
    let puts = Vec::from_iter((0..120).map(|key| put_op(&format!("/a/{key}"), 2100)));
    assert!((0..40).any(|_| gateway.call("kv/txn", json!({ "success": puts })).0 == 429));
    // The overhead counts only after that.
    commit(&gateway);
    assert_eq!(gateway.put("/other", vec![7; 500_000]).0, 200);
}

#[test]
fn a_compaction_makes_room_for_history() {
    let test = start_with(|config| {
        config
            .flag("--prefix-quotas=/a/=1Mi")
            .flag("--quota-backend-bytes=33554432")
            .flag(support::KEEP_HISTORY)
    });
    let rpc = test.node.rpc();
    // Each write shrinks the value, and all are pending at once.
    let puts = async move {
        let put = |number: usize| support::put(&rpc, "/a/1", noise(600_000 - number));
        futures_util::future::join_all((0..80).map(put)).await
    };
    assert!(wait_for(puts).iter().any(Result::is_err));
    let gateway = Gateway::of(&test.node);
    assert_eq!(gateway.put("/a/1", vec![7; 1_000_000]).1["message"], NO_SPACE);
    let (status, other) = gateway.put("/other", "1");
    assert_eq!(status, 200, "{other}");
    gateway.ok(
        "kv/compaction",
        json!({ "revision": other["header"]["revision"], "physical": true }),
    );
    assert_eq!(gateway.put("/a/1", vec![7; 1_000_000]).0, 200);
}

#[test]
fn the_command_overrides_a_flag_and_a_flag_ends_with_a_restart() {
    let mut test = start_with(|config| config.flag("--prefix-quotas=/a/=10"));
    let gateway = Gateway::of(&test.node);
    let put = |key| gateway.put(key, [7; 100]).0;
    assert!(ctl(&test.node, "limit prefix /a/ --keys=5").contains("Warning: no key begins"));
    assert_eq!(put("/a/1"), 429);
    ctl(&test.node, "limit prefix /a/ --bytes=0");
    assert_eq!(put("/a/1"), 200);
    ctl(&test.node, "limit prefix /a/ --delete");
    assert_eq!(put("/a/2"), 429);
    let endpoints = format!("--endpoints={}", test.node.config.client_url());
    assert!(quoratectl::fails(&[&endpoints, "limit", "prefix", "/a/", "--delete"]).contains("comes from flags"));
    test.node.kill();
    test.node
        .config
        .extra
        .retain(|flag| !flag.starts_with("--prefix-quotas"));
    test.node.restart();
    assert_eq!(put("/a/2"), 200);
}

#[test]
fn a_flag_ends_with_the_removal_of_its_member() {
    let mut cluster = Cluster::of(&binary()).members(3).start();
    cluster.wait_leader();
    cluster[2].terminate();
    cluster[2].config.extra.push("--prefix-quotas=/a/=10".to_owned());
    cluster[2].restart();
    let gateway = Gateway::of(&cluster[0]);
    let mut bytes = 100;
    let mut wait_for_status = |status| {
        until("the status of a write that grows", Duration::from_secs(30), || {
            bytes += 1;
            (gateway.put("/a/1", vec![7; bytes]).0 == status).then_some(())
        })
    };
    wait_for_status(429);
    cluster.remove(2);
    wait_for_status(200);
}

#[test]
fn leases_count_after_a_restart_and_a_closed_watch_does_not() {
    let mut test = start_with(|config| config.flag("--bcrypt-cost=4"));
    ctl(&test.node, "limit user shop --leases=1 --watchers=1");
    ctl(&test.node, "limit user sohp --rate=1");
    ctl(&test.node, "limit prefix /foreign/ --keys=1");
    enable_auth(&test.node);
    assert!(ctl(&test.node, "--user=root:root-password limit list").contains("there is no user \"sohp\""));
    let own = ctl(&test.node, "--user=shop:shop-password limit list");
    assert!(
        own.contains("shop") && !own.contains("sohp") && !own.contains("foreign"),
        "{own}"
    );
    Gateway::of(&test.node)
        .log_in("shop")
        .ok("lease/grant", json!({ "ID": 1, "TTL": 600 }));
    commit(&Gateway::of(&test.node).log_in("root"));
    test.node.kill();
    test.node.restart();
    let shop = client::Client::new(&test.node, "shop", client::Protocol::Grpc);
    assert_eq!(shop.gateway.call("inspect/setlimits", json!({})).0, 403);
    assert!(shop.grant("").unwrap_err().contains("limit of leases"));
    shop.gateway.ok("lease/revoke", json!({ "ID": 1 }));
    shop.grant("").unwrap();
    let watch = shop.watch("/shop/a").unwrap();
    assert!(shop.watch("/shop/a").is_err());
    drop(watch);
    until("room for a watcher", Duration::from_secs(20), || {
        shop.watch("/shop/a").ok()
    });
}

#[test]
fn snapshots_backups_and_imports_carry_limits_but_no_flags() {
    let source = start_with(|config| config.flag("--prefix-quotas=/flag/=1"));
    ctl(&source.node, "put /a/1 1");
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path().display();
    ctl(&source.node, &format!("backup run --once {dir}/backup"));
    ctl(&source.node, "limit prefix /a/ --keys=1");
    ctl(&source.node, &format!("backup run --once {dir}/backup"));
    ctl(&source.node, &format!("snapshot save {dir}/snapshot"));
    let check = |node: &Node| {
        assert_eq!(
            ["/a/2", "/flag/1"].map(|key| Gateway::of(node).put(key, "").0),
            [429, 200]
        )
    };
    for kind in ["backup", "snapshot"] {
        let restored = start_with(|config| {
            let data_dir = format!("--data-dir={}", config.data_dir().display());
            quoratectl::ok(&[kind, "restore", &format!("{dir}/{kind}"), &data_dir]);
            config
        });
        check(&restored.node);
    }
    let imported = support::start();
    ctl(
        &imported.node,
        &format!("import --from={} --stop-writes", source.node.config.client_url()),
    );
    check(&imported.node);
}
