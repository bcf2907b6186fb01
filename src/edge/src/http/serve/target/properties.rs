//! Invariants of the escaping of request targets, whatever the input. Seeded tests and a fuzz target call [`check`].

use super::Position;

pub fn samples() -> Vec<Vec<u8>> {
    vec![
        "PUT /<é>`?a=\"#\" HTTP/1.1\r\nX: a <b>\r\n\r\nGET /<c>".into(),
        b"\r\nGET /\xff HTTP/1.0\nA: b\n\n\r\n".into(),
    ]
}

/// Panics if a property does not hold for this input.
pub fn check(input: &[u8]) {
    for part_bytes in [1, usize::MAX] {
        let mut position = Position::default();
        let mut output = Vec::new();
        for part in input.chunks(part_bytes) {
            output.extend(position.advance(part).as_deref().unwrap_or(part));
        }
        // The parser of the HTTP library decides where the target and the head end.
        let mut headers = [httparse::EMPTY_HEADER; 100];
        let mut request = httparse::Request::new(&mut headers);
        let Ok(httparse::Status::Complete(end)) = request.parse(&output) else {
            continue;
        };
        assert_eq!(position, Position::AfterHead((output.len() - end) as u64));
        let target = request.path.expect("the head is complete");
        let start = target.as_ptr().addr() - output.as_ptr().addr();
        let before = &output[..start];
        let after = &output[start + target.len()..];
        assert!(
            input.starts_with(before) && input.ends_with(after),
            "more than the target has changed"
        );
        assert!(
            !target.starts_with('/') || target.parse::<http::Uri>().is_ok(),
            "the library refuses {target}"
        );
    }
}
