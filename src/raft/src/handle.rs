//! The handle to openraft's core. Its type names the state machine, so only modules above that one can use it.

use crate::runtime::watch;
use crate::state_machine::StateMachine;
use crate::types::{StoredMembership, TypeConfig, Vote};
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
#[derive(Clone)]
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

    fn is_same(&self, other: &Self) -> bool {
        self.vote == other.vote && self.leads == other.leads && self.membership.log_id() == other.membership.log_id()
    }
}

/// Reports changes of the [`Role`]. openraft's own channel also reports each message of the leader, so only one task
/// listens there. Each further one would cost every write a wake-up on every follower.
#[derive(Clone)]
pub struct RoleWatch(watch::Receiver<Role>);

impl RoleWatch {
    /// The caller must spawn the returned future, which feeds the watch until consensus ends.
    pub fn new(raft: &RaftHandle) -> (Self, impl Future<Output = ()> + use<>) {
        let mut metrics = raft.server_metrics();
        let (sender, receiver) = watch::channel(Role::of(&metrics.borrow_and_update()));
        let relay = async move {
            while metrics.changed().await.is_ok() {
                let role = Role::of(&metrics.borrow_and_update());
                if !role.is_same(&sender.borrow()) {
                    sender.send_replace(role);
                }
            }
        };
        (Self(receiver), relay)
    }

    pub fn current(&self) -> Role {
        self.0.borrow().clone()
    }

    /// Waits until the role is no longer `seen`. Fails when consensus has ended.
    pub async fn changed(&mut self, seen: &Role) -> Result<(), Fatal<TypeConfig>> {
        let changed = self.0.wait_for(|role| !role.is_same(seen)).await;
        changed.map_err(|_| Fatal::Stopped)
    }
}
