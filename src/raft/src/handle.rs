//! The handle to openraft's core. Its type names the state machine, so only modules above that one can use it.

use crate::state_machine::StateMachine;
use crate::types::{StoredMembership, TypeConfig, Vote};
use openraft::alias::WatchReceiverOf;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::Fatal;
use openraft::metrics::RaftServerMetrics;
use openraft::{Raft, RaftState};
use std::sync::Arc;
use tokio::sync::oneshot;

pub type RaftHandle = Raft<TypeConfig, StateMachine>;

/// Reads something from openraft's state, between two of its messages. openraft has a method for this, but that one
/// logs an error whenever its caller has stopped waiting, as happens when a client gives up a read.
pub async fn read_state<T: Send + 'static>(
    raft: &RaftHandle,
    read: impl FnOnce(&RaftState<TypeConfig>) -> T + Send + 'static,
) -> Result<T, Fatal<TypeConfig>> {
    let (sender, receiver) = oneshot::channel();
    raft.external_request(|state| drop(sender.send(read(state)))).await?;
    receiver.await.map_err(|_| Fatal::Stopped)
}

/// This member's place in the cluster.
pub struct Role {
    /// The last durable vote.
    pub vote: Vote,
    pub leads: bool,
    /// The newest membership in the log.
    pub membership: Arc<StoredMembership>,
}

impl Role {
    fn of(metrics: &RaftServerMetrics<TypeConfig>) -> Self {
        Self {
            vote: metrics.vote,
            leads: metrics.state.is_leader(),
            membership: metrics.membership_config.clone(),
        }
    }

    fn is_current(&self, metrics: &RaftServerMetrics<TypeConfig>) -> bool {
        self.vote == metrics.vote
            && self.leads == metrics.state.is_leader()
            && self.membership.log_id() == metrics.membership_config.log_id()
    }
}

/// Reports changes of the [`Role`]. openraft's own channel also reports each message of the leader.
pub struct RoleWatch(WatchReceiverOf<TypeConfig, RaftServerMetrics<TypeConfig>>);

impl RoleWatch {
    pub fn new(raft: &RaftHandle) -> Self {
        Self(raft.server_metrics())
    }

    pub fn current(&self) -> Role {
        Role::of(&self.0.borrow_watched())
    }

    /// Waits until the role is no longer `seen`. Fails when consensus has ended.
    pub async fn changed(&mut self, seen: &Role) -> Result<(), Fatal<TypeConfig>> {
        while seen.is_current(&self.0.borrow_and_update()) {
            self.0.changed().await.map_err(|_| Fatal::Stopped)?;
        }
        Ok(())
    }
}
