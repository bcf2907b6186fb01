//! The queue of commands that wait to be sent, and the limit on batches in flight.

use super::in_flight::Waiter;
use super::progress::{ApplyClock, Progress};
use crate::batch::Batch;
use bytes::BytesMut;
use parking_lot::Mutex;
use quorate_store::command::{self, Command, FIRST_LEVEL, Principal, level_of};
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// A batch is closed at this size. A larger one would save little, because many commands share its sync already, and
/// would need larger messages to peers. A single larger command becomes a batch of its own.
const BATCH_BYTES: usize = 1 << 20;

/// A batch is closed after this time, because it is dropped as a whole when its first command has waited for too long.
/// Commands wait that long only while no leader is known.
const BATCH_AGE_MAX: Duration = Duration::from_millis(500);

/// Buffer size of the first batch. Later buffers start a little larger than the recent batches.
const BATCH_BYTES_MIN: usize = 512;

/// Batches that may be in flight at once: one is written while the one before is applied.
pub const BATCHES_IN_FLIGHT: usize = 2;

/// With a slow disk or link a batch is in flight for long, and new commands would wait for an extra round trip. So
/// another batch may be sent when the last one was sent this long ago, up to [`BATCHES_IN_FLIGHT_MAX`] in flight. With
/// quick disks and links a slot is free earlier, and commands keep sharing few batches.
pub const PIPELINE_INTERVAL: Duration = Duration::from_millis(20);

const BATCHES_IN_FLIGHT_MAX: usize = 16;

/// While many clients write, the responses to one batch bring the next commands one after the other. Sent at once, the
/// first of them would make a small batch, which costs as much CPU as a large one. So a batch with less than half the
/// usual number of commands lingers, until this long after the last one was sent.
const LINGER: Duration = Duration::from_millis(2);

/// Batches that usually have fewer commands don't linger, because that would delay more than it saves.
const LINGER_MIN_COMMANDS: usize = 16;

/// Batches linger only after this many large ones. A single burst makes fewer, so the write after it does not wait.
const LINGER_AFTER_BATCHES: u32 = 16;

#[derive(Default)]
pub struct Queue {
    pub batches: VecDeque<OpenBatch>,
    pub commands: usize,
    pub bytes: usize,
    /// Bytes of batches that have left the queue and are not completed.
    pub in_flight_bytes: usize,
    /// Bytes of the last batch that left the queue, or a little less than this was before. Large and small batches often
    /// alternate, and a buffer that grows is copied.
    usual_bytes: usize,
    /// Commands of the last batches: those of the last one, or half of what this was before.
    usual_commands: usize,
    /// Counts the batches while `usual_commands` is large. Each other batch halves it.
    large_batches: u32,
    pub apply_clock: Arc<ApplyClock>,
}

/// A command that has joined a batch.
pub struct Queued {
    /// Whether the proposer has to be woken: for the first command of a batch, and once a batch that lingers has enough
    /// commands. To wake it for every command would cost more CPU than the command.
    pub wakes: bool,
    pub progress: Arc<Progress>,
}

pub struct OpenBatch {
    pub buffer: BytesMut,
    pub waiters: Vec<Waiter>,
    /// The stored values that its puts keep. They count towards its size, because each member loads them to apply it.
    pub kept_bytes: usize,
    /// When its first command was queued.
    pub queued_at: Instant,
    /// True if one of the commands can make the store larger.
    pub grows_store: bool,
    /// The highest feature level of the commands.
    pub level: u32,
    pub progress: Arc<Progress>,
}

impl Queue {
    /// Bytes that are queued or in flight, and will need room in the log.
    pub fn outstanding(&self) -> usize {
        self.bytes + self.in_flight_bytes
    }

    /// Adds a command.
    pub fn push(
        &mut self,
        principal: &Principal,
        command: &Command,
        grows_store: bool,
        waiter: Waiter,
        now: Instant,
    ) -> Queued {
        let before = self.fill();
        self.open_batch(now);
        Queued {
            progress: self.append(principal, command, grows_store, waiter),
            wakes: self.fill() != before,
        }
    }

