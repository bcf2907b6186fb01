//! Sends batches to the leader, and resends them until they are applied or expire.
//!
//! The state machine is a type parameter here because it depends on the proposer: apply completes the batches.

use super::in_flight::InFlightBatch;
use super::queue::OpenBatch;
use super::{HandedOver, ProposeError, Proposer};
use crate::batch::{Batch, Origin};
use crate::leadership::{Leadership, LeadershipWatch};
use crate::peer::{BoxFuture, Lane, Network, PeerError, Request, Response};
use crate::types::{FnResponder, TypeConfig};
use crate::write_throttle::Admission;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use openraft::Raft;
use openraft::errors::ClientWriteError;
use openraft::raft::ClientWriteResult;
use openraft::storage::RaftStateMachine;
use quorate_types::proto::quorate::peer::{Forward, forward_response::ForwardStatus};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;

/// A returned batch is sent to the same leader again after this time, and to a new leader at once.
const RESEND_DELAY: Duration = Duration::from_millis(5);

/// How often the proposer looks for batches whose callers have given up.
const ABANDONED_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The handles with which batches reach the leader.
pub(crate) struct RaftLinks<SM: RaftStateMachine<TypeConfig>> {
    pub raft: Raft<TypeConfig, SM>,
    pub network: Arc<dyn Network>,
    pub leadership: LeadershipWatch,
}

/// The result of a forwarded batch: its sequence number, the leader that it was sent to, and the response.
type ForwardFuture = BoxFuture<(u64, Leadership, Result<Response, PeerError>)>;

impl Proposer {
    /// Sends batches to the leader until the proposer is closed and empty.
    pub(crate) async fn run(self: Arc<Self>, mut links: RaftLinks<impl RaftStateMachine<TypeConfig>>) {
        let mut forwarded = FuturesUnordered::<ForwardFuture>::new();
        let mut expire_abandoned = tokio::time::interval(ABANDONED_CHECK_INTERVAL);
        loop {
            let leadership = *links.leadership.borrow_and_update();
            let open = leadership.leader.is_some() && !self.paused.load(Ordering::Acquire);
            if open {
                // Batches that the last leader did not finish, and returned ones.
                let to_resend = self.in_flight.lock().to_resend(leadership, Instant::now());
                for sequence in to_resend {
                    self.send(sequence, leadership, &links, &mut forwarded).await;
                }
                while let Some(sequence) = self.next_batch() {
                    self.send(sequence, leadership, &links, &mut forwarded).await;
                }
            }
            if self.stopped.load(Ordering::Acquire) && self.is_idle() {
                return;
            }
            let retry = self.in_flight.lock().next_attempt();
            let waits = !self.queue.lock().batches.is_empty();
            let next = self.slots.next().filter(|_| waits);
            let retry = retry.into_iter().chain(next).min().filter(|_| open);
            tokio::select! {
                biased;
                () = self.wake.notified() => {}
                Some((sequence, to, response)) = forwarded.next() => self.on_forward_response(sequence, to, response),
                changed = links.leadership.changed() => if changed.is_err() {
                    // Consensus has ended, so no batch will be applied any more.
                    return;
                },
                () = sleep_until(retry) => {}
                _ = expire_abandoned.tick() => self.expire_abandoned(),
            }
        }
    }

    /// Takes the next batch out of the queue, if there is one and a slot is free.
    pub(super) fn next_batch(&self) -> Option<u64> {
        loop {
            let fill = self.queue.lock().fill()?;
            if !self.slots.try_take(fill) {
                return None;
            }
            let Some(open) = self.queue.lock().pop() else {
                self.slots.release();
                return None;
            };
            let OpenBatch {
                buffer,
                waiters,
                kept_bytes: _,
                queued_at,
                grows_store,
                level,
                progress,
            } = open;
            let bytes = Batch::commands_len(&buffer);
            let origin = Origin {
                member: self.id.member,
                boot: self.id.boot,
                sequence: self.sequence.fetch_add(1, Ordering::Relaxed),
            };
            let proposal = InFlightBatch {
                batch: Batch::seal(buffer, origin, level),
                waiters,
                bytes,
                grows_store,
                queued_at,
                sent: None,
                handed_over: 0,
                returned_by: None,
                not_before: Instant::now(),
                progress,
            };
            // While no leader was known, its callers may have given up.
            if proposal.is_expired(self.clocks.proposal_ttl()) {
                self.fail_batch(proposal, ProposeError::Unknown);
                continue;
            }
            self.in_flight.lock().insert(proposal);
            return Some(origin.sequence);
        }
    }

    /// Sends a batch to the leader.
    async fn send(
        self: &Arc<Self>,
        sequence: u64,
        leadership: Leadership,
        links: &RaftLinks<impl RaftStateMachine<TypeConfig>>,
        forwarded: &mut FuturesUnordered<ForwardFuture>,
    ) {
        let is_local = leadership.leader == Some(self.id.member);
        // Both waits come before `mark_sent`, because the batch may expire while it waits.
        if is_local
            && let Some((batch, age)) = self.growing_batch(sequence)
            && self.throttle.admit(&batch, age).await == Admission::TooOld
        {
            self.fail(sequence, ProposeError::Unknown);
            return;
        }
        let is_refused = is_local && !self.wait_for_space_of(sequence).await;
        let Some((batch, bytes, grows_store, queued_at)) = self.mark_sent(sequence, leadership, !is_local) else {
            return;
        };
        if !is_local {
            let Some(leader) = leadership.leader else {
                return;
            };
            let request = Request::Forward(Forward {
                batch: batch.payload(),
                grows_store,
                since: self.clocks.date(leader, queued_at),
            });
            let reply = links.network.call(leader, Lane::Log, request);
            forwarded.push(Box::pin(async move {
                let response = reply.await.unwrap_or(Err(PeerError::Lost { to: leader }));
                (sequence, leadership, response)
            }));
            return;
        }
        if is_refused {
            self.refused_for_space(sequence);
            return;
        }
        let Some(batch) = self.v2_clock.stamp(batch) else {
            // This member has not applied everything from before its term yet.
            self.schedule_resend(sequence, leadership, true);
            return;
        };
        if let Some(proposal) = self.in_flight.lock().get_mut(sequence) {
            proposal.handed_over += 1;
        }
        let responder = self.responder(sequence, leadership, bytes);
        if links.raft.client_write_ff(batch, Some(responder)).await.is_err() {
            self.fail(sequence, ProposeError::Stopped);
        }
    }

