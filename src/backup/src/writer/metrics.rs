//! What a writer reports to Prometheus and to the controller.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use quorate_runtime::metrics::{Kind, Page};

use crate::format_time;

#[derive(Debug, Default)]
pub struct Metrics {
    /// Of the last moment that can be restored.
    pub(super) time_ms: AtomicI64,
    pub(super) revision: AtomicI64,
    pub(super) gaps: AtomicU64,
    pub(super) errors: AtomicU64,
    pub(super) uploaded_bytes: AtomicU64,
    /// The last error, until a later moment is restorable.
    error: Mutex<Option<String>>,
}

impl Metrics {
    pub(super) fn error(&self) -> MutexGuard<'_, Option<String>> {
        self.error.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The last restorable moment, the last error and the counters, for the controller.
    pub fn status(&self) -> serde_json::Value {
        let time_ms = Some(self.time_ms.load(Ordering::Relaxed)).filter(|time_ms| *time_ms > 0);
        serde_json::json!({
            "time": time_ms.map(format_time),
            "revision": time_ms.map(|_| self.revision.load(Ordering::Relaxed)),
            "error": *self.error(),
            "errors": self.errors.load(Ordering::Relaxed),
            "gaps": self.gaps.load(Ordering::Relaxed),
        })
    }

    pub fn page(&self) -> String {
        let mut page = Page::default();
        page.single(
            "quorate_backup_last_restorable_timestamp_seconds",
            "Unix time of the last moment that can be restored; 0 if there is none.",
            Kind::Gauge,
            self.time_ms.load(Ordering::Relaxed) as f64 / 1000.0,
        );
        let revision = self.revision.load(Ordering::Relaxed) as f64;
        page.single(
            "quorate_backup_last_restorable_revision",
            "Its revision.",
            Kind::Gauge,
            revision,
        );
        for (name, help, counter) in [
            (
                "quorate_backup_gaps_total",
                "Times that the backup could not continue, usually because a compaction has overtaken it.",
                &self.gaps,
            ),
            (
                "quorate_backup_errors_total",
                "Failed requests to the cluster or the store, and checks that have found corruption.",
                &self.errors,
            ),
            (
                "quorate_backup_uploaded_bytes_total",
                "Bytes of segments and bases.",
                &self.uploaded_bytes,
            ),
        ] {
            page.single(name, help, Kind::Counter, counter.load(Ordering::Relaxed) as f64);
        }
        page.finish()
    }
}
