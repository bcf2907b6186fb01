//! One of the two servers, with the watch streams that a sequence has open on it.

mod streams;

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_kit::rpc::Bidi;
use quorate_kit::{Binary, Config, Node, Rpc};
use quorate_types::proto::etcdserverpb::watch_request::RequestUnion;
use quorate_types::proto::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, LeaseKeepAliveRequest,
    LeaseKeepAliveResponse, LeaseLeasesRequest, LeaseLeasesResponse, LeaseRevokeRequest, LeaseRevokeResponse,
    PutRequest, PutResponse, RangeRequest, RangeResponse, RangeStreamResponse, ResponseHeader, StatusRequest,
    StatusResponse, TxnResponse, WatchCancelRequest, WatchCreateRequest, WatchRequest, WatchResponse,
};
use quorate_types::proto::mvccpb::Event;
use tonic::Status;

use crate::op::Op;
use crate::reply::{Normal, Reply, Seen, Step};
use crate::watchers::Watchers;

/// How long to wait for a response or event that must come.
const LIMIT: Duration = Duration::from_secs(10);
/// The key for the writes of the test itself. No sequence uses it.
const FENCE: &[u8] = b"~fence";
/// The watch ids of the test itself are above this one, and those of a sequence below.
const FENCE_ID: i64 = 1_000_000;
const WATCH: &str = "/etcdserverpb.Watch/Watch";

/// The free space that all pairs together may need in `/dev/shm`. Containers often have only 64 MiB there.
const MEMORY_MIN: u64 = 2 << 30;

fn free_bytes(path: &std::path::Path) -> Option<u64> {
    let stat = rustix::fs::statvfs(path).ok()?;
    Some(stat.f_bavail.saturating_mul(stat.f_frsize))
}

#[derive(Debug)]
pub struct Side {
    pub node: Node,
    rpc: Rpc,
    normal: Normal,
    /// The store's revision and the compacted one, according to this server's responses.
    revision: i64,
    compacted: i64,
    recorder: Option<Bidi>,
    recorded: Vec<Event>,
    streams: [Stream; 2],
    fences: i64,
    /// A watcher with a start revision was created since the last fence. It may still be catching up, even if it has
    /// got all its events.
    unsettled: bool,
    _dir: tempfile::TempDir,
}

#[derive(Debug, Default)]
struct Stream {
    call: Option<Bidi>,
    watchers: Watchers,
}

/// The responses on the watch streams during one operation.
#[derive(Default)]
struct WatchResponses {
    control: Vec<WatchResponse>,
    seen: BTreeMap<(usize, i64), Vec<Seen>>,
    broken: Vec<String>,
}

impl Side {
    /// Starts a new server. Its files are in memory if there is enough, because this suite does not test disks.
    pub fn start(binary: &Binary) -> Self {
        let memory = std::path::Path::new("/dev/shm");
        let dir = match free_bytes(memory) {
            Some(free) if free >= MEMORY_MIN => tempfile::tempdir_in(memory),
            _ => tempfile::tempdir(),
        }
        .expect("a temporary directory");
        let node = Node::start(Config::new(binary.clone(), dir.path()));
        Self {
            rpc: node.rpc(),
            node,
            normal: Normal::default(),
            revision: 0,
            compacted: -1,
            recorder: None,
            recorded: Vec::new(),
            streams: Default::default(),
            fences: 0,
            unsettled: false,
            _dir: dir,
        }
    }

    /// Prepares an empty store for the next sequence: compacts it at its current revision, removes all watchers, and
    /// starts the recorder. With `fresh`, the server is new and stays uncompacted.
    pub async fn begin(&mut self, fresh: bool) -> Result<(), Status> {
        let status: StatusResponse = self
            .rpc
            .unary("/etcdserverpb.Maintenance/Status", &StatusRequest::default())
            .await?;
        let header = status.header.unwrap_or_default();
        self.recorded.clear();
        self.streams = Default::default();
        self.unsettled = false;
        self.revision = header.revision;
        let everything = WatchCreateRequest {
            key: b"\0".to_vec().into(),
            range_end: b"\0".to_vec().into(),
            prev_kv: true,
            ..WatchCreateRequest::default()
        };
        let mut recorder = self.rpc.bidi(WATCH, &create(everything)).await?;
        match recorder.next::<WatchResponse>(LIMIT).await? {
            Some(WatchResponse {
                created: true,
                canceled: false,
                ..
            }) => {}
            other => return Err(Status::internal(format!("the recorder was not created: {other:?}"))),
        }
        self.recorder = Some(recorder);
        if fresh {
            self.compacted = -1;
        } else {
            let put: PutResponse = self.rpc.unary("/etcdserverpb.KV/Put", &fence_put()).await?;
            self.advance(put.header.as_ref()).await?;
            let delete = DeleteRangeRequest {
                key: FENCE.into(),
                ..DeleteRangeRequest::default()
            };
            let gone: DeleteRangeResponse = self.rpc.unary("/etcdserverpb.KV/DeleteRange", &delete).await?;
            self.advance(gone.header.as_ref()).await?;
            let compact = CompactionRequest {
                revision: self.revision,
                physical: true,
            };
            let _: CompactionResponse = self.rpc.unary("/etcdserverpb.KV/Compact", &compact).await?;
            self.compacted = self.revision;
        }
        self.normal = Normal {
            cluster_id: header.cluster_id,
            member_id: header.member_id,
            raft_term: header.raft_term,
            base: self.revision,
        };
        Ok(())
    }

