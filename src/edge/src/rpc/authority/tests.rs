use std::collections::VecDeque;
use std::time::Duration;

use futures_util::FutureExt;
use http::Request;
use rand::prelude::IndexedRandom;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::io::{AsyncReadExt, AsyncWrite};

use super::block::put_integer;
use super::text::CODES;
use super::*;
use crate::rpc::frame_tracker::FrameTracker;
use crate::rpc::keepalive::PingPolicy;
use crate::rpc::write_coalescing::{CorkIo, cork};

/// Values that released clients send, and some that they might send.
const ODD: [&str; 14] = [
    "",
    "#initially=[http://127.0.0.1:2379]",
    "#initially=[http://a:2379;http://b:2379]",
    "http://127.0.0.1:2379",
    "https://[::1]:2379",
    "/run/etcd/etcd.sock",
    "run%2Fetcd%2Fetcd.sock",
    "unix:///run/etcd.sock",
    "user@",
    "a b",
    "a:1:2",
    "[::1",
    "h\u{400}st",
    "\\^",
];
const USUAL: [&str; 6] = [
    "127.0.0.1:2379",
    "localhost",
    "[::1]:2379",
    ":2379",
    "u@h:1",
    "etcd-0.etcd",
];

type Header = (Vec<u8>, Vec<u8>);

/// The entries of the static table that this test needs.
const STATIC: [(usize, &str, &str); 11] = [
    (1, ":authority", ""),
    (2, ":method", "GET"),
    (3, ":method", "POST"),
    (4, ":path", "/"),
    (5, ":path", "/index.html"),
    (6, ":scheme", "http"),
    (7, ":scheme", "https"),
    (16, "accept-encoding", "gzip, deflate"),
    (31, "content-type", ""),
    (38, "host", ""),
    (58, "user-agent", ""),
];

/// A client that uses every way to compress a header.
struct Client {
    random: StdRng,
    table: VecDeque<Header>,
    size_max: usize,
}

impl Client {
    fn new(seed: u64) -> Self {
        Self {
            random: StdRng::seed_from_u64(seed),
            table: VecDeque::new(),
            size_max: 4096,
        }
    }

    fn fit(&mut self) {
        let entry_size = |(name, value): &Header| 32 + name.len() + value.len();
        while self.table.iter().map(entry_size).sum::<usize>() > self.size_max {
            self.table.pop_back();
        }
    }

    fn put_text(&mut self, out: &mut Vec<u8>, text: &[u8]) {
        match coded(text).filter(|_| self.random.random_bool(0.7)) {
            Some(coded) => {
                put_integer(out, 0x80, 7, coded.len());
                out.extend(coded);
            }
            None => {
                put_integer(out, 0, 7, text.len());
                out.extend_from_slice(text);
            }
        }
    }

    fn block(&mut self, headers: &[Header]) -> Vec<u8> {
        let mut out = Vec::new();
        if self.random.random_bool(0.1) {
            for size_max in [self.random.random_range(0..200), self.random.random_range(0..4097)] {
                put_integer(&mut out, 0x20, 5, size_max);
                self.size_max = size_max;
                self.fit();
            }
        }
        for (name, value) in headers {
            self.put_header(&mut out, name, value);
        }
        out
    }

    fn put_header(&mut self, out: &mut Vec<u8>, name: &[u8], value: &[u8]) {
        let known = STATIC
            .iter()
            .map(|(index, name, value)| (*index, name.as_bytes(), value.as_bytes()));
        let seen = self.table.iter().enumerate();
        let seen = seen.map(|(entry, (name, value))| (62 + entry, &name[..], &value[..]));
        let named: Vec<_> = known.chain(seen).filter(|(_, other, _)| *other == name).collect();
        let whole = named.iter().find(|(.., other)| *other == value);
        if let Some((index, ..)) = whole
            && self.random.random_bool(0.7)
        {
            return put_integer(out, 0x80, 7, *index);
        }
        let index = named.choose(&mut self.random).map(|(index, ..)| *index);
        let index = index.filter(|_| self.random.random_bool(0.7)).unwrap_or(0);
        let (kind, bits) = *[(0x40, 6), (0x40, 6), (0, 4), (0x10, 4)]
            .choose(&mut self.random)
            .unwrap();
        put_integer(out, kind, bits, index);
        if index == 0 {
            self.put_text(out, name);
        }
        self.put_text(out, value);
        if kind == 0x40 {
            self.table.push_front((name.to_vec(), value.to_vec()));
            self.fit();
        }
    }

