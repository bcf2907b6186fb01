//! Estimates the stored values that a write loads into memory. A short request can load any amount of them.

use quorate_types::KeyRange;
use quorate_types::proto::etcdserverpb::request_op::Request;
use quorate_types::proto::etcdserverpb::{DeleteRangeRequest, PutRequest, RequestOp, TxnRequest};

use super::Store;
use crate::command::Command;
use crate::mvcc::SLICE_KEYS;
use crate::mvcc::index::Resume;

impl Store {
    /// The bytes of the values that the command keeps with `ignore_value` or returns with `prev_kv`, in the current
    /// state. It looks at no key of other commands. Ranges in a transaction don't count, because each update of
    /// Kubernetes has one, and would have to wait for the lock of the index here.
    pub fn loaded_bytes(&self, command: &Command) -> usize {
        match command {
            Command::Put(put) => self.loaded_by_put(put),
            Command::DeleteRange(delete) => self.loaded_by_delete(delete),
            Command::Txn(txn) => self.loaded_by_txn(txn),
            _ => 0,
        }
    }

    fn loaded_by_put(&self, put: &PutRequest) -> usize {
        if !put.prev_kv && !put.ignore_value {
            return 0;
        }
        self.newest(&put.key).map_or(0, |old| old.value_len as usize)
    }

    fn loaded_by_delete(&self, delete: &DeleteRangeRequest) -> usize {
        if !delete.prev_kv {
            return 0;
        }
        let range = KeyRange::new(delete.key.clone(), delete.range_end.clone());
        let shared = self.shared();
        let mut bytes = 0;
        let mut next = Some(Resume::Start);
        while let Some(from) = next {
            let mvcc = shared.mvcc.read();
            next = mvcc.index.scan(&range, &from, i64::MAX, SLICE_KEYS, |_, version| {
                bytes += version.value_len as usize;
                true
            });
        }
        bytes
    }

    fn loaded_by_txn(&self, txn: &TxnRequest) -> usize {
        let of_op = |op: &RequestOp| match &op.request {
            Some(Request::RequestPut(put)) => self.loaded_by_put(put),
            Some(Request::RequestDeleteRange(delete)) => self.loaded_by_delete(delete),
            Some(Request::RequestTxn(nested)) => self.loaded_by_txn(nested),
            Some(Request::RequestRange(_)) | None => 0,
        };
        let success: usize = txn.success.iter().map(of_op).sum();
        let failure: usize = txn.failure.iter().map(of_op).sum();
        success.max(failure)
    }
}