    /// Deletes the keys and leases that the sequence left, so that the next one begins with an empty store.
    pub async fn end(&mut self) -> Result<(), Status> {
        self.streams = Default::default();
        self.recorder = None;
        let all = DeleteRangeRequest {
            key: b"\0".to_vec().into(),
            range_end: b"\0".to_vec().into(),
            prev_kv: false,
        };
        let _: DeleteRangeResponse = self.rpc.unary("/etcdserverpb.KV/DeleteRange", &all).await?;
        let leases: LeaseLeasesResponse = self
            .rpc
            .unary("/etcdserverpb.Lease/LeaseLeases", &LeaseLeasesRequest {})
            .await?;
        for lease in leases.leases {
            let revoke = LeaseRevokeRequest { id: lease.id };
            let _: LeaseRevokeResponse = self.rpc.unary("/etcdserverpb.Lease/LeaseRevoke", &revoke).await?;
        }
        Ok(())
    }

    /// Runs `op` and waits for all events that watchers must get from it.
    pub async fn step(&mut self, op: &Op) -> Step {
        let op = op.resolve(self.normal.base);
        let before = self.recorded.len();
        let mut collected = WatchResponses::default();
        let mut reply = match self.run(&op, &mut collected).await {
            Ok(reply) => reply,
            Err(status) if quorate_kit::rpc::is_timeout(&status) => {
                collected
                    .broken
                    .push(format!("{}, after {:?}", status.message(), collected.control));
                Reply::Nothing
            }
            Err(status) => {
                if std::error::Error::source(&status).is_some() || status.message().contains("transport error") {
                    collected.broken.push(self.connection_lost(&status).await);
                }
                Reply::from_status(&status)
            }
        };
        if let Reply::Watch(_) = &reply {
            reply = Reply::Watch(std::mem::take(&mut collected.control));
        } else if !collected.control.is_empty() {
            collected
                .broken
                .push(format!("unexpected watch responses: {:?}", collected.control));
        }
        if collected.broken.is_empty() {
            self.settle(&mut collected).await;
        }
        self.normal.reply(&op, &mut reply);
        let mut recorded = self.recorded[before..].to_vec();
        recorded.iter_mut().for_each(|event| self.normal.event(event));
        let mut seen: Vec<Seen> = collected.seen.into_values().flatten().collect();
        seen.iter_mut().for_each(|seen| self.normal.seen(seen));
        Step {
            reply,
            seen,
            recorded,
            broken: collected.broken,
        }
    }