    /// Puts a block into frames, at random with padding, priority and a frame before it.
    fn put_frames(&mut self, out: &mut Vec<u8>, stream: u32, block: &[u8]) {
        if self.random.random_bool(0.3) {
            out.extend(frame(0x8, 0, 0, &[0, 0, 0, 1])); // WINDOW_UPDATE
        }
        let parts = self.random.random_range(1..=4);
        let mut rest = block;
        for part in 0..parts {
            let is_last = part == parts - 1;
            let len = if is_last {
                rest.len()
            } else {
                self.random.random_range(0..=rest.len())
            };
            let mut payload = rest[..len].to_vec();
            let after = &rest[len..];
            rest = after;
            let mut flags = if is_last { END_HEADERS } else { 0 };
            if part == 0 {
                flags |= END_STREAM;
                if self.random.random_bool(0.3) {
                    payload.splice(0..0, [0, 0, 0, 0, 16]);
                    flags |= PRIORITY;
                }
                if self.random.random_bool(0.3) {
                    let padding = self.random.random_range(0..20);
                    payload.insert(0, padding);
                    payload.resize(payload.len() + usize::from(padding), 0);
                    flags |= PADDED;
                }
            }
            out.extend(frame(
                if part == 0 { HEADERS } else { CONTINUATION },
                flags,
                stream,
                &payload,
            ));
        }
    }
}

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let mut out = (payload.len() as u32).to_be_bytes()[1..].to_vec();
    out.extend_from_slice(&[kind, flags]);
    out.extend_from_slice(&stream.to_be_bytes());
    out.extend_from_slice(payload);
    out
}

/// Huffman-codes `text`; `None` if it has a letter whose code is not listed here.
fn coded(text: &[u8]) -> Option<Vec<u8>> {
    let mut out = Vec::new();
    let mut bits = 0u64;
    let mut have = 0;
    for letter in text {
        let (len, code) = match letter {
            0xd0 => (19, 0x7fff2),
            0x80 => (20, 0xfffe6),
            b'\\' => (19, 0x7fff0),
            b'^' => (14, 0x3ffc),
            _ => CODES.iter().find_map(|(len, first, letters)| {
                let at = letters.iter().position(|other| other == letter)?;
                Some((*len, first + at as u32))
            })?,
        };
        bits = bits << len | u64::from(code);
        have += len;
        while have >= 8 {
            have -= 8;
            out.push((bits >> have) as u8);
        }
    }
    if have > 0 {
        out.push((bits << (8 - have)) as u8 | ((1 << (8 - have)) - 1));
    }
    Some(out)
}

/// A connection that delivers these pieces, and after them its end or nothing more. It discards what is written to it.
struct Torn {
    pieces: VecDeque<Vec<u8>>,
    ends: bool,
}

