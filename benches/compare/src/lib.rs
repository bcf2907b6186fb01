//! Measures etcd and Quorate side by side: the same clients, flags, disk and data, in alternating rounds.
//!
//! * [`args`] — the command line; [`scale`] — the amounts of data;
//! * [`program`] — a server binary; [`process`] — a child process that never outlives us; [`ports`] — free ports;
//! * [`node`] — one member: its command line, start, restart and kill; [`cluster`] — all members, and the current
//!   leader;
//! * [`distance`] — proxies that delay the traffic between members;
//! * [`tls`] — certificates for `--tls` and `--peer-tls`;
//! * [`quorate_load`] — the clients; [`wire`] — their requests and answers;
//! * [`retrying`] — a client of all members that retries as etcd's does;
//! * [`meter`] — one measured window: rate, latency, CPU time and memory of the server;
//! * [`workload`] — what the clients do; [`scenario`] — measurements without closed-loop clients;
//! * [`suite`] — the order of rounds, workloads and servers;
//! * [`report`] — medians, ratios and the table; [`targets`] — the figures that we aim at, and which of them are met.

#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod args;
pub mod cluster;
pub mod distance;
pub mod meter;
pub mod node;
pub mod ports;
pub mod process;
pub mod program;
pub mod report;
pub mod scale;
pub mod scenario;
pub mod suite;
pub mod targets;
pub mod tls;
pub mod wire;
pub mod workload;

pub use quorate_load::{data, grpc, load, procfs, v2};

use std::process::ExitCode;

/// The whole program: 0 when every measurement succeeded, 1 when one failed, 2 for a bad command line.
pub fn main() -> ExitCode {
    let args = match args::Args::parse(std::env::args().skip(1)) {
        Ok(Some(args)) => args,
        Ok(None) => {
            print!("{}", args::USAGE);
            return ExitCode::SUCCESS;
        }
        Err(error) => {
            eprintln!("compare: {error}\nTry --help.");
            return ExitCode::from(2);
        }
    };
    process::kill_on_panic();
    match suite::run_to_end(args) {
        Ok(0) => ExitCode::SUCCESS,
        Ok(failures) => {
            eprintln!("compare: {failures} measurements failed; they are listed below the table");
            ExitCode::FAILURE
        }
        Err(error) => {
            eprintln!("compare: {error:#}");
            ExitCode::FAILURE
        }
    }
}
