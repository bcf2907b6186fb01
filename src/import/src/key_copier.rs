//! Copies the keys of one cluster to another one, and then their changes, in order and revision by revision.

pub mod claim;

use std::time::{Duration, Instant};

use quorate_client::{Client, Code, Status};
use quorate_types::key_range::prefix_end;
use quorate_types::proto::etcdserverpb::request_op::Request;
use quorate_types::proto::etcdserverpb::*;
use quorate_types::proto::mvccpb::event::EventType;
use quorate_types::proto::mvccpb::{Event, KeyValue};
use tokio::sync::Mutex;

use self::claim::{Claim, is_marker, key_of};

/// Servers accept 1.5 MiB by default, and a request has more than keys and values.
const REQUEST_BYTES_MAX: usize = 1 << 20;
/// Pages have about this size, also where values are large.
const PAGE_BYTES: usize = 4 << 20;
const PAGE_KEYS: i64 = 1000;

const RETRY_DELAY: Duration = Duration::from_millis(200);

#[derive(Debug)]
pub struct Copier {
    pub from: Client,
    pub to: Client,
    /// Only keys that begin with this.
    pub prefix: Vec<u8>,
    /// Their prefix at the destination.
    pub new_prefix: Vec<u8>,
    /// Most keys that one transaction may write.
    pub ops_max: usize,
    /// How long the destination may refuse writes because it has no leader.
    pub retry_timeout: Duration,
    /// With a claim, no key of a client is overwritten. It adds one operation to each transaction.
    pub claim: Option<Mutex<Claim>>,
}

/// The end of the range of all keys with this prefix.
pub fn range_of(prefix: &[u8]) -> (Vec<u8>, Vec<u8>) {
    match prefix {
        b"" => (vec![0], vec![0]),
        prefix => (prefix.to_vec(), prefix_end(prefix)),
    }
}

/// Returns the keys of a range as they were at one revision, in pages.
#[derive(Debug)]
pub struct Pages {
    client: Client,
    next: Option<Vec<u8>>,
    end: Vec<u8>,
    /// 0 before the first page: the latest.
    pub revision: i64,
    limit: i64,
    /// The number of keys in the whole range.
    pub count: i64,
    modified_after: Option<i64>,
}

impl Pages {
    pub fn new(client: &Client, prefix: &[u8], revision: i64) -> Self {
        let (begin, end) = range_of(prefix);
        Self {
            client: client.clone(),
            next: Some(begin),
            end,
            revision,
            limit: 100,
            count: 0,
            modified_after: None,
        }
    }

    /// Returns only the keys that were modified after this revision, without their values.
    pub fn keys_modified_after(self, revision: i64) -> Self {
        Self {
            modified_after: Some(revision),
            limit: PAGE_KEYS,
            ..self
        }
    }

    pub async fn next(&mut self) -> Result<Option<Vec<KeyValue>>, Status> {
        let Some(key) = self.next.take() else { return Ok(None) };
        let request = RangeRequest {
            key: key.into(),
            range_end: self.end.clone().into(),
            limit: self.limit,
            revision: self.revision,
            keys_only: self.modified_after.is_some(),
            min_mod_revision: self.modified_after.map_or(0, |revision| revision + 1),
            ..Default::default()
        };
        let response = self.client.send(request).await?;
        if self.revision == 0 {
            self.revision = response.header.unwrap_or_default().revision;
        }
        self.count = self.count.max(response.count);
        let bytes: usize = response.kvs.iter().map(|kv| kv.key.len() + kv.value.len()).sum();
        match bytes {
            bytes if bytes > PAGE_BYTES => self.limit = (self.limit / 2).max(1),
            bytes if bytes < PAGE_BYTES / 2 => self.limit = (self.limit * 2).min(PAGE_KEYS),
            _ => {}
        }
        if let Some(last) = response.kvs.last().filter(|_| response.more) {
            self.next = Some([&last.key[..], &[0]].concat());
        }
        Ok(Some(response.kvs))
    }
}

impl Copier {
    /// Copies all keys as they are at one revision, and returns it. `copied` gets the number of keys that were copied,
    /// and of all that will be.
    pub async fn all(&self, mut copied: impl FnMut(u64, u64)) -> Result<i64, Status> {
        let mut pages = Pages::new(&self.from, &self.prefix, 0);
        let mut done = 0;
        while let Some(page) = pages.next().await? {
            done += page.len() as u64;
            let pairs = page.into_iter().filter(|kv| self.includes(kv));
            self.write(pairs.map(|kv| self.put(kv)).collect()).await?;
            copied(done, pages.count as u64);
        }
        Ok(pages.revision)
    }