impl AsyncRead for Torn {
    fn poll_read(mut self: Pin<&mut Self>, _: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let Some(mut piece) = self.pieces.pop_front() else {
            return if self.ends { Poll::Ready(Ok(())) } else { Poll::Pending };
        };
        let rest = piece.split_off(piece.len().min(buf.remaining()));
        buf.put_slice(&piece);
        if !rest.is_empty() {
            self.pieces.push_front(rest);
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Torn {
    fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

fn preface() -> Vec<u8> {
    [&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..], &frame(4, 0, 0, b"")].concat()
}

fn corked(pieces: VecDeque<Vec<u8>>, ends: bool) -> CorkIo<Torn> {
    let frames = FrameTracker::new(PingPolicy::new(Duration::from_secs(3600)));
    cork(Torn { pieces, ends }, frames).0
}

/// The requests that the library reads from these bytes.
fn requests(pieces: VecDeque<Vec<u8>>) -> Vec<Request<()>> {
    let handshake = h2::server::handshake(corked(pieces, false));
    let mut connection = handshake.now_or_never().unwrap().unwrap();
    let mut found = Vec::new();
    let mut open = Vec::new();
    while let Some(Some(Ok((request, respond)))) = connection.accept().now_or_never() {
        found.push(request.map(drop));
        open.push(respond);
    }
    found
}

fn of(pairs: &[(&str, &str)]) -> Vec<Header> {
    let pair = |(name, value): &(&str, &str)| (name.as_bytes().to_vec(), value.as_bytes().to_vec());
    pairs.iter().map(pair).collect()
}

/// The calls are the same for every authority, every encoding of it and every split of the bytes.
#[test]
fn any_authority_means_the_same_however_it_comes() {
    let seed: u64 = match std::env::var("QUORATE_SEED") {
        Ok(seed) => seed.parse().unwrap(),
        Err(_) => 0xa0,
    };
    for seed in seed..seed + 400 {
        let mut client = Client::new(seed);
        let mut bytes = preface();
        let mut sent = Vec::new();
        let authorities: Vec<&str> = ODD.into_iter().chain(USUAL).collect();
        for stream in 0..12 {
            let authority = *authorities.choose(&mut client.random).unwrap();
            let path = *["/etcdserverpb.KV/Put", "/etcdserverpb.KV/Range", "/"]
                .choose(&mut client.random)
                .unwrap();
            let timeout = format!("{stream}m");
            let agent = "x".repeat(client.random.random_range(0..400));
            let mut pseudo = of(&[(":method", "POST"), (":scheme", "http"), (":path", path)]);
            if client.random.random_bool(0.9) {
                let at = client.random.random_range(0..=pseudo.len());
                pseudo.splice(at..at, of(&[(":authority", authority)]));
            }
            let fields = of(&[
                ("content-type", "application/grpc"),
                ("host", "somewhere"),
                ("user-agent", &agent),
                ("grpc-timeout", &timeout),
            ]);
            let block = client.block(&[pseudo, fields.clone()].concat());
            client.put_frames(&mut bytes, 2 * stream + 1, &block);
            sent.push((path, fields));
        }
        let longest = *[1, 3, 20, 200, 5000].choose(&mut client.random).unwrap();
        let mut pieces = VecDeque::new();
        let mut rest = &bytes[..];
        while !rest.is_empty() {
            let (piece, after) = rest.split_at(client.random.random_range(1..=longest).min(rest.len()));
            pieces.push_back(piece.to_vec());
            rest = after;
        }
        let got = requests(pieces);
        let got = got.iter().map(|request| {
            let fields = request.headers().iter();
            let fields = fields.map(|(name, value)| (name.as_str().as_bytes().to_vec(), value.as_bytes().to_vec()));
            (request.uri().path(), fields.collect::<Vec<_>>())
        });
        assert_eq!(got.collect::<Vec<_>>(), sent, "QUORATE_SEED={seed}");
    }
}

/// Go's encoder spells out the first authority and then refers to that entry. Neither needs a change, so both are fast.
#[test]
fn what_clients_usually_send_is_not_touched() {
    let mut table = Table::default();
    for _ in 0..3 {
        for authority in USUAL {
            let mut client = Client::new(1);
            let mut block = vec![0x83, 0x86, 0x41];
            client.put_text(&mut block, authority.as_bytes());
            assert_eq!(table.change(&block), None, "{authority}");
            assert_eq!(table.change(&[0x83, 0x86, 0xbe]), None);
        }
    }
    let mut authorities = AuthorityFilter::new();
    let put = frame(HEADERS, END_HEADERS, 1, &[0x83, 0x86, 0xbe]);
    let bytes = [preface(), put, frame(0, 1, 1, &[7; 100])].concat();
    assert_eq!(authorities.pass(&bytes), bytes.len());
    assert!(!authorities.is_waiting());
}

#[test]
fn a_client_that_breaks_the_protocol_is_left_to_the_library() {
    let block = &[0x83, 0x86, 0x81];
    let endless = [frame(HEADERS, 0, 1, block), frame(CONTINUATION, 0, 1, b"").repeat(50)].concat();
    let interrupted = [frame(HEADERS, 0, 1, block), frame(0x6, 0, 0, &[0; 8])].concat();
    let overlong = frame(HEADERS, END_HEADERS, 1, &vec![0; FRAME_BYTES_MAX + 1]);
    let padded = frame(HEADERS, END_HEADERS | PADDED, 1, &[9, 0x83]);
    for bytes in [endless, interrupted, overlong, padded] {
        let mut authorities = AuthorityFilter::new();
        let bytes = [preface(), bytes].concat();
        assert_eq!(authorities.pass(&bytes), bytes.len());
        assert_eq!(authorities.pass(b"more"), 4);
    }
}

/// At the end of the connection the library gets the bytes that were held back, and then the end.
#[tokio::test]
async fn the_end_of_a_torn_block_is_seen() {
    let whole = [preface(), frame(HEADERS, END_HEADERS, 1, &[0x83, 0x86, 0x81, 0x84])].concat();
    for len in 0..whole.len() {
        let pieces = whole[..len].chunks(5).map(<[u8]>::to_vec).collect();
        let mut got = Vec::new();
        corked(pieces, true).read_to_end(&mut got).await.unwrap();
        assert_eq!(got, whole[..len]);
    }
}
