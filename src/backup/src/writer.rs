//! Keeps a backup current.
//!
//! ```text
//!   change stream ─► buffer ─► a segment and the head, each interval        [`segments`]
//!   a second stream ─► a base: first, after a gap, and from time to time    [`bases`]
//! ```
//!
//! While the store is slow or away, the buffer fills and the stream stands still. The member then ends the stream. The
//! writer continues from the member's history, or begins a new chain if that has been compacted.

mod bases;
mod claim;
mod metrics;
mod segments;

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{anyhow, bail};
use quorate_stream::source::Source;
use quorate_stream::{Reporter, now_ms};
use quorate_types::Backoff;
use quorate_types::proto::inspectpb::ReportBackupRequest;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

pub use self::metrics::Metrics;
use self::segments::Buffer;
use crate::catalog::Catalog;
use crate::encryption::Recipients;
use crate::headers::{Base, Moment};
use crate::store::Store;

const BACKOFF: Backoff = Backoff::doubling(Duration::from_millis(200), Duration::from_secs(5));
/// After a signal: how long the writer waits for the last changes, and for the store to take them. Kubernetes allows
/// 30 s.
const LAST_CHANGES_TIMEOUT: Duration = Duration::from_secs(4);
const LAST_UPLOAD_TIMEOUT: Duration = Duration::from_secs(20);
/// A single run gives up after so many errors, so that it does not block the next scheduled one.
const ONCE_ERRORS_MAX: u64 = 8;

pub struct Options {
    /// Between two segments.
    pub interval: Duration,
    pub base_interval: Duration,
    /// `None`: nothing is deleted.
    pub retention: Option<Duration>,
    pub recipients: Recipients,
    /// Stop when the present moment is restorable.
    pub once: bool,
}

struct Writer<'a> {
    source: &'a Source,
    store: &'a Store,
    options: &'a Options,
    reporter: &'a dyn Reporter,
    metrics: Arc<Metrics>,
    id: String,
    buffer: RefCell<Buffer>,
    stored: RefCell<Stored>,
    /// Signals each change of `buffer` or `stored`.
    changed: watch::Sender<()>,
}

/// How often the cluster is told the last restorable moment.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);
/// What the store has.
#[derive(Default)]
struct Stored {
    /// The chain and the last moment of the last segment.
    end: (u64, Moment),
    last_segment: u64,
    base: Option<Base>,
    /// Of the segments since that base.
    segment_bytes: u64,
    restorable: Option<Moment>,
}

/// Runs until `stop` ends. Returns the last moment that can be restored.
pub async fn run(
    source: &Source,
    store: &Store,
    options: &Options,
    metrics: Arc<Metrics>,
    reporter: &dyn Reporter,
    stop: impl Future<Output = ()>,
) -> anyhow::Result<Moment> {
    let mut stop = std::pin::pin!(stop);
    let start = async {
        let lock = claim::claim(source, store, options, reporter).await?;
        let catalog = Catalog::read(store).await?;
        let buffer = Buffer::resume(&catalog, reporter).await?;
        let ranges = catalog.ranges().await?;
        anyhow::Ok((lock, catalog, buffer, ranges))
    };
    let (_lock, catalog, buffer, ranges) = tokio::select! {
        started = start => started?,
        () = &mut stop => bail!("stopped before the backup had begun"),
    };
    let base = catalog
        .bases
        .last()
        .filter(|base| catalog.check_size(base).is_ok())
        .cloned();
    // After a missing segment, only a new base makes later moments restorable.
    let base =
        base.filter(|base| (base.first_segment..buffer.number).all(|number| catalog.segments.contains_key(&number)));
    let since_base = catalog
        .segments
        .range(base.as_ref().map_or(0, |base| base.first_segment)..);
    let stored = Stored {
        end: (buffer.chain, buffer.moment),
        segment_bytes: since_base.map(|(_, bytes)| bytes).sum(),
        base,
        last_segment: buffer.number - 1,
        restorable: ranges.last().map(|range| range.to),
    };
    let writer = Writer {
        source,
        store,
        options,
        reporter,
        metrics,
        id: catalog.manifest.id.clone(),
        buffer: buffer.into(),
        stored: stored.into(),
        changed: watch::Sender::new(()),
    };
    drop(catalog);
    writer.update(|_| {});
    let began_ms = now_ms();
    let is_complete = || options.once && writer.buffer.borrow().moment.time_ms >= began_ms && !writer.is_base_due();
    let has_failed = || options.once && writer.metrics.errors.load(Ordering::Relaxed) >= ONCE_ERRORS_MAX;
    let has_stopped = async {
        tokio::select! {
            () = stop => {}
            () = writer.wait_until(is_complete) => {}
        }
        let stopped_ms = now_ms();
        let has_last_changes = writer.wait_until(|| writer.buffer.borrow().moment.time_ms >= stopped_ms);
        if timeout(LAST_CHANGES_TIMEOUT, has_last_changes).await.is_err() {
            reporter.note("warning: the cluster has not sent its last changes");
        }
        writer.buffer.borrow_mut().is_last = true;
        writer.changed.send_replace(());
        sleep(LAST_UPLOAD_TIMEOUT).await;
    };
    let ended = tokio::select! {
        error = writer.read_changes() => Err(error),
        never = writer.take_bases() => match never {},
        ended = writer.upload_segments() => ended,
        never = writer.keep_reporting() => match never {},
        () = writer.wait_until(has_failed) => Err(anyhow!(writer.metrics.error().clone().unwrap_or_default())),
        () = has_stopped => Err(anyhow!("the store has not taken the last changes")),
    };
    writer.report().await;
    let stored = writer.stored.borrow();
    match (ended, stored.restorable) {
        (Ok(()), Some(moment)) if stored.has_current_base() => Ok(moment),
        (Ok(()), _) => bail!("stopped before the base was complete. {}", stored.last_good()),
        (Err(error), _) => bail!("{error:#}. {}", stored.last_good()),
    }
}

