//! Compares the JSON gateway: both servers get the same HTTP requests, and their responses must be the same JSON.

use quorate_kit::http::{self, Exchange};
use quorate_kit::{Binary, Config, Node};
use serde_json::{Value, json};

/// Path below `/v3/`, and body.
type Call = (&'static str, &'static str);

/// Requests for both servers, in this order. Numbers are given as strings and plain, names in both forms,
/// and base64 with and without padding.
const SAME: &[Call] = &[
    ("kv/put", r#"{"key":"YQ==","value":"Yg=="}"#),
    ("kv/put", r#"{"key":"YQ==","value":"w6k=","prev_kv":true}"#),
    (
        "kv/put",
        r#" { "key" : "YWI=" , "value" : "" , "lease" : 0 , "unknown" : [{"a":null}] } trailing"#,
    ),
    ("kv/put", r#"{"key":"YWM=","value":"eA==","prevKv":true}"#),
    ("kv/range", r#"{"key":"YQ=="}"#),
    (
        "kv/range",
        r#"{"key":"YQ==","range_end":"Yg==","sort_order":"DESCEND","sort_target":1,"limit":"2"}"#,
    ),
    ("kv/range", r#"{"key":"YQ==","rangeEnd":"Yg==","countOnly":true}"#),
    ("kv/range", r#"{"key":"YQ==","revision":2}"#),
    ("kv/range", r#"{"key":"bm9uZQ=="}"#),
    ("kv/range", "{}"),
    ("kv/range", ""),
    ("kv/range", r#"{"key":"YQ==","revision":99}"#),
    (
        "kv/txn",
        r#"{"compare":[{"key":"YQ==","target":"VERSION","result":"GREATER","version":"1"}],
            "success":[{"request_put":{"key":"dA==","value":"MQ==","prev_kv":true}},{"request_range":{"key":"YQ=="}},
                       {"request_delete_range":{"key":"YWM=","prev_kv":true}},{"request_txn":{}}],
            "failure":[{"requestRange":{"key":"YQ=="}}]}"#,
    ),
    (
        "kv/txn",
        r#"{"compare":[{"key":"bm9uZQ==","target":"CREATE","create_revision":7}],"failure":[{"requestRange":{"key":"YQ=="}}]}"#,
    ),
    ("kv/txn", r#"{"success":[{}]}"#),
    ("kv/deleterange", r#"{"key":"YWI=","prev_kv":true}"#),
    ("kv/deleterange", r#"{"key":"YWI="}"#),
    ("kv/compaction", r#"{"revision":"3"}"#),
    ("kv/compaction", r#"{"revision":"3"}"#),
    ("kv/range", r#"{"key":"YQ==","revision":"2"}"#),
    ("lease/grant", r#"{"ID":7,"TTL":"1000"}"#),
    ("kv/put", r#"{"key":"bA==","lease":"7"}"#),
    ("kv/put", r#"{"key":"bA==","lease":8}"#),
    ("kv/lease/leases", "{}"),
    ("lease/leases", "{}"),
    ("lease/timetolive", r#"{"ID":"9"}"#),
    ("kv/lease/revoke", r#"{"ID":9}"#),
    ("lock/lock", r#"{"name":"bG9jaw==","lease":"7"}"#),
    ("lock/unlock", r#"{"key":"bG9jay83"}"#),
    ("lock/unlock", "{}"),
    ("lock/lock", r#"{"name":"bG9jaw==","lease":"8"}"#),
    ("election/campaign", r#"{"name":"ZQ==","lease":"7","value":"djE="}"#),
    ("election/leader", r#"{"name":"ZQ=="}"#),
    ("election/leader", r#"{"name":"bm9uZQ=="}"#),
    ("election/proclaim", "{}"),
    (
        "election/resign",
        r#"{"leader":{"name":"ZQ==","key":"ZS83","rev":"1","lease":"7"}}"#,
    ),
    ("lease/revoke", r#"{"ID":7}"#),
    ("maintenance/defragment", "{}"),
    ("maintenance/transfer-leadership", r#"{"targetID":"5"}"#),
    ("cluster/member/remove", r#"{"ID":"5"}"#),
    ("cluster/member/add", r#"{"peerURLs":["nonsense"]}"#),
    // Go's texts for wrong syntax.
    ("kv/put", "{x"),
    ("kv/put", r#"{"key":"YQ=="#),
    ("kv/put", r#"{"key":"YQ==",}"#),
    ("kv/put", r#"{"key" "YQ=="}"#),
    ("kv/put", r#"{"key":tru"#),
    ("kv/put", r#"{"key":01}"#),
    ("kv/put", "{\"key\":\"\u{1}\"}"),
    ("kv/put", "nonsense"),
];

/// Requests with their method, and the expected status and body.
const EXPECTED: &[(&str, Call, u16, &str)] = &[
    (
        "POST",
        ("maintenance/alarm", r#"{"action":"GET"}"#),
        200,
        r#"{"header":{"cluster_id":"a number","member_id":"a number","raft_term":"a number","revision":"12"}}"#,
    ),
    (
        "GET",
        ("kv/range", ""),
        501,
        r#"{"code":12,"message":"Method Not Allowed"}"#,
    ),
    ("POST", ("kv/nothing", "{}"), 404, r#"{"code":5,"message":"Not Found"}"#),
    ("POST", ("", "{}"), 404, r#"{"code":5,"message":"Not Found"}"#),
    (
        "POST",
        ("kv/range", r#"{"key":5}"#),
        400,
        r#"{"code":3,"message":"proto: (line 1:8): invalid value for bytes field key: 5"}"#,
    ),
    (
        "POST",
        ("kv/range", "[]"),
        400,
        r#"{"code":3,"message":"proto: syntax error (line 1:1): unexpected token ["}"#,
    ),
    (
        "POST",
        ("maintenance/downgrade", r#"{"action":0,"version":"3.0"}"#),
        400,
        r#"{"code":3,"message":"etcdserver: invalid downgrade target version"}"#,
    ),
    (
        "POST",
        ("maintenance/downgrade", r#"{"action":"ENABLE","version":"x"}"#),
        400,
        r#"{"code":3,"message":"etcdserver: wrong downgrade target version format"}"#,
    ),
    (
        "POST",
        ("maintenance/downgrade", r#"{"action":9,"version":"3.6"}"#),
        500,
        r#"{"code":2,"message":"etcdserver: unknown method"}"#,
    ),
];

struct Side {
    node: Node,
    /// Whether an error has its message as the member `error`, too.
    repeats_message: bool,
    _dir: tempfile::TempDir,
}

impl Side {
    fn start(binary: &Binary, repeats_message: bool) -> Self {
        let dir = tempfile::tempdir().unwrap();
        Self {
            node: Node::start(Config::new(binary.clone(), dir.path())),
            repeats_message,
            _dir: dir,
        }
    }

    /// Status and body.
    fn query(&self, method: &str, (path, body): Call) -> (u16, Value) {
        let path = format!("/v3/{path}");
        let response = http::request(self.node.address(), method, &path, &[], body.as_bytes()).unwrap();
        let kind = response.header("content-type");
        let text = response.text();
        let Ok(mut body) = serde_json::from_str::<Value>(&text) else {
            return (response.status, text.into());
        };
        assert_eq!(kind, Some("application/json"), "{path} {text}");
        if self.repeats_message && body.get("code").is_some() {
            let repeated = body.as_object_mut().unwrap().remove("error");
            assert_eq!(repeated.as_ref(), Some(&body["message"]), "{path} {text}");
        }
        (response.status, without_ids(body))
    }

    /// The lines of a stream that gets this request, until `count` have come or it ends.
    fn lines(&self, (path, body): Call, count: usize) -> Vec<Value> {
        let mut exchange = Exchange::post(self.node.address(), &format!("/v3/{path}"));
        exchange.send(body);
        exchange.finish();
        assert_eq!(exchange.head().0, 200, "{path} {body}");
        let lines = std::iter::from_fn(|| exchange.line()).take(count);
        lines
            .map(|line| without_ids(serde_json::from_str(&line).unwrap()))
            .collect()
    }
}

/// Replaces what differs between any two servers.
fn without_ids(mut body: Value) -> Value {
    match &mut body {
        Value::Object(fields) => {
            for (name, value) in fields.iter_mut() {
                *value = match &name[..] {
                    "cluster_id" | "member_id" | "raft_term" | "memberID" => json!("a number"),
                    _ => without_ids(value.take()),
                };
            }
        }
        Value::Array(items) => items.iter_mut().for_each(|item| *item = without_ids(item.take())),
        _ => {}
    }
    body
}

#[test]
fn the_gateway_responds_as_etcds() {
    let Some(servers) = crate::servers() else { return };
    let ours = Side::start(&servers.ours, true);
    let oracle = Side::start(&servers.oracle, false);
    for query in SAME {
        assert_eq!(ours.query("POST", *query), oracle.query("POST", *query), "{query:?}");
    }
    for (method, query, status, body) in EXPECTED {
        let expected = (*status, serde_json::from_str::<Value>(body).unwrap());
        assert_eq!(ours.query(method, *query), expected, "{method} {query:?}");
        // Go's library writes some of its spaces as another character.
        let theirs = oracle.query(method, *query).1.to_string().replace('\u{a0}', " ");
        assert_eq!(theirs, expected.1.to_string(), "{method} {query:?}");
    }
    for side in [&ours, &oracle] {
        let put = side.query("POST", ("kv/put", r#"{"key":"dw==","value":"MQ=="}"#));
        assert_eq!(put.0, 200);
    }
    let streams: &[(Call, usize)] = &[
        (
            ("watch", r#"{"create_request":{"key":"dw==","start_revision":"4"}}"#),
            2,
        ),
        (
            ("watch", r#"{"create_request":{"key":"dw==","start_revision":"1"}}"#),
            2,
        ),
        (("watch", r#"{"createRequest":{"key":"dw==","range_end":"dw=="}}"#), 1),
        (
            (
                "watch",
                r#"{"create_request":{"key":"YQ==","watch_id":"5"}} {"cancel_request":{"watch_id":5}}"#,
            ),
            2,
        ),
        (("lease/keepalive", r#"{"ID":"5"}{"ID":6}"#), 2),
    ];
    for (query, count) in streams {
        assert_eq!(ours.lines(*query, *count), oracle.lines(*query, *count), "{query:?}");
    }
}
