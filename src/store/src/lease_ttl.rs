//! The shortest and the longest TTL of a lease.

use quorate_types::Error;

/// The longest TTL that can be granted.
pub const TTL_SECS_MAX: i64 = 9_000_000_000;

/// The TTL of a new lease: the requested one, but at least the minimum.
pub fn lease_ttl(requested_secs: i64, min_secs: i64) -> Result<i64, Error> {
    if requested_secs > TTL_SECS_MAX {
        return Err(Error::LeaseTtlTooLarge);
    }
    Ok(requested_secs.max(min_secs))
}

/// The shortest TTL of a lease: one and a half election timeouts, as in etcd, rounded up to seconds.
pub fn lease_ttl_min(election_ticks: u64, heartbeat_ms: u64) -> i64 {
    let ms = (3 * election_ticks / 2).saturating_mul(heartbeat_ms);
    i64::try_from(ms.div_ceil(1000)).unwrap_or(i64::MAX)
}