impl Stored {
    fn has_current_base(&self) -> bool {
        self.base.as_ref().is_some_and(|base| base.chain >= self.end.0)
    }

    fn last_good(&self) -> String {
        match self.restorable {
            Some(moment) => format!("The last good moment is {moment}"),
            None => "The backup has no good moment yet".to_owned(),
        }
    }
}

impl Writer<'_> {
    async fn keep_reporting(&self) -> std::convert::Infallible {
        loop {
            self.report().await;
            sleep(REPORT_INTERVAL).await;
        }
    }

    /// Tells the cluster the last restorable moment, for its console. A failure is no reason to stop the backup.
    async fn report(&self) {
        let time_ms = self.metrics.time_ms.load(Ordering::Relaxed);
        if let (Ok(client), 1..) = (self.source.client(), time_ms) {
            let _ = client
                .within(Duration::from_secs(1))
                .send(ReportBackupRequest { time_ms })
                .await;
        }
    }

    async fn wait_until(&self, is_reached: impl Fn() -> bool) {
        // It fails only without a sender.
        let _ = self.changed.subscribe().wait_for(|()| is_reached()).await;
    }

    fn update(&self, change: impl FnOnce(&mut Stored)) {
        let mut stored = self.stored.borrow_mut();
        change(&mut stored);
        if let Some(base) = &stored.base {
            let (chain, end) = stored.end;
            let reached = if chain == base.chain {
                base.moment.later(end)
            } else {
                base.moment
            };
            stored.restorable = Some(stored.restorable.unwrap_or_default().later(reached));
        }
        let moment = stored.restorable.unwrap_or_default();
        if self.metrics.time_ms.swap(moment.time_ms, Ordering::Relaxed) < moment.time_ms {
            *self.metrics.error() = None;
        }
        self.metrics.revision.store(moment.revision, Ordering::Relaxed);
        self.changed.send_replace(());
    }

    /// Reports a failed attempt, and waits before the next one.
    async fn back_off(&self, error: impl std::fmt::Display, delay: Duration) {
        self.metrics.errors.fetch_add(1, Ordering::Relaxed);
        *self.metrics.error() = Some(format!("{error:#}"));
        self.changed.send_replace(());
        let last_good = self.stored.borrow().last_good();
        self.reporter.note(&format!("error: {error:#}. {last_good}. Retrying"));
        sleep(delay).await;
    }

    async fn retry<T>(&self, name: &str, attempt: impl AsyncFn() -> anyhow::Result<T>) -> T {
        let mut backoff = BACKOFF;
        loop {
            match attempt().await {
                Ok(done) => return done,
                Err(error) => {
                    self.back_off(error.context(format!("write {name}")), backoff.next_delay())
                        .await
                }
            }
        }
    }
}
