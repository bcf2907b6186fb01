//! Compacts as kube-apiserver does: a transaction on the version of one key elects the server that compacts, up to the
//! revision of the round before.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use quorate_types::proto::etcdserverpb::{
    CompactionRequest, CompactionResponse, Compare, RangeRequest, RequestOp, TxnRequest, compare, request_op,
    response_op,
};
use tonic::Status;

use super::{is_compacted, is_future};
use crate::client::{COMPACT, Client, Retry};
use crate::load::watching::Progress;
use crate::load::{Shared, lock, requests};

const KEY: Bytes = Bytes::from_static(b"compact_rev_key");
const INTERVAL: Duration = Duration::from_millis(200);

pub(super) struct Compactor {
    client: Client,
    shared: Arc<Shared>,
    watchers: Vec<Progress>,
    /// The highest revision whose compaction was acknowledged.
    compacted: i64,
    /// The version of [`KEY`] and the store's revision, as of the last response.
    version: i64,
    revision: i64,
}

impl Compactor {
    pub(super) fn new(client: Client, shared: Arc<Shared>, watchers: Vec<Progress>) -> Self {
        Self {
            client,
            shared,
            watchers,
            compacted: 0,
            version: 0,
            revision: 0,
        }
    }

    pub(super) async fn run(mut self) {
        loop {
            // Other errors are the effect of the test's faults, and the next round starts over.
            if let Err(status) = self.round().await
                && is_future(&status)
            {
                self.shared
                    .violated(format!("the store has lost revision {}", self.revision));
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }

    async fn round(&mut self) -> Result<(), Status> {
        self.check_compacted().await?;
        // The check needs every event, so the load's own watchers must not be overtaken. Informers may be.
        let watched = self.watchers.iter().map(Progress::complete_until);
        let revision = watched.fold(self.revision, i64::min);
        if !self.elect(revision).await? || revision <= self.compacted {
            return Ok(());
        }
        self.shared.compacting.fetch_max(revision, Ordering::SeqCst);
        let request = CompactionRequest {
            revision,
            physical: false,
        };
        let _: CompactionResponse = self.client.call(COMPACT, &request, Retry::IfNotProcessed).await?;
        self.compacted = revision;
        lock(&self.shared.recorded).traffic.compactions += 1;
        Ok(())
    }

    async fn check_compacted(&self) -> Result<(), Status> {
        if self.compacted <= 1 {
            return Ok(());
        }
        let past = RangeRequest {
            revision: self.compacted - 1,
            ..requests::get(&KEY)
        };
        match self.client.range(&past).await {
            Ok(_) => self
                .shared
                .violated(format!("the acknowledged compaction at {} was lost", self.compacted)),
            Err(status) if is_compacted(&status) => {}
            Err(status) => return Err(status),
        }
        Ok(())
    }

    /// Returns whether [`KEY`] still had the known version.
    async fn elect(&mut self, revision: i64) -> Result<bool, Status> {
        let operation = |request| RequestOp { request: Some(request) };
        let put = requests::put(&KEY, &revision.to_string().into());
        let request = TxnRequest {
            compare: vec![Compare {
                result: compare::CompareResult::Equal.into(),
                target: compare::CompareTarget::Version.into(),
                key: KEY,
                target_union: Some(compare::TargetUnion::Version(self.version)),
                ..Compare::default()
            }],
            success: vec![operation(request_op::Request::RequestPut(put))],
            failure: vec![operation(request_op::Request::RequestRange(requests::get(&KEY)))],
        };
        let response = self.client.txn(&request).await?;
        self.revision = requests::revision(response.header)?;
        let version = match response.responses.into_iter().next().and_then(|done| done.response) {
            Some(response_op::Response::ResponseRange(range)) => range.kvs.first().map_or(0, |kv| kv.version),
            _ => self.version + 1,
        };
        if version <= self.version {
            let known = self.version;
            self.shared.violated(format!(
                "the compactor's key has version {version}, and failed a guard on {known}"
            ));
        }
        self.version = version;
        Ok(response.succeeded)
    }
}
