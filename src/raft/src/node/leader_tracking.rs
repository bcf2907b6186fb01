//! Tracks the leader, starts and stops the deadlines of leases, and notices when consensus has ended.
//!
//! openraft reports the winner of the last election as the leader until another member wins. This module reports no
//! leader, as etcd does, while this member receives nothing from the leader, or while it leads itself and has no
//! contact with a quorum.

use super::{LastLeaderContact, Shared};
use crate::handle::{RaftHandle, RoleWatch};
use crate::leadership::Leadership;
use crate::lessor::StoredLease;
use crate::proposer::ProposeError;
use crate::runtime::blocking;
use crate::types::{LogId, TypeConfig, position};
use openraft::async_runtime::{Instant as _, WatchReceiver};
use openraft::errors::Fatal;
use quorate_store::planted;
use quorate_store::tables::v2::Tree;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, MissedTickBehavior, interval};
use tracing::{error, info};

/// A leader counts as lost after this percentage of an election timeout without a message. By then, every follower that
/// receives nothing from it would have begun to campaign.
const LOST_PERCENT: u32 = 150;

/// Runs until consensus ends. If the node is not being stopped, it then fails all waiting callers and calls `on_fatal`.
///
/// `found` is the term that the log had at the start. Even if this member led that term, its leadership ended with the
/// restart.
pub(super) async fn run(
    shared: Arc<Shared>,
    mut roles: RoleWatch,
    on_fatal: Arc<dyn Fn(String) + Send + Sync>,
    heartbeat: Duration,
    found: u64,
) {
    let mut led_term = None;
    let mut takeover_entry = None;
    let mut won: Option<(u64, Instant)> = None;
    let mut ticks = interval(heartbeat);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let role = roles.current();
        // Take both from the vote, which is durable: `current_leader` may be ahead of it and belong to a later term.
        let term = role.vote.leader_id.term;
        let leader = role.vote.committed.then_some(role.vote.leader_id.voted_for);
        let own = shared.identity.member;
        shared.end_failed_transfer(&role);
        let leader = leader.filter(|leader| *leader != own || term > found);
        if leader != Some(own) {
            shared.lessor.follow();
            shared.v2_clock.follow();
        }
        if leader == Some(own) && won.is_none_or(|(earlier, _)| earlier != term) {
            won = Some((term, Instant::now()));
        }
        let leads = leader == Some(own) && won.is_some_and(|(_, at)| shared.has_quorum_contact(at));
        let leader = leader.filter(|leader| leads || shared.has_leader_contact(term, *leader));
        shared.view.publish(term, leader);
        if leads && led_term != Some(term) {
            tokio::select! {
                biased;
                () = shared.take_over(term, &mut takeover_entry) => {
                    led_term = Some(term);
                    shared.leading.send_replace(true);
                }
                changed = roles.changed(&role) => match changed {
                    Ok(()) => continue,
                    Err(_) => break,
                },
                _ = ticks.tick() => continue,
            }
        } else if !leads && led_term.take().is_some() {
            // Suspend the deadlines instead of dropping them: this member may still be the leader, and its revocations
            // and checkpoints in flight may still commit.
            shared.lessor.suspend();
            shared.leading.send_replace(false);
        }
        takeover_entry = None;
        tokio::select! {
            biased;
            changed = roles.changed(&role) => if changed.is_err() { break },
            _ = ticks.tick() => {}
        }
    }
    let reason = wait_for_exit(&shared.raft).await;
    if !shared.stopping.load(Ordering::Acquire) {
        error!(%reason, "consensus has ended");
        shared.proposer.abandon(ProposeError::Unknown);
        shared.barrier.close();
        on_fatal(reason.to_string());
    }
}

