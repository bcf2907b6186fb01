//! Follows the HTTP/2 frames of a connection, for events that the library does not report.
//!
//! In received bytes it finds pings, which the library acknowledges by itself, and frames or header blocks that never
//! end. In sent bytes it finds frames of calls: the library queues them until the client has window, and does not
//! report when they leave.

use std::time::Instant;

use super::keepalive::PingPolicy;

/// Length of the client's preface, which precedes its first frame.
pub(super) const PREFACE_LEN: usize = 24;
pub(super) const HEAD_LEN: usize = 9;

const DATA: u8 = 0x0;
pub(super) const HEADERS: u8 = 0x1;
const PING: u8 = 0x6;
pub(super) const CONTINUATION: u8 = 0x9;

/// The library reads all that has arrived before admission sees the first call, and never shrinks its table of calls.
const BURST_CALLS: usize = 1024;

/// Flag of PING frames.
const ACK: u8 = 0x1;
/// Flag of HEADERS and CONTINUATION frames.
pub(super) const END_HEADERS: u8 = 0x4;

#[derive(Debug)]
pub(crate) struct FrameTracker {
    /// Bytes of the current frame, or of the preface, that have not arrived.
    left: usize,
    head: [u8; HEAD_LEN],
    head_received: usize,
    /// Whether the next frame continues a header block.
    in_block: bool,
    /// When the frame or header block that is incomplete began to arrive.
    unfinished: Option<Instant>,
    /// Total length of all header blocks received, as encoded.
    header_bytes: u64,
    /// Calls that have arrived in this turn of the connection's task.
    calls: usize,
    sent: SentFrames,
    pub(crate) pings: PingPolicy,
}

/// The frames sent to the client.
#[derive(Debug, Default)]
struct SentFrames {
    /// Bytes of the current frame that have not been sent.
    left: usize,
    head: [u8; HEAD_LEN],
    head_sent: usize,
}

impl SentFrames {
    /// Returns whether a DATA or HEADERS frame starts in these bytes.
    fn pass(&mut self, mut bytes: &[u8]) -> bool {
        let mut of_call = false;
        while !bytes.is_empty() {
            let payload = self.left.min(bytes.len());
            self.left -= payload;
            bytes = &bytes[payload..];
            let part = bytes.len().min(HEAD_LEN - self.head_sent);
            self.head[self.head_sent..self.head_sent + part].copy_from_slice(&bytes[..part]);
            self.head_sent += part;
            bytes = &bytes[part..];
            if self.head_sent == HEAD_LEN {
                self.head_sent = 0;
                let [a, b, c, kind, ..] = self.head;
                self.left = u32::from_be_bytes([0, a, b, c]) as usize;
                of_call |= matches!(kind, DATA | HEADERS);
            }
        }
        of_call
    }
}

impl FrameTracker {
    pub(crate) fn new(pings: PingPolicy) -> Self {
        Self {
            left: PREFACE_LEN,
            head: [0; HEAD_LEN],
            head_received: 0,
            in_block: false,
            unfinished: None,
            header_bytes: 0,
            calls: 0,
            sent: SentFrames::default(),
            pings,
        }
    }

    /// When the frame or header block that is incomplete began to arrive, accurate to the read.
    pub(crate) fn unfinished(&self) -> Option<Instant> {
        self.unfinished
    }

    /// Total length of all header blocks received, as encoded.
    pub(crate) fn header_bytes(&self) -> u64 {
        self.header_bytes
    }

    /// Whether so many calls have arrived in this turn that further ones should stay in the socket.
    pub(crate) fn is_burst(&self) -> bool {
        self.calls > BURST_CALLS
    }

    /// Returns whether the turn was a burst.
    pub(crate) fn end_turn(&mut self) -> bool {
        std::mem::take(&mut self.calls) > BURST_CALLS
    }

    /// Follows the frames in bytes that were just read.
    pub(crate) fn read(&mut self, mut bytes: &[u8]) {
        let mut began = false;
        while !bytes.is_empty() {
            if self.left > 0 {
                let payload = self.left.min(bytes.len());
                self.left -= payload;
                bytes = &bytes[payload..];
                continue;
            }
            began |= self.head_received == 0 && !self.in_block;
            let (part, rest) = bytes.split_at(bytes.len().min(HEAD_LEN - self.head_received));
            self.head[self.head_received..self.head_received + part.len()].copy_from_slice(part);
            self.head_received += part.len();
            bytes = rest;
            if self.head_received == HEAD_LEN {
                self.head_received = 0;
                self.frame();
            }
        }
        let complete = self.left == 0 && self.head_received == 0 && !self.in_block;
        if complete {
            self.unfinished = None;
        } else if began || self.unfinished.is_none() {
            self.unfinished = Some(Instant::now());
        }
    }

