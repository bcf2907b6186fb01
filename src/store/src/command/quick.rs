//! Tells commands that are applied in microseconds from those that may touch any number of keys.

use quorate_types::proto::etcdserverpb::TxnRequest;
use quorate_types::proto::etcdserverpb::range_request::SortTarget;
use quorate_types::proto::etcdserverpb::request_op::Request;
use quorate_types::proto::quorate::v2_write::Kind;

use super::Command;

/// Most compares and operations of a quick transaction. Those of Kubernetes have three.
const TXN_OPS_MAX: usize = 8;

/// Whether the command names each of the few keys that it touches. This only chooses the thread that applies it.
pub fn is_quick(command: &Command) -> bool {
    match command {
        Command::Put(_) | Command::LeaseGrant(_) => true,
        Command::DeleteRange(delete) => delete.range_end.is_empty(),
        Command::Txn(txn) => is_quick_txn(txn),
        Command::V2Write(write) => !(write.recursive && write.kind() == Kind::Delete),
        _ => false,
    }
}

fn is_quick_txn(txn: &TxnRequest) -> bool {
    txn.compare.len() + txn.success.len() + txn.failure.len() <= TXN_OPS_MAX
        && txn.compare.iter().all(|compare| compare.range_end.is_empty())
        && txn.success.iter().chain(&txn.failure).all(|op| match &op.request {
            Some(Request::RequestPut(_)) | None => true,
            // A sort by value reads the value while the entry is applied.
            Some(Request::RequestRange(range)) => {
                range.range_end.is_empty() && range.sort_target != SortTarget::Value as i32
            }
            Some(Request::RequestDeleteRange(delete)) => delete.range_end.is_empty(),
            Some(Request::RequestTxn(_)) => false,
        })
}

#[cfg(test)]
mod tests {
    use quorate_types::proto::etcdserverpb::{Compare, DeleteRangeRequest, RangeRequest, RequestOp};

    use super::*;

    #[test]
    fn a_range_anywhere_makes_a_command_slow() {
        let txn = |compare_end: &'static str, get_end: &'static str| {
            let get = RangeRequest {
                range_end: get_end.into(),
                ..Default::default()
            };
            Command::Txn(TxnRequest {
                compare: vec![Compare {
                    range_end: compare_end.into(),
                    ..Default::default()
                }],
                success: Vec::new(),
                failure: vec![RequestOp {
                    request: Some(Request::RequestRange(get)),
                }],
            })
        };
        assert!(is_quick(&txn("", "")));
        assert!(!is_quick(&txn("z", "")) && !is_quick(&txn("", "z")));
        assert!(!is_quick(&Command::DeleteRange(DeleteRangeRequest {
            range_end: "z".into(),
            ..Default::default()
        })));
        assert!(!is_quick(&Command::LeaseRevoke(Default::default())));
    }
}
