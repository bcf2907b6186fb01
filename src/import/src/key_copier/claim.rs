//! Proof of which keys in the destination an import has written.
//!
//! Each transaction of the import also puts a marker key, which lists the destination's revisions that the import has
//! made. A key belongs to the import if it was last modified in one of them. So the import overwrites no key of a
//! client, and after an interruption the next import knows what it may delete.

use std::ops::RangeInclusive;

use bytes::Bytes;
use quorate_client::{Client, Status};
use quorate_types::proto::etcdserverpb::compare::CompareResult;
use quorate_types::proto::etcdserverpb::request_op::Request;
use quorate_types::proto::etcdserverpb::response_op::Response;
use quorate_types::proto::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, TxnResponse,
};
use quorate_types::proto::mvccpb::KeyValue;
use serde::{Deserialize, Serialize};

use super::{Copier, Pages, range_of};

/// The keys of all markers begin with this.
pub const MARKERS: &[u8] = b"quoratectl/unfinished-import";
/// Each write of a client elsewhere in the destination ends a run of revisions. More runs than this are merged.
const RUNS_MAX: usize = 128;

/// The source of an import. Only an import of the same data may delete what it has left.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ImportSource {
    pub old_cluster: u64,
    pub new_cluster: u64,
    pub prefix: String,
}

/// The value of a marker.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Claim {
    pub origin: ImportSource,
    /// The source's revision at the start.
    pub old_revision: i64,
    /// Random, to tell two imports apart.
    id: u64,
    /// No key below the prefix was last modified by a client up to this revision.
    checked: i64,
    /// The import's revisions after that one.
    runs: Vec<RangeInclusive<i64>>,
}

impl Claim {
    /// `checked`: the destination's revision at which all keys below the prefix were found to be deletable.
    pub fn new(origin: ImportSource, old_revision: i64, checked: i64) -> Self {
        Self {
            origin,
            old_revision,
            id: rand::random(),
            checked,
            runs: Vec::new(),
        }
    }

    pub fn of_marker(marker: &KeyValue) -> Option<Self> {
        let mut claim: Self = serde_json::from_slice(&marker.value).ok()?;
        (claim.last() < marker.mod_revision).then_some(())?;
        claim.add(marker.mod_revision);
        Some(claim)
    }

    fn last(&self) -> i64 {
        self.runs.last().map_or(self.checked, |run| *run.end())
    }

    fn add(&mut self, revision: i64) {
        let is_next = revision == self.last() + 1;
        match self.runs.last_mut() {
            None if is_next => self.checked = revision,
            Some(run) if is_next => *run = *run.start()..=revision,
            _ => self.runs.push(revision..=revision),
        }
    }

    fn owns(&self, kv: &KeyValue) -> bool {
        kv.mod_revision <= self.checked || self.runs.iter().any(|run| run.contains(&kv.mod_revision))
    }

    /// The first key below the prefix that a client has written.
    pub async fn foreign_key(&self, copy: &Copier) -> Result<Option<KeyValue>, Status> {
        let mut pages = Pages::new(&copy.to, &copy.new_prefix, 0).keys_modified_after(self.checked);
        while let Some(page) = pages.next().await? {
            if let Some(kv) = page.into_iter().find(|kv| !is_marker(&kv.key) && !self.owns(kv)) {
                return Ok(Some(kv));
            }
        }
        Ok(None)
    }

    /// Deletes all keys below the prefix and puts the marker, in one transaction. Without `replace`, it fails if one of
    /// them was written after the check.
    pub async fn begin(&mut self, copy: &Copier, replace: bool) -> Result<(), Status> {
        let marker = marker_key(&copy.new_prefix);
        let mut ranges = ranges_without_markers(&copy.new_prefix);
        let unchanged = ranges.iter().filter(|_| !replace).map(|(key, end)| Compare {
            range_end: end.clone().into(),
            ..Compare::modified(key.clone(), CompareResult::Less, self.checked + 1)
        });
        let compare = unchanged.collect();
        // The markers of imports to longer prefixes go with their keys.
        ranges.push(([&marker[..], &[0]].concat(), range_of(&marker).1));
        let mut success: Vec<_> = ranges
            .into_iter()
            .map(|(key, end)| DeleteRangeRequest::range(key, end).into())
            .collect();
        success.push(PutRequest::new(marker.clone(), self.encode()?, 0).into());
        let response = copy
            .send_with_retries(TxnRequest {
                compare,
                success,
                failure: Vec::new(),
            })
            .await?;
        if !response.succeeded {
            return Err(Status::aborted(
                "a client is writing there: stop it, or give another --dest-prefix",
            ));
        }
        self.checked = revision(&response);
        Ok(())
    }

