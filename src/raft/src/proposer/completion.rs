//! Completes each batch once: its callers get their outcomes or an error, and its slot is released.

use super::in_flight::Flight;
use super::queue::Building;
use super::{ProposeError, Proposer};
use crate::batch::Origin;
use quorate_store::command::Outcome;
use std::sync::atomic::Ordering;

impl Proposer {
    /// True if a caller in this process waits for the outcomes of a batch. Once the batch is committed, no new caller
    /// can appear.
    pub(crate) fn has_callers(&self, origin: Origin) -> bool {
        self.is_own(origin) && self.flights.lock().contains(origin.sequence)
    }

    fn is_own(&self, origin: Origin) -> bool {
        origin.member == self.whose.member && origin.boot == self.whose.boot
    }

    /// Answers the callers of a batch that was applied here.
    pub(crate) fn applied(&self, origin: Origin, outcomes: impl Iterator<Item = Outcome>) {
        if !self.is_own(origin) {
            return;
        }
        let Some(flight) = self.flights.lock().take(origin.sequence) else {
            return;
        };
        self.settled(&flight);
        for (waiter, outcome) in flight.waiters.into_iter().zip(outcomes) {
            let _ = waiter.send(Ok(outcome));
        }
    }

    /// A batch was committed a second time and was not applied again. If callers still wait here, its outcomes are
    /// lost.
    pub(crate) fn already_applied(&self, origin: Origin) {
        if self.is_own(origin) {
            self.fail(origin.sequence, ProposeError::Unknown);
        }
    }

    /// A snapshot replaced entries that this member had not applied. The batches among them have been executed, but
    /// their outcomes are unknown here.
    pub(crate) fn snapshot_installed(&self, was_applied: impl Fn(Origin) -> bool) {
        let passed = self.flights.lock().take_if(|origin, _| was_applied(origin));
        for flight in passed {
            self.end(flight, ProposeError::Unknown);
        }
    }

    /// Drops batches whose callers have all given up. A batch that a leader has stays, because it may still be applied.
    pub(super) fn give_up(&self) {
        let life = self.clocks.life();
        let over = self
            .flights
            .lock()
            .take_if(|_, flight| flight.sent.is_none() && flight.is_expired(life));
        for flight in over {
            self.end(flight, ProposeError::Unknown);
        }
        let expired = self.queue.lock().expire(life);
        self.failed.fetch_add(expired.len() as u64, Ordering::Relaxed);
        self.answered(expired.len());
        for waiter in expired {
            let _ = waiter.send(Err(ProposeError::Unknown));
        }
    }

    /// Fails every command that waits. Called after the raft core has ended.
    pub(crate) fn abandon(&self, error: ProposeError) {
        self.close();
        let queued = std::mem::take(&mut self.queue.lock().batches);
        let queued = queued.into_iter().map(|Building { waiters, .. }| waiters);
        let on_their_way = self.flights.lock().take_all();
        for waiters in queued.chain(on_their_way.into_iter().map(|flight| flight.waiters)) {
            self.answered(waiters.len());
            for waiter in waiters {
                let _ = waiter.send(Err(error));
            }
        }
    }

    pub(super) fn fail(&self, sequence: u64, error: ProposeError) {
        let flight = self.flights.lock().take(sequence);
        if let Some(flight) = flight {
            self.end(flight, error);
        }
    }

    pub(super) fn end(&self, flight: Flight, error: ProposeError) {
        self.failed.fetch_add(flight.waiters.len() as u64, Ordering::Relaxed);
        self.settled(&flight);
        for waiter in flight.waiters {
            let _ = waiter.send(Err(error));
        }
    }

    fn settled(&self, flight: &Flight) {
        let more = {
            let mut queue = self.queue.lock();
            queue.in_flight = queue.in_flight.saturating_sub(flight.bytes);
            !queue.batches.is_empty()
        };
        self.answered(flight.waiters.len());
        self.slots.give_back();
        if more || self.stopped.load(Ordering::Acquire) {
            self.wake.notify_one();
        }
    }

    fn answered(&self, commands: usize) {
        let less = |pending: usize| Some(pending.saturating_sub(commands));
        let before = self.pending.fetch_update(Ordering::Release, Ordering::Relaxed, less);
        debug_assert!(before.is_ok_and(|before| before >= commands), "answered twice");
    }
}
