//! Sends batches to the leader, and resends them until they are applied or expire.
//!
//! The state machine is a type parameter here because it depends on the proposer: apply completes the batches.

use super::in_flight::Flight;
use super::queue::Building;
use super::{ProposeError, Proposer};
use crate::batch::{Batch, Origin};
use crate::leadership::{Leadership, Led};
use crate::peer::{Answer, BoxFuture, Lane, Network, PeerError, Request};
use crate::types::{FnResponder, TypeConfig};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use openraft::Raft;
use openraft::error::ClientWriteError;
use openraft::raft::ClientWriteResult;
use openraft::storage::RaftStateMachine;
use quorate_types::proto::quorate::peer::{Forward, forward_answer::Fate};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;

/// A returned batch is sent to the same leader again after this time, and to a new leader at once.
const RESEND_DELAY: Duration = Duration::from_millis(5);

/// How often the proposer looks for batches whose callers have given up.
const ABANDONED_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// What is needed to send batches to the leader.
pub(crate) struct RaftLinks<SM: RaftStateMachine<TypeConfig>> {
    pub raft: Raft<TypeConfig, SM>,
    pub network: Arc<dyn Network>,
    pub led: Led,
}

/// The result of a forwarded batch: its sequence number, the leader that it was sent to, and the answer.
type Forwarded = BoxFuture<(u64, Leadership, Result<Answer, PeerError>)>;

impl Proposer {
    /// Sends batches to the leader until the proposer is closed and empty.
    pub(crate) async fn run(self: Arc<Self>, mut links: RaftLinks<impl RaftStateMachine<TypeConfig>>) {
        let mut forwarded = FuturesUnordered::<Forwarded>::new();
        let mut give_up = tokio::time::interval(ABANDONED_CHECK_INTERVAL);
        loop {
            let led = *links.led.borrow_and_update();
            let open = led.leader.is_some() && !self.held.load(Ordering::Acquire);
            if open {
                // Batches that the last leader did not finish, and returned ones.
                let to_resend = self.flights.lock().to_resend(led, Instant::now());
                for sequence in to_resend {
                    self.send(sequence, led, &links, &mut forwarded).await;
                }
                while let Some(sequence) = self.next_batch() {
                    self.send(sequence, led, &links, &mut forwarded).await;
                }
            }
            if self.stopped.load(Ordering::Acquire) && self.is_idle() {
                return;
            }
            let retry = self.flights.lock().next_attempt();
            let waits = !self.queue.lock().batches.is_empty();
            let next = self.slots.next().filter(|_| waits);
            let retry = retry.into_iter().chain(next).min().filter(|_| open);
            tokio::select! {
                biased;
                () = self.wake.notified() => {}
                Some((sequence, to, answer)) = forwarded.next() => self.forwarded(sequence, to, answer),
                changed = links.led.changed() => if changed.is_err() {
                    // Consensus has ended, so no batch will be applied any more.
                    return;
                },
                () = sleep_until(retry) => {}
                _ = give_up.tick() => self.give_up(),
            }
        }
    }

    /// Takes the next batch out of the queue, if there is one and a slot is free.
    pub(super) fn next_batch(&self) -> Option<u64> {
        loop {
            let gathered = self.queue.lock().gathered()?;
            if !self.slots.try_take(gathered) {
                return None;
            }
            let Some(building) = self.queue.lock().pop() else {
                self.slots.give_back();
                return None;
            };
            let Building {
                buffer,
                waiters,
                queued_at,
                grows_store,
                level,
            } = building;
            let bytes = Batch::commands_len(&buffer);
            let origin = Origin {
                member: self.whose.member,
                boot: self.whose.boot,
                sequence: self.sequence.fetch_add(1, Ordering::Relaxed),
            };
            let flight = Flight {
                batch: Batch::seal(buffer, origin, level),
                waiters,
                bytes,
                grows_store,
                queued_at,
                sent: None,
                handed_over: 0,
                back_from: None,
                not_before: Instant::now(),
            };
            // While no leader was known, its callers may have given up.
            if flight.is_expired(self.clocks.life()) {
                self.end(flight, ProposeError::Unknown);
                continue;
            }
            self.flights.lock().insert(flight);
            return Some(origin.sequence);
        }
    }

