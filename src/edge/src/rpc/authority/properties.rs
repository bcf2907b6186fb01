//! Invariants of the rewriting of HPACK, whatever frames follow the preface. Seeded tests and a fuzz target call
//! [`check`].

use futures_util::{FutureExt, StreamExt, stream};
use http::HeaderMap;
use tokio_util::io::StreamReader;

use super::{AuthorityFilter, CONTINUATION, END_HEADERS, HEADERS, PADDED};

/// The preface, and a SETTINGS frame.
const START: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

pub fn samples() -> Vec<Vec<u8>> {
    let frame =
        |kind, flags, stream, block: &[u8]| [&[0, 0, block.len() as u8, kind, flags, 0, 0, 0, stream], block].concat();
    // The first request adds a path, an authority and a header to the table. The others refer to these entries.
    let connection = |authority: &[u8]| {
        let first = [b"\x83\x86\x44\x02/a\x41", authority, b"\x40\x01k\x01v"].concat();
        [
            frame(HEADERS, END_HEADERS, 1, &first),
            frame(HEADERS, PADDED, 3, b"\x01\x83\x86\0"),
            frame(CONTINUATION, END_HEADERS, 3, b"\xc0\xbe"),
            frame(HEADERS, END_HEADERS, 5, b"\x3f\x61\x83\x86\x84\xbf\x7e\x01w"),
        ]
        .concat()
    };
    let huffman_url = b"\x8f\x9d\x29\xae\xe3\x0c\x04\x4e\xae\x05\xc0\xb8\x6e\x09\x97\x5f";
    vec![connection(b"\x03h:1"), connection(b"\x04/run"), connection(huffman_url)]
}

/// Panics if a property does not hold for this input.
pub fn check(input: &[u8]) {
    let sent = [START, input].concat();
    let rewritten = requests(&rewrite(&sent, usize::MAX));
    assert_eq!(
        requests(&rewrite(&sent, 1)),
        rewritten,
        "the result depends on how the frames arrive"
    );
    for request in requests(&sent) {
        // A stream may be missing, because the library treats later frames of a refused stream more leniently.
        let same_stream = rewritten.iter().find(|other| other.0 == request.0);
        assert!(
            same_stream.is_none_or(|other| *other == request),
            "{request:?} has become {same_stream:?}"
        );
    }
}

fn rewrite(sent: &[u8], part_bytes: usize) -> Vec<u8> {
    let mut filter = AuthorityFilter::new();
    let mut output = Vec::new();
    for part in sent.chunks(part_bytes) {
        if filter.is_waiting() {
            filter.waiting.extend_from_slice(part);
            filter.sort();
        } else {
            output.extend(&part[..filter.pass(part)]);
        }
        output.extend(filter.ready.split());
    }
    output
}

/// Stream id, path and headers of the requests that the library reads.
fn requests(bytes: &[u8]) -> Vec<(u32, String, HeaderMap)> {
    let received = StreamReader::new(stream::iter([std::io::Result::Ok(bytes)]).chain(stream::pending()));
    let handshake = h2::server::handshake(tokio::io::join(received, tokio::io::sink())).now_or_never();
    let mut connection = handshake.and_then(Result::ok).expect("the preface is valid");
    let mut found = Vec::new();
    while let Some(Some(Ok((request, respond)))) = connection.accept().now_or_never() {
        found.push((
            respond.stream_id().as_u32(),
            request.uri().path().to_owned(),
            request.headers().clone(),
        ));
    }
    found
}

#[test]
fn each_sample_has_three_requests() {
    for sample in samples() {
        assert_eq!(requests(&rewrite(&[START, &sample].concat(), 5)).len(), 3);
    }
}
