//! Groups the connections of a client port by the [`Epoch`] in which their clients opened them.
//!
//! A connection stays stale for good after a long pause. No later byte on it is known to be new, because old requests
//! can wait in the client's send buffer. So stale connections are drained as in a shutdown, and clients open new ones.

use std::sync::Arc;
use std::time::Duration;

use quorate_runtime::pause_detection::{Detector, Epoch};

use super::Binding;
use super::socket::BACKLOG;
use crate::stop::{Signal, Stop};

/// The drain starts this long after a pause, so that waiting requests get an error and not only a closed connection.
const DRAIN_DELAY: Duration = Duration::from_millis(250);

/// The group that the next accepted connection of a port belongs to.
pub(super) struct Cohort {
    /// `None` on a port that ignores pauses.
    pub(super) epoch: Option<Epoch>,
    pub(super) stop: Stop,
    detector: Option<Arc<Detector>>,
    /// After a pause: the new epoch, and the number of connections that were accepted since it began.
    next: Option<(Epoch, i32)>,
    server: Stop,
}

impl Cohort {
    pub(super) fn new(detector: Option<Arc<Detector>>, server: &Stop) -> Self {
        let epoch = detector.as_ref().map(Detector::epoch);
        Self {
            stop: epoch
                .clone()
                .map_or_else(|| server.clone(), |epoch| stop_after(epoch, server)),
            epoch,
            detector,
            next: None,
            server: server.clone(),
        }
    }

    pub(super) fn count_accepted(&mut self) {
        if let Some((_, accepted)) = &mut self.next {
            *accepted += 1;
        }
    }

    /// Moves to the new epoch after each pause, as soon as the backlog has no connection from the pause. Never returns:
    /// the caller runs it while it waits for a connection, and anew after each one.
    pub(super) async fn follow_pauses(&mut self, binding: &Binding) {
        while let (Some(detector), Some(epoch)) = (&self.detector, &self.epoch) {
            epoch.ended().await;
            // The epoch is read before the backlog, because another pause may come in between.
            let (next, accepted) = self.next.get_or_insert_with(|| (detector.epoch(), 0));
            // The backlog of a busy port may never be empty, but it is a queue of a limited length.
            if *accepted <= BACKLOG && binding.has_backlog() {
                break;
            }
            self.stop = stop_after(next.clone(), &self.server);
            self.epoch = self.next.take().map(|(next, _)| next);
        }
        std::future::pending().await
    }
}

/// Signals that drain connections when the server stops or `epoch` has ended.
fn stop_after(epoch: Epoch, server: &Stop) -> Stop {
    let stop = Stop {
        drain: Signal::default(),
        ..server.clone()
    };
    let drain = stop.drain.clone();
    let shutdown = server.drain.clone();
    server.tasks.spawn(async move {
        let stale = async {
            epoch.ended().await;
            tokio::time::sleep(DRAIN_DELAY).await;
        };
        tokio::select! {
            () = stale => {}
            () = shutdown.cancelled() => {}
        }
        drain.cancel();
    });
    stop
}
