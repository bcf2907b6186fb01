//! Makes raft's membership follow the members table.
//!
//! Clients see and change the table. Each change is an ordinary command that is effective once it is applied. This
//! loop, on the leader, then changes raft's own membership to match the table, one step at a time:
//!
//! | in the table | in raft | step |
//! |---|---|---|
//! | missing | voter or learner | remove it |
//! | present | missing | add it as a learner |
//! | voter, has published its name, log caught up | learner | make it a voter |
//!
//! So an added voter that never starts does not raise the quorum. Each step is idempotent and computed from the current
//! state, so a new leader finishes what the old one left half done.
//!
//! A member that is no longer in the table but still in raft's membership is *leaving*. Its vote may be needed to
//! commit its own removal, for example when one of two voters is removed. So the others keep their links to it and
//! accept its requests, and its process waits. A leader that is removed during its term transfers leadership first. A
//! leaving member that wins an election removes itself without a transfer, because it could win again after each one
//! that fails.
//!
//! Every member keeps links to the members in the table and to those that are leaving.

use super::lag::Lag;
use super::{Node, Shared};
use crate::peer::{Lane, Request, Response};
use crate::types::{Membership, position};
use futures_util::future::join_all;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::{ChangeMembers, EmptyNode};
use quorate_store::planted;
use quorate_types::MemberId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

/// How often the leader compares the table with raft's membership when the table has not changed: a learner may have
/// caught up, or a step may have failed.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// How often the other members update their links when the table has not changed: they get no notification when an
/// entry changes raft's membership.
const FOLLOWER_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A member gets its vote if it syncs the committed entries within this many election timeouts. That is more than twice
/// the limit of a promotion, because the same disk may need one sync for them or two.
const VOTE_LAG_ELECTIONS: u32 = 5;

const INFORMED_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Time limit of a step. After that, the next step is computed anew.
const STEP_TIMEOUT: Duration = Duration::from_secs(5);

/// Time limit for the leadership transfer of a leader that is leaving. After that, it removes itself without a
/// transfer.
const LEADER_TRANSFER_TIMEOUT: Duration = Duration::from_millis(600);

/// How long the process of a removed member waits until raft's membership no longer includes it, if the others have a
/// quorum without it.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(10);

type Step = ChangeMembers<u64, EmptyNode>;

/// The lag of each member that waits for its vote.
type Lags = BTreeMap<u64, Lag>;

pub(super) async fn run(shared: Arc<Shared>) {
    let mut leading = shared.leading.subscribe();
    let mut table = shared.members_changed.subscribe();
    let mut lags = Lags::new();
    let mut last_term_as_member = None;
    loop {
        shared.network.members_changed(&shared.nodes());
        let leads = *leading.borrow_and_update();
        let term = Some(shared.view.leadership.borrow().term);
        let is_leaving = shared.store.is_removed(MemberId(shared.identity.member));
        if leads && !is_leaving {
            last_term_as_member = term;
        }
        let transfers_first = is_leaving && last_term_as_member == term;
        if !leads {
            lags.clear();
        } else if shared.reconcile(&mut lags, transfers_first).await {
            continue;
        }
        let pause = if leads { CHECK_INTERVAL } else { FOLLOWER_CHECK_INTERVAL };
        let woken = async {
            tokio::select! {
                biased;
                changed = table.changed() => changed.is_ok(),
                changed = leading.changed() => changed.is_ok(),
            }
        };
        if let Ok(false) = timeout(pause, woken).await {
            return;
        }
    }
}

