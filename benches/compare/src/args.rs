//! The command line.

use std::path::PathBuf;
use std::time::Duration;

use quorate_load::closed_loop::Limit;

use crate::catalogue::{self, Workload};
use crate::cluster::Via;
use crate::data_sizes::{FULL, QUICK};
use crate::options::Options;
use crate::{sites, stalls, targets};

/// This variable names another etcd to compare with, besides the packaged one.
const PEER: &str = "QUORATE_PEER";

pub const USAGE: &str = "\
compare: etcd and Quorate in turn, under the same clients

  --everyday          three members with mutual TLS, as the chart runs them: idle, at low rates, with 1 to 100 clients
  --stalls            the same members with a slow disk, a crash and at low rates; ends with a table of aims and floors
  --sites             five members on three sites 30 ms apart, with mutual TLS and logins; run it with benches/sites
  --etcd PATH         an etcd to compare with; repeatable (default /usr/bin/etcd, and $QUORATE_PEER if set)
  --alone             measure our server only
  --ours PATH         our server (default target/release/quorate)
  --etcd-arg ARG      an extra argument for every etcd; repeatable
  --ours-arg ARG      an extra argument for our server; repeatable
  --members N         1, 3 or 5 members per server (default 1)
  --via WHICH         the members that clients connect to: all, leader or follower (default all)
  --election-ms MS    election timeout; the heartbeat interval is a tenth of it (default: the servers' defaults)
  --round-trip-ms MS  round trip between members, added by proxies (default: that of the loopback interface)
  --workloads LIST    comma-separated names or groups (default `default`); see --list
  --list              print workloads and groups
  --clients LIST      logical clients (default 1,100,1000)
  --rates LIST        operations per second of the `paced-*` workloads (default: see --list)
  --conns N           connections that they share (default clients/100, at least 1)
  --threads N         threads that run the clients (default 1)
  --rounds N          alternating rounds; the table shows medians (default 3)
  --seconds S         length of one measured window (default 4)
  --ops N             measure this many operations instead
  --memory-keys N     keys of the `memory` scenario (default 1000000)
  --watchers N        watchers of the `watchers` scenario (default 10000, 100 per stream)
  --repeats N         how often the `leader-*` scenarios replace the leader, and `sites-requests` sends each request (default 10)
  --join-mib N        MiB of data in `join`, `defrag` and `timeline` (default 1024)
  --join-value N      bytes of each value of it (default 1024)
  --join-rate N       puts per second during `join`, `defrag`, `slow-*`, `sites-*` and `timeline` (default 100; 25 with --sites)
  --large-mib N       MiB of data in `large-store` (default 3277)
  --large-keys N      keys that hold it (default 1000000)
  --nodes N           nodes of the Kubernetes cluster in the `pods-*` scenarios (default 5000)
  --rate-percent N    the share of their writes that `pods-cluster` offers (default 100)
  --encrypted         random bytes in place of Kubernetes' objects, as with encryption at rest
  --apiserver PATH    the kube-apiserver of the scenarios `apiserver` and `slow-apiserver`
  --targets           run the workloads that have targets, and print which targets are met
  --tls               TLS between clients and server, with client certificates
  --peer-tls          TLS between members, mutual
  --users             users have to log in; the clients of the v3 API send a token
  --quick             all workloads with little data, short windows, one round, 100 clients
  --dir PATH          parent of the data directories (default target/compare)
  --markdown          print the table as markdown
  --json FILE         write every single measurement to FILE
  --plot FILE         draw the latency of a paced workload over its rates, or of `timeline` over time, as SVG
  --help
";

/// The workloads of `--everyday`.
const EVERYDAY: &str = "idle,floor,paced,put-256,after-burst";

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct BadArgument(String);

/// Returns `None` for `--help`. `--list` prints and exits here, so that it works together with any other flag.
pub fn parse(words: impl Iterator<Item = String>) -> Result<Option<Options>, BadArgument> {
    let mut flags = Flags {
        peer: std::env::var_os(PEER).map(PathBuf::from),
        ..Flags::default()
    };
    let mut words = words;
    while let Some(word) = words.next() {
        let (flag, inline) = match word.split_once('=') {
            Some((flag, value)) => (flag.to_owned(), Some(value.to_owned())),
            None => (word, None),
        };
        let mut value = || {
            inline
                .clone()
                .or_else(|| words.next())
                .ok_or_else(|| BadArgument(format!("{flag} needs a value")))
        };
        match flag.as_str() {
            "--help" | "-h" => return Ok(None),
            "--list" => {
                print!("{}", catalogue::listing());
                std::process::exit(0);
            }
            "--etcd" => flags.etcds.push(value()?.into()),
            "--ours" => flags.ours = Some(value()?.into()),
            "--etcd-arg" => flags.etcd_args.push(value()?),
            "--ours-arg" => flags.ours_args.push(value()?),
            "--alone" => flags.alone = true,
            "--members" => flags.members = Some(one_of(&flag, &value()?, &["1", "3", "5"])?),
            "--via" => flags.via = Some(value()?),
            "--election-ms" => flags.election_ms = Some(positive(&flag, &value()?)? as u64),
            "--round-trip-ms" => flags.round_trip_ms = Some(positive(&flag, &value()?)? as u64),
            "--workloads" => flags.workloads = Some(value()?),
            "--clients" => flags.clients = Some(list(&flag, &value()?)?),
            "--rates" => flags.rates = Some(list(&flag, &value()?)?),
            "--everyday" => flags.everyday = true,
            "--stalls" => flags.stalls = true,
            "--sites" => flags.sites = true,
            "--large-mib" => flags.large_mib = Some(positive(&flag, &value()?)? as u64),
            "--large-keys" => flags.large_keys = Some(positive(&flag, &value()?)? as u64),
            "--nodes" => flags.nodes = Some(positive(&flag, &value()?)? as u64),
            "--rate-percent" => flags.rate_percent = Some(positive(&flag, &value()?)? as u64),
            "--encrypted" => flags.encrypted = true,
            "--apiserver" => flags.apiserver = Some(value()?.into()),
            "--plot" => flags.plot = Some(value()?.into()),
            "--conns" => flags.conns = Some(positive(&flag, &value()?)?),
            "--threads" => flags.threads = Some(positive(&flag, &value()?)?),
            "--rounds" => flags.rounds = Some(positive(&flag, &value()?)?),
            "--seconds" => flags.limit = Some(Limit::Time(seconds(&flag, &value()?)?)),
            "--ops" => flags.limit = Some(Limit::Ops(positive(&flag, &value()?)? as u64)),
            "--memory-keys" => flags.memory_keys = Some(positive(&flag, &value()?)? as u64),
            "--watchers" => flags.watchers = Some(positive(&flag, &value()?)? as u64),
            "--repeats" => flags.repeats = Some(positive(&flag, &value()?)?),
            "--join-value" => flags.join_value = Some(positive(&flag, &value()?)? as u64),
            "--join-mib" => flags.join_mib = Some(positive(&flag, &value()?)? as u64),
            "--join-rate" => flags.join_rate = Some(positive(&flag, &value()?)? as u64),
            "--tls" => flags.tls = true,
            "--peer-tls" => flags.peer_tls = true,
            "--users" => flags.users = true,
            "--targets" => flags.targets = true,
            "--quick" => flags.quick = true,
            "--dir" => flags.dir = Some(value()?.into()),
            "--markdown" => flags.markdown = true,
            "--json" => flags.json = Some(value()?.into()),
            _ => return Err(BadArgument(format!("unknown flag {flag}"))),
        }
    }
    flags.with_defaults().map(Some)
}

/// The flags as given. Defaults are filled in afterwards, because they depend on `--quick`, which may come last.
#[derive(Default)]
struct Flags {
    etcds: Vec<PathBuf>,
    ours: Option<PathBuf>,
    etcd_args: Vec<String>,
    ours_args: Vec<String>,
    alone: bool,
    members: Option<usize>,
    via: Option<String>,
    election_ms: Option<u64>,
    round_trip_ms: Option<u64>,
    workloads: Option<String>,
    clients: Option<Vec<usize>>,
    conns: Option<usize>,
    threads: Option<usize>,
    rounds: Option<usize>,
    limit: Option<Limit>,
    memory_keys: Option<u64>,
    watchers: Option<u64>,
    repeats: Option<usize>,
    join_mib: Option<u64>,
    join_value: Option<u64>,
    join_rate: Option<u64>,
    tls: bool,
    peer_tls: bool,
    users: bool,
    targets: bool,
    quick: bool,
    peer: Option<PathBuf>,
    dir: Option<PathBuf>,
    markdown: bool,
    json: Option<PathBuf>,
    everyday: bool,
    stalls: bool,
    sites: bool,
    rates: Option<Vec<usize>>,
    large_mib: Option<u64>,
    large_keys: Option<u64>,
    nodes: Option<u64>,
    rate_percent: Option<u64>,
    encrypted: bool,
    apiserver: Option<PathBuf>,
    plot: Option<PathBuf>,
}

impl Flags {
    fn with_defaults(mut self) -> Result<Options, BadArgument> {
        if self.sites {
            if *self.members.get_or_insert(sites::MEMBERS) != sites::MEMBERS {
                return Err(BadArgument("--sites needs --members 5".into()));
            }
            self.tls = true;
            self.peer_tls = true;
            self.users = true;
            self.round_trip_ms.get_or_insert(30);
            self.join_rate.get_or_insert(25);
            self.workloads.get_or_insert_with(|| "sites".to_owned());
        }
        if self.stalls {
            self.clients.get_or_insert_with(|| vec![100]);
            self.workloads.get_or_insert_with(|| stalls::WORKLOADS.to_owned());
        }
        if self.everyday || self.stalls {
            self.tls = true;
            self.peer_tls = true;
            self.members.get_or_insert(3);
            self.clients.get_or_insert_with(|| vec![1, 10, 100]);
            self.workloads.get_or_insert_with(|| EVERYDAY.to_owned());
        }
        let quick = self.quick;
        let mut sizes = if quick { QUICK } else { FULL };
        sizes.memory_keys = self.memory_keys.unwrap_or(sizes.memory_keys);
        sizes.watchers = self.watchers.unwrap_or(sizes.watchers);
        sizes.repeats = self.repeats.unwrap_or(sizes.repeats);
        sizes.join_bytes = self.join_mib.map_or(sizes.join_bytes, |mib| mib << 20);
        sizes.join_value_bytes = self.join_value.unwrap_or(sizes.join_value_bytes);
        sizes.join_rate = self.join_rate.unwrap_or(sizes.join_rate);
        sizes.large_bytes = self.large_mib.map_or(sizes.large_bytes, |mib| mib << 20);
        sizes.large_keys = self.large_keys.unwrap_or(sizes.large_keys);
        sizes.nodes = self.nodes.unwrap_or(sizes.nodes);
        sizes.rate_percent = self.rate_percent.unwrap_or(sizes.rate_percent);
        let etcds = match (self.alone, self.etcds.is_empty()) {
            (true, true) => Vec::new(),
            (true, false) => return Err(BadArgument("--alone excludes --etcd".into())),
            (false, true) => [PathBuf::from("/usr/bin/etcd")].into_iter().chain(self.peer).collect(),
            (false, false) => self.etcds,
        };
        let members = self.members.unwrap_or(1);
        let via = match self.via.as_deref() {
            None => Via::All,
            Some("follower") if members == 1 => {
                return Err(BadArgument("--via follower needs --members 3 or 5".into()));
            }
            Some(word) => Via::parse(word)
                .ok_or_else(|| BadArgument(format!("--via {word}: expected all, leader or follower")))?,
        };
        if let Some(ms @ (..50 | 50_000..)) = self.election_ms {
            return Err(BadArgument(format!("--election-ms {ms}: expected 50 to 49999")));
        }
        if self.round_trip_ms.is_some() && members == 1 {
            return Err(BadArgument("--round-trip-ms needs --members 3 or 5".into()));
        }
        let workloads = match self.workloads {
            Some(named) => catalogue::select(&named, members).map_err(|error| BadArgument(error.to_string()))?,
            None if self.targets => targets::workloads(members),
            None => catalogue::default_set(quick, members),
        };
        if let Some(workload) = workloads.iter().find(|workload| workload.needs_apiserver())
            && self.apiserver.is_none()
        {
            let name = workload.name();
            return Err(BadArgument(format!("the workload {name} needs --apiserver PATH")));
        }
        if !self.sites && workloads.iter().any(|workload| workload.needs_sites()) {
            return Err(BadArgument("the workloads sites-* need --sites".into()));
        }
        let has_plot = |workload: &Workload| *workload == Workload::Timeline || !workload.rates().is_empty();
        if self.plot.is_some() && !workloads.iter().any(has_plot) {
            return Err(BadArgument(
                "--plot needs the workload paced-put, paced-kube or timeline".into(),
            ));
        }
        Ok(Options {
            rates: self.rates,
            apiserver: self.apiserver,
            plot: self.plot,
            etcds,
            ours: self.ours.unwrap_or_else(|| "target/release/quorate".into()),
            etcd_args: self.etcd_args,
            ours_args: self.ours_args,
            members,
            via,
            election: self.election_ms.map(Duration::from_millis),
            round_trip: self.round_trip_ms.map(Duration::from_millis),
            sites: self.sites,
            workloads,
            clients: self.clients.unwrap_or_else(|| match quick && !self.targets {
                true => vec![100],
                false if self.targets && members > 1 => vec![1, 10, 100, 1000],
                false => vec![1, 100, 1000],
            }),
            conns: self.conns,
            threads: self.threads.unwrap_or(1),
            rounds: self.rounds.unwrap_or(if quick { 1 } else { 3 }),
            limit: self
                .limit
                .unwrap_or(Limit::Time(Duration::from_millis(if quick { 700 } else { 4_000 }))),
            sizes,
            encrypted: self.encrypted,
            tls: self.tls,
            peer_tls: self.peer_tls,
            users: self.users,
            targets: self.targets,
            stalls: self.stalls,
            quick,
            dir: self.dir.unwrap_or_else(|| "target/compare".into()),
            markdown: self.markdown,
            json: self.json,
        })
    }
}

fn one_of(flag: &str, value: &str, choice: &[&str]) -> Result<usize, BadArgument> {
    match value.parse() {
        Ok(number) if choice.contains(&value) => Ok(number),
        _ => Err(BadArgument(format!("{flag} {value}: expected {}", choice.join(", ")))),
    }
}

fn positive(flag: &str, value: &str) -> Result<usize, BadArgument> {
    match value.parse() {
        Ok(number) if number > 0 => Ok(number),
        _ => Err(BadArgument(format!("{flag} {value}: expected a whole number above 0"))),
    }
}

fn list(flag: &str, value: &str) -> Result<Vec<usize>, BadArgument> {
    value.split(',').map(|part| positive(flag, part.trim())).collect()
}

fn seconds(flag: &str, value: &str) -> Result<Duration, BadArgument> {
    match value.parse::<f64>() {
        Ok(number) if number > 0.0 && number <= 3600.0 => Ok(Duration::from_secs_f64(number)),
        _ => Err(BadArgument(format!(
            "{flag} {value}: expected seconds above 0, at most 3600"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Option<Options>, BadArgument> {
        super::parse(line.split_whitespace().map(str::to_owned))
    }

    #[test]
    fn defaults_compare_with_the_packaged_etcd() {
        let options = parse("").unwrap().unwrap();
        assert_eq!(options.etcds[0], PathBuf::from("/usr/bin/etcd"));
        assert_eq!(options.ours, PathBuf::from("target/release/quorate"));
        assert_eq!(options.clients, [1, 100, 1000]);
        assert_eq!(options.limit, Limit::Time(Duration::from_secs(4)));
        assert!(
            !options.workloads.contains(&Workload::Memory),
            "a million keys are asked for by name"
        );
    }

    #[test]
    fn etcd_can_be_given_more_than_once() {
        let options = parse("--etcd a --etcd=b --ours c --clients 1,7 --ops 10")
            .unwrap()
            .unwrap();
        assert_eq!(options.etcds, [PathBuf::from("a"), PathBuf::from("b")]);
        assert_eq!(options.clients, [1, 7]);
        assert_eq!(options.limit, Limit::Ops(10));
    }

    #[test]
    fn targets_choose_what_they_need() {
        let options = parse("--targets --quick").unwrap().unwrap();
        assert!(options.workloads.contains(&Workload::Memory) && options.workloads.contains(&Workload::Watchers));
        assert!(
            !options.workloads.contains(&Workload::LeaseGrant),
            "no target is set for it"
        );
        assert_eq!(options.clients, [1, 100, 1000]);
        let options = parse("--targets --workloads put-256").unwrap().unwrap();
        assert_eq!(options.workloads, [Workload::Put256]);
    }

    #[test]
    fn a_cluster_has_workloads_and_targets_of_its_own() {
        let options = parse("--members 3 --via leader --join-mib 8 --election-ms 200 --peer-tls")
            .unwrap()
            .unwrap();
        assert_eq!((options.members, options.via), (3, Via::Leader));
        assert_eq!(options.election, Some(Duration::from_millis(200)));
        assert_eq!(options.sizes.join_bytes, 8 << 20);
        assert!(options.workloads.contains(&Workload::GetFollower) && options.peer_tls);
        let options = parse("--targets --members 3 --alone").unwrap().unwrap();
        assert!(options.workloads.contains(&Workload::Rolling) && options.etcds.is_empty());
        assert!(!options.workloads.contains(&Workload::Memory));
    }

    #[test]
    fn quick_runs_everything_but_yields_to_explicit_flags() {
        let options = parse("--rounds 2 --memory-keys 5 --quick").unwrap().unwrap();
        assert_eq!(options.rounds, 2);
        assert_eq!(options.sizes.memory_keys, 5);
        assert!(options.workloads.contains(&Workload::Memory));
    }

    #[test]
    fn errors_name_the_bad_flag() {
        for (line, text) in [
            ("--clients 1,zero", "--clients zero: expected a whole number above 0"),
            ("--seconds -1", "--seconds -1: expected seconds above 0, at most 3600"),
            ("--rounds", "--rounds needs a value"),
            ("--fast", "unknown flag --fast"),
            ("--members 2", "--members 2: expected 1, 3, 5"),
            (
                "--members 3 --via others",
                "--via others: expected all, leader or follower",
            ),
            ("--via follower", "--via follower needs --members 3 or 5"),
            ("--round-trip-ms 100", "--round-trip-ms needs --members 3 or 5"),
            ("--election-ms 10", "--election-ms 10: expected 50 to 49999"),
            ("--workloads rolling", "--workloads rolling: needs --members 3 or more"),
            ("--stalls", "the workload slow-apiserver needs --apiserver PATH"),
            ("--sites --members 3", "--sites needs --members 5"),
            ("--members 5 --workloads sites", "the workloads sites-* need --sites"),
            ("--alone --etcd a", "--alone excludes --etcd"),
        ] {
            assert_eq!(parse(line).unwrap_err(), BadArgument(text.into()));
        }
        assert!(parse("--workloads put,nothing").unwrap_err().0.contains("nothing"));
    }
}
