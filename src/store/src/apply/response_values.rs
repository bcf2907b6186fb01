//! Reads the old values that responses contain. While an entry is applied, responses are built without the values of
//! their pairs, because those may have to be read from the file. They are filled in after the locks are released and
//! readers can continue. The values still exist then, because compaction can't run before apply has ended.

use bytes::Bytes;
use quorate_types::Error as ApiError;
use quorate_types::proto::etcdserverpb::response_op::Response;
use quorate_types::proto::etcdserverpb::{self as pb};
use quorate_types::proto::mvccpb::KeyValue;

use crate::backend::RowId;
use crate::command::{Outcome, Reply};
use crate::error::Error;
use crate::state::Shared;

/// Fills in the values. `fills` has one element per pair in the responses, in the order in which [`each_pair`] visits
/// them; `None` means that the pair gets no value. If a value can't be read, only the response that contains it fails:
/// the command was executed, and its effects need no old value. Returns the first such failure.
pub(super) fn fill(shared: &Shared, outcomes: &mut [Outcome], fills: &[Option<RowId>]) -> Option<Error> {
    if fills.is_empty() {
        return None;
    }
    match read(shared, fills) {
        Ok(values) => {
            put_in(outcomes, values);
            None
        }
        Err(_) => fill_each(shared, outcomes, fills),
    }
}

fn fill_each(shared: &Shared, outcomes: &mut [Outcome], mut fills: &[Option<RowId>]) -> Option<Error> {
    let mut failure = None;
    for outcome in outcomes {
        let mut pairs = 0;
        if let Ok(reply) = &mut outcome.result {
            each_pair(reply, &mut |_| pairs += 1);
        }
        let (own, rest) = fills.split_at(pairs.min(fills.len()));
        fills = rest;
        match read(shared, own) {
            Ok(values) => put_in(std::slice::from_mut(outcome), values),
            Err(error) => {
                outcome.result = Err(ApiError::ResponseUnreadable);
                failure.get_or_insert(error);
            }
        }
    }
    failure
}

fn put_in(outcomes: &mut [Outcome], values: Vec<Bytes>) {
    let wanted = values.len();
    let mut values = values.into_iter();
    let mut pairs = 0;
    for outcome in outcomes {
        if let Ok(reply) = &mut outcome.result {
            each_pair(reply, &mut |pair| {
                pairs += 1;
                pair.value = values.next().unwrap_or_default();
            });
        }
    }
    debug_assert_eq!(pairs, wanted, "each pair has its value");
}

fn read(shared: &Shared, fills: &[Option<RowId>]) -> Result<Vec<Bytes>, Error> {
    let mut values = vec![Bytes::new(); fills.len()];
    let mut unknown = Vec::new();
    for (at, id) in fills.iter().enumerate() {
        let Some(id) = id else { continue };
        match shared.values.get(*id) {
            Some(value) => values[at] = value,
            None => unknown.push((*id, at)),
        }
    }
    if !unknown.is_empty() {
        // Sorted, because neighbours are read with one search of the file.
        unknown.sort_unstable();
        let ids: Vec<RowId> = unknown.iter().map(|(id, _)| *id).collect();
        let view = shared.backend.view()?;
        view.values(&ids, |nth, value| {
            values[unknown[nth].1] = Bytes::copy_from_slice(value)
        })?;
    }
    Ok(values)
}

fn each_pair(reply: &mut Reply, each: &mut impl FnMut(&mut KeyValue)) {
    match reply {
        Reply::Put(put) => put.prev_kv.iter_mut().for_each(each),
        Reply::DeleteRange(delete) => delete.prev_kvs.iter_mut().for_each(each),
        Reply::Txn(txn) => each_pair_of_txn(txn, each),
        Reply::Compact
        | Reply::LeaseGrant { .. }
        | Reply::LeaseRevoke
        | Reply::Promoted
        | Reply::Members(_)
        | Reply::V2(..)
        | Reply::Alarm(_)
        | Reply::Done => {}
    }
}

fn each_pair_of_txn(txn: &mut pb::TxnResponse, each: &mut impl FnMut(&mut KeyValue)) {
    for op in &mut txn.responses {
        match &mut op.response {
            Some(Response::ResponseRange(range)) => range.kvs.iter_mut().for_each(&mut *each),
            Some(Response::ResponsePut(put)) => put.prev_kv.iter_mut().for_each(&mut *each),
            Some(Response::ResponseDeleteRange(delete)) => delete.prev_kvs.iter_mut().for_each(&mut *each),
            Some(Response::ResponseTxn(nested)) => each_pair_of_txn(nested, each),
            None => {}
        }
    }
}