impl Shared {
    /// Makes one step towards the table; returns true if another one may follow at once.
    async fn reconcile(&self, lags: &mut Lags, transfers_first: bool) -> bool {
        let Some((step, retain)) = self.next_step(lags) else {
            self.detect_sole_voter();
            return false;
        };
        if transfers_first && self.transfer_before_removal().await {
            return false;
        }
        if let Step::RemoveVoters(removed) | Step::RemoveNodes(removed) = &step {
            let informed = join_all(removed.iter().map(|id| self.wait_until_informed(*id)));
            let _ = timeout(self.election_timeout / 4, informed).await;
        }
        info!(%step, "changing raft's membership to match the members table");
        let change = self.raft.change_membership(step.clone(), retain);
        match timeout(STEP_TIMEOUT, change).await {
            Ok(Ok(_)) => return true,
            Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_)))) => {}
            Ok(Err(error)) => warn!(%step, %error, "could not change raft's membership; retrying"),
            Err(_) => warn!(%step, "raft's membership has not changed yet; this needs responses from a quorum"),
        }
        false
    }

    /// Waits until a removed member has applied its removal, unless it can't be asked. It gets no more entries after
    /// the next step, and the client that has removed it may be waiting there for the response.
    async fn wait_until_informed(&self, member: u64) {
        let needed = *self.applied.borrow();
        let probe = || {
            self.network
                .call(member, Lane::Control, Request::Reach(Default::default()))
        };
        while let Ok(Ok(Response::Reach(response))) = probe().await
            && response.applied.is_some_and(|applied| applied < needed)
        {
            sleep(INFORMED_POLL_INTERVAL).await;
        }
    }

    /// Transfers leadership to a voter that stays; returns false if none takes over. Without a transfer, the others
    /// would notice only after an election timeout that they have no leader.
    async fn transfer_before_removal(&self) -> bool {
        let stays = |id: &u64| self.store.member(MemberId(*id)).is_some();
        if !self.voters().iter().any(stays) {
            return false;
        }
        info!("this leader is removed from the cluster; transferring leadership");
        self.resign(LEADER_TRANSFER_TIMEOUT).await
    }

    /// All voters and learners of raft's membership, as this member knows it. If the newest membership is not committed
    /// yet, those of the committed one are included, because it becomes valid again if the newest is rolled back.
    pub(crate) fn nodes(&self) -> BTreeSet<u64> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let newest = &metrics.membership_config;
        let committed = &metrics.committed_membership_config;
        let both = newest.nodes().chain(committed.nodes());
        both.map(|(id, _)| *id).collect()
    }

    /// See [`Node::is_quorum`].
    pub(super) fn is_quorum(&self, includes: impl Fn(u64) -> bool) -> bool {
        let metrics = self.raft.server_metrics();
        let membership = metrics.borrow_watched().membership_config.clone();
        let configs = membership.membership().get_joint_config();
        let has_majority =
            |voters: &BTreeSet<u64>| voters.iter().filter(|id| includes(**id)).count() * 2 > voters.len();
        !configs.is_empty() && configs.iter().all(has_majority)
    }

    /// Whether raft's membership includes `member`, as far as this member knows.
    pub(crate) fn is_in_membership(&self, member: u64) -> bool {
        self.nodes().contains(&member)
    }

    /// Whether `member` is removed from the cluster and raft's membership no longer includes it.
    pub(crate) fn is_fully_removed(&self, member: u64) -> bool {
        self.store.is_removed(MemberId(member)) && !self.nodes().contains(&member)
    }

    /// Waits until the committed membership of raft no longer includes `member`. A removed member may never see that in
    /// its own log, because the leader sends it no more entries. Its peers tell it by refusing its requests, see
    /// [`Node::leave`].
    async fn wait_removed(&self, member: u64) {
        let mut left = self.left.subscribe();
        tokio::select! {
            biased;
            () = self.wait_removed_from_raft(member) => {}
            // This can't fail, because `self` owns the sender.
            _ = left.wait_for(|left| *left), if member == self.identity.member => {}
        }
    }

    async fn wait_removed_from_raft(&self, member: u64) {
        let mut metrics = self.raft.server_metrics();
        loop {
            let settled = {
                let now = metrics.borrow_and_update();
                now.membership_config == now.committed_membership_config
            };
            if settled && self.is_fully_removed(member) {
                return;
            }
            if metrics.changed().await.is_err() {
                return;
            }
        }
    }
}

impl Node {
    /// Waits until raft's membership no longer includes a removed member, so that the others can commit without it.
    /// Returns false if this takes longer than `limit`; then the member's process may still be needed.
    pub async fn wait_removed(&self, member: u64, limit: Duration) -> bool {
        timeout(limit, self.shared.wait_removed(member)).await.is_ok()
    }

