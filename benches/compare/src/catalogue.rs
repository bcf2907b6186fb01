//! The workloads and their names on the command line.

use crate::program::Program;

use Workload as W;

/// The smallest cluster that keeps working when a member fails.
pub const CLUSTER_MIN: usize = 3;
/// A list returns half a MiB. With a thousand lists in flight we would measure the client's memory.
pub const LIST_CLIENTS_MAX: usize = 100;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Workload {
    Idle,
    Floor,
    PacedPut,
    PacedKube,
    AfterBurst,
    Put256,
    Put1k,
    GetLinearizable,
    GetSerializable,
    ListResident,
    ListCold,
    ListColdDisk,
    ListStream,
    CasCreate,
    CasUpdate,
    Kube,
    Watch100,
    Watch1000,
    LeaseKeepAlive,
    LeaseGrant,
    LeaseRevoke,
    V2Put,
    V2Get,
    V2GetQuorum,
    V2Wait,
    GetFollower,
    Memory,
    Watchers,
    LoginFlood,
    LeaderKill,
    LeaderStop,
    LeaderMove,
    Rolling,
    Join,
    Defrag,
    CompactDefrag,
    LargeStore,
    ValueSizes,
    PodsStore,
    PodsExpiry,
    PodsResume,
    PodsCluster,
    ApiServer,
    SlowLeader,
    SlowFollower,
    SlowApiServer,
    Timeline,
    SitesLeases,
    SitesRequests,
    SitesStarved,
    SitesLossy,
}

/// All workloads, with name and description.
const ALL: [(Workload, &str, &str); 51] = [
    (W::Idle, "idle", "scenario: no client; CPU and memory"),
    (
        W::Floor,
        "floor",
        "scenario: the syncs and messages of a put with three members, without any server",
    ),
    (W::PacedPut, "paced-put", "put-256 at 200 per second, or at --rates"),
    (
        W::PacedKube,
        "paced-kube",
        "kube at 300 and 2,000 per second, or at --rates",
    ),
    (
        W::AfterBurst,
        "after-burst",
        "scenario: the first get after 4 parallel ones, and the first put after 100",
    ),
    (W::Put256, "put-256", "put, 256 B values, over 100,000 keys of 16-64 B"),
    (W::Put1k, "put-1k", "put, 1 KB values, over the same keys"),
    (
        W::GetLinearizable,
        "get-lin",
        "linearizable get of one key of 10,000, 256 B values",
    ),
    (W::GetSerializable, "get-ser", "serializable get of the same keys"),
    (
        W::GetFollower,
        "get-follower",
        "the gets of get-lin, through one follower alone",
    ),
    (
        W::ListResident,
        "list-resident",
        "linearizable list of 500 x 1 KB, lists seen before (at most 100 clients)",
    ),
    (
        W::ListCold,
        "list-cold",
        "each list once, after a restart; files stay in the page cache",
    ),
    (
        W::ListColdDisk,
        "list-cold-disk",
        "each list once, after a restart from an evicted page cache",
    ),
    (
        W::ListStream,
        "list-stream",
        "the lists of list-resident through RangeStream, which etcd has from 3.7 on",
    ),
    (W::CasCreate, "cas-create", "txn: mod_revision = 0, then put 256 B"),
    (W::CasUpdate, "cas-update", "txn: mod_revision = known, then put 256 B"),
    (
        W::Kube,
        "kube",
        "59 % get, 40 % optimistic writes, 1 % lists in pages of 500, ten watches with prev_kv; real objects",
    ),
    (
        W::Watch100,
        "watch-100",
        "256 B puts to 100 watchers of one prefix; an operation is a delivered event",
    ),
    (W::Watch1000, "watch-1000", "256 B puts to 1000 watchers of one prefix"),
    (
        W::LeaseKeepAlive,
        "lease-keepalive",
        "keep-alive on an open stream, one lease and stream per client",
    ),
    (W::LeaseGrant, "lease-grant", "grant"),
    (W::LeaseRevoke, "lease-revoke", "revoke leases without keys"),
    (
        W::V2Put,
        "v2-put",
        "v2 API, which etcd has up to 3.5: set, 256 B values, over 10,000 keys in 100 directories",
    ),
    (W::V2Get, "v2-get", "v2 API: get of the same keys"),
    (W::V2GetQuorum, "v2-get-quorum", "v2 API: the same with quorum=true"),
    (
        W::V2Wait,
        "v2-wait-1000",
        "v2 API: 1000 long polls on one directory; an operation is a delivered event",
    ),
    (
        W::Memory,
        "memory",
        "scenario: 1 M keys of 64 B + 1 KB; peak memory, restart times",
    ),
    (
        W::Watchers,
        "watchers",
        "scenario: 10,000 watchers on 100 streams; memory over idle",
    ),
    (
        W::LoginFlood,
        "login-flood",
        "scenario: 1000 wrong passwords a second; puts and valid logins meanwhile",
    ),
    (
        W::LeaderKill,
        "leader-kill",
        "scenario: SIGKILL of the leader; time until a write succeeds again on any member",
    ),
    (
        W::LeaderStop,
        "leader-stop",
        "scenario: SIGTERM of the leader under retrying clients; gap and failed requests",
    ),
    (
        W::LeaderMove,
        "leader-move",
        "scenario: leadership transfers under writers and readers; their longest requests",
    ),
    (
        W::Rolling,
        "rolling",
        "scenario: each member restarted in turn under retrying clients; leader changes, failed requests",
    ),
    (
        W::Join,
        "join",
        "scenario: a new member joins 1 GiB of data; time until it has caught up, puts meanwhile",
    ),
    (
        W::Defrag,
        "defrag",
        "scenario: defragments a leader with 1 GiB of live and 1 GiB of compacted data; time, puts meanwhile",
    ),
    (
        W::CompactDefrag,
        "compact-defrag",
        "scenario: defrag, with the compaction requested immediately before; time for both, puts meanwhile",
    ),
    (
        W::LargeStore,
        "large-store",
        "scenario: --large-mib of data in --large-keys keys; memory, reads, restart after a kill",
    ),
    (
        W::ValueSizes,
        "value-sizes",
        "scenario: the space that random values of 256 B to 100 KB take",
    ),
    (
        W::PodsStore,
        "pods-store",
        "scenario: 10,000 pods on a limited volume; space, device operations, CPU of lists and hashes",
    ),
    (
        W::PodsExpiry,
        "pods-expiry",
        "scenario: the compaction of 250,000 expired events; CPU, bytes written",
    ),
    (
        W::PodsResume,
        "pods-resume",
        "scenario: 300 watchers resume before 100,000 events; CPU",
    ),
    (
        W::PodsCluster,
        "pods-cluster",
        "scenario: the data and writes of --nodes for --seconds, with compactions, a cold restart and a replacement",
    ),
    (
        W::ApiServer,
        "apiserver",
        "scenario: a real kube-apiserver (--apiserver) with churn and lists; its latency, the store's usage",
    ),
    (
        W::SlowLeader,
        "slow-leader",
        "scenario: each sync of the leader takes 200 ms longer; puts and gets at it, before and meanwhile",
    ),
    (W::SlowFollower, "slow-follower", "scenario: the same at a follower"),
    (
        W::SlowApiServer,
        "slow-apiserver",
        "scenario: the same for creates and gets of a kube-apiserver (--apiserver) that knows only that follower",
    ),
    (
        W::Timeline,
        "timeline",
        "scenario: a client of a follower through slow disks, a defragmentation and the leader's crash; for --plot",
    ),
    (
        W::SitesLeases,
        "sites-leases",
        "scenario: 10,000 leases of 10 s on one stream, at three members in turn; survivors",
    ),
    (
        W::SitesRequests,
        "sites-requests",
        "scenario: the latency of each kind of request at those members",
    ),
    (
        W::SitesStarved,
        "sites-starved",
        "scenario: the leader runs 5 % of the time; puts and gets at the others, before and after 15 s",
    ),
    (
        W::SitesLossy,
        "sites-lossy",
        "scenario: the same while it loses 5 % of its packets",
    ),
];

