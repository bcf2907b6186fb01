//! Configuration of the generated tests. By default each run uses one fixed seed, so that a failure can be repeated.
//! `QUORATE_SEED` sets another seed, `QUORATE_CASES` the number of cases.

use proptest::prelude::ProptestConfig;
use proptest::test_runner::RngSeed;

const SEED: u64 = 0x0c70_60e5;

pub fn config(cases: u32) -> ProptestConfig {
    let seed = from_env("QUORATE_SEED", SEED);
    // Printed only when the test fails.
    println!("QUORATE_SEED={seed}");
    let cases = from_env("QUORATE_CASES", cases);
    // Proptest prefers its own variable, but does not raise the limit below with it.
    let cases = from_env("PROPTEST_CASES", cases);
    ProptestConfig {
        cases,
        // The limit is for the whole run, and the generators reject about 15 values for each case.
        max_local_rejects: cases.saturating_mul(1024),
        rng_seed: RngSeed::Fixed(seed),
        max_shrink_time: 60_000,
        // No regression files beside the sources, because the seed is enough to repeat a failure.
        failure_persistence: None,
        ..ProptestConfig::default()
    }
}

fn from_env<T: std::str::FromStr>(name: &str, default: T) -> T {
    match std::env::var(name) {
        Ok(text) => text.parse().unwrap_or_else(|_| panic!("{name}={text} is no number")),
        Err(_) => default,
    }
}
