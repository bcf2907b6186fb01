//! The hashes by which members are compared.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bytes::Bytes;
use prost::Message;
use quorate_store::backend::{Row, RowId};
use quorate_store::command::Command;
use quorate_store::testing::{MemLocation, Rng};
use quorate_store::{Applied, Error, RowHasher, Store};
use quorate_types::proto::mvccpb::KeyValue;
use quorate_types::{Error as ApiError, Revision};

use crate::kit::node::{Node, compact, delete, options, put};

/// The stored rows, each with the bytes that etcd hashes of it.
fn stored_rows(store: &Store) -> Vec<(Row, Vec<u8>)> {
    store.flush().unwrap();
    let mut rows = Vec::new();
    let image = store.image().unwrap();
    let read = image.each_version(true, |version, value| {
        let mut pair = Vec::new();
        version.encode(value, &mut pair);
        let (main, sub, tombstone) = (version.main, version.sub, version.tombstone);
        let mark: &[u8] = if tombstone { b"t" } else { b"" };
        let hashed = [
            &main.to_be_bytes()[..],
            b"_",
            &i64::from(sub).to_be_bytes(),
            mark,
            &pair,
        ]
        .concat();
        let pair = KeyValue::decode(Bytes::from(pair)).unwrap();
        let row = Row {
            id: RowId { main, sub },
            key: pair.key,
            create: pair.create_revision,
            version: pair.version,
            lease: pair.lease,
            tombstone,
            value: pair.value,
        };
        rows.push((row, hashed));
        ControlFlow::Continue(())
    });
    read.unwrap();
    rows
}

/// One CRC over the bytes of the rows that count.
fn plain_hash(rows: &[(Row, Vec<u8>)], at: i64, compacted: i64) -> u32 {
    let current_at = |at: i64| {
        let upto = rows.iter().map(|(row, _)| row).filter(|row| row.id.main <= at);
        let newest: BTreeMap<_, _> = upto.map(|row| (&row.key, row)).collect();
        Vec::from_iter(newest.into_values().filter(|row| !row.tombstone).map(|row| row.id))
    };
    let current = Some(current_at(at)).filter(|ids| !ids.is_empty());
    let current = current.unwrap_or_else(|| current_at(compacted));
    let counts = |row: &Row| row.id.main <= at && (row.id.main > compacted || current.contains(&row.id));
    let counted = rows.iter().filter(|(row, _)| counts(row));
    counted.fold(crc32c::crc32c(b"key"), |hash, (_, bytes)| {
        crc32c::crc32c_append(hash, bytes)
    })
}

/// Commits, restarts and earlier hashes each leave other digests behind.
#[test]
fn a_hash_of_digests_is_that_of_the_bytes() {
    for seed in 1..=6 {
        let mut rng = Rng(seed);
        let mut node = Node::new();
        for step in 0..150 {
            let (revision, compacted) = (node.store.revision().0, node.store.compacted());
            let readable = compacted.max(1) + rng.below((revision - compacted.max(1) + 1) as u64) as i64;
            match rng.below(20) {
                0 => drop(node.one(compact(readable))),
                1 => node.compact_all(),
                2 => drop(node.one([delete("k1", "k2"), delete("\0", "\0")][rng.below(2) as usize].clone())),
                3 if step % 3 == 0 => node = node.restart(),
                3..10 => {
                    // First, because reading the rows commits the pending ones.
                    let hashed = node.store.hash_now(readable).unwrap();
                    let rows = stored_rows(&node.store);
                    let context = format!("seed {seed}, step {step}");
                    assert_eq!(hashed.hash, plain_hash(&rows, readable, compacted), "{context}");
                    assert_eq!(node.store.hash_now(readable).unwrap(), hashed, "{context}");
                    let mut hasher = RowHasher::new(readable, revision, compacted).unwrap();
                    rows.iter().for_each(|(row, _)| hasher.add(row));
                    assert_eq!(hasher.finish(), hashed, "{context}");
                }
                _ => {
                    let write = |_| {
                        let len = [0, 10, 700, 700, 1024, 5000][rng.below(6) as usize];
                        put(&format!("k{}", rng.below(30)), &step.to_string().repeat(len)[..len])
                    };
                    node.apply((0..8).map(write).collect());
                }
            }
        }
    }
}

#[test]
fn a_hash_reads_no_value_that_a_commit_or_an_earlier_hash_has_seen() {
    let location = MemLocation::default();
    let open = || {
        let mut options = options();
        options.backend.cache_bytes = 64 << 10;
        Store::open_in(Box::new(location.clone()), options, Box::new(())).unwrap()
    };
    let read_percent = |store: &Store| {
        let before = location.disk().bytes_read();
        store.hash_now(0).unwrap();
        100 * (location.disk().bytes_read() - before) / store.sizes().in_use_bytes
    };
    let (store, mut applier) = open();
    let mut rng = Rng(1);
    let mut write = |nth: usize| {
        let value = rng.bytes(if nth < 500 { 5000 } else { 200 });
        let letters = String::from_iter(value.into_iter().map(|byte| char::from(b'0' + byte % 64)));
        put(&format!("k{nth}"), &letters)
    };
    let mut apply = |index, commands| applier.apply(Applied { index, term: 1 }, commands, &mut Vec::new());
    apply(1, (0..10_000).map(&mut write).collect()).unwrap();
    apply(2, vec![compact(501)]).unwrap();
    store.flush().unwrap();
    assert!(read_percent(&store) < 5);
    drop((store, applier));
    let (store, _applier) = open();
    assert!(read_percent(&store) > 80);
    assert!(read_percent(&store) < 10);
}

