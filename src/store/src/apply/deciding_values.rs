//! Stored values that decide what a command does: those that a transaction compares, and those that a put keeps.
//!
//! Apply needs them while it holds the locks of index and tables. So they are fetched before, or every reader would wait
//! for the disk too. Values of a compared range are left out, because there can be any number of them.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_types::proto::etcdserverpb::compare::CompareTarget;
use quorate_types::proto::etcdserverpb::request_op::Request;
use quorate_types::proto::etcdserverpb::{PutRequest, TxnRequest};

use crate::backend::RowId;
use crate::command::Command;
use crate::state::Shared;

/// An entry holds at most this much. It reads further values when it needs them.
const HELD_BYTES_MAX: usize = 1 << 20;

/// The values for the next entry. They are held here, because the cache may evict them before the entry is applied.
#[derive(Debug, Default)]
pub(super) struct DecidingValues {
    held: BTreeMap<RowId, Bytes>,
    bytes: usize,
}

impl DecidingValues {
    /// Takes the values that are in memory. False if some are not.
    pub fn fetch_from_memory(&mut self, shared: &Shared, commands: &[Command]) -> bool {
        self.fetch(shared, commands, |_| None)
    }

    /// Reads the remaining values. Apply meets the error of an unreadable one again, if the command needs that value.
    pub fn fetch_from_file(&mut self, shared: &Shared, commands: &[Command]) {
        self.fetch(shared, commands, |id| {
            let value = shared.backend.view().ok()?.value(id).ok()?;
            shared.values.missed(id, value.len());
            shared.values.insert(id, value.clone(), 0);
            Some(value)
        });
    }

    pub fn get(&self, id: RowId) -> Option<Bytes> {
        self.held.get(&id).cloned()
    }

    fn fetch(&mut self, shared: &Shared, commands: &[Command], read_file: impl Fn(RowId) -> Option<Bytes>) -> bool {
        let mut has_all = true;
        let mut fetch_newest = |key: &[u8]| {
            let Some(version) = shared.mvcc.read().index.newest(key) else {
                return;
            };
            let id = version.row();
            if self.held.contains_key(&id) {
                return;
            }
            let bytes = self.bytes + version.value_len as usize + size_of::<(RowId, Bytes)>();
            let value = (bytes <= HELD_BYTES_MAX).then(|| shared.value_in_memory(id).or_else(|| read_file(id)));
            match value.flatten() {
                Some(value) => {
                    self.bytes = bytes;
                    self.held.insert(id, value);
                }
                None => has_all = false,
            }
        };
        for command in commands {
            match command {
                Command::Put(put) => keys_of_put(put, &mut fetch_newest),
                Command::Txn(txn) => keys_of_txn(txn, &mut fetch_newest),
                _ => {}
            }
        }
        has_all
    }
}

fn keys_of_put(put: &PutRequest, each: &mut impl FnMut(&[u8])) {
    if put.ignore_value {
        each(&put.key);
    }
}

fn keys_of_txn(txn: &TxnRequest, each: &mut impl FnMut(&[u8])) {
    for compare in &txn.compare {
        if compare.target == CompareTarget::Value as i32 && compare.range_end.is_empty() {
            each(&compare.key);
        }
    }
    for op in txn.success.iter().chain(&txn.failure) {
        match &op.request {
            Some(Request::RequestPut(put)) => keys_of_put(put, each),
            Some(Request::RequestTxn(nested)) => keys_of_txn(nested, each),
            Some(Request::RequestRange(_) | Request::RequestDeleteRange(_)) | None => {}
        }
    }
}