    /// Sends a batch to the leader.
    async fn send(
        self: &Arc<Self>,
        sequence: u64,
        led: Leadership,
        links: &RaftLinks<impl RaftStateMachine<TypeConfig>>,
        forwarded: &mut FuturesUnordered<Forwarded>,
    ) {
        let here = led.leader == Some(self.whose.member);
        let Some((batch, bytes, grows_store, queued_at)) = self.depart(sequence, led, !here) else {
            return;
        };
        if !here {
            let Some(leader) = led.leader else {
                return;
            };
            let request = Request::Forward(Forward {
                batch: batch.payload(),
                grows_store,
                since: self.clocks.date(leader, queued_at),
            });
            let reply = links.network.call(leader, Lane::Log, request);
            forwarded.push(Box::pin(async move {
                let answer = reply.await.unwrap_or(Err(PeerError::Lost { to: leader }));
                (sequence, led, answer)
            }));
            return;
        }
        if !self.finds_room(bytes, grows_store, bytes).await {
            self.refused_for_space(sequence);
            return;
        }
        let Some(batch) = self.time.stamp(batch) else {
            // This member has not applied everything from before its term yet.
            self.came_back(sequence, led, true);
            return;
        };
        if let Some(flight) = self.flights.lock().get_mut(sequence) {
            flight.handed_over += 1;
        }
        let respond = self.responder(sequence, led);
        if links.raft.client_write_ff(batch, Some(respond)).await.is_err() {
            self.fail(sequence, ProposeError::Stopped);
        }
    }

    /// Notes the leader that a batch is sent to. `None`: the batch has been answered meanwhile, or is too old.
    fn depart(&self, sequence: u64, led: Leadership, handed_over: bool) -> Option<(Batch, usize, bool, Instant)> {
        let mut flights = self.flights.lock();
        let flight = flights.get_mut(sequence)?;
        // A leader that was cut off may have had it and return it an hour later.
        if flight.is_expired(self.clocks.life()) {
            drop(flights);
            self.fail(sequence, ProposeError::Unknown);
            return None;
        }
        flight.sent = Some(led);
        flight.handed_over += u32::from(handed_over);
        Some((flight.batch.clone(), flight.bytes, flight.grows_store, flight.queued_at))
    }

    fn responder(self: &Arc<Self>, sequence: u64, led: Leadership) -> FnResponder<ClientWriteResult<TypeConfig>> {
        let proposer = self.clone();
        FnResponder(Box::new(move |result| match result {
            Ok(_) => {} // answered by apply already
            // This version of openraft returns `ForwardToLeader` only if it has appended nothing. For an entry that was
            // appended and discarded later it returns `LogEntryDiscarded`.
            Err(ClientWriteError::ForwardToLeader(_)) => proposer.came_back(sequence, led, false),
            Err(_) => proposer.came_back(sequence, led, true),
        }))
    }

    /// Handles the leader's answer to a forwarded batch.
    fn forwarded(&self, sequence: u64, to: Leadership, answer: Result<Answer, PeerError>) {
        let fate = match answer {
            Ok(Answer::Forward(answer)) => answer.fate(),
            // The batch was certainly not sent.
            Err(PeerError::Unreachable { .. } | PeerError::Refused { .. }) => Fate::NotLeader,
            Ok(_) | Err(PeerError::Lost { .. }) => Fate::Unknown,
        };
        match fate {
            // This member answers the callers when it applies the batch.
            Fate::Applied => {}
            Fate::Unknown => self.came_back(sequence, to, true),
            Fate::NotLeader => self.came_back(sequence, to, false),
            Fate::TooOld => self.fail(sequence, ProposeError::Unknown),
            Fate::NoSpace => {
                self.came_back(sequence, to, false);
                self.refused_for_space(sequence);
            }
        }
    }

    /// Lets a returned batch be sent again, unless it was sent to another leader meanwhile.
    fn came_back(&self, sequence: u64, from: Leadership, handed_over: bool) {
        {
            let mut flights = self.flights.lock();
            let Some(flight) = flights.get_mut(sequence) else {
                return;
            };
            if !handed_over {
                flight.handed_over = flight.handed_over.saturating_sub(1);
            }
            if flight.sent != Some(from) {
                return;
            }
            flight.sent = None;
            flight.back_from = Some(from);
            flight.not_before = Instant::now() + RESEND_DELAY;
        }
        self.wake.notify_one();
    }

    /// Handles a batch that the log has no room for. Only a batch that was never handed over is certainly in no log and
    /// can be refused. Any other batch is sent again.
    fn refused_for_space(&self, sequence: u64) {
        let certain = {
            let mut flights = self.flights.lock();
            let Some(flight) = flights.get_mut(sequence) else {
                return;
            };
            flight.back_from = flight.sent.take().or(flight.back_from);
            flight.not_before = Instant::now() + RESEND_DELAY;
            flight.handed_over == 0
        };
        if certain {
            self.fail(sequence, ProposeError::NoSpace);
        }
    }
}

async fn sleep_until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}
