//! Watches with `prev_kv`, as a Kubernetes API server has one for each resource. They count and check their events.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use prost::Message;
use quorate_load::grpc::{Endpoint, Pool, RequestStream, ResponseStream};
use quorate_load::watch;
use quorate_types::proto::etcdserverpb::{WatchCreateRequest, WatchResponse};
use quorate_types::proto::mvccpb::KeyValue;
use quorate_types::proto::mvccpb::event::EventType;
use tokio::task::JoinSet;

use crate::bench::Bench;

const DELIVERY_TIMEOUT: Duration = Duration::from_secs(20);

pub struct Watches {
    delivered: Arc<AtomicU64>,
    readers: JoinSet<anyhow::Result<()>>,
}

impl Watches {
    /// Watches each prefix from the next revision on, with one stream each. The endpoints take turns.
    pub async fn open(
        bench: &Bench<'_>,
        endpoints: &[Endpoint],
        prefixes: impl Iterator<Item = String>,
        on_event: impl Fn(&KeyValue) + Clone + Send + 'static,
    ) -> anyhow::Result<Self> {
        let start_revision = bench.revision().await? + 1;
        let pool = Pool::connect(endpoints, endpoints.len()).await?;
        let delivered = Arc::new(AtomicU64::new(0));
        let mut readers = JoinSet::new();
        for (at, prefix) in prefixes.enumerate() {
            let watcher = WatchCreateRequest {
                start_revision,
                prev_kv: true,
                ..WatchCreateRequest::prefix(prefix)
            };
            let (requests, responses) = watch::open(pool.caller(at), [watcher]).await?;
            readers.spawn(read_events(
                requests,
                responses,
                Arc::clone(&delivered),
                on_event.clone(),
            ));
        }
        Ok(Self { delivered, readers })
    }

    /// Waits until `events` events have been delivered since the start.
    pub async fn expect(&mut self, events: u64) -> anyhow::Result<()> {
        let began = Instant::now();
        loop {
            if let Some(ended) = self.readers.try_join_next() {
                ended??;
                bail!("a watch ended by itself");
            }
            let delivered = self.delivered.load(Ordering::Relaxed);
            ensure!(delivered <= events, "{delivered} events for {events} writes");
            if delivered == events {
                return Ok(());
            }
            ensure!(
                began.elapsed() < DELIVERY_TIMEOUT,
                "{delivered} events for {events} writes after {DELIVERY_TIMEOUT:?}"
            );
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
}

async fn read_events(
    _open: RequestStream,
    mut responses: ResponseStream,
    delivered: Arc<AtomicU64>,
    on_event: impl Fn(&KeyValue),
) -> anyhow::Result<()> {
    let mut newest = 0;
    while let Some(message) = responses.next().await? {
        let response = WatchResponse::decode(message)?;
        ensure!(!response.canceled, "a watch was cancelled: {}", response.cancel_reason);
        for event in &response.events {
            let Some(kv) = &event.kv else {
                bail!("an event without a pair")
            };
            ensure!(
                kv.mod_revision > newest,
                "event of revision {} after {newest}",
                kv.mod_revision
            );
            newest = kv.mod_revision;
            on_event(kv);
            let is_create = event.r#type() == EventType::Put && kv.create_revision == kv.mod_revision;
            ensure!(
                is_create || event.prev_kv.is_some(),
                "a change came without the pair before it"
            );
        }
        delivered.fetch_add(response.events.len() as u64, Ordering::Relaxed);
    }
    Ok(())
}
