//! Timeouts that have no flag. As in etcd, they follow from `--election-timeout`.

use std::time::Duration;

use quorate_store::lease_ttl::lease_ttl_min;

use super::Config;

impl Config {
    /// How long a request may wait for consensus: 5 s, and two election timeouts for a change of the leader.
    pub fn request_timeout(&self) -> Duration {
        Duration::from_secs(5) + self.election_timeout * 2
    }

    /// Shortest TTL of a lease: one and a half election timeouts, in whole seconds.
    pub fn lease_ttl_min_secs(&self) -> i64 {
        let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let heartbeat_ms = millis(self.heartbeat_interval).max(1);
        lease_ttl_min(millis(self.election_timeout) / heartbeat_ms, heartbeat_ms)
    }
}