/// Waits until the raft core has ended, and returns the reason.
pub(super) async fn wait_for_exit(raft: &RaftHandle) -> Fatal<TypeConfig> {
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

impl super::LeaderView {
    fn publish(&self, term: u64, leader: Option<u64>) {
        let leader = leader.unwrap_or(0);
        self.term.store(term, Ordering::Relaxed);
        let before = self.leader.swap(leader, Ordering::Relaxed);
        let now = Leadership {
            term,
            leader: Some(leader).filter(|leader| *leader != 0),
        };
        self.leadership
            .send_if_modified(|leadership| std::mem::replace(leadership, now) != now);
        if before != leader && leader != 0 {
            self.leader_changes.fetch_add(1, Ordering::Relaxed);
            *self.elected.lock() = Some(Instant::now());
            info!(term, leader = format_args!("{leader:x}"), "elected leader");
        }
    }
}

impl Shared {
    /// Records a message from a leader. A leader of an earlier term is ignored: it has been deposed and does not know
    /// it yet.
    pub(crate) fn record_leader_contact(&self, term: u64, leader: u64) {
        let at = Instant::now();
        let mut last_contact = self.last_contact.lock();
        if last_contact.is_none_or(|last_contact| last_contact.term <= term) {
            *last_contact = Some(LastLeaderContact { term, leader, at });
        }
    }

    pub(super) fn contact_timeout(&self) -> Duration {
        self.election_timeout * LOST_PERCENT / 100
    }

    /// Whether this member has recently received a message from `leader` as the leader of `term`.
    fn has_leader_contact(&self, term: u64, leader: u64) -> bool {
        let last_contact = *self.last_contact.lock();
        last_contact.is_some_and(|last_contact| {
            (last_contact.term, last_contact.leader) == (term, leader)
                && last_contact.at.elapsed() < self.contact_timeout()
        })
    }

    /// Whether this member, which won its election at `won`, still has contact with a quorum.
    fn has_quorum_contact(&self, won: Instant) -> bool {
        let own = BTreeSet::from([self.identity.member]);
        if self.voters() == own {
            return true;
        }
        if planted!(LeaseRenewedByDeposed) {
            return true;
        }
        let data = self.raft.data_metrics();
        let acked = data.borrow_watched().last_quorum_acked;
        // A leader that was just elected has the votes of a quorum, but no acknowledgement yet.
        won.elapsed() < self.contact_timeout() || acked.is_some_and(|acked| acked.elapsed() < self.contact_timeout())
    }

    /// Waits until all entries of earlier terms are applied, so that no lease is missed, then starts the deadlines of
    /// all leases. `awaited` keeps the entry to wait for between calls, because apply may never reach the end of a log
    /// that keeps growing.
    async fn take_over(&self, term: u64, awaited: &mut Option<LogId>) {
        let is_of_term = |entry: &LogId| entry.leader_id.term == term;
        let last = self.raft.data_metrics().borrow_watched().last_log;
        *awaited = awaited.filter(is_of_term).or(last.filter(is_of_term));
        // A leader begins its term with a blank entry. If the last entry is of another term, this term is over and the
        // next one is about to be reported. If apply has ended, consensus will end too. In both cases the caller's
        // other branches take over, so don't return.
        let Some(awaited) = awaited.map(|entry| position(entry.index)) else {
            return std::future::pending().await;
        };
        if self
            .applied
            .clone()
            .wait_for(|applied| *applied >= awaited)
            .await
            .is_err()
        {
            return std::future::pending().await;
        }
        let known = || StoredLease::expiring_in(&self.store);
        blocking(|| self.lessor.lead(term, self.election_timeout, known));
        self.v2_clock.lead(term, self.store.v2(Tree::clock));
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

    /// If the core ends although the node was not stopped, the node can't respond to anything. So `on_fatal` must be
    /// called, whatever the reason.
    #[test]
    fn an_unexpected_exit_of_the_core_is_fatal() {
        let dir = tempfile::tempdir().unwrap();
        let mut stored = quorate_store::Options::default();
        stored.backend.reserve_bytes = 0;
        let (store, applier) = Store::open(&dir.path().join("store"), stored, Box::new(())).unwrap();
        let (wal, _) = Wal::open(quorate_wal::Options::new("/wal"), Arc::new(FaultyDisk::new())).unwrap();
        let (sender, receiver) = mpsc::channel();
        let options = Options {
            on_fatal: Arc::new(move |reason| sender.send(reason).unwrap()),
            ..Options::single_member(7)
        };
        let node = Node::start(crate::node::RaftRuntime::start().unwrap(), options, wal, store, applier).unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        runtime.block_on(node.shared.raft.shutdown()).unwrap();
        assert_eq!(receiver.recv().unwrap(), "raft stopped");
        let refused = runtime.block_on(node.propose(&Command::Compact(Default::default())));
        assert_eq!(refused, Err(ProposeError::Stopped));
        node.stop(Duration::from_secs(60));
        assert!(receiver.try_recv().is_err(), "`on_fatal` is called once");
    }
}
