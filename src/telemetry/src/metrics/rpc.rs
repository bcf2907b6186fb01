//! Metrics of clients' calls.

use crate::latency::Latency;
use arc_swap::ArcSwap;
use parking_lot::Mutex;
use prometheus::{IntCounter, IntCounterVec};
use quorate_edge::rpc::{CallContext, CallRecord, Kind, Method, RpcObserver};
use quorate_runtime::metrics::{GrpcMetrics, MethodMetrics, Registry};
use quorate_types::Code;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Most client library versions that get their own label, for each kind of call. Clients choose the header's value, and
/// each new label takes memory for ever.
const VERSIONS_MAX: usize = 32;

/// Counts calls. The handles are looked up once, at start.
pub struct Rpc {
    methods: Vec<Arc<MethodMetrics>>,
    latency: Arc<Latency>,
    received: IntCounter,
    sent: IntCounter,
    requests: IntCounterVec,
    unknown: [IntCounter; 2],
    /// Counters by version, for unary calls and for streams. Every call reads them, so they need no lock.
    by_version: [ArcSwap<HashMap<Box<str>, IntCounter>>; 2],
    learning: Mutex<()>,
}

impl Rpc {
    pub fn new(registry: &Registry, extensive: bool, latency: Arc<Latency>) -> prometheus::Result<Self> {
        let grpc = Arc::new(GrpcMetrics::new(extensive)?);
        let missing = |method: &Method| prometheus::Error::Msg(format!("no metrics for {}", method.path()));
        let methods = Method::ALL
            .iter()
            .map(|method| grpc.method(method.path()).ok_or_else(|| missing(method)))
            .collect::<prometheus::Result<_>>()?;
        registry.add_source(grpc);
        let requests = registry.counter_vec(
            "etcd_server_client_requests_total",
            "Requests by kind and by the API version of the client's library.",
            &["type", "client_api_version"],
        )?;
        Ok(Self {
            methods,
            latency,
            received: registry.counter(
                "etcd_network_client_grpc_received_bytes_total",
                "Bytes of request messages from clients.",
            )?,
            sent: registry.counter(
                "etcd_network_client_grpc_sent_bytes_total",
                "Bytes of response messages to clients.",
            )?,
            unknown: [
                requests.with_label_values(&["unary", "unknown"]),
                requests.with_label_values(&["stream", "unknown"]),
            ],
            requests,
            by_version: Default::default(),
            learning: Mutex::default(),
        })
    }

    fn method(&self, method: Method) -> &MethodMetrics {
        &self.methods[method.index()]
    }

    fn count_request(&self, stream: bool, version: &str) {
        let known = self.by_version[usize::from(stream)].load();
        match known.get(version) {
            Some(counter) => counter.inc(),
            None if known.len() >= VERSIONS_MAX || !is_version(version) => self.unknown[usize::from(stream)].inc(),
            None => self.learn_version(stream, version).inc(),
        }
    }

    fn learn_version(&self, stream: bool, version: &str) -> IntCounter {
        let _alone = self.learning.lock();
        let known = self.by_version[usize::from(stream)].load_full();
        if let Some(counter) = known.get(version) {
            return counter.clone();
        }
        if known.len() >= VERSIONS_MAX {
            return self.unknown[usize::from(stream)].clone();
        }
        let kind = if stream { "stream" } else { "unary" };
        let counter = self.requests.with_label_values(&[kind, version]);
        let mut more = HashMap::clone(&known);
        more.insert(version.into(), counter.clone());
        self.by_version[usize::from(stream)].store(Arc::new(more));
        counter
    }
}

/// Whether this consists of digits and dots, as in all released clients.
fn is_version(text: &str) -> bool {
    !text.is_empty() && text.len() <= 16 && text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.')
}

impl RpcObserver for Rpc {
    fn started(&self, method: Method, call: &CallContext) {
        self.method(method).started();
        let stream = method.kind() != Kind::Unary;
        match call.client_api_version() {
            Ok(Some(version)) => self.count_request(stream, version),
            _ => self.unknown[usize::from(stream)].inc(),
        }
    }

    fn record(&self, method: Method, call: &CallContext, began: Instant) -> Option<Arc<dyn CallRecord>> {
        Some(self.latency.begin_call(method, call, began)?)
    }

    fn received(&self, method: Method, bytes: usize) {
        self.method(method).received(1);
        self.received.inc_by(bytes as u64);
    }

    fn sent(&self, method: Method, messages: usize, bytes: usize) {
        self.method(method).sent(messages as u64);
        self.sent.inc_by(bytes as u64);
    }

    fn handled(&self, method: Method, code: Code, took: Duration) {
        self.method(method).handled(i32::from(code.number()), took);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An invalid `client-api-version` header became a metric's label and crashed etcd's server (etcd#13560).
    #[test]
    fn labels_come_from_a_closed_set() {
        let registry = Registry::new();
        let rpc = Rpc::new(&registry, false, Latency::for_test()).unwrap();
        for n in 0..1000 {
            rpc.count_request(false, &format!("3.{n}"));
        }
        rpc.count_request(true, "3.7\"} 1\nfake 2");
        let page = registry.scrape();
        let lines = page
            .lines()
            .filter(|line| line.starts_with("etcd_server_client_requests_total{"))
            .count();
        assert_eq!(lines, VERSIONS_MAX + 2);
        assert!(!page.contains("fake"));
    }
}
