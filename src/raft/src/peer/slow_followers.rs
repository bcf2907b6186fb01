//! Stops keeping the log for followers that fall too far behind.
//!
//! openraft does not purge entries that it is still sending. So a single follower that is slower than the writes would
//! fill the leader's disk. Only when the stream of appends to that follower fails does openraft purge them, and send a
//! snapshot if the follower lacks purged entries. So this module ends the stream to a follower that falls further and
//! further behind.

use crate::runtime::watch;
use crate::types::{TypeConfig, position};
use futures_util::{Stream, StreamExt, stream};
use openraft::AnyError;
use openraft::errors::{NetworkError, RPCError};
use openraft::raft::AppendResult;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tracing::warn;

/// A purge that is requested.
#[derive(Clone, Copy, Debug, Default)]
pub struct Purge {
    /// Entries up to this position may be purged.
    pub upto: u64,
    /// The last entry of the log.
    pub last: u64,
    /// The disk is full: don't wait for followers that are catching up either.
    pub is_urgent: bool,
}

/// The position up to which a follower has the log, according to its stream.
#[derive(Clone)]
pub(super) struct MatchIndex(Arc<AtomicU64>);

impl MatchIndex {
    /// For a stream that has sent nothing yet, and so holds up no purge.
    pub fn unknown() -> Self {
        Self(Arc::new(AtomicU64::new(u64::MAX)))
    }

    /// Called for each request. The first one continues what the follower has, and so sets the position.
    pub fn begin(&self, prev: Option<u64>) {
        if self.get() == u64::MAX {
            self.0.store(prev.map_or(0, position), Ordering::Relaxed);
        }
    }

    fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

type Response = Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>;

/// Passes on the responses of `member`. Ends the stream with an error when the member holds up purges and does not
/// catch up.
pub(super) fn unless_lagging(
    responses: impl Stream<Item = Response> + Send + Unpin,
    at: MatchIndex,
    purges: watch::Receiver<Purge>,
    member: u64,
) -> impl Stream<Item = Response> + Send {
    let lag = Lag {
        purges,
        at,
        before: None,
    };
    stream::unfold(Some((responses, lag)), move |state| async move {
        let (mut responses, mut lag) = state?;
        tokio::select! {
            biased;
            response = responses.next() => {
                let response = response?;
                if let Ok(Ok(Some(last))) = &response {
                    lag.at.0.store(position(last.index), Ordering::Relaxed);
                }
                Some((response, Some((responses, lag))))
            }
            entries = lag.is_too_long() => {
                warn!(
                    member = format_args!("{member:x}"),
                    entries,
                    "a member is slower than the writes; the log is purged without it, and it gets a snapshot"
                );
                let why = AnyError::error("the follower is too far behind and gets a snapshot");
                Some((Err(RPCError::Network(NetworkError::new(&why))), None))
            }
        }
    })
}

struct Lag {
    purges: watch::Receiver<Purge>,
    at: MatchIndex,
    /// How many entries the follower lacked at the last purge that it held up.
    before: Option<u64>,
}

impl Lag {
    /// Returns when the follower has held up two purges in a row without coming closer, or one while the disk is full.
    /// The result is the number of entries that it lacks.
    async fn is_too_long(&mut self) -> u64 {
        while self.purges.changed().await.is_ok() {
            let purge = *self.purges.borrow_and_update();
            let at = self.at.get();
            if at >= purge.upto {
                self.before = None;
                continue;
            }
            let now = purge.last.saturating_sub(at);
            if purge.is_urgent || self.before.is_some_and(|before| now >= before) {
                return now;
            }
            self.before = Some(now);
        }
        std::future::pending().await
    }
}

#[cfg(test)]
mod tests {
    use super::super::purge_holds::PurgeHolds;
    use super::*;
    use futures_util::FutureExt;

    fn purge(upto: u64, last: u64) -> Purge {
        Purge {
            upto,
            last,
            is_urgent: false,
        }
    }

    #[tokio::test]
    async fn only_the_stream_of_a_follower_that_falls_behind_is_closed() {
        let holds = PurgeHolds::default();
        let at = MatchIndex::unknown();
        let mut lag = Lag {
            purges: holds.purges(),
            at: at.clone(),
            before: None,
        };
        let mut notify = |purge, position: u64| {
            at.0.store(position, Ordering::Relaxed);
            holds.announce_purge(purge);
            lag.is_too_long().now_or_never()
        };
        assert_eq!(notify(purge(100, 200), u64::MAX), None, "nothing was sent");
        assert_eq!(notify(purge(100, 200), 100), None, "it has what is purged");
        assert_eq!(notify(purge(200, 300), 150), None, "for the first time");
        assert_eq!(notify(purge(300, 400), 260), None, "it comes closer");
        assert_eq!(notify(purge(400, 500), 360), Some(140));
        let urgent = Purge {
            is_urgent: true,
            ..purge(600, 700)
        };
        assert_eq!(notify(urgent, 599), Some(101));
    }
}
