//! KV writes: Put, DeleteRange, Txn and Compact.

use super::{decode_command, mismatched, range, reply, write_response};
use crate::access;
use crate::member::Member;
use bytes::Bytes;
use quorate_edge::rpc::{Caller, Method, Reply as RpcReply};
use quorate_room::Charge;
use quorate_store::command::{Command, Outcome, Reply};
use quorate_store::validate;
use quorate_types::error::transport;
use quorate_types::proto::etcdserverpb as pb;
use quorate_types::{Error, Status};
use std::sync::Arc;

pub async fn put(member: &Arc<Member>, caller: Caller<'_>, message: Bytes) -> Result<RpcReply, Status> {
    let size = message.len();
    let (request, principal): (pb::PutRequest, _) = decode_command(member, caller, Method::KvPut, message)?;
    member.check_quota(validate::put_cost(&request)).await?;
    validate::put(&request)?;
    member.check_size(size, &principal)?;
    let outcome = member.propose(&principal, &Command::Put(request)).await?;
    let mut response = match outcome.result? {
        Reply::Put(response) => response,
        Reply::Large(large) => return Box::pin(write_response::reply(member, outcome.revision, large, None)).await,
        _ => return Err(mismatched()),
    };
    response.header = Some(member.header(outcome.revision));
    reply(&response)
}

pub async fn delete_range(member: &Arc<Member>, caller: Caller<'_>, message: Bytes) -> Result<RpcReply, Status> {
    let size = message.len();
    let (request, principal): (pb::DeleteRangeRequest, _) =
        decode_command(member, caller, Method::KvDeleteRange, message)?;
    validate::delete_range(&request)?;
    member.check_size(size, &principal)?;
    let outcome = member.propose(&principal, &Command::DeleteRange(request)).await?;
    let mut response = match outcome.result? {
        Reply::DeleteRange(response) => response,
        Reply::Large(large) => return Box::pin(write_response::reply(member, outcome.revision, large, None)).await,
        _ => return Err(mismatched()),
    };
    response.header = Some(member.header(outcome.revision));
    reply(&response)
}

pub async fn txn(member: &Arc<Member>, caller: Caller<'_>, message: Bytes) -> Result<RpcReply, Status> {
    let size = message.len();
    let request =
        quorate_types::txn::decode(message, member.limits.txn_ops.saturating_add(1)).map_err(|error| match error {
            quorate_types::txn::Error::TooDeep { .. } => Error::TooManyOps.into(),
            other => transport::bad_message(other),
        })?;
    if validate::is_read_only(&request) {
        validate::txn(&request, member.limits.txn_ops)?;
        let principal = access::check(member, caller, Method::KvTxn, &request)?;
        return range::read_only_txn(member, caller, &principal, request).await;
    }
    let (outcome, held) = propose_txn(member, caller, request, size).await?;
    let mut response = match outcome.result? {
        Reply::Txn(response) => response,
        Reply::Large(large) => return Box::pin(write_response::reply(member, outcome.revision, large, held)).await,
        _ => return Err(mismatched()),
    };
    response.header = Some(member.header(outcome.revision));
    reply(&response)
}

/// Runs a transaction that writes, for a handler that reads its few pairs. `size` is that of the client's request.
pub async fn write_txn(
    member: &Arc<Member>,
    caller: Caller<'_>,
    request: pb::TxnRequest,
    size: usize,
) -> Result<pb::TxnResponse, Status> {
    let (outcome, _held) = propose_txn(member, caller, request, size).await?;
    let reply = match outcome.result? {
        Reply::Large(large) => write_response::whole(member, large).await?,
        whole => whole,
    };
    let Reply::Txn(mut response) = reply else {
        return Err(mismatched());
    };
    response.header = Some(member.header(outcome.revision));
    Ok(response)
}

/// Also returns the memory that is reserved for the response.
async fn propose_txn(
    member: &Arc<Member>,
    caller: Caller<'_>,
    request: pb::TxnRequest,
    size: usize,
) -> Result<(Outcome, Option<Charge>), Status> {
    let validated = validate::txn(&request, member.limits.txn_ops);
    // Validation bounds the work of the permission check. Without that check, the quota's error comes first, as in
    // etcd.
    if member.store.auth_revision().is_some() {
        validated?;
    }
    let principal = access::check(member, caller, Method::KvTxn, &request)?;
    member.check_quota(validate::txn_cost(&request)).await?;
    validated?;
    member.check_size(size, &principal)?;
    let mut held = None;
    if write_response::has_large_sorts(&request) {
        held = Box::pin(write_response::reserve_for_sorts(member, &request)).await?;
    }
    Ok((member.propose(&principal, &Command::Txn(request)).await?, held))
}

pub async fn compact(member: &Arc<Member>, caller: Caller<'_>, message: Bytes) -> Result<RpcReply, Status> {
    let (request, principal): (pb::CompactionRequest, _) = decode_command(member, caller, Method::KvCompact, message)?;
    let pb::CompactionRequest { revision, physical } = request;
    let outcome = member.propose(&principal, &Command::Compact(request)).await?;
    // As in etcd, `physical` waits for a running compaction even if this request came too late.
    if physical && matches!(outcome.result, Ok(_) | Err(Error::Compacted)) {
        member.wait_for_compaction(revision).await?;
    }
    outcome.result?;
    reply(&pb::CompactionResponse {
        header: Some(member.header(outcome.revision)),
    })
}
