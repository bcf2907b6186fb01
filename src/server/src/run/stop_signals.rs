//! The events that terminate the process: signals, and reports of the member's own parts.

use anyhow::Context;
use signal_hook::consts::{SIGINT, SIGTERM};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::mpsc;

/// Why the node stopped.
#[derive(Clone)]
pub(super) enum StopReason {
    Signal(i32),
    Fatal(String),
    /// The cluster has removed this member permanently.
    Removed,
    /// The store is so corrupt that it can't go on, and why.
    StoreLost(String),
    /// The data directory is an older copy.
    RolledBack,
    /// The member has to restart, because its data were wrong or are replaced, or to force a new cluster.
    Restart,
}

/// Lets any thread terminate the process. The first report counts.
#[derive(Clone)]
pub(super) struct Reporter(mpsc::UnboundedSender<StopReason>);

impl Reporter {
    pub fn report(&self, ended: StopReason) {
        // Without a receiver the process is exiting already.
        let _ = self.0.send(ended);
    }

    pub fn on_fatal(&self) -> std::sync::Arc<dyn Fn(String) + Send + Sync> {
        let reporter = self.clone();
        std::sync::Arc::new(move |reason| reporter.report(StopReason::Fatal(reason)))
    }
}

pub(super) struct Events {
    terminate: Signal,
    interrupt: Signal,
    reports: mpsc::UnboundedReceiver<StopReason>,
    pub reporter: Reporter,
}

impl Events {
    pub const SIGNALS: [i32; 2] = [SIGTERM, SIGINT];

    pub fn new() -> anyhow::Result<Self> {
        let (reporter, reports) = mpsc::unbounded_channel();
        Ok(Self {
            terminate: signal(SignalKind::terminate()).context("catch SIGTERM")?,
            interrupt: signal(SignalKind::interrupt()).context("catch SIGINT")?,
            reports,
            reporter: Reporter(reporter),
        })
    }

    pub async fn next(&mut self) -> StopReason {
        tokio::select! {
            _ = self.terminate.recv() => StopReason::Signal(SIGTERM),
            _ = self.interrupt.recv() => StopReason::Signal(SIGINT),
            Some(ended) = self.reports.recv() => ended,
        }
    }

    /// A report that has arrived already.
    pub fn reported(&mut self) -> Option<StopReason> {
        self.reports.try_recv().ok()
    }
}