    /// Finds out whether a lost connection means that the process has exited, which may take it a moment.
    async fn connection_lost(&mut self, status: &Status) -> String {
        for _ in 0..100 {
            if !self.node.is_running() {
                return format!("the process has ended: {status}");
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        format!("the connection was lost, but the process still runs: {status}")
    }

    async fn run(&mut self, op: &Op, collected: &mut WatchResponses) -> Result<Reply, Status> {
        let rpc = self.rpc.clone();
        Ok(match op {
            Op::Range(request) => Reply::Range(rpc.unary("/etcdserverpb.KV/Range", request).await?),
            Op::RangeStream(request) => Reply::Range(range_stream(&rpc, request).await?),
            Op::Put(request) => {
                let response: PutResponse = rpc.unary("/etcdserverpb.KV/Put", request).await?;
                self.advance(response.header.as_ref()).await?;
                Reply::Put(response)
            }
            Op::Delete(request) => {
                let response: DeleteRangeResponse = rpc.unary("/etcdserverpb.KV/DeleteRange", request).await?;
                self.advance(response.header.as_ref()).await?;
                Reply::Delete(response)
            }
            Op::Txn(request) => {
                let response: TxnResponse = rpc.unary("/etcdserverpb.KV/Txn", request).await?;
                self.advance(response.header.as_ref()).await?;
                Reply::Txn(response)
            }
            Op::Compact(request) => self.compact(request, collected).await?,
            Op::Grant(request) => Reply::Grant(rpc.unary("/etcdserverpb.Lease/LeaseGrant", request).await?),
            Op::GrantAndRevoke(request) => {
                let granted: quorate_types::proto::etcdserverpb::LeaseGrantResponse =
                    rpc.unary("/etcdserverpb.Lease/LeaseGrant", request).await?;
                let revoke = LeaseRevokeRequest { id: granted.id };
                let revoked = match rpc.unary("/etcdserverpb.Lease/LeaseRevoke", &revoke).await {
                    Ok(response) => Reply::Revoke(response),
                    Err(status) => Reply::from_status(&status),
                };
                Reply::GrantAndRevoke(granted, Box::new(revoked))
            }
            Op::Revoke(request) => {
                let response: LeaseRevokeResponse = rpc.unary("/etcdserverpb.Lease/LeaseRevoke", request).await?;
                self.advance(response.header.as_ref()).await?;
                Reply::Revoke(response)
            }
            Op::TimeToLive(request) => {
                Reply::TimeToLive(rpc.unary("/etcdserverpb.Lease/LeaseTimeToLive", request).await?)
            }
            Op::Leases(request) => Reply::Leases(rpc.unary("/etcdserverpb.Lease/LeaseLeases", request).await?),
            Op::KeepAlive(ids) => keep_alive(&rpc, ids).await?,
            Op::Watch(stream, request) => self.watch(*stream, request, collected).await?,
            Op::Cancel(stream, request) => self.cancel(*stream, *request, collected).await?,
            Op::Progress(stream) => self.progress(*stream, collected).await?,
        })
    }

    /// Stores the revision of `header`, and waits until the recorder has all events up to there.
    async fn advance(&mut self, header: Option<&ResponseHeader>) -> Result<(), Status> {
        let revision = header.map_or(0, |header| header.revision);
        if revision <= self.revision {
            return Ok(());
        }
        self.revision = revision;
        let Some(recorder) = &mut self.recorder else {
            return Ok(());
        };
        let reached = |recorded: &[Event]| {
            recorded
                .last()
                .and_then(|event| event.kv.as_ref())
                .is_some_and(|kv| kv.mod_revision >= revision)
        };
        while !reached(&self.recorded) {
            match recorder.next::<WatchResponse>(LIMIT).await? {
                Some(response) => self.recorded.extend(response.events),
                None => return Err(Status::internal("the recorder's stream ended")),
            }
        }
        Ok(())
    }

    /// Compacts, and waits until the compacted rows are removed, so that later reads do not depend on how long that
    /// takes. A second, physical compaction at the same revision is refused, but only after the first one has finished.
    async fn compact(&mut self, request: &CompactionRequest, collected: &mut WatchResponses) -> Result<Reply, Status> {
        if self.unsettled {
            self.settle(collected).await;
            self.fence(0, true, collected).await?;
            self.unsettled = false;
        }
        let response: CompactionResponse = self.rpc.unary("/etcdserverpb.KV/Compact", request).await?;
        self.compacted = self.compacted.max(request.revision);
        let again = CompactionRequest {
            physical: true,
            ..*request
        };
        let again = match self.rpc.unary("/etcdserverpb.KV/Compact", &again).await {
            Ok(response) => Reply::Compact(response, Box::new(Reply::Nothing)),
            Err(status) => Reply::from_status(&status),
        };
        Ok(Reply::Compact(response, Box::new(again)))
    }
}

/// Joins the parts of a RangeStream. Only the last part may have a header, `more` and `count`.
async fn range_stream(rpc: &Rpc, request: &RangeRequest) -> Result<RangeResponse, Status> {
    let pieces: Vec<RangeStreamResponse> = rpc.collect("/etcdserverpb.KV/RangeStream", request).await?;
    let count = pieces.len();
    let mut whole = RangeResponse::default();
    for (index, piece) in pieces.into_iter().enumerate() {
        let Some(part) = piece.range_response else {
            return Err(Status::internal("a part of the RangeStream has no range"));
        };
        if index + 1 < count && (part.header.is_some() || part.more || part.count != 0) {
            return Err(Status::internal(format!(
                "a part before the last has a header, `more` or `count`: {part:?}"
            )));
        }
        whole.kvs.extend(part.kvs);
        whole.header = part.header;
        whole.more = part.more;
        whole.count = part.count;
    }
    Ok(whole)
}

async fn keep_alive(rpc: &Rpc, ids: &[i64]) -> Result<Reply, Status> {
    let Some((first, rest)) = ids.split_first() else {
        return Ok(Reply::Nothing);
    };
    let mut call = rpc
        .bidi(
            "/etcdserverpb.Lease/LeaseKeepAlive",
            &LeaseKeepAliveRequest { id: *first },
        )
        .await?;
    for id in rest {
        call.send(&LeaseKeepAliveRequest { id: *id }).await;
    }
    call.finish();
    let mut responses = Vec::new();
    loop {
        match call.next::<LeaseKeepAliveResponse>(LIMIT).await {
            Ok(Some(response)) => responses.push(response),
            Ok(None) => return Ok(Reply::KeepAlive(responses, Box::new(Reply::End))),
            Err(status) if quorate_kit::rpc::is_timeout(&status) => return Err(status),
            Err(status) => return Ok(Reply::KeepAlive(responses, Box::new(Reply::from_status(&status)))),
        }
    }
}

fn create(request: WatchCreateRequest) -> WatchRequest {
    WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(request)),
    }
}

fn cancel(watch_id: i64) -> WatchRequest {
    WatchRequest {
        request_union: Some(RequestUnion::CancelRequest(WatchCancelRequest { watch_id })),
    }
}

fn fence_put() -> PutRequest {
    PutRequest {
        key: FENCE.into(),
        ..PutRequest::default()
    }
}
