//! Collects a body, or one message of a stream.
//!
//! The buffer grows with the bytes that arrive, and never waits for that memory. If there is none, the upload waits
//! once in a second budget, for all that it can still need. Holders of the second budget need nothing more, so uploads
//! can't block each other.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, timeout_at};

use super::ticket::LongLived;
use super::{ANONYMOUS_BYTES_MAX, Cause, Charge, Refusal, Ticket};

/// Bodies up to this length count as overhead of their request, so they never wait behind large ones.
const SMALL_BYTES: usize = 4 << 10;
/// The bytes that a client has sent, in the socket or in the window of HTTP/2, while its upload waits for memory.
const UNREAD_BYTES: usize = 96 << 10;
/// How many uploads of one connection may wait for memory. Their unread bytes occupy the connection's window of HTTP/2,
/// which the other uploads need to finish.
pub(crate) const WAITING_MAX: usize = 112;

/// How often the speed of a client is checked. From the first check on, the request counts as long-lived.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A client has stalled if it sends less than this in [`SLOW_CHECKS_MAX`] intervals in a row.
const INTERVAL_BYTES_MIN: usize = 16 << 10;
const SLOW_CHECKS_MAX: u32 = 2;
/// How long an upload waits in a queue in which more uploads stall than complete.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(5);

/// A complete body or message. Its memory is reserved until this is dropped.
#[derive(Default)]
pub struct Received {
    pub bytes: Bytes,
    _memory: Option<Box<Memory>>,
}

impl Received {
    /// For bytes that are charged in another way.
    pub(crate) fn unreserved(bytes: Bytes) -> Self {
        Self { bytes, _memory: None }
    }
}

#[derive(Default)]
struct Memory {
    bytes: usize,
    charges: Vec<Charge>,
    permit: Option<Charge>,
    long_lived: Option<LongLived>,
}

pub(crate) struct Upload {
    ticket: Ticket,
    buffer: Vec<u8>,
    /// The most that this upload can need.
    limit: usize,
    memory: Memory,
    deadline: Instant,
    next_check: Instant,
    checked_bytes: usize,
    slow_checks: u32,
}

impl Upload {
    /// The deadline begins now.
    pub fn new(ticket: &Ticket, limit: usize) -> Self {
        let now = Instant::now();
        Self {
            ticket: ticket.clone(),
            buffer: Vec::new(),
            limit,
            memory: Memory::default(),
            deadline: now + ticket.admission().body_deadline,
            next_check: now + CHECK_INTERVAL,
            checked_bytes: 0,
            slow_checks: 0,
        }
    }

    pub fn bytes(&self) -> &[u8] {
        &self.buffer
    }

    /// Refuses a length before the bytes arrive.
    pub fn check_length(&self, bytes: usize) -> Result<(), Refusal> {
        self.ticket.check_length(bytes)?;
        if bytes > self.limit {
            Err(Refusal::TooLarge { limit: self.limit })
        } else {
            Ok(())
        }
    }

    /// Lowers the limit to a length that the client has announced.
    pub fn limit_to(&mut self, bytes: usize) {
        self.limit = self.limit.min(bytes);
    }

    /// Waits for the client, until the deadline, or until the client has stalled and others need its memory.
    pub async fn receive<T>(&mut self, next: impl Future<Output = T>) -> Result<T, Refusal> {
        let mut next = pin!(next);
        // Most bodies have arrived with their headers, and need no timer.
        if let Poll::Ready(received) = poll_fn(|cx| Poll::Ready(next.as_mut().poll(cx))).await {
            return Ok(received);
        }
        Box::pin(async {
            loop {
                match timeout_at(self.next_check.min(self.deadline), &mut next).await {
                    Ok(received) => return Ok(received),
                    Err(_) => self.check_speed().await?,
                }
            }
        })
        .await
    }

