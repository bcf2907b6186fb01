//! Clients whose requests cover several keys at once: transactions, deletions of ranges, and reads of all keys. Each
//! response is compared with the state of all keys at its revision.

use crate::clients::{CallResult, kv};
use crate::machine::ELECTION;
use crate::recorder::{Applied, left_by};
use crate::world::World;
use bytes::Bytes;
use quorate_kit::check::{Kv, Time};
use quorate_raft::ProposeError;
use quorate_store::command::{Command, Reply};
use quorate_types::proto::etcdserverpb as pb;
use quorate_types::proto::etcdserverpb::request_op::Request as TxnOp;
use quorate_types::proto::etcdserverpb::response_op::Response as TxnResult;
use quorate_types::proto::mvccpb::KeyValue;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use tokio::time::sleep;

/// Prefix of the keys for these clients.
const PREFIX: &[u8] = b"m/";
const PREFIX_END: &[u8] = b"m0";
const KEYS: u64 = 6;

/// All of these keys that exist.
type Pairs = BTreeMap<Bytes, Kv>;

/// A request and its result. Requests that were certainly not executed are not recorded.
#[derive(Debug)]
pub struct Completed {
    called: Time,
    returned: Time,
    what: Operation,
    /// `None`: the result is unknown.
    outcome: Option<(i64, Observed)>,
}

#[derive(Debug)]
enum Operation {
    Read {
        serializable: bool,
    },
    /// A transaction. If all keys still have the revisions that the client saw, it writes to some keys, deletes those
    /// from `above` on, and reads all keys. Otherwise it only reads all keys.
    Change {
        expected: BTreeMap<Bytes, i64>,
        put: BTreeSet<Bytes>,
        value: Bytes,
        above: Bytes,
    },
    Clear {
        from: Bytes,
        end: Bytes,
    },
}

#[derive(Debug)]
enum Observed {
    Read(Pairs),
    Changed { deleted: i64, then: Pairs },
    NotChanged(Pairs),
    Cleared(Pairs),
}

impl Completed {
    fn changed_at(&self) -> Option<i64> {
        match &self.outcome {
            Some((revision, Observed::Changed { .. })) => Some(*revision),
            Some((revision, Observed::Cleared(removed))) if !removed.is_empty() => Some(*revision),
            _ => None,
        }
    }

    fn saw(&self) -> Option<&Pairs> {
        match &self.outcome {
            Some((_, Observed::Read(seen) | Observed::NotChanged(seen) | Observed::Changed { then: seen, .. })) => {
                Some(seen)
            }
            _ => None,
        }
    }
}

fn key(number: u64) -> Bytes {
    format!("m/{number}").into()
}

/// Sends one request after the other until the simulation ends.
pub async fn run(world: Arc<World>, number: usize) {
    let random = &world.clients;
    let mut home = world.some_member();
    let mut written = 0;
    let mut known = None;
    while !world.is_over() {
        sleep(random.millis(1..world.plan.think_ms + 2)).await;
        if random.chance(20) {
            home = world.some_member();
        }
        let what = match (random.below(10), known.take()) {
            (0..6, Some(expected)) => {
                written += 1;
                // A transaction must not write a key that it deletes.
                let above = 2 + random.below(KEYS);
                Operation::Change {
                    expected,
                    put: (0..above.min(KEYS))
                        .filter(|_| random.chance(50))
                        .chain([0])
                        .map(key)
                        .collect(),
                    value: format!("{number}.{written}").into(),
                    above: key(above),
                }
            }
            (6, _) => {
                let from = random.below(KEYS);
                Operation::Clear {
                    from: key(from),
                    end: key(from + 1 + random.below(3)),
                }
            }
            (7..9, _) => Operation::Read { serializable: true },
            _ => Operation::Read { serializable: false },
        };
        let called = world.env.trace.tick();
        let Some(outcome) = perform(&world, home, &what).await else {
            home = world.some_member();
            continue;
        };
        let done = Completed {
            called,
            returned: world.env.trace.tick(),
            what,
            outcome,
        };
        world.env.trace.note(format_args!("at {home}: {done:?}"));
        let all = |seen: &Pairs| {
            let revision = |key: &Bytes| seen.get(key).map_or(0, |kv| kv.mod_revision);
            (0..KEYS).map(key).map(|key| (key.clone(), revision(&key))).collect()
        };
        known = done.saw().map(all);
        world.multi_key.lock().push(done);
    }
}

