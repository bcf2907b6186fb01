//! Our performance targets for one member and for a cluster, and whether they are met.

use crate::catalogue::{CLUSTER_MIN, Workload};
use crate::meter::{CPU, OPS_PER_SECOND, P50, P99, PEAK_ANON};
use crate::report::{Results, figure};
use crate::scenario::memory::{PEAK_LOADING, RESTART_KILL, RESTART_TERM};
use crate::scenario::watchers::OVER_IDLE;
use crate::scenario::{after_burst, join, leader_kill, leader_move, leader_stop, login_flood, rolling, slow_member};
use crate::table::Table;

use Threshold::{AtLeast, AtMost, OursAtMost};
use Workload as W;

#[derive(Clone, Copy, Debug)]
enum Threshold {
    /// Limits of the ratio ours / etcd.
    AtMost(f64),
    AtLeast(f64),
    /// A limit of our own figure.
    OursAtMost(f64),
}

impl Threshold {
    fn aim(self) -> String {
        match self {
            AtMost(limit) => format!("≤ {limit}"),
            AtLeast(limit) => format!("≥ {limit}"),
            OursAtMost(limit) => format!("ours ≤ {limit}"),
        }
    }

    /// The figure that the limit applies to, and whether it keeps the limit.
    fn check(self, ours: Option<f64>, etcd: Option<f64>) -> Option<(f64, bool)> {
        let ratio = || Some(ours? / etcd.filter(|etcd| *etcd > 0.0)?);
        match self {
            AtMost(limit) => ratio().map(|ratio| (ratio, ratio <= limit)),
            AtLeast(limit) => ratio().map(|ratio| (ratio, ratio >= limit)),
            OursAtMost(limit) => ours.map(|figure| (figure, figure <= limit)),
        }
    }
}

struct Target {
    workload: Workload,
    clients: Option<usize>,
    metric: &'static str,
    threshold: Threshold,
}

const fn target(workload: Workload, clients: Option<usize>, metric: &'static str, threshold: Threshold) -> Target {
    Target {
        workload,
        clients,
        metric,
        threshold,
    }
}

const SINGLE_MEMBER: [Target; 22] = [
    target(W::Put256, Some(100), CPU, AtMost(0.4)),
    target(W::Put256, Some(1000), CPU, AtMost(0.4)),
    target(W::Put256, Some(1000), OPS_PER_SECOND, AtLeast(2.0)),
    target(W::Put256, Some(1), P50, AtMost(1.0)),
    target(W::GetLinearizable, Some(100), CPU, AtMost(0.4)),
    target(W::ListResident, Some(100), CPU, AtMost(0.25)),
    target(W::ListCold, Some(100), CPU, AtMost(1.0)),
    target(W::CasCreate, Some(100), CPU, AtMost(0.4)),
    target(W::CasUpdate, Some(100), CPU, AtMost(0.4)),
    target(W::Kube, Some(100), CPU, AtMost(0.4)),
    target(W::Watch100, None, CPU, AtMost(0.4)),
    target(W::Watch1000, None, CPU, AtMost(0.4)),
    target(W::V2Put, Some(100), CPU, AtMost(0.4)),
    target(W::V2Get, Some(100), CPU, AtMost(0.4)),
    target(W::V2Wait, None, CPU, AtMost(0.4)),
    target(W::Memory, None, PEAK_LOADING, AtMost(0.5)),
    target(W::Memory, None, RESTART_TERM, AtMost(0.4)),
    target(W::Memory, None, RESTART_KILL, AtMost(0.4)),
    target(W::Watchers, None, OVER_IDLE, OursAtMost(30.0)),
    target(W::LoginFlood, None, login_flood::P99_RATIO, OursAtMost(2.0)),
    target(W::LoginFlood, None, login_flood::LONGEST_LOGIN, OursAtMost(2000.0)),
    target(W::LoginFlood, None, login_flood::FAILED, OursAtMost(0.0)),
];

