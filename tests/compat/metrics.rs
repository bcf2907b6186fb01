//! Sends the same load to three members of ours and to three of etcd's, and compares the metrics of each member with
//! those of the member that has the same role. Counters and the counts of histograms must have grown by as much, and
//! gauges must be equal. A sample that a server does not have counts as 0.
//!
//! - [`exceptions`]: the metrics that differ. The manual must explain each
//! - [`v3`]: the load for etcd 3.7
//! - [`v2`]: the load for etcd 3.4

mod exceptions;
mod v2;
mod v3;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use quorate_kit::{Binary, Cluster, Node, http, wait};

use self::exceptions::Exception;
use crate::pair::Binaries;

/// How long a response may take, or the effect of a request on the metrics of all members.
const LIMIT: Duration = Duration::from_secs(30);

/// Long enough that a busy machine causes no election, which would change the roles.
const ELECTION_MS: u32 = 5000;

/// Labels whose values are member IDs, which differ between the clusters. Their samples are added.
const ID_LABELS: [&str; 5] = ["From=", "To=", "Local=", "Remote=", "server_id="];

#[derive(Clone, Copy, Debug)]
enum Role {
    Leader,
    Follower,
    /// The follower that gets no requests.
    Bystander,
}

const ROLES: [Role; 3] = [Role::Leader, Role::Follower, Role::Bystander];

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Series {
    family: String,
    labels: String,
}

#[derive(Default)]
struct Page {
    counters: BTreeMap<Series, f64>,
    gauges: BTreeMap<Series, f64>,
}

impl Page {
    fn of(node: &Node) -> Self {
        let text = http::get(node.address(), "/metrics").unwrap().text();
        let mut page = Self::default();
        let mut family = "";
        let mut kind = "";
        for line in text.lines() {
            if let Some(declared) = line.strip_prefix("# TYPE ") {
                (family, kind) = declared.split_once(' ').unwrap();
                continue;
            }
            let Some(sample) = line.strip_prefix(family) else {
                continue;
            };
            let (samples, sample) = match (kind, sample.strip_prefix("_count")) {
                ("counter", _) => (&mut page.counters, sample),
                ("gauge", _) => (&mut page.gauges, sample),
                ("histogram", Some(count)) => (&mut page.counters, count),
                _ => continue,
            };
            let (labels, value) = sample.rsplit_once(' ').unwrap();
            let labels = labels.trim_matches(['{', '}']).split(',');
            let labels = labels.filter(|label| !ID_LABELS.iter().any(|id| label.starts_with(id)));
            let series = Series {
                family: family.to_owned(),
                labels: labels.collect::<Vec<_>>().join(","),
            };
            *samples.entry(series).or_default() += value.parse::<f64>().unwrap();
        }
        page
    }

    fn gauge(&self, family: &str) -> f64 {
        let samples = self.gauges.iter().filter(|(series, _)| series.family == family);
        samples.map(|(_, value)| value).sum()
    }
}

/// One of the two clusters.
struct Side {
    cluster: Cluster,
    /// Members and their pages before the load, in the order of [`ROLES`].
    members: Vec<(usize, Page)>,
}

impl Side {
    fn start(binary: &Binary, flags: &[&str]) -> Self {
        let options = Cluster::of(binary).members(3).election_ms(ELECTION_MS);
        let cluster = flags.iter().fold(options, |options, flag| options.flag(flag)).start();
        let mut members = cluster.members();
        // etcd agrees on its version only after it is ready, with an entry that would count as load.
        for member in &members {
            wait::until("the cluster's version", LIMIT, || {
                let versions = http::get(cluster[*member].address(), "/version").unwrap().text();
                let is_final = !versions.contains("not_decided") && !versions.contains("\"3.0.0\"");
                is_final.then_some(())
            });
        }
        // The check waits until the member has applied all entries of the start.
        for member in &members {
            assert_eq!(http::get(cluster[*member].address(), "/health").unwrap().status, 200);
        }
        members.sort_by_cached_key(|member| Page::of(&cluster[*member]).gauge("etcd_server_is_leader") == 0.0);
        let members = members.into_iter().map(|member| (member, Page::of(&cluster[member])));
        Self {
            members: members.collect(),
            cluster,
        }
    }

    fn node(&self, role: Role) -> &Node {
        &self.cluster[self.members[role as usize].0]
    }

    /// The increases of the counters, and the values of the gauges.
    fn values(&self, role: Role) -> BTreeMap<Series, f64> {
        let before = &self.members[role as usize].1.counters;
        let Page { counters, mut gauges } = Page::of(self.node(role));
        for (series, value) in counters {
            let increase = value - before.get(&series).unwrap_or(&0.0);
            gauges.insert(series, increase);
        }
        gauges
    }
}

struct Comparison {
    /// Ours, then etcd's.
    sides: [Side; 2],
    /// The beginnings of the names that are compared.
    prefixes: &'static [&'static str],
    exceptions: Vec<&'static Exception>,
}

impl Comparison {
    fn start(servers: &Binaries, flags: &[&str], prefixes: &'static [&'static str]) -> Self {
        Self {
            sides: [&servers.ours, &servers.oracle].map(|binary| Side::start(binary, flags)),
            prefixes,
            exceptions: Vec::new(),
        }
    }

    fn nodes(&self, role: Role) -> [&Node; 2] {
        self.sides.each_ref().map(|side| side.node(role))
    }

    /// Stops comparing the metrics that differ from the step `step` on.
    fn allow(&mut self, step: &str) {
        let before = self.exceptions.len();
        let of_step = exceptions::ALL.iter().filter(|exception| exception.since == step);
        self.exceptions.extend(of_step);
        assert!(self.exceptions.len() > before, "no exception begins with `{step}`");
    }

    /// Waits until the metrics agree, because members apply an entry after its client has got the response.
    fn check(&self, step: &str) {
        let deadline = Instant::now() + LIMIT;
        loop {
            let differences = self.differences();
            if differences.is_empty() {
                return;
            }
            assert!(Instant::now() < deadline, "after {step}:\n{}", differences.join("\n"));
            std::thread::sleep(Duration::from_millis(200));
        }
    }

    fn differences(&self) -> Vec<String> {
        let mut differences = Vec::new();
        for role in ROLES {
            let [ours, etcds] = self.sides.each_ref().map(|side| side.values(role));
            let all: BTreeSet<_> = ours.keys().chain(etcds.keys()).collect();
            for series in all.into_iter().filter(|series| self.compares(series)) {
                let [ours, etcds] = [&ours, &etcds].map(|values| *values.get(series).unwrap_or(&0.0));
                if ours != etcds {
                    let Series { family, labels } = series;
                    differences.push(format!("{role:?} {family}{{{labels}}}: ours {ours}, etcd's {etcds}"));
                }
            }
        }
        differences
    }

    fn compares(&self, series: &Series) -> bool {
        let excepts =
            |exception: &&Exception| exception.family == series.family && series.labels.contains(exception.label);
        self.prefixes.iter().any(|prefix| series.family.starts_with(prefix)) && !self.exceptions.iter().any(excepts)
    }
}
