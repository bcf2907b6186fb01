//! Metrics of etcd's components that do not exist here. Dashboards and etcd's own test suite look for their names.
//!
//! * `etcd_snap_fsync_*`, `etcd_debugging_snap_save_*`: there is no raft snapshot file, because the backend holds its
//!   content;
//! * `etcd_debugging_disk_backend_commit_*`: redb does not report the steps of a commit;
//! * `etcd_grpc_proxy_*`: there is no proxy.

use prometheus::Result;
use quorate_runtime::metrics::{Registry, buckets};

/// Registers these metrics with the value zero.
pub fn register(registry: &Registry) -> Result<()> {
    registry.counter(
        "etcd_grpc_proxy_events_coalescing_total",
        "Events that the proxy sent as one.",
    )?;
    let gauges = [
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
    let histograms = [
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