    /// Begins a batch, unless the newest one takes more commands.
    pub fn open_batch(&mut self, now: Instant) {
        let is_closed = |open: &OpenBatch| {
            Batch::commands_len(&open.buffer) + open.kept_bytes >= BATCH_BYTES || now - open.queued_at > BATCH_AGE_MAX
        };
        if self.batches.back().is_none_or(is_closed) {
            self.batches.push_back(OpenBatch {
                buffer: Batch::buffer((self.usual_bytes / 4 * 5).clamp(BATCH_BYTES_MIN, BATCH_BYTES)),
                waiters: Vec::with_capacity(2 * self.usual_commands),
                kept_bytes: 0,
                queued_at: now,
                grows_store: false,
                level: FIRST_LEVEL,
                progress: Arc::new(Progress::new(self.apply_clock.clone())),
            });
        }
    }

    /// Adds a command to the batch that [`Queue::open_batch`] has left open.
    pub fn append(
        &mut self,
        principal: &Principal,
        command: &Command,
        grows_store: bool,
        waiter: Waiter,
    ) -> Arc<Progress> {
        let newest = self.batches.len() - 1;
        let open = &mut self.batches[newest];
        let len_before = open.buffer.len();
        command::encode_of(principal, &mut open.buffer, command);
        open.kept_bytes += waiter.kept_bytes();
        open.waiters.push(waiter);
        open.grows_store |= grows_store;
        open.level = open.level.max(level_of(command));
        self.commands += 1;
        self.bytes += open.buffer.len() - len_before;
        open.progress.clone()
    }

    /// Removes batches that have waited for longer than a proposal may live. They were never sent.
    pub fn expire(&mut self, proposal_ttl: Duration) -> Vec<Waiter> {
        let mut waiters = Vec::new();
        while self
            .batches
            .front()
            .is_some_and(|first| first.queued_at.elapsed() > proposal_ttl)
        {
            if let Some(open) = self.pop() {
                self.in_flight_bytes -= Batch::commands_len(&open.buffer);
                waiters.extend(open.waiters);
            }
        }
        waiters
    }

    /// The fill of the next batch. `None`: there is none.
    pub fn fill(&self) -> Option<Fill> {
        let next = self.batches.front()?;
        let is_busy = self.large_batches >= LINGER_AFTER_BATCHES && self.usual_commands >= LINGER_MIN_COMMANDS;
        Some(if is_busy && 2 * next.waiters.len() < self.usual_commands {
            Fill::Low
        } else {
            Fill::Enough
        })
    }

    /// Takes the next batch, which counts as in flight from now on.
    pub fn pop(&mut self) -> Option<OpenBatch> {
        let open = self.batches.pop_front()?;
        let bytes = Batch::commands_len(&open.buffer);
        self.commands -= open.waiters.len();
        self.bytes -= bytes;
        self.in_flight_bytes += bytes;
        self.usual_bytes = bytes.max(self.usual_bytes / 8 * 7);
        self.usual_commands = open.waiters.len().max(self.usual_commands / 2);
        self.large_batches = if self.usual_commands >= LINGER_MIN_COMMANDS {
            (self.large_batches + 1).min(16 * LINGER_AFTER_BATCHES)
        } else {
            self.large_batches / 2
        };
        Some(open)
    }
}

/// How many commands a batch has, compared with the last ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fill {
    Low,
    Enough,
}

/// Slots for batches in flight. A semaphore's permit would belong to a future; here apply releases the slot.
#[derive(Default)]
pub struct Slots {
    taken: AtomicUsize,
    /// When the last slot was taken.
    last: Mutex<Option<Instant>>,
}

impl Slots {
    pub fn release(&self) {
        self.taken.fetch_sub(1, Ordering::Release);
    }

    pub fn try_take(&self, next: Fill) -> bool {
        let mut last = self.last.lock();
        let max = match *last {
            Some(at) if next == Fill::Low && at.elapsed() < LINGER => 0,
            Some(at) if at.elapsed() < PIPELINE_INTERVAL => BATCHES_IN_FLIGHT,
            _ => BATCHES_IN_FLIGHT_MAX,
        };
        let more = |taken: usize| (taken < max).then_some(taken + 1);
        let is_taken = self
            .taken
            .try_update(Ordering::Acquire, Ordering::Relaxed, more)
            .is_ok();
        if is_taken {
            *last = Some(Instant::now());
        }
        is_taken
    }

