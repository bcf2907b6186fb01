//! Medians over rounds, ratios ours/etcd, and the tables.

use std::fmt::Write;

use serde_json::{Value, json};

use crate::bench::Sample;
use crate::catalogue::{LIST_CLIENTS_MAX, Workload};
use crate::environment::Environment;
use crate::meter::{CLIENT_CORES, ELECTIONS, PEAK_SUM, PERFORMANCE};
use crate::table::Table;
use crate::timeline::Timeline;

/// If the clients use more than this share of their threads, throughput measures the client.
const CLIENT_BOUND: f64 = 0.9;

pub struct Measurement {
    pub round: usize,
    pub server: String,
    pub sample: Sample,
}

pub struct Results {
    /// The last one is ours.
    pub servers: Vec<String>,
    pub environment: Environment,
    pub measured: Vec<Measurement>,
    /// Each with its server, in the order of the rounds.
    pub timelines: Vec<(String, Timeline)>,
    pub failures: Vec<String>,
    /// Workloads that a server cannot run, because it lacks the calls.
    absent: Vec<(Workload, String)>,
}

impl Results {
    pub fn new(servers: Vec<String>, environment: Environment) -> Self {
        Self {
            servers,
            environment,
            measured: Vec::new(),
            timelines: Vec::new(),
            failures: Vec::new(),
            absent: Vec::new(),
        }
    }

    /// Records that the server lacks the calls of this workload, which is not a failure.
    pub fn note_absent(&mut self, workload: Workload, server: &str) {
        let pair = (workload, server.to_owned());
        if !self.absent.contains(&pair) {
            self.absent.push(pair);
        }
    }

    pub fn members(&self) -> usize {
        self.environment.members
    }

    #[cfg(test)]
    pub(crate) fn set_members(&mut self, members: usize) {
        self.environment.members = members;
    }

    fn is_absent(&self, workload: Workload, server: &str) -> bool {
        self.absent.iter().any(|(w, s)| *w == workload && s == server)
    }

    /// Every measured pair of workload and number of clients, in the order of the first measurement.
    pub fn rows(&self) -> Vec<(Workload, Option<usize>)> {
        let mut rows = Vec::new();
        for measured in &self.measured {
            let row = (measured.sample.workload, measured.sample.clients);
            if !rows.contains(&row) {
                rows.push(row);
            }
        }
        rows
    }

    pub fn median(&self, row: (Workload, Option<usize>), server: &str, metric: &str) -> Option<f64> {
        let of_row = |measured: &&Measurement| {
            measured.server == server && (measured.sample.workload, measured.sample.clients) == row
        };
        let values = self.measured.iter().filter(of_row).filter_map(|measured| {
            measured
                .sample
                .metrics
                .iter()
                .find(|(name, _)| *name == metric)
                .map(|(_, value)| *value)
        });
        median(values.collect())
    }

    /// Whether more clients were requested than the workload runs with.
    fn is_capped(&self, (workload, clients): (Workload, Option<usize>)) -> bool {
        workload.caps_clients() && clients == Some(LIST_CLIENTS_MAX) && self.environment.clients_max > LIST_CLIENTS_MAX
    }

    /// The columns of the main table. With one member, the sum of the peaks is left out.
    fn columns(&self) -> impl Iterator<Item = &'static str> + Clone {
        let one = self.environment.members == 1;
        PERFORMANCE
            .into_iter()
            .filter(move |metric| !one || *metric != PEAK_SUM)
    }

    fn metric_names(&self, row: (Workload, Option<usize>)) -> Vec<&'static str> {
        let first = self
            .measured
            .iter()
            .find(|m| (m.sample.workload, m.sample.clients) == row);
        first
            .map(|m| m.sample.metrics.iter().map(|(name, _)| *name).collect())
            .unwrap_or_default()
    }
}

fn median(mut values: Vec<f64>) -> Option<f64> {
    values.sort_by(f64::total_cmp);
    let middle = values.len() / 2;
    match values.len() {
        0 => None,
        odd if odd % 2 == 1 => Some(values[middle]),
        _ => Some((values[middle - 1] + values[middle]) / 2.0),
    }
}