/// `None`: the request was certainly not executed.
async fn perform(world: &Arc<World>, member: u64, what: &Operation) -> Option<Option<(i64, Observed)>> {
    let time_limit = ELECTION * (2 + world.clients.below(5) as u32);
    let command = match what {
        Operation::Read { serializable } => {
            let range = pb::RangeRequest {
                serializable: *serializable,
                ..all()
            };
            return match world.range(member, time_limit, range).await {
                CallResult::Done((revision, kvs)) => Some(Some((revision, Observed::Read(pairs(&kvs))))),
                CallResult::Unknown => Some(None),
                CallResult::Down => None,
            };
        }
        Operation::Change {
            expected,
            put,
            value,
            above,
        } => Command::Txn(change(expected, put, value, above)),
        Operation::Clear { from, end } => Command::DeleteRange(pb::DeleteRangeRequest {
            key: from.clone(),
            range_end: end.clone(),
            prev_kv: true,
        }),
    };
    let (revision, reply) = match world.command(member, time_limit, command).await {
        CallResult::Done(Ok(done)) => done,
        CallResult::Down | CallResult::Done(Err(ProposeError::TooManyRequests | ProposeError::NoSpace)) => {
            return None;
        }
        CallResult::Unknown | CallResult::Done(Err(ProposeError::Unknown | ProposeError::Stopped)) => {
            return Some(None);
        }
    };
    let response = match &reply {
        Ok(Reply::DeleteRange(deleted)) if deleted.deleted == deleted.prev_kvs.len() as i64 => {
            Some(Observed::Cleared(pairs(&deleted.prev_kvs)))
        }
        Ok(Reply::Txn(txn)) => observed(txn),
        _ => None,
    };
    if response.is_none() {
        let trace = &world.env.trace;
        trace.fail(format_args!("a response of another kind: {reply:?} to {what:?}"));
    }
    response.map(|response| Some((revision, response)))
}

fn all() -> pb::RangeRequest {
    pb::RangeRequest {
        key: Bytes::from_static(PREFIX),
        range_end: Bytes::from_static(PREFIX_END),
        ..Default::default()
    }
}

fn change(expected: &BTreeMap<Bytes, i64>, put: &BTreeSet<Bytes>, value: &Bytes, above: &Bytes) -> pb::TxnRequest {
    use pb::compare::{CompareResult, CompareTarget, TargetUnion};
    let op = |request| pb::RequestOp { request: Some(request) };
    let compare = |(key, revision): (&Bytes, &i64)| pb::Compare {
        result: CompareResult::Equal as i32,
        target: CompareTarget::Mod as i32,
        key: key.clone(),
        target_union: Some(TargetUnion::ModRevision(*revision)),
        ..Default::default()
    };
    let puts = put.iter().map(|key| {
        op(TxnOp::RequestPut(pb::PutRequest {
            key: key.clone(),
            value: value.clone(),
            ..Default::default()
        }))
    });
    let delete = op(TxnOp::RequestDeleteRange(pb::DeleteRangeRequest {
        key: above.clone(),
        range_end: Bytes::from_static(PREFIX_END),
        prev_kv: false,
    }));
    let look = || op(TxnOp::RequestRange(all()));
    pb::TxnRequest {
        compare: expected.iter().map(compare).collect(),
        success: puts.chain([delete, look()]).collect(),
        failure: vec![look()],
    }
}

fn observed(txn: &pb::TxnResponse) -> Option<Observed> {
    let mut deleted = None;
    let mut seen = None;
    for response in txn.responses.iter().filter_map(|response| response.response.as_ref()) {
        match response {
            TxnResult::ResponseDeleteRange(response) => deleted = Some(response.deleted),
            TxnResult::ResponseRange(response) => seen = Some(pairs(&response.kvs)),
            _ => {}
        }
    }
    match (txn.succeeded, deleted) {
        (true, Some(deleted)) => Some(Observed::Changed { deleted, then: seen? }),
        (false, None) => Some(Observed::NotChanged(seen?)),
        _ => None,
    }
}

fn pairs(kvs: &[KeyValue]) -> Pairs {
    kvs.iter().map(|found| (found.key.clone(), kv(found))).collect()
}

/// The state after each revision that changed these keys, and the changes of each revision. A deleted key has `None`.
struct States {
    after: BTreeMap<i64, Pairs>,
    changes: BTreeMap<i64, BTreeMap<Bytes, Option<Kv>>>,
}

