//! KV reads: Range, RangeStream, and transactions that only read.

use super::chunked_response::{ChunkedResponse, WHOLE_BYTES};
use super::decode_command;
use super::range_pieces::{PieceSize, RangePieces};
use crate::member::Member;
use crate::{access, fence};
use bytes::{Bytes, BytesMut};
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint, key_len};
use quorate_edge::rpc::{Caller, Method, Outgoing, Reply};
use quorate_room::Charge;
use quorate_store::command::Principal;
use quorate_store::{RangeResult, ReadPace, Selection, validate};
use quorate_telemetry::activity::scope;
use quorate_telemetry::latency::record;
use quorate_types::error::transport;
use quorate_types::proto::etcdserverpb::compare::CompareTarget;
use quorate_types::proto::etcdserverpb::request_op::Request;
use quorate_types::proto::etcdserverpb::{self as pb, range_request::SortOrder, range_request::SortTarget};
use quorate_types::proto::mvccpb::KeyValue;
use quorate_types::{Error, Status};
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::OwnedSemaphorePermit;

/// Keys in the first piece of a RangeStream. As in etcd, the number then adapts to the size of the pieces.
const STREAM_KEYS_FIRST: usize = 10;
/// Largest piece of a RangeStream, unless a single pair is larger.
const STREAM_BYTES_MAX: usize = 1 << 20;

pub async fn range(member: &Arc<Member>, caller: Caller<'_>, message: Bytes) -> Result<Reply, Status> {
    let (request, principal): (pb::RangeRequest, _) = decode_command(member, caller, Method::KvRange, message)?;
    validate::range(&request)?;
    let reading = member.counts.requests.range();
    let selected = linearized(member, caller, request.clone(), ReadPace::Immediate).await;
    reading.done(selected.is_ok());
    access::recheck(member, caller, Method::KvRange, &request, &principal)?;
    let (result, held) = selected?;
    let mut parts = ChunkedResponse::new(member, held);
    push_range(&mut parts, result, |result| member.header(result.revision));
    parts.reply(member).await
}

/// Runs a range read, behind a read barrier unless it is serializable.
async fn linearized(
    member: &Arc<Member>,
    caller: Caller<'_>,
    request: pb::RangeRequest,
    taken: ReadPace,
) -> Result<(RangeResult, Option<Charge>), Status> {
    if !request.serializable {
        fence::linearize(member, caller.metadata()).await?;
    }
    let begun = Instant::now();
    let selected = select(member, request, taken).await;
    member.counts.selected(selected.is_ok(), begun.elapsed());
    selected
}

/// Appends a RangeResponse: header, pairs, `more` and `count`.
fn push_range(
    parts: &mut ChunkedResponse,
    result: RangeResult,
    header: impl FnOnce(&RangeResult) -> pb::ResponseHeader,
) {
    parts.push(encode_header(&header(&result)));
    let tail = encode_tail(&result);
    parts.push_pairs(result);
    parts.push(tail);
}

fn encode_header(header: &pb::ResponseHeader) -> BytesMut {
    let mut out = BytesMut::with_capacity(64);
    encode_field(1, header.encoded_len(), &mut out);
    header.encode_raw(&mut out);
    out
}

/// The fields after the pairs.
pub fn encode_tail(result: &RangeResult) -> BytesMut {
    let mut tail = BytesMut::with_capacity(16);
    if result.more {
        prost::encoding::bool::encode(3, &result.more, &mut tail);
    }
    if result.count != 0 {
        prost::encoding::int64::encode(4, &result.count, &mut tail);
    }
    tail
}

pub fn encode_field(number: u32, len: usize, out: &mut BytesMut) {
    encode_key(number, WireType::LengthDelimited, out);
    encode_varint(len as u64, out);
}

/// Runs a range read. Its first slice of keys is read at once. The rest runs on the blocking pool, a few reads at a
/// time.
async fn select(
    member: &Arc<Member>,
    request: pb::RangeRequest,
    taken: ReadPace,
) -> Result<(RangeResult, Option<Charge>), Status> {
    match member.store.select(&request, taken)? {
        Selection::Done(result) => {
            let held = reserve(member, result.memory()).await?;
            Ok((result, held))
        }
        Selection::Rest(rest) => {
            let (result, _slot) = match member.large_reads.clone().try_acquire_owned() {
                Ok(slot) => in_slot(member, slot, move |_| rest.finish()).await?,
                Err(_) => {
                    // Drop what was read so far, so that a read holds no memory while it waits for a permit. It
                    // restarts afterwards.
                    drop(rest);
                    run_blocking(member, move |store| store.select(&request, taken)?.finish()).await?
                }
            };
            let held = reserve(member, result.memory()).await?;
            Ok((result, held))
        }
    }
}

