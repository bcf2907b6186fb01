//! Tests of the index.

use std::collections::BTreeMap;

use bytes::Bytes;
use proptest::prelude::*;

use super::*;

fn put(index: &mut Index, key: &[u8], main: i64) -> (Version, Option<Version>) {
    let new = NewVersion {
        id: RowId { main, sub: 0 },
        value_len: 1,
        lease: Some(0),
    };
    index.put(key, new)
}

fn all_at(index: &Index, range: &KeyRange, at: i64, visits: usize) -> Vec<(Vec<u8>, i64)> {
    let mut found = Vec::new();
    let mut from = Resume::Start;
    loop {
        let next = index.scan(range, &from, at, visits, |key, version| {
            found.push((key.to_vec(), version.main));
            true
        });
        match next {
            Some(next) => from = next,
            None => return found,
        }
    }
}

fn count_at(index: &Index, range: &KeyRange, at: i64, visits: usize) -> usize {
    let (count, _slices) = count_in_slices(index, range, at, visits);
    count
}

fn count_in_slices(index: &Index, range: &KeyRange, at: i64, visits: usize) -> (usize, usize) {
    let (mut all, mut slices) = (0, 0);
    let mut next = Some(Resume::Start);
    while let Some(from) = next {
        let count;
        (count, next) = index.count_upto(range, &from, RowId::last_of(at), visits);
        all += count;
        slices += 1;
    }
    (all, slices)
}

#[derive(Clone, Debug)]
enum Step {
    Put(u16),
    Delete(u16, u16),
    Compact(u8),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        8 => (0..900u16).prop_map(Step::Put),
        1 => (0..900u16, 0..900u16).prop_map(|(a, b)| Step::Delete(a, b)),
        1 => any::<u8>().prop_map(Step::Compact),
    ];
    prop::collection::vec(step, 1..600)
}

fn key(number: u16) -> Vec<u8> {
    format!("k{number:05}").into_bytes()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]
    /// An index rebuilt from the stored rows must be equal, too (etcd#8127).
    #[test]
    fn it_is_a_map_of_all_versions(steps in steps(), visits in 1..100usize) {
        let mut index = Index::default();
        let mut model: BTreeMap<Vec<u8>, Vec<(i64, bool)>> = BTreeMap::new();
        let mut floor = 0;
        let mut stored: BTreeMap<RowId, (Vec<u8>, Version)> = BTreeMap::new();
        let mut main = 1;
        for step in steps {
            let tracked = index.track(b"k001");
            prop_assert_eq!(tracked.tombstones, index.tombstones());
            index.retain_tracked(|_| false);
            index.track(b"k0011");
            prop_assert_eq!(tracked, index.track(b"k001"));
            main += 1;
            match step {
                Step::Put(number) => {
                    let (new, _) = put(&mut index, &key(number), main);
                    stored.insert(new.row(), (key(number), new));
                    model.entry(key(number)).or_default().push((main, true));
                }
                Step::Delete(from, to) => {
                    let range = KeyRange::new(Bytes::from(key(from)), Bytes::from(key(to)));
                    let mut id = RowId { main, sub: 0 };
                    let mut from = Resume::Start;
                    loop {
                        let next = index.delete(&range, &from, &mut id, visits, |key, _, id| {
                            stored.insert(id, (key.to_vec(), Version::tombstone(id)));
                        });
                        match next {
                            Some(next) => from = next,
                            None => break,
                        }
                    }
                    for (key, versions) in &mut model {
                        if range.contains(key) && versions.last().is_some_and(|last| last.1) {
                            versions.push((main, false));
                        }
                    }
                }
                Step::Compact(part) => {
                    floor = floor.max(main * i64::from(part) / 256);
                    let mut removed = Vec::new();
                    let mut from = Resume::Start;
                    loop {
                        let before = removed.len();
                        let next = index.compact(&from, floor, visits, &mut removed);
                        prop_assert!(removed.len() - before <= visits);
                        match next {
                            Some(next) => from = next,
                            None => break,
                        }
                    }
                    removed.iter().for_each(|id| assert!(stored.remove(id).is_some(), "removed once"));
                }
            }
        }
        for at in [floor, (floor + main) / 2, main] {
            let want: Vec<(Vec<u8>, i64)> = model
                .iter()
                .filter_map(|(key, versions)| {
                    let last = versions.iter().rev().find(|(main, _)| *main <= at)?;
                    last.1.then(|| (key.clone(), last.0))
                })
                .collect();
            prop_assert_eq!(all_at(&index, &KeyRange::all(), at, visits), want.clone());
            prop_assert_eq!(count_at(&index, &KeyRange::all(), at, visits), want.len());
            for (key, main) in &want {
                prop_assert_eq!(index.get(key, at).map(|v| v.main), Some(*main));
            }
            let part = KeyRange::new(Bytes::from(key(200)), Bytes::from(key(500)));
            let inside: Vec<_> = want.into_iter().filter(|(key, _)| part.contains(key)).collect();
            prop_assert_eq!(count_at(&index, &part, at, visits), inside.len());
            prop_assert_eq!(all_at(&index, &part, at, visits), inside);
        }
        let mut again = Index::default();
        stored.values().for_each(|(key, version)| again.restore(key, *version));
        prop_assert_eq!(again.dump(), index.dump());
        prop_assert_eq!((again.keys(), again.live_keys()), (index.keys(), index.live_keys()));
        prop_assert_eq!(index.live_keys(), all_at(&index, &KeyRange::all(), main, 7).len());
    }
}

