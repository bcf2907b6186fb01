//! The amounts of data, for full and for quick runs.

use std::time::Duration;

/// The amounts of data that the workloads use.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct DataSizes {
    /// Keys that puts are spread over.
    pub put_keys: u64,
    /// Keys loaded for single-key reads.
    pub get_keys: u64,
    /// Prefixes of 500 keys each, which are listed repeatedly.
    pub list_prefixes: u64,
    /// Prefixes of 500 keys each, each listed once after a restart.
    pub cold_prefixes: u64,
    pub kube_objects: u64,
    /// Leases granted ahead of each revoke window.
    pub revoke_leases: u64,
    pub memory_keys: u64,
    pub watchers: u64,
    /// How often the leader is killed, stopped or moved, and how often `sites-requests` sends each request.
    pub repeats: usize,
    /// Size of the data in `join`, `defrag` and `timeline`, in bytes of keys and values.
    pub join_bytes: u64,
    /// Size of each value of it.
    pub join_value_bytes: u64,
    /// Puts per second during `join`, `defrag`, `slow-*`, `sites-*` and `timeline`.
    pub join_rate: u64,
    /// Size of the data in `large-store`, in bytes of keys and values.
    pub large_bytes: u64,
    pub large_keys: u64,
    /// The size of the Kubernetes cluster in the `pods-*` scenarios.
    pub nodes: u64,
    /// The share of its writes that `pods-cluster` offers.
    pub rate_percent: u64,
    /// Bytes of values for each size of `value-sizes`.
    pub bytes_per_size: u64,
    /// Objects that the API server holds.
    pub apiserver_objects: u64,
    /// Wrong passwords per second in `login-flood`.
    pub login_rate: u32,
    /// Leases that the client of `sites-leases` keeps alive.
    pub held_leases: i64,
    pub held_ttl: Duration,
    /// Time from the start of the fault to the window, in `sites-starved` and `sites-lossy`.
    pub reaction: Duration,
    /// Length of the warm-up before each window.
    pub warm_up: Duration,
}

impl DataSizes {
    /// Room for the objects, their history and the log, and for a snapshot that etcd receives beside them.
    pub fn volume_bytes(&self) -> u64 {
        (2 << 30) + self.nodes * (4 << 20)
    }
}

pub const FULL: DataSizes = DataSizes {
    put_keys: 100_000,
    get_keys: 10_000,
    list_prefixes: 20,
    cold_prefixes: 200,
    kube_objects: 10_000,
    revoke_leases: 5_000,
    memory_keys: 1_000_000,
    watchers: 10_000,
    repeats: 10,
    join_bytes: 1 << 30,
    join_value_bytes: 1024,
    join_rate: 100,
    large_bytes: 3_277 << 20,
    large_keys: 1_000_000,
    nodes: 5_000,
    rate_percent: 100,
    bytes_per_size: 16 << 20,
    apiserver_objects: 5_000,
    login_rate: 1_000,
    held_leases: 10_000,
    held_ttl: Duration::from_secs(10),
    reaction: Duration::from_secs(15),
    warm_up: Duration::from_secs(1),
};

pub const QUICK: DataSizes = DataSizes {
    put_keys: 10_000,
    get_keys: 1_000,
    list_prefixes: 4,
    cold_prefixes: 20,
    kube_objects: 6_000,
    revoke_leases: 500,
    memory_keys: 20_000,
    watchers: 1_000,
    repeats: 2,
    join_bytes: 4 << 20,
    join_value_bytes: 1024,
    join_rate: 100,
    large_bytes: 2 << 20,
    large_keys: 2_000,
    nodes: 10,
    rate_percent: 1_000,
    bytes_per_size: 200_000,
    apiserver_objects: 100,
    login_rate: 20,
    held_leases: 20,
    held_ttl: Duration::from_secs(2),
    reaction: Duration::from_secs(1),
    warm_up: Duration::from_millis(100),
};