impl Workload {
    pub fn name(self) -> &'static str {
        ALL.iter()
            .find(|(workload, ..)| *workload == self)
            .map_or("?", |(_, name, _)| name)
    }

    pub fn is_scenario(self) -> bool {
        matches!(
            self,
            W::Idle
                | W::Floor
                | W::AfterBurst
                | W::Memory
                | W::Watchers
                | W::LoginFlood
                | W::Defrag
                | W::CompactDefrag
                | W::LargeStore
                | W::ValueSizes
                | W::ApiServer
        ) || self.needs_volumes()
            || self.needs_cluster() && self != W::GetFollower
    }

    /// Whether the workload needs several members.
    pub fn needs_cluster(self) -> bool {
        matches!(
            self,
            W::GetFollower | W::LeaderKill | W::LeaderStop | W::LeaderMove | W::Rolling | W::Join
        ) || self.slows_a_disk()
            || self.needs_sites()
    }

    pub fn needs_sites(self) -> bool {
        matches!(
            self,
            W::SitesLeases | W::SitesRequests | W::SitesStarved | W::SitesLossy
        )
    }

    /// Whether each member gets a block device of its own, which needs root.
    pub fn needs_volumes(self) -> bool {
        matches!(self, W::PodsStore | W::PodsExpiry | W::PodsResume | W::PodsCluster)
    }

    pub fn slows_a_disk(self) -> bool {
        matches!(self, W::SlowLeader | W::SlowFollower | W::SlowApiServer | W::Timeline)
    }

    pub fn needs_apiserver(self) -> bool {
        matches!(self, W::ApiServer | W::SlowApiServer)
    }

    fn fits(self, members: usize) -> bool {
        members >= CLUSTER_MIN || !self.needs_cluster()
    }

    /// Whether the workload runs with at most [`LIST_CLIENTS_MAX`] clients.
    pub fn caps_clients(self) -> bool {
        matches!(self, W::ListResident | W::ListCold | W::ListColdDisk | W::ListStream)
    }

    /// The operations per second that the workload runs at without `--rates`. Empty for closed-loop clients.
    pub fn rates(self) -> &'static [usize] {
        match self {
            W::PacedPut => &[200],
            W::PacedKube => &[300, 2_000],
            _ => &[],
        }
    }

    /// Whether the workload uses etcd's v2 API.
    pub fn is_v2(self) -> bool {
        matches!(self, W::V2Put | W::V2Get | W::V2GetQuorum | W::V2Wait)
    }

    /// Whether the program has the calls that the workload needs.
    pub fn runs_on(self, program: &Program) -> bool {
        match self {
            W::ListStream => program.version >= (3, 7),
            _ => !self.is_v2() || program.has_v2,
        }
    }
}

