//! The response to a write whose pairs are [large](LargeReply). It is sent like that of a range, piece by piece.

use super::chunked_response::{ChunkedResponse, WHOLE_BYTES};
use super::mismatched;
use super::range::{self, encode_field, encode_tail, run_after_write, run_blocking};
use crate::member::Member;
use bytes::BytesMut;
use prost::Message;
use quorate_edge::rpc::Reply as RpcReply;
use quorate_room::Charge;
use quorate_store::command::{LargeReply, Reply};
use quorate_store::{RangeResult, Store};
use quorate_types::proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use quorate_types::proto::etcdserverpb::request_op::Request;
use quorate_types::proto::etcdserverpb::response_op::Response;
use quorate_types::proto::etcdserverpb::{self as pb};
use quorate_types::{Code, Error, Revision, Status};
use std::sync::Arc;

/// Estimated memory of a sorted pair, without its value.
const SORTED_PAIR_BYTES: usize = 256;

/// Whether the sorted ranges of a transaction may need so much memory that [`reserve_for_sorts`] must be called.
pub fn has_large_sorts(txn: &pb::TxnRequest) -> bool {
    let mut pairs = 0usize;
    for ops in [&txn.success, &txn.failure] {
        each_sort(ops, &mut |range| {
            let is_bounded = range.limit > 0 && range.sort_target != SortTarget::Value as i32;
            let limit = usize::try_from(range.limit).ok().filter(|_| is_bounded);
            pairs = pairs.saturating_add(limit.unwrap_or(usize::MAX));
        });
    }
    pairs > WHOLE_BYTES / SORTED_PAIR_BYTES
}

/// Sorted ranges are the only part of a large response that stays in memory. After the write it is too late to refuse
/// them. So this measures them before, and reserves what the larger branch needs.
pub async fn reserve_for_sorts(member: &Arc<Member>, txn: &pb::TxnRequest) -> Result<Option<Charge>, Status> {
    let branches = [&txn.success, &txn.failure].map(|ops| {
        let mut sorts = Vec::new();
        each_sort(ops, &mut |range| sorts.push(range.clone()));
        sorts
    });
    let measure = move |store: &Store| {
        let [success, failure] = branches.map(|sorts| store.sort_bytes(&sorts));
        Ok(success?.max(failure?))
    };
    let (bytes, slot) = run_blocking(member, measure).await?;
    drop(slot);
    range::reserve(member, bytes).await
}

fn each_sort(ops: &[pb::RequestOp], each: &mut impl FnMut(&pb::RangeRequest)) {
    for op in ops {
        match &op.request {
            Some(Request::RequestRange(range))
                if !range.range_end.is_empty()
                    && (range.sort_target != SortTarget::Key as i32
                        || range.sort_order == SortOrder::Descend as i32) =>
            {
                each(range);
            }
            Some(Request::RequestTxn(nested)) => {
                each_sort(&nested.success, each);
                each_sort(&nested.failure, each);
            }
            _ => {}
        }
    }
}

