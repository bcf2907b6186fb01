//! One client of a load: it sends random requests, one at a time, and records them.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tonic::Status;

use super::{AFTER_FAILURE, Load, Shared, lock, requests};
use crate::check::{Kv, Op, Outcome, Previous, Request, Response};
use crate::client::Client;

pub(super) struct Worker {
    number: usize,
    client: Client,
    random: StdRng,
    keys: usize,
    think: Duration,
    guards_deletes: bool,
    shared: Arc<Shared>,
    /// The modification revision of each key as this client last saw it.
    known: Vec<Option<i64>>,
    written: u64,
}

impl Worker {
    pub(super) fn new(load: &Load, number: usize, client: Client, shared: Arc<Shared>) -> Self {
        Self {
            number,
            client,
            random: StdRng::seed_from_u64(load.seed.wrapping_add(number as u64)),
            keys: load.keys,
            think: load.think,
            guards_deletes: load.kubernetes,
            shared,
            known: vec![None; load.keys],
            written: 0,
        }
    }

    pub(super) async fn run(mut self) {
        while !self.shared.stop.load(Ordering::Relaxed) {
            let key = self.random.random_range(0..self.keys);
            let request = match self.random.random_range(0..100) {
                0..35 => Request::Get { serializable: false },
                35..40 => Request::Get { serializable: true },
                40..70 => Request::Put(self.new_value()),
                70..92 => Request::Swap(self.known[key], self.new_value()),
                _ => Request::Delete,
            };
            let pause = match self.perform(key, request).await {
                Outcome::Done(..) => self.think,
                Outcome::Failed | Outcome::Unknown => self.think.max(AFTER_FAILURE),
            };
            tokio::time::sleep(pause).await;
        }
    }

    /// A value that no other write of this load uses.
    pub(super) fn new_value(&mut self) -> Bytes {
        self.written += 1;
        format!("{}-{}", self.number, self.written).into()
    }

    pub(super) async fn perform(&mut self, number: usize, mut request: Request) -> Outcome {
        let key = self.shared.key(number);
        let called = self.shared.now();
        let done = match (&request, self.known[number]) {
            (Request::Delete, Some(expected)) if self.guards_deletes => self.guarded_delete(&key, expected).await,
            _ => requests::perform(&self.client, &key, &request).await,
        };
        if let (Request::Delete, Ok((_, Response::Got(_)))) = (&request, &done) {
            // To the history, a delete whose guard has failed is a read.
            request = Request::Get { serializable: false };
        }
        let returned = self.shared.now();
        let outcome = match &done {
            Ok((revision, response)) => {
                self.shared.acknowledged.fetch_add(1, Ordering::Relaxed);
                self.known[number] = known(*revision, response);
                Outcome::Done(*revision, response.clone())
            }
            Err(status) if crate::client::certainly_not_applied(status) || matches!(request, Request::Get { .. }) => {
                Outcome::Failed
            }
            Err(_) => Outcome::Unknown,
        };
        let mut recorded = lock(&self.shared.recorded);
        let op = Op {
            client: self.number,
            key,
            called,
            returned,
            request,
            outcome: outcome.clone(),
        };
        if let Err(status) = done {
            recorded.errors.push(format!("{op:?}: {status:?}"));
        }
        recorded.ops.push(op);
        outcome
    }

    /// Checks that the guard fits the value in the response. The check of the history covers that value.
    async fn guarded_delete(&self, key: &Bytes, expected: i64) -> Result<(i64, Response), Status> {
        let (revision, response) = requests::guarded_delete(&self.client, key, expected).await?;
        let is_expected = |found: &Option<Kv>| found.as_ref().is_some_and(|kv| kv.mod_revision == expected);
        let fits = match &response {
            Response::Deleted(Previous::Was(found)) => is_expected(found),
            Response::Got(found) => !is_expected(found),
            _ => false,
        };
        if !fits {
            self.shared
                .violated(format!("a delete of {key:?} if at {expected} got {response:?}"));
        }
        Ok((revision, response))
    }
}

/// The key's modification revision after this response, as far as the client knows.
fn known(revision: i64, response: &Response) -> Option<i64> {
    match response {
        Response::Got(found) | Response::NotSwapped(found) => found.as_ref().map(|kv: &Kv| kv.mod_revision),
        Response::Put(_) | Response::Swapped => Some(revision),
        Response::Deleted(_) | Response::NotDeleted => None,
    }
}