    /// When the next slot can be taken even if none is released. `None`: the limit is reached.
    pub fn next(&self) -> Option<Instant> {
        let after = match self.taken.load(Ordering::Relaxed) {
            ..BATCHES_IN_FLIGHT => LINGER,
            BATCHES_IN_FLIGHT..BATCHES_IN_FLIGHT_MAX => PIPELINE_INTERVAL,
            BATCHES_IN_FLIGHT_MAX.. => return None,
        };
        self.last.lock().map(|at| at + after)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::batch::Origin;
    use quorate_types::proto::etcdserverpb::PutRequest;

    pub fn put(bytes: usize) -> Command {
        Command::Put(PutRequest {
            key: "k".into(),
            value: vec![0; bytes].into(),
            ..Default::default()
        })
    }

    #[test]
    fn commands_share_a_batch_until_it_is_full() {
        let mut queue = Queue::default();
        for _ in 0..3 {
            queue.push(
                &Principal::Unnamed,
                &put(600 << 10),
                true,
                Waiter::new(None).0,
                Instant::now(),
            );
        }
        assert_eq!(
            queue.batches.iter().map(|b| b.waiters.len()).collect::<Vec<_>>(),
            [2, 1]
        );
        while queue.pop().is_some() {}
        assert_eq!((queue.commands, queue.bytes), (0, 0));
        assert_eq!(queue.outstanding(), queue.in_flight_bytes, "until they are completed");
    }

    #[tokio::test(start_paused = true)]
    async fn slow_batches_in_flight_do_not_block_the_next() {
        let slots = Slots::default();
        let take = || slots.try_take(Fill::Enough);
        assert!(take() && take() && !take());
        assert_eq!(slots.next(), Some(Instant::now() + PIPELINE_INTERVAL));
        slots.release();
        assert!(take(), "at once");
        for _ in BATCHES_IN_FLIGHT..BATCHES_IN_FLIGHT_MAX {
            assert!(!take());
            tokio::time::sleep(PIPELINE_INTERVAL).await;
            assert!(take());
        }
        tokio::time::sleep(PIPELINE_INTERVAL).await;
        assert!(!take());
        assert_eq!(slots.next(), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_small_batch_lingers() {
        let mut queue = Queue::default();
        let push = |queue: &mut Queue, commands: usize| {
            for _ in 0..commands {
                queue.push(&Principal::Unnamed, &put(10), true, Waiter::new(None).0, Instant::now());
            }
            queue.fill()
        };
        let wakes = |queue: &mut Queue| {
            queue
                .push(&Principal::Unnamed, &put(10), true, Waiter::new(None).0, Instant::now())
                .wakes
        };
        push(&mut queue, 100);
        queue.pop().unwrap();
        assert_eq!(push(&mut queue, 1), Some(Fill::Enough), "after a single burst");
        queue.pop().unwrap();
        for _ in 0..LINGER_AFTER_BATCHES {
            assert_eq!(push(&mut queue, 100), Some(Fill::Enough));
            queue.pop().unwrap();
        }
        assert_eq!(queue.fill(), None);
        assert_eq!(push(&mut queue, 1), Some(Fill::Low));
        // A single small batch is no sign that fewer clients write.
        queue.pop().unwrap();
        assert!(wakes(&mut queue), "the proposer knows of no batch");
        assert!(
            !wakes(&mut queue),
            "it looks again when the batch has been held back for long enough"
        );
        assert_eq!(push(&mut queue, 22), Some(Fill::Low));
        assert!(wakes(&mut queue), "that is enough");
        assert!(!wakes(&mut queue));
        // Few clients don't wait for each other.
        queue.pop().unwrap();
        push(&mut queue, 1);
        queue.pop().unwrap();
        assert_eq!(push(&mut queue, 1), Some(Fill::Enough));

        let slots = Slots::default();
        assert!(slots.try_take(Fill::Enough));
        slots.release();
        assert!(!slots.try_take(Fill::Low));
        assert_eq!(slots.next(), Some(Instant::now() + LINGER));
        tokio::time::sleep(LINGER).await;
        assert!(slots.try_take(Fill::Low));
    }

    /// The log's cache keeps a batch's buffer. So a small command after a large batch must not keep a large buffer.
    #[test]
    fn a_small_batch_after_a_large_one_keeps_little_memory() {
        let mut queue = Queue::default();
        queue.push(
            &Principal::Unnamed,
            &put(900 << 10),
            true,
            Waiter::new(None).0,
            Instant::now(),
        );
        queue.pop().unwrap();
        queue.push(&Principal::Unnamed, &put(10), true, Waiter::new(None).0, Instant::now());
        let small = queue.pop().unwrap();
        assert!(small.buffer.capacity() >= 900 << 10, "ready for another large one");
        let origin = Origin {
            member: 1,
            boot: 1,
            sequence: 1,
        };
        assert!(Batch::seal(small.buffer, origin, FIRST_LEVEL).kept_bytes() < 8 << 10);
    }
}