/// Renders the whole report.
pub fn render(results: &Results, markdown: bool) -> String {
    let mut out = String::new();
    for line in &results.environment.lines {
        let _ = writeln!(out, "{}{line}", if markdown { "* " } else { "" });
    }
    let (scenarios, loops): (Vec<_>, Vec<_>) = results
        .rows()
        .into_iter()
        .partition(|(workload, _)| workload.is_scenario());
    let mut tables = Vec::new();
    if !loops.is_empty() {
        tables.push(performance(results, &loops));
    }
    tables.extend(scenarios.into_iter().map(|row| scenario(results, row)));
    for table in tables {
        out.push('\n');
        out.push_str(&if markdown { table.markdown() } else { table.text() });
    }
    if results
        .measured
        .iter()
        .any(|measured| client_bound(&measured.sample, results.environment.threads))
    {
        out.push_str("\n* the clients were the bottleneck: only CPU/op and memory describe the server\n");
    }
    for Measurement { round, server, sample } in &results.measured {
        if let Some((_, elections)) = sample
            .metrics
            .iter()
            .find(|(name, many)| *name == ELECTIONS && *many > 0.0)
        {
            let _ = writeln!(
                out,
                "\n! {elections} election(s) within a window of {}, {server}, round {}",
                sample.workload.name(),
                round + 1
            );
        }
    }
    if results.rows().iter().any(|row| results.is_capped(*row)) {
        let _ = writeln!(out, "\n† lists run with at most {LIST_CLIENTS_MAX} clients");
    }
    if !results.failures.is_empty() {
        out.push_str("\nFailed:\n");
        for failure in &results.failures {
            let _ = writeln!(out, "- {failure}");
        }
    }
    out
}

fn client_bound(sample: &Sample, threads: usize) -> bool {
    let cores = sample.metrics.iter().find(|(name, _)| *name == CLIENT_CORES);
    cores.is_some_and(|(_, cores)| *cores >= CLIENT_BOUND * threads as f64)
}

/// One line per server, then one line per etcd with the ratios.
fn performance(results: &Results, rows: &[(Workload, Option<usize>)]) -> Table {
    let mut table = Table::new(
        ["workload", "clients", "server"].into_iter().chain(results.columns()),
        3,
    );
    let Some((ours, etcds)) = results.servers.split_last() else {
        return table;
    };
    for &row in rows {
        let mut clients = row.1.map_or("–".to_owned(), |clients| clients.to_string());
        if !row.0.rates().is_empty() {
            clients.push_str("/s");
        }
        if results.is_capped(row) {
            clients.push('†');
        }
        let mut line = |server: String, figure: &dyn Fn(&str) -> String| {
            let cells = [row.0.name().to_owned(), clients.clone(), server];
            table.push(cells.into_iter().chain(results.columns().map(figure)));
        };
        for server in &results.servers {
            let bound = results.measured.iter().any(|measured| {
                measured.server == *server
                    && (measured.sample.workload, measured.sample.clients) == row
                    && client_bound(&measured.sample, results.environment.threads)
            });
            let name = if bound { format!("{server} *") } else { server.clone() };
            let absent = results.is_absent(row.0, server);
            line(name, &|metric| {
                if absent {
                    "–".to_owned()
                } else {
                    figure(results.median(row, server, metric))
                }
            });
        }
        for etcd in etcds {
            line(format!("{ours} / {etcd}"), &|metric| {
                ratio(results.median(row, ours, metric), results.median(row, etcd, metric))
            });
        }
        table.rule();
    }
    table
}

/// One line per figure, one column per server.
fn scenario(results: &Results, row: (Workload, Option<usize>)) -> Table {
    let Some((ours, etcds)) = results.servers.split_last() else {
        return Table::new(results.columns(), 0);
    };
    let heads = [row.0.name().to_owned()]
        .into_iter()
        .chain(results.servers.iter().cloned());
    let heads = heads.chain(etcds.iter().map(|etcd| format!("{ours} / {etcd}")));
    let mut table = Table::new(heads, 1);
    for metric in results.metric_names(row) {
        let cells = results
            .servers
            .iter()
            .map(|server| figure(results.median(row, server, metric)));
        let ratios = etcds
            .iter()
            .map(|etcd| ratio(results.median(row, ours, metric), results.median(row, etcd, metric)));
        table.push([metric.to_owned()].into_iter().chain(cells).chain(ratios));
    }
    table
}

/// Formats with three significant digits, or as a whole number from 100 on.
pub fn figure(value: Option<f64>) -> String {
    match value {
        None => "failed".to_owned(),
        Some(value) if !value.is_finite() => "–".to_owned(),
        Some(value) if value.abs() >= 100.0 => format!("{value:.0}"),
        Some(value) if value.abs() >= 10.0 => format!("{value:.1}"),
        Some(value) => format!("{value:.2}"),
    }
}

pub fn ratio(ours: Option<f64>, etcd: Option<f64>) -> String {
    match (ours, etcd) {
        (Some(ours), Some(etcd)) if etcd > 0.0 && (ours / etcd).is_finite() => format!("{:.2}×", ours / etcd),
        _ => "–".to_owned(),
    }
}

