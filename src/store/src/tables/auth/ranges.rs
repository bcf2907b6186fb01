//! Sets of keys, as the permissions of several roles make them up together.

use bytes::Bytes;
use quorate_types::{KeyRange, RangeEnd};

/// The lowest key that a request can name.
const LOWEST: &[u8] = b"\0";

/// A set of keys, in disjoint ranges in ascending order. No two of them touch, so a range of keys is in the set exactly
/// if it is in one of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ranges(Vec<Span>);

/// The keys from `start` to before `end`. `None`: to the last one.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Span {
    start: Bytes,
    end: Option<Bytes>,
}

impl Ranges {
    /// All keys of all these ranges.
    pub fn union(of: impl IntoIterator<Item = KeyRange>) -> Self {
        let mut spans: Vec<Span> = of.into_iter().filter(|range| !range.is_empty()).map(Span::of).collect();
        spans.sort_unstable_by(|one, other| one.start.cmp(&other.start));
        let mut merged: Vec<Span> = Vec::with_capacity(spans.len());
        for span in spans {
            match merged.last_mut() {
                Some(last) if last.end.as_ref().is_none_or(|end| *end >= span.start) => {
                    let is_longer = match (&last.end, &span.end) {
                        (Some(end), Some(further)) => further > end,
                        (Some(_), None) => true,
                        (None, _) => false,
                    };
                    if is_longer {
                        last.end = span.end;
                    }
                }
                _ => merged.push(span),
            }
        }
        merged.shrink_to_fit();
        Self(merged)
    }

    pub fn contains(&self, key: &[u8]) -> bool {
        self.around(key).is_some()
    }

    /// Whether the set has every key of the range. For a range that ends before it starts, it must have the start, so
    /// that no request passes that names only foreign keys.
    pub fn covers(&self, range: &KeyRange) -> bool {
        let Some(span) = self.around(&range.start) else {
            return false;
        };
        match (&range.end, &span.end) {
            (RangeEnd::Single, _) | (_, None) => true,
            (RangeEnd::Infinity, Some(_)) => false,
            (RangeEnd::Before(wanted), Some(end)) => wanted <= end,
        }
    }

    /// The parts of `range` that are in the set, in ascending order.
    pub fn within(&self, range: &KeyRange) -> Vec<KeyRange> {
        let wanted = Span::of(range.clone());
        let parts = self.0.iter().map(|span| {
            let end = span.end.iter().chain(&wanted.end).min();
            KeyRange {
                start: (&span.start).max(&wanted.start).clone(),
                end: end.map_or(RangeEnd::Infinity, |end| RangeEnd::Before(end.clone())),
            }
        });
        parts.filter(|part| !part.is_empty()).collect()
    }

    /// The range that has this key. An empty key means the lowest one.
    fn around(&self, key: &[u8]) -> Option<&Span> {
        let key = if key.is_empty() { LOWEST } else { key };
        let after = self.0.partition_point(|span| span.start.as_ref() <= key);
        let span = self.0.get(after.checked_sub(1)?)?;
        span.end.as_ref().is_none_or(|end| key < end.as_ref()).then_some(span)
    }
}

impl Span {
    fn of(range: KeyRange) -> Self {
        let KeyRange { start, end } = range;
        let end = match end {
            // No key lies between a key and the same key with a zero behind it.
            RangeEnd::Single => Some([&start, LOWEST].concat().into()),
            RangeEnd::Infinity => None,
            RangeEnd::Before(end) => Some(end),
        };
        Self { start, end }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;

    fn range(start: &'static str, end: &'static str) -> KeyRange {
        KeyRange::new(start.into(), end.into())
    }

    #[test]
    fn ranges_that_touch_are_one() {
        let set = Ranges::union([range("a", "c"), range("c", "e"), range("x", ""), range("x\0", "z")]);
        assert_eq!(set.0.len(), 2);
        assert!(set.covers(&range("a", "e")) && set.covers(&range("x", "z")));
        assert!(!set.covers(&range("a", "f")) && !set.covers(&range("d", "y")));
        assert!(!set.covers(&range("e", "")));
    }

    /// With permission to read one key, etcd let its users watch all keys after it (GHSA-xg4h-6gfc-h4m8).
    #[test]
    fn a_range_without_end_needs_a_permission_without_end() {
        let open = range("b", "\0");
        assert!(!Ranges::union([range("b", "")]).covers(&open));
        assert!(!Ranges::union([range("a", "z")]).covers(&open));
        assert!(Ranges::union([range("a", "c"), range("b", "\0")]).covers(&open));
        assert!(Ranges::union([range("\0", "\0")]).covers(&range("", "\0")));
        assert!(!Ranges::default().covers(&range("b", "a")));
    }

    fn any_range() -> impl Strategy<Value = KeyRange> {
        let key = || vec(0..4u8, 1..3);
        let end = prop_oneof![Just(Vec::new()), Just(vec![0]), vec(0..4u8, 1..3)];
        (key(), end).prop_map(|(start, end)| KeyRange::new(start.into(), end.into()))
    }

    /// All keys of up to three bytes from 0 to 4: more than the ranges can tell apart.
    fn keys() -> Vec<Vec<u8>> {
        let mut keys = vec![Vec::new()];
        for at in 0.. {
            let Some(key) = keys.get(at).filter(|key: &&Vec<u8>| key.len() < 3).cloned() else {
                break;
            };
            keys.extend((0..5).map(|byte| [&key[..], &[byte]].concat()));
        }
        keys.remove(0);
        keys
    }

    proptest! {
        #[test]
        fn the_union_has_the_keys_of_its_parts(parts in vec(any_range(), 0..6), requested in any_range()) {
            let set = Ranges::union(parts.clone());
            let is_allowed = |key: &[u8]| parts.iter().any(|part| part.contains(key));
            for key in keys() {
                prop_assert_eq!(set.contains(&key), is_allowed(&key), "{:?}", key);
            }
            if !requested.is_empty() {
                // Where a range ends, a listed key begins what is missing.
                let all = keys().iter().filter(|key| requested.contains(key)).all(|key| is_allowed(key));
                prop_assert_eq!(set.covers(&requested), all);
            }
        }
    }
}