    /// Reports that this member has been removed and is about to exit. Callers of [`Node::wait_removed`] for this
    /// member then return.
    pub fn leave(&self) {
        self.shared.left.send_replace(true);
    }
}

impl Shared {
    /// The next step, and whether removed voters stay as learners.
    fn next_step(&self, lags: &mut Lags) -> Option<(Step, bool)> {
        // The members table is empty until the first command of the cluster is applied.
        self.store.cluster_id()?;
        let table: BTreeMap<u64, bool> = self
            .store
            .members()
            .into_iter()
            .map(|member| (member.id, !member.is_learner && !member.name.is_empty()))
            .collect();
        let raft = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            metrics.membership_config.membership().clone()
        };
        // A leader's own removal is its last step: openraft lets it lead only until that is committed.
        if !raft.voter_ids().any(|id| id == self.identity.member) {
            return None;
        }
        lags.retain(|id, _| raft.non_write_voter_ids().any(|learner| learner == *id));
        next_step(&table, &raft, |id| self.is_caught_up(id, lags))
    }

    fn is_caught_up(&self, member: u64, lags: &mut Lags) -> bool {
        let committed = self.cluster_committed();
        let matched = self.matched(member);
        if planted!(CaughtUpByEntries) && matched + 4 < committed {
            return false;
        }
        let lag = lags.entry(member).or_insert_with(|| Lag::new(committed));
        lag.update(matched, committed);
        self.has_responded(member, self.election_timeout) && lag.is_within(self.election_timeout * VOTE_LAG_ELECTIONS)
    }

    /// Lets this member serve reads without a barrier if it has applied a membership without any other node. A node
    /// without a vote counts too, because it responds to its clients from its own apply, which may be ahead.
    pub(super) fn detect_sole_voter(&self) {
        if self.sole_voter.is_active() {
            return;
        }
        let newest = self.raft.server_metrics().borrow_watched().membership_config.clone();
        let Some(entry) = newest.log_id().map(|id| position(id.index)) else {
            return;
        };
        let is_alone = newest.nodes().map(|(id, _)| *id).eq([self.identity.member]);
        let is_alone = is_alone || planted!(ReadIgnoresLearner) && newest.voter_ids().eq([self.identity.member]);
        if is_alone && *self.applied.borrow() >= entry {
            self.sole_voter.activate(entry);
        }
    }
}

/// `table` maps each member to whether it is a voter that has published its name.
fn next_step(
    table: &BTreeMap<u64, bool>,
    raft: &Membership,
    mut is_caught_up: impl FnMut(u64) -> bool,
) -> Option<(Step, bool)> {
    let voters: BTreeSet<u64> = raft.voter_ids().collect();
    let configs = raft.get_joint_config();
    if let [_, .., target] = &configs[..] {
        // An earlier leader began this change and left a joint configuration: finish it first.
        return Some((Step::ReplaceAllVoters(target.clone()), false));
    }
    let nodes: BTreeSet<u64> = raft.nodes().map(|(id, _)| *id).collect();
    let removed: BTreeSet<u64> = nodes.iter().copied().filter(|id| !table.contains_key(id)).collect();
    let removed_voters: BTreeSet<u64> = removed.intersection(&voters).copied().collect();
    // At least one voter must stay to commit the change.
    if !removed_voters.is_empty() && removed_voters != voters {
        return Some((Step::RemoveVoters(removed_voters), false));
    }
    let removed_learners: BTreeSet<u64> = removed.difference(&voters).copied().collect();
    if !removed_learners.is_empty() {
        return Some((Step::RemoveNodes(removed_learners), false));
    }
    let new: BTreeMap<u64, EmptyNode> = table
        .keys()
        .filter(|id| !nodes.contains(id))
        .map(|id| (*id, EmptyNode::new()))
        .collect();
    if !new.is_empty() {
        return Some((Step::AddNodes(new), false));
    }
    let ready = table
        .iter()
        .find(|(id, votes)| **votes && !voters.contains(id) && is_caught_up(**id));
    ready.map(|(id, _)| (Step::AddVoterIds(BTreeSet::from([*id])), false))
}

