//! Tests the charts and the controller on a real Kubernetes. `tests/k8s/run` boots the cluster and calls this program.
//!
//! - [`steps`]: what is tested
//! - [`release`]: one installation of the chart
//! - [`controller`]: the controller, installed with its chart
//! - [`kubectl`]: the commands that users run
//! - [`diagnostics`]: the logs that are shown when a step fails
//! - [`process`]: kills processes of pods
#![allow(clippy::unwrap_used)] // a test program: a broken environment is a failed test

mod controller;
mod diagnostics;
mod firewall;
mod kubectl;
mod process;
mod release;
mod servers;
mod settings;
mod steps;

use std::process::ExitCode;

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    match args.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["list"] => {
            steps::list();
            ExitCode::SUCCESS
        }
        ["steps", "--short"] => steps::run(|step| step.short),
        ["steps"] => steps::run(|_| true),
        ["steps", ref names @ ..] => steps::run_named(names),
        _ => {
            eprintln!("usage: quorate-k8s list | steps [--short | STEP…]");
            ExitCode::from(2)
        }
    }
}
