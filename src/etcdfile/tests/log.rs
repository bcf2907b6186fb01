//! Reads logs that are written as etcd writes them. A torn write ends the log, and corruption is an error.

#![allow(clippy::unwrap_used)]

use std::path::Path;

use proptest::prelude::*;
use prost::Message;
use quorate_etcdfile::raft::{Entry, HardState, Record, SnapFile, SnapshotRecord};
use quorate_etcdfile::v2::RaftSnapshot;
use quorate_etcdfile::wal::Log;

/// Segments of a log, each with its first index.
#[derive(Default)]
struct Written {
    segments: Vec<(u64, Vec<u8>)>,
    checksum: u32,
}

impl Written {
    fn cut(&mut self, first: u64) {
        self.segments.push((first, Vec::new()));
        let checksum = self.checksum;
        self.put(Record {
            kind: 4,
            checksum,
            data: Vec::new(),
        });
    }

    fn record(&mut self, kind: i64, data: Vec<u8>) {
        self.checksum = crc32c::crc32c_append(self.checksum, &data);
        let checksum = self.checksum;
        self.put(Record { kind, checksum, data });
    }

    fn put(&mut self, record: Record) {
        let mut raw = record.encode_to_vec();
        let padding = (8 - raw.len() % 8) % 8;
        let mut frame = raw.len() as u64;
        if padding > 0 {
            frame |= (0x80 | padding as u64) << 56;
        }
        raw.resize(raw.len() + padding, 0);
        let (_, segment) = self.segments.last_mut().unwrap();
        segment.extend(frame.to_le_bytes());
        segment.extend(raw);
    }

    fn entry(&mut self, index: u64, term: u64) {
        let data = format!("{index}/{term}").into_bytes();
        let kind = 0;
        self.record(
            2,
            Entry {
                kind,
                term,
                index,
                data,
            }
            .encode_to_vec(),
        );
    }

    fn commit(&mut self, commit: u64) {
        self.record(
            3,
            HardState {
                term: 3,
                vote: 0,
                commit,
            }
            .encode_to_vec(),
        );
    }

    fn store(&self, dir: &Path) {
        for (number, (first, bytes)) in self.segments.iter().enumerate() {
            // Allocated, and not written yet.
            let zeros = [bytes.as_slice(), &[0; 4096]].concat();
            std::fs::write(dir.join(format!("{number:016x}-{first:016x}.wal")), zeros).unwrap();
        }
    }
}

fn sample() -> Written {
    let mut log = Written::default();
    log.cut(0);
    for index in 1..=10 {
        log.entry(index, 1);
    }
    // A new leader replaces the last two.
    log.entry(9, 2);
    log.commit(9);
    log.cut(10);
    log.entry(10, 2);
    log.entry(11, 3);
    log.commit(10);
    log
}

fn read(dir: &Path, after: u64) -> Result<Vec<(u64, u64)>, quorate_etcdfile::reader::Error> {
    let log = Log::open(dir)?;
    log.entries(after)?
        .map(|entry| entry.map(|entry| (entry.index, entry.term)))
        .collect()
}

#[test]
fn the_last_entry_of_each_index_counts() {
    let dir = tempfile::tempdir().unwrap();
    sample().store(dir.path());
    let whole = read(dir.path(), 0).unwrap();
    let wanted: Vec<_> = (1..=8)
        .map(|index| (index, 1))
        .chain([(9, 2), (10, 2), (11, 3)])
        .collect();
    assert_eq!(whole, wanted);
    for after in [0, 8, 9, 10, 11] {
        assert_eq!(
            read(dir.path(), after).unwrap(),
            wanted[after as usize..],
            "after {after}"
        );
    }
}

