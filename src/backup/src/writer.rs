//! Keeps a backup current.
//!
//! ```text
//!   change stream ─► buffer ─► a segment and the head, each interval     `changes`, `buffer`, `segments`
//!   a second stream ─► a base: first, after a gap or corruption, and from time to time          `bases`
//!   the store ─► the newest base and its segments are intact ─► "restorable"                    `audit`
//! ```
//!
//! While the store is slow or away, the buffer fills and the stream stands still. The member then ends the stream. The
//! writer continues from the member's history, or begins a new chain if that has been compacted.

mod audit;
mod bases;
pub(crate) mod branches;
mod buffer;
mod changes;
mod claim;
mod cluster;
mod continuity;
mod metrics;
mod segments;

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_stream::Reporter;
use quorate_types::Backoff;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use self::audit::{Chain, Verified};
use self::buffer::Buffer;
pub use self::cluster::Cluster;
pub use self::metrics::Metrics;
use crate::encryption::Recipients;
use crate::headers::{Manifest, Moment};
use crate::store::Store;
use crate::{Error, Result};

const BACKOFF: Backoff = Backoff::doubling(Duration::from_millis(200), Duration::from_secs(5));
/// After a signal: how long the writer waits for the last changes, and for the store to take them. Kubernetes allows
/// 30 s.
const LAST_CHANGES_TIMEOUT: Duration = Duration::from_secs(4);
const LAST_UPLOAD_TIMEOUT: Duration = Duration::from_secs(20);
/// A single run gives up after so many errors, so that it does not block the next scheduled one.
const ONCE_ERRORS_MAX: u32 = 8;
/// How often the cluster is told the last restorable moment.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

pub struct Options {
    /// Between two segments.
    pub interval: Duration,
    pub base_interval: Duration,
    /// `None`: nothing is deleted.
    pub retention: Option<Duration>,
    pub recipients: Recipients,
    /// Stop when the present moment is restorable.
    pub once: bool,
    /// Take a base at the start, even if none is due.
    pub new_base: bool,
    /// The first lineage gets a directory too.
    pub per_lineage: bool,
    /// The name of a lineage that this cluster may supersede, although it has other peer URLs.
    pub replaces: Option<String>,
    /// Unix time in milliseconds. Only the retention depends on it.
    pub clock: fn() -> i64,
}

struct Writer<'a, C> {
    cluster: &'a C,
    /// Fails soon, so that the writer can report the failure.
    store: Store,
    /// For bases, because a failure repeats the whole transfer.
    retrying_store: Store,
    options: &'a Options,
    reporter: &'a dyn Reporter,
    metrics: Arc<Metrics>,
    /// The start by the monotonic clock, and by the wall clock.
    started: (Instant, i64),
    failures: Cell<u32>,
    manifest: RefCell<Manifest>,
    buffer: RefCell<Buffer>,
    stored: RefCell<Stored>,
    verified: RefCell<Verified>,
    /// Signals each change of `buffer`, `stored` or `failures`.
    changed: watch::Sender<()>,
}

/// What the store has.
#[derive(Default)]
struct Stored {
    /// The chain and the last moment of the last segment.
    end: (u64, Moment),
    last_segment: u64,
    /// `None`: the next upload writes it.
    manifest: Option<Manifest>,
    chain: Chain,
    /// The first segment of the last base that this writer has taken.
    own_base: Option<u64>,
    /// No base, audit or prune is under way.
    is_idle: bool,
    restorable: Option<Moment>,
}

/// Runs until `stop` ends. Returns the last moment that can be restored.
pub async fn run(
    cluster: &impl Cluster,
    location: Store,
    options: &Options,
    metrics: Arc<Metrics>,
    reporter: &dyn Reporter,
    stop: impl Future<Output = ()>,
) -> Result<Moment> {
    let mut stop = std::pin::pin!(stop);
    let writer = tokio::select! {
        started = Writer::start(cluster, location, options, metrics, reporter) => started?,
        () = &mut stop => return Err(Error::refused("stopped before the backup had begun")),
    };
    let has_failed = || options.once && writer.failures.get() >= ONCE_ERRORS_MAX;
    let ended = tokio::select! {
        biased;
        ended = writer.write() => ended,
        never = writer.stop_when_complete() => match never {},
        error = async { stop.await; writer.stop().await } => Err(error),
        () = writer.wait_until(has_failed) => Err(Error::Unavailable(writer.metrics.error().clone().unwrap_or_default())),
        never = writer.keep_reporting() => match never {},
    };
    writer.report().await;
    ended.map_err(|error| error.followed_by(writer.last_good()))
}

