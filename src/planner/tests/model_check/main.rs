//! The controller's decisions in every state that a small cluster can reach.
//!
//! * [`model`] — the cluster, and what it does by itself; [`faults`] — faults of users, Nodes and disks;
//! * [`observer`] — the controller's view of it; [`actions`] — the effects of actions, and the forbidden ones;
//! * [`disasters`] — reinstallations, forced starts and lost volumes; [`rules`] — the decisions under test;
//! * [`promises`] — what readiness and the release of a volume imply;
//! * [`search`] — visits all states; [`bugs`] — controllers that it must convict;
//! * [`tasks`] — the same for restores and recoveries.

#![allow(clippy::unwrap_used)]

mod actions;
mod bugs;
mod disasters;
mod faults;
mod model;
mod observer;
mod promises;
mod rules;
mod search;
mod tasks;

use std::time::Instant;

use bugs::{BUGS, DISASTER_BUGS, PROMISE_BUGS};
use model::{Model, Owner};
use rules::{REAL, Rules};
use search::{FaultBudget, Search};

const USERS: Owner = Owner::User { before_raise: None };

fn owned(desired: u8) -> Owner {
    Owner::Controller { desired }
}

fn fault_budget(scales: u8, faults: u8, late: u8) -> FaultBudget {
    FaultBudget {
        scales,
        faults,
        late,
        disasters: 0,
        moves: 0,
    }
}

fn disasters(disasters: u8, fault_budget: FaultBudget) -> FaultBudget {
    FaultBudget {
        disasters,
        ..fault_budget
    }
}

fn moves(moves: u8, fault_budget: FaultBudget) -> FaultBudget {
    FaultBudget { moves, ..fault_budget }
}

fn check(founders: u8, owner: Owner, fault_budget: FaultBudget) {
    let begun = Instant::now();
    match Search::new(REAL).run(Model::new(founders, owner), fault_budget) {
        Ok(states) => println!(
            "{founders} founders, {owner:?}, {fault_budget:?}: {states} states in {:?}",
            begun.elapsed()
        ),
        Err(found) => panic!(
            "{founders} founders, {owner:?}, {fault_budget:?}: {}\n{}",
            found.what, found.trace
        ),
    }
}

#[test]
fn a_statefulset_of_the_chart_is_safe_and_ends_as_desired() {
    check(3, USERS, fault_budget(1, 1, 0));
    check(1, USERS, fault_budget(1, 1, 0));
}

#[test]
fn a_cluster_of_its_own_is_safe_and_ends_as_desired() {
    check(3, owned(3), fault_budget(1, 1, 0));
    check(1, owned(1), fault_budget(1, 1, 0));
}

#[test]
fn late_requests_do_no_harm() {
    check(3, USERS, fault_budget(1, 0, 1));
    check(3, owned(3), fault_budget(0, 1, 1));
    check(1, USERS, fault_budget(1, 0, 1));
}

#[test]
fn no_disaster_deletes_the_last_copy_or_founds_a_second_cluster() {
    for (founders, owner) in [(3, USERS), (1, USERS), (3, owned(3)), (1, owned(1))] {
        check(founders, owner, disasters(1, fault_budget(1, 0, 0)));
    }
    check(3, owned(1), disasters(2, fault_budget(0, 0, 0)));
}

#[test]
fn a_move_never_gives_up_the_only_copy() {
    check(3, owned(3), moves(3, fault_budget(0, 0, 0)));
    check(3, owned(3), moves(1, fault_budget(0, 1, 0)));
    check(3, owned(3), moves(1, fault_budget(0, 0, 1)));
    check(1, owned(1), moves(1, fault_budget(0, 1, 0)));
}

/// `tests/run --long` sets the variable.
#[test]
fn more_faults_at_once() {
    if std::env::var_os("QUORATE_EXHAUSTIVE").is_none() {
        return quorate_kit::tools::skip("it runs only with tests/run --long");
    }
    for (founders, owner) in [(3, USERS), (1, USERS), (3, owned(3)), (1, owned(1))] {
        for fault_budget in [
            fault_budget(2, 1, 0),
            fault_budget(1, 2, 0),
            fault_budget(1, 1, 1),
            fault_budget(0, 3, 0),
            disasters(2, fault_budget(0, 0, 0)),
            disasters(1, fault_budget(0, 1, 0)),
        ] {
            check(founders, owner, fault_budget);
        }
    }
}

#[test]
fn each_planted_bug_is_found() {
    for bug in BUGS {
        let starts = [(3, owned(3)), (3, USERS), (1, USERS)];
        let mut found = starts.into_iter().filter_map(|(founders, owner)| {
            let search = Search::new(Rules {
                decide: bug.controller,
                ..REAL
            });
            search.run(Model::new(founders, owner), fault_budget(1, 1, 0)).err()
        });
        let first = found.next().unwrap_or_else(|| panic!("not found: {}", bug.name));
        println!("{}: {:.200}\n{}", bug.name, first.what, first.trace);
        assert!(
            first.what.contains(bug.found),
            "{}: found {:.300}",
            bug.name,
            first.what
        );
    }
}

#[test]
fn each_planted_bug_in_deleting_or_founding_is_found() {
    for (name, rules, expected) in DISASTER_BUGS {
        let starts = [
            (1, USERS, disasters(1, fault_budget(1, 0, 0))),
            (3, owned(1), disasters(2, fault_budget(0, 0, 0))),
        ];
        let search =
            |(founders, owner, fault_budget)| Search::new(rules).run(Model::new(founders, owner), fault_budget).err();
        let found = starts
            .into_iter()
            .find_map(search)
            .unwrap_or_else(|| panic!("not found: {name}"));
        println!("{name}: {:.200}\n{}", found.what, found.trace);
        assert!(found.what.contains(expected), "{name}: found {:.300}", found.what);
    }
}

#[test]
fn each_planted_bug_in_readiness_and_moves_is_found() {
    for (name, rules, expected) in PROMISE_BUGS {
        let searched = Search::new(rules).run(Model::new(3, owned(3)), moves(1, fault_budget(0, 1, 0)));
        let found = searched.err().unwrap_or_else(|| panic!("not found: {name}"));
        assert!(found.what.contains(expected), "{name}: found {:.300}", found.what);
    }
}
