//! Tracks the leader, starts and stops the deadlines of leases, and notices when consensus has ended.
//!
//! openraft reports the winner of the last election as the leader until another member wins. This module reports no
//! leader, as etcd does, while this member hears nothing from the leader, or while it leads itself and hears from no
//! quorum.

use super::{Heard, Parts};
use crate::handle::RaftHandle;
use crate::leadership::Leadership;
use crate::lessor::Known;
use crate::proposer::ProposeError;
use crate::types::{TypeConfig, position};
use openraft::async_runtime::{Instant as _, WatchReceiver};
use openraft::error::Fatal;
#[cfg(feature = "planted")]
use quorate_store::planted::{self, Bug};
use quorate_store::tables::v2::Tree;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, MissedTickBehavior, interval};
use tracing::{error, info};

/// A leader counts as lost after this percentage of an election timeout without a message. By then, every follower that
/// hears nothing from it would have begun to campaign.
const LOST_PERCENT: u32 = 150;

/// Runs until consensus ends. If the node is not being stopped, it then fails all waiting callers and calls `on_fatal`.
///
/// `found` is the term that the log had at the start. Even if this member led that term, its leadership ended with the
/// restart.
pub(super) async fn observe(
    parts: Arc<Parts>,
    on_fatal: Arc<dyn Fn(String) + Send + Sync>,
    heartbeat: Duration,
    found: u64,
) {
    // These metrics change only with roles, votes and membership. The full `metrics` would wake this task several times
    // a batch.
    let mut metrics = parts.raft.server_metrics();
    let mut led_term = None;
    let mut won: Option<(u64, Instant)> = None;
    let mut looks = interval(heartbeat);
    looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let (term, leader) = {
            // Take both from the vote, which is durable: `current_leader` may be ahead of it and belong to a later
            // term.
            let vote = metrics.borrow_and_update().vote;
            (vote.leader_id.term, vote.committed.then_some(vote.leader_id.voted_for))
        };
        let own = parts.identity.member;
        let leader = leader.filter(|leader| *leader != own || term > found);
        if leader != Some(own) {
            parts.lessor.follow();
            parts.time.follow();
        }
        if leader == Some(own) && won.is_none_or(|(earlier, _)| earlier != term) {
            won = Some((term, Instant::now()));
        }
        let leads = leader == Some(own) && won.is_some_and(|(_, at)| parts.is_heard(at));
        let leader = leader.filter(|leader| leads || parts.hears(term, *leader));
        parts.view.publish(term, leader);
        if leads && led_term != Some(term) {
            tokio::select! {
                biased;
                () = parts.take_over(term) => {
                    led_term = Some(term);
                    parts.leading.send_replace(true);
                }
                changed = metrics.changed() => match changed {
                    Ok(()) => continue,
                    Err(_) => break,
                },
                _ = looks.tick() => continue,
            }
        } else if !leads && led_term.take().is_some() {
            // Suspend the deadlines instead of dropping them: this member may still be the leader, and its revocations
            // and checkpoints in flight may still commit.
            parts.lessor.suspend();
            parts.leading.send_replace(false);
        }
        tokio::select! {
            biased;
            changed = metrics.changed() => if changed.is_err() { break },
            _ = looks.tick() => {}
        }
    }
    let reason = ended(&parts.raft).await;
    if !parts.stopping.load(Ordering::Acquire) {
        error!(%reason, "consensus has ended");
        parts.proposer.abandon(ProposeError::Unknown);
        parts.barrier.close();
        on_fatal(reason.to_string());
    }
}

/// Waits until the raft core has ended, and returns the reason.
pub(super) async fn ended(raft: &RaftHandle) -> Fatal<TypeConfig> {
    let mut metrics = raft.metrics();
    loop {
        if let Err(reason) = &metrics.borrow_and_update().running_state {
            return reason.clone();
        }
        if metrics.changed().await.is_err() {
            let last = metrics.borrow_watched().running_state.clone();
            // A core that ends without a reason has panicked.
            return last.err().unwrap_or(Fatal::Panicked);
        }
    }
}

impl super::View {
    fn publish(&self, term: u64, leader: Option<u64>) {
        let leader = leader.unwrap_or(0);
        self.term.store(term, Ordering::Relaxed);
        let before = self.leader.swap(leader, Ordering::Relaxed);
        let now = Leadership {
            term,
            leader: Some(leader).filter(|leader| *leader != 0),
        };
        self.led.send_if_modified(|led| std::mem::replace(led, now) != now);
        if before != leader && leader != 0 {
            self.leader_changes.fetch_add(1, Ordering::Relaxed);
            *self.elected.lock() = Some(Instant::now());
            info!(term, leader = format_args!("{leader:x}"), "elected leader");
        }
    }
}

