//! Keys and values. They come from fixed seeds, so every server gets the same ones.

use bytes::Bytes;

/// SplitMix64: a repeatable generator that is good enough to spread keys.
#[derive(Clone, Debug)]
pub struct Random(u64);

impl Random {
    pub fn new(seed: u64) -> Self {
        Self(seed)
    }

    pub fn draw(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        mix(self.0)
    }

    pub fn below(&mut self, end: u64) -> u64 {
        self.draw() % end.max(1)
    }
}

fn mix(seed: u64) -> u64 {
    let mut z = seed;
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

/// A permutation of the numbers below `end`, to write keys in scattered order. Writing them in key order would favour
/// stores that keep rows in the order of writing.
pub fn scattered(at: u64, end: u64) -> u64 {
    const STEP: u64 = 2_654_435_761; // prime and larger than any `end` here, hence coprime to it
    debug_assert!(at < end && end < STEP);
    ((u128::from(at) * u128::from(STEP)) % u128::from(end)) as u64
}

pub const KEY_PREFIX: &str = "/key/";

/// A key of 16 to 64 bytes, its length a function of its number.
pub fn key(number: u64) -> Bytes {
    let length = 16 + (mix(number) % 49) as usize;
    let mut key = format!("{KEY_PREFIX}{number:011}").into_bytes();
    key.resize(length, b'.');
    key.into()
}

/// Keys per listed prefix.
pub const LIST_KEYS: u64 = 500;

/// The prefix of list `list`.
pub fn list_prefix(list: u64) -> String {
    format!("/list/{list:05}/")
}

/// Key `number` of all listed keys. Each run of [`LIST_KEYS`] numbers shares a prefix.
pub fn list_key(number: u64) -> Bytes {
    let name = mix(number ^ 0x115);
    format!(
        "{}{:05}-{name:016x}",
        list_prefix(number / LIST_KEYS),
        number % LIST_KEYS
    )
    .into()
}

/// A key of 64 bytes in the form of a Kubernetes object's key.
pub fn memory_key(number: u64) -> Bytes {
    format!(
        "/registry/pods/namespace-{:05}/{:016x}{number:017x}",
        number % 997,
        mix(number)
    )
    .into()
}

/// The end of the range of all keys that begin with `prefix`.
pub fn prefix_end(prefix: &str) -> Bytes {
    quorate_types::key_range::prefix_end(prefix.as_bytes()).into()
}

/// A block of bytes from which values are cut without copying. They are random, so that compression flatters no server.
#[derive(Clone)]
pub struct Values(Bytes);

impl Values {
    pub fn new() -> Self {
        let mut random = Random::new(7);
        let words = (0..128 * 1024).map(|_| random.draw());
        Self(words.flat_map(u64::to_le_bytes).collect())
    }

    pub fn cut(&self, random: &mut Random, bytes: usize) -> Bytes {
        if bytes > self.0.len() {
            return self.0.iter().copied().cycle().take(bytes).collect();
        }
        let at = random.below((self.0.len() - bytes) as u64) as usize;
        self.0.slice(at..at + bytes)
    }
}

impl Default for Values {
    fn default() -> Self {
        Self::new()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn scattering_visits_each_number_once() {
        for end in [1, 2, 10, 499, 20_000] {
            let seen: HashSet<_> = (0..end).map(|at| scattered(at, end)).collect();
            assert_eq!(seen.len() as u64, end);
        }
        assert_ne!(scattered(1, 20_000), scattered(0, 20_000) + 1);
    }

    #[test]
    fn keys_have_the_promised_lengths() {
        let lengths: HashSet<_> = (0..1000).map(|number| key(number).len()).collect();
        assert!(lengths.iter().all(|length| (16..=64).contains(length)));
        assert!(lengths.len() > 40);
        assert!(
            [0, 1, 999_999, 100_000_000]
                .map(memory_key)
                .iter()
                .all(|key| key.len() == 64)
        );
    }

    #[test]
    fn a_value_may_be_larger_than_the_block() {
        let values = Values::new();
        for bytes in [0, 1 << 20, (1 << 20) + 1, 3 << 20] {
            assert_eq!(values.cut(&mut Random::new(1), bytes).len(), bytes);
        }
    }

    #[test]
    fn a_prefix_holds_its_keys_and_no_other() {
        let start = Bytes::from(list_prefix(3));
        let end = prefix_end(&list_prefix(3));
        let inside = |number| (start.clone()..end.clone()).contains(&list_key(number));
        assert!(inside(1500) && inside(1999));
        assert!(!inside(1499) && !inside(2000));
    }
}
