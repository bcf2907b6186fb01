//! Stops a node within a time limit. Everything that was acknowledged is in the log, so a step that takes too long is
//! cut short.

use super::{Node, Shared};
use crate::proposer::ProposeError;
use std::sync::atomic::Ordering;
use std::sync::mpsc;
use std::time::{Duration, Instant};
use tokio::time::timeout;
use tracing::warn;

/// Time limit for the runtime's threads to end.
const RUNTIME_SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(100);

/// Time limit for peers' requests in progress, which may wait for a write to the log.
const PEER_REQUESTS_TIMEOUT: Duration = Duration::from_millis(200);

impl Node {
    /// Completes accepted commands, then closes the log and the store. What is not done within `limit` is left to
    /// recovery at the next start. Blocks; call it off the async threads.
    pub fn stop(&self, limit: Duration) {
        self.stop_then(limit, std::future::ready(()));
    }

    /// Like [`Node::stop`], and runs `then` on the node's runtime after consensus has ended and before the runtime
    /// ends.
    pub fn stop_then(&self, limit: Duration, then: impl Future<Output = ()>) {
        let deadline = Instant::now() + limit;
        let left = || deadline.saturating_duration_since(Instant::now());
        let Some(runtime) = self.threads.lock().take().and_then(|mut threads| threads.take()) else {
            return;
        };
        self.shared.proposer.close();
        let _closed = runtime.block_on(async {
            self.drain(limit / 2).await;
            // From now on, peers' requests are refused, and the end of consensus is no failure.
            self.shared.stopping.store(true, Ordering::Release);
            self.shared.barrier.close();
            self.tasks.lock().drain(..).for_each(|task| task.abort());
            // openraft logs an error for each call after its end, so first wait for the peers' requests in progress and
            // refuse new ones.
            let closed = timeout(left().min(PEER_REQUESTS_TIMEOUT), self.shared.request_gate.write()).await;
            if timeout(left(), self.shared.raft.shutdown()).await.is_err() {
                warn!("raft shutdown timed out");
            }
            let _ = timeout(left(), then).await;
            closed
        });
        self.shared.proposer.abandon(ProposeError::Stopped);
        runtime.shutdown_timeout(left().min(RUNTIME_SHUTDOWN_TIMEOUT));
        self.shared.close_files(deadline);
    }

    async fn drain(&self, limit: Duration) {
        let drained = async {
            while !self.shared.proposer.is_idle() {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        if timeout(limit, drained).await.is_err() {
            let commands = self.shared.proposer.pending();
            warn!(commands, "stopping although commands have no outcome yet");
        }
    }
}

impl Shared {
    /// Closes the log and the store on a thread of their own, and waits for that until `deadline` at most: the disk may
    /// hang, and the store may have hundreds of MiB to write.
    fn close_files(&self, deadline: Instant) {
        let wal = self.wal.clone();
        let store = self.store.clone();
        let (sender, receiver) = mpsc::channel();
        let close = move || {
            let _ = sender.send(wal.close().map_err(|error| error.to_string()));
            let flushed = store.flush().map(drop).map_err(|error| error.to_string());
            // Drop the store before reporting, because the receiver may then open the file again.
            drop(store);
            let _ = sender.send(flushed);
        };
        if let Err(error) = std::thread::Builder::new().name("close".into()).spawn(close) {
            warn!(%error, "could not start the thread that closes log and store; the next start will replay the log");
            return;
        }
        for what in ["log", "store"] {
            let closed = receiver.recv_timeout(deadline.saturating_duration_since(Instant::now()));
            if let Err(error) = closed.unwrap_or_else(|_| Err("timed out".to_owned())) {
                warn!(what, error, "not closed cleanly; the next start will replay the log");
            }
        }
    }
}