/// Every single measurement, from which readers can compute the spread.
pub fn json(results: &Results) -> Value {
    let measured: Vec<Value> = results
        .measured
        .iter()
        .map(
            |Measurement {
                 round,
                 server,
                 sample:
                     Sample {
                         workload,
                         clients,
                         metrics,
                     },
             }| {
                let metrics: serde_json::Map<String, Value> = metrics
                    .iter()
                    .map(|(name, value)| ((*name).to_owned(), json!(value)))
                    .collect();
                json!({
                    "round": round + 1, "server": server, "workload": workload.name(), "clients": clients,
                    "metrics": metrics,
                })
            },
        )
        .collect();
    json!({
        "environment": results.environment.lines,
        "members": results.environment.members,
        "servers": results.servers,
        "measurements": measured,
        "failures": results.failures,
    })
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::meter::{CPU, OPS_PER_SECOND};

    fn measured(round: usize, server: &str, workload: Workload, metrics: crate::meter::Metrics) -> Measurement {
        let clients = (!workload.is_scenario()).then_some(100);
        Measurement {
            round,
            server: server.into(),
            sample: Sample {
                workload,
                clients,
                metrics,
            },
        }
    }

    pub(crate) fn results() -> Results {
        let environment = Environment {
            lines: vec!["somewhere".into()],
            threads: 1,
            clients_max: 1000,
            members: 1,
        };
        let mut results = Results::new(vec!["etcd 1".into(), "etcd 2".into(), "ours".into()], environment);
        for (round, rate) in [(0, 900.0), (1, 1000.0), (2, 5000.0)] {
            results.measured.push(measured(
                round,
                "etcd 1",
                Workload::Put256,
                vec![(OPS_PER_SECOND, rate), (CPU, 40.0)],
            ));
        }
        let ours = vec![(OPS_PER_SECOND, 4000.0), (CPU, 10.0), (CLIENT_CORES, 0.99)];
        results.measured.push(measured(0, "ours", Workload::Put256, ours));
        results
    }

    #[test]
    fn ratios_are_of_medians_and_missing_servers_say_so() {
        let text = render(&results(), false);
        let line = |server: &str| text.lines().find(|line| line.contains(server)).unwrap().to_owned();
        assert!(
            line("ours / etcd 1").contains("4.00×") && line("ours / etcd 1").contains("0.25×"),
            "{text}"
        );
        assert!(line("put-256   100      etcd 2").contains("failed"), "{text}");
        assert!(text.contains("ours *"), "a client at its limit is marked: {text}");
    }

    #[test]
    fn the_sum_of_peaks_is_shown_for_several_members_only() {
        let mut results = results();
        assert!(!render(&results, false).contains(PEAK_SUM));
        results.set_members(3);
        assert!(render(&results, false).contains(PEAK_SUM));
    }

    #[test]
    fn an_election_within_a_window_is_reported() {
        let mut results = results();
        assert!(!render(&results, false).contains("election(s) within"));
        results.measured[0].sample.metrics.push((ELECTIONS, 2.0));
        assert!(render(&results, false).contains("! 2 election(s) within a window of put-256, etcd 1, round 1"));
    }

    #[test]
    fn lists_say_that_they_take_fewer_clients() {
        let mut results = results();
        results
            .measured
            .push(measured(0, "ours", Workload::ListResident, vec![(CPU, 3.0)]));
        let text = render(&results, false);
        assert!(
            text.contains("100†") && text.contains("† lists run with at most 100 clients"),
            "{text}"
        );
    }

    #[test]
    fn an_unsupported_workload_is_no_failure() {
        let mut results = results();
        results
            .measured
            .push(measured(0, "ours", Workload::ListStream, vec![(CPU, 3.0)]));
        results.note_absent(Workload::ListStream, "etcd 1");
        let text = render(&results, false);
        let line = |server: &str| {
            let of = |line: &&str| line.starts_with("list-stream") && line.contains(server);
            text.lines().find(of).unwrap()
        };
        assert!(
            !line(" etcd 1").contains("failed") && line(" etcd 2").contains("failed"),
            "{text}"
        );
    }

    #[test]
    fn markdown_has_one_cell_per_head() {
        let mut results = results();
        results
            .measured
            .push(measured(0, "ours", Workload::Memory, vec![("x MiB", 3.0)]));
        let text = render(&results, true);
        for table in text.split("\n\n").filter(|part| part.starts_with('|')) {
            let cells: Vec<usize> = table.lines().map(|line| line.matches('|').count()).collect();
            assert!(cells.iter().all(|count| *count == cells[0]), "{table}");
        }
        assert!(text.contains("| x MiB | failed | failed | 3.00 | – | – |"), "{text}");
    }

    #[test]
    fn medians_of_even_numbers_lie_between() {
        assert_eq!(median(vec![4.0, 1.0]), Some(2.5));
        assert_eq!(median(vec![9.0, 1.0, 2.0]), Some(2.0));
        assert_eq!(median(vec![]), None);
    }

    #[test]
    fn json_holds_every_round() {
        let json = json(&results());
        assert_eq!(json["measurements"].as_array().unwrap().len(), 4);
        assert_eq!(json["measurements"][2]["metrics"]["ops/s"], 5000.0);
    }
}