/// `held` comes from [`reserve_for_sorts`].
pub async fn reply(
    member: &Arc<Member>,
    revision: Revision,
    large: Arc<LargeReply>,
    held: Option<Charge>,
) -> Result<RpcReply, Status> {
    let mut outline = large.outline.clone();
    let pairs = if large.is_quick() {
        member.store.read_pairs(&large).map_err(Status::from)
    } else {
        run_after_write(member, move |store| store.read_pairs(&large)).await
    };
    let pairs = pairs.map_err(after_effect)?;
    // The estimate has included the candidates of the sorts, which are gone now.
    let kept_bytes = pairs.iter().flatten().map(RangeResult::memory).sum();
    let held = held.map(|_estimate| member.responses.force(kept_bytes));
    let pairs = &mut pairs.into_iter();
    let header = Some(member.header(revision));
    let (message, outline) = match &mut outline {
        Reply::Put(put) => {
            put.header = header;
            (Parts::with_pairs(put, pairs), put.encode_to_vec())
        }
        Reply::DeleteRange(delete) => {
            delete.header = header;
            (Parts::with_pairs(delete, pairs), delete.encode_to_vec())
        }
        Reply::Txn(txn) => {
            txn.header = header;
            (Parts::of_txn(txn, pairs), txn.encode_to_vec())
        }
        _ => return Err(mismatched()),
    };
    let mut response = ChunkedResponse::new(member, held);
    response.outline = Some(outline);
    for (bytes, pairs) in message.done {
        response.push(bytes);
        response.push_pairs(pairs);
    }
    response.push(message.tail);
    response.list_as_long_read(member);
    // Even a short one, because thousands of them may be ready at the same moment. If it fails, the call must not end
    // with `REFUSED_STREAM`: clients would repeat the write.
    Ok(RpcReply::Body(Box::new(response)))
}

/// The reply in memory, for a handler that reads it itself.
pub async fn whole(member: &Arc<Member>, large: Arc<LargeReply>) -> Result<Reply, Status> {
    let store = member.store.clone();
    let read = member.readers.start(move || store.whole_reply(&large));
    read.await.map_err(after_effect)
}

/// The error of a write that has had its effect. It must not look like a refusal.
fn after_effect(status: Status) -> Status {
    match status.code {
        Code::DataLoss | Code::Internal => Error::ResponseUnreadable.into(),
        _ => Error::Timeout.into(),
    }
}

/// See [`Store::read_pairs`].
type Pairs = std::vec::IntoIter<Option<RangeResult>>;

/// An encoded message in which bytes and unread pairs alternate.
#[derive(Default)]
struct Parts {
    done: Vec<(BytesMut, RangeResult)>,
    tail: BytesMut,
}

impl Parts {
    /// The fields of the outline, and then the pairs of its operation.
    fn with_pairs(outline: &impl Message, pairs: &mut Pairs) -> Self {
        let mut parts = Self::default();
        outline.encode_raw(&mut parts.tail);
        if let Some(result) = pairs.next().flatten() {
            parts.push_pairs(result);
        }
        parts
    }

    fn of_txn(txn: &pb::TxnResponse, pairs: &mut Pairs) -> Self {
        let head = pb::TxnResponse {
            header: txn.header,
            succeeded: txn.succeeded,
            responses: Vec::new(),
        };
        let mut parts = Self::default();
        head.encode_raw(&mut parts.tail);
        for op in txn.responses.iter().filter_map(|op| op.response.as_ref()) {
            let (field, response) = match op {
                Response::ResponseRange(range) => {
                    let mut response = Self::with_pairs(range, pairs);
                    if let Some((_, result)) = response.done.last() {
                        response.tail = encode_tail(result);
                    }
                    (1, response)
                }
                Response::ResponsePut(put) => (2, Self::with_pairs(put, pairs)),
                Response::ResponseDeleteRange(delete) => (3, Self::with_pairs(delete, pairs)),
                Response::ResponseTxn(nested) => (4, Self::of_txn(nested, pairs)),
            };
            let mut op = Self::default();
            op.push_field(field, response);
            parts.push_field(3, op);
        }
        parts
    }

    fn push_pairs(&mut self, result: RangeResult) {
        self.done.push((std::mem::take(&mut self.tail), result));
    }

    fn push_field(&mut self, number: u32, message: Self) {
        let len = |(bytes, pairs): &(BytesMut, RangeResult)| bytes.len() + pairs.encoded_len();
        let len = message.done.iter().map(len).sum::<usize>() + message.tail.len();
        encode_field(number, len, &mut self.tail);
        for (bytes, pairs) in message.done {
            self.tail.extend_from_slice(&bytes);
            self.push_pairs(pairs);
        }
        self.tail.extend_from_slice(&message.tail);
    }
}