const CLUSTER: [Target; 31] = [
    target(W::PacedPut, Some(200), P50, AtMost(0.6)),
    target(W::PacedPut, Some(200), P99, AtMost(0.6)),
    target(W::PacedPut, Some(200), CPU, AtMost(0.5)),
    target(W::PacedKube, Some(300), P99, AtMost(0.5)),
    target(W::PacedKube, Some(300), CPU, AtMost(0.4)),
    target(W::PacedKube, Some(2000), CPU, AtMost(0.3)),
    target(W::AfterBurst, None, after_burst::GET, AtMost(1.0)),
    target(W::AfterBurst, None, after_burst::PUT, AtMost(1.0)),
    target(W::Put256, Some(1), CPU, AtMost(0.4)),
    target(W::Put256, Some(10), CPU, AtMost(0.3)),
    target(W::Put256, Some(100), CPU, AtMost(0.25)),
    target(W::Put256, Some(100), PEAK_ANON, AtMost(0.8)),
    target(W::Put256, Some(1000), CPU, AtMost(0.4)),
    target(W::Put256, Some(100), OPS_PER_SECOND, AtLeast(2.0)),
    target(W::Put256, Some(1000), OPS_PER_SECOND, AtLeast(2.0)),
    target(W::Put256, Some(1), P50, AtMost(1.0)),
    target(W::GetFollower, Some(100), CPU, AtMost(0.5)),
    target(W::SlowLeader, None, slow_member::PUT.p99_ratio, OursAtMost(2.0)),
    target(W::SlowLeader, None, slow_member::GET.p99_ratio, OursAtMost(2.0)),
    target(W::SlowFollower, None, slow_member::PUT.p99_ratio, OursAtMost(2.0)),
    target(W::SlowFollower, None, slow_member::GET.p99_ratio, OursAtMost(2.0)),
    target(W::LeaderKill, None, leader_kill::LONGEST, OursAtMost(200.0)),
    target(W::LeaderStop, None, leader_stop::FAILED, OursAtMost(0.0)),
    target(W::LeaderStop, None, leader_stop::LONGEST_REQUEST, OursAtMost(400.0)),
    target(W::LeaderMove, None, leader_move::MEDIAN, OursAtMost(100.0)),
    target(W::LeaderMove, None, leader_move::WORST, OursAtMost(400.0)),
    target(W::LeaderMove, None, leader_move::FAILED, OursAtMost(0.0)),
    target(W::Join, None, join::CAUGHT_UP, AtMost(0.5)),
    target(W::Join, None, join::P99_RATIO, OursAtMost(2.0)),
    target(W::Rolling, None, rolling::LEADERS, OursAtMost(1.0)),
    target(W::Rolling, None, rolling::FAILED, OursAtMost(0.0)),
];

fn of(members: usize) -> &'static [Target] {
    if members < CLUSTER_MIN {
        &SINGLE_MEMBER
    } else {
        &CLUSTER
    }
}

/// The workloads that measure the targets' figures.
pub fn workloads(members: usize) -> Vec<Workload> {
    let mut workloads = Vec::new();
    for target in of(members) {
        if !workloads.contains(&target.workload) {
            workloads.push(target.workload);
        }
    }
    workloads
}

