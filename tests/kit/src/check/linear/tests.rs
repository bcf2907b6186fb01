use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;

use super::*;
use crate::check::sample::{Bug, Plan, carry_out, plans, truth};
use crate::check::{all, revisions};

const GET: Request = Request::Get { serializable: false };

fn op(called: Time, returned: Time, request: Request, outcome: Outcome) -> Op {
    Op {
        client: 0,
        key: "k".into(),
        called,
        returned,
        request,
        outcome,
    }
}

fn put(value: &'static str) -> Request {
    Request::Put(value.into())
}

fn put_done(revision: i64) -> Outcome {
    Outcome::Done(revision, Response::Put(Previous::NotAsked))
}

fn kv(value: &'static str, mod_revision: i64, create_revision: i64, version: i64) -> Option<Kv> {
    Some(Kv {
        value: value.into(),
        create_revision,
        mod_revision,
        version,
    })
}

fn got(revision: i64, found: Option<Kv>) -> Outcome {
    Outcome::Done(revision, Response::Got(found))
}

fn verify(ops: Vec<Op>) -> Result<(), Violation> {
    check(&History { ops }, None)
}

#[test]
fn a_write_of_unknown_outcome_may_come_late_or_never() {
    let first = op(0, 1, put("a"), put_done(2));
    let unknown = op(2, 3, put("b"), Outcome::Unknown);
    let old = |called| op(called, called + 1, GET, got(2, kv("a", 2, 2, 1)));
    let new = |called| op(called, called + 1, GET, got(3, kv("b", 3, 2, 2)));
    verify(vec![first.clone(), unknown.clone()]).unwrap();
    verify(vec![first.clone(), unknown.clone(), old(4)]).unwrap();
    verify(vec![first.clone(), unknown.clone(), old(10), new(20)]).unwrap();
    // A value that was seen cannot disappear again.
    verify(vec![first.clone(), unknown.clone(), new(10), old(20)]).unwrap_err();
    // A write cannot take effect before its call.
    verify(vec![first, op(30, 31, put("b"), Outcome::Unknown), new(10)]).unwrap_err();
}

#[test]
fn unseen_operations_explain_what_is_there_later() {
    let first = op(0, 1, put("a"), put_done(2));
    let absent = op(8, 9, GET, got(3, None));
    verify(vec![first.clone(), absent.clone()]).unwrap_err();
    let delete = op(2, 3, Request::Delete, Outcome::Unknown);
    verify(vec![first.clone(), delete.clone(), absent.clone()]).unwrap();
    verify(vec![
        first.clone(),
        op(20, 21, Request::Delete, Outcome::Unknown),
        absent,
    ])
    .unwrap_err();

    let third = op(8, 9, put("c"), put_done(4));
    let counted = op(10, 11, GET, got(4, kv("c", 4, 2, 3)));
    verify(vec![first.clone(), third.clone(), counted.clone()]).unwrap_err();
    let unseen = op(2, 3, put("b"), Outcome::Unknown);
    verify(vec![first.clone(), unseen, third.clone(), counted.clone()]).unwrap();
    let swap = |expected| op(2, 3, Request::Swap(Some(expected), "b".into()), Outcome::Unknown);
    verify(vec![first.clone(), swap(2), third.clone(), counted.clone()]).unwrap();
    verify(vec![first, swap(1), third, counted]).unwrap_err();
}

#[test]
fn a_failed_operation_did_nothing() {
    let first = op(0, 1, put("a"), put_done(2));
    let failed = op(2, 3, put("b"), Outcome::Failed);
    verify(vec![
        first.clone(),
        failed.clone(),
        op(4, 5, GET, got(2, kv("a", 2, 2, 1))),
    ])
    .unwrap();
    verify(vec![first, failed, op(4, 5, GET, got(3, kv("b", 3, 2, 2)))]).unwrap_err();
}

#[test]
fn a_swap_sees_what_it_replaces() {
    let first = op(0, 1, put("a"), put_done(2));
    let swap = |expected, outcome| op(2, 3, Request::Swap(expected, "b".into()), outcome);
    let swapped = Outcome::Done(3, Response::Swapped);
    let not_swapped = Outcome::Done(2, Response::NotSwapped(kv("a", 2, 2, 1)));
    verify(vec![first.clone(), swap(Some(2), swapped.clone())]).unwrap();
    verify(vec![first.clone(), swap(None, swapped)]).unwrap_err();
    verify(vec![first.clone(), swap(None, not_swapped.clone())]).unwrap();
    verify(vec![first, swap(Some(2), not_swapped)]).unwrap_err();
}

#[test]
fn the_message_names_what_can_not_be_next() {
    let text = verify(vec![op(0, 1, put("a"), put_done(2)), op(4, 5, GET, got(2, None))])
        .unwrap_err()
        .to_string();
    assert!(text.contains("after 1 of 2 operations it holds version 1"), "{text}");
    assert!(text.ends_with("[4..5] client 0 k get -> nothing @2"), "{text}");
}