    /// Returns false if the log has no room for a batch of this member.
    async fn wait_for_space_of(&self, sequence: u64) -> bool {
        let needs = |proposal: &mut InFlightBatch| (proposal.bytes, proposal.grows_store);
        let Some((bytes, grows_store)) = self.in_flight.lock().get_mut(sequence).map(needs) else {
            return true;
        };
        self.wait_for_space(bytes, grows_store).await
    }

    /// A batch and its age, if it grows the store.
    fn growing_batch(&self, sequence: u64) -> Option<(Batch, Duration)> {
        let mut in_flight = self.in_flight.lock();
        let proposal = in_flight.get_mut(sequence)?;
        proposal
            .grows_store
            .then(|| (proposal.batch.clone(), proposal.queued_at.elapsed()))
    }

    /// Records the leader that a batch is sent to. `None`: the batch has been completed meanwhile, or is too old.
    fn mark_sent(
        &self,
        sequence: u64,
        leadership: Leadership,
        is_forwarded: bool,
    ) -> Option<(Batch, usize, bool, Instant)> {
        let mut in_flight = self.in_flight.lock();
        let proposal = in_flight.get_mut(sequence)?;
        // A leader that was cut off may have had it and return it an hour later.
        if proposal.is_expired(self.clocks.proposal_ttl()) {
            drop(in_flight);
            self.fail(sequence, ProposeError::Unknown);
            return None;
        }
        proposal.sent = Some(leadership);
        if is_forwarded {
            proposal.handed_over += 1;
            proposal.progress.forwarded(std::time::Instant::now());
        }
        Some((
            proposal.batch.clone(),
            proposal.bytes,
            proposal.grows_store,
            proposal.queued_at,
        ))
    }

    fn responder(
        self: &Arc<Self>,
        sequence: u64,
        leadership: Leadership,
        bytes: usize,
    ) -> FnResponder<ClientWriteResult<TypeConfig>> {
        let proposer = self.clone();
        let handed_over = HandedOver::new(self, bytes);
        FnResponder(Box::new(move |result| {
            drop(handed_over);
            match result {
                Ok(_) => {} // apply has completed it already
                // This version of openraft returns `ForwardToLeader` only if it has appended nothing. For an entry that
                // was appended and discarded later it returns `LogEntryDiscarded`.
                Err(ClientWriteError::ForwardToLeader(_)) => proposer.schedule_resend(sequence, leadership, false),
                Err(_) => proposer.schedule_resend(sequence, leadership, true),
            }
        }))
    }

    /// Handles the leader's response to a forwarded batch.
    fn on_forward_response(&self, sequence: u64, to: Leadership, response: Result<Response, PeerError>) {
        let status = match response {
            Ok(Response::Forward(response)) => response.status(),
            // The batch was certainly not sent.
            Err(PeerError::Unreachable { .. } | PeerError::Refused { .. }) => ForwardStatus::NotLeader,
            Ok(_) | Err(PeerError::Lost { .. }) => ForwardStatus::Unknown,
        };
        match status {
            // This member responds to the callers when it applies the batch.
            ForwardStatus::Applied => {}
            ForwardStatus::Unknown => self.schedule_resend(sequence, to, true),
            ForwardStatus::NotLeader => self.schedule_resend(sequence, to, false),
            ForwardStatus::TooOld => self.fail(sequence, ProposeError::Unknown),
            ForwardStatus::NoSpace => {
                self.schedule_resend(sequence, to, false);
                self.refused_for_space(sequence);
            }
        }
    }

    /// Lets a returned batch be sent again, unless it was sent to another leader meanwhile.
    fn schedule_resend(&self, sequence: u64, from: Leadership, handed_over: bool) {
        {
            let mut in_flight = self.in_flight.lock();
            let Some(proposal) = in_flight.get_mut(sequence) else {
                return;
            };
            if !handed_over {
                proposal.handed_over = proposal.handed_over.saturating_sub(1);
            }
            if proposal.sent != Some(from) {
                return;
            }
            proposal.sent = None;
            proposal.returned_by = Some(from);
            proposal.not_before = Instant::now() + RESEND_DELAY;
        }
        self.wake.notify_one();
    }

    /// Handles a batch that the log has no room for. Only a batch that was never handed over is certainly in no log and
    /// can be refused. Any other batch is sent again.
    fn refused_for_space(&self, sequence: u64) {
        let certain = {
            let mut in_flight = self.in_flight.lock();
            let Some(proposal) = in_flight.get_mut(sequence) else {
                return;
            };
            proposal.returned_by = proposal.sent.take().or(proposal.returned_by);
            proposal.not_before = Instant::now() + RESEND_DELAY;
            proposal.handed_over == 0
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
