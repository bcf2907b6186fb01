//! Sends the operations of a recorded history as gRPC requests, and converts the responses.

use bytes::Bytes;
use quorate_types::proto::etcdserverpb::{
    Compare, DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse, RangeRequest, RangeResponse, RequestOp,
    ResponseHeader, TxnRequest, compare, request_op, response_op,
};
use quorate_types::proto::mvccpb;
use tonic::Status;

use crate::check::{Kv, Previous, Request, Response};
use crate::client::{Client, DELETE, PUT, Retry};

/// Performs one operation. Returns the revision of the response's header, and the response.
pub(super) async fn perform(client: &Client, key: &Bytes, request: &Request) -> Result<(i64, Response), Status> {
    match request {
        Request::Get { serializable } => {
            let mut range = get(key);
            range.serializable = *serializable;
            let response = client.range(&range).await?;
            Ok((revision(response.header)?, Response::Got(found(response))))
        }
        Request::Put(value) => {
            // About half of the puts ask for the previous value, so that both kinds are tested.
            let asks = value.last().is_some_and(|last| last % 2 == 0);
            let request = PutRequest {
                prev_kv: asks,
                ..put(key, value)
            };
            let response: PutResponse = client.call(PUT, &request, Retry::IfNotProcessed).await?;
            let previous = if asks {
                Previous::Was(response.prev_kv.map(kv))
            } else {
                Previous::NotAsked
            };
            Ok((revision(response.header)?, Response::Put(previous)))
        }
        Request::Swap(expected, value) => swap(client, key, *expected, value).await,
        Request::Delete => {
            let request = DeleteRangeRequest {
                key: key.clone(),
                prev_kv: true,
                ..DeleteRangeRequest::default()
            };
            let response: DeleteRangeResponse = client.call(DELETE, &request, Retry::IfNotProcessed).await?;
            let previous = response.prev_kvs.into_iter().next().map(kv);
            let deleted = match (response.deleted, previous) {
                (0, None) => Response::NotDeleted,
                (1, previous) => Response::Deleted(Previous::Was(previous)),
                (deleted, previous) => {
                    return Err(Status::internal(format!(
                        "one key was to be deleted, but the response counts {deleted} and shows {previous:?}"
                    )));
                }
            };
            Ok((revision(response.header)?, deleted))
        }
    }
}

async fn swap(client: &Client, key: &Bytes, expected: Option<i64>, value: &Bytes) -> Result<(i64, Response), Status> {
    let operation = |request| RequestOp { request: Some(request) };
    let request = TxnRequest {
        compare: vec![unchanged(key, expected.unwrap_or(0))],
        success: vec![operation(request_op::Request::RequestPut(put(key, value)))],
        failure: vec![operation(request_op::Request::RequestRange(get(key)))],
    };
    let txn_response = client.txn(&request).await?;
    let revision = revision(txn_response.header)?;
    let done = txn_response.responses.into_iter().next().and_then(|done| done.response);
    match (txn_response.succeeded, done) {
        (true, Some(response_op::Response::ResponsePut(_))) => Ok((revision, Response::Swapped)),
        (false, Some(response_op::Response::ResponseRange(range))) => {
            Ok((revision, Response::NotSwapped(found(range))))
        }
        (succeeded, other) => Err(Status::internal(format!(
            "wrong response in a transaction that reports succeeded={succeeded}: {other:?}"
        ))),
    }
}

/// Deletes `key` if its modification revision is `expected`, and reads it otherwise, as kube-apiserver does.
pub(super) async fn guarded_delete(client: &Client, key: &Bytes, expected: i64) -> Result<(i64, Response), Status> {
    let operation = |request| RequestOp { request: Some(request) };
    let delete = DeleteRangeRequest {
        key: key.clone(),
        prev_kv: true,
        ..DeleteRangeRequest::default()
    };
    let request = TxnRequest {
        compare: vec![unchanged(key, expected)],
        success: vec![operation(request_op::Request::RequestDeleteRange(delete))],
        failure: vec![operation(request_op::Request::RequestRange(get(key)))],
    };
    let txn_response = client.txn(&request).await?;
    let response = match txn_response.responses.into_iter().next().and_then(|done| done.response) {
        Some(response_op::Response::ResponseDeleteRange(deleted)) => {
            Response::Deleted(Previous::Was(deleted.prev_kvs.into_iter().next().map(kv)))
        }
        Some(response_op::Response::ResponseRange(range)) => Response::Got(found(range)),
        other => {
            return Err(Status::internal(format!(
                "wrong response to a guarded delete: {other:?}"
            )));
        }
    };
    Ok((revision(txn_response.header)?, response))
}

fn unchanged(key: &Bytes, mod_revision: i64) -> Compare {
    Compare {
        result: compare::CompareResult::Equal.into(),
        target: compare::CompareTarget::Mod.into(),
        key: key.clone(),
        target_union: Some(compare::TargetUnion::ModRevision(mod_revision)),
        ..Compare::default()
    }
}

pub(super) fn get(key: &Bytes) -> RangeRequest {
    RangeRequest {
        key: key.clone(),
        ..RangeRequest::default()
    }
}

pub(super) fn put(key: &Bytes, value: &Bytes) -> PutRequest {
    PutRequest {
        key: key.clone(),
        value: value.clone(),
        ..PutRequest::default()
    }
}

fn found(response: RangeResponse) -> Option<Kv> {
    response.kvs.into_iter().next().map(kv)
}

pub(super) fn kv(kv: mvccpb::KeyValue) -> Kv {
    Kv {
        value: kv.value,
        create_revision: kv.create_revision,
        mod_revision: kv.mod_revision,
        version: kv.version,
    }
}

pub(super) fn revision(header: Option<ResponseHeader>) -> Result<i64, Status> {
    header
        .map(|header| header.revision)
        .ok_or_else(|| Status::internal("the response has no header"))
}
