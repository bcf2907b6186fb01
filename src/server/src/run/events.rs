//! The events that end the process: signals, and reports of the member's own parts.

use anyhow::Context;
use signal_hook::consts::{SIGINT, SIGTERM};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::mpsc;

/// Why the node stopped.
#[derive(Clone)]
pub(super) enum Ended {
    Signal(i32),
    Fatal(String),
    /// The cluster has removed this member for good.
    Removed,
    /// The data directory is an older copy.
    RolledBack,
    /// The member has to start again, because its data were wrong or are replaced, or to force a new cluster.
    Again,
}

/// Lets any thread end the process. The first report counts.
#[derive(Clone)]
pub(super) struct Reporter(mpsc::UnboundedSender<Ended>);

impl Reporter {
    pub fn report(&self, ended: Ended) {
        // Without a receiver the process is ending already.
        let _ = self.0.send(ended);
    }

    pub fn on_fatal(&self) -> std::sync::Arc<dyn Fn(String) + Send + Sync> {
        let reporter = self.clone();
        std::sync::Arc::new(move |reason| reporter.report(Ended::Fatal(reason)))
    }
}

pub(super) struct Events {
    terminate: Signal,
    interrupt: Signal,
    reports: mpsc::UnboundedReceiver<Ended>,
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

    pub async fn next(&mut self) -> Ended {
        tokio::select! {
            _ = self.terminate.recv() => Ended::Signal(SIGTERM),
            _ = self.interrupt.recv() => Ended::Signal(SIGINT),
            Some(ended) = self.reports.recv() => ended,
        }
    }

    /// A report that has arrived already.
    pub fn reported(&mut self) -> Option<Ended> {
        self.reports.try_recv().ok()
    }
}
