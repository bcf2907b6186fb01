//! A scrub finds each corrupt byte that is in use, and no other. A corrupt value costs no more than itself.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use quorate_store::Store;
use quorate_store::backend::{Damage, PageScrub, ValueScrub};
use quorate_store::command::Command;
use quorate_store::testing::{MemLocation, Rng};
use quorate_types::proto::etcdserverpb::{PutRequest, RangeRequest};

use crate::kit::node::{Node, compact, options, put};
use crate::kit::workload::Workload;

fn scrub_pages(store: &Store) -> Option<Damage> {
    let mut scrub = PageScrub::default();
    while store.scrub_pages(&mut scrub).unwrap().is_continue() {}
    scrub.found
}

fn loss(store: &Store) -> Option<String> {
    let mut scrub = ValueScrub::default();
    while store.scrub_values(&mut scrub).unwrap().is_continue() {}
    store.describe_loss(&scrub)
}

fn value(number: u64, len: usize) -> Vec<u8> {
    Rng(number + 1).bytes(len)
}

/// The key `N` has revision N + 2. One commit writes all, so that no free page has an older copy.
fn filled(count: u64, len: usize) -> Node {
    let mut node = Node::new();
    let put = |number: u64| PutRequest {
        key: number.to_string().into(),
        value: value(number, len).into(),
        ..Default::default()
    };
    node.apply((0..count).map(put).map(Command::Put).collect());
    node.restart()
}

fn file(node: &Node) -> PathBuf {
    node.directory.path().join("store")
}

fn find(file: &Path, bytes: &[u8]) -> u64 {
    let content = fs::read(file).unwrap();
    content.windows(bytes.len()).position(|window| window == bytes).unwrap() as u64
}

fn flip(file: &Path, at: u64, bits: u8) {
    let file = fs::File::options().read(true).write(true).open(file).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, at).unwrap();
    file.write_all_at(&[byte[0] ^ bits], at).unwrap();
}

fn get(node: &Node, number: u64) -> Result<Vec<u8>, quorate_store::Error> {
    let request = RangeRequest {
        key: number.to_string().into(),
        ..Default::default()
    };
    Ok(node.store.range(&request)?.into_kvs()?[0].value.to_vec())
}

/// redb's cache has all pages, and the pass takes several slices.
#[test]
fn a_scrub_finds_a_flipped_bit_in_any_value() {
    let node = filled(400, 6000);
    node.all(0).unwrap();
    assert_eq!(scrub_pages(&node.store), None);
    for number in (0..400).step_by(57) {
        let at = find(&file(&node), &value(number, 6000)[..8]);
        flip(&file(&node), at, 1);
        assert!(scrub_pages(&node.store).unwrap().is_confined, "value {number}");
        flip(&file(&node), at, 1);
    }
    assert!(node.store.needs_copy() && node.store.failure().is_none());
}

#[test]
fn a_scrub_finds_each_page_that_a_start_needs() {
    let node = filled(60, 600);
    let image = fs::read(file(&node)).unwrap();
    let mut found = 0;
    for (page, _) in (0..).zip(image.chunks(4096)).filter(|(_, bytes)| bytes[..4] != [0; 4]) {
        // The second page has the checksums, and the first of them is unused.
        let at = page * 4096 + 9;
        flip(&file(&node), at, 1);
        let is_found = scrub_pages(&node.store).is_some();
        let copy = node.directory.path().join("copy");
        fs::copy(file(&node), &copy).unwrap();
        let mut strict = options();
        strict.backend.check_all = true;
        assert_eq!(
            is_found,
            Store::open(&copy, strict, Box::new(())).is_err(),
            "page {page}"
        );
        flip(&file(&node), at, 1);
        found += usize::from(is_found);
    }
    assert!(found > 10, "{found}");
}

#[test]
fn commits_between_and_during_the_slices_are_no_corruption() {
    let location = Box::new(MemLocation::default());
    let (store, mut applier) = Store::open_in(location, crate::kit::workload::options(), Box::new(())).unwrap();
    let mut workload = Workload::new(3);
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for round in 0..30 {
                workload.steps(20, &store, &mut applier);
                store.flush().unwrap();
                if round % 10 == 9 {
                    store.defragment().unwrap();
                }
            }
        });
        while !writer.is_finished() {
            assert_eq!((scrub_pages(&store), loss(&store)), (None, None));
        }
    });
}

#[test]
fn a_corrupt_value_spares_its_page_and_ends_with_its_compaction() {
    let mut node = filled(30, 100);
    flip(&file(&node), find(&file(&node), &value(7, 100)), 4);
    node = node.crash();
    for number in 0..30 {
        assert_eq!(get(&node, number).ok(), (number != 7).then(|| value(number, 100)));
    }
    assert_eq!(loss(&node.store).unwrap(), "the current value of \"7\" (revision 9)");
    assert!(node.store.image().unwrap().read().any(|piece| piece.is_err()));

    // This rewrites the page with a valid checksum.
    node.one(put("7", "new")).unwrap();
    node = node.restart();
    assert_eq!(scrub_pages(&node.store), None);
    assert_eq!(loss(&node.store).unwrap(), "an old value of \"7\" (revision 9)");
    for (revision, lost_count) in [(8, 0), (9, 1)] {
        let mut scrub = ValueScrub::up_to(revision);
        while node.store.scrub_values(&mut scrub).unwrap().is_continue() {}
        assert_eq!(scrub.lost_count, lost_count);
    }
    assert!(node.store.needs_copy());

    node.one(compact(node.store.revision().0)).unwrap();
    node.compact_all();
    node = node.restart();
    assert_eq!((scrub_pages(&node.store), loss(&node.store)), (None, None));
    assert_eq!(node.all(0).unwrap().len(), 30);
}

/// A defragmentation checks its copy against the count of bytes.
#[test]
fn the_compaction_of_a_value_with_a_corrupt_length_keeps_the_count_of_bytes() {
    let mut node = filled(30, 1000);
    // The length comes before the value's CRC.
    flip(&file(&node), find(&file(&node), &value(7, 1000)[..8]) - 5, 4);
    node = node.crash();
    node.one(put("7", "new")).unwrap();
    node.one(compact(node.store.revision().0)).unwrap();
    node.compact_all();
    node = node.restart();
    node.store.defragment().unwrap();
}

/// The first bytes of a leaf hold its offsets and keys, which redb trusts.
#[test]
fn a_corrupt_leaf_causes_no_panic_and_no_wrong_value() {
    let node = filled(40, 300);
    let leaves = [0, 20, 39].map(|number| find(&file(&node), &value(number, 300)[..8]) / 4096 * 4096);
    let mut rng = Rng(9);
    for _ in 0..60 {
        let copy = std::sync::Arc::new(tempfile::tempdir().unwrap());
        let path = copy.path().join("store");
        fs::copy(file(&node), &path).unwrap();
        flip(&path, leaves[rng.below(3) as usize] + rng.below(280), 1 << rng.below(8));
        let mut node = Node::open(copy, options());
        for number in 0..40 {
            assert!(get(&node, number).ok().is_none_or(|found| found == value(number, 300)));
        }
        let mut commands = Vec::from_iter((0..40).step_by(2).map(|number| put(&number.to_string(), "new")));
        commands.push(compact(61));
        let entry = quorate_store::Applied {
            index: node.index,
            term: 5,
        };
        if node.applier.apply(entry, commands, &mut Vec::new()).is_ok() {
            while node.applier.compact_step(100).unwrap_or(false) {}
            let _ = node.store.flush();
        }
        assert!(node.store.needs_copy());
    }
}
