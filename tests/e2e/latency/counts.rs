//! The metrics of requests.

use quorate_kit::background::handle;
use quorate_kit::{Node, http, wait};
use quorate_types::proto::etcdserverpb::{RangeRequest, TxnRequest, TxnResponse};

use super::TIMEOUT;
use crate::support::{self, metric, start_with};

fn requests(node: &Node, api: &str, operation: &str, outcome: &str) -> f64 {
    let labels = format!(r#"api="{api}",operation="{operation}",outcome="{outcome}""#);
    metric(node, &format!("quorate_requests_total{{{labels}}}"))
}

fn histogram(node: &Node, part: &str, api: &str, operation: &str) -> f64 {
    let labels = format!(r#"api="{api}",operation="{operation}""#);
    metric(node, &format!("quorate_request_duration_seconds_{part}{{{labels}}}"))
}

#[test]
fn each_api_counts_its_requests_by_operation_and_outcome() {
    let test = start_with(|config| config.flag("--enable-v2").flag("--prefix-quotas=/small/=1KiB"));
    let node = &test.node;
    let series = || {
        let page = http::get(node.address(), "/metrics").unwrap().text();
        page.lines().filter(|line| line.starts_with("quorate_request")).count()
    };
    let series_at_start = series();
    let rpc = node.rpc();
    let large = "v".repeat(100_000);
    handle().block_on(async {
        for number in 0..7 {
            support::put(&rpc, format!("key/{number}"), &*large).await.unwrap();
        }
        support::put(&rpc, "", "no key").await.unwrap_err();
        support::put(&rpc, "/small/key", &*large).await.unwrap_err();
        support::get(&rpc, "key/0").await.unwrap();
        let path = "/etcdserverpb.KV/RangeStream";
        rpc.collect::<()>(path, &support::prefix("key/")).await.unwrap();
        let future = RangeRequest {
            revision: 999,
            ..support::prefix("key/")
        };
        rpc.unary::<()>("/etcdserverpb.KV/Range", &future).await.unwrap_err();
        let txn = TxnRequest::default();
        rpc.unary::<TxnResponse>("/etcdserverpb.KV/Txn", &txn).await.unwrap();
    });
    let form = [("Content-Type", "application/x-www-form-urlencoded")];
    let send = |method, path: &str, body: &str| {
        let response = http::request(node.address(), method, path, &form, body.as_bytes());
        response.unwrap().status
    };
    assert_eq!(send("POST", "/v3/kv/put", r#"{"key":"YQ=="}"#), 200);
    assert_eq!(send("POST", "/v3/kv/put", "no JSON"), 400);
    assert_eq!(
        send("POST", "/v3/kv/range", r#"{"key":"YQ==","range_end":"AA=="}"#),
        200
    );
    for number in 0..3 {
        assert_eq!(
            send("PUT", &format!("/v2/keys/dir/{number}"), &format!("value={large}")),
            201
        );
    }
    assert!(send("PUT", "/v2/keys/small/key", &format!("value={large}")) >= 500);
    assert_eq!(send("GET", "/v2/keys/dir", ""), 200);
    assert_eq!(send("GET", "/v2/keys/missing", ""), 404);
    assert_eq!(send("GET", "/v2/keys/dir/0?wait=true&waitIndex=1", ""), 200);
    assert_eq!(send("DELETE", "/v2/keys/dir/0", ""), 200);

    // Successful, invalid and refused ones, and how many of all have a latency.
    let expected = [
        ("grpc", "put", [7, 1, 1], 9),
        ("grpc", "get", [2, 1, 0], 3),
        ("grpc", "txn", [1, 0, 0], 1),
        ("gateway", "put", [1, 1, 0], 2),
        ("gateway", "get", [1, 0, 0], 1),
        ("v2", "put", [3, 0, 1], 4),
        ("v2", "get", [2, 1, 0], 2),
        ("v2", "delete", [1, 0, 0], 1),
    ];
    let mut total_secs = 0.0;
    for (api, operation, counts, timed) in expected {
        let counted = || ["ok", "invalid", "refused"].map(|outcome| requests(node, api, operation, outcome) as u32);
        // A request counts after its response is sent.
        wait::until(&format!("{counts:?} for {api} {operation}"), TIMEOUT, || {
            (counted() == counts).then_some(())
        });
        assert_eq!(
            histogram(node, "count", api, operation),
            f64::from(timed),
            "{api} {operation}"
        );
        assert_eq!(requests(node, api, operation, "failed"), 0.0);
        assert_eq!(requests(node, api, operation, "canceled"), 0.0);
        total_secs += histogram(node, "sum", api, operation);
    }
    let stage = |name| {
        metric(
            node,
            &format!(r#"quorate_request_stage_seconds_total{{stage="{name}"}}"#),
        )
    };
    let passed = ["admission", "queue", "sync", "apply", "read", "send"].map(stage);
    assert!(passed.iter().all(|secs| *secs > 0.0), "{passed:?}");
    assert_eq!(stage("forwarding"), 0.0);
    let in_stages = passed.iter().sum::<f64>() + stage("quorum");
    assert!((in_stages - total_secs).abs() < 1e-6, "{in_stages} of {total_secs} s");
    assert_eq!(series(), series_at_start);
}
