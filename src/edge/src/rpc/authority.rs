//! Removes invalid `:authority` headers from requests, because the HTTP/2 library would refuse the calls.
//!
//! Go's server ignores that header, and released clients send many things that are not `host:port`:
//! `#initially=[http://a:2379;…]` (Go 3.5.0), `http://127.0.0.1:2379` (etcdctl 3.4), paths of unix sockets, or nothing.
//! The library resets such a call before our code sees it. Nothing here uses the value, so it is removed before the
//! library reads it.
//!
//! ```text
//! socket ─► Authorities ─┬─ usually: the bytes that were read, unchanged ──────────────────────► library
//!                        └─ a header block that is incomplete or must change: `waiting` ─► `ready` ─► library
//! ```
//!
//! A removed header is also missing from the library's copy of the client's compression table. `block` tracks the
//! missing entries and renumbers references to the others.
//!
//! Invariant: frames keep their order, and the library receives a header block that was held back only when it is
//! complete.

mod block;
#[cfg(any(test, feature = "testing"))]
pub mod properties;
mod text;

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncRead, ReadBuf};
use tokio_util::io::poll_read_buf;

use self::block::Table;
use super::frame_tracker::{CONTINUATION, END_HEADERS, HEAD_LEN, HEADERS, PREFACE_LEN};

const END_STREAM: u8 = 0x1;
const PADDED: u8 = 0x8;
const PRIORITY: u8 = 0x20;
/// Length of the priority fields in front of the block.
const PRIORITY_LEN: usize = 5;

/// Longest frame payload that the library accepts by default.
const FRAME_BYTES_MAX: usize = 16_384;
/// Most CONTINUATION frames of a header block. The library's own limit is lower, so it closes the connection first.
const CONTINUATIONS_MAX: usize = 16;
/// How much is read at a time while a header block is incomplete.
const READ_BYTES: usize = 4096;

/// The client's bytes on their way to the library.
#[derive(Debug)]
pub(crate) struct AuthorityFilter {
    frames: Frames,
    /// Starts with a frame that cannot be classified before more bytes arrive.
    waiting: BytesMut,
    /// Checked bytes that the library has not read yet.
    ready: BytesMut,
}

#[derive(Debug)]
struct Frames {
    table: Table,
    /// Remaining bytes of the current frame, or of the preface, that contain no headers.
    left: usize,
    /// The client broke the protocol. All further bytes pass unchanged, and the library reports the error.
    is_broken: bool,
}

/// The decision about the next bytes.
enum Next {
    /// This many bytes pass unchanged.
    Unchanged(usize),
    /// This many bytes are replaced by the given ones.
    Changed(usize, Vec<u8>),
    Incomplete,
}

impl AuthorityFilter {
    pub(crate) fn new() -> Self {
        Self {
            frames: Frames {
                table: Table::default(),
                left: PREFACE_LEN,
                is_broken: false,
            },
            waiting: BytesMut::new(),
            ready: BytesMut::new(),
        }
    }

    /// Checks bytes that were just read, while `waiting` is empty. Returns how many of them the library may read
    /// unchanged; the rest is kept here.
    pub(crate) fn pass(&mut self, bytes: &[u8]) -> usize {
        let mut at = 0;
        while at < bytes.len() {
            match self.frames.next(&bytes[at..]) {
                Next::Unchanged(len) => at += len,
                Next::Changed(len, frames) => {
                    self.ready.extend_from_slice(&frames);
                    self.waiting.extend_from_slice(&bytes[at + len..]);
                    self.sort();
                    break;
                }
                Next::Incomplete => {
                    self.waiting.extend_from_slice(&bytes[at..]);
                    break;
                }
            }
        }
        at
    }

    /// Copies checked bytes into `buf`. False if there are none.
    pub(crate) fn deliver(&mut self, buf: &mut ReadBuf<'_>) -> bool {
        if self.ready.is_empty() {
            return false;
        }
        let len = self.ready.len().min(buf.remaining());
        buf.put_slice(&self.ready[..len]);
        self.ready.advance(len);
        if self.ready.is_empty() {
            self.ready = BytesMut::new();
        }
        true
    }

    pub(crate) fn waiting_bytes(&self) -> usize {
        self.waiting.len()
    }

    pub(crate) fn is_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Reads more bytes behind the incomplete frame and shows them to `look`. At the end of the connection the library
    /// gets the incomplete frame as it is.
    pub(crate) fn poll_more<S: AsyncRead + Unpin>(
        &mut self,
        io: &mut S,
        cx: &mut Context<'_>,
        look: impl FnOnce(&[u8]),
    ) -> Poll<io::Result<()>> {
        let before = self.waiting.len();
        self.waiting.reserve(READ_BYTES);
        if ready!(poll_read_buf(Pin::new(io), cx, &mut self.waiting))? == 0 {
            self.frames.is_broken = true;
        }
        look(&self.waiting[before..]);
        self.sort();
        Poll::Ready(Ok(()))
    }

