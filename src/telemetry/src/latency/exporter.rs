//! Sends spans to the collector, on a thread of its own.
//!
//! A request only adds to a bounded queue, and its spans are dropped if that is full. The SDK's batch processor works
//! alike, but does not tell how many spans it has dropped.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, mpsc as std_mpsc};
use std::time::Duration;

use anyhow::Context;
use opentelemetry::{InstrumentationScope, KeyValue};
use opentelemetry_otlp::{WithExportConfig, WithTonicConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::SpanExporter;
use quorate_runtime::metrics::{Kind, Page};
use quorate_types::version::QUORATE_VERSION;
use tokio::sync::{Notify, mpsc};
use tonic::transport::Endpoint;
use tracing::{info, warn};

use super::spans::Trace;
use quorate_config::Tracing;

/// A request takes about half a KiB in the queue.
const QUEUE_REQUESTS: usize = 2048;
const BATCH_REQUESTS: usize = 128;
/// A batch that is not full is sent after this time.
const LINGER: Duration = Duration::from_millis(500);
/// For one batch, with its retries.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(5);
/// Pings are sent only while a call waits and nothing arrives, so a healthy collector gets none.
const PING_INTERVAL: Duration = Duration::from_secs(3);

pub struct Exporter {
    queue: mpsc::Sender<Item>,
    shared: Arc<Shared>,
}

enum Item {
    Trace(Box<Trace>),
    Flushed(std_mpsc::SyncSender<()>),
}

#[derive(Default)]
struct Shared {
    /// Ends the linger.
    send_now: Notify,
    exported: AtomicU64,
    dropped: AtomicU64,
}

impl Exporter {
    pub fn start(config: &Tracing) -> anyhow::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .thread_name("tracing")
            .enable_all()
            .build()?;
        let exporter = {
            let _in_runtime = runtime.enter();
            // The channel connects when it is first used, so the collector need not be up.
            let collector = Endpoint::from_shared(config.collector.clone())?;
            // Without pings, a connection to a machine that has vanished would be used until TCP gives up.
            let collector = collector
                .http2_keep_alive_interval(PING_INTERVAL)
                .keep_alive_timeout(EXPORT_TIMEOUT);
            let channel = collector.connect_timeout(EXPORT_TIMEOUT).connect_lazy();
            let builder = opentelemetry_otlp::SpanExporter::builder().with_tonic();
            builder.with_channel(channel).with_timeout(EXPORT_TIMEOUT).build()
        };
        let mut exporter = exporter.context("set up tracing; check the variables OTEL_EXPORTER_OTLP_*")?;
        let instance = config
            .instance_id
            .clone()
            .map(|id| KeyValue::new("service.instance.id", id));
        let resource = Resource::builder().with_service_name(config.service_name.clone());
        exporter.set_resource(&resource.with_attributes(instance).build());
        let (queue, items) = mpsc::channel(QUEUE_REQUESTS);
        let shared = Arc::<Shared>::default();
        let task = export(exporter, items, shared.clone(), config.collector.clone());
        let thread = std::thread::Builder::new().name("tracing".into());
        thread.spawn(move || runtime.block_on(task))?;
        Ok(Self { queue, shared })
    }

    /// Never waits.
    pub fn send(&self, trace: Trace) {
        let spans = trace.span_count() as u64;
        if self.queue.try_send(Item::Trace(Box::new(trace))).is_err() {
            self.shared.dropped.fetch_add(spans, Ordering::Relaxed);
        } else if QUEUE_REQUESTS - self.queue.capacity() >= BATCH_REQUESTS {
            self.shared.send_now.notify_one();
        }
    }

    pub fn flush(&self, timeout: Duration) {
        let (flushed, done) = std_mpsc::sync_channel(1);
        if self.queue.try_send(Item::Flushed(flushed)).is_ok() {
            self.shared.send_now.notify_one();
            let _ = done.recv_timeout(timeout);
        }
    }
}

async fn export(exporter: impl SpanExporter, mut items: mpsc::Receiver<Item>, shared: Arc<Shared>, address: String) {
    let scope = InstrumentationScope::builder("quorate")
        .with_version(QUORATE_VERSION)
        .build();
    let mut is_failing = false;
    let mut batch = Vec::new();
    while items.recv_many(&mut batch, BATCH_REQUESTS).await > 0 {
        if batch.len() < BATCH_REQUESTS && !batch.iter().any(|item| matches!(item, Item::Flushed(_))) {
            let _ = tokio::time::timeout(LINGER, shared.send_now.notified()).await;
            batch.extend(std::iter::from_fn(|| items.try_recv().ok()).take(BATCH_REQUESTS));
        }
        let mut spans = Vec::new();
        let mut flushes = Vec::new();
        for item in batch.drain(..) {
            match item {
                Item::Trace(trace) => trace.push_spans(&scope, &mut spans),
                Item::Flushed(flushed) => flushes.push(flushed),
            }
        }
        let count = spans.len() as u64;
        if count > 0 {
            // The exporter's own timeout ends its retries, but not a call to a collector that hangs.
            let result = match tokio::time::timeout(EXPORT_TIMEOUT, exporter.export(spans)).await {
                Ok(result) => result.map_err(|error| error.to_string()),
                Err(_) => Err("no response in time".to_owned()),
            };
            let counter = if result.is_ok() {
                &shared.exported
            } else {
                &shared.dropped
            };
            counter.fetch_add(count, Ordering::Relaxed);
            match &result {
                Err(error) if !is_failing => warn!(address, error, "dropping spans, because the collector takes none"),
                Ok(()) if is_failing => info!(address, "the collector takes spans again"),
                _ => {}
            }
            is_failing = result.is_err();
        }
        for flushed in flushes {
            let _ = flushed.try_send(());
        }
    }
}

pub fn write_metrics(exporter: Option<&Exporter>, page: &mut Page) {
    let read = |counter: fn(&Shared) -> &AtomicU64| {
        exporter.map_or(0, |exporter| counter(&exporter.shared).load(Ordering::Relaxed)) as f64
    };
    page.single(
        "quorate_tracing_exported_spans_total",
        "Spans in batches that the collector has accepted, fully or in part.",
        Kind::Counter,
        read(|shared| &shared.exported),
    );
    page.single(
        "quorate_tracing_dropped_spans_total",
        "Spans that were dropped because the collector was slow or unreachable.",
        Kind::Counter,
        read(|shared| &shared.dropped),
    );
}
