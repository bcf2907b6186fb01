//! Counts the open streams on which each peer sends requests. While there is one, the peer has not exited.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Default)]
pub struct IncomingStreams(Mutex<BTreeMap<u64, usize>>);

/// Counts a stream until it is dropped.
pub(super) struct IncomingStream {
    streams: Arc<IncomingStreams>,
    peer: u64,
}

impl IncomingStreams {
    pub(super) fn open(self: &Arc<Self>, peer: u64) -> IncomingStream {
        *self.0.lock().entry(peer).or_default() += 1;
        let streams = self.clone();
        IncomingStream { streams, peer }
    }

    pub(super) fn has_any_from(&self, peer: u64) -> bool {
        self.0.lock().contains_key(&peer)
    }
}

impl Drop for IncomingStream {
    fn drop(&mut self) {
        let mut counts = self.streams.0.lock();
        match counts.get_mut(&self.peer) {
            Some(count) if *count > 1 => *count -= 1,
            _ => _ = counts.remove(&self.peer),
        }
    }
}
