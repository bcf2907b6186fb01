//! Searches for an order of all operations on a key in which each takes effect between its call and its response, and
//! every response is right.
//!
//! This is the algorithm of Wing and Gong. It looks at the operations that may come next, which are those that were
//! called before any remaining one was served. It applies one that the key's state allows, and repeats that. If none
//! is possible, it undoes the last choice. With Lowe's improvement it remembers each combination of operations done and
//! state that it has reached, so that it never searches from there twice. Each key is searched separately, because keys
//! are independent of each other.
//!
//! Revisions leave the search few choices. Changes with a known revision happen in the order of their revisions. An
//! response with revision R comes after all changes up to R and before all later ones. Only the places of operations
//! with an unknown outcome are open.
//!
//! If a client or watcher saw the value of such an operation, it certainly happened, at the revision that was seen, and
//! the search treats it as a change that got no response. Without a [`Truth`] the others are *loose*: each may
//! happen at any time after its call, or never. A few of them cost little. With hundreds on one key the search may
//! reach its step limit, which it reports as a violation.

use std::collections::{HashMap, HashSet};

use bytes::Bytes;

use super::history::{Change, History, Kv, Op, Outcome, Previous, Request, Response, Time, check_shape};
use super::{Truth, Violation};

/// Checks all operations except serializable reads, which may return old data.
pub fn check(history: &History, truth: Option<&Truth>) -> Result<(), Violation> {
    check_shape(history)?;
    let mut keys: HashMap<&Bytes, Vec<&Op>> = HashMap::new();
    for op in &history.ops {
        keys.entry(&op.key).or_default().push(op);
    }
    for (key, ops) in keys {
        Register::of(key, &ops, truth)?.search()?;
    }
    Ok(())
}

/// The operations on one key.
struct Register<'a> {
    key: &'a Bytes,
    items: Vec<Item<'a>>,
    /// Sorted by the time of their calls.
    loose: Vec<Loose<'a>>,
    /// The revisions of all items that change the key, ascending.
    revisions: Vec<i64>,
    /// A number for every value that an operation writes.
    numbers: HashMap<&'a Bytes, u32>,
    /// The highest version that a client or watcher saw.
    version_max: i64,
}

/// An operation that certainly happened.
#[derive(Clone)]
struct Item<'a> {
    called: Time,
    /// `None` if it got no response.
    returned: Option<Time>,
    before: Before<'a>,
    effect: Effect,
    /// The written value, if a client or watcher saw that. The version tells how many writes came before, including
    /// unseen ones.
    wrote: Option<&'a Kv>,
    /// The revision of the change. For an operation that changes nothing, the revision of its response.
    revision: i64,
    /// `None` for a deletion of which only the event is known.
    op: Option<&'a Op>,
}

/// The value that the key must have before an operation.
#[derive(Clone, Copy)]
enum Before<'a> {
    Whatever,
    Something,
    This(&'a Option<Kv>),
    /// A value with this modification revision, or nothing if `None`.
    At(Option<i64>),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Effect {
    None,
    /// Writes the value with this number.
    Put(u32),
    Delete,
}

/// An operation with an unknown outcome that may have happened without any client or watcher seeing it.
struct Loose<'a> {
    called: Time,
    request: &'a Request,
}

/// The number for the value of any loose operation. No client or watcher ever saw such a value.
const UNSEEN: u32 = u32::MAX;

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
struct State {
    held: Option<Held>,
    /// The number of known changes that have happened.
    changes: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Held {
    value: u32,
    /// `None` if a loose operation wrote the value.
    mod_revision: Option<i64>,
    create_revision: Option<i64>,
    version: i64,
}

impl<'a> Register<'a> {
    fn of(key: &'a Bytes, ops: &[&'a Op], truth: Option<&'a Truth>) -> Result<Self, Violation> {
        let truth = truth.filter(|truth| truth.keys.contain(key));
        let seen = seen_values(ops, truth)?;
        let mut numbers = HashMap::new();
        for (number, op) in (0..).zip(ops) {
            if let Some(value) = op.value() {
                numbers.insert(value, number);
            }
        }
        let mut register = Self {
            key,
            items: Vec::new(),
            loose: Vec::new(),
            revisions: Vec::new(),
            numbers,
            version_max: seen.values().map(|kv| kv.version).max().unwrap_or(0),
        };
        for op in ops {
            match &op.outcome {
                Outcome::Failed => {}
                // A serializable read may be old. Here it only counts for the values that were seen.
                Outcome::Done(..) if op.is_serializable() => {}
                Outcome::Done(revision, response) => {
                    let item = register.responded(op, *revision, response)?;
                    let wrote = op.value().and_then(|value| seen.get(value).copied());
                    register.items.push(Item { wrote, ..item });
                }
                Outcome::Unknown => match op.value().and_then(|value| seen.get(value)) {
                    Some(kv) => register.items.push(register.without_response(op, kv)),
                    None if matches!(op.request, Request::Get { .. }) => {}
                    // The truth has no event with its value. So it never happened, or it is one of the deletions that
                    // are added below.
                    None if truth.is_some() => {}
                    None => register.loose.push(Loose {
                        called: op.called,
                        request: &op.request,
                    }),
                },
            }
        }
        if let Some(truth) = truth {
            register.add_deletions_of_unknown_origin(ops, truth);
        }
        register.loose.sort_by_key(|loose| loose.called);
        let changes = register.items.iter().filter(|item| item.effect != Effect::None);
        register.revisions = changes.map(|item| item.revision).collect();
        register.revisions.sort_unstable();
        if let Some(twice) = register.revisions.windows(2).find(|pair| pair[0] == pair[1]) {
            return Err(register.wrong(&format!("was changed twice at revision {}", twice[0])));
        }
        register.narrow();
        Ok(register)
    }

