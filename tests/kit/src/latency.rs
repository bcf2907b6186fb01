//! Latencies that tests measure for the benchmark `benches/latency`.
//!
//! A test asserts no speed, because it shares the machine with other tests and runs a debug build. The benchmark runs
//! the same scenario alone on the release build, and compares each latency with its target.

use std::fs::File;
use std::io::Write;
use std::time::Duration;

/// The environment variable with the file in which the benchmark collects the latencies.
const REPORT: &str = "QUORATE_LATENCIES";

/// Prints a latency, and appends it to the benchmark's report if there is one.
pub fn record(name: &str, measured: Duration, target: Duration) {
    println!("{name}: {measured:?}, target {target:?}");
    if let Some(path) = std::env::var_os(REPORT) {
        let line = format!("{name}\t{}\t{}\n", measured.as_micros(), target.as_micros());
        let mut report = File::options().create(true).append(true).open(path).unwrap();
        report.write_all(line.as_bytes()).unwrap();
    }
}
