//! Runs the same operations on etcd 3.7 (the *oracle*) and on the node under test, and compares every field of
//! every response.
//!
//! - [`op`]: an operation and its literal form
//! - [`generate`]: creates random sequences of operations from a seed
//! - [`scripted`]: sequences for edge cases that random ones would hardly reach
//! - [`regressions`]: sequences on which the servers once disagreed
//! - [`side`]: one of the two servers, with its watch streams and the events that must come on them ([`watchers`])
//! - [`pair`]: runs a sequence on both servers, one operation at a time
//! - [`reply`]: converts responses to a form that is the same on both servers
//! - [`shrink`]: shortens a failing sequence
//! - [`hashes`]: compares `HashKV`
//! - [`membership`]: compares membership changes on clusters of one server
//! - [`bootstrap`]: compares how members create or join a cluster, with real etcd members
//! - [`users`]: compares users, roles and what they may do
//! - [`v2`]: compares the v2 API with that of etcd 3.4
//! - [`metrics`]: compares what the metrics count
//! - [`gateway`]: compares the JSON gateway
//! - [`certificates`]: compares which certificates are accepted
//! - [`commands`]: compares `quoratectl` with etcdctl
//!
//! Environment variables: `QUORATE_SEED` and `QUORATE_COMPAT_SEQUENCES` set the seed and the number of generated
//! sequences. `QUORATE_UNDER_TEST` sets the path of another node.
#![allow(clippy::unwrap_used)]

mod bootstrap;
mod certificates;
mod commands;
mod gateway;
mod generate;
mod hashes;
mod membership;
mod metrics;
mod op;
mod pair;
mod regressions;
mod reply;
mod scripted;
mod shrink;
mod side;
mod users;
mod v2;
mod watchers;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use op::Op;
use pair::Binaries;
use quorate_kit::Binary;
use quorate_kit::tools::{self, require};

const SEED: u64 = 0x1c1e_5eed;
const SEQUENCES: usize = 200;
const OPERATIONS: usize = 200;
/// The number of pairs of servers that run at the same time, so that the processor has work while one pair waits.
const PAIRS: usize = 4;

fn ours() -> Binary {
    Binary::under_test(env!("CARGO_BIN_EXE_quorate"))
}

/// The node and etcd 3.7, or `None` if the test is skipped.
fn servers() -> Option<Binaries> {
    let oracle = require(tools::Etcd37)?.etcd;
    Some(Binaries { ours: ours(), oracle })
}

fn from_env<T: std::str::FromStr>(name: &str, default: T) -> T {
    match std::env::var(name) {
        Ok(text) => text.parse().unwrap_or_else(|_| panic!("{name}={text} is not a number")),
        Err(_) => default,
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hashes_agree() {
    let Some(servers) = servers() else { return };
    hashes::agree(&servers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_are_changed_and_refused_as_by_etcd() {
    let Some(servers) = servers() else { return };
    membership::agree(&servers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn regression_sequences_agree() {
    let Some(servers) = servers() else { return };
    let mut pair = servers.pair();
    for (name, kept) in regressions::KEPT {
        let ops: Vec<Op> = kept
            .iter()
            .map(|(kind, message)| Op::from_literal(kind, message))
            .collect();
        if let Err(mismatch) = pair.run(&ops).await {
            panic!("the servers disagree on the kept sequence `{name}`\n{}", mismatch.text);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scripted_edges_agree() {
    let Some(servers) = servers() else { return };
    let mut pair = servers.pair();
    for (index, (name, ops)) in scripted::edges().into_iter().enumerate() {
        let outcome = if index == 0 {
            pair.run_fresh(&ops).await
        } else {
            pair.run(&ops).await
        };
        if let Err(mismatch) = outcome {
            panic!(
                "the servers disagree on the scripted sequence `{name}`\n{}",
                mismatch.text
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn generated_sequences_agree() {
    let Some(servers) = servers() else { return };
    let seed = from_env("QUORATE_SEED", SEED);
    let sequences = from_env("QUORATE_COMPAT_SEQUENCES", SEQUENCES);
    let next = Arc::new(AtomicUsize::new(0));
    let workers = (0..PAIRS.min(sequences)).map(|_| {
        let servers = servers.clone();
        let next = next.clone();
        tokio::spawn(async move {
            let mut pair = servers.pair();
            loop {
                let number = next.fetch_add(1, Ordering::Relaxed);
                if number >= sequences {
                    return None;
                }
                let ops = generate::sequence(seed.wrapping_add(number as u64), OPERATIONS);
                if let Err(found) = pair.run(&ops).await {
                    next.store(sequences, Ordering::Relaxed); // the other workers stop after their current sequence
                    return Some((number, ops, found));
                }
            }
        })
    });
    let workers: Vec<_> = workers.collect();
    let mut reports = Vec::new();
    for worker in workers {
        let Some((number, ops, found)) = worker.await.unwrap() else {
            continue;
        };
        let whence = format!(
            "the servers disagree on sequence {number} of seed {seed} (run it first with QUORATE_SEED={})",
            seed.wrapping_add(number as u64)
        );
        reports.push(pair::report(&servers, &whence, &ops, found).await);
    }
    assert!(reports.is_empty(), "{}", reports.join("\n\n"));
}
