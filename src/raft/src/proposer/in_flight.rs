//! Batches that have left the queue and are not applied here yet, with the callers that wait for them.
//!
//! A batch is answered once: when this member applies it, or with an error that its fate is unknown. Until then it is
//! sent to each new leader. So it may be in the log twice; the state machine applies it once.

use super::error::ProposeError;
use crate::batch::{Batch, Origin};
use crate::leadership::Leadership;
use quorate_store::command::Outcome;
#[cfg(feature = "planted")]
use quorate_store::planted::{self, Bug};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// Takes the outcome of one command of a batch. If the client has left, the receiver is closed; the command runs all
/// the same.
pub type Waiter = oneshot::Sender<Result<Outcome, ProposeError>>;

/// A batch that has left the queue and is not answered yet.
pub struct Flight {
    pub batch: Batch,
    pub waiters: Vec<Waiter>,
    /// Bytes that it takes in the log.
    pub bytes: usize,
    pub grows_store: bool,
    /// When its first command was queued.
    pub queued_at: Instant,
    /// The leader that it was sent to last. `None`: it was not sent yet, or that leader has returned it.
    pub sent: Option<Leadership>,
    /// How many attempts may have handed it to consensus. 0: it is certainly in no log.
    pub handed_over: u32,
    /// The leader that returned it last. It gets the batch again after a pause; another leader gets it at once.
    pub back_from: Option<Leadership>,
    /// The end of that pause.
    pub not_before: Instant,
}

impl Flight {
    /// True if all callers have given up.
    pub fn is_abandoned(&self) -> bool {
        self.waiters.iter().all(Waiter::is_closed)
    }

    /// True if no caller waits for it any more, or it is too old for one to wait. It must not be sent again, because
    /// its effects would come too late and could undo newer writes.
    pub fn is_expired(&self, life: Duration) -> bool {
        #[cfg(feature = "planted")]
        if planted::is(Bug::OldBatchTaken) {
            return false;
        }
        self.is_abandoned() || self.queued_at.elapsed() > life
    }
}

/// All batches in flight, by their sequence number.
#[derive(Default)]
pub struct Flights {
    by_sequence: BTreeMap<u64, Flight>,
}

impl Flights {
    pub fn insert(&mut self, flight: Flight) {
        let sequence = flight.batch.origin().sequence;
        let before = self.by_sequence.insert(sequence, flight);
        debug_assert!(before.is_none(), "sequence {sequence} used twice");
    }

    pub fn contains(&self, sequence: u64) -> bool {
        self.by_sequence.contains_key(&sequence)
    }

    pub fn get_mut(&mut self, sequence: u64) -> Option<&mut Flight> {
        self.by_sequence.get_mut(&sequence)
    }

    pub fn take(&mut self, sequence: u64) -> Option<Flight> {
        self.by_sequence.remove(&sequence)
    }

    pub fn take_all(&mut self) -> Vec<Flight> {
        std::mem::take(&mut self.by_sequence).into_values().collect()
    }

    /// The batches to send to `now`, the present leader, because an earlier leader had them or because they were
    /// returned. In the order of their sequence.
    pub fn to_resend(&self, now: Leadership, at: Instant) -> Vec<u64> {
        let stray = |(sequence, flight): (&u64, &Flight)| {
            let may_leave = flight.not_before <= at || flight.back_from != Some(now);
            (flight.sent != Some(now) && may_leave).then_some(*sequence)
        };
        self.by_sequence.iter().filter_map(stray).collect()
    }

    /// When the first of the returned batches may be sent to the same leader again.
    pub fn next_attempt(&self) -> Option<Instant> {
        let waiting = self.by_sequence.values().filter(|flight| flight.sent.is_none());
        waiting.map(|flight| flight.not_before).min()
    }

    /// Takes the batches for which `gone` holds.
    pub fn take_if(&mut self, mut gone: impl FnMut(Origin, &Flight) -> bool) -> Vec<Flight> {
        let taken = self
            .by_sequence
            .extract_if(.., |_, flight| gone(flight.batch.origin(), flight));
        taken.map(|(_, flight)| flight).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_sent_a_batch_back_gets_it_again_after_a_pause_and_another_at_once() {
        let led = |term, leader| Leadership {
            term,
            leader: Some(leader),
        };
        let (before, after) = (led(1, 1), led(2, 2));
        let now = Instant::now();
        let origin = Origin {
            member: 3,
            boot: 1,
            sequence: 7,
        };
        let mut flights = Flights::default();
        flights.insert(Flight {
            batch: Batch::seal(Batch::buffer(64), origin, 1),
            waiters: Vec::new(),
            bytes: 0,
            grows_store: false,
            queued_at: now,
            sent: Some(before),
            handed_over: 1,
            back_from: None,
            not_before: now,
        });
        assert!(flights.to_resend(before, now).is_empty(), "it is there");
        assert_eq!(flights.to_resend(after, now), [7]);
        let flight = flights.get_mut(7).unwrap();
        flight.sent = None;
        flight.back_from = Some(before);
        flight.not_before = now + Duration::from_millis(5);
        assert!(flights.to_resend(before, now).is_empty());
        assert_eq!(flights.to_resend(after, now), [7]);
        assert_eq!(flights.to_resend(before, now + Duration::from_millis(5)), [7]);
    }
}
