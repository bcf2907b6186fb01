//! Reads a stream's next messages while its handler waits for other members, so that they share the next round trip.
//!
//! A stream holds at most two batches: the one that its handler works on, and the one that is being read. If that one
//! is full, the transport's flow control holds the client back.

use bytes::Bytes;
use futures_util::FutureExt;
use quorate_edge::rpc::Incoming;
use quorate_room::{Account, Charge};
use quorate_types::Status;
use std::pin::Pin;

/// Each batch may take this much memory, which is about 100 keepalives. It grows in steps of the same size.
const STEP_BYTES: usize = 8 << 10;

/// About 3,500 keepalives.
const BATCH_BYTES_MAX: usize = 256 << 10;

/// Estimated memory that a message takes besides its bytes, here and in its handler.
const MESSAGE_OVERHEAD_BYTES: usize = 64;

/// A longer message ends its batch, because the transport reserves its memory only until the next one is read.
const MESSAGE_BYTES_MAX: usize = 1 << 10;

pub struct ReadAhead<'a> {
    incoming: Incoming,
    /// Bytes that the batches of all streams may take beyond their first step.
    budget: Option<&'a Account>,
    next: Batch,
    /// The handler's batch or the next one has a long message.
    holds_long_message: bool,
    /// How the client's side has ended, after the messages of `next`.
    end: Option<Result<(), Status>>,
}

/// Messages that had all arrived before the handler got the first one. Their memory is reserved until this is dropped.
#[derive(Default)]
pub struct Batch {
    pub messages: Vec<Bytes>,
    bytes: usize,
    steps: Vec<Charge>,
}

impl<'a> ReadAhead<'a> {
    pub fn new(incoming: Incoming, budget: Option<&'a Account>) -> Self {
        Self {
            incoming,
            budget,
            next: Batch::default(),
            holds_long_message: false,
            end: None,
        }
    }

    /// Waits for a message, and returns it with those that have arrived behind it. `None`: the client has closed its
    /// side.
    pub async fn batch(&mut self) -> Result<Option<Batch>, Status> {
        if self.next.messages.is_empty() && self.end.is_none() {
            self.read_one().await;
        }
        let _ = self.fill().now_or_never();
        match &self.end {
            Some(end) if self.next.messages.is_empty() => end.clone().map(|()| None),
            _ => Ok(Some(std::mem::take(&mut self.next))),
        }
    }

    /// Reads the next batch until `work` ends. The gateway decodes a message only after the one before was taken, so
    /// nothing would be waiting otherwise.
    pub async fn during<F: Future>(&mut self, mut work: Pin<Box<F>>) -> F::Output {
        tokio::select! {
            biased;
            output = &mut work => output,
            () = self.fill() => work.await,
        }
    }

    async fn fill(&mut self) {
        while self.end.is_none() && !self.holds_long_message && self.make_room() {
            self.read_one().await;
        }
    }

    /// Whether the next batch may take another message. It never waits for the budget, which stalled clients may hold.
    fn make_room(&mut self) -> bool {
        let room = (1 + self.next.steps.len()) * STEP_BYTES;
        if self.next.bytes < room {
            return true;
        }
        let budget = self.budget.filter(|_| room < BATCH_BYTES_MAX);
        let Some(step) = budget.and_then(|budget| budget.try_charge(STEP_BYTES)) else {
            return false;
        };
        self.next.steps.push(step);
        true
    }

    async fn read_one(&mut self) {
        match self.incoming.message().await {
            Ok(Some(mut message)) => {
                self.holds_long_message = message.len() > MESSAGE_BYTES_MAX;
                if !self.holds_long_message {
                    // A slice would keep the connection's whole read buffer in memory.
                    message = Bytes::copy_from_slice(&message);
                }
                self.next.bytes += message.len() + MESSAGE_OVERHEAD_BYTES;
                self.next.messages.push(message);
            }
            ended => self.end = Some(ended.map(drop)),
        }
    }
}
