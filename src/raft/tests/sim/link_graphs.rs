//! Every graph of links between three to five members, up to symmetry and with each position of the leader. Also its
//! combinations with members that are down or hang.

use crate::lasting::{Fault, connected_majorities, served_after_stores_hang, served_during};
use std::collections::BTreeSet;

/// The links that are cut, each with its lower member first.
type Cuts = BTreeSet<(u64, u64)>;

/// What can be wrong with one member.
const MEMBER_FAULTS: [fn(u64) -> Fault; 3] = [Fault::Down, Fault::DiskHangs, Fault::ApplyHangs];

/// Members, each with an index into [`MEMBER_FAULTS`].
type FaultyMembers = BTreeSet<(u64, usize)>;

/// As many as the search draws for five members.
const COMBINED_FAULTS_MAX: usize = 6;

/// Every renaming of the members that keeps member 1.
fn orders(size: u64) -> Vec<Vec<u64>> {
    let mut orders = vec![vec![1]];
    for member in 2..=size {
        let insertions =
            |order: Vec<u64>| (1..=order.len()).map(move |at| [&order[..at], &[member], &order[at..]].concat());
        orders = orders.into_iter().flat_map(insertions).collect();
    }
    orders
}

fn renamed(cuts: &Cuts, order: &[u64]) -> Cuts {
    let ends = cuts
        .iter()
        .map(|(one, other)| (order[*one as usize - 1], order[*other as usize - 1]));
    ends.map(|(one, other)| (one.min(other), one.max(other))).collect()
}

/// One graph of each shape. Member 1 leads, and the others are interchangeable.
fn graphs(size: u64) -> BTreeSet<Cuts> {
    let links: Vec<(u64, u64)> = (1..size)
        .flat_map(|one| (one + 1..=size).map(move |other| (one, other)))
        .collect();
    let orders = orders(size);
    let canonical = |bits: u32| {
        let cut = links.iter().enumerate().filter(|(at, _)| bits >> at & 1 == 1);
        let cuts: Cuts = cut.map(|(_, link)| *link).collect();
        orders.iter().map(|order| renamed(&cuts, order)).min().unwrap()
    };
    (0..1 << links.len()).map(canonical).collect()
}

/// Every way to give each member one fault or none.
fn faulty_members(size: u64) -> Vec<FaultyMembers> {
    let mut all = vec![FaultyMembers::new()];
    for member in 1..=size {
        for others in all.clone() {
            let with_fault = |fault| others.iter().copied().chain([(member, fault)]).collect();
            all.extend((0..MEMBER_FAULTS.len()).map(with_fault));
        }
    }
    all
}

/// One combination of each shape that leaves a connected majority.
fn combinations(size: u64) -> Vec<Vec<Fault>> {
    let orders = orders(size);
    let faulty_members = faulty_members(size);
    let mut shapes = BTreeSet::new();
    for cuts in graphs(size) {
        // A member that is down has no link to cut.
        let is_cut_and_down = |(member, fault): &(u64, usize)| {
            let is_cut = cuts.iter().any(|(one, other)| [one, other].contains(&member));
            is_cut && MEMBER_FAULTS[*fault](*member) == Fault::Down(*member)
        };
        for members in &faulty_members {
            if cuts.len() + members.len() > COMBINED_FAULTS_MAX || members.iter().any(is_cut_and_down) {
                continue;
            }
            let shape = |order: &Vec<u64>| {
                let members = members.iter().map(|(id, fault)| (order[*id as usize - 1], *fault));
                (renamed(&cuts, order), members.collect::<FaultyMembers>())
            };
            shapes.extend(orders.iter().map(shape).min());
        }
    }
    let faults = |(cuts, members): (Cuts, FaultyMembers)| -> Vec<Fault> {
        let of_links = cuts.into_iter().map(|(one, other)| Fault::Cut(one, other));
        let of_members = members.into_iter().map(|(id, fault)| MEMBER_FAULTS[fault](id));
        of_links.chain(of_members).collect()
    };
    let has_majority = |faults: &Vec<Fault>| !connected_majorities(size, faults).is_empty();
    shapes.into_iter().map(faults).filter(has_majority).collect()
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

/// The search needs thousands of seeds to draw a given combination of four faults.
#[test]
fn every_combination_with_faulty_members_serves_a_majority() {
    for (size, count) in [(3, 67), (4, 158), (5, 1673)] {
        let combinations = combinations(size);
        assert_eq!(combinations.len(), count);
        let failure = |(seed, faults): (u64, &Vec<Fault>)| served_after_stores_hang(seed, size, faults).err();
        let failures: Vec<String> = (0..).zip(&combinations).filter_map(failure).collect();
        assert!(failures.is_empty(), "{size} members: {failures:#?}");
    }
}
