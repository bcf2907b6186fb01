//! Properties of the JSON of requests, whatever the input. Seeded tests and a fuzz target call [`check`].

use quorate_types::schema::{self, Message};
use serde::de::IgnoredAny;

use super::json_scanner::Scanner;
use super::json_to_proto::read;
use super::proto_to_json::Writer;

/// Methods whose requests together have every kind of field, and a request for each.
const SAMPLES: [(&str, &str); 5] = [
    (
        "/etcdserverpb.KV/Put",
        r#"{"key":"YQ==","value":"-_8","lease":"-12","prevKv":true,"x":[1.5e3,null,{}]}"#,
    ),
    (
        "/etcdserverpb.KV/Range",
        r#"{"key":"YQ","limit":50e-1,"sort_order":"DESCEND","sortTarget":2}"#,
    ),
    (
        "/etcdserverpb.KV/Txn",
        r#"{"compare":[{"version":0}],"success":[{"request_txn":{"failure":[{},{"requestPut":{}}]}}]}"#,
    ),
    (
        "/etcdserverpb.Watch/Watch",
        r#"{"create_request":{"key":"YQ==","filters":["NOPUT",1],"fragment":false}}"#,
    ),
    (
        "/etcdserverpb.Cluster/MemberUpdate",
        r#"{"ID":18446744073709551615,"peerURLs":["é\n\u00e9\ud83d\ude00",""]}"#,
    ),
];

pub fn samples() -> Vec<Vec<u8>> {
    SAMPLES.iter().map(|(_, text)| text.as_bytes().to_vec()).collect()
}

/// Panics if a property does not hold for this input.
pub fn check(input: &[u8]) {
    let end = scan(input, input.len().max(1));
    assert_eq!(scan(input, 1), end, "the result depends on how the text arrives");
    let is_json = |text| serde_json::from_slice::<IgnoredAny>(text).is_ok();
    let text = match end {
        Ok(end) => &input[..end],
        Err(error) => {
            return assert!(
                !is_json(input) || error.contains("max depth"),
                "JSON is refused: {error}"
            );
        }
    };
    assert!(is_json(text), "invalid JSON is accepted");
    for (path, _) in SAMPLES {
        let of = schema::method(path).expect("the method exists").input;
        if let Ok(message) = read(of, text, usize::MAX) {
            assert_eq!(
                read(of, &write(of, &message), usize::MAX),
                Ok(message),
                "a round trip changes the message"
            );
        }
    }
}

/// The end of the first value.
fn scan(input: &[u8], part_bytes: usize) -> Result<usize, String> {
    let mut scanner = Scanner::default();
    for (index, part) in input.chunks(part_bytes).enumerate() {
        if let Some(end) = scanner.feed(part)? {
            return Ok(index * part_bytes + end);
        }
    }
    scanner
        .finish()
        .then_some(input.len())
        .ok_or_else(|| "incomplete".to_owned())
}

fn write(of: &'static Message, message: &[u8]) -> Vec<u8> {
    let mut text = Vec::new();
    Writer::new(of, message.len())
        .write(message, &mut text)
        .expect("the reader makes valid messages");
    text
}