    /// Follows the frames in bytes that are being sent to the client.
    pub(crate) fn sends(&mut self, bytes: &[u8]) {
        if self.sent.pass(bytes) {
            self.pings.sent();
        }
    }

    /// Handles the complete head of a frame.
    fn frame(&mut self) {
        let [a, b, c, kind, flags, ..] = self.head;
        self.calls += usize::from(kind == HEADERS);
        let len = u32::from_be_bytes([0, a, b, c]);
        self.left = len as usize;
        match kind {
            HEADERS => self.pings.call_began(),
            PING if flags & ACK == 0 => self.pings.ping(Instant::now()),
            _ => {}
        }
        if kind == HEADERS || kind == CONTINUATION {
            self.in_block = flags & END_HEADERS == 0;
            self.header_bytes += u64::from(len);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    const PING_FRAME: [u8; 17] = [0, 0, 8, PING, 0, 0, 0, 0, 0, 1, 2, 3, 4, 5, 6, 7, 8];

    fn frames() -> FrameTracker {
        let mut frames = FrameTracker::new(PingPolicy::new(Duration::from_secs(3600)));
        frames.read(&[0; PREFACE_LEN]);
        frames
    }

    #[test]
    fn pings_are_counted_however_the_bytes_are_cut() {
        let mut bytes = vec![0; PREFACE_LEN];
        for _ in 0..4 {
            bytes.extend_from_slice(&[0, 0, 4, 0x8, 0, 0, 0, 0, 0, 0, 0, 0, 1]); // WINDOW_UPDATE
            bytes.extend_from_slice(&PING_FRAME);
        }
        for size in 1..bytes.len() {
            let mut frames = FrameTracker::new(PingPolicy::new(Duration::from_secs(3600)));
            bytes.chunks(size).for_each(|chunk| frames.read(chunk));
            assert_eq!(frames.pings.strikes(), 3, "in pieces of {size}");
            assert_eq!(frames.unfinished(), None);
        }
    }

    #[test]
    fn responses_and_acks_are_no_strikes() {
        let mut frames = frames();
        let mut ack = PING_FRAME;
        ack[4] = ACK;
        for _ in 0..10 {
            frames.read(&ack);
            frames.pings.update(true);
            frames.pings.sent();
            frames.read(&PING_FRAME);
        }
        assert_eq!(frames.pings.strikes(), 0);
    }

    #[test]
    fn response_frames_allow_more_pings_and_ping_acks_do_not() {
        let data = [&[0, 0, 40, DATA, 0, 0, 0, 0, 1][..], &[PING; 40]].concat();
        let ack = [&[0, 0, 8, PING, ACK, 0, 0, 0, 0][..], &[DATA; 8]].concat();
        let update = [0, 0, 4, 0x8, 0, 0, 0, 0, 0, 0, 0, 0, 1];
        for size in 1..60 {
            let mut frames = frames();
            for _ in 0..10 {
                for part in [&data, &ack, &update.to_vec(), &ack] {
                    part.chunks(size).for_each(|bytes| frames.sends(bytes));
                }
                frames.read(&PING_FRAME);
                assert_eq!(frames.pings.strikes(), 0, "in pieces of {size}");
            }
            for strikes in 1..3 {
                ack.chunks(size).for_each(|bytes| frames.sends(bytes));
                frames.read(&PING_FRAME);
                assert_eq!(frames.pings.strikes(), strikes, "in pieces of {size}");
            }
        }
    }

    #[test]
    fn what_has_begun_and_not_ended_is_known() {
        let mut frames = frames();
        assert_eq!(frames.unfinished(), None);
        frames.read(&[0, 0]);
        let since = frames.unfinished().unwrap();
        frames.read(&[5, HEADERS, 0, 0, 0, 0, 1, 1, 2, 3]);
        assert_eq!(frames.unfinished(), Some(since), "still the same frame");
        frames.read(&[4, 5]);
        assert_eq!(frames.unfinished(), Some(since), "its header block goes on");
        frames.read(&[0, 0, 1, CONTINUATION, 0, 0, 0, 0, 1, 1]);
        assert_eq!(frames.unfinished(), Some(since));
        frames.read(&[0, 0, 1, CONTINUATION, END_HEADERS, 0, 0, 0, 1, 1]);
        assert_eq!(frames.unfinished(), None);
        assert_eq!(frames.header_bytes(), 7);
        // One read that ends a frame and starts the next.
        frames.read(&PING_FRAME[..3]);
        let since = frames.unfinished().unwrap();
        std::thread::sleep(Duration::from_millis(2));
        frames.read(&[&PING_FRAME[3..], &PING_FRAME[..3]].concat());
        assert!(frames.unfinished().unwrap() > since);
    }
}