/// Runs a long read on the blocking pool, a few at a time, and returns the result with its permit. Reserve memory for
/// what you keep before you drop the permit.
pub async fn run_blocking<T: Send + 'static>(
    member: &Arc<Member>,
    read: impl FnOnce(&quorate_store::Store) -> Result<T, quorate_store::Error> + Send + 'static,
) -> Result<(T, OwnedSemaphorePermit), Status> {
    let slot = member.large_reads.clone().acquire_owned().await;
    let slot = slot.map_err(|_| Status::from(Error::Stopped))?;
    in_slot(member, slot, read).await
}

/// Like [`run_blocking`], for a read of what a write has changed. It waits for no other kind of read.
pub async fn run_after_write<T: Send + 'static>(
    member: &Arc<Member>,
    read: impl FnOnce(&quorate_store::Store) -> Result<T, quorate_store::Error> + Send + 'static,
) -> Result<T, Status> {
    let slot = member.large_replies.clone().acquire_owned().await;
    let slot = slot.map_err(|_| Status::from(Error::Stopped))?;
    Ok(in_slot(member, slot, read).await?.0)
}

async fn in_slot<T: Send + 'static>(
    member: &Arc<Member>,
    slot: OwnedSemaphorePermit,
    read: impl FnOnce(&quorate_store::Store) -> Result<T, quorate_store::Error> + Send + 'static,
) -> Result<(T, OwnedSemaphorePermit), Status> {
    let store = member.store.clone();
    // The permit moves into the task, because the read continues even if the caller disconnects.
    let done = tokio::task::spawn_blocking(move || read(&store).map(|result| (result, slot)));
    Ok(done.await.map_err(|_| Status::from(Error::Stopped))??)
}

/// Reserves memory for a response that is held until the client has read it.
pub async fn reserve(member: &Arc<Member>, bytes: usize) -> Result<Option<Charge>, Status> {
    match bytes {
        small if small <= WHOLE_BYTES => Ok(None),
        // Boxed, because the future of each call would have room for it.
        large => Box::pin(member.reserve_response(large)).await.map(Some),
    }
}

/// Responds to a transaction that only reads. It is not replicated: it reads this member's state, behind a read barrier
/// unless all its ranges are serializable.
pub async fn read_only_txn(
    member: &Arc<Member>,
    caller: Caller<'_>,
    principal: &Principal,
    request: pb::TxnRequest,
) -> Result<Reply, Status> {
    if !validate::is_serializable(&request) {
        fence::linearize(member, caller.metadata()).await?;
    }
    let reading = member.counts.requests.read_only_txn();
    let (result, slot) = if !is_short_txn(&request) {
        let (result, slot) = run_blocking(member, move |store| store.read_txn(&request)).await?;
        (result, Some(slot))
    } else if decides_by_values(&request) {
        let store = member.store.clone();
        (member.readers.start(move || store.read_txn(&request)).await?, None)
    } else {
        (member.store.read_txn(&request)?, None)
    };
    access::confirm(member, principal)?;
    reading.done(true);
    member.counts.selected_in_txn(result.compared + result.ranges.len());
    // Reserve the memory of all ranges at once. Otherwise two transactions could each hold a part and wait for the
    // other's.
    let held = reserve(member, result.ranges.iter().map(RangeResult::memory).sum()).await?;
    drop(slot);
    let mut parts = ChunkedResponse::new(member, held);
    // In one part, because the audit log reads the branch from the first part.
    let mut head = encode_header(&member.header(result.revision));
    if result.succeeded {
        prost::encoding::bool::encode(2, &true, &mut head);
    }
    parts.push(head);
    for range in result.ranges {
        push_response_op(&mut parts, range);
    }
    parts.reply(member).await
}

/// Reads a few pairs of each range, all at one revision.
pub async fn pairs(
    member: &Arc<Member>,
    caller: Caller<'_>,
    ranges: Vec<pb::RangeRequest>,
) -> Result<(pb::ResponseHeader, Vec<Vec<KeyValue>>), Status> {
    let op = |range| pb::RequestOp {
        request: Some(Request::RequestRange(range)),
    };
    let request = pb::TxnRequest {
        success: ranges.into_iter().map(op).collect(),
        ..Default::default()
    };
    loop {
        let principal = access::admit(member, caller, Method::KvTxn, &request).await?;
        fence::linearize(member, caller.metadata()).await?;
        let request = request.clone();
        let read = move |store: &quorate_store::Store| {
            let result = store.read_txn(&request)?;
            let pairs = result.ranges.into_iter().map(RangeResult::into_kvs);
            Ok((result.revision, pairs.collect::<Result<_, _>>()?))
        };
        let ((revision, pairs), _slot) = run_blocking(member, read).await?;
        if access::confirm(member, &principal).is_ok() {
            return Ok((member.header(revision), pairs));
        }
    }
}

