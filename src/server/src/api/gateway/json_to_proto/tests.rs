use super::*;
use quorate_types::proto::etcdserverpb as pb;
use quorate_types::schema;

fn of(path: &str) -> &'static Message {
    schema::method(path).unwrap().input
}

fn parse<M: prost::Message + Default>(path: &str, text: &str) -> M {
    let bytes = read(of(path), text.as_bytes(), usize::MAX).unwrap_or_else(|error| panic!("{text}: {error}"));
    let message = M::decode(&bytes[..]).unwrap();
    assert_eq!(
        message.encoded_len(),
        bytes.len(),
        "{text}: limits count the same bytes as for gRPC"
    );
    message
}

fn refused(path: &str, text: &str) -> String {
    read(of(path), text.as_bytes(), usize::MAX).unwrap_err()
}

const PUT: &str = "/etcdserverpb.KV/Put";
const RANGE: &str = "/etcdserverpb.KV/Range";
const TXN: &str = "/etcdserverpb.KV/Txn";

#[test]
fn numbers_names_and_bytes_have_several_forms() {
    let range: pb::RangeRequest = parse(
        RANGE,
        r#" { "key" : "Zm9v", "rangeEnd": "-_8", "limit": "7", "revision": 2.50e1, "sort_order": "DESCEND",
                "sortTarget": 4, "serializable": true, "keys_only": false, "min_mod_revision": null,
                "unknown": {"a": [1, "}\"", {"b": null}]}, "count_only": true } "#,
    );
    let expected = pb::RangeRequest {
        key: "foo".into(),
        range_end: vec![0xfb, 0xff].into(),
        limit: 7,
        revision: 25,
        sort_order: 2,
        sort_target: 4,
        serializable: true,
        count_only: true,
        ..Default::default()
    };
    assert_eq!(range, expected);
    for (text, bytes) in [
        ("", &b""[..]),
        ("YQ==", b"a"),
        ("YQ", b"a"),
        ("YWI=", b"ab"),
        ("YW\\nJj", b"abc"),
        ("\\/\\u002f\\/\\/", &[255, 255, 255]),
        ("__8=", &[255, 255]),
    ] {
        let put: pb::PutRequest = parse(PUT, &format!(r#"{{"value":"{text}"}}"#));
        assert_eq!(put.value, bytes, "{text}");
    }
    for (text, lease) in [
        ("-5", -5),
        (r#""-9223372036854775808""#, i64::MIN),
        ("0.0e9", 0),
        ("100e-2", 1),
    ] {
        let put: pb::PutRequest = parse(PUT, &format!(r#"{{"lease":{text}}}"#));
        assert_eq!(put.lease, lease, "{text}");
    }
}

#[test]
fn messages_are_nested_at_any_depth() {
    let put = r#"{"request_put":{"key":"YQ==","value":"Yg=="}}"#;
    let mut text =
        format!(r#"{{"compare":[{{"key":"YQ==","target":"VERSION","version":0}},{{}}],"success":[{put},{put}]}}"#);
    let txn: pb::TxnRequest = parse(TXN, &text);
    assert_eq!((txn.compare.len(), txn.success.len()), (2, 2));
    let version = pb::compare::TargetUnion::Version(0);
    assert_eq!(
        txn.compare[0].target_union,
        Some(version),
        "a zero that was given counts"
    );
    let Some(pb::request_op::Request::RequestPut(put)) = &txn.success[1].request else {
        panic!("{txn:?}")
    };
    assert_eq!((&put.key[..], &put.value[..]), (&b"a"[..], &b"b"[..]));

    for _ in 0..300 {
        text = format!(r#"{{"success":[{{"request_txn":{text}}}]}}"#);
    }
    let bytes = read(of(TXN), text.as_bytes(), usize::MAX).unwrap();
    let mut txn = quorate_types::txn::decode(bytes.into(), 512).unwrap();
    for _ in 0..300 {
        let Some(pb::request_op::Request::RequestTxn(inner)) = txn.success.remove(0).request else {
            panic!("{txn:?}")
        };
        txn = inner;
    }
    assert_eq!(txn.success.len(), 2);
}

#[test]
fn texts_keep_their_characters() {
    let add = |text: &str| -> pb::AuthRoleAddRequest { parse("/etcdserverpb.Auth/RoleAdd", text) };
    assert_eq!(add(r#"{"name":"a\"\\\/\n\u00e9\ud83d\ude00é"}"#).name, "a\"\\/\né😀é");
    let urls: pb::MemberAddRequest = parse(
        "/etcdserverpb.Cluster/MemberAdd",
        r#"{"peerURLs":["http://a:1",""],"isLearner":true}"#,
    );
    assert_eq!(urls.peer_ur_ls, ["http://a:1", ""]);
}

#[test]
fn errors_have_gos_texts() {
    for (path, text, error) in [
        (PUT, "[]", "syntax error (line 1:1): unexpected token ["),
        (PUT, "null", "syntax error (line 1:1): unexpected token null"),
        (PUT, r#"{"key":5}"#, "(line 1:8): invalid value for bytes field key: 5"),
        (
            PUT,
            "{\n \"key\":\"*\"}",
            "(line 2:8): invalid value for bytes field key: \"*\"",
        ),
        (
            PUT,
            r#"{"lease":"1 "}"#,
            "(line 1:10): invalid value for int64 field lease: \"1 \"",
        ),
        (
            PUT,
            r#"{"lease":1.5}"#,
            "(line 1:10): invalid value for int64 field lease: 1.5",
        ),
        (
            PUT,
            r#"{"lease":9223372036854775808}"#,
            "(line 1:10): invalid value for int64 field lease: 9223372036854775808",
        ),
        (
            PUT,
            r#"{"prev_kv":"true"}"#,
            "(line 1:12): invalid value for bool field prevKv: \"true\"",
        ),
        (PUT, r#"{"key":"","key":""}"#, "(line 1:11): duplicate field \"key\""),
        (
            PUT,
            r#"{"key":{"a":1}}"#,
            "(line 1:8): invalid value for bytes field key: {",
        ),
        (TXN, r#"{"compare":{}}"#, "syntax error (line 1:12): unexpected token {"),
        (
            TXN,
            r#"{"success":[null]}"#,
            "syntax error (line 1:13): unexpected token null",
        ),
        (
            TXN,
            r#"{"success":[{"request_put":{},"request_range":{}}]}"#,
            "(line 1:31): error parsing \"request_range\", oneof etcdserverpb.RequestOp.request is already set",
        ),
        (
            "/etcdserverpb.Auth/RoleAdd",
            r#"{"name":"\ud800x"}"#,
            r#"syntax error (line 1:9): invalid escape code "\\ud800" in string"#,
        ),
    ] {
        assert_eq!(refused(path, text), format!("proto: {error}"), "{text}");
    }
    let long = refused(PUT, &format!(r#"{{"key":"{}"}}"#, "*".repeat(1 << 20)));
    assert!(long.len() < 2000 && long.ends_with('…'));
    let mut broken = br#"{"key":"a"}"#.to_vec();
    broken[8] = 0xff;
    assert!(
        read(of(PUT), &broken, 0)
            .unwrap_err()
            .ends_with("invalid UTF-8 in string")
    );
}
