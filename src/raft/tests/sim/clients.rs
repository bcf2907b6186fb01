//! Clients of the simulation. Each sends requests to any member and records the results.

use crate::machine::{ELECTION, Instance};
use crate::world::{SeenRevision, World};
use bytes::Bytes;
use quorate_kit::check::{Kv, Op, Outcome, Previous, Request, Response};
use quorate_raft::{Node, ProposeError};
use quorate_store::command::{Command, Reply};
use quorate_types::proto::etcdserverpb as pb;
use quorate_types::proto::etcdserverpb::request_op::Request as TxnOp;
use quorate_types::proto::etcdserverpb::response_op::Response as TxnResult;
use quorate_types::proto::mvccpb::KeyValue;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

/// The result of a request.
pub enum CallResult<T> {
    Done(T),
    /// The member was down, so the request was not sent.
    Down,
    /// The connection broke or the request timed out. It may have been executed.
    Unknown,
}

impl World {
    /// Runs `work` at a member, like a request over a connection. The work ends with the member's process, and may
    /// continue when the client has timed out.
    pub async fn call<T, F>(
        &self,
        member: u64,
        time_limit: Duration,
        work: impl FnOnce(Arc<Instance>, Arc<Node>) -> F,
    ) -> CallResult<T>
    where
        T: Send + 'static,
        F: Future<Output = T> + Send + 'static,
    {
        let Some((instance, node)) = self.serving(member) else {
            sleep(Duration::from_millis(5)).await;
            return CallResult::Down;
        };
        sleep(self.clients.millis(0..2)).await;
        let (sender, receiver) = oneshot::channel();
        let work = work(instance.clone(), node);
        let handler = instance.process.spawn(async move { drop(sender.send(work.await)) });
        match timeout(time_limit, receiver).await {
            Ok(Ok(response)) => {
                sleep(self.clients.millis(0..2)).await;
                CallResult::Done(response)
            }
            Ok(Err(_)) => CallResult::Unknown,
            Err(_) => {
                if self.clients.chance(50) {
                    handler.abort();
                }
                CallResult::Unknown
            }
        }
    }

    /// Runs a command and returns its revision and reply.
    pub async fn command(
        self: &Arc<Self>,
        member: u64,
        time_limit: Duration,
        command: Command,
    ) -> CallResult<Result<(i64, Result<Reply, quorate_types::Error>), ProposeError>> {
        let world = self.clone();
        self.call(member, time_limit, |instance, node| async move {
            let called = world.env.trace.tick();
            world.calls.note_arrival(&command);
            let outcome = node.propose(&command).await?;
            world.saw(&instance, called, outcome.revision.0);
            Ok((outcome.revision.0, outcome.result))
        })
        .await
    }

    fn saw(&self, instance: &Instance, called: u64, revision: i64) {
        self.seen.lock().push(SeenRevision {
            member: instance.member,
            boot: instance.boot,
            called,
            returned: self.env.trace.tick(),
            revision,
        });
    }

    pub async fn range(
        self: &Arc<Self>,
        member: u64,
        time_limit: Duration,
        request: pb::RangeRequest,
    ) -> CallResult<(i64, Vec<KeyValue>)> {
        let world = self.clone();
        self.call(member, time_limit, |instance, node| async move {
            let called = world.env.trace.tick();
            if !request.serializable && node.barrier().pass().await.is_err() {
                return None;
            }
            let response = instance.store.range(&request).ok()?;
            let revision = response.revision.0;
            let kvs = response.into_kvs().ok()?;
            world.saw(&instance, called, revision);
            Some((revision, kvs))
        })
        .await
        .flatten()
    }
}

impl<T> CallResult<Option<T>> {
    fn flatten(self) -> CallResult<T> {
        match self {
            Self::Done(Some(response)) => CallResult::Done(response),
            Self::Down => CallResult::Down,
            Self::Done(None) | Self::Unknown => CallResult::Unknown,
        }
    }
}

/// A client that sends one request after the other, mostly for the same few keys as the other clients.
pub struct Client {
    pub number: usize,
    pub world: Arc<World>,
    written: u64,
}

impl Client {
    pub fn new(number: usize, world: Arc<World>) -> Self {
        Self {
            number,
            world,
            written: 0,
        }
    }

    pub async fn run(mut self) {
        let world = self.world.clone();
        let random = &world.clients;
        let mut home = world.some_member();
        // The key that it saw last, with its revision, to compare with in the next swap.
        let mut known: Option<(Bytes, Option<i64>)> = None;
        while !world.is_over() {
            sleep(random.millis(1..world.plan.think_ms + 2)).await;
            if random.chance(20) {
                home = world.some_member();
            }
            let key = Bytes::from(format!("k/{}", random.below(world.plan.keys)));
            let request = match random.below(100) {
                0..35 => Request::Put(self.value()),
                35..60 => Request::Get { serializable: false },
                60..72 => Request::Get { serializable: true },
                72..92 => match known.take().filter(|_| random.chance(80)) {
                    Some((_, expected)) => Request::Swap(expected, self.value()),
                    None => Request::Swap(None, self.value()),
                },
                _ => Request::Delete,
            };
            let Some(op) = self.record(home, key.clone(), request).await else {
                home = world.some_member();
                continue;
            };
            if let Outcome::Unknown = op.outcome {
                home = world.some_member();
            }
            known = op.saw().map(|(seen, _)| (key, seen.as_ref().map(|kv| kv.mod_revision)));
        }
    }