/// 50,000 operations of six clients on two keys. With a record of events, about one operation in five has an unknown
/// outcome. Without the record, one in a hundred has.
#[test]
fn the_search_terminates_on_a_long_history() {
    let mut runner = TestRunner::deterministic();
    let mut draw = |certain| plans(1000, certain).new_tree(&mut runner).unwrap().current();
    let uncertain = draw(false);
    let certain = draw(true);
    let mut odd = uncertain.iter().cycle();
    let mostly_certain = certain.iter().cycle().enumerate();
    let mostly_certain: Vec<_> = mostly_certain
        .map(|(number, plan)| if number % 20 == 0 { odd.next().unwrap() } else { plan })
        .take(50_000)
        .cloned()
        .collect();
    let uncertain: Vec<_> = uncertain.iter().cycle().take(50_000).cloned().collect();
    for (plans, told) in [(uncertain, true), (mostly_certain, false)] {
        let (history, events) = carry_out(&plans, Bug::None);
        let truth = truth(events);
        all(&history, told.then_some(&truth), &[]).unwrap();
    }
}

/// Operations on the same key that were served before `op` was called.
fn before<'a>(history: &'a History, op: &'a Op) -> impl Iterator<Item = &'a Op> {
    let earlier = move |other: &&Op| other.key == op.key && other.returned < op.called;
    history.ops.iter().filter(earlier)
}

/// The number of an operation that is known to change something.
fn one_that_changes(plans: &[Plan], pick: prop::sample::Index) -> Option<usize> {
    let (history, _) = carry_out(plans, Bug::None);
    let changes = |number: &usize| history.ops[*number].changed_at().is_some();
    let numbers: Vec<usize> = (0..plans.len()).filter(changes).collect();
    (!numbers.is_empty()).then(|| numbers[pick.index(numbers.len())])
}

proptest! {
    #[test]
    fn what_a_correct_store_leaves_behind_is_accepted(plans in plans(60, false)) {
        let (history, events) = carry_out(&plans, Bug::None);
        let truth = truth(events);
        prop_assert_eq!(all(&history, Some(&truth), &[]), Ok(()));
        prop_assert_eq!(all(&history, None, &[]), Ok(()));
    }

    /// The read returns a state that did exist, but it was called after a later change had been acknowledged.
    #[test]
    fn a_stale_read_is_found(plans in plans(60, true), pick in any::<prop::sample::Index>()) {
        let (mut history, events) = carry_out(&plans, Bug::None);
        let truth = truth(events);
        let gets: Vec<usize> = (0..history.ops.len())
            .filter(|number| history.ops[*number].request == GET)
            .filter(|number| before(&history, &history.ops[*number]).any(|op| op.changed_at().is_some()))
            .collect();
        if gets.is_empty() { return Ok(()) }
        let number = gets[pick.index(gets.len())];
        let op = &history.ops[number];
        let changed = before(&history, op).filter_map(Op::changed_at).max().unwrap();
        let old = truth.at(&op.key, changed - 1).cloned();
        history.ops[number].outcome = got(changed - 1, old);
        prop_assert!(check(&history, None).is_err());
        prop_assert!(revisions::check(&history, None).is_err());
    }

    #[test]
    fn a_lost_write_is_found(plans in plans(60, true), pick in any::<prop::sample::Index>()) {
        let Some(number) = one_that_changes(&plans, pick) else { return Ok(()) };
        let (history, events) = carry_out(&plans, Bug::Loses(number));
        let lost = &history.ops[number];
        prop_assert!(revisions::check(&history, Some(&truth(events))).is_err());
        // Without the record of events, the loss shows only if the next operation on the key returns what it held.
        let later = |op: &&Op| op.key == lost.key && op.called > lost.returned && !op.is_serializable();
        let next = history.ops.iter().filter(later).min_by_key(|op| op.returned);
        let only = |next: &Op| {
            let between = |op: &&Op| op.key == lost.key && op.called <= next.returned && op.returned >= lost.called;
            history.ops.iter().filter(between).count() == 2
        };
        if next.is_some_and(|next| next.saw().is_some() && only(next)) {
            prop_assert!(check(&history, None).is_err());
        }
    }

    #[test]
    fn a_write_that_was_done_twice_is_found(plans in plans(60, false), pick in any::<prop::sample::Index>()) {
        let Some(number) = one_that_changes(&plans, pick) else { return Ok(()) };
        let (history, events) = carry_out(&plans, Bug::Repeats(number));
        let value = history.ops[number].value();
        let told = events.iter().filter(|event| matches!(&event.change, Change::Put(kv) if Some(&kv.value) == value));
        if told.count() == 2 {
            prop_assert!(check(&history, Some(&truth(events))).is_err());
        }
    }

    #[test]
    fn two_exchanged_writes_are_found(plans in plans(60, true), pick in any::<prop::sample::Index>()) {
        let (mut history, _) = carry_out(&plans, Bug::None);
        let changes: Vec<usize> =
            (0..history.ops.len()).filter(|number| history.ops[*number].changed_at().is_some()).collect();
        let pairs: Vec<(usize, usize)> = changes
            .iter()
            .flat_map(|one| changes.iter().map(move |other| (*one, *other)))
            .filter(|(one, other)| history.ops[*one].key == history.ops[*other].key)
            .filter(|(one, other)| history.ops[*one].returned < history.ops[*other].called)
            .collect();
        if pairs.is_empty() { return Ok(()) }
        let (one, other) = pairs[pick.index(pairs.len())];
        let revision = |number: usize| history.ops[number].changed_at().unwrap();
        let first = revision(one);
let second = revision(other);
        for (number, revision) in [(one, second), (other, first)] {
            let Outcome::Done(at, _) = &mut history.ops[number].outcome else { unreachable!() };
            *at = revision;
        }
        prop_assert!(check(&history, None).is_err());
        prop_assert!(revisions::check(&history, None).is_err());
    }
}
