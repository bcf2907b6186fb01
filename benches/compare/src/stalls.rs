//! The table of `--stalls`: what a slow disk and a crash cost a client, and everyday latency and CPU. Each figure has
//! its target and its floor beside it.

use crate::catalogue::Workload as W;
use crate::meter::{CPU, P50, P99, PEAK_ANON};
use crate::report::{Results, figure, ratio};
use crate::scenario::slow_member::{CREATE, GET, PUT};
use crate::scenario::{floor, leader_kill};
use crate::table::Table;
use crate::targets;

/// The workloads of `--stalls`.
pub const WORKLOADS: &str = "slow,leader-kill,paced,put-256,floor";

/// A workload, its rate or clients, a figure, and the figure of the workload `floor` that corresponds to it.
type Row = (W, Option<usize>, &'static str, Option<&'static str>);

fn rows() -> Vec<Row> {
    let mut rows = Vec::new();
    for (workload, write) in [(W::SlowLeader, PUT), (W::SlowFollower, PUT), (W::SlowApiServer, CREATE)] {
        for names in [write, GET] {
            let metrics = [names.healthy_p99, names.slow_p99, names.p99_ratio];
            rows.extend(metrics.map(|metric| (workload, None, metric, None)));
        }
    }
    rows.extend([
        (W::LeaderKill, None, leader_kill::MEDIAN, None),
        (W::LeaderKill, None, leader_kill::LONGEST, None),
        (W::PacedPut, Some(200), P50, Some(floor::PACED_P50)),
        (W::PacedPut, Some(200), P99, Some(floor::PACED_P99)),
        (W::PacedPut, Some(200), CPU, Some(floor::PACED_CPU)),
        (W::PacedKube, Some(300), P99, Some(floor::MIX_P99)),
        (W::PacedKube, Some(300), CPU, Some(floor::MIX_CPU)),
        (W::Put256, Some(100), CPU, Some(floor::BATCHED_CPU)),
        (W::Put256, Some(100), PEAK_ANON, None),
    ]);
    rows
}

/// Compares with the last etcd, and leaves out what was not measured.
pub fn render(results: &Results, markdown: bool) -> String {
    let Some((ours, etcds)) = results.servers.split_last() else {
        return String::new();
    };
    let etcd = etcds.last().map_or("etcd", String::as_str);
    let heads = ["workload", "figure", ours, etcd, "ratio", "aim", "met", "floor"];
    let mut table = Table::new(heads, 2);
    let measured = results.rows();
    let shown = |value: Option<f64>| value.map_or("–".to_owned(), |value| figure(Some(value)));
    for (workload, clients, metric, floor) in rows() {
        let row = (workload, clients);
        if !measured.contains(&row) {
            continue;
        }
        let [our_figure, etcd_figure] = [ours, etcd].map(|server| results.median(row, server, metric));
        let [aim, met] = targets::judge(row, metric, our_figure, etcd_figure).unwrap_or_default();
        let name = workload.name();
        let cells = [
            clients.map_or(name.to_owned(), |clients| format!("{name} {clients}")),
            metric.to_owned(),
            figure(our_figure),
            shown(etcd_figure),
            ratio(our_figure, etcd_figure),
            aim,
            met,
            shown(floor.and_then(|floor| results.median((W::Floor, None), ours, floor))),
        ];
        table.push(cells.into_iter());
    }
    if markdown { table.markdown() } else { table.text() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::tests::results;

    #[test]
    fn measured_rows_have_their_aim_and_verdict() {
        let mut results = results();
        results.servers.remove(1);
        let text = render(&results, true);
        let row = "| put-256 100 | CPU µs/op | 10.0 | 40.0 | 0.25× | ≤ 0.25 | yes | – |";
        assert!(text.contains(row) && !text.contains("leader-kill"), "{text}");
    }
}