impl States {
    fn of<'a>(applied: impl Iterator<Item = (&'a i64, &'a Applied)>) -> Self {
        let mut states = Self {
            after: BTreeMap::from([(0, Pairs::new())]),
            changes: BTreeMap::new(),
        };
        let mut now = Pairs::new();
        for (revision, applied) in applied {
            for event in applied.events().iter().filter(|event| event.key.starts_with(PREFIX)) {
                let new = left_by(event, *revision);
                match &new {
                    Some(kv) => now.insert(event.key.clone(), kv.clone()),
                    None => now.remove(&event.key),
                };
                let changes = states.changes.entry(*revision).or_default();
                changes.insert(event.key.clone(), new);
            }
            if states.changes.contains_key(revision) {
                states.after.insert(*revision, now.clone());
            }
        }
        states
    }

    fn at(&self, revision: i64) -> &Pairs {
        let (_, there) = self.after.range(..=revision).next_back().expect("there is one of 0");
        there
    }

    fn explain(&self, done: &Completed) -> Result<(), String> {
        let Some((revision, response)) = &done.outcome else {
            return Ok(());
        };
        let there = self.at(*revision);
        let before = self.at(revision - 1);
        let changed = self.changes.get(revision);
        let nothing = BTreeMap::new();
        let changed = changed.unwrap_or(&nothing);
        let is = |expected: &BTreeMap<Bytes, i64>, state: &Pairs| {
            let revision = |key| state.get(key).map_or(0, |kv: &Kv| kv.mod_revision);
            expected.iter().all(|(key, expected)| revision(key) == *expected)
        };
        let explained = match (&done.what, response) {
            (Operation::Read { .. }, Observed::Read(seen)) => seen == there,
            (Operation::Change { expected, .. }, Observed::NotChanged(seen)) => seen == there && !is(expected, there),
            (
                Operation::Change {
                    expected,
                    put,
                    value,
                    above,
                },
                Observed::Changed { deleted, then },
            ) => {
                let removed: Vec<&Bytes> = before.range(above.clone()..).map(|(key, _)| key).collect();
                let written = |key: &Bytes| matches!(changed.get(key), Some(Some(kv)) if kv.value == value);
                is(expected, before)
                    && then == there
                    && *deleted == removed.len() as i64
                    && removed.iter().all(|key| changed.get(*key) == Some(&None))
                    && put.iter().all(written)
                    && changed.len() == put.len() + removed.len()
            }
            (Operation::Clear { from, end }, Observed::Cleared(removed)) => {
                let range = || from.clone()..end.clone();
                let expected: Pairs = before
                    .range(range())
                    .map(|(key, kv)| (key.clone(), kv.clone()))
                    .collect();
                if removed.is_empty() {
                    there.range(range()).next().is_none()
                } else {
                    *removed == expected && changed.keys().eq(removed.keys()) && changed.values().all(Option::is_none)
                }
            }
            _ => false,
        };
        if explained {
            Ok(())
        } else {
            Err(format!("{done:?}, but the state was {before:?} and then {there:?}"))
        }
    }

    /// Checks that every change was requested, and was made only once.
    fn are_accounted_for(&self, all: &[Completed]) -> Result<(), String> {
        let done_at: HashMap<i64, &Completed> =
            all.iter().filter_map(|done| Some((done.changed_at()?, done))).collect();
        let mut of_unknown_outcome = HashMap::new();
        let mut clears = 0;
        for done in all.iter().filter(|done| done.outcome.is_none()) {
            match &done.what {
                Operation::Change { value, .. } => _ = of_unknown_outcome.insert(value, done),
                Operation::Clear { .. } => clears += 1,
                Operation::Read { .. } => {}
            }
        }
        for (revision, changed) in self
            .changes
            .iter()
            .filter(|(revision, _)| !done_at.contains_key(revision))
        {
            let put = changed.values().flatten().next();
            let may_be = match put {
                Some(kv) => of_unknown_outcome.remove(&kv.value).is_some(),
                None => {
                    clears -= 1;
                    clears >= 0
                }
            };
            if !may_be {
                return Err(format!(
                    "{changed:?} of revision {revision} was not requested, or was made twice"
                ));
            }
        }
        Ok(())
    }
}

/// Checks that a request never gets an older revision than one that returned before it began.
fn real_time(all: &[Completed]) -> Result<(), String> {
    let is_ordered = |done: &&Completed| !matches!(done.what, Operation::Read { serializable: true });
    let mut completed: Vec<(Time, i64)> = all
        .iter()
        .filter(is_ordered)
        .filter_map(|done| Some((done.returned, done.outcome.as_ref()?.0)))
        .collect();
    completed.sort_unstable();
    let mut newest = 0;
    for (_, revision) in &mut completed {
        newest = newest.max(*revision);
        *revision = newest;
    }
    for done in all.iter().filter(is_ordered) {
        let Some((revision, _)) = done.outcome else { continue };
        let before = completed.partition_point(|(returned, _)| *returned < done.called);
        let least = before.checked_sub(1).map_or(0, |last| completed[last].1) + i64::from(done.changed_at().is_some());
        if revision < least {
            return Err(format!("{done:?}, called after revision {least} was returned"));
        }
    }
    Ok(())
}

/// Checks that one store that executes one request after the other could have given all responses.
pub fn verify<'a>(all: &[Completed], applied: impl Iterator<Item = (&'a i64, &'a Applied)>) -> Result<(), String> {
    let states = States::of(applied);
    all.iter().try_for_each(|done| states.explain(done))?;
    states.are_accounted_for(all)?;
    real_time(all)
}
