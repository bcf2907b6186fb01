//! The handle to openraft's core. Its type names the state machine, so only modules above that one can use it.

use crate::state_machine::StateMachine;
use crate::types::TypeConfig;
use openraft::error::Fatal;
use openraft::{Raft, RaftState};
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
