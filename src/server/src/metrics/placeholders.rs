//! Metrics of etcd's components that do not exist here. Dashboards and etcd's own test suite look for their names.
//!
//! * `etcd_snap_fsync_*`, `etcd_debugging_snap_save_*`: there is no raft snapshot file, because the backend holds its
//!   content;
//! * `etcd_snap_db_fsync_*`: the backend's commits make a received snapshot durable while it arrives, so there is no
//!   sync at the end that could be timed. `etcd_snap_db_save_total_*` includes that time;
//! * `etcd_debugging_disk_backend_commit_*`: the backend's commits do not have these steps;
//! * `etcd_debugging_store_*`, `etcd_grpc_proxy_*`: there is no v2 store and no proxy;
//! * `etcd_mvcc_hash_*`: not implemented yet.

use prometheus::Result;
use quorate_runtime::metrics::{Registry, buckets};

/// Registers these metrics with the value zero.
pub fn register(registry: &Registry) -> Result<()> {
    registry.counter("etcd_debugging_store_expires_total", "v2 keys that expired.")?;
    registry.counter("etcd_debugging_store_watch_requests_total", "v2 watch requests.")?;
    registry.counter(
        "etcd_grpc_proxy_events_coalescing_total",
        "Events that the proxy sent as one.",
    )?;
    let gauges = [
        ("etcd_debugging_store_watchers", "v2 watchers."),
        ("etcd_grpc_proxy_cache_hits_total", "Hits in the proxy's cache."),
        ("etcd_grpc_proxy_cache_keys_total", "Ranges in the proxy's cache."),
        ("etcd_grpc_proxy_cache_misses_total", "Misses in the proxy's cache."),
        (
            "etcd_grpc_proxy_watchers_coalescing_total",
            "Watchers that the proxy serves with one.",
        ),
    ];
    for (name, help) in gauges {
        registry.gauge(name, help)?;
    }
    registry.histogram(
        "etcd_mvcc_hash_duration_seconds",
        "Time that a hash of the backend took.",
        &buckets::HASH_SECONDS,
    )?;
    let histograms = [
        ("etcd_snap_db_fsync_duration_seconds", "Sync of a received snapshot."),
        ("etcd_snap_fsync_duration_seconds", "Sync of a raft snapshot file."),
        (
            "etcd_debugging_snap_save_marshalling_duration_seconds",
            "Encoding a raft snapshot.",
        ),
        (
            "etcd_debugging_snap_save_total_duration_seconds",
            "Saving a raft snapshot.",
        ),
        (
            "etcd_debugging_disk_backend_commit_rebalance_duration_seconds",
            "Rebalancing pages in a backend commit.",
        ),
        (
            "etcd_debugging_disk_backend_commit_spill_duration_seconds",
            "Spilling pages in a backend commit.",
        ),
        (
            "etcd_debugging_disk_backend_commit_write_duration_seconds",
            "Writing pages in a backend commit.",
        ),
    ];
    for (name, help) in histograms {
        registry.histogram(name, help, &buckets::REQUEST_SECONDS)?;
    }
    Ok(())
}
