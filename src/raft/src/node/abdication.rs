//! Keeps a member from leading again after it has abdicated because its entries did not arrive.
//!
//! As a follower it looks healthy, because it sends only small messages. And it has the longest log, so it would win the
//! next election. So it reports that it is unfit, and campaigns late, until [large messages](super::large_probe) pass
//! between it and the other voters.

use super::{Shared, large_probe};
use futures_util::future::join_all;
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::time::{sleep, timeout};

pub(super) async fn run(shared: Arc<Shared>) {
    let mut has_abdicated = shared.has_abdicated.subscribe();
    while has_abdicated.wait_for(|has_abdicated| *has_abdicated).await.is_ok() {
        sleep(shared.election_timeout * large_probe::PAUSE_ELECTIONS).await;
        if shared.do_large_messages_arrive().await {
            shared.has_abdicated.send_replace(false);
        }
    }
}

impl Shared {
    /// Whether they reach a quorum, and each connected voter but the leader. The leader may have the same fault by now,
    /// and it can hand over only to a member that is fit again.
    async fn do_large_messages_arrive(&self) -> bool {
        let own = self.identity.member;
        let leader = self.view.leadership.borrow().leader;
        let connected: BTreeSet<u64> = &self.connected() & &self.voters();
        let others: Vec<u64> = connected.iter().copied().filter(|id| *id != own).collect();
        let arrivals = join_all(others.iter().map(|id| self.does_large_message_arrive(*id))).await;
        let mut reached = connected.clone();
        for (id, has_arrived) in others.into_iter().zip(arrivals) {
            if !has_arrived {
                reached.remove(&id);
            }
        }
        connected.difference(&reached).all(|id| Some(*id) == leader) && self.is_quorum(|id| reached.contains(&id))
    }

    async fn does_large_message_arrive(&self, voter: u64) -> bool {
        let reply = large_probe::send(&*self.network, voter);
        matches!(timeout(self.election_timeout * 2, reply).await, Ok(Ok(Ok(_))))
    }
}
