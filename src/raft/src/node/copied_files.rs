//! Has the peers confirm files that were copied into place, and keeps this member out of all quorums until they have.
//! [`quorate_history::copied_files`] has the rules.

use super::peer_requests::{Refusal, refusal};
use super::{Node, Shared};
use crate::offline::last_entry;
use crate::peer::{Lane, Reason, Request, Response};
use crate::types::{LogId, Vote, to_pos};
use quorate_history::copied_files::{Forgotten, Position};
use quorate_types::MemberId;
use quorate_types::proto::quorate::peer::ReadIndex;
use quorate_wal::LogPos;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tracing::info;

const RETRY_INTERVAL: Duration = Duration::from_millis(50);

pub(super) async fn confirm(shared: Arc<Shared>) {
    if !matches!(*shared.forgotten.lock(), Forgotten::Unknown(_)) {
        return;
    }
    loop {
        let others = shared.other_voters();
        // A stand-in does not know the voters.
        if !shared.store.is_stand_in() && shared.forgotten.lock().confirm_by_voters(&others) {
            break;
        }
        if let Some(committed) = shared.ask_leader().await {
            *shared.forgotten.lock() = Forgotten::UpTo(committed);
            break;
        }
        sleep(RETRY_INTERVAL).await;
    }
    info!("this member's files were copied into place, and no longer keep it from voting");
}

impl Node {
    /// The voters that have yet to respond; `None` unless this member waits for the confirmation of its files.
    pub fn awaited_voters(&self) -> Option<Vec<u64>> {
        let others = self.shared.other_voters();
        self.shared.forgotten.lock().awaited(others)
    }
}

impl Shared {
    fn other_voters(&self) -> Vec<u64> {
        let voters = self.voters().into_iter();
        voters.filter(|id| *id != self.identity.member).collect()
    }

    /// The committed entry of a leader that has a quorum without this member.
    async fn ask_leader(&self) -> Option<Position> {
        for peer in self.store.members() {
            // With no term in the query, the leader does not count this member.
            let query = Request::ReadIndex(ReadIndex::default());
            let reply = timeout(self.election_timeout, self.network.call(peer.id, Lane::Control, query));
            if let Ok(Ok(Ok(Response::ReadIndex(response)))) = reply.await
                && response.index > 0
            {
                return Some((response.voted, response.index));
            }
        }
        None
    }

    /// Refuses the entries and the snapshot of a leader that this member may have helped to depose.
    pub(super) fn check_may_follow(&self, leader: &Vote) -> Result<(), Refusal> {
        let is_allowed = self.forgotten.lock().allows_leader(leader.leader_id.term);
        // This member can't ask a leader whose addition it has missed, until that leader's entries give it the URL.
        let is_unknown = || {
            let status = self.store.member_status(MemberId(leader.leader_id.voted_for));
            !status.is_member && !status.is_removed
        };
        allow_if(is_allowed || is_unknown())
    }

    /// Refuses to tell a leader that this member has voted in no later term.
    pub(super) fn check_may_confirm(&self) -> Result<(), Refusal> {
        let term = self.voted.term();
        allow_if(self.forgotten.lock().allows_leader(term))
    }

    /// Refuses a candidate that may lack an entry which this member has acknowledged.
    pub(super) fn check_may_elect(&self, last: Option<LogId>) -> Result<(), Refusal> {
        let last = last.map(to_pos).map_or((0, 0), |pos| (pos.term, pos.index));
        allow_if(self.forgotten.lock().allows_candidate(last))
    }

    pub(super) fn check_may_campaign(&self) -> Result<(), Refusal> {
        if self.store.is_stand_in() {
            return Err(refusal(
                Reason::NotReady,
                "its store is corrupt, so it waits for a copy",
            ));
        }
        let LogPos { term, index } = last_entry(&self.wal, &self.store);
        allow_if(self.forgotten.lock().allows_candidate((term, index)))
    }
}

fn allow_if(is_allowed: bool) -> Result<(), Refusal> {
    let text = "its files were copied into place, so it waits for its peers";
    is_allowed.then_some(()).ok_or_else(|| refusal(Reason::NotReady, text))
}
