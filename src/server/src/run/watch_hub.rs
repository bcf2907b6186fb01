//! Starts the node's watch hub, drives its timers, and logs its failures to read history.

use anyhow::Context;
use parking_lot::Mutex;
use quorate_runtime::memory_plan::Plan;
use quorate_store::watch::{History, HistoryError, Hub, Observer, Options};
use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tracing::{error, warn};

/// etcd's minimum for `--watch-progress-notify-interval`.
const PROGRESS_INTERVAL_MIN: Duration = Duration::from_millis(100);
/// How long a client may take to read queued events before the hub drops them to free memory. Its watchers then read
/// them from history again.
const SLOW_AFTER: Duration = Duration::from_secs(5);
/// The same while other watchers wait for that memory.
const SLOW_AFTER_IF_SHORT: Duration = Duration::from_secs(1);

/// Minimum time between two log lines with the same error, because a failed read of history is retried twenty times a
/// second.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// Maximum number of different errors that are remembered.
const REASONS_MAX: usize = 32;

/// Starts the hub and stores it in `slot`, where the apply path finds it.
pub(super) fn start(history: Arc<dyn History>, options: Options, slot: &OnceLock<Hub>) -> anyhow::Result<Hub> {
    let started = Hub::start(history, options).context("start the watch hub")?;
    let hub = slot.get_or_init(|| started).clone();
    // Events that were applied after the hub read the store's revision, but before it was in `slot`, never reached it.
    // So all watchers catch up from history.
    hub.resync_all();
    Ok(hub)
}

pub(super) fn options(message_bytes_max: usize, plan: &Plan) -> Options {
    let options = Options::default();
    Options {
        fragment_bytes: message_bytes_max,
        outbox_bytes_max: options.outbox_bytes_max.min(plan.events / 4),
        outboxes_bytes_max: plan.events,
        large_bytes_max: plan.large_events,
        inbox_bytes_max: plan.events,
        // A stream whose client does not read keeps about four times this, beyond the limits above.
        response_bytes: options.response_bytes.min(plan.events / 64),
        transaction_bytes_max: plan.large_events,
        sweep_bytes: options.sweep_bytes.min(plan.events / 16),
        recent_batches: plan.recent_events / (options.recent_bytes / options.recent_batches),
        recent_bytes: plan.recent_events,
        observer: Arc::new(ErrorLog::default()),
        ..options
    }
}

/// Drives the hub's two timers, because the hub has no clock.
pub(super) async fn tick(hub: Hub, progress_interval: Duration) {
    tokio::join!(tick_progress(&hub, progress_interval), tick_slow(&hub));
}

async fn tick_progress(hub: &Hub, requested: Duration) {
    let interval = requested.max(PROGRESS_INTERVAL_MIN);
    if interval > requested {
        warn!(minimum = ?interval, "adjusting watch progress notify interval to minimum period");
    }
    loop {
        // Adds up to a tenth at random, as etcd does, so that many servers don't send their notices at the same time.
        tokio::time::sleep(interval.mul_f64(1.0 + 0.1 * rand::random::<f64>())).await;
        hub.tick_progress();
    }
}

async fn tick_slow(hub: &Hub) {
    let mut waited = Duration::ZERO;
    loop {
        tokio::time::sleep(SLOW_AFTER_IF_SHORT).await;
        waited += SLOW_AFTER_IF_SHORT;
        if waited >= SLOW_AFTER || hub.is_short_of_memory() {
            waited = Duration::ZERO;
            hub.tick_slow();
        }
    }
}

/// Logs errors that stop watchers, because clients get no error.
#[derive(Default)]
struct ErrorLog {
    /// For each error: when it was last logged, and how often it occurred since.
    logged: Mutex<HashMap<String, (Instant, u64)>>,
}

impl ErrorLog {
    /// Returns how often the error occurred since it was last logged, or `None` if it must not be logged yet.
    fn due(&self, reason: String, now: Instant) -> Option<u64> {
        let mut logged = self.logged.lock();
        if let Some((at, repeated)) = logged.get_mut(&reason) {
            if now.saturating_duration_since(*at) < LOG_INTERVAL {
                *repeated += 1;
                return None;
            }
            *at = now;
            return Some(std::mem::take(repeated));
        }
        if logged.len() >= REASONS_MAX {
            logged.retain(|_, (at, _)| now.saturating_duration_since(*at) < LOG_INTERVAL);
        }
        if logged.len() >= REASONS_MAX {
            return None;
        }
        logged.insert(reason, (now, 0));
        Some(0)
    }
}

impl Observer for ErrorLog {
    fn history_failed(&self, error: &HistoryError) {
        if let Some(repeated) = self.due(error.to_string(), Instant::now()) {
            error!(%error, repeated, "watchers can't read history");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_runtime::memory_plan::Limit;
    use quorate_store::watch::{ReadLimits, Replay};
    use quorate_types::proto::etcdserverpb::WatchCreateRequest;
    use quorate_types::proto::mvccpb::KeyValue;
    use quorate_types::{KeyRange, Revision};
    use std::future::poll_fn;
    use std::sync::atomic::{AtomicBool, Ordering};

    #[test]
    fn an_error_is_logged_once_a_minute() {
        let errors = ErrorLog::default();
        let start = Instant::now();
        let due = |reason: &str, seconds| errors.due(reason.to_owned(), start + Duration::from_secs(seconds));
        assert_eq!(due("disk on fire", 0), Some(0));
        for second in 1..60 {
            assert_eq!(due("disk on fire", second), None);
        }
        assert_eq!(due("row is corrupt", 59), Some(0));
        assert_eq!(due("disk on fire", 60), Some(59));
        assert_eq!(due("disk on fire", 61), None);
        // The number of remembered errors is limited.
        let logged = (0..1000).filter(|n| due(&format!("row {n}"), 62).is_some()).count();
        assert_eq!(logged, REASONS_MAX - 2);
        assert_eq!(due("row 1000", 200), Some(0));
    }

    /// A store whose revision rises just after the hub has read it.
    #[derive(Default)]
    struct AdvancingHistory(AtomicBool);

    impl History for AdvancingHistory {
        fn revision(&self) -> Revision {
            Revision(if self.0.swap(true, Ordering::SeqCst) { 2 } else { 1 })
        }

        fn compacted(&self) -> i64 {
            -1
        }

        fn read(&self, _: &KeyRange, _: Revision, _: ReadLimits) -> Result<Replay, HistoryError> {
            Ok(Replay {
                batches: Vec::new(),
                through: Revision(2),
                unread_events: 0,
            })
        }

        fn pair_at(&self, _: &[u8], _: Revision) -> Result<Option<KeyValue>, HistoryError> {
            Ok(None)
        }
    }

    #[tokio::test]
    async fn the_hub_catches_up_with_events_from_its_start() {
        let slot = OnceLock::new();
        let hub = start(
            Arc::new(AdvancingHistory::default()),
            options(1 << 20, &Plan::new(Limit::find(None))),
            &slot,
        )
        .unwrap();
        let mut stream = hub.stream();
        stream.create(WatchCreateRequest {
            key: "k".into(),
            ..Default::default()
        });
        stream.progress();
        let mut next = async || {
            let next = poll_fn(|cx| stream.poll_next(cx));
            let response = tokio::time::timeout(Duration::from_secs(20), next).await;
            response.expect("a response").expect("the hub goes on")
        };
        assert!(next().await.created);
        let progress = next().await;
        assert_eq!((progress.watch_id, progress.revision), (-1, Revision(2)));
    }
}