    /// Narrows the time between call and response of each item by means of the revisions, which leaves the search fewer
    /// choices. An item takes effect after the call of every change with a lower revision, and before the response of
    /// every change with a higher one.
    fn narrow(&mut self) {
        let mut in_turn: Vec<usize> = (0..self.items.len()).collect();
        // A read with the revision of a change comes after that change.
        in_turn.sort_by_key(|item| (self.items[*item].revision, self.items[*item].effect == Effect::None));
        let mut earliest = 0;
        for item in &in_turn {
            let item = &mut self.items[*item];
            item.called = item.called.max(earliest);
            if item.effect != Effect::None {
                earliest = item.called;
            }
        }
        let mut latest: Option<Time> = None;
        for item in in_turn.iter().rev() {
            let item = &mut self.items[*item];
            item.returned = match (item.returned, latest) {
                (Some(returned), Some(latest)) => Some(returned.min(latest)),
                (one, other) => one.or(other),
            };
            if item.effect != Effect::None {
                latest = item.returned;
            }
        }
    }

    fn responded(&self, op: &'a Op, revision: i64, response: &'a Response) -> Result<Item<'a>, Violation> {
        let put = Effect::Put(self.number(op));
        let (before, effect) = match (response, &op.request) {
            (Response::Got(found), _) => (Before::This(found), Effect::None),
            (Response::Put(Previous::NotAsked), _) => (Before::Whatever, put),
            (Response::Put(Previous::Was(found)), _) => (Before::This(found), put),
            (Response::Swapped, Request::Swap(expected, _)) => (Before::At(*expected), put),
            (Response::NotSwapped(found), Request::Swap(expected, _)) => {
                if found.as_ref().map(|kv| kv.mod_revision) == *expected {
                    return Err(self.wrong(&format!("should have been swapped: {op:?}")));
                }
                (Before::This(found), Effect::None)
            }
            (Response::Swapped | Response::NotSwapped(_), _) => {
                return Err(self.wrong("was swapped by another request"));
            }
            (Response::Deleted(Previous::NotAsked), _) => (Before::Something, Effect::Delete),
            (Response::Deleted(Previous::Was(found)), _) => {
                if found.is_none() {
                    return Err(self.wrong(&format!("was deleted although it was absent: {op:?}")));
                }
                (Before::This(found), Effect::Delete)
            }
            (Response::NotDeleted, _) => (Before::This(&None), Effect::None),
        };
        Ok(Item {
            called: op.called,
            returned: Some(op.returned),
            before,
            effect,
            wrote: None,
            revision,
            op: Some(op),
        })
    }

    /// A write without a response whose value a client or watcher saw.
    fn without_response(&self, op: &'a Op, wrote: &'a Kv) -> Item<'a> {
        Item {
            called: op.called,
            returned: None,
            before: match &op.request {
                Request::Swap(expected, _) => Before::At(*expected),
                _ => Before::Whatever,
            },
            effect: Effect::Put(self.number(op)),
            wrote: Some(wrote),
            revision: wrote.mod_revision,
            op: Some(op),
        }
    }

    /// Adds the deletions in `truth` that no response confirms. Each came from one of the deletions with an unknown
    /// outcome, but the event does not tell from which. So each may have happened at any time after the first of their
    /// calls.
    fn add_deletions_of_unknown_origin(&mut self, ops: &[&'a Op], truth: &Truth) {
        let unknown = ops
            .iter()
            .filter(|op| (&op.request, &op.outcome) == (&Request::Delete, &Outcome::Unknown));
        let Some(called) = unknown.map(|op| op.called).min() else {
            return;
        };
        let known: HashSet<i64> = ops.iter().filter_map(|op| op.changed_at()).collect();
        let deletions = truth.of(self.key).filter(|event| event.change == Change::Delete);
        for event in deletions.filter(|event| !known.contains(&event.revision)) {
            self.items.push(Item {
                called,
                returned: None,
                before: Before::Something,
                effect: Effect::Delete,
                wrote: None,
                revision: event.revision,
                op: None,
            });
        }
    }

    fn number(&self, op: &Op) -> u32 {
        op.value()
            .and_then(|value| self.numbers.get(value))
            .copied()
            .unwrap_or(UNSEEN)
    }

    /// The state after `item`, or `None` if it cannot be next.
    fn after(&self, state: State, item: &Item<'_>) -> Option<State> {
        let next = self.revisions.get(state.changes).copied();
        let in_turn = match item.effect {
            Effect::None => {
                let last = state.changes.checked_sub(1).map(|last| self.revisions[last]);
                last.is_none_or(|last| last <= item.revision) && next.is_none_or(|next| next > item.revision)
            }
            Effect::Put(_) | Effect::Delete => next == Some(item.revision),
        };
        let held = state.held.as_ref();
        let fits = match item.before {
            Before::Whatever => true,
            Before::Something => held.is_some(),
            Before::At(revision) => match held {
                Some(held) => revision.is_some_and(|revision| self.may_be_at(held, revision)),
                None => revision.is_none(),
            },
            Before::This(None) => held.is_none(),
            Before::This(Some(kv)) => held.is_some_and(|held| self.is(held, kv)),
        };
        if !in_turn || !fits {
            return None;
        }
        let held = match item.effect {
            Effect::None => return Some(state),
            Effect::Put(value) => {
                let held = put(state.held, value, Some(item.revision));
                if item.wrote.is_some_and(|kv| !self.is(&held, kv)) {
                    return None;
                }
                Some(held)
            }
            Effect::Delete => None,
        };
        Some(State {
            held,
            changes: state.changes + 1,
        })
    }

    /// The state after a loose operation, or `None` if that is impossible or makes no difference.
    fn after_loose(&self, state: State, request: &Request) -> Option<State> {
        let held = match (request, state.held) {
            (Request::Put(_), held) => Some(put(held, UNSEEN, None)),
            (Request::Swap(None, _), None) => Some(put(None, UNSEEN, None)),
            (Request::Swap(Some(expected), _), Some(held)) if self.may_be_at(&held, *expected) => {
                Some(put(Some(held), UNSEEN, None))
            }
            (Request::Delete, Some(_)) => None,
            (Request::Swap(..) | Request::Delete | Request::Get { .. }, _) => return None,
        };
        // One unseen value after another only raises the version. That is useless above the highest version seen.
        let was_unseen = state.held.is_some_and(|held| held.value == UNSEEN);
        let is_pointless = was_unseen && held.is_some_and(|held| held.version > self.version_max);
        (!is_pointless).then_some(State { held, ..state })
    }

    /// Whether the modification revision of `held` may be `revision`. That of an unseen value is unknown, but it
    /// differs from those of all known changes.
    fn may_be_at(&self, held: &Held, revision: i64) -> bool {
        match held.mod_revision {
            Some(modified) => modified == revision,
            None => self.revisions.binary_search(&revision).is_err(),
        }
    }

    fn is(&self, held: &Held, kv: &Kv) -> bool {
        self.numbers.get(&kv.value) == Some(&held.value)
            && held.mod_revision == Some(kv.mod_revision)
            && held.create_revision.is_none_or(|created| created == kv.create_revision)
            && held.version == kv.version
    }

    fn wrong(&self, what: &str) -> Violation {
        Violation(format!("key {} {what}", self.key.escape_ascii()))
    }
}

fn put(held: Option<Held>, value: u32, revision: Option<i64>) -> Held {
    Held {
        value,
        mod_revision: revision,
        create_revision: held.map_or(revision, |held| held.create_revision),
        version: held.map_or(1, |held| held.version + 1),
    }
}

/// All values that a client or watcher saw, with their revisions and versions.
fn seen_values<'a>(ops: &[&'a Op], truth: Option<&'a Truth>) -> Result<HashMap<&'a Bytes, &'a Kv>, Violation> {
    let found = ops
        .iter()
        .filter_map(|op| op.saw())
        .filter_map(|(found, _)| found.as_ref());
    let key = ops.first().map(|op| &op.key);
    let events = truth.zip(key).into_iter().flat_map(|(truth, key)| truth.of(key));
    let told = events.filter_map(|event| match &event.change {
        Change::Put(kv) => Some(kv),
        Change::Delete => None,
    });
    let mut seen = HashMap::new();
    for kv in found.chain(told) {
        let known = *seen.entry(&kv.value).or_insert(kv);
        if known != kv {
            return Err(Violation(format!("the same write was seen as {known:?} and as {kv:?}")));
        }
    }
    Ok(seen)
}

mod search;

#[cfg(test)]
mod tests;
