//! Keeps the history of the last period.
//!
//! The current revision is recorded ten times a period, but at least ten times an hour. The revision recorded one
//! period ago is compacted: first after one whole period, then once a period, but at least once an hour.

use super::History;
use quorate_types::go::GoDuration;
use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

const HOUR: Duration = Duration::from_secs(3600);
const SAMPLES_PER_INTERVAL: u32 = 10;
/// Shortest pause between two records. etcd has no minimum and would spin with a very short period.
const SAMPLE_INTERVAL_MIN: Duration = Duration::from_millis(1);

pub(super) async fn run(history: &impl History, period: Duration) {
    let interval = period.min(HOUR);
    let pause = (interval / SAMPLES_PER_INTERVAL).max(SAMPLE_INTERVAL_MIN);
    let samples_max = usize::try_from(period.as_nanos() / pause.as_nanos()).map_or(usize::MAX, |count| count + 1);
    // Grows as revisions are recorded, so a period of years needs no memory at the start.
    let mut samples = VecDeque::new();
    let mut last_revision = 0;
    let mut last_success = Instant::now();
    let mut wait = period;
    let shown = GoDuration(period);
    loop {
        samples.push_back(history.revision());
        if samples.len() > samples_max {
            samples.pop_front();
        }
        sleep(pause).await;
        let Some(&revision) = samples.front().filter(|_| history.leads()) else {
            continue;
        };
        if last_success.elapsed() < wait || revision == last_revision {
            continue;
        }
        wait = interval;
        info!(revision, "compact-period" = %shown, "starting auto periodic compaction");
        let begun = Instant::now();
        match history.compact(revision).await {
            Ok(()) => {
                let took = begun.elapsed();
                info!(revision, "compact-period" = %shown, ?took, "completed auto periodic compaction");
                last_revision = revision;
                last_success = Instant::now();
            }
            Err(error) => warn!(
                revision, "compact-period" = %shown, "retry-interval" = %GoDuration(pause), error = %error.message,
                "failed auto periodic compaction"
            ),
        }
    }
}
