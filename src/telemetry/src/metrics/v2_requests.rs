//! etcd 3.4's `etcd_http_*` metrics. They count the requests for `/v2/keys` that are valid and permitted. A wait counts
//! only if it fails. As in etcd, a method has no samples before its first request.

use std::sync::OnceLock;
use std::time::Instant;

use http::{Method, StatusCode};
use prometheus::{Histogram, HistogramVec, IntCounter, IntCounterVec};
use quorate_runtime::metrics::Registry;

/// The values of the label `method`. `QGET` is a `GET` with `quorum=true`.
const METHODS: [&str; 6] = ["GET", "QGET", "HEAD", "PUT", "POST", "DELETE"];

#[derive(Debug)]
pub struct KeyRequests {
    received: IntCounterVec,
    failed: IntCounterVec,
    took: HistogramVec,
    /// Handles in the order of [`METHODS`], so that a successful request looks up no label.
    received_by: [OnceLock<IntCounter>; METHODS.len()],
    took_by: [OnceLock<Histogram>; METHODS.len()],
}

impl KeyRequests {
    pub fn new(registry: &Registry) -> prometheus::Result<Self> {
        Ok(Self {
            received: registry.counter_vec(
                "etcd_http_received_total",
                "Valid and permitted requests for v2 keys, without waits.",
                &["method"],
            )?,
            failed: registry.counter_vec(
                "etcd_http_failed_total",
                "Valid and permitted requests for v2 keys that failed.",
                &["method", "code"],
            )?,
            took: registry.histogram_vec(
                "etcd_http_successful_duration_seconds",
                "Time that a successful request for v2 keys took, without waits.",
                &["method"],
                &prometheus::exponential_buckets(0.0005, 2.0, 13)?,
            )?,
            received_by: Default::default(),
            took_by: Default::default(),
        })
    }

    /// Records that a request is valid and permitted.
    pub fn accept(&self, request: &mut Counted, method: &Method, is_quorum: bool, is_wait: bool) {
        let name = match *method {
            Method::GET if is_quorum => "QGET",
            _ => method.as_str(),
        };
        request.method = METHODS.iter().position(|known| *known == name);
        request.is_wait = is_wait;
        if let Some(method) = request.method.filter(|_| !is_wait) {
            let new = || self.received.with_label_values(&[name]);
            self.received_by[method].get_or_init(new).inc();
        }
    }

    /// Records the status of the response.
    pub fn end(&self, request: &Counted, status: StatusCode) {
        let Some(method) = request.method else { return };
        let name = METHODS[method];
        if !status.is_success() {
            self.failed.with_label_values(&[name, status.as_str()]).inc();
        } else if !request.is_wait {
            let new = || self.took.with_label_values(&[name]);
            let took = request.begun.elapsed();
            self.took_by[method].get_or_init(new).observe(took.as_secs_f64());
        }
    }
}

/// One request.
pub struct Counted {
    begun: Instant,
    /// A position in [`METHODS`]. `None` until the request is accepted.
    method: Option<usize>,
    is_wait: bool,
}

impl Counted {
    pub fn begin() -> Self {
        Self {
            begun: Instant::now(),
            method: None,
            is_wait: false,
        }
    }
}
