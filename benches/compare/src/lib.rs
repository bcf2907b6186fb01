//! Measures etcd and Quorate side by side: the same clients, flags, disk and data, in alternating rounds.
//!
//! Each layer imports only from those below it:
//!
//! 1. [`args`] parses the command line; [`suite`] orders rounds, workloads and servers; [`dispatch`] starts a workload.
//! 2. [`targets`], [`stalls`], [`report`], [`plot`], [`environment`] and [`table`] produce the output.
//! 3. [`workload`] has the measurements with closed-loop clients, and [`scenario`] all others.
//! 4. [`mod@bench`] and [`bulk_load`] have their shared steps; [`meter`] measures a window; [`response_scan`] checks large responses.
//! 5. [`options`], [`catalogue`], [`data_sizes`] and [`objects`] describe a run; [`timeline`] holds latencies over time.
//! 6. [`cluster`] and [`node`] run the servers, with [`program`], [`process`], [`ports`], [`tls`], [`delay_proxy`],
//!    [`sites`], [`slow_disk`] and [`volume`].
//!
//! The clients are those of [`quorate_load`].

#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod args;
pub mod bench;
pub mod bulk_load;
pub mod catalogue;
pub mod cluster;
pub mod data_sizes;
pub mod delay_proxy;
pub mod dispatch;
pub mod environment;
pub mod meter;
pub mod node;
pub mod objects;
pub mod options;
pub mod plot;
pub mod ports;
pub mod process;
pub mod program;
pub mod report;
pub mod response_scan;
pub mod scenario;
pub mod sites;
pub mod slow_disk;
pub mod stalls;
pub mod suite;
pub mod table;
pub mod targets;
pub mod timeline;
pub mod tls;
pub mod volume;
pub mod workload;

use std::process::ExitCode;

/// The whole program: 0 when every measurement succeeded, 1 when one failed, 2 for a bad command line.
pub fn main() -> ExitCode {
    let args = match args::parse(std::env::args().skip(1)) {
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
