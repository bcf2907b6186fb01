//! Tests that need the applier's internals, and a node for other unit tests.

use quorate_types::Error as ApiError;
use quorate_types::proto::etcdserverpb::request_op::Request;
use quorate_types::proto::etcdserverpb::{self as pb};

use super::*;
use crate::backend::RowId;
use crate::command::{Command, Reply};
use crate::state::Options;
use crate::store::Store;

pub struct Node {
    pub store: Store,
    pub applier: Applier,
    index: u64,
    _directory: tempfile::TempDir,
}

impl Node {
    pub fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let mut options = Options {
            background_compaction: false,
            // Without a cache, so that values are read from the file.
            value_cache_bytes: 0,
            ..Options::default()
        };
        options.backend.reserve_bytes = 0;
        let (store, applier) = Store::open(&directory.path().join("store"), options, Box::new(())).unwrap();
        Self {
            store,
            applier,
            index: 0,
            _directory: directory,
        }
    }

    pub fn next(&mut self) -> Applied {
        self.index += 1;
        Applied {
            index: self.index,
            term: 1,
        }
    }

    pub fn apply(&mut self, commands: Vec<Command>) -> Vec<Outcome> {
        let entry = self.next();
        let mut outcomes = Vec::new();
        self.applier.apply(entry, commands, &mut outcomes).unwrap();
        outcomes
    }
}

pub fn put(key: impl Into<Bytes>, value: impl Into<Bytes>) -> Command {
    Command::Put(pb::PutRequest {
        key: key.into(),
        value: value.into(),
        ..Default::default()
    })
}

fn op(request: Request) -> pb::RequestOp {
    pb::RequestOp { request: Some(request) }
}

/// A corrupt value stops neither the node nor the command whose response would contain it. If no caller waits for
/// the response, the value is not even read. Other responses are complete.
#[test]
fn a_value_that_cannot_be_read_costs_one_response() {
    let put_prev = |key: &'static str| {
        Command::Put(pb::PutRequest {
            key: key.into(),
            value: "new".into(),
            prev_kv: true,
            ..Default::default()
        })
    };
    let sorted_by_value = || {
        Command::Txn(pb::TxnRequest {
            success: vec![
                op(Request::RequestPut(pb::PutRequest {
                    key: "written".into(),
                    ..Default::default()
                })),
                op(Request::RequestRange(pb::RangeRequest {
                    key: "good".into(),
                    range_end: "h".into(),
                    ..Default::default()
                })),
                op(Request::RequestRange(pb::RangeRequest {
                    key: "a".into(),
                    range_end: "z".into(),
                    sort_target: 4,
                    sort_order: 1,
                    ..Default::default()
                })),
            ],
            ..Default::default()
        })
    };
    let mut node = Node::new();
    node.apply(vec![put("bad", "1"), put("good", "2")]);
    let entry = node.next();
    // Removes the row without the index, as if the file were corrupt.
    let lost = RowId { main: 2, sub: 0 };
    node.applier
        .writer
        .lock()
        .push_without_revision(entry, vec![lost], Vec::new())
        .unwrap();
    node.store.flush().unwrap();

    let outcomes = node.apply(vec![sorted_by_value(), put_prev("bad"), put_prev("good")]);
    assert_eq!(outcomes[0].result, Err(ApiError::ResponseUnreadable));
    assert_eq!(outcomes[1].result, Err(ApiError::ResponseUnreadable));
    let Ok(Reply::Put(pb::PutResponse {
        prev_kv: Some(prev), ..
    })) = &outcomes[2].result
    else {
        panic!("{outcomes:?}")
    };
    assert_eq!(prev.value, "2");
    assert_eq!(
        outcomes.iter().map(|outcome| outcome.revision.0).collect::<Vec<_>>(),
        [4, 5, 6]
    );
    assert!(node.applier.take_unread().is_some(), "the reason must be reported");
    assert!(node.applier.take_unread().is_none());
    assert_eq!(node.store.live_keys(), 3);

    let mut node = Node::new();
    node.apply(vec![put("bad", "1"), put("good", "2")]);
    let entry = node.next();
    node.applier
        .writer
        .lock()
        .push_without_revision(entry, vec![lost], Vec::new())
        .unwrap();
    node.store.flush().unwrap();
    let entry = node.next();
    let mut outcomes = Vec::new();
    let commands = vec![sorted_by_value(), put_prev("bad"), put_prev("good")];
    let no_origin = Origin::default();
    node.applier
        .apply_once(entry, no_origin, false, commands, &mut outcomes)
        .unwrap();
    assert!(outcomes.iter().all(|outcome| outcome.result.is_ok()));
    assert_eq!(node.store.revision().0, 6);
}

/// A slice of compaction is bounded by keys and by versions for any history, so that entries are applied in
/// between. Entries applied meanwhile don't keep compaction from finishing. In kine, SQLite compactions stalled
/// writes for seconds (k3s#13720) and fell behind by 20 GB (k3s#10619).
#[test]
fn compaction_keeps_up_without_stalls() {
    const SLICE: usize = 100;
    let mut node = Node::new();
    let shared = node.applier.writer.lock().shared.clone();
    let versions = || -> usize {
        let index = &shared.mvcc.read().index;
        index.dump().iter().map(|(_, versions)| versions.len()).sum()
    };
    let hot: Vec<Command> = (0..5000).map(|number: u32| put("hot", number.to_string())).collect();
    let wide = |value: &'static str| (0..1000).map(move |number: u32| put(format!("wide{number}"), value));
    node.apply(hot);
    node.apply(wide("old").collect());
    node.apply(wide("new").collect());
    node.apply(vec![Command::Compact(pb::CompactionRequest {
        revision: node.store.revision().0,
        physical: false,
    })]);
    let all = versions();
    let kept = 1001;
    let mut slices = 0;
    loop {
        let before = versions();
        let more = node.applier.compact_step(SLICE).unwrap();
        let removed = before - versions();
        assert!(removed <= SLICE, "{removed} versions in one slice");
        slices += 1;
        if !more {
            break;
        }
        node.apply(vec![put("hot", "meanwhile")]);
    }
    assert_eq!(versions(), kept + slices - 1, "every compacted version is removed");
    // Each row is removed from the index first and from the file later. The index examines whole leaves.
    let enough = 2 * (all - kept).div_ceil(SLICE) + 2 * 1001 / SLICE;
    assert!(slices <= enough, "{slices} slices, {enough} would do");
}
