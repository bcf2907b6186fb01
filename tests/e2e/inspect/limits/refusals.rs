//! Each refusal has a counter, and a log line that names its subject.

use super::*;

fn count(node: &Node, limit: &str) -> f64 {
    metric(node, &format!(r#"quorate_refusals_total{{limit="{limit}"}}"#))
}

/// The subjects of the limit's log lines, once there are this many.
fn subjects(node: &Node, limit: &str, lines: usize) -> Vec<String> {
    until(limit, Duration::from_secs(30), || {
        let log = node.log();
        let parsed = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let own = parsed.filter(|line| line["limit"] == limit);
        let subjects = Vec::from_iter(own.map(|line| line["subject"].as_str().unwrap().to_owned()));
        (subjects.len() >= lines).then_some(subjects)
    })
}

#[test]
fn each_full_prefix_is_named_once_in_both_apis() {
    let test = start_with(|config| config.flag("--enable-v2").flag("--prefix-quotas=/shop/=10,/jobs/=10"));
    let gateway = Gateway::of(&test.node);
    for _ in 0..5 {
        assert_eq!(gateway.put("/shop/a", noise(100)).0, 429);
    }
    let form = format!("value={}", noise(100));
    let refused = http::request(test.node.address(), "PUT", "/v2/keys/jobs/a", &[FORM], form.as_bytes());
    assert_eq!(refused.unwrap().status, 507);
    assert_eq!(count(&test.node, "prefix_quota"), 6.0);
    assert_eq!(subjects(&test.node, "prefix_quota", 2), ["/shop/", "/jobs/"]);
}

#[test]
fn the_limits_of_users_and_requests_name_the_user() {
    let flags = ["--bcrypt-cost=4", "--max-txn-ops=2", "--max-request-bytes=10000"];
    let test = start_with(|config| flags.iter().fold(config, |config, flag| config.flag(flag)));
    ctl(&test.node, "limit user shop --leases=1 --watchers=1");
    enable_auth(&test.node);
    let shop = Gateway::of(&test.node).log_in("shop");
    let watcher = client::Client::new(&test.node, "shop", client::Protocol::Grpc);
    let _watches = [(); 2].map(|()| watcher.watch("/shop/a"));
    for _ in 0..2 {
        shop.call("lease/grant", json!({ "TTL": 600 }));
    }
    let puts = ["/shop/1", "/shop/2", "/shop/3"].map(|key| put_op(key, 1));
    shop.call("kv/txn", json!({ "success": puts }));
    shop.put("/shop/a", noise(11_000));
    for limit in ["user_watchers", "user_leases", "txn_ops", "request_size"] {
        assert_eq!(count(&test.node, limit), 1.0, "{limit}");
        assert_eq!(subjects(&test.node, limit, 1), ["shop"], "{limit}");
    }
    assert_eq!(count(&test.node, "other"), 0.0);
}
