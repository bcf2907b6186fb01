//! This member as its outgoing peer connections see it.

use super::handshake::Handshake;
use super::incoming_state::PeerPort;
use quorate_raft::peer::PROTOCOL;
use quorate_raft::peer::clocks::Clocks;
use quorate_raft::peer::exits::PeerExits;
use quorate_types::proto::quorate::peer::Hello;
use std::path::PathBuf;
use std::sync::Arc;

/// Whether a member may have a data directory of this incarnation. A member whose directory was wiped has lost votes
/// and entries that the cluster counts on, but would respond as if it had them.
pub type IsKnown = Arc<dyn Fn(u64, u64) -> bool + Send + Sync>;

/// The feature level that the cluster's log needs by now.
pub type NeededLevel = Arc<dyn Fn() -> u32 + Send + Sync>;

/// The identity that this member sends on every connection.
pub struct LocalMember {
    pub cluster: u64,
    pub member: u64,
    pub incarnation: u64,
    pub boot: u64,
    /// The feature level of the commands that this member can apply.
    pub level: u32,
    /// Its priority for leadership.
    pub priority: u32,
    pub handshake: Arc<Handshake>,
    pub is_known: IsKnown,
    pub needed_level: NeededLevel,
    /// Responds to requests on connections that this member opened, and holds the streams that peers offer for
    /// requests.
    pub port: PeerPort,
    /// Receives the clock readings in the peers' responses.
    pub clocks: Arc<Clocks>,
    /// Receives the peers that seem to have exited.
    pub exits: PeerExits,
    /// The directories of the store and the log.
    pub directories: Vec<PathBuf>,
}

impl LocalMember {
    pub fn hello(&self, to: u64) -> Hello {
        Hello {
            protocol: PROTOCOL,
            cluster_id: self.cluster,
            from: self.member,
            to,
            incarnation: self.incarnation,
            boot: self.boot,
            level: self.level,
            priority: Some(self.priority),
        }
    }
}
