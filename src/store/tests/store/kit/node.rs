//! A store in a temporary directory that records its events, and builders of commands.

use std::path::Path;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use quorate_store::backend::{self, Applied};
use quorate_store::command::{Command, Outcome, Reply};
use quorate_store::event::EventBatch;
use quorate_store::{Applier, Error, EventSink, Options, Store};
use quorate_types::Error as ApiError;
use quorate_types::proto::etcdserverpb::request_op::Request;
use quorate_types::proto::etcdserverpb::{self as pb};
use quorate_types::proto::quorate as wire;

#[derive(Clone, Default)]
pub struct Events(pub Arc<Mutex<Vec<Arc<EventBatch>>>>);

impl EventSink for Events {
    fn publish(&self, batches: Vec<Arc<EventBatch>>) {
        self.0.lock().unwrap().extend(batches);
    }

    fn replaced(&self) {
        unreachable!("nothing is installed here");
    }
}

pub struct Node {
    pub store: Store,
    pub applier: Applier,
    pub events: Events,
    pub index: u64,
    pub directory: Arc<tempfile::TempDir>,
}

pub fn options() -> Options {
    Options {
        backend: backend::Options {
            reserve_bytes: 0,
            ..backend::Options::default()
        },
        background_compaction: false,
        ..Options::default()
    }
}

impl Node {
    pub fn new() -> Self {
        Self::with(options())
    }

    pub fn with(options: Options) -> Self {
        Self::open(Arc::new(tempfile::tempdir().unwrap()), options)
    }

    pub fn open(directory: Arc<tempfile::TempDir>, options: Options) -> Self {
        let events = Events::default();
        let path = Path::new(directory.path()).join("store");
        let (store, applier) = Store::open(&path, options, Box::new(events.clone())).unwrap();
        Self {
            index: applier.applied().map_or(0, |applied| applied.index + 1),
            store,
            applier,
            events,
            directory,
        }
    }

    /// Stops with everything durable, and starts again.
    pub fn restart(self) -> Self {
        self.store.flush().unwrap();
        self.crash()
    }

    /// Starts again without what is not durable.
    pub fn crash(self) -> Self {
        let directory = self.directory.clone();
        drop((self.store, self.applier));
        Self::open(directory, options())
    }

    pub fn apply(&mut self, commands: Vec<Command>) -> Vec<Outcome> {
        let mut outcomes = Vec::new();
        let entry = Applied {
            index: self.index,
            term: 5,
        };
        self.applier.apply(entry, commands, &mut outcomes).unwrap();
        self.index += 1;
        outcomes
    }

    pub fn one(&mut self, command: Command) -> Result<Reply, ApiError> {
        self.apply(vec![command]).remove(0).result
    }

    pub fn compact_all(&mut self) {
        while self.applier.compact_step(100).unwrap() {}
    }

    pub fn all(&self, at: i64) -> Result<Vec<(Bytes, Bytes, i64)>, Error> {
        let response = self.store.range(&everything(at))?;
        let kvs = response.into_kvs()?;
        Ok(kvs.into_iter().map(|kv| (kv.key, kv.value, kv.mod_revision)).collect())
    }
}

pub fn everything(revision: i64) -> pb::RangeRequest {
    pb::RangeRequest {
        key: Bytes::from_static(b"\0"),
        range_end: Bytes::from_static(b"\0"),
        revision,
        ..Default::default()
    }
}

pub fn put_request(key: &str, value: &str) -> pb::PutRequest {
    pb::PutRequest {
        key: Bytes::copy_from_slice(key.as_bytes()),
        value: Bytes::copy_from_slice(value.as_bytes()),
        ..Default::default()
    }
}

pub fn put(key: &str, value: &str) -> Command {
    Command::Put(put_request(key, value))
}

pub fn delete_request(key: &'static str, end: &'static str) -> pb::DeleteRangeRequest {
    pb::DeleteRangeRequest {
        key: key.into(),
        range_end: end.into(),
        prev_kv: false,
    }
}

pub fn delete(key: &'static str, end: &'static str) -> Command {
    Command::DeleteRange(delete_request(key, end))
}

pub fn compact(revision: i64) -> Command {
    Command::Compact(pb::CompactionRequest {
        revision,
        physical: false,
    })
}

pub fn txn(ops: Vec<Request>) -> Command {
    Command::Txn(pb::TxnRequest {
        compare: Vec::new(),
        success: ops
            .into_iter()
            .map(|request| pb::RequestOp { request: Some(request) })
            .collect(),
        failure: Vec::new(),
    })
}

pub fn grant(id: i64) -> Command {
    Command::LeaseGrant(wire::LeaseGrant { id, ttl_secs: 60 })
}

pub fn checkpoint(term: u64, id: i64, remaining_secs: i64) -> Command {
    Command::LeaseCheckpoint(wire::LeaseCheckpoint {
        term,
        remainders: vec![wire::LeaseRemainder { id, remaining_secs }],
    })
}

pub fn revoke(id: i64, expired_in_term: u64) -> Command {
    Command::LeaseRevoke(wire::LeaseRevoke { id, expired_in_term })
}

pub fn leased(key: &str, lease: i64) -> Command {
    Command::Put(pb::PutRequest {
        lease,
        ..put_request(key, "leased")
    })
}
