//! Batches that have left the queue and are not applied here yet, with the callers that wait for them.
//!
//! A batch is completed once: when this member applies it, or with an error that its outcome is unknown. Until then it
//! is sent to each new leader. So it may be in the log twice; the state machine applies it once.

use super::error::ProposeError;
use super::progress::Progress;
use crate::batch::{Batch, Origin};
use crate::leadership::Leadership;
use quorate_store::Reservation;
use quorate_store::command::Outcome;
use quorate_store::planted;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// Takes the outcome of one command of a batch. If the client has left, the receiver is closed; the command runs all
/// the same, so its memory stays reserved.
pub struct Waiter {
    sender: oneshot::Sender<Result<Outcome, ProposeError>>,
    reservation: Option<Reservation>,
}

impl Waiter {
    pub fn new(reservation: Option<Reservation>) -> (Self, oneshot::Receiver<Result<Outcome, ProposeError>>) {
        let (sender, receiver) = oneshot::channel();
        (Self { sender, reservation }, receiver)
    }

    /// See [`Reservation::kept_bytes`].
    pub fn kept_bytes(&self) -> usize {
        self.reservation.as_ref().map_or(0, Reservation::kept_bytes)
    }

    pub fn complete(self, result: Result<Outcome, ProposeError>) {
        // First, so that the caller's next command finds the memory released.
        drop(self.reservation);
        let _ = self.sender.send(result);
    }
}

/// A batch that has left the queue and is not completed yet.
pub struct InFlightBatch {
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
    pub returned_by: Option<Leadership>,
    /// The end of that pause.
    pub not_before: Instant,
    pub progress: Arc<Progress>,
}

impl InFlightBatch {
    /// True if all callers have given up.
    pub fn is_abandoned(&self) -> bool {
        self.waiters.iter().all(|waiter| waiter.sender.is_closed())
    }

    /// True if no caller waits for it any more, or it is too old for one to wait. It must not be sent again, because
    /// its effects would come too late and could undo newer writes.
    pub fn is_expired(&self, proposal_ttl: Duration) -> bool {
        if planted!(OldBatchTaken) {
            return false;
        }
        self.is_abandoned() || self.queued_at.elapsed() > proposal_ttl
    }
}

/// All batches in flight, by their sequence number.
#[derive(Default)]
pub struct InFlight {
    by_sequence: BTreeMap<u64, InFlightBatch>,
}

impl InFlight {
    pub fn insert(&mut self, proposal: InFlightBatch) {
        let sequence = proposal.batch.origin().sequence;
        let before = self.by_sequence.insert(sequence, proposal);
        debug_assert!(before.is_none(), "sequence {sequence} used twice");
    }

    pub fn contains(&self, sequence: u64) -> bool {
        self.by_sequence.contains_key(&sequence)
    }

    pub fn get_mut(&mut self, sequence: u64) -> Option<&mut InFlightBatch> {
        self.by_sequence.get_mut(&sequence)
    }

    pub fn take(&mut self, sequence: u64) -> Option<InFlightBatch> {
        self.by_sequence.remove(&sequence)
    }

    pub fn take_all(&mut self) -> Vec<InFlightBatch> {
        std::mem::take(&mut self.by_sequence).into_values().collect()
    }

    /// The batches to send to `now`, the present leader, because an earlier leader had them or because they were
    /// returned. In the order of their sequence.
    pub fn to_resend(&self, now: Leadership, at: Instant) -> Vec<u64> {
        let needs_resend = |(sequence, proposal): (&u64, &InFlightBatch)| {
            let may_leave = proposal.not_before <= at || proposal.returned_by != Some(now);
            (proposal.sent != Some(now) && may_leave).then_some(*sequence)
        };
        self.by_sequence.iter().filter_map(needs_resend).collect()
    }

    /// When the first of the returned batches may be sent to the same leader again.
    pub fn next_attempt(&self) -> Option<Instant> {
        let waiting = self.by_sequence.values().filter(|proposal| proposal.sent.is_none());
        waiting.map(|proposal| proposal.not_before).min()
    }

    /// Takes the batches for which `predicate` holds.
    pub fn take_if(&mut self, mut predicate: impl FnMut(Origin, &InFlightBatch) -> bool) -> Vec<InFlightBatch> {
        let taken = self
            .by_sequence
            .extract_if(.., |_, proposal| predicate(proposal.batch.origin(), proposal));
        taken.map(|(_, proposal)| proposal).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_returned_batch_is_resent_after_a_delay_or_to_a_new_leader_at_once() {
        let leadership = |term, leader| Leadership {
            term,
            leader: Some(leader),
        };
        let before = leadership(1, 1);
        let after = leadership(2, 2);
        let now = Instant::now();
        let origin = Origin {
            member: 3,
            boot: 1,
            sequence: 7,
        };
        let mut in_flight = InFlight::default();
        in_flight.insert(InFlightBatch {
            batch: Batch::seal(Batch::buffer(64), origin, 1),
            waiters: Vec::new(),
            bytes: 0,
            grows_store: false,
            queued_at: now,
            sent: Some(before),
            handed_over: 1,
            returned_by: None,
            not_before: now,
            progress: Arc::new(Progress::new(Arc::default())),
        });
        assert!(in_flight.to_resend(before, now).is_empty(), "it is there");
        assert_eq!(in_flight.to_resend(after, now), [7]);
        let proposal = in_flight.get_mut(7).unwrap();
        proposal.sent = None;
        proposal.returned_by = Some(before);
        proposal.not_before = now + Duration::from_millis(5);
        assert!(in_flight.to_resend(before, now).is_empty());
        assert_eq!(in_flight.to_resend(after, now), [7]);
        assert_eq!(in_flight.to_resend(before, now + Duration::from_millis(5)), [7]);
    }
}
