//! Reports applied commands and other work of the node, so that the server can count them.

use crate::batch::Batch;
use quorate_store::command::{Op, Outcome};
use std::time::Duration;

/// Is called on the thread that did the work. Implementations must return quickly.
pub trait Observer: Send + Sync + 'static {
    /// The commands of an entry in their order, their outcomes, and the time that it took to apply all of them.
    fn applied(&self, _ops: &[Op], _outcomes: &[Outcome], _took: Duration) {}
    /// The same entry, still encoded, so that the commands of a slow one can be described.
    fn applied_batch(&self, _batch: &Batch, _took: Duration) {}
    /// This member has renewed a lease as the leader.
    fn lease_renewed(&self) {}
    /// This member has revoked expired leases as the leader.
    fn leases_expired(&self, _leases: usize) {}
    /// This member has hashed its keys for a peer.
    fn hashed(&self, _took: Duration) {}
    /// Apply blocks on the result before each entry, because it takes no time of its own in a simulation.
    #[cfg(feature = "testing")]
    fn apply_delay(&self) -> Option<crate::peer::BoxFuture<()>> {
        None
    }
}

/// Ignores all reports.
impl Observer for () {}
