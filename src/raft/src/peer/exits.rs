//! The peers whose processes seem to have ended: their connections have closed, and a new dial was refused.
//!
//! This is only a hint, because a proxy or a firewall can do the same for a member that runs. It lets an election begin
//! early and clients wait for a restart, and nothing else may rely on it.

use crate::runtime::watch;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::time::Instant;

/// When each peer was last reported.
pub(crate) type ExitTimes = BTreeMap<u64, Instant>;

/// A handle; clones share the reports. The network reports, and the election timer reads.
#[derive(Clone)]
pub struct PeerExits(Arc<watch::Sender<ExitTimes>>);

impl Default for PeerExits {
    fn default() -> Self {
        Self(Arc::new(watch::Sender::new(ExitTimes::new())))
    }
}

impl PeerExits {
    /// A later message from that member as the leader voids the report.
    pub fn report(&self, member: u64) {
        let now = Instant::now();
        self.0.send_modify(|exits| _ = exits.insert(member, now));
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<ExitTimes> {
        self.0.subscribe()
    }
}
