//! Keeps the last `kept` revisions. Checks every five minutes.

use super::History;
use quorate_types::go::GoDuration;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

const INTERVAL: Duration = Duration::from_secs(300);

pub(super) async fn run(history: &impl History, kept: i64) {
    let mut last_revision = 0;
    loop {
        sleep(INTERVAL).await;
        let revision = history.revision().saturating_sub(kept);
        if !history.leads() || revision <= 0 || revision == last_revision {
            continue;
        }
        info!(
            revision,
            "revision-compaction-retention" = kept,
            "starting auto revision compaction"
        );
        let begun = Instant::now();
        match history.compact(revision).await {
            Ok(()) => {
                let took = begun.elapsed();
                info!(
                    revision,
                    "revision-compaction-retention" = kept,
                    ?took,
                    "completed auto revision compaction"
                );
                last_revision = revision;
            }
            Err(error) => warn!(
                revision, "revision-compaction-retention" = kept, "retry-interval" = %GoDuration(INTERVAL),
                error = %error.message, "failed auto revision compaction"
            ),
        }
    }
}
