//! Follows the load's keys as kube-apiserver's watch cache does: it lists them in pages at one revision, and watches
//! from the next. Its watches share one stream, and it asks for progress. It soon starts over with a new login, so that
//! lists meet every fault.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_types::proto::etcdserverpb::watch_request::RequestUnion;
use quorate_types::proto::etcdserverpb::{
    RangeRequest, WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::{interval, sleep, timeout};
use tonic::Status;

use super::{is_compacted, is_future};
use crate::check::{Keys, List, Page, Watcher};
use crate::client::{Client, WATCH};
use crate::load::{AFTER_FAILURE, Load, Shared, USER, lock, requests, watching};
use crate::rpc;

const PAGE_KEYS: i64 = 2;
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);
/// The watch id of a response to a progress request, which applies to all watches of the stream.
const ALL_WATCHES: i64 = -1;

pub(super) struct Informer {
    number: usize,
    client: Client,
    logs_in: bool,
    keys: usize,
    random: StdRng,
    shared: Arc<Shared>,
}

/// Why a stream has ended.
enum End {
    Broken,
    Compacted,
}

impl Informer {
    pub(super) fn new(load: &Load, number: usize, client: Client, shared: Arc<Shared>) -> Self {
        Self {
            number,
            client,
            logs_in: load.root_token.is_some(),
            keys: load.keys,
            random: StdRng::seed_from_u64(load.seed.wrapping_sub(1 + number as u64)),
            shared,
        }
    }

    pub(super) async fn run(mut self) {
        loop {
            if self.list_and_watch().await.is_err() {
                sleep(AFTER_FAILURE).await;
            }
        }
    }

    async fn list_and_watch(&mut self) -> Result<(), Status> {
        if self.logs_in {
            let token = self.client.log_in(USER).await?;
            self.client = self.client.clone().with_token(Some(&token));
        }
        let list = self.list().await?;
        let from = list.revision + 1;
        lock(&self.shared.recorded).traffic.lists.push(list);
        let watchers = self.add_watchers(from);
        let life = Duration::from_millis(self.random.random_range(100..1000));
        let watch = async {
            while let End::Broken = self.stream(&watchers).await {
                sleep(AFTER_FAILURE).await;
            }
        };
        let _ = timeout(life, watch).await; // either end leads to a new list
        Ok(())
    }

    /// Each page comes from the next member.
    async fn list(&self) -> Result<List, Status> {
        let keys = Keys::prefix(self.shared.prefix.clone());
        let mut request = RangeRequest {
            key: keys.first,
            range_end: keys.end.unwrap_or_default(),
            limit: PAGE_KEYS,
            ..RangeRequest::default()
        };
        let called = self.shared.now();
        let mut pages = Vec::new();
        loop {
            let response = self.client.range(&request).await.inspect_err(|status| {
                let is_kept = request.revision >= self.shared.compacting.load(Ordering::SeqCst);
                if is_future(status) || is_compacted(status) && is_kept {
                    self.shared
                        .violated(format!("a page is refused: {request:?}: {status}"));
                }
            })?;
            if request.revision == 0 {
                request.revision = requests::revision(response.header)?;
            }
            if let Some(last) = response.kvs.last() {
                request.key = [&last.key[..], b"\0"].concat().into();
            }
            let kvs = response.kvs.into_iter().map(|kv| (kv.key.clone(), requests::kv(kv)));
            pages.push(Page {
                kvs: kvs.collect(),
                count: response.count as usize,
            });
            if !response.more {
                return Ok(List {
                    called,
                    revision: request.revision,
                    pages,
                });
            }
        }
    }

    /// Records a watcher of all keys and two of one key each. Returns their places in the record.
    fn add_watchers(&mut self, from: i64) -> Vec<usize> {
        let mut one = || Keys::one(self.shared.key(self.random.random_range(0..self.keys)));
        let watched = [one(), Keys::prefix(self.shared.prefix.clone()), one()];
        let watchers = &mut lock(&self.shared.recorded).traffic.watchers;
        let first = watchers.len();
        watchers.extend(watched.map(|keys| Watcher {
            name: format!("of informer {}", self.number),
            keys,
            from,
            batches: Vec::new(),
        }));
        (first..watchers.len()).collect()
    }

    /// Resumes `watchers` on one stream at the next member, and records its responses.
    async fn stream(&self, watchers: &[usize]) -> End {
        let request = |request| WatchRequest {
            request_union: Some(request),
        };
        let create = |place: usize| {
            request(RequestUnion::CreateRequest(WatchCreateRequest {
                watch_id: watch_id(place),
                ..watching::resume(&lock(&self.shared.recorded).traffic.watchers[place])
            }))
        };
        let Ok(mut stream) = self.client.next().bidi(WATCH, &create(watchers[0])).await else {
            return End::Broken;
        };
        for place in &watchers[1..] {
            stream.send(&create(*place)).await;
        }
        let mut created = Vec::new();
        let mut progress = interval(PROGRESS_INTERVAL);
        loop {
            tokio::select! {
                _ = progress.tick() => {
                    stream.send(&request(RequestUnion::ProgressRequest(WatchProgressRequest {}))).await;
                }
                response = stream.next::<WatchResponse>(rpc::LIMIT) => {
                    let Ok(Some(response)) = response else { return End::Broken };
                    if let Some(end) = self.record(response, &mut created) {
                        return end;
                    }
                }
            }
        }
    }

    /// `created` has the ids of the watches that the member has confirmed.
    fn record(&self, response: WatchResponse, created: &mut Vec<i64>) -> Option<End> {
        // The events of the compacted revision have lost their previous pairs, so a watch can resume only after it.
        if response.compact_revision > self.shared.compacting.load(Ordering::SeqCst) + 1 {
            self.shared.violated(format!(
                "a watch reports a compaction that nobody requested: {response:?}"
            ));
        }
        if response.compact_revision != 0 {
            return Some(End::Compacted);
        }
        if response.canceled {
            return Some(End::Broken);
        }
        let id = response.watch_id;
        if response.created {
            created.push(id);
            return None;
        }
        let is_expected = id == ALL_WATCHES || created.contains(&id);
        let Some(batch) = watching::batch(response).filter(|_| is_expected) else {
            self.shared
                .violated(format!("watch {id} is unknown, or got an event without a key"));
            return Some(End::Broken);
        };
        let watchers = &mut lock(&self.shared.recorded).traffic.watchers;
        for (place, watcher) in watchers.iter_mut().enumerate() {
            let own = watch_id(place);
            if own == id || id == ALL_WATCHES && created.contains(&own) {
                watcher.batches.push(batch.clone());
            }
        }
        None
    }
}

/// Ids begin at 1, because 0 lets the member choose one.
fn watch_id(place: usize) -> i64 {
    place as i64 + 1
}