/// Renders one line per target, with the ratio to each etcd and whether the target is met.
pub fn render(results: &Results, markdown: bool) -> String {
    let Some((ours, etcds)) = results.servers.split_last() else {
        return String::new();
    };
    let heads = ["target", "clients", "figure", "aim"].map(str::to_owned).into_iter();
    // Without an etcd, the limits of our own figures still get their verdicts.
    let baselines: Vec<_> = match etcds {
        [] => vec![None],
        etcds => etcds.iter().map(Some).collect(),
    };
    let heads = heads.chain(baselines.iter().flat_map(|etcd| {
        let name = etcd.map_or(ours.clone(), |etcd| format!("{ours} / {etcd}"));
        [name, "met".to_owned()]
    }));
    let mut table = Table::new(heads, 3);
    for target in of(results.members()) {
        let row = (target.workload, target.clients);
        let our_figure = results.median(row, ours, target.metric);
        let clients = target.clients.map_or("–".to_owned(), |clients| clients.to_string());
        let cells = [
            target.workload.name().to_owned(),
            clients,
            target.metric.to_owned(),
            target.threshold.aim(),
        ];
        let against = baselines.iter().flat_map(|etcd| {
            let etcd_figure = etcd.and_then(|etcd| results.median(row, etcd, target.metric));
            let (shown, met) = target.threshold.check(our_figure, etcd_figure).unzip();
            let shown = shown.map_or("–".to_owned(), |shown| figure(Some(shown)));
            [shown, verdict(met).to_owned()]
        });
        table.push(cells.into_iter().chain(against));
    }
    if markdown { table.markdown() } else { table.text() }
}

/// The aim and the verdict for a figure of a cluster, if it has a target.
pub fn judge(
    row: (Workload, Option<usize>),
    metric: &str,
    ours: Option<f64>,
    etcd: Option<f64>,
) -> Option<[String; 2]> {
    let is_it = |target: &&Target| (target.workload, target.clients) == row && target.metric == metric;
    let threshold = CLUSTER.iter().find(is_it)?.threshold;
    let met = threshold.check(ours, etcd).map(|(_, met)| met);
    Some([threshold.aim(), verdict(met).to_owned()])
}

fn verdict(met: Option<bool>) -> &'static str {
    match met {
        Some(true) => "yes",
        Some(false) => "NO",
        None => "not measured",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::tests::results;

    #[test]
    fn each_target_is_met_missed_or_not_measured() {
        // Ours needs 10 µs and the first etcd 40 µs, at 100 clients. Nothing else was measured.
        let text = render(&results(), false);
        let line = |clients: &str| {
            let lines = text
                .lines()
                .map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "));
            let mut of = lines.filter(|line| line.starts_with(&format!("put-256 {clients} CPU µs/op")));
            of.next().unwrap_or_else(|| panic!("{text}"))
        };
        assert_eq!(line("100"), "put-256 100 CPU µs/op ≤ 0.4 0.25 yes – not measured");
        assert_eq!(
            line("1000"),
            "put-256 1000 CPU µs/op ≤ 0.4 – not measured – not measured"
        );
        assert!(!text.contains("NO"), "{text}");
        assert_eq!(text.lines().count(), SINGLE_MEMBER.len() + 1);
    }

    #[test]
    fn a_cluster_has_its_own_targets() {
        let mut of_three = results();
        of_three.set_members(3);
        let text = render(&of_three, false);
        assert_eq!(text.lines().count(), CLUSTER.len() + 1);
        assert!(
            text.contains("leader changes per restart") && !text.contains("watch-100"),
            "{text}"
        );
    }

    #[test]
    fn absolute_targets_need_no_etcd() {
        let mut alone = results();
        alone.servers = vec!["ours".into()];
        let sample = &mut alone.measured.last_mut().unwrap().sample;
        sample.workload = W::LoginFlood;
        sample.clients = None;
        sample.metrics = vec![(login_flood::P99_RATIO, 2.5)];
        let text = render(&alone, true);
        assert!(text.contains("| ours ≤ 2 | 2.50 | NO |"), "{text}");
    }

    #[test]
    fn verdicts_are_of_the_ratio() {
        let mut worse = results();
        for measured in &mut worse.measured {
            if measured.server == "ours" {
                measured.sample.metrics = vec![(CPU, 39.0)];
            }
        }
        let text = render(&worse, true);
        assert!(
            text.contains("| put-256 | 100 | CPU µs/op | ≤ 0.4 | 0.97 | NO |"),
            "{text}"
        );
    }
}