    /// Sends a request and adds it to the history. `None`: the request was not sent.
    pub async fn record(&self, member: u64, key: Bytes, request: Request) -> Option<Op> {
        let world = &self.world;
        let called = world.env.trace.tick();
        let began = Instant::now();
        let outcome = self.perform(member, &key, &request).await?;
        world.calls.note(began, &request, &outcome);
        let op = Op {
            client: self.number,
            key,
            called,
            returned: world.env.trace.tick(),
            request,
            outcome,
        };
        world.env.trace.note(format_args!("at {member}: {op:?}"));
        world.history.lock().ops.push(op.clone());
        Some(op)
    }

    pub fn value(&mut self) -> Bytes {
        self.written += 1;
        // Now and then a large value, so that the log fills several segments.
        let padding = if self.world.clients.chance(10) {
            self.world.clients.below(3000) as usize
        } else {
            0
        };
        format!("{}.{}{}", self.number, self.written, "x".repeat(padding)).into()
    }

    /// `None`: the request was not sent.
    async fn perform(&self, member: u64, key: &Bytes, request: &Request) -> Option<Outcome> {
        let world = &self.world;
        let time_limit = ELECTION * (2 + world.clients.below(5) as u32);
        let prev_kv = world.clients.chance(30);
        let command = match request {
            Request::Get { serializable } => {
                let range = pb::RangeRequest {
                    key: key.clone(),
                    serializable: *serializable,
                    ..Default::default()
                };
                return match world.range(member, time_limit, range).await {
                    CallResult::Done((revision, kvs)) => {
                        Some(Outcome::Done(revision, Response::Got(kvs.first().map(kv))))
                    }
                    CallResult::Unknown => Some(Outcome::Unknown),
                    CallResult::Down => None,
                };
            }
            Request::Put(value) => Command::Put(pb::PutRequest {
                key: key.clone(),
                value: value.clone(),
                prev_kv,
                ..Default::default()
            }),
            Request::Delete => Command::DeleteRange(pb::DeleteRangeRequest {
                key: key.clone(),
                prev_kv,
                ..Default::default()
            }),
            Request::Swap(expected, value) => Command::Txn(swap(key, *expected, value)),
        };
        let previous = |found: Option<&KeyValue>| {
            if prev_kv {
                Previous::Was(found.map(kv))
            } else {
                Previous::NotAsked
            }
        };
        let (revision, reply) = match world.command(member, time_limit, command).await {
            CallResult::Done(Ok(done)) => done,
            CallResult::Done(Err(ProposeError::TooManyRequests | ProposeError::NoSpace)) => {
                return Some(Outcome::Failed);
            }
            CallResult::Done(Err(ProposeError::Unknown | ProposeError::Stopped)) | CallResult::Unknown => {
                return Some(Outcome::Unknown);
            }
            CallResult::Down => return None,
        };
        let response = match reply {
            Ok(Reply::Put(put)) => Response::Put(previous(put.prev_kv.as_ref())),
            Ok(Reply::DeleteRange(deleted)) if deleted.deleted == 0 => Response::NotDeleted,
            Ok(Reply::DeleteRange(deleted)) => Response::Deleted(previous(deleted.prev_kvs.first())),
            Ok(Reply::Txn(txn)) if txn.succeeded => Response::Swapped,
            Ok(Reply::Txn(txn)) => match txn.responses.first().and_then(|first| first.response.as_ref()) {
                Some(TxnResult::ResponseRange(found)) => Response::NotSwapped(found.kvs.first().map(kv)),
                _ => return self.invalid_request(&txn),
            },
            other => return self.invalid_request(&other),
        };
        Some(Outcome::Done(revision, response))
    }

    fn invalid_request(&self, response: &dyn std::fmt::Debug) -> Option<Outcome> {
        self.world
            .env
            .trace
            .fail(format_args!("a response of another kind: {response:?}"));
        None
    }
}

pub fn kv(found: &KeyValue) -> Kv {
    Kv {
        value: found.value.clone(),
        create_revision: found.create_revision,
        mod_revision: found.mod_revision,
        version: found.version,
    }
}

fn swap(key: &Bytes, expected: Option<i64>, value: &Bytes) -> pb::TxnRequest {
    use pb::compare::{CompareResult, CompareTarget, TargetUnion};
    let op = |request| pb::RequestOp { request: Some(request) };
    pb::TxnRequest {
        compare: vec![pb::Compare {
            result: CompareResult::Equal as i32,
            target: CompareTarget::Mod as i32,
            key: key.clone(),
            target_union: Some(TargetUnion::ModRevision(expected.unwrap_or(0))),
            ..Default::default()
        }],
        success: vec![op(TxnOp::RequestPut(pb::PutRequest {
            key: key.clone(),
            value: value.clone(),
            ..Default::default()
        }))],
        failure: vec![op(TxnOp::RequestRange(pb::RangeRequest {
            key: key.clone(),
            ..Default::default()
        }))],
    }
}
