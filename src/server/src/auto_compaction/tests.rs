//! The clock of these tests is paused. It advances only while the compactor sleeps.

use super::*;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);

/// A history that gains one revision at each read, unless `last_revision` is set.
struct MockHistory {
    begun: Instant,
    state: Mutex<State>,
    /// It leads from this time on.
    leads_after: Duration,
    /// Compactions fail until this time.
    works_after: Duration,
}

#[derive(Default)]
struct State {
    revision: i64,
    last_revision: Option<i64>,
    /// The requested compactions: minutes since the start, and the revision.
    requested: Vec<(u64, i64)>,
}

impl MockHistory {
    fn new() -> Self {
        Self {
            begun: Instant::now(),
            state: Mutex::default(),
            leads_after: Duration::ZERO,
            works_after: Duration::ZERO,
        }
    }

    /// The compactions that `rule` requests within `time`.
    async fn compacted(self, rule: AutoCompaction, time: Duration) -> Vec<(u64, i64)> {
        let history = Arc::new(self);
        let ended = timeout(time, run(history.clone(), rule)).await;
        assert!(ended.is_err(), "it runs without end");
        std::mem::take(&mut history.state.lock().requested)
    }
}

impl History for Arc<MockHistory> {
    fn revision(&self) -> i64 {
        let mut state = self.state.lock();
        state.revision += 1;
        state.last_revision.unwrap_or(state.revision)
    }

    fn leads(&self) -> bool {
        self.begun.elapsed() >= self.leads_after
    }

    async fn compact(&self, revision: i64) -> Result<(), Status> {
        let at = self.begun.elapsed();
        self.state.lock().requested.push((at.as_secs() / 60, revision));
        if at >= self.works_after {
            Ok(())
        } else {
            Err(Error::Timeout.into())
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_period_of_hours_is_compacted_every_hour() {
    // One revision every 6 minutes: the one recorded 2 hours ago is compacted.
    let requested = MockHistory::new()
        .compacted(AutoCompaction::Periodic(2 * HOUR), 5 * HOUR + MINUTE)
        .await;
    assert_eq!(requested, [(120, 1), (180, 10), (240, 20), (300, 30)]);
}

#[tokio::test(start_paused = true)]
async fn a_shorter_period_is_compacted_once_a_period() {
    let requested = MockHistory::new()
        .compacted(AutoCompaction::Periodic(5 * MINUTE), 21 * MINUTE)
        .await;
    assert_eq!(requested, [(5, 1), (10, 10), (15, 20), (20, 30)]);
}

#[tokio::test(start_paused = true)]
async fn a_failed_compaction_is_tried_again_after_a_tenth() {
    let history = MockHistory {
        works_after: 72 * MINUTE,
        ..MockHistory::new()
    };
    let requested = history.compacted(AutoCompaction::Periodic(HOUR), 133 * MINUTE).await;
    assert_eq!(requested, [(60, 1), (66, 1), (72, 2), (132, 12)]);
}

#[tokio::test(start_paused = true)]
async fn only_a_leader_compacts_and_a_new_one_knows_the_history() {
    let history = MockHistory {
        leads_after: 3 * HOUR + MINUTE,
        ..MockHistory::new()
    };
    let requested = history.compacted(AutoCompaction::Periodic(HOUR), 4 * HOUR).await;
    assert_eq!(requested, [(186, 21)]);
    let history = MockHistory {
        leads_after: 12 * MINUTE,
        ..MockHistory::new()
    };
    let requested = history.compacted(AutoCompaction::Revision(1), 21 * MINUTE).await;
    assert_eq!(requested, [(15, 2), (20, 3)]);
}

#[tokio::test(start_paused = true)]
async fn nothing_new_is_nothing_to_compact() {
    for (rule, requested) in [
        (AutoCompaction::Periodic(5 * MINUTE), (5, 100)),
        (AutoCompaction::Revision(60), (5, 40)),
    ] {
        let history = MockHistory::new();
        history.state.lock().last_revision = Some(100);
        assert_eq!(history.compacted(rule, HOUR).await, [requested]);
    }
}

#[tokio::test(start_paused = true)]
async fn by_revision_the_last_ones_stay() {
    // One revision every 5 minutes.
    let requested = MockHistory::new()
        .compacted(AutoCompaction::Revision(3), 26 * MINUTE)
        .await;
    assert_eq!(requested, [(20, 1), (25, 2)]);
}

#[tokio::test(start_paused = true)]
async fn odd_periods_do_no_harm() {
    for nanos in [1, 15, i64::MAX as u64] {
        let rule = AutoCompaction::Periodic(Duration::from_nanos(nanos));
        let requested = MockHistory::new().compacted(rule, Duration::from_millis(50)).await;
        // At most one compaction a millisecond, and none at all with a period of 292 years.
        assert_eq!(requested.is_empty(), nanos > 15, "{nanos}");
        assert!(requested.len() <= 50, "{nanos}: {}", requested.len());
    }
}

#[tokio::test(start_paused = true)]
async fn zero_keeps_everything() {
    for rule in [AutoCompaction::default(), AutoCompaction::Revision(0)] {
        run(Arc::new(MockHistory::new()), rule).await;
    }
}
