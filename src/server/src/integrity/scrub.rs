//! Reads the store and the log again and again, so that corruption is found while the peers still have good copies.
//!
//! The pauses are random, so members scrub at different times. They grow with the time that the disk takes.
//!
//! The page cache can hide a fault of the device until the machine restarts, and a power cut restarts all members at once. So
//! some passes read past the cache. They are rare, because each page then costs the device an operation.

use crate::member::Member;
use quorate_store::backend::{Damage, PageScrub, ValueScrub};
use quorate_wal as wal;
use std::convert::Infallible;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::sleep;
use tracing::{debug, warn};

/// The mean time from the start to the first pass, and the shortest mean time between two passes.
const FIRST_REST: Duration = Duration::from_secs(5);
const REST_MIN: Duration = Duration::from_secs(20);
/// The pause after a slice of about a MiB is this many times its duration, so each scrub takes 2 % of the disk's time.
const PAUSE_FACTOR: u32 = 50;
const PAUSE_MIN: Duration = Duration::from_millis(125);
/// So that one hang of the disk does not suspend the scrub for long.
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// The time between two passes that read past the page cache is this many times that of the last one, and at least the minimum.
const DEVICE_REST_FACTOR: u32 = 10;
const DEVICE_REST_MIN: Duration = Duration::from_secs(3600);

/// When the passes over one kind of file begin, and which of them read past the page cache.
#[derive(Default)]
struct Passes {
    /// The start of the last pass, and whether it has skipped the cache.
    last: Option<(Instant, bool)>,
    /// `None` until the first such pass.
    device_pass_at: Option<Instant>,
}

impl Passes {
    /// Waits for the next pass, and returns whether it skips the cache. The first one does not, so that it ends soon.
    async fn next(&mut self) -> bool {
        let mean = match self.last {
            None => FIRST_REST,
            Some((begun, false)) => begun.elapsed().max(REST_MIN),
            Some((begun, true)) => {
                let rest = (begun.elapsed() * DEVICE_REST_FACTOR).max(DEVICE_REST_MIN);
                self.device_pass_at = Some(Instant::now() + rest);
                REST_MIN
            }
        };
        sleep(mean.mul_f64(rand::random_range(0.5..1.5))).await;
        let now = Instant::now();
        let skips_cache = self.last.is_some() && self.device_pass_at.is_none_or(|at| at <= now);
        self.last = Some((now, skips_cache));
        skips_cache
    }
}

/// Runs until the future is dropped. The log does not wait for a large store, because a follower may wait for its purge.
pub async fn run(member: Arc<Member>) {
    tokio::select! {
        never = scrub_store(&member) => match never {},
        never = scrub_log(&member) => match never {},
    }
}

/// The store records what this finds in it, and [`super::repair`] acts on that.
async fn scrub_store(member: &Arc<Member>) -> Infallible {
    let mut passes = Passes::default();
    // Only an earlier process can have left a corrupt value in a valid page without a record of it.
    let inherited = member.store.revision().0;
    let mut has_checked_values = false;
    let mut has_found_on_device = false;
    loop {
        let skips_cache = passes.next().await;
        if member.store.damage().is_some() {
            continue;
        }
        // No peer has sent a copy, and the repair has found nothing wrong. So only the cache has the right bytes.
        if has_found_on_device && let Err(status) = crate::defragment::on_request(member).await {
            warn!(error = %status.message, "could not rewrite a store that is corrupt on its device");
        }
        let found = pages(member, skips_cache).await;
        has_found_on_device = skips_cache && matches!(found, Ok(Some(_)));
        if !has_checked_values && matches!(found, Ok(None)) {
            has_checked_values = values(member, ValueScrub::up_to(inherited)).await.is_ok();
        }
        debug!(skips_cache, "scrubbed the store");
    }
}

/// It also runs while the member starts, because the quorum may need a follower that lacks a corrupt entry.
pub async fn scrub_log(member: &Member) -> Infallible {
    let mut passes = Passes::default();
    loop {
        let skips_cache = passes.next().await;
        let log = member.node.wal().clone();
        let scrubbed = paced(wal::Scrub::new(skips_cache), move |scrub| log.scrub(scrub)).await;
        match scrubbed.map_err(anyhow::Error::downcast::<wal::Error>) {
            Err(Ok(wal::Error::Corrupt { segment, offset, what })) => {
                warn!(%segment, offset, what, "a segment of the log is corrupt; purging it once the store has its entries");
                member.node.discard_segment(segment).await;
                // The segment may have stayed, and the later ones are not checked. So this counts as no pass over the device.
                passes.last = Some((Instant::now(), false));
            }
            Err(Ok(error)) => warn!(%error, "a part of the log can't be read"),
            // Any other error means that the process is stopping.
            Ok(_) | Err(Err(_)) => {}
        }
    }
}

/// The worst corruption in the pages of the store.
pub(super) async fn pages(member: &Member, skips_cache: bool) -> anyhow::Result<Option<Damage>> {
    let store = member.store.clone();
    let scrub = paced(PageScrub::new(skips_cache), move |scrub| store.scrub_pages(scrub)).await?;
    Ok(scrub.found)
}

/// The values that can't be read.
pub(super) async fn values(member: &Member, scrub: ValueScrub) -> anyhow::Result<ValueScrub> {
    let store = member.store.clone();
    paced(scrub, move |scrub| store.scrub_values(scrub)).await
}

/// Runs the slices of one pass, each on a thread that may block.
async fn paced<S, E>(
    mut state: S,
    slice: impl Fn(&mut S) -> Result<ControlFlow<()>, E> + Clone + Send + 'static,
) -> anyhow::Result<S>
where
    S: Send + 'static,
    E: std::error::Error + Send + Sync + 'static,
{
    loop {
        let slice = slice.clone();
        let work = move || {
            let begun = Instant::now();
            slice(&mut state).map(|flow| (state, flow, begun.elapsed()))
        };
        let (next, flow, took) = tokio::task::spawn_blocking(work).await??;
        if flow.is_break() {
            return Ok(next);
        }
        state = next;
        sleep((took * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX)).await;
    }
}