    /// Writes single keys in one transaction, unless a client has written one of them.
    pub async fn commit(&mut self, copy: &Copier, writes: Vec<RequestOp>) -> Result<(), Status> {
        if self.runs.len() >= RUNS_MAX {
            if let Some(kv) = self.foreign_key(copy).await? {
                return Err(written_by_client(&kv));
            }
            self.checked = self.last();
            self.runs.clear();
        }
        let marker = marker_key(&copy.new_prefix);
        let value = self.encode()?;
        let mut checked = self.checked;
        loop {
            let response = copy
                .send_with_retries(self.guarded(&writes, &marker, &value, checked))
                .await?;
            checked = revision(&response);
            if response.succeeded {
                self.add(checked);
                return Ok(());
            }
            let mut found = pairs(response);
            match found.pop_if(|kv| kv.key == marker) {
                Some(kv) if kv.mod_revision == self.last() => {}
                // An earlier attempt succeeded, and its response was lost.
                Some(kv) if kv.value == value => {
                    self.add(kv.mod_revision);
                    return Ok(());
                }
                _ => {
                    let name = marker.escape_ascii();
                    return Err(Status::aborted(format!(
                        "another import or a client has changed {name} in the new cluster"
                    )));
                }
            }
            if let Some(kv) = found.iter().find(|kv| !self.owns(kv)) {
                return Err(written_by_client(kv));
            }
        }
    }

    /// A transaction that writes if none of the keys was modified after `checked`. Otherwise it reads them and the
    /// marker.
    fn guarded(&self, writes: &[RequestOp], marker: &Bytes, value: &Bytes, checked: i64) -> TxnRequest {
        let mut txn = TxnRequest {
            success: writes.to_vec(),
            ..TxnRequest::default()
        };
        for key in writes.iter().filter_map(|op| op.request.as_ref().and_then(key_of)) {
            txn.compare
                .push(Compare::modified(key.clone(), CompareResult::Less, checked + 1));
            txn.failure.push(get(key.clone(), true));
        }
        txn.compare
            .push(Compare::modified(marker.clone(), CompareResult::Equal, self.last()));
        txn.success
            .push(PutRequest::new(marker.clone(), value.clone(), 0).into());
        txn.failure.push(get(marker.clone(), false));
        txn
    }

    /// Fails if the destination would refuse this put, for its size, a permission or an alarm. It writes nothing.
    pub async fn validate(&self, copy: &Copier, kv: KeyValue) -> Result<(), Status> {
        let marker = marker_key(&copy.new_prefix);
        let request = Some(copy.put(kv));
        let txn = self.guarded(&[RequestOp { request }], &marker, &self.encode()?, self.checked);
        validate(&copy.to, txn).await
    }

    fn encode(&self) -> Result<Bytes, Status> {
        let json = serde_json::to_vec(self).map_err(|error| Status::internal(error.to_string()))?;
        Ok(json.into())
    }
}

/// Sends a transaction with its writes in the branch that does not run. Servers check both branches.
pub async fn validate(client: &Client, txn: TxnRequest) -> Result<(), Status> {
    let never = |compare: Compare| Compare::modified(compare.key, CompareResult::Less, 0);
    let compare: Vec<_> = txn.compare.into_iter().map(never).collect();
    assert!(!compare.is_empty(), "without a condition the writes would run");
    client.send(TxnRequest { compare, ..txn }).await.map(drop)
}

pub fn is_marker(key: &[u8]) -> bool {
    key.starts_with(MARKERS)
}

/// Each prefix has its own marker, so that imports to different prefixes can run at the same time.
pub fn marker_key(prefix: &[u8]) -> Bytes {
    match prefix {
        b"" => MARKERS.into(),
        prefix => [MARKERS, b":", prefix].concat().into(),
    }
}

/// The keys with this prefix, as starts and ends of ranges.
pub fn ranges_without_markers(prefix: &[u8]) -> Vec<(Vec<u8>, Vec<u8>)> {
    let (start, end) = range_of(prefix);
    let (before, after) = range_of(MARKERS);
    if MARKERS.starts_with(prefix) {
        vec![(start, before), (after, end)]
    } else {
        vec![(start, end)]
    }
}

pub fn key_of(request: &Request) -> Option<&Bytes> {
    match request {
        Request::RequestPut(put) => Some(&put.key),
        Request::RequestDeleteRange(delete) => Some(&delete.key),
        Request::RequestRange(_) | Request::RequestTxn(_) => None,
    }
}

fn written_by_client(kv: &KeyValue) -> Status {
    Status::aborted(conflict(kv.key.escape_ascii()))
}

pub fn conflict(key: impl std::fmt::Display) -> String {
    format!(
        "a client has written {key} in the new cluster, and the import leaves it as it is. Keep clients away from the \
         new cluster until an import has ended; --replace starts again and deletes their keys"
    )
}

fn get(key: Bytes, keys_only: bool) -> RequestOp {
    let mut request = RangeRequest::single(key);
    request.keys_only = keys_only;
    request.into()
}

pub fn revision(response: &TxnResponse) -> i64 {
    response.header.unwrap_or_default().revision
}

fn pairs(response: TxnResponse) -> Vec<KeyValue> {
    let ranges = response.responses.into_iter().filter_map(|op| match op.response {
        Some(Response::ResponseRange(range)) => Some(range.kvs),
        _ => None,
    });
    ranges.flatten().collect()
}
