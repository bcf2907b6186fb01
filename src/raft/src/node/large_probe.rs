//! Finds a link that loses only large packets, as with a wrong MTU, in either direction.
//!
//! A leader notices by itself if its entries don't arrive. But it never sees the batches that get lost on their way to
//! it. So it sends large probes when a voter reports that its forwarded batches get no response.

use crate::peer::{Lane, Network, Reply, Request};
use bytes::Bytes;
use quorate_types::proto::quorate::peer::Reach;
use std::time::Duration;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::time::Instant;

/// More than a jumbo frame.
const PADDING_BYTES: usize = 16 << 10;

/// Election timeouts between two probes, because a lost one holds up its lane until that reconnects.
pub(super) const PAUSE_ELECTIONS: u32 = 20;

/// The response is as large as the request.
pub(super) fn send(network: &dyn Network, voter: u64) -> Reply {
    let probe = Reach {
        survey: false,
        padding: Bytes::from(vec![0; PADDING_BYTES]),
    };
    // Not on the control lane, because votes and heartbeats must not wait behind it.
    network.call(voter, Lane::Log, Request::Reach(probe))
}

/// A probe that has had no response yet.
pub(super) struct LargeProbe {
    reply: Reply,
    began: Instant,
    /// Its lane has broken, and it was sent again.
    pub was_lost: bool,
}

impl LargeProbe {
    pub fn start(network: &dyn Network, voter: u64) -> Self {
        Self {
            reply: send(network, voter),
            began: Instant::now(),
            was_lost: false,
        }
    }

    /// Sends the probe again if it was lost. Returns `None` after its response, or after `limit`.
    pub fn advance(mut self, network: &dyn Network, voter: u64, limit: Duration) -> Option<Self> {
        match self.reply.try_recv() {
            Ok(Ok(_)) => return None,
            _ if self.began.elapsed() > limit => return None,
            Err(TryRecvError::Empty) => {}
            Ok(Err(_)) | Err(TryRecvError::Closed) => {
                self.reply = send(network, voter);
                self.was_lost = true;
            }
        }
        Some(self)
    }
}
