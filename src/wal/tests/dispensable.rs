//! A corrupt entry stops no start if the store has applied it, or if it is purged.
#![allow(clippy::unwrap_used)]

mod kit;

use std::sync::Arc;

use bytes::Bytes;
use kit::{entry, open, options, pos, segment, wait};
use quorate_wal::disk::FaultyDisk;
use quorate_wal::{Entry, Error, Options, Wal};

const VOTE: Bytes = Bytes::from_static(b"the last vote");

/// Several segments with entries 1 to 30, and a vote behind them.
fn sample() -> (FaultyDisk, Vec<Entry>) {
    let disk = FaultyDisk::new();
    let (wal, _) = open(&disk).unwrap();
    let entries = Vec::from_iter((1..=30).map(|index| entry(1, index, 300)));
    for some in entries.chunks(3) {
        wait(|done| wal.append(some.to_vec(), done)).unwrap();
    }
    wait(|done| wal.save_vote(VOTE, done)).unwrap();
    wal.close().unwrap();
    (disk, entries)
}

/// The segment and the offset at which these bytes are.
fn find(disk: &FaultyDisk, bytes: &[u8]) -> (u64, u64) {
    let in_segment = |number| {
        let contents = disk.contents(&segment(number))?;
        let at = contents.windows(bytes.len()).position(|window| window == bytes)?;
        Some((number, at as u64))
    };
    (1..10).find_map(in_segment).unwrap()
}

fn flip(disk: &FaultyDisk, (number, at): (u64, u64)) {
    disk.flip(&segment(number), at * 8);
}

fn open_upto(disk: &FaultyDisk, upto: u64) -> Result<Wal, Error> {
    let options = Options {
        dispensable_upto: Some(upto),
        ..options()
    };
    Wal::open(options, Arc::new(disk.clone())).map(|(wal, _)| wal)
}

#[test]
fn a_corrupt_payload_costs_only_its_entry_and_only_if_that_is_dispensable() {
    for index in 2..=30 {
        let (disk, entries) = sample();
        flip(&disk, find(&disk, &entries[index as usize - 1].payload));
        assert!(
            matches!(open_upto(&disk, index - 1), Err(Error::Corrupt { .. })),
            "{index}"
        );
        let wal = open_upto(&disk, index).unwrap();
        assert_eq!((wal.vote(), wal.state().1), (Some(VOTE), Some(pos(1, 30))));
        assert!(matches!(wal.read(index..index + 1, 1), Err(Error::Corrupt { .. })));
        assert_eq!(wal.read(index + 1..31, usize::MAX).unwrap(), entries[index as usize..]);
        wait(|done| wal.purge(pos(1, index), done)).unwrap();
        wal.close().unwrap();
        open_upto(&disk, 0).unwrap();
    }
}

/// The 32 bytes before a payload are the record's head and the entry's position.
#[test]
fn no_other_flipped_bit_costs_an_entry_or_the_vote() {
    for before in 1..=32 {
        let (disk, entries) = sample();
        let (number, at) = find(&disk, &entries[28].payload);
        flip(&disk, (number, at - before));
        if let Ok(wal) = open_upto(&disk, 29) {
            assert_eq!((wal.vote(), wal.term_at(29)), (Some(VOTE), Some(1)), "{before}");
            assert_eq!(wal.read(30..31, usize::MAX).unwrap(), entries[29..]);
        }
    }
    let (disk, _) = sample();
    flip(&disk, find(&disk, &VOTE));
    assert!(matches!(open_upto(&disk, 30), Err(Error::Corrupt { .. })));
}

#[test]
fn a_segment_whose_entries_are_all_purged_goes_when_the_log_leaves_it() {
    let (disk, entries) = sample();
    let (number, _) = find(&disk, &entries[29].payload);
    let (wal, _) = open(&disk).unwrap();
    let last = quorate_wal::SegmentId(number);
    assert_eq!(wal.last_within(last), Some(30));
    assert!(wal.last_within(quorate_wal::SegmentId(1)) < Some(30));
    wait(|done| wal.purge(pos(1, 30), done)).unwrap();
    assert_eq!(wal.last_within(last), None);
    wait(|done| wal.leave(last, done)).unwrap();
    wal.close().unwrap();
    assert_eq!(disk.contents(&segment(number)), None);
    assert_eq!(open(&disk).unwrap().0.vote(), Some(VOTE));
}

#[test]
fn a_corrupt_length_in_the_last_batch_is_no_torn_end() {
    for bit in 0..16 {
        let disk = FaultyDisk::new();
        let (wal, _) = open(&disk).unwrap();
        // With a flip of 128 in its length, the second record ends where the third does.
        let entries = Vec::from_iter((1..=3).map(|index| entry(1, index, if index == 2 { 32 } else { 96 })));
        wait(|done| wal.append(entries.clone(), done)).unwrap();
        let (number, at) = find(&disk, &entries[1].payload);
        let options = Options {
            applied: Some(pos(1, 2)),
            dispensable_upto: Some(2),
            ..options()
        };
        drop(wal);
        disk.flip(&segment(number), (at - 28) * 8 + bit);
        if let Ok((wal, _)) = Wal::open(options, Arc::new(disk)) {
            assert_eq!(wal.read(3..4, 1).unwrap(), entries[2..], "bit {bit}");
        }
    }
}
