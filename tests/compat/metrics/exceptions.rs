//! The metrics that differ from etcd's. Most differ only under some requests. Those come last in the load, so that the
//! metric is compared under all others.

pub struct Exception {
    /// The step of the load from which on the metric differs.
    pub since: &'static str,
    pub family: &'static str,
    /// Only samples whose labels contain this text differ.
    pub label: &'static str,
}

const fn differs(since: &'static str, family: &'static str, label: &'static str) -> Exception {
    Exception { since, family, label }
}

pub const ALL: &[Exception] = &[
    // The log has batches, and another format.
    differs("v3", "etcd_server_proposals_committed_total", ""),
    differs("v3", "etcd_server_proposals_applied_total", ""),
    differs("v3", "etcd_disk_wal_fsync_duration_seconds", ""),
    differs("v3", "etcd_disk_wal_write_duration_seconds", ""),
    differs("v3", "etcd_disk_wal_write_bytes_total", ""),
    // The backend is another one.
    differs("v3", "etcd_disk_backend_commit_duration_seconds", ""),
    differs(
        "v3",
        "etcd_debugging_disk_backend_commit_rebalance_duration_seconds",
        "",
    ),
    differs("v3", "etcd_debugging_disk_backend_commit_spill_duration_seconds", ""),
    differs("v3", "etcd_debugging_disk_backend_commit_write_duration_seconds", ""),
    differs("v3", "etcd_mvcc_db_total_size_in_bytes", ""),
    differs("v3", "etcd_mvcc_db_total_size_in_use_in_bytes", ""),
    differs("v3", "etcd_mvcc_db_open_read_transactions", ""),
    // The peer protocol is another one.
    differs("v3", "etcd_network_peer_sent_bytes_total", ""),
    differs("v3", "etcd_network_peer_received_bytes_total", ""),
    differs("v3", "etcd_network_peer_sent_failures_total", ""),
    differs("v3", "etcd_network_peer_round_trip_time_seconds", ""),
    differs("v3", "etcd_server_heartbeat_send_failures_total", ""),
    differs("v3", "etcd_server_slow_read_indexes_total", ""),
    // Each response has the IDs of cluster and member, whose lengths vary.
    differs("v3", "etcd_network_client_grpc_sent_bytes_total", ""),
    differs("v3", "etcd_server_go_version", ""),
    differs("errors and ends of streams", "grpc_server_msg_sent_total", "unary"),
    differs(
        "errors and ends of streams",
        "grpc_server_msg_received_total",
        "bidi_stream",
    ),
    differs("compaction", "etcd_mvcc_range_total", ""),
    differs(
        "compaction",
        "etcd_debugging_mvcc_db_compaction_pause_duration_milliseconds",
        "",
    ),
    differs(
        "compaction",
        "etcd_debugging_mvcc_index_compaction_pause_duration_milliseconds",
        "",
    ),
    differs("compaction", "etcd_debugging_mvcc_db_compaction_last", ""),
    differs(
        "cancel",
        "etcd_debugging_server_watch_send_loop_control_stream_duration_seconds",
        "",
    ),
    differs("snapshot", "grpc_server_msg_sent_total", "Snapshot"),
    differs("expiry", "etcd_server_request_duration_seconds", "LeaseRevoke"),
    differs("probes", "etcd_server_range_duration_seconds", ""),
    differs("probes", "etcd_server_request_duration_seconds", "\"Range\""),
    differs("reads of users", "etcd_server_request_duration_seconds", "AuthUserGet"),
    differs("reads of users", "etcd_server_apply_duration_seconds", "AuthUserGet"),
    differs("v2", "etcd_debugging_store_reads_total", "\"get\""),
    differs("quorum reads", "etcd_debugging_store_reads_total", "getRecursive"),
    differs("below a key", "etcd_debugging_store_writes_total", "\"set\""),
];

#[test]
fn the_manual_explains_each_exception() {
    let manual = include_str!("../../../docs/reference/metrics.md");
    let (_, rest) = manual.split_once("\n## Differences from etcd's metrics\n").unwrap();
    let section = rest.split("\n## ").next().unwrap();
    let first_cells = section.lines().filter_map(|row| row.split('|').nth(1));
    let names: Vec<_> = first_cells.flat_map(|cell| cell.split('`')).collect();
    // A name that ends in `…` stands for all that begin with it.
    let is_named = |family: &str| {
        names.iter().any(|name| match name.strip_suffix('…') {
            Some(prefix) => family.starts_with(prefix),
            None => *name == family,
        })
    };
    let families = ALL.iter().map(|exception| exception.family);
    let missing: Vec<_> = families.filter(|family| !is_named(family)).collect();
    assert!(
        missing.is_empty(),
        "docs/reference/metrics.md does not explain {missing:?}"
    );
}