/// The workloads that run without `--workloads`: all except the scenarios, or with `--quick` all that need no
/// further program.
pub fn default_set(quick: bool, members: usize) -> Vec<Workload> {
    ALL.iter()
        .map(|(workload, ..)| *workload)
        .filter(|workload| workload.fits(members) && (quick || !workload.is_scenario()))
        .filter(|workload| !workload.needs_apiserver() && !workload.needs_sites() && !workload.needs_volumes())
        .collect()
}

#[derive(Debug, thiserror::Error)]
pub enum SelectError {
    #[error("--workloads: no workload or group is called {0:?}; --list shows them")]
    Unknown(String),
    #[error("--workloads {0}: needs --members {CLUSTER_MIN} or more")]
    NeedsCluster(String),
}

/// Parses a comma-separated list of names, groups (see [`listing`]), `default` and `all`. Groups leave out workloads
/// that need more members.
pub fn select(names: &str, members: usize) -> Result<Vec<Workload>, SelectError> {
    let mut chosen = Vec::new();
    for name in names.split(',').map(str::trim) {
        let group = format!("{name}-");
        let matching: Vec<_> = ALL
            .iter()
            .filter(|(workload, full, _)| match name {
                "all" | "cluster" if workload.needs_sites() || workload.needs_volumes() => false,
                "all" => true,
                "default" => !workload.is_scenario(),
                "cluster" => workload.needs_cluster() && !matches!(workload, W::SlowApiServer | W::Timeline),
                _ => *full == name || full.starts_with(&group),
            })
            .map(|(workload, ..)| *workload)
            .collect();
        if matching.is_empty() {
            return Err(SelectError::Unknown(name.to_owned()));
        }
        if !matching.iter().any(|workload| workload.fits(members)) {
            return Err(SelectError::NeedsCluster(name.to_owned()));
        }
        for workload in matching {
            if workload.fits(members) && !chosen.contains(&workload) {
                chosen.push(workload);
            }
        }
    }
    Ok(chosen)
}

pub fn listing() -> String {
    let mut out: String = ALL
        .iter()
        .map(|(_, name, about)| format!("{name:16} {about}\n"))
        .collect();
    out.push_str("\ngroups: paced, put, get, list, cas, watch, lease, v2, leader, slow, cluster (workloads that need --members 3 or more),\n        sites (need --sites), pods (need root), default (all but the scenarios), all (but sites and pods)\n");
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_select_their_members() {
        assert_eq!(select("watch", 1).unwrap(), [W::Watch100, W::Watch1000]);
        assert_eq!(
            select("memory,get-ser,get", 1).unwrap(),
            [W::Memory, W::GetSerializable, W::GetLinearizable]
        );
        assert_eq!(select("all,sites,pods", 5).unwrap().len(), ALL.len());
        assert_eq!(select("default", 1).unwrap(), default_set(false, 1));
        assert!(select("pu", 1).is_err());
    }

    #[test]
    fn cluster_workloads_need_several_members() {
        assert_eq!(select("cluster", 3).unwrap().len(), 8);
        assert!(select("get", 3).unwrap().contains(&W::GetFollower));
        assert!(!default_set(true, 1).contains(&W::Rolling));
        assert!(default_set(true, 3).contains(&W::Rolling));
        assert_eq!(
            select("put,join", 1).unwrap_err().to_string(),
            "--workloads join: needs --members 3 or more"
        );
    }

    #[test]
    fn every_workload_has_a_name_of_its_own() {
        for (workload, name, _) in ALL {
            assert_eq!(workload.name(), name);
            assert_eq!(ALL.iter().filter(|(_, other, _)| *other == name).count(), 1);
        }
    }
}