impl<'a, C: Cluster> Writer<'a, C> {
    async fn start(
        cluster: &'a C,
        location: Store,
        options: &'a Options,
        metrics: Arc<Metrics>,
        reporter: &'a dyn Reporter,
    ) -> Result<Self> {
        let catalog = claim::claim(cluster, location, options, reporter).await?;
        let mut buffer = Buffer::resume(&catalog, reporter).await?;
        if options.new_base {
            buffer.demand_base();
        }
        let mut manifest = catalog.manifest;
        // The segment with such a jump was never stored.
        manifest.clock_jumps.retain(|jump| jump.segment < buffer.number);
        let stored = Stored {
            end: (buffer.chain, buffer.moment),
            last_segment: buffer.number - 1,
            ..Stored::default()
        };
        Ok(Self {
            cluster,
            store: catalog.store.with_short_retries()?,
            retrying_store: catalog.store,
            options,
            reporter,
            metrics,
            started: (Instant::now(), (options.clock)()),
            failures: Cell::new(0),
            manifest: manifest.into(),
            buffer: buffer.into(),
            stored: stored.into(),
            verified: RefCell::default(),
            changed: watch::Sender::new(()),
        })
    }

    /// Returns when the last segment is stored, and has been read back.
    async fn write(&self) -> Result<Moment> {
        tokio::select! {
            biased;
            uploaded = self.upload_segments() => uploaded?,
            error = self.read_changes() => return Err(error),
            error = self.maintain() => return Err(error),
        }
        self.audit().await?;
        let stored = self.stored.borrow();
        match (&stored.chain, stored.restorable) {
            (Chain::Intact { .. }, Some(moment)) => Ok(moment),
            (Chain::Corrupt { error, .. }, _) => Err(error.clone()),
            _ => Err(Error::refused("stopped before the base was complete")),
        }
    }

    /// Ends a single run. The first checkpoint of a stream has all writes from before the start, whatever the clocks say.
    async fn stop_when_complete(&self) -> ! {
        let is_complete = || self.options.once && self.buffer.borrow().is_following && self.stored.borrow().is_idle;
        self.wait_until(|| is_complete() && !self.is_base_due()).await;
        self.buffer.borrow_mut().is_last = true;
        self.changed.send_replace(());
        std::future::pending().await
    }

    /// Makes [`Writer::write`] return. Returns only if that takes too long.
    async fn stop(&self) -> Error {
        let last_changes = async {
            let present = Moment::of(&self.cluster.present().await.ok()?);
            self.wait_until(|| has_reached(self.buffer.borrow().moment, present))
                .await;
            Some(())
        };
        if timeout(LAST_CHANGES_TIMEOUT, last_changes).await != Ok(Some(())) {
            self.reporter.note("warning: the cluster has not sent its last changes");
        }
        self.buffer.borrow_mut().is_last = true;
        self.changed.send_replace(());
        sleep(LAST_UPLOAD_TIMEOUT).await;
        Error::unavailable("the store has not taken the last changes, or they were not read back in time")
    }

    async fn keep_reporting(&self) -> ! {
        self.wait_until(|| self.stored.borrow().restorable.is_some()).await;
        loop {
            self.report().await;
            sleep(REPORT_INTERVAL).await;
        }
    }

    async fn report(&self) {
        let restorable = self.stored.borrow().restorable;
        if let Some(moment) = restorable {
            self.cluster.report(moment.time_ms).await;
        }
    }

    async fn wait_until(&self, is_reached: impl Fn() -> bool) {
        // It fails only without a sender.
        let _ = self.changed.subscribe().wait_for(|()| is_reached()).await;
    }

    /// The restorable moment advances only while the last audit has found the chain intact.
    fn update(&self, change: impl FnOnce(&mut Stored)) {
        let mut stored = self.stored.borrow_mut();
        change(&mut stored);
        let (chain, end) = stored.end;
        if let Chain::Intact { base, .. } = &stored.chain
            && base.chain == chain
        {
            let reached = self.manifest.borrow().later(base.moment, end);
            if stored.restorable.replace(reached) != Some(reached) {
                *self.metrics.error() = None;
            }
        }
        let moment = stored.restorable.unwrap_or_default();
        self.metrics.time_ms.store(moment.time_ms, Ordering::Relaxed);
        self.metrics.revision.store(moment.revision, Ordering::Relaxed);
        self.changed.send_replace(());
    }

    fn last_good(&self) -> String {
        match self.stored.borrow().restorable {
            Some(moment) => format!("The last good moment is {moment}"),
            None => "`backup verify` names the last good moment, if there is one".to_owned(),
        }
    }

    fn report_error(&self, error: impl std::fmt::Display, next_step: &str) {
        self.failures.set(self.failures.get().saturating_add(1));
        self.metrics.errors.fetch_add(1, Ordering::Relaxed);
        *self.metrics.error() = Some(error.to_string());
        self.changed.send_replace(());
        self.reporter
            .note(&format!("error: {error}. {}. {next_step}", self.last_good()));
    }

    /// Reports a failed attempt, and waits before the next one.
    async fn back_off(&self, error: impl std::fmt::Display, delay: Duration) {
        self.report_error(error, "Retrying");
        sleep(delay).await;
    }

    async fn retry<T>(&self, attempt: impl AsyncFn() -> Result<T>) -> T {
        let mut backoff = BACKOFF;
        loop {
            match attempt().await {
                Ok(done) => return done,
                Err(error) => self.back_off(error, backoff.next_delay()).await,
            }
        }
    }
}

/// Whether a stream that is at `moment` has all changes up to a checkpoint of another stream.
fn has_reached(moment: Moment, other: Moment) -> bool {
    moment.applied_index >= other.applied_index
}