#[test]
fn missing_parts_are_errors_and_a_cut_end_is_none() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = sample();
    let (_, last) = log.segments.last_mut().unwrap();
    // The last entry was not written whole. It was not committed.
    let len = last.len();
    last.truncate(len - 48);
    log.store(dir.path());
    assert_eq!(read(dir.path(), 9).unwrap(), [(10, 2)]);
    std::fs::remove_file(dir.path().join("0000000000000001-000000000000000a.wal")).unwrap();
    let text = read(dir.path(), 0).map(|entries| entries.len());
    assert_eq!(text.unwrap(), 9);
    std::fs::remove_file(dir.path().join("0000000000000000-0000000000000000.wal")).unwrap();
    let text = read(dir.path(), 0).unwrap_err().to_string();
    assert!(text.contains("the log has no segments"), "{text}");
    let mut log = sample();
    log.commit(20);
    log.store(dir.path());
    let text = read(dir.path(), 0).unwrap_err().to_string();
    assert!(
        text.contains("ends at entry 11, and entries up to 20 were committed"),
        "{text}"
    );
}

#[test]
fn a_changed_bit_is_an_error_or_changes_no_entry() {
    let dir = tempfile::tempdir().unwrap();
    sample().store(dir.path());
    let whole = read(dir.path(), 0).unwrap();
    for (segment, (_, bytes)) in sample().segments.iter().enumerate() {
        for bit in 0..bytes.len() * 8 {
            let mut log = sample();
            log.segments[segment].1[bit / 8] ^= 1 << (bit % 8);
            log.store(dir.path());
            if let Ok(entries) = read(dir.path(), 0) {
                assert_eq!(entries, whole, "segment {segment}, bit {bit}");
            }
        }
    }
}

#[test]
fn a_lost_sector_is_a_torn_write_only_after_the_last_sync() {
    for is_synced in [false, true] {
        let mut log = sample();
        (12..100).for_each(|index| log.entry(index, 3));
        log.commit(11);
        if is_synced {
            log.entry(100, 3);
        }
        log.segments[1].1[512..1024].fill(0);
        let dir = tempfile::tempdir().unwrap();
        log.store(dir.path());
        match Log::open(dir.path()) {
            Ok(log) => assert!(!is_synced && log.is_torn && (12..30).contains(&log.last().0)),
            Err(error) => assert!(
                is_synced && error.to_string().contains("synced entries follow"),
                "{error}"
            ),
        }
    }
}

#[test]
fn a_missing_segment_is_an_error_if_its_entries_are_needed() {
    let mut log = sample();
    log.cut(12);
    log.entry(12, 3);
    let dir = tempfile::tempdir().unwrap();
    log.store(dir.path());
    let error = |after| read(dir.path(), after).unwrap_err().to_string();
    std::fs::remove_file(dir.path().join("0000000000000001-000000000000000a.wal")).unwrap();
    assert!(error(0).contains("the segment before it is missing"));
    std::fs::remove_file(dir.path().join("0000000000000000-0000000000000000.wal")).unwrap();
    assert!(error(10).contains("no segment has the entry after 10"));
    assert_eq!(read(dir.path(), 11).unwrap(), [(12, 3)]);
}

#[test]
fn a_leaders_snapshot_replaces_the_entries_that_contradict_it() {
    let mut log = sample();
    log.entry(12, 3);
    log.record(
        5,
        SnapshotRecord {
            index: 11,
            term: 4,
            membership: None,
        }
        .encode_to_vec(),
    );
    log.commit(11);
    let dir = tempfile::tempdir().unwrap();
    log.store(dir.path());
    assert_eq!(read(dir.path(), 11).unwrap(), []);
    assert!(read(dir.path(), 0).is_err());
}

proptest! {
    #[test]
    fn any_bytes_are_no_reason_to_panic(bytes in prop::collection::vec(any::<u8>(), 0..400), is_sealed: bool) {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("0000000000000000-0000000000000000.wal"), &bytes).unwrap();
        let _ = read(dir.path(), 0);
        let file = SnapFile { checksum: crc32c::crc32c(&bytes), data: bytes.clone() };
        let content = if is_sealed { file.encode_to_vec() } else { bytes };
        std::fs::write(dir.path().join("0000000000000000-0000000000000000.snap"), content).unwrap();
        let _ = RaftSnapshot::read(dir.path(), &Default::default());
    }
}