impl Shared {
    /// Waits until this member is removed and raft's membership no longer includes it, or until [`REMOVAL_TIMEOUT`] is
    /// over. Then calls `on_removed`. It waits without limit while the remaining voters that it reaches are no quorum,
    /// because they could not finish the removal without it.
    pub(super) async fn watch_removal(self: Arc<Self>) {
        let own = MemberId(self.identity.member);
        let mut table = self.members_changed.subscribe();
        while !self.store.is_removed(own) {
            if table.changed().await.is_err() {
                return;
            }
        }
        // Peers report the removal as well, by refusing this member's requests: see `Service::admit`.
        while timeout(REMOVAL_TIMEOUT, self.wait_removed(own.0)).await.is_err() {
            // This member knows all removals before its own, and those members may have exited already.
            let connected = self.connected();
            if self.is_quorum(|id| connected.contains(&id) && !self.store.is_removed(MemberId(id))) {
                warn!(
                    "this member is removed from the cluster, but raft's membership still includes it; exiting anyway"
                );
                break;
            }
            warn!("this member is removed from the cluster, but keeps running, because the others may need its vote");
        }
        (self.on_removed)();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn raft(configs: &[&[u64]], learners: &[u64]) -> Membership {
        let configs = configs.iter().map(|ids| ids.iter().copied().collect()).collect();
        Membership::new_with_defaults(configs, learners.iter().copied())
    }

    fn table(voters: &[u64], others: &[u64]) -> BTreeMap<u64, bool> {
        let voters = voters.iter().map(|id| (*id, true));
        voters.chain(others.iter().map(|id| (*id, false))).collect()
    }

    fn step(table: &BTreeMap<u64, bool>, raft: &Membership, caught_up: &[u64]) -> Option<String> {
        let (step, retain) = next_step(table, raft, |id| caught_up.contains(&id))?;
        assert!(!retain);
        Some(format!("{step:?}"))
    }

    #[test]
    fn nothing_to_do_when_both_are_the_same() {
        assert_eq!(step(&table(&[1, 2, 3], &[4]), &raft(&[&[1, 2, 3]], &[4]), &[]), None);
    }

    #[test]
    fn a_new_member_becomes_a_learner_first_and_a_voter_when_it_is_ready() {
        let new = table(&[1], &[2]);
        assert_eq!(
            step(&new, &raft(&[&[1]], &[]), &[]).unwrap(),
            format!("{:?}", Step::AddNodes([(2, EmptyNode::new())].into()))
        );
        let learner = raft(&[&[1]], &[2]);
        assert_eq!(
            step(&new, &learner, &[2]),
            None,
            "has not published its name, or is a learner"
        );
        let known = table(&[1, 2], &[]);
        assert_eq!(step(&known, &learner, &[]), None, "its log is behind");
        assert_eq!(
            step(&known, &learner, &[2]).unwrap(),
            format!("{:?}", Step::AddVoterIds([2].into()))
        );
    }

    #[test]
    fn a_member_removed_from_the_table_is_removed_from_raft() {
        let removed = table(&[1, 2], &[]);
        assert_eq!(
            step(&removed, &raft(&[&[1, 2, 3]], &[]), &[]).unwrap(),
            format!("{:?}", Step::RemoveVoters([3].into()))
        );
        assert_eq!(
            step(&removed, &raft(&[&[1, 2]], &[3]), &[]).unwrap(),
            format!("{:?}", Step::RemoveNodes([3].into()))
        );
    }

    /// A leader may crash between the two halves of a membership change.
    #[test]
    fn half_a_change_is_finished_first() {
        let joint = raft(&[&[1, 2], &[1, 2, 3]], &[]);
        assert_eq!(
            step(&table(&[1, 2, 3], &[4]), &joint, &[]).unwrap(),
            format!("{:?}", Step::ReplaceAllVoters([1, 2, 3].into()))
        );
    }
}