impl Parts {
    /// Records a message from a leader. A leader of an earlier term is ignored: it has been deposed and does not know
    /// it yet.
    pub(crate) fn heard(&self, term: u64, leader: u64) {
        let at = Instant::now();
        let mut heard = self.heard.lock();
        if heard.is_none_or(|heard| heard.term <= term) {
            *heard = Some(Heard { term, leader, at });
        }
    }

    fn patience(&self) -> Duration {
        self.election * LOST_PERCENT / 100
    }

    /// Whether this member has heard recently from `leader` as the leader of `term`.
    fn hears(&self, term: u64, leader: u64) -> bool {
        let heard = *self.heard.lock();
        heard.is_some_and(|heard| (heard.term, heard.leader) == (term, leader) && heard.at.elapsed() < self.patience())
    }

    /// Whether this member, which won its election at `won`, still hears from a quorum.
    fn is_heard(&self, won: Instant) -> bool {
        let own = BTreeSet::from([self.identity.member]);
        if self.voters() == own {
            return true;
        }
        #[cfg(feature = "planted")]
        if planted::is(Bug::LeaseRenewedByDeposed) {
            return true;
        }
        let data = self.raft.data_metrics();
        let acked = data.borrow_watched().last_quorum_acked;
        // A leader that was just elected has the votes of a quorum, but no acknowledgement yet.
        won.elapsed() < self.patience() || acked.is_some_and(|acked| acked.elapsed() < self.patience())
    }

    /// Waits until all entries of earlier terms are applied, so that no lease is missed, then starts the deadlines of
    /// all leases.
    async fn take_over(&self, term: u64) {
        let data = self.raft.data_metrics();
        let last = data.borrow_watched().last_log;
        // A leader begins its term with a blank entry. If the last entry is of another term, this term is over and the
        // next one is about to be reported. If apply has ended, consensus will end too. In both cases the caller's
        // other branches take over, so don't return.
        let Some(last) = last.filter(|last| last.leader_id.term == term) else {
            return std::future::pending().await;
        };
        let last = position(last.index);
        if self.applied.clone().wait_for(|applied| *applied >= last).await.is_err() {
            return std::future::pending().await;
        }
        let known = || {
            let all = self.store.leases();
            let known = |lease: &quorate_store::LeaseInfo| Known {
                id: lease.id.0,
                ttl_secs: lease.ttl_secs,
                remaining_secs: lease.remaining_secs,
            };
            all.iter().map(known).collect()
        };
        self.lessor.lead(term, self.election, known);
        self.time.lead(term, self.store.v2(Tree::clock));
    }
}

#[cfg(test)]
mod tests {
    use crate::{Node, Options, ProposeError};
    use quorate_store::Store;
    use quorate_store::command::Command;
    use quorate_wal::Wal;
    use quorate_wal::disk::FaultyDisk;
    use std::sync::{Arc, mpsc};
    use std::time::Duration;

    /// If the core ends although the node was not stopped, the node can't answer anything. So `on_fatal` must be
    /// called, whatever the reason.
    #[test]
    fn an_end_that_nobody_asked_for_is_fatal() {
        let dir = tempfile::tempdir().unwrap();
        let mut stored = quorate_store::Options::default();
        stored.backend.reserve_bytes = 0;
        let (store, applier) = Store::open(&dir.path().join("store"), stored, Box::new(())).unwrap();
        let (wal, _) = Wal::open(quorate_wal::Options::new("/wal"), Arc::new(FaultyDisk::new())).unwrap();
        let (tell, told) = mpsc::channel();
        let options = Options {
            on_fatal: Arc::new(move |reason| tell.send(reason).unwrap()),
            ..Options::alone(7)
        };
        let node = Node::start(crate::node::Threads::start().unwrap(), options, wal, store, applier).unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        runtime.block_on(node.parts.raft.shutdown()).unwrap();
        assert_eq!(told.recv().unwrap(), "raft stopped");
        let refused = runtime.block_on(node.propose(&Command::Compact(Default::default())));
        assert_eq!(refused, Err(ProposeError::Stopped));
        node.stop(Duration::from_secs(1));
        assert!(told.try_recv().is_err(), "`on_fatal` is called once");
    }
}
