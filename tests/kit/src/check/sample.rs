//! Generates the histories of a correct store, or of one with a known bug.

use std::collections::{BTreeMap, HashMap};

use bytes::Bytes;
use proptest::prelude::*;

use super::{Change, Event, History, Keys, Kv, Op, Outcome, Previous, Request, Response, Time, Truth};

/// The next operation of one client.
#[derive(Clone, Debug)]
pub(super) struct Plan {
    client: usize,
    key: usize,
    kind: Kind,
    /// The times from the client's last response to this call, from the call to its effect, and from there to the
    /// response.
    ticks: [Time; 3],
    delivery: Delivery,
}

#[derive(Clone, Copy, Debug)]
enum Kind {
    Get,
    GetSerializable,
    Put,
    PutAndTell,
    SwapCurrent,
    SwapAbsent,
    Delete,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Delivery {
    Responded,
    Failed,
    /// Applied, but without a response.
    Happened,
    /// Applied long after the client gave up waiting, without a response.
    HappenedLate,
    Lost,
}

/// A bug of the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bug {
    None,
    /// The store acknowledges this operation but loses its change.
    Loses(usize),
    /// The store applies this operation again later.
    Repeats(usize),
}

pub(super) fn plans(most: usize, certain: bool) -> impl Strategy<Value = Vec<Plan>> {
    let kind = prop_oneof![
        4 => Just(Kind::Get),
        1 => Just(Kind::GetSerializable),
        3 => Just(Kind::Put),
        2 => Just(Kind::PutAndTell),
        2 => Just(Kind::SwapCurrent),
        1 => Just(Kind::SwapAbsent),
        2 => Just(Kind::Delete),
    ];
    let delivery = prop_oneof![
        12 => Just(Delivery::Responded),
        1 => Just(Delivery::Failed),
        1 => Just(Delivery::Happened),
        1 => Just(Delivery::HappenedLate),
        1 => Just(Delivery::Lost),
    ];
    let plan = (0..6usize, 0..2usize, kind, prop::array::uniform3(0..6u64), delivery);
    prop::collection::vec(plan, 1..most).prop_map(move |plans| {
        let plans = plans.into_iter().map(|(client, key, kind, ticks, delivery)| Plan {
            client,
            key,
            kind,
            ticks,
            delivery: if certain { Delivery::Responded } else { delivery },
        });
        plans.collect()
    })
}

/// Runs the plans on a store. The operation at index `n` of the history belongs to plan `n`.
pub(super) fn carry_out(plans: &[Plan], bug: Bug) -> (History, Vec<Event>) {
    let mut free: HashMap<usize, Time> = HashMap::new();
    let mut ops = Vec::new();
    // Plan numbers, ordered by the time of the effect.
    let mut effects = BTreeMap::new();
    for (number, plan) in plans.iter().enumerate() {
        let client = free.entry(plan.client).or_default();
        let called = *client + plan.ticks[0];
        let effect = called + plan.ticks[1];
        let returned = effect + plan.ticks[2];
        *client = returned + 1;
        match plan.delivery {
            Delivery::HappenedLate => effects.insert((returned + 30, number), number),
            Delivery::Failed | Delivery::Lost => None,
            Delivery::Responded | Delivery::Happened => effects.insert((effect, number), number),
        };
        if bug == Bug::Repeats(number) {
            effects.insert((returned + 5, number), number);
        }
        let value = Bytes::from(format!("v{number}"));
        ops.push(Op {
            client: plan.client,
            key: format!("k/{}", plan.key).into(),
            called,
            returned,
            request: match plan.kind {
                Kind::Get => Request::Get { serializable: false },
                Kind::GetSerializable => Request::Get { serializable: true },
                Kind::Put | Kind::PutAndTell => Request::Put(value),
                // The expected revision of `SwapCurrent` is set below, when the operation takes effect.
                Kind::SwapCurrent | Kind::SwapAbsent => Request::Swap(None, value),
                Kind::Delete => Request::Delete,
            },
            outcome: match plan.delivery {
                Delivery::Failed => Outcome::Failed,
                _ => Outcome::Unknown,
            },
        });
    }
    let mut store = Store {
        revision: 1,
        held: HashMap::new(),
        events: Vec::new(),
    };
    for number in effects.into_values() {
        let op = &mut ops[number];
        let plan = &plans[number];
        if let (Kind::SwapCurrent, Request::Swap(expected, _)) = (plan.kind, &mut op.request) {
            *expected = store.held.get(&op.key).map(|kv| kv.mod_revision);
        }
        let before = store.held.get(&op.key).cloned();
        let response = store.apply(op, matches!(plan.kind, Kind::PutAndTell | Kind::Delete));
        let revision = store.revision;
        if bug == Bug::Loses(number) && op_changes(&response) {
            store.events.pop();
            match before {
                Some(kv) => store.held.insert(op.key.clone(), kv),
                None => store.held.remove(&op.key),
            };
        }
        if plan.delivery == Delivery::Responded && op.outcome == Outcome::Unknown {
            op.outcome = Outcome::Done(revision, response);
        }
    }
    (History { ops }, store.events)
}

pub(super) fn truth(events: Vec<Event>) -> Truth {
    Truth::new(Keys::prefix("k/"), events).unwrap()
}

fn op_changes(response: &Response) -> bool {
    matches!(response, Response::Put(_) | Response::Swapped | Response::Deleted(_))
}

struct Store {
    revision: i64,
    held: HashMap<Bytes, Kv>,
    events: Vec<Event>,
}

impl Store {
    fn apply(&mut self, op: &Op, tells: bool) -> Response {
        let found = self.held.get(&op.key).cloned();
        let previous = if tells {
            Previous::Was(found.clone())
        } else {
            Previous::NotAsked
        };
        match &op.request {
            Request::Get { .. } => Response::Got(found),
            Request::Put(value) => {
                self.put(op, value);
                Response::Put(previous)
            }
            Request::Swap(expected, value) => {
                if found.as_ref().map(|kv| kv.mod_revision) != *expected {
                    return Response::NotSwapped(found);
                }
                self.put(op, value);
                Response::Swapped
            }
            Request::Delete if found.is_none() => Response::NotDeleted,
            Request::Delete => {
                self.revision += 1;
                self.held.remove(&op.key);
                self.tell(op, Change::Delete, found);
                Response::Deleted(previous)
            }
        }
    }

    fn put(&mut self, op: &Op, value: &Bytes) {
        self.revision += 1;
        let found = self.held.get(&op.key).cloned();
        let kv = Kv {
            value: value.clone(),
            mod_revision: self.revision,
            create_revision: found.as_ref().map_or(self.revision, |kv| kv.create_revision),
            version: found.as_ref().map_or(1, |kv| kv.version + 1),
        };
        self.held.insert(op.key.clone(), kv.clone());
        self.tell(op, Change::Put(kv), found);
    }

    fn tell(&mut self, op: &Op, change: Change, before: Option<Kv>) {
        self.events.push(Event {
            revision: self.revision,
            key: op.key.clone(),
            change,
            previous: Previous::Was(before),
        });
    }
}
