//! Appends the batches that other members forward to this leader.

use super::{HandedOver, Proposer};
use crate::batch::Batch;
use crate::types::{FnResponder, TypeConfig};
use crate::write_throttle::Admission;
use openraft::Raft;
use openraft::errors::ClientWriteError;
use openraft::raft::ClientWriteResult;
use openraft::storage::RaftStateMachine;
use quorate_store::planted;
use quorate_types::proto::quorate::peer::{Moment, forward_response::ForwardStatus};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::oneshot;

impl Proposer {
    /// Hands another member's batch to consensus if this member leads. Returns when the batch is applied here or lost.
    pub(crate) async fn accept(
        self: Arc<Self>,
        raft: Raft<TypeConfig, impl RaftStateMachine<TypeConfig>>,
        batch: Batch,
        grows_store: bool,
        since: Option<Moment>,
    ) -> ForwardStatus {
        let bytes = batch.len();
        if grows_store {
            let age = since.and_then(|since| self.clocks.age(since));
            if self.throttle.admit(&batch, age.unwrap_or_default()).await == Admission::TooOld {
                return ForwardStatus::TooOld;
            }
        }
        if self.stopped.load(Ordering::Acquire) || self.paused.load(Ordering::Acquire) {
            return ForwardStatus::NotLeader;
        }
        if !self.wait_for_space(bytes, grows_store).await {
            return ForwardStatus::NoSpace;
        }
        // Checked last, so that every delay counts, on the way and here.
        let since = since.filter(|_| !planted!(OldBatchTaken));
        match since.map(|since| self.clocks.age(since)) {
            Some(Some(age)) if age > self.clocks.proposal_ttl() => return ForwardStatus::TooOld,
            // Dated by the clock of an earlier process of this member. The sender repeats it with a date of the present
            // one.
            Some(None) => return ForwardStatus::NotLeader,
            _ => {}
        }
        let Some(batch) = self.v2_clock.stamp(batch) else {
            return ForwardStatus::NotLeader;
        };
        let handed_over = HandedOver::new(&self, bytes);
        let (sender, receiver) = oneshot::channel();
        let responder = FnResponder(Box::new(move |result: ClientWriteResult<TypeConfig>| {
            drop(handed_over);
            let _ = sender.send(match result {
                Ok(_) => ForwardStatus::Applied,
                // This version of openraft returns `ForwardToLeader` only if it has appended nothing.
                Err(ClientWriteError::ForwardToLeader(_)) => ForwardStatus::NotLeader,
                Err(_) => ForwardStatus::Unknown,
            });
        }));
        match raft.client_write_ff(batch, Some(responder)).await {
            Ok(()) => receiver.await.unwrap_or(ForwardStatus::Unknown),
            Err(_) => ForwardStatus::Unknown,
        }
    }
}
