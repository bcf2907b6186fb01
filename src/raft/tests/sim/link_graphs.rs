//! Every graph of links between three to five members, up to symmetry and with each position of the leader.

use crate::lasting::{Fault, connected_majorities, served_during};
use std::collections::BTreeSet;

/// The links that are cut, each with its lower member first.
type Cuts = BTreeSet<(u64, u64)>;

/// One graph of each shape. Member 1 leads, and the others are interchangeable.
fn graphs(size: u64) -> BTreeSet<Cuts> {
    let links: Vec<(u64, u64)> = (1..size)
        .flat_map(|one| (one + 1..=size).map(move |other| (one, other)))
        .collect();
    let mut orders = vec![vec![1]];
    for member in 2..=size {
        let insertions =
            |order: Vec<u64>| (1..=order.len()).map(move |at| [&order[..at], &[member], &order[at..]].concat());
        orders = orders.into_iter().flat_map(insertions).collect();
    }
    let renamed = |bits: u32, order: &[u64]| -> Cuts {
        let cut = links.iter().enumerate().filter(|(at, _)| bits >> at & 1 == 1);
        let ends = cut.map(|(_, (one, other))| (order[*one as usize - 1], order[*other as usize - 1]));
        ends.map(|(one, other)| (one.min(other), one.max(other))).collect()
    };
    let canonical = |bits| orders.iter().map(|order| renamed(bits, order)).min().unwrap();
    (0..1 << links.len()).map(canonical).collect()
}

/// Checks that every member of every connected majority is served.
fn check_all(size: u64, fault: fn(u64, u64) -> Fault) {
    for (seed, cuts) in (0..).zip(graphs(size)) {
        let faults: Vec<Fault> = cuts.iter().map(|(one, other)| fault(*one, *other)).collect();
        let promised: BTreeSet<u64> = connected_majorities(size, &faults).into_iter().flatten().collect();
        if promised.is_empty() {
            continue;
        }
        let served = served_during(seed, size, &faults).unwrap();
        assert!(served.is_superset(&promised), "{faults:?}: only {served:?} are served");
    }
}

#[test]
fn the_graphs_are_all_the_rooted_ones() {
    assert_eq!([3, 4, 5].map(|size| graphs(size).len()), [6, 20, 90]);
}

#[test]
fn every_connected_majority_of_three_or_four_serves() {
    let backwards = |one, other| Fault::OneWay(other, one);
    for fault in [Fault::Cut, Fault::OneWay, backwards] {
        check_all(3, fault);
        check_all(4, fault);
    }
}

#[test]
fn every_connected_majority_of_five_serves() {
    check_all(5, Fault::Cut);
}