    /// Copies the changes after `revision`, until the source ends the watch. Returns why it did. `copied` gets the
    /// revision of the source up to which all changes are copied, and the number of changes.
    pub async fn changes(&self, revision: i64, mut copied: impl FnMut(i64, u64)) -> Result<(), Status> {
        let (key, range_end) = range_of(&self.prefix);
        let request = WatchCreateRequest {
            key: key.into(),
            range_end: range_end.into(),
            start_revision: revision + 1,
            progress_notify: true,
            ..Default::default()
        };
        let mut watch = self.from.watch(request).await?;
        while let Some(response) = watch.next().await {
            let response = response?;
            let header = response.header.unwrap_or_default();
            let count = response.events.len() as u64;
            self.apply(response.events).await?;
            copied(header.revision, count);
        }
        Ok(())
    }

    /// Writes the changes of each revision in a transaction of its own, because a key may change in several of them.
    pub async fn apply(&self, events: Vec<Event>) -> Result<(), Status> {
        let is_included = |event: &Event| event.kv.as_ref().is_none_or(|kv| self.includes(kv));
        let mut events = events.into_iter().filter(is_included).peekable();
        while let Some(first) = events.next() {
            let revision = |event: &Event| event.kv.as_ref().map_or(0, |kv| kv.mod_revision);
            let at = revision(&first);
            let mut ops = vec![self.change(first)];
            while let Some(event) = events.next_if(|event| revision(event) == at) {
                ops.push(self.change(event));
            }
            self.write(ops).await?;
        }
        Ok(())
    }

    /// The marker of an import into the source means nothing in the destination.
    fn includes(&self, kv: &KeyValue) -> bool {
        self.claim.is_none() || !is_marker(&kv.key)
    }

    fn change(&self, event: Event) -> Request {
        let is_deletion = event.r#type() == EventType::Delete;
        let kv = event.kv.unwrap_or_default();
        if is_deletion {
            Request::RequestDeleteRange(DeleteRangeRequest::single(self.renamed(&kv.key)))
        } else {
            self.put(kv)
        }
    }

    pub fn put(&self, kv: KeyValue) -> Request {
        Request::RequestPut(PutRequest::new(self.renamed(&kv.key), kv.value, 0))
    }

    pub fn renamed(&self, key: &[u8]) -> Vec<u8> {
        let rest = key.strip_prefix(&self.prefix[..]).unwrap_or(key);
        [&self.new_prefix, rest].concat()
    }

    /// Sends the requests in as few transactions as the limits of the server allow.
    pub async fn write(&self, requests: Vec<Request>) -> Result<(), Status> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        for request in requests {
            let key = key_of(&request).map_or(&[][..], |key| key);
            // A claim names each key three times.
            let key_bytes = key.len() * if self.claim.is_some() { 3 } else { 1 };
            let size = match &request {
                Request::RequestPut(put) => key_bytes + put.value.len(),
                _ => key_bytes,
            };
            // Nested transactions can write a key twice in one revision, but a plain one must not.
            let is_repeated = batch
                .iter()
                .any(|op: &RequestOp| op.request.as_ref().and_then(key_of).is_some_and(|other| other == key));
            if !batch.is_empty() && (is_repeated || batch.len() >= self.ops_max || bytes + size > REQUEST_BYTES_MAX) {
                self.commit(std::mem::take(&mut batch)).await?;
                bytes = 0;
            }
            bytes += size;
            batch.push(RequestOp { request: Some(request) });
        }
        if batch.is_empty() {
            Ok(())
        } else {
            self.commit(batch).await
        }
    }

    async fn commit(&self, success: Vec<RequestOp>) -> Result<(), Status> {
        if let Some(claim) = &self.claim {
            return claim.lock().await.commit(self, success).await;
        }
        let request = TxnRequest {
            success,
            ..Default::default()
        };
        self.send_with_retries(request).await.map(drop)
    }

    /// Sends a transaction that may run twice.
    pub async fn send_with_retries(&self, request: TxnRequest) -> Result<TxnResponse, Status> {
        let begun = Instant::now();
        loop {
            match self.to.send(request.clone()).await {
                Ok(response) => return Ok(response),
                Err(status) if is_transient(&status) && begun.elapsed() < self.retry_timeout => {
                    tokio::time::sleep(RETRY_DELAY).await;
                }
                Err(status) => return Err(status),
            }
        }
    }
}

/// Whether the same request may succeed a little later.
fn is_transient(status: &Status) -> bool {
    matches!(
        status.code(),
        Code::Unavailable | Code::DeadlineExceeded | Code::Unknown
    )
}
