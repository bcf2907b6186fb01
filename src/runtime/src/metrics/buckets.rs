//! Upper bounds of etcd's histogram buckets, in seconds unless stated otherwise. The last bucket, `+Inf`, is implied.

const fn doubling<const N: usize>(start: f64) -> [f64; N] {
    let mut bounds = [start; N];
    let mut at = 1;
    while at < N {
        bounds[at] = bounds[at - 1] * 2.0; // exact, because doubling changes only the exponent
        at += 1;
    }
    bounds
}

/// 1 ms … 8.192 s: disk writes and requests.
pub const REQUEST_SECONDS: [f64; 14] = doubling(0.001);
/// 100 µs … 52 s: applying and ranges.
pub const APPLY_SECONDS: [f64; 20] = doubling(0.0001);
/// 100 ms … 51 s: sending and receiving snapshots.
pub const SNAPSHOT_SECONDS: [f64; 10] = doubling(0.1);
/// 100 ms … 410 s: defragmentation.
pub const DEFRAGMENT_SECONDS: [f64; 13] = doubling(0.1);
/// 10 ms … 655 s: streaming the backend.
pub const STREAM_SECONDS: [f64; 17] = doubling(0.01);
/// 10 ms … 164 s: hashes.
pub const HASH_SECONDS: [f64; 15] = doubling(0.01);
/// 1 … 4096 ms: compaction pauses.
pub const COMPACTION_PAUSE_MS: [f64; 13] = doubling(1.0);
/// 0.5 … 4096 ms: index compaction.
pub const INDEX_COMPACTION_MS: [f64; 14] = doubling(0.5);
/// 100 … 819200 ms: whole compactions.
pub const COMPACTION_MS: [f64; 14] = doubling(100.0);
/// 100 µs … 3.3 s: round trips to peers.
pub const ROUND_TRIP_SECONDS: [f64; 16] = doubling(0.0001);
/// 5 ms … 10 s: gRPC handling. These are Prometheus's default buckets.
pub const GRPC_SECONDS: [f64; 11] = [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];
/// 1 … 8388608 s: requested times to live of leases.
pub const TTL: [f64; 24] = doubling(1.0);

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_types::go::GoFloat;

    #[test]
    fn bounds_print_as_short_decimals() {
        let last = |bounds: &[f64]| GoFloat(*bounds.last().unwrap()).to_string();
        for (bounds, text) in [
            (REQUEST_SECONDS.as_slice(), "8.192"),
            (&APPLY_SECONDS, "52.4288"),
            (&SNAPSHOT_SECONDS, "51.2"),
            (&DEFRAGMENT_SECONDS, "409.6"),
            (&STREAM_SECONDS, "655.36"),
            (&HASH_SECONDS, "163.84"),
            (&COMPACTION_PAUSE_MS, "4096"),
            (&INDEX_COMPACTION_MS, "4096"),
            (&COMPACTION_MS, "819200"),
            (&ROUND_TRIP_SECONDS, "3.2768"),
            (&GRPC_SECONDS, "10"),
            (&TTL, "8.388608e+06"),
        ] {
            assert_eq!(last(bounds), text);
            assert!(bounds.is_sorted());
        }
        let all: Vec<_> = REQUEST_SECONDS
            .iter()
            .map(|bound| GoFloat(*bound).to_string())
            .collect();
        let wanted = "0.001 0.002 0.004 0.008 0.016 0.032 0.064 0.128 0.256 0.512 1.024 2.048 4.096 8.192";
        assert_eq!(all.join(" "), wanted);
    }
}
