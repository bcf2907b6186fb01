//! Metrics of watch streams, watchers and their events.

use quorate_runtime::metrics::{Kind, Page};
use quorate_store::watch::Hub;

/// `hub` is `None` until the member serves. The metrics are zero then.
pub fn write(page: &mut Page, hub: Option<&Hub>) {
    let stats = hub.map(Hub::stats).unwrap_or_default();
    let mut gauge = |name, help: &str, value: f64| page.single(name, help, Kind::Gauge, value);
    gauge(
        "etcd_debugging_mvcc_watch_stream_total",
        "Open watch streams.",
        stats.streams as f64,
    );
    gauge("etcd_debugging_mvcc_watcher_total", "Watchers.", stats.watchers as f64);
    gauge(
        "etcd_debugging_mvcc_slow_watcher_total",
        "Watchers that are behind and read from history.",
        stats.behind as f64,
    );
    gauge(
        "etcd_debugging_mvcc_pending_events_total",
        "Events that wait for their watchers.",
        stats.pending_events as f64,
    );
    let events = "etcd_debugging_mvcc_events_total";
    page.single(
        events,
        "Events handed to watchers.",
        Kind::Counter,
        stats.events_total as f64,
    );
}
