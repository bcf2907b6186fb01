//! Forwards the bytes of one direction of one connection, with the faults of its pair of members.

use std::collections::VecDeque;
use std::io;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use tokio::io::AsyncWriteExt;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::watch;
use tokio::time::Instant;

use super::{Fault, LinkSettings, Pair};

const READ_BYTES: usize = 64 << 10;
/// How many bytes the proxy holds back on a delayed or slow link. Beyond that it stops reading, so the sender blocks as
/// it does when the TCP window is full.
const UNDERWAY_BYTES: usize = 4 << 20;

/// Why the direction ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    /// The source closed the connection, and the sink has received all bytes and the FIN.
    Finished,
    SourceFailed,
    SinkFailed,
    /// The link refuses connections, or was reset.
    Reset,
}

/// Bytes that were read from the source and not yet written to the sink.
#[derive(Default)]
struct InFlight {
    /// Each part with the time at which it may be written.
    parts: VecDeque<(Instant, Bytes)>,
    bytes: usize,
    /// The time of the last part. Later parts are never due earlier, so that jitter does not reorder bytes.
    last_due: Option<Instant>,
}

pub(super) async fn pump(
    source: &OwnedReadHalf,
    sink: &mut OwnedWriteHalf,
    pair: &Pair,
    mut line: watch::Receiver<LinkSettings>,
    resets: u64,
    segment_bytes: usize,
) -> End {
    let mut in_flight = InFlight::default();
    let mut buffer = BytesMut::new();
    let mut ended = false;
    let mut is_stalled = false;
    let mut not_before = Instant::now();
    loop {
        let now_line = *line.borrow_and_update();
        let fault = now_line.fault;
        if fault.refuse || now_line.resets != resets {
            return End::Reset;
        }
        if ended && in_flight.parts.is_empty() && !fault.cut {
            return match sink.shutdown().await {
                Ok(()) => End::Finished,
                Err(_) => End::SinkFailed,
            };
        }
        let due = in_flight.parts.front().map(|(due, _)| (*due).max(not_before));
        let now = Instant::now();
        let writes = !fault.cut && due.is_some_and(|due| due <= now);
        let reads = !fault.cut && !ended && in_flight.bytes < UNDERWAY_BYTES;
        tokio::select! {
            biased;
            changed = line.changed() => if changed.is_err() { return End::Reset },
            ready = sink.writable(), if writes => {
                if ready.is_err() {
                    return End::SinkFailed;
                }
                let Some((_, part)) = in_flight.parts.front_mut() else { continue };
                let allowed = match pair.admit(part.len(), fault.bytes_per_s) {
                    Ok(allowed) => allowed,
                    Err(later) => { not_before = later; continue }
                };
                match sink.try_write(&part[..allowed]) {
                    Ok(written) => {
                        pair.carried.fetch_add(written as u64, Ordering::Relaxed);
                        in_flight.passed(written);
                    }
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                    Err(_) => return End::SinkFailed,
                }
            }
            ready = source.readable(), if reads => {
                if ready.is_err() {
                    return End::SourceFailed;
                }
                buffer.reserve(READ_BYTES);
                match source.try_read_buf(&mut buffer) {
                    Ok(0) => ended = true,
                    Ok(_) => {
                        // Read the faults again after the bytes: a test may have set a fault and then caused these
                        // bytes, while this task still had the old faults.
                        let fault = line.borrow().fault;
                        let mut part = buffer.split();
                        is_stalled |= fault.segment_bytes_max.is_some_and(|max| part.len().min(segment_bytes) > max);
                        if is_stalled {
                            continue;
                        }
                        if fault.flips_one_in.is_some_and(|parts| rand::random_ratio(1, parts)) {
                            let bit = rand::random_range(0..part.len() * 8);
                            part[bit / 8] ^= 1 << (bit % 8);
                        }
                        in_flight.sent(part.freeze(), fault);
                    }
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                    Err(_) => return End::SourceFailed,
                }
            }
            () = tokio::time::sleep_until(due.unwrap_or(now)), if due.is_some() && !writes && !fault.cut => {}
        }
    }
}

impl InFlight {
    fn sent(&mut self, part: Bytes, fault: Fault) {
        let jitter = fault.jitter.mul_f64(rand::random());
        let mut due = Instant::now();
        if fault.delay + jitter > Duration::ZERO {
            due += fault.delay + jitter;
        }
        let due = self.last_due.map_or(due, |last| last.max(due));
        self.last_due = Some(due);
        self.bytes += part.len();
        self.parts.push_back((due, part));
    }

    fn passed(&mut self, written: usize) {
        self.bytes -= written;
        if let Some((_, part)) = self.parts.front_mut() {
            part.advance(written);
            if part.is_empty() {
                self.parts.pop_front();
            }
        }
    }
}
