//! The hashes by which members are compared.

use quorate_store::Error;
use quorate_store::command::Command;
use quorate_types::{Error as ApiError, Revision};

use crate::kit::node::{Node, compact, delete, put};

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
