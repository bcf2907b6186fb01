//! Counts operations on the store in this process: those of commands when they are applied, and reads in the request
//! handlers.

use super::labelled_histogram::Timed;
use super::requests::{Requests, Slow};
use prometheus::{Histogram, IntCounter, IntCounterVec, IntGauge};
use quorate_runtime::metrics::{Registry, buckets};
use quorate_store::apply::Operations;
use quorate_store::event::{EventBatch, EventKind};
use quorate_types::{Code, Status};
use std::sync::Arc;
use std::time::Duration;

/// The kind of a response on a watch stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WatchResponseKind {
    /// A watcher was created or cancelled.
    Control,
    Progress,
    Events(usize),
}

/// A bidirectional stream, as a label of `etcd_network_server_stream_failures_total`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamApi {
    Watch,
    LeaseKeepAlive,
}

/// The metrics' handles, looked up once.
pub struct Counts {
    puts: IntCounter,
    deletes: IntCounter,
    put_bytes: IntGauge,
    /// Range operations, including those of transactions.
    ranges: IntCounter,
    /// Transactions with more than one operation.
    txns: IntCounter,
    learners_promoted: IntCounter,
    promotions_failed: IntCounterVec,
    /// Duration of Hash calls.
    pub hash_took: Histogram,
    /// Duration of the hashes for HashKV calls and for corruption checks.
    pub hash_kv_took: Histogram,
    /// Time to read a snapshot and send it.
    pub snapshot_took: Histogram,
    /// 1 while this member's backend is defragmented.
    pub defragmenting: IntGauge,
    pub defrag_took: Histogram,
    range_took: Timed,
    pub requests: Requests,
    control_send_time: Histogram,
    progress_send_time: Histogram,
    events_send_time: Histogram,
    per_event_send_time: Histogram,
    stream_failures: IntCounterVec,
}

impl Counts {
    pub fn new(registry: &Registry, slow: Slow, snapshot_took: Histogram) -> prometheus::Result<Self> {
        let counter = |name, help| registry.counter(name, help);
        let sending = |what: &str, help| {
            let name = format!("etcd_debugging_server_watch_send_loop_{what}_seconds");
            registry.histogram(&name, help, &buckets::REQUEST_SECONDS)
        };
        let range_took = registry.histogram_vec(
            "etcd_server_range_duration_seconds",
            "Time that selecting a range took.",
            &["success"],
            &buckets::APPLY_SECONDS,
        )?;
        Ok(Self {
            puts: counter("etcd_mvcc_put_total", "Puts applied.")?,
            deletes: counter(
                "etcd_mvcc_delete_total",
                "Deletes applied, however many keys each found.",
            )?,
            put_bytes: registry.gauge(
                "etcd_debugging_mvcc_total_put_size_in_bytes",
                "Bytes of keys and values put.",
            )?,
            ranges: counter(
                "etcd_mvcc_range_total",
                "Ranges read, including comparisons and previous pairs.",
            )?,
            txns: counter("etcd_mvcc_txn_total", "Transactions of more than one operation.")?,
            learners_promoted: counter(
                "etcd_server_learner_promote_successes",
                "Learners that were promoted at this member's request.",
            )?,
            promotions_failed: registry.counter_vec(
                "etcd_server_learner_promote_failures",
                "Learners that could not be promoted at this member's request.",
                &["Reason"],
            )?,
            snapshot_took,
            hash_took: registry.histogram(
                "etcd_mvcc_hash_duration_seconds",
                "Time that a hash of the backend took.",
                &buckets::HASH_SECONDS,
            )?,
            hash_kv_took: registry.histogram(
                "etcd_mvcc_hash_rev_duration_seconds",
                "Time that a hash of keys and values took.",
                &buckets::HASH_SECONDS,
            )?,
            defragmenting: registry.gauge("etcd_disk_defrag_inflight", "1 while the backend is defragmented.")?,
            defrag_took: registry.histogram(
                "etcd_disk_backend_defrag_duration_seconds",
                "Time that a defragmentation took.",
                &buckets::DEFRAGMENT_SECONDS,
            )?,
            range_took: Timed::new(range_took, 1),
            requests: Requests::new(registry, slow)?,
            control_send_time: sending(
                "control_stream_duration",
                "Time to send one response to a watch request.",
            )?,
            progress_send_time: sending("progress_duration", "Time to send one progress notice.")?,
            events_send_time: sending("watch_stream_duration", "Time to send one response with events.")?,
            per_event_send_time: sending(
                "watch_stream_duration_per_event",
                "Time to send one response with events, divided by their number.",
            )?,
            stream_failures: registry.counter_vec(
                "etcd_network_server_stream_failures_total",
                "Streams that broke while a message was received or sent.",
                &["Type", "API"],
            )?,
        })
    }

    /// Counts the puts of applied entries. The applying thread calls this.
    pub fn applied(&self, batches: &[Arc<EventBatch>]) {
        let mut puts = 0;
        let mut bytes = 0;
        for event in batches.iter().flat_map(|batch| &batch.events) {
            if let EventKind::Put { value, .. } = &event.kind {
                puts += 1;
                bytes += event.key.len() + value.len();
            }
        }
        self.puts.inc_by(puts);
        self.put_bytes.add(bytes.try_into().unwrap_or(i64::MAX));
    }

    /// Counts the other operations of an applied entry.
    pub fn executed(&self, operations: Operations) {
        self.ranges.inc_by(operations.ranges);
        self.deletes.inc_by(operations.deletes);
        self.txns.inc_by(operations.txns);
    }

    /// Counts one range read. `took` excludes the wait for the read barrier.
    pub fn selected(&self, success: bool, took: Duration) {
        self.ranges.inc();
        self.range_took.observe(0, None, success, took);
    }

    /// Counts a read-only transaction. As in etcd, `ranges` includes its comparisons.
    pub fn selected_in_txn(&self, ranges: usize) {
        self.ranges.inc_by(ranges as u64);
        if ranges > 1 {
            self.txns.inc();
        }
    }

    /// Counts the promotion of a learner that a client requested from this member.
    pub fn promoted(&self, result: Result<(), &Status>) {
        match result {
            Ok(()) => self.learners_promoted.inc(),
            Err(status) => self.promotions_failed.with_label_values(&[&status.message[..]]).inc(),
        }
    }

    pub fn watch_response(&self, what: WatchResponseKind, took: Duration) {
        let secs = took.as_secs_f64();
        match what {
            WatchResponseKind::Control => self.control_send_time.observe(secs),
            WatchResponseKind::Progress => self.progress_send_time.observe(secs),
            WatchResponseKind::Events(events) => {
                self.events_send_time.observe(secs);
                self.per_event_send_time.observe(secs / events.max(1) as f64);
            }
        }
    }

    /// Counts a stream that broke while receiving, unless the client ended it.
    pub fn receive_failed(&self, api: StreamApi, error: &Status) {
        self.stream_failed("receive", api, error);
    }

    pub fn send_failed(&self, api: StreamApi, error: &Status) {
        self.stream_failed("send", api, error);
    }

    fn stream_failed(&self, kind: &str, api: StreamApi, error: &Status) {
        if error.code == Code::Canceled {
            return;
        }
        let api = match api {
            StreamApi::Watch => "watch",
            StreamApi::LeaseKeepAlive => "lease-keepalive",
        };
        self.stream_failures.with_label_values(&[kind, api]).inc();
    }
}