    fn sort(&mut self) {
        while !self.waiting.is_empty() {
            match self.frames.next(&self.waiting) {
                Next::Unchanged(len) => {
                    self.ready.extend_from_slice(&self.waiting[..len]);
                    self.waiting.advance(len);
                }
                Next::Changed(len, frames) => {
                    self.ready.extend_from_slice(&frames);
                    self.waiting.advance(len);
                }
                Next::Incomplete => return,
            }
        }
        self.waiting = BytesMut::new();
    }
}

impl Frames {
    /// Decides about the next bytes. `bytes` must not be empty.
    fn next(&mut self, bytes: &[u8]) -> Next {
        if self.is_broken {
            return Next::Unchanged(bytes.len());
        }
        if self.left > 0 {
            let len = self.left.min(bytes.len());
            self.left -= len;
            return Next::Unchanged(len);
        }
        let Some(head) = Head::read(bytes) else {
            return Next::Incomplete;
        };
        if head.kind != HEADERS {
            self.left = head.len;
            return Next::Unchanged(HEAD_LEN);
        }
        let total = match block_len(&head, bytes) {
            Ok(Some(total)) => total,
            Ok(None) => return Next::Incomplete,
            Err(Broken) => {
                self.is_broken = true;
                return Next::Unchanged(bytes.len());
            }
        };
        let payload = &bytes[HEAD_LEN..HEAD_LEN + head.len];
        let Some(first) = without_padding(head.flags, payload) else {
            self.is_broken = true;
            return Next::Unchanged(bytes.len());
        };
        let changed = if head.flags & END_HEADERS != 0 {
            self.table.change(first)
        } else {
            let mut whole = first.to_vec();
            let mut rest = &bytes[HEAD_LEN + head.len..total];
            while let Some(head) = Head::read(rest) {
                whole.extend_from_slice(&rest[HEAD_LEN..HEAD_LEN + head.len]);
                rest = &rest[HEAD_LEN + head.len..];
            }
            self.table.change(&whole)
        };
        match changed {
            Some(block) => Next::Changed(total, frames_of(&head, &block)),
            None => Next::Unchanged(total),
        }
    }
}

struct Broken;

struct Head {
    len: usize,
    kind: u8,
    flags: u8,
    stream: [u8; 4],
}

impl Head {
    fn read(bytes: &[u8]) -> Option<Self> {
        let [a, b, c, kind, flags, stream @ ..] = *bytes.first_chunk::<HEAD_LEN>()?;
        Some(Self {
            len: u32::from_be_bytes([0, a, b, c]) as usize,
            kind,
            flags,
            stream,
        })
    }
}

/// Length of all frames of the header block whose first frame starts `bytes`; `None` while some of it is missing.
fn block_len(first: &Head, bytes: &[u8]) -> Result<Option<usize>, Broken> {
    let mut total = HEAD_LEN + first.len;
    let mut len = first.len;
    let mut flags = first.flags;
    for _ in 0..=CONTINUATIONS_MAX {
        if len > FRAME_BYTES_MAX {
            return Err(Broken);
        }
        if total > bytes.len() {
            return Ok(None);
        }
        if flags & END_HEADERS != 0 {
            return Ok(Some(total));
        }
        let Some(next) = Head::read(&bytes[total..]) else {
            return Ok(None);
        };
        if next.kind != CONTINUATION || next.stream != first.stream {
            return Err(Broken);
        }
        total += HEAD_LEN + next.len;
        len = next.len;
        flags = next.flags;
    }
    Err(Broken)
}

/// The part of a HEADERS frame that belongs to the header block.
fn without_padding(flags: u8, payload: &[u8]) -> Option<&[u8]> {
    let mut start = 0;
    let mut end = payload.len();
    if flags & PADDED != 0 {
        end = end.checked_sub(usize::from(*payload.first()?))?;
        start += 1;
    }
    if flags & PRIORITY != 0 {
        start += PRIORITY_LEN;
    }
    payload.get(start..end)
}

/// Puts a header block into frames again. Padding and priority are dropped, because the library ignores them.
fn frames_of(first: &Head, block: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(HEAD_LEN + block.len());
    let mut kind = HEADERS;
    let mut flags = first.flags & END_STREAM;
    let mut rest = block;
    loop {
        let (part, after) = rest.split_at(rest.len().min(FRAME_BYTES_MAX));
        if after.is_empty() {
            flags |= END_HEADERS;
        }
        out.extend_from_slice(&(part.len() as u32).to_be_bytes()[1..]);
        out.extend_from_slice(&[kind, flags]);
        out.extend_from_slice(&first.stream);
        out.extend_from_slice(part);
        if after.is_empty() {
            return out;
        }
        kind = CONTINUATION;
        flags = 0;
        rest = after;
    }
}

#[cfg(test)]
mod tests;