    async fn check_speed(&mut self) -> Result<(), Refusal> {
        let now = Instant::now();
        if now >= self.deadline {
            return Err(Refusal::Timeout);
        }
        let is_slow = self.buffer.len() - self.checked_bytes < INTERVAL_BYTES_MIN;
        self.slow_checks = if is_slow { self.slow_checks + 1 } else { 0 };
        self.checked_bytes = self.buffer.len();
        self.next_check = now + CHECK_INTERVAL;
        let queue = &self.ticket.budgets().queue;
        let is_in_the_way = self.memory.bytes > SMALL_BYTES && queue.account.has_waiters()
            || self.ticket.admission().is_short_of_memory();
        if self.slow_checks >= SLOW_CHECKS_MAX && is_in_the_way {
            queue.report_stall();
            return Err(self.ticket.refuse(Cause::Stalled));
        }
        if self.memory.long_lived.is_none() && !self.ticket.is_kept_open() {
            self.memory.long_lived = Some(self.ticket.hold(0).await?);
        }
        Ok(())
    }

    pub async fn append(&mut self, bytes: &[u8]) -> Result<(), Refusal> {
        let len = self.buffer.len() + bytes.len();
        self.check_length(len)?;
        if len > self.buffer.capacity() {
            // Doubling keeps the cost of copies linear.
            let capacity = (2 * len)
                .min(if len <= SMALL_BYTES { SMALL_BYTES } else { usize::MAX })
                .min(self.limit);
            self.reserve(capacity).await?;
            self.buffer.reserve_exact(capacity - self.buffer.len());
        }
        self.buffer.extend_from_slice(bytes);
        Ok(())
    }

    /// Raises the reserved memory to `bytes`, which is within the limit.
    pub async fn reserve(&mut self, bytes: usize) -> Result<(), Refusal> {
        if bytes <= self.memory.bytes || self.memory.permit.is_some() {
            return Ok(());
        }
        let more = bytes - self.memory.bytes;
        let charge = if bytes <= SMALL_BYTES {
            Some(self.ticket.charge(more)?)
        } else {
            self.ticket.budgets().arrived.try_charge(more)
        };
        match charge {
            Some(charge) => self.memory.charges.push(charge),
            None => {
                self.memory.long_lived = None;
                self.memory.permit = Some(Box::pin(self.wait_for_memory()).await?);
                self.memory.charges.clear();
                // The wait was not the client's fault.
                self.slow_checks = 0;
                self.next_check = Instant::now() + CHECK_INTERVAL;
            }
        }
        self.memory.bytes = bytes;
        Ok(())
    }

    async fn wait_for_memory(&self) -> Result<Charge, Refusal> {
        let ticket = &self.ticket;
        let queue = &self.ticket.budgets().queue;
        let mut acquire = pin!(queue.acquire(if ticket.is_anonymous() {
            self.limit.min(2 * ANONYMOUS_BYTES_MAX)
        } else {
            self.limit
        }));
        if let Poll::Ready(permit) = poll_fn(|cx| Poll::Ready(acquire.as_mut().poll(cx))).await {
            return Ok(permit);
        }
        let waiting = Waiting(&ticket.connection().waiting);
        if waiting.0.fetch_add(1, Relaxed) < WAITING_MAX {
            let _unread = ticket.hold(UNREAD_BYTES.min(self.limit)).await?;
            let progress = queue.progress();
            while queue.progress() >= progress && Instant::now() < self.deadline {
                let until = (Instant::now() + QUEUE_TIMEOUT).min(self.deadline);
                if let Ok(permit) = timeout_at(until, &mut acquire).await {
                    return Ok(permit);
                }
            }
        }
        Err(ticket.refuse(Cause::Bodies))
    }

    /// Ends the upload. Its memory now belongs to the result.
    pub async fn finish(&mut self) -> Result<Received, Refusal> {
        let mut memory = std::mem::take(&mut self.memory);
        memory.long_lived = None;
        if memory.bytes > SMALL_BYTES {
            self.ticket.budgets().queue.report_completion();
            // The handler of a watch or a lock may keep its message for days, so other uploads must not wait for it.
            if self.ticket.is_kept_open() {
                memory = Memory {
                    long_lived: Some(Box::pin(self.ticket.hold(memory.bytes.max(self.buffer.len()))).await?),
                    ..Memory::default()
                };
            }
        }
        Ok(Received {
            bytes: std::mem::take(&mut self.buffer).into(),
            _memory: Some(Box::new(memory)),
        })
    }
}

struct Waiting<'a>(&'a AtomicUsize);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}
