//! `quoratectl bench`: loads a cluster, and shows rate, latency, and what the server used.
//!
//! * [`quorate_load::workload`] — what one client does; [`watchers`] — the same for watches;
//! * [`run`] — one measurement, with the keys that it needs.

mod run;
mod watchers;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use quorate_load::closed_loop::Limit;
use quorate_load::paced::Samples;
use quorate_load::plot::{Chart, Series};
use quorate_load::workload::Kind;
use quorate_types::go;
use serde_json::{Value, json};

use self::run::{Measurement, Target};
use crate::common::{Dialect, GlobalFlags, Output, UsageError};
use crate::progress::note;

/// Load a cluster, and measure it
///
///   quoratectl bench put --clients=100 --duration=30s
///   quoratectl bench mixed --rate=2000 --plot=latency.svg
///   quoratectl bench put --clients=1,10,100 --plot=sweep.png
///   quoratectl bench compare put --endpoints=one:2379 --with=other:2379
///
/// With --rate, an operation counts from the moment when it was due, so that a
/// pause of the server is seen with all that had to wait for it. Without, each
/// client sends its next request when the last one has completed.
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub struct Arguments {
    /// put, range, list, txn, mixed, watch, lease or v2. With `compare` before it: two clusters in turn
    #[arg(value_name = "[compare] WORKLOAD", required = true, num_args = 1..=2)]
    words: Vec<String>,
    /// Clients at the same time. Several numbers, separated by commas, are measured one after another
    #[arg(long, default_value = "100", value_delimiter = ',', value_name = "NUMBERS")]
    clients: Vec<usize>,
    /// Connections that the clients share. By default one for 100 clients
    #[arg(long, value_name = "NUMBER")]
    connections: Option<usize>,
    /// Operations per second of all clients together. Several numbers are measured one after another
    #[arg(long, value_delimiter = ',', value_name = "NUMBERS")]
    rate: Vec<f64>,
    /// How long to measure
    #[arg(long, default_value = "10s", value_name = "TIME")]
    duration: String,
    /// Measure so many operations, in place of --duration
    #[arg(long, value_name = "NUMBER")]
    total: Option<u64>,
    /// Keys that are written and read
    #[arg(long, default_value_t = 10_000, value_name = "NUMBER")]
    keys: u64,
    /// Bytes of a value
    #[arg(long, default_value_t = 256, value_name = "NUMBER")]
    value_bytes: usize,
    /// Prefix of the keys. They are deleted at the end
    #[arg(long, default_value = "/quoratectl-bench/", value_name = "TEXT")]
    prefix: String,
    /// The share of reads in `mixed` and `v2`, from 0 to 1
    #[arg(long, default_value_t = 0.8, value_name = "SHARE")]
    reads: f64,
    /// Let members serve reads without asking the others
    #[arg(long)]
    serializable: bool,
    /// Watchers of `watch`. Each of them gets each event
    #[arg(long, default_value_t = 100, value_name = "NUMBER")]
    watchers: usize,
    /// Processes of the server on this machine: also measure their CPU time and memory
    #[arg(long, value_delimiter = ',', value_name = "PROCESSES")]
    pid: Vec<u32>,
    /// The second cluster of `compare`
    #[arg(long, value_name = "LIST")]
    with: Option<String>,
    /// Processes of the second cluster
    #[arg(long, value_delimiter = ',', value_name = "PROCESSES")]
    with_pid: Vec<u32>,
    /// How often `compare` measures each cluster
    #[arg(long, default_value_t = 3, value_name = "NUMBER")]
    rounds: usize,
    /// Write all results to this file
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Draw latency over time, or over --clients or --rate if these have several numbers. FILE ends with .svg or .png
    #[arg(long, value_name = "FILE")]
    plot: Option<PathBuf>,
    #[command(flatten)]
    global: GlobalFlags,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Workload {
    /// Requests of the v3 API, each with one response.
    Unary(Kind),
    Watch,
    V2,
}

const WORKLOADS: [(&str, Workload); 9] = [
    ("put", Workload::Unary(Kind::Put)),
    ("range", Workload::Unary(Kind::Range)),
    ("get", Workload::Unary(Kind::Range)),
    ("list", Workload::Unary(Kind::List)),
    ("txn", Workload::Unary(Kind::Txn)),
    ("mixed", Workload::Unary(Kind::Mixed)),
    ("watch", Workload::Watch),
    ("lease", Workload::Unary(Kind::Lease)),
    ("v2", Workload::V2),
];

/// One measurement to make.
#[derive(Clone, Copy, Debug)]
struct Case {
    clients: usize,
    rate: Option<f64>,
}

impl Case {
    fn label(self) -> String {
        match self.rate {
            Some(rate) => format!("{} clients, {rate} ops/s", self.clients),
            None => format!("{} clients", self.clients),
        }
    }
}

fn usage_error(text: impl Into<String>) -> anyhow::Error {
    UsageError(text.into()).into()
}

impl Arguments {
    pub fn run(mut self, output: &mut Output) -> Result<()> {
        let (name, is_comparison) = match &self.words[..] {
            [name] => (name.clone(), false),
            [compare, name] if compare == "compare" => (name.clone(), true),
            _ => return Err(usage_error("give one workload, or `compare` and one workload")),
        };
        let known = WORKLOADS.iter().find(|(known, _)| *known == name);
        let names = WORKLOADS.map(|(name, _)| name).join(", ");
        let workload = known
            .ok_or_else(|| usage_error(format!("there is no workload {name:?}: use {names}")))?
            .1;
        let is_image = |file: &Path| file.extension().is_some_and(|end| end == "svg" || end == "png");
        if !self.plot.as_deref().is_none_or(is_image) {
            return Err(usage_error("the file of --plot must end with .svg or .png"));
        }
        if self.clients.contains(&0) || self.rate.iter().any(|rate| rate.is_nan() || *rate <= 0.0) || self.keys == 0 {
            return Err(usage_error("--clients, --rate and --keys must be above 0"));
        }
        if !(0.0..=1.0).contains(&self.reads) {
            return Err(usage_error("--reads is a share from 0 to 1"));
        }
        self.global.fill(Dialect::Quoratectl)?;
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .build()?;
        runtime.block_on(async {
            if is_comparison {
                self.compare(workload, output).await
            } else {
                self.measure_all(&name, workload, output).await
            }
        })
    }

    fn limit(&self) -> Result<Limit> {
        if let Some(total) = self.total {
            return Ok(Limit::Ops(total));
        }
        let nanos = go::parse_duration(&self.duration).map_err(|why| usage_error(format!("--duration: {why}")))?;
        let nanos = u64::try_from(nanos).ok().filter(|nanos| *nanos > 0);
        let nanos = nanos.ok_or_else(|| usage_error("--duration must be above 0"))?;
        Ok(Limit::Time(Duration::from_nanos(nanos)))
    }

    fn cases(&self) -> Vec<Case> {
        let rates = if self.rate.is_empty() {
            vec![None]
        } else {
            self.rate.iter().copied().map(Some).collect()
        };
        let with_rates = |&clients: &usize| rates.iter().map(move |&rate| Case { clients, rate });
        self.clients.iter().flat_map(with_rates).collect()
    }

    async fn measure_all(&self, name: &str, workload: Workload, output: &mut Output) -> Result<()> {
        let target = Target::new(&self.global, self.pid.clone()).await?;
        let mut results = Vec::new();
        output.line(table_header());
        for case in self.cases() {
            note(format_args!("measuring {name} with {}", case.label()));
            let measurement = run::measure(self, workload, case, &target).await?;
            output.line(row(case, &measurement));
            results.push((case, measurement));
        }
        if let Some(file) = &self.json {
            let all: Vec<_> = results
                .iter()
                .map(|(case, measurement)| as_json(name, *case, measurement))
                .collect();
            write(file, json!(all).to_string().as_bytes())?;
        }
        if let Some(file) = &self.plot {
            let chart = match &results[..] {
                [(case, measurement)] => over_time(name, *case, &measurement.samples),
                results => over_cases(name, results),
            };
            draw(&chart, file)?;
        }
        Ok(())
    }

    /// Measures both clusters in turn, so that a change of the machine's speed meets both.
    async fn compare(&self, workload: Workload, output: &mut Output) -> Result<()> {
        let Some(with) = &self.with else {
            bail!("`bench compare` needs --with: the endpoints of the second cluster");
        };
        let other = self.global.with_endpoints(with.clone());
        let one = Target::new(&self.global, self.pid.clone()).await?;
        let other = Target::new(&other, self.with_pid.clone()).await?;
        output.line(table_header());
        let mut results = Vec::new();
        for case in self.cases() {
            let mut figures = [Vec::new(), Vec::new()];
            for round in 0..self.rounds.max(1) {
                // Every other round begins with the second one.
                for turn in 0..2 {
                    let at = (round + turn) % 2;
                    let target = [&one, &other][at];
                    note(format_args!("round {}: {}, {}", round + 1, target.name, case.label()));
                    let measurement = run::measure(self, workload, case, target).await?;
                    output.line(format_args!("{} {}", row(case, &measurement), target.name));
                    results.push(as_json(&target.name, case, &measurement));
                    figures[at].push(measurement.figures());
                }
            }
            let [one, other] = figures.map(medians);
            let ratios = one.iter().zip(&other).map(|((name, one), (_, other))| {
                if *one > 0.0 && *other > 0.0 {
                    format!("{name} {:.2}", other / one)
                } else {
                    format!("{name} -")
                }
            });
            let ratios: Vec<_> = ratios.collect();
            output.line(format_args!("second / first, {}: {}", case.label(), ratios.join(", ")));
        }
        match &self.json {
            Some(file) => write(file, json!(results).to_string().as_bytes()),
            None => Ok(()),
        }
    }
}

/// Names and values of what is compared.
type Figures = [(&'static str, f64); 5];

impl Measurement {
    fn figures(&self) -> Figures {
        let [p50, p99] = self.samples.quantiles([0.5, 0.99]).map(|latency| latency.as_secs_f64());
        [
            ("ops/s", self.rate()),
            ("p50", p50),
            ("p99", p99),
            (
                "CPU per op",
                self.cpu
                    .map_or(0.0, |cpu| cpu.as_secs_f64() / self.samples.all.len().max(1) as f64),
            ),
            ("memory", self.memory.unwrap_or(0) as f64),
        ]
    }

    fn rate(&self) -> f64 {
        self.samples.all.len() as f64 / self.samples.elapsed.as_secs_f64()
    }
}

fn medians(rounds: Vec<Figures>) -> Figures {
    let mut medians = rounds[0];
    for (at, (_, median)) in medians.iter_mut().enumerate() {
        let mut values: Vec<_> = rounds.iter().map(|figures| figures[at].1).collect();
        values.sort_unstable_by(f64::total_cmp);
        *median = values[values.len() / 2];
    }
    medians
}

/// Those that the table and the JSON file show.
const QUANTILES: [f64; 5] = [0.5, 0.9, 0.99, 0.999, 1.0];

fn table_header() -> String {
    format!(
        "{:>8} {:>9} {:>9} {:>9} {:>9} {:>9} {:>9} {:>9} {:>10} {:>9}",
        "clients", "rate", "ops/s", "p50 ms", "p90 ms", "p99 ms", "p99.9 ms", "max ms", "CPU µs/op", "peak MiB"
    )
}

fn row(case: Case, measurement: &Measurement) -> String {
    let rate = case.rate.map_or_else(|| "closed".to_owned(), |rate| rate.to_string());
    let latencies = measurement.samples.quantiles(QUANTILES);
    let latencies = latencies.map(|latency| format!("{:>9.2}", millis(latency)));
    let ops = measurement.samples.all.len().max(1) as f64;
    let cpu = measurement
        .cpu
        .map_or("-".to_owned(), |cpu| format!("{:.1}", cpu.as_secs_f64() * 1e6 / ops));
    let memory = measurement
        .memory
        .map_or("-".to_owned(), |bytes| (bytes >> 20).to_string());
    let clients = case.clients;
    let per_second = measurement.rate();
    format!(
        "{clients:>8} {rate:>9} {per_second:>9.0} {} {cpu:>10} {memory:>9}",
        latencies.join(" ")
    )
}

fn as_json(name: &str, case: Case, measurement: &Measurement) -> Value {
    let [p50, p90, p99, p999, max] = measurement.samples.quantiles(QUANTILES).map(millis);
    json!({
        "name": name,
        "clients": case.clients,
        "rate": case.rate,
        "operations": measurement.samples.all.len(),
        "seconds": measurement.samples.elapsed.as_secs_f64(),
        "opsPerSecond": measurement.rate(),
        "p50Ms": p50, "p90Ms": p90, "p99Ms": p99, "p999Ms": p999, "maxMs": max,
        "serverCpuSeconds": measurement.cpu.map(|cpu| cpu.as_secs_f64()),
        "serverPeakBytes": measurement.memory,
    })
}

const SERIES_NAMES: [&str; 3] = ["p50", "p99", "longest"];

fn millis(latency: Duration) -> f64 {
    latency.as_secs_f64() * 1e3
}

fn series(points: Vec<(f64, [Duration; 3])>) -> Vec<Series> {
    let line = |at: usize| {
        let points = points.iter().map(|(x, latencies)| (*x, millis(latencies[at])));
        Series {
            name: SERIES_NAMES[at].to_owned(),
            points: points.collect(),
        }
    };
    (0..SERIES_NAMES.len()).map(line).collect()
}

fn over_time(name: &str, case: Case, samples: &Samples) -> Chart {
    let parts = (samples.elapsed.as_secs_f64() * 2.0).clamp(10.0, 200.0) as usize;
    let points = samples.over_time(parts, [0.5, 0.99, 1.0]).into_iter();
    Chart {
        title: format!("{name}, {}", case.label()),
        x_label: "seconds".to_owned(),
        series: series(points.map(|(at, latencies)| (at.as_secs_f64(), latencies)).collect()),
    }
}

fn over_cases(name: &str, results: &[(Case, Measurement)]) -> Chart {
    let is_rate = results.iter().any(|(case, _)| case.rate != results[0].0.rate);
    let points = results.iter().map(|(case, measurement)| {
        let x = if is_rate {
            case.rate.unwrap_or(0.0)
        } else {
            case.clients as f64
        };
        (x, measurement.samples.quantiles([0.5, 0.99, 1.0]))
    });
    Chart {
        title: name.to_owned(),
        x_label: if is_rate { "operations per second" } else { "clients" }.to_owned(),
        series: series(points.collect()),
    }
}

fn draw(chart: &Chart, file: &Path) -> Result<()> {
    match file.extension().and_then(|extension| extension.to_str()) {
        Some("png") => write(file, &chart.png()?),
        _ => write(file, chart.svg()?.as_bytes()),
    }
}

fn write(file: &Path, bytes: &[u8]) -> Result<()> {
    std::fs::write(file, bytes).with_context(|| format!("write {}", file.display()))
}
