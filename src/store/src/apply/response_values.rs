//! Reads the old values that responses contain. While an entry is applied, responses are built without the values of
//! their pairs. Values that are in memory are filled in after the locks are released. The caller reads the others from
//! the file, on a thread that may wait for that.

use std::sync::Arc;

use bytes::Bytes;
use quorate_types::Error as ApiError;
use quorate_types::proto::etcdserverpb::response_op::Response;
use quorate_types::proto::etcdserverpb::{self as pb};
use quorate_types::proto::mvccpb::KeyValue;

use crate::backend::{RowId, View};
use crate::command::{Outcome, Reply};
use crate::error::Error;
use crate::state::Shared;

/// The values that the responses of an entry still lack. See [`crate::Applier::read_values`].
pub struct MissingValues {
    shared: Arc<Shared>,
    /// Taken before compaction could run again, so it has the values.
    view: View,
    /// One element per pair in the responses, in the order in which [`each_pair`] visits them. `None` means that the
    /// pair gets no value.
    fills: Vec<Option<RowId>>,
    /// The position of the entry's first outcome.
    first: usize,
}

/// Fills in the values of the outcomes from `first` on, if all are in memory.
pub(super) fn fill_from_memory(
    shared: &Arc<Shared>,
    outcomes: &mut [Outcome],
    first: usize,
    fills: Vec<Option<RowId>>,
) -> Result<Option<MissingValues>, Error> {
    if fills.is_empty() {
        return Ok(None);
    }
    let value = |id: &Option<RowId>| id.map_or(Some(Bytes::new()), |id| shared.value_in_memory(id));
    if let Some(values) = fills.iter().map(value).collect() {
        put_in(&mut outcomes[first..], values);
        return Ok(None);
    }
    Ok(Some(MissingValues {
        shared: shared.clone(),
        view: shared.backend.view()?,
        fills,
        first,
    }))
}

impl MissingValues {
    /// If a value can't be read, only the response that contains it fails: the command was executed, and its effects
    /// need no old value. Returns the first such failure.
    pub(super) fn fill(self, outcomes: &mut [Outcome]) -> Option<Error> {
        let outcomes = &mut outcomes[self.first..];
        match self.read(&self.fills) {
            Ok(values) => {
                put_in(outcomes, values);
                None
            }
            Err(_) => self.fill_each(outcomes),
        }
    }

    fn fill_each(&self, outcomes: &mut [Outcome]) -> Option<Error> {
        let mut fills = &self.fills[..];
        let mut failure = None;
        for outcome in outcomes {
            let mut pairs = 0;
            if let Ok(reply) = &mut outcome.result {
                each_pair(reply, &mut |_| pairs += 1);
            }
            let (own, rest) = fills.split_at(pairs.min(fills.len()));
            fills = rest;
            match self.read(own) {
                Ok(values) => put_in(std::slice::from_mut(outcome), values),
                Err(error) => {
                    outcome.result = Err(ApiError::ResponseUnreadable);
                    failure.get_or_insert(error);
                }
            }
        }
        failure
    }

    fn read(&self, fills: &[Option<RowId>]) -> Result<Vec<Bytes>, Error> {
        let cache = &self.shared.values;
        let mut values = vec![Bytes::new(); fills.len()];
        let mut unknown = Vec::new();
        for (at, id) in fills.iter().enumerate() {
            let Some(id) = id else { continue };
            match cache.get(*id) {
                Some(value) => values[at] = value,
                None => unknown.push((*id, at)),
            }
        }
        // Sorted, because neighbours are read with one search of the file.
        unknown.sort_unstable();
        let ids: Vec<RowId> = unknown.iter().map(|(id, _)| *id).collect();
        self.view.values(&ids, |nth, value| {
            let (id, at) = unknown[nth];
            cache.missed(id, value.len());
            values[at] = Bytes::copy_from_slice(value);
        })?;
        Ok(values)
    }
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

fn each_pair(reply: &mut Reply, each: &mut impl FnMut(&mut KeyValue)) {
    match reply {
        Reply::Put(put) => put.prev_kv.iter_mut().for_each(each),
        Reply::DeleteRange(delete) => delete.prev_kvs.iter_mut().for_each(each),
        Reply::Txn(txn) => each_pair_of_txn(txn, each),
        Reply::Large(_)
        | Reply::Compact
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
