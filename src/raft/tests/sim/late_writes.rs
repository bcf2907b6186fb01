//! Checks that a write whose client has given up does not take effect much later, when it would undo newer writes.

use crate::recorder::{KEYS, Recorder, left_by};
use bytes::Bytes;
use parking_lot::Mutex;
use quorate_kit::check::{Outcome, Request};
use quorate_store::command::Command;
use quorate_types::proto::etcdserverpb::request_op::Request as TxnOp;
use std::collections::HashMap;
use std::time::Duration;
use tokio::time::Instant;

/// All writes of a simulation, with their times.
#[derive(Default)]
pub struct Calls {
    completed: Mutex<Vec<Call>>,
    /// When a member began to handle the write of a value. For a paused member, that may be after the client has given
    /// up. The server refuses such a request after a long pause, but the simulation has no pause detection.
    arrivals: Mutex<HashMap<Bytes, Instant>>,
}

struct Call {
    began: Instant,
    ended: Instant,
    /// The value that the call writes. It is unique.
    value: Option<Bytes>,
    /// `None`: the result is unknown.
    revision: Option<i64>,
}

impl Calls {
    pub fn note_arrival(&self, command: &Command) {
        let put = match command {
            Command::Put(put) => put,
            Command::Txn(txn) => match txn.success.first().and_then(|op| op.request.as_ref()) {
                Some(TxnOp::RequestPut(put)) => put,
                _ => return,
            },
            _ => return,
        };
        self.arrivals.lock().insert(put.value.clone(), Instant::now());
    }

    pub fn note(&self, began: Instant, request: &Request, outcome: &Outcome) {
        let value = match request {
            Request::Put(value) | Request::Swap(_, value) => Some(value.clone()),
            Request::Delete => None,
            // A read does not wait for a write that entered the log in time but cannot be committed yet.
            Request::Get { .. } => return,
        };
        let revision = match outcome {
            Outcome::Done(revision, _) => Some(*revision),
            Outcome::Unknown => None,
            Outcome::Failed => return,
        };
        self.completed.lock().push(Call {
            began,
            ended: Instant::now(),
            value,
            revision,
        });
    }

    /// Suppose that a write began after an abandoned write's time to live, and returned a lower revision than that one
    /// has. Then the abandoned write entered the log too late.
    pub fn verify(&self, recorder: &Recorder, proposal_ttl: Duration) -> Result<(), String> {
        let written: HashMap<Bytes, i64> = recorder.with_all(|all| {
            let events = all.iter().flat_map(|(revision, applied)| {
                let own = applied
                    .events()
                    .iter()
                    .filter(|event| event.key.starts_with(KEYS.as_bytes()));
                let puts = own.filter_map(|event| left_by(event, *revision));
                puts.map(|kv| (kv.value, kv.mod_revision))
            });
            events.collect()
        });
        let calls = self.completed.lock();
        let arrivals = self.arrivals.lock();
        for given_up in calls.iter().filter(|call| call.revision.is_none()) {
            let Some((value, at)) = given_up.value.as_ref().and_then(|value| written.get_key_value(value)) else {
                continue;
            };
            let over = given_up.ended.max(arrivals[value]) + proposal_ttl;
            let later = calls
                .iter()
                .find(|call| call.began > over && call.revision.is_some_and(|revision| revision < *at));
            if let Some(later) = later {
                return Err(format!(
                    "an abandoned write took effect at revision {at}, after revision {:?} of a call that began {:?} \
                     after it",
                    later.revision,
                    later.began - given_up.ended
                ));
            }
        }
        Ok(())
    }
}
