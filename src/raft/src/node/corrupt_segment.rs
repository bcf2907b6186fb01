//! Gets rid of a corrupt segment of the log. The store has the effects of its entries, and each later segment repeats the
//! vote, so nothing is forgotten. A follower that lacks these entries gets a snapshot.

use super::Node;
use crate::peer::Purge;
use crate::runtime::blocking_io;
use quorate_wal::SegmentId;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::timeout;

const APPLY_TIMEOUT: Duration = Duration::from_secs(2);

impl Node {
    /// Purges the log past a segment, as far as the store has its entries. The next scrub shows whether the segment is gone.
    pub async fn discard_segment(&self, segment: SegmentId) {
        let shared = &self.shared;
        // A stand-in has none of the entries.
        if shared.store.is_stand_in() {
            return;
        }
        let (done, left) = oneshot::channel();
        shared.wal.leave(segment, Box::new(|result| drop(done.send(result))));
        let (Ok(Ok(())), Some(last)) = (left.await, shared.wal.last_within(segment)) else {
            return;
        };
        let mut applied = self.applied();
        let _ = timeout(APPLY_TIMEOUT, applied.wait_for(|applied| *applied >= last)).await;
        let store = shared.store.clone();
        let Ok(durable) = blocking_io(move || store.flush().map_err(std::io::Error::other)).await else {
            return;
        };
        // A part helps too: the rest may commit only after a follower that lacks the corrupt entry has got a snapshot.
        let upto = last.min(durable.last.index);
        let is_held = shared.holds.lowest().is_some_and(|held| held < upto);
        if upto > 0 && !is_held && shared.purge(upto).await.is_ok() {
            shared.holds.announce_purge(Purge {
                upto,
                last: shared.wal.state().1.map_or(last, |pos| pos.index),
                is_urgent: true,
            });
        }
    }
}
