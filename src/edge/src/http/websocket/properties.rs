//! Invariants of the frames of a WebSocket, whatever the input. Seeded tests and a fuzz target call [`check`].

use futures_util::{FutureExt, stream};
use tokio_util::io::StreamReader;

use super::{BINARY, CLOSE, CONTINUATION, PING, Reader, Received, TEXT};

pub fn samples() -> Vec<Vec<u8>> {
    vec![
        [
            frame(TEXT, b"{"),
            frame(0x80 | PING, b"?"),
            frame(0x80 | CONTINUATION, b"}"),
        ]
        .concat(),
        [frame(0x80 | BINARY, &[7; 130]), frame(0x80 | CLOSE, b"\x03\xe8bye")].concat(),
    ]
}

/// Panics if a property does not hold for this input.
pub fn check(input: &[u8]) {
    assert_eq!(
        read(input, usize::MAX),
        read(input, 1),
        "the result depends on how the frames arrive"
    );

    let (first, second) = input.split_at(input.len() / 3);
    let (payload, events, _) = read(&[frame(BINARY, first), frame(0x80 | CONTINUATION, second)].concat(), 7);
    assert_eq!(payload, input, "a round trip changes the message");
    assert_eq!(events, [(input.len(), Received::End)]);
}

/// A frame as clients send it.
pub(super) fn frame(first: u8, payload: &[u8]) -> Vec<u8> {
    const MASK: [u8; 4] = [1, 2, 3, 4];
    let mut frame = match payload.len() {
        len @ ..126 => vec![first, 0x80 | len as u8],
        len @ ..0x10000 => [&[first, 0xfe][..], &(len as u16).to_be_bytes()].concat(),
        len => [&[first, 0xff][..], &(len as u64).to_be_bytes()].concat(),
    };
    frame.extend(MASK);
    frame.extend(payload.iter().zip(MASK.iter().cycle()).map(|(byte, mask)| byte ^ mask));
    frame
}

/// The payload of all messages, the other events with their positions in it, and the error at the end.
fn read(input: &[u8], part_bytes: usize) -> (Vec<u8>, Vec<(usize, Received)>, String) {
    let mut reader = Reader::new(StreamReader::new(stream::iter(
        input.chunks(part_bytes).map(std::io::Result::Ok),
    )));
    let mut payload = Vec::new();
    let mut events = Vec::new();
    loop {
        match reader.next().now_or_never().expect("all bytes have arrived") {
            Ok(Received::Part(part)) => payload.extend(part),
            Ok(event) => events.push((payload.len(), event)),
            Err(error) => return (payload, events, error.to_string()),
        }
    }
}