/// Hashes of members are equal whatever is cached, flushed or removed, and differ if the data differs.
#[test]
fn equal_stores_have_equal_hashes() {
    let run = |value: &str| {
        let mut node = Node::new();
        node.apply(vec![put("a", "1"), put("b", "2"), delete("a", ""), put("b", value)]);
        node
    };
    let one = run("3");
    let other = run("3");
    let hash = one.store.hash_kv(0).unwrap();
    assert_eq!(other.restart().store.hash_kv(0).unwrap(), hash);
    assert_ne!(run("4").store.hash_kv(0).unwrap().hash, hash.hash);
    assert_eq!(
        run("4").store.hash_kv(4).unwrap().hash,
        one.store.hash_kv(4).unwrap().hash
    );
    assert!(matches!(
        one.store.hash_kv(6),
        Err(Error::Refused(ApiError::FutureRevision))
    ));
    assert_eq!((hash.at, hash.revision, hash.compacted), (Revision(5), Revision(5), -1));
}

/// The responses of etcd 3.7.1 to the same requests over the same history, with the hashes of the last ten compactions.
/// The hash of revision 8 changes when that revision is compacted, because no key exists there.
#[test]
fn hashes_are_those_of_etcd() {
    let everything = || delete("\0", "\0");
    let steps: Vec<(Vec<Command>, ExpectedHashes)> = vec![
        (
            vec![
                put("a", "1"),
                put("b", "1"),
                put("a", "2"),
                delete("b", ""),
                put("c", "x"),
            ],
            vec![
                (0, Some((2_393_867_561, -1, 6))),
                (1, Some((1_084_519_789, -1, 1))),
                (2, Some((2_587_454_935, -1, 2))),
                (3, Some((2_143_169_314, -1, 3))),
                (4, Some((3_086_679_940, -1, 4))),
                (5, Some((1_416_966_122, -1, 5))),
                (6, Some((2_393_867_561, -1, 6))),
            ],
        ),
        (
            vec![compact(4)],
            vec![
                (0, Some((2_803_583_115, 4, 6))),
                (4, Some((3_086_679_940, -1, 4))),
                (5, Some((194_725_478, 4, 5))),
                (6, Some((2_803_583_115, 4, 6))),
            ],
        ),
        (
            vec![put("a", "3"), compact(5)],
            vec![
                (4, Some((3_086_679_940, -1, 4))),
                (5, Some((194_725_478, 4, 5))),
                (6, Some((327_828_210, 5, 6))),
                (7, Some((3_800_911_868, 5, 7))),
                (0, Some((3_800_911_868, 5, 7))),
            ],
        ),
        (
            vec![everything()],
            vec![
                (7, Some((3_800_911_868, 5, 7))),
                (8, Some((1_384_936_607, 5, 8))),
                (0, Some((1_384_936_607, 5, 8))),
            ],
        ),
        (
            vec![compact(7)],
            vec![
                (4, Some((3_086_679_940, -1, 4))),
                (5, Some((194_725_478, 4, 5))),
                (6, None),
                (7, Some((3_800_911_868, 5, 7))),
                (8, Some((4_174_515_512, 7, 8))),
                (0, Some((4_174_515_512, 7, 8))),
            ],
        ),
        (
            vec![compact(8)],
            vec![
                (7, Some((3_800_911_868, 5, 7))),
                (8, Some((2_995_024_033, 7, 8))),
                (0, Some((1_084_519_789, 8, 8))),
            ],
        ),
        (
            vec![put("z", "last")],
            vec![
                (8, Some((2_995_024_033, 7, 8))),
                (9, Some((846_934_638, 8, 9))),
                (0, Some((846_934_638, 8, 9))),
            ],
        ),
        (
            vec![compact(9)],
            vec![
                (7, Some((3_800_911_868, 5, 7))),
                (9, Some((846_934_638, 8, 9))),
                (0, Some((846_934_638, 9, 9))),
            ],
        ),
        (
            (10..18)
                .flat_map(|number| [put(&format!("k{number}"), "v"), compact(number)])
                .collect(),
            vec![
                (4, None),
                (5, None),
                (7, None),
                (8, Some((2_995_024_033, 7, 8))),
                (9, Some((846_934_638, 8, 9))),
                (10, Some((2_172_013_579, 9, 10))),
                (17, Some((1_464_717_133, 16, 17))),
            ],
        ),
    ];
    let mut node = Node::new();
    for (number, (commands, responses)) in steps.iter().enumerate() {
        for command in commands {
            node.one(command.clone()).unwrap();
        }
        node.compact_all();
        for (revision, want) in responses {
            assert_eq!(
                hashed(&node, *revision),
                *want,
                "revision {revision} after step {number}"
            );
        }
    }
    // The removal may start late, when several compactions are already in force.
    let mut late = Node::new();
    let all = steps
        .iter()
        .flat_map(|(commands, _)| commands.iter().cloned())
        .collect();
    late.apply(all)
        .into_iter()
        .for_each(|outcome| drop(outcome.result.unwrap()));
    late.compact_all();
    for (revision, want) in &steps[steps.len() - 1].1 {
        assert_eq!(hashed(&late, *revision), *want, "revision {revision}");
    }
}

/// Hash, compacted revision and hashed revision; None if the revision is compacted.
type Hashed = Option<(u32, i64, i64)>;
/// The expected response for each requested revision.
type ExpectedHashes = Vec<(i64, Hashed)>;

fn hashed(node: &Node, revision: i64) -> Hashed {
    match node.store.hash_kv(revision) {
        Ok(hash) => Some((hash.hash, hash.compacted, hash.at.0)),
        Err(Error::Refused(ApiError::Compacted)) => None,
        Err(other) => panic!("{other}"),
    }
}
