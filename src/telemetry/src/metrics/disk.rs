//! Metrics of the log and the backend.

use crate::latency::conditions::Conditions;
use prometheus::{Histogram, IntCounter, IntGauge};
use quorate_runtime::metrics::{Registry, buckets};
use quorate_wal::SLOW_SYNC;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tracing::warn;

/// Observes the log and the backend.
pub struct Disk {
    wal_fsync: Histogram,
    wal_write: Histogram,
    wal_bytes: IntGauge,
    commit: Histogram,
    compacted_rows: IntCounter,
    /// Unix time in seconds; 0 before the first compaction.
    compaction_last: IntGauge,
    compaction_pause_ms: Histogram,
    compaction_total_ms: Histogram,
    index_pause_ms: Histogram,
    on_fatal: Arc<dyn Fn(String) + Send + Sync>,
    on_corruption: OnCorruption,
    conditions: Arc<Conditions>,
}

/// Gets the corruption that has made the store unusable. Called before `on_fatal`.
pub type OnCorruption = Arc<dyn Fn(&str) + Send + Sync>;

impl Disk {
    pub fn new(
        registry: &Registry,
        on_fatal: Arc<dyn Fn(String) + Send + Sync>,
        on_corruption: OnCorruption,
        conditions: Arc<Conditions>,
    ) -> prometheus::Result<Self> {
        let histogram = |name, help| registry.histogram(name, help, &buckets::REQUEST_SECONDS);
        Ok(Self {
            wal_fsync: histogram(
                "etcd_disk_wal_fsync_duration_seconds",
                "Time that one sync of the log took.",
            )?,
            wal_write: histogram(
                "etcd_disk_wal_write_duration_seconds",
                "Time that one write to the log took.",
            )?,
            wal_bytes: registry.gauge("etcd_disk_wal_write_bytes_total", "Bytes written to the log.")?,
            commit: histogram(
                "etcd_disk_backend_commit_duration_seconds",
                "Time that one backend commit took.",
            )?,
            compacted_rows: registry.counter(
                "etcd_debugging_mvcc_db_compaction_keys_total",
                "Rows that compaction removed.",
            )?,
            compaction_last: registry.gauge(
                "etcd_debugging_mvcc_db_compaction_last",
                "Unix time at which the last compaction ended; 0 before the first.",
            )?,
            compaction_pause_ms: registry.histogram(
                "etcd_debugging_mvcc_db_compaction_pause_duration_milliseconds",
                "Time that apply had to wait for one slice of a compaction.",
                &buckets::COMPACTION_PAUSE_MS,
            )?,
            compaction_total_ms: registry.histogram(
                "etcd_debugging_mvcc_db_compaction_total_duration_milliseconds",
                "Time that a whole compaction took.",
                &buckets::COMPACTION_MS,
            )?,
            index_pause_ms: registry.histogram(
                "etcd_debugging_mvcc_index_compaction_pause_duration_milliseconds",
                "Time that reads had to wait for one slice of a compaction.",
                &buckets::INDEX_COMPACTION_MS,
            )?,
            on_fatal,
            on_corruption,
            conditions,
        })
    }
}

impl quorate_wal::Observer for Disk {
    fn batch(&self, bytes: u64, write: Duration, sync: Duration) {
        self.wal_bytes.add(bytes.try_into().unwrap_or(i64::MAX));
        self.wal_write.observe(write.as_secs_f64());
        self.wal_fsync.observe(sync.as_secs_f64());
        self.conditions.disk.synced(write + sync);
    }

    fn slow_sync(&self, segment: &Path, took: Duration) {
        warn!(
            ?took,
            "expected-duration" = ?SLOW_SYNC,
            file = %segment.display(),
            "slow fdatasync"
        );
    }
}

impl quorate_store::backend::Observer for Disk {
    fn committed(&self, stats: quorate_store::backend::CommitStats) {
        self.commit.observe(stats.took.as_secs_f64());
        self.conditions.disk.committed(stats.took);
    }

    fn compacted(&self, slice: quorate_store::backend::CompactionSlice) {
        let millis = |took: Duration| took.as_secs_f64() * 1e3;
        self.compacted_rows.inc_by(slice.rows as u64);
        self.compaction_pause_ms.observe(millis(slice.took));
        self.index_pause_ms.observe(millis(slice.index_took));
    }

    fn compaction_ended(&self, took: Duration) {
        self.compaction_total_ms.observe(took.as_secs_f64() * 1e3);
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
        let now = now.unwrap_or_default().as_secs();
        self.compaction_last.set(now.try_into().unwrap_or(i64::MAX));
    }

    fn stalled(&self) {
        warn!(
            "the store's volume is full and its reserve is used up, so this member can't commit, and soon stops \
             serving: enlarge the volume, or remove other files from it"
        );
    }

    fn unusable(&self, what: &str) {
        (self.on_corruption)(what);
    }

    fn fatal(&self, error: &quorate_store::backend::Error) {
        (self.on_fatal)(format!("backend: {:#}", anyhow::Error::new(error.clone())));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use parking_lot::Mutex;
    use quorate_store::backend::{Error, Observer};

    #[test]
    fn the_last_message_names_the_cause() {
        let last = Arc::new(Mutex::new(String::new()));
        let reported = last.clone();
        let disk = Disk::new(
            &Registry::new(),
            Arc::new(move |reason| *reported.lock() = reason),
            Arc::new(|_| ()),
            Arc::default(),
        );
        disk.unwrap().fatal(&Error::Disk {
            doing: "sync the backend file",
            source: Arc::new(std::io::Error::from_raw_os_error(5)),
        });
        assert_eq!(
            *last.lock(),
            "backend: sync the backend file: Input/output error (os error 5)"
        );
    }
}
