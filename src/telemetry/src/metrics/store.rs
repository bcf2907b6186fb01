//! Metrics of the store: its size and quota, keys, revisions and alarms.

use quorate_runtime::metrics::{Kind, Page, labels};
use quorate_store::Store;

/// `store` is `None` until the member serves. The metrics are zero then.
pub fn write(page: &mut Page, store: Option<&Store>, quota_bytes: Option<u64>) {
    let sizes = store.map(|store| store.sizes()).unwrap_or_default();
    let mut gauge = |name, help: &str, value: f64| page.single(name, help, Kind::Gauge, value);
    gauge(
        "etcd_mvcc_db_total_size_in_bytes",
        "Space that the backend's file occupies.",
        sizes.total_bytes as f64,
    );
    gauge(
        "etcd_mvcc_db_total_size_in_use_in_bytes",
        "Part of the backend's file that is in use.",
        sizes.in_use_bytes as f64,
    );
    gauge(
        "quorate_store_pending_bytes",
        "Changes that are not in the backend yet.",
        sizes.pending_bytes as f64,
    );
    let reads = store.map_or(0, |store| store.open_reads());
    gauge(
        "etcd_mvcc_db_open_read_transactions",
        "Reads in progress.",
        reads as f64,
    );
    let keys = store.map_or(0, |store| store.live_keys());
    gauge("etcd_debugging_mvcc_keys_total", "Keys that exist.", keys as f64);
    let leases = store.map_or(0, Store::lease_count);
    gauge("quorate_leases", "Leases that exist.", leases as f64);
    let auth_revision = store.map_or(0, |store| store.auth(|auth| auth.revision()));
    gauge(
        "etcd_debugging_auth_revision",
        "Revision of users and roles.",
        auth_revision as f64,
    );
    let revision = store.map_or(0, |store| store.revision().0);
    gauge(
        "etcd_debugging_mvcc_current_revision",
        "The store's revision.",
        revision as f64,
    );
    let compacted = store.map_or(0, |store| store.compacted());
    gauge(
        "etcd_debugging_mvcc_compact_revision",
        "Revision of the last compaction; -1 before the first.",
        compacted as f64,
    );
    gauge(
        "etcd_server_quota_backend_bytes",
        "The quota of the backend; -1 means no quota.",
        quota_bytes.map_or(-1.0, |quota| quota as f64),
    );
    let standby = store.and_then(Store::standby).filter(|standby| !standby.is_promoted);
    gauge(
        "quorate_standby",
        "1 while the cluster is a read-only copy of another one.",
        f64::from(u8::from(standby.is_some())),
    );
    if let Some(standby) = standby.filter(|standby| standby.time_ms > 0) {
        let lag_ms = jiff::Timestamp::now().as_millisecond().saturating_sub(standby.time_ms);
        gauge(
            "quorate_standby_lag_seconds",
            "Time since the standby last had all of its source's writes.",
            lag_ms.max(0) as f64 / 1000.0,
        );
    }
    if let Some(store) = store {
        let alarms = store.alarms();
        if !alarms.is_empty() {
            let mut family = page.family("etcd_debugging_server_alarms", "1 while raised.", Kind::Gauge);
            for alarm in alarms {
                let id = format!("{:x}", alarm.member_id);
                family.sample(
                    &labels(&[("alarm_type", alarm.alarm().as_str_name()), ("server_id", &id)]),
                    1.0,
                );
            }
        }
    }
}
