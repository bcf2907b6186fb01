//! Checks the properties of each parser on mutations of its samples.

mod parsers;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |value| value.parse().expect("a number"))
}

fn mutate(input: &mut Vec<u8>, random: &mut StdRng) {
    let at = random.random_range(0..input.len());
    let other = random.random_range(0..input.len());
    match random.random_range(0..9) {
        0 => input.insert(at, random.random()),
        1 => drop(input.remove(at)),
        2 => *input = [&input[..at.max(other)], &input[at.min(other)..]].concat(),
        3..=5 => input[at] = input[other],
        _ => input[at] ^= 1 << random.random_range(0..8),
    }
}

#[test]
fn properties_hold_for_mutated_samples() {
    let first = setting("QUORATE_SEED", 0);
    for parser in parsers::PARSERS {
        let samples = (parser.samples)();
        for seed in first..first + 10 * setting("QUORATE_CASES", 500) {
            let mut random = StdRng::seed_from_u64(seed);
            let mut input = samples[random.random_range(0..samples.len())].clone();
            for _ in 0..random.random_range(0..=4) {
                mutate(&mut input, &mut random);
            }
            let holds = std::panic::catch_unwind(|| (parser.check)(&input)).is_ok();
            assert!(holds, "{}, QUORATE_SEED={seed}: {}", parser.name, input.escape_ascii());
        }
    }
}