fn is_short_txn(request: &pb::TxnRequest) -> bool {
    let short = |op: &pb::RequestOp| match &op.request {
        Some(Request::RequestRange(range)) => range.range_end.is_empty(),
        _ => true,
    };
    request.compare.iter().all(|compare| compare.range_end.is_empty())
        && request.success.iter().chain(&request.failure).all(short)
}

/// Whether the transaction compares values or sorts by them, for which it may have to read the file.
fn decides_by_values(request: &pb::TxnRequest) -> bool {
    let compares = |compare: &pb::Compare| compare.target == CompareTarget::Value as i32;
    let sorts = |op: &pb::RequestOp| match &op.request {
        Some(Request::RequestRange(range)) => range.sort_target == SortTarget::Value as i32,
        _ => false,
    };
    request.compare.iter().any(compares) || request.success.iter().chain(&request.failure).any(sorts)
}

/// Appends an element of a TxnResponse's `responses`: a ResponseOp with a RangeResponse, whose header has only the
/// revision.
fn push_response_op(parts: &mut ChunkedResponse, range: RangeResult) {
    let header = encode_header(&pb::ResponseHeader {
        revision: range.revision.0,
        ..Default::default()
    });
    let tail = encode_tail(&range);
    let response = header.len() + range.encoded_len() + tail.len();
    let op = key_len(1) + encoded_len_varint(response as u64) + response;
    let mut head = BytesMut::with_capacity(16 + header.len());
    encode_field(3, op, &mut head);
    encode_field(1, response, &mut head);
    head.extend_from_slice(&header);
    parts.push(head);
    parts.push_pairs(range);
    parts.push(tail);
}

/// Responds to a range read with a sequence of messages at one revision. Header, `more` and `count` come with the last
/// message.
pub async fn stream(
    member: &Arc<Member>,
    caller: Caller<'_>,
    message: Bytes,
    mut outgoing: Outgoing,
) -> Result<(), Status> {
    let request = pb::RangeRequest::decode(message).map_err(transport::bad_stream_message)?;
    let mut principal = access::admit(member, caller, Method::KvRangeStream, &request).await?;
    validate::range(&request)?;
    let by_key = request.sort_order == SortOrder::Ascend as i32 && request.sort_target == SortTarget::Key as i32;
    if request.sort_order != SortOrder::None as i32 && !by_key {
        return Err(Error::RangeStreamSort.into());
    }
    if validate::is_filtered(&request) {
        return Err(Error::RangeStreamFilter.into());
    }
    let (result, _held) = loop {
        let selected = linearized(member, caller, request.clone(), ReadPace::Streamed).await?;
        if access::confirm(member, &principal).is_ok() {
            break selected;
        }
        principal = access::admit(member, caller, Method::KvRangeStream, &request).await?;
    };
    if let Some(tenant) = member.tenant(caller.name(), caller.address()) {
        tenant.charge_response(member, result.encoded_len());
    }
    let header = member.header(result.revision);
    let request_bytes = member.limits.request_bytes;
    let bytes_max = STREAM_BYTES_MAX.min(request_bytes.saturating_mul(2));
    let mut size = PieceSize {
        pairs_max: STREAM_KEYS_FIRST,
        bytes_max,
        ahead_bytes_max: bytes_max,
    };
    let read = member.reclaimer.reads.begin(result.pinned_revision(), None);
    let mut pieces = RangePieces::new(result);
    let mut pace = outgoing.pace().revocable(read.revocation());
    loop {
        // Read a piece only when the client has room for some of it.
        let sending = record::sending(0);
        pace.keep(outgoing.ready()).await??;
        drop(sending);
        let held = reserve(member, pieces.next_len(size)).await?;
        let pairs = pieces.next(&member.readers, size).await?.unwrap_or_default();
        let last = pieces.is_finished();
        let (head, tail) = if last {
            (encode_header(&header), encode_tail(&pieces.result))
        } else {
            (BytesMut::new(), BytesMut::new())
        };
        let response = head.len() + pairs.len() + tail.len();
        let mut start = BytesMut::with_capacity(16 + head.len());
        encode_field(1, response, &mut start);
        start.extend_from_slice(&head);
        let message = vec![start.freeze(), pairs, tail.freeze()];
        let len: usize = message.iter().map(Bytes::len).sum();
        let sending = record::sending(len);
        pace.keep(outgoing.send(message)).await??;
        drop(sending);
        pace.sent(len);
        let scope = scope::of_range(&request.key, &request.range_end);
        member.activity.sent(caller, Some(scope), len);
        drop(held);
        if last {
            return Ok(());
        }
        if len < request_bytes / 2 {
            size.pairs_max = size.pairs_max.saturating_mul(2);
        } else if len > request_bytes.saturating_mul(2) {
            size.pairs_max = (size.pairs_max / 2).max(1);
        }
    }
}
