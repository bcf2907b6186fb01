//! The streams that peers offer for [reverse](super::reverse_requests) requests, until a lane needs one.

use super::frames::Reader;
use bytes::Bytes;
use h2::SendStream;
use parking_lot::Mutex;
use quorate_raft::peer::Lane;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

/// A stream on which a peer accepts requests.
pub struct Offered {
    pub requests: SendStream<Bytes>,
    pub responses: Reader,
    /// Cancelled when the connection is about to end.
    pub closing: CancellationToken,
}

/// The streams that peers have offered. Only the latest for each peer and lane is kept.
#[derive(Default)]
pub struct Offers {
    streams: Mutex<BTreeMap<(u64, Lane), Offered>>,
    arrived: Notify,
}

impl Offers {
    pub(super) fn put(&self, from: u64, lane: Lane, offered: Offered) {
        self.streams.lock().insert((from, lane), offered);
        self.arrived.notify_waiters();
    }

    /// Drops the streams whose connections are ending.
    pub(super) fn remove_closed(&self) {
        self.streams.lock().retain(|_, offered| !offered.closing.is_cancelled());
    }

    pub fn take(&self, from: u64, lane: Lane) -> Option<Offered> {
        self.streams.lock().remove(&(from, lane))
    }

    /// Waits for `delay`, the time that dialling the peer has, and then for a stream that the peer offers.
    pub async fn wait(&self, from: u64, lane: Lane, delay: Duration) -> Offered {
        tokio::time::sleep(delay).await;
        loop {
            // Subscribe before the check, so that a stream that arrives in between is noticed.
            let arrived = self.arrived.notified();
            if let Some(offered) = self.take(from, lane) {
                return offered;
            }
            arrived.await;
        }
    }
}