#[test]
fn a_count_visits_only_the_keys_of_leaves_that_have_changed() {
    let mut index = Index::default();
    let scattered = (0..20_000u32).map(|nth| (nth * 7919 % 20_000) as u16);
    for (number, main) in scattered.zip(2..) {
        put(&mut index, &key(number), main);
    }
    let before = 20_001;
    let range = |from, to| KeyRange::new(Bytes::from(key(from)), Bytes::from(key(to)));
    let mut id = RowId {
        main: before + 1,
        sub: 0,
    };
    index.delete(&range(5_000, 5_100), &Resume::Start, &mut id, usize::MAX, |_, _, _| {});
    put(&mut index, b"k10000+", before + 2);
    for (at, count) in [(before, 19_000), (before + 1, 18_900), (before + 2, 18_901)] {
        assert_eq!(count_in_slices(&index, &range(500, 19_500), at, 1000), (count, 1));
    }
    assert_eq!(count_at(&index, &KeyRange::all(), 1_001, 10), 1_000);
    assert_eq!(count_at(&index, &range(900, 100), before, 10), 0);
    let mut from = Some(Resume::Start);
    while let Some(next) = from {
        from = index.compact(&next, before + 2, 1000, &mut Vec::new());
    }
    assert_eq!(count_at(&index, &KeyRange::all(), before + 2, 10), 19_901);
}

#[test]
fn a_single_key_range_is_that_key() {
    let mut index = Index::default();
    for key in ["a", "aa", "b"] {
        put(&mut index, key.as_bytes(), 2);
    }
    let one = KeyRange::single(Bytes::from_static(b"aa"));
    assert_eq!(all_at(&index, &one, 2, 1), [(b"aa".to_vec(), 2)]);
    let none = KeyRange::single(Bytes::from_static(b"ab"));
    assert_eq!(all_at(&index, &none, 2, 1), []);
    let inverted = KeyRange::new(Bytes::from_static(b"b"), Bytes::from_static(b"a"));
    assert_eq!(all_at(&index, &inverted, 2, 1), []);
}

/// A key that is written over and over. A linear search for each lookup would visit tens of billions of versions
/// here.
#[test]
fn a_hot_key_is_looked_up_as_fast_as_any() {
    const VERSIONS: i64 = 300_000;
    let mut index = Index::default();
    for main in 2..VERSIONS {
        put(&mut index, b"hot", main);
    }
    for main in 3..VERSIONS {
        assert_eq!(index.before_revision(b"hot", main).map(|v| v.main), Some(main - 1));
        assert_eq!(index.written(b"hot", main).map(|v| v.main), Some(main));
        assert_eq!(index.versions_from(b"hot", main).next().map(|v| v.main), Some(main));
    }
}

/// One key may have almost all versions of the store. Its compaction must work in slices too, and a slice must not
/// move the versions that remain.
#[test]
fn a_hot_key_is_compacted_in_slices() {
    const VERSIONS: i64 = 300_000;
    let mut index = Index::default();
    for main in 2..VERSIONS {
        put(&mut index, b"hot", main);
    }
    put(&mut index, b"other", VERSIONS);
    let mut from = Resume::Start;
    let mut slices = 0;
    let mut all = 0;
    loop {
        let mut removed = Vec::new();
        let next = index.compact(&from, VERSIONS, 100, &mut removed);
        assert!(removed.len() <= 100);
        all += removed.len() as i64;
        slices += 1;
        let Some(next) = next else { break };
        from = next;
    }
    assert_eq!((all, slices), (VERSIONS - 3, (VERSIONS - 3 + 99) / 100));
    assert_eq!(index.versions_from(b"hot", 0).count(), 1);
}

/// The target is the key's own bytes plus 64.
#[test]
fn a_key_costs_its_bytes_and_little_more() {
    for scatter in [1u64, 0x9e37_79b9_7f4a_7c15] {
        let mut index = Index::default();
        const KEYS: u64 = 100_000;
        for number in 0..KEYS {
            let key = format!("/registry/{:054}", number.wrapping_mul(scatter));
            assert_eq!(key.len(), 64);
            put(&mut index, key.as_bytes(), 2 + number as i64);
        }
        let each = index.heap_bytes() / KEYS as usize;
        assert!(each <= 64 + 64, "{each} bytes a key, multiplier {scatter}");
    }
}
