use super::*;
use crate::batch::Batch;
use crate::types::{Vote, log_id};
use quorate_store::testing::{MemDisk, MemLocation};
use quorate_store::{Applier, Origin};
use quorate_wal::disk::FaultyDisk;
use std::sync::{Arc, mpsc};

/// An entry of a test log: its term, and a number that tells batches apart.
type Written = (u64, u64);

/// The number of a new leader's empty entry.
const BLANK: u64 = 0;

struct Member {
    disk: FaultyDisk,
    wal: Wal,
    store: Store,
    _applier: Applier,
}

impl Member {
    fn new(written: &[Written], committed: usize) -> Self {
        let disk = FaultyDisk::new();
        let open = || {
            Wal::open(quorate_wal::Options::new("/wal"), Arc::new(disk.clone()))
                .unwrap()
                .0
        };
        let entries = entries(written);
        let wal = open();
        append(&wal, &entries);
        // The log is opened again, so that reads go to the disk.
        drop(wal);
        let wal = open();
        wal.save_committed(to_pos(entries[committed - 1].log_id));

        let mut options = quorate_store::Options::default();
        options.backend.reserve_bytes = 0;
        let location = Box::new(MemLocation::with(MemDisk::default()));
        let (store, _applier) = Store::open_in(location, options, Box::new(())).unwrap();
        Self {
            disk,
            wal,
            store,
            _applier,
        }
    }

    fn log(&self) -> OwnLog<'_> {
        OwnLog {
            wal: &self.wal,
            store: &self.store,
        }
    }

    fn check(&self, peer: &Self) -> Result<(), AppendError> {
        let theirs = MemberState {
            committed: Some(peer.log().committed_fingerprint()),
            newest: Some(peer.log().newest_fingerprint()),
            ..Default::default()
        };
        match self.log().compare(MemberId(1), MemberId(2), &theirs) {
            Relation::Forked(proof) => Err(proof.into()),
            _ => Ok(()),
        }
    }

    fn check_append(&self, written: &[Written]) -> Result<(), AppendError> {
        let request = AppendEntriesRequest {
            vote: Vote::new_committed(9, 1),
            prev_log_id: None,
            entries: entries(written),
            leader_commit: None,
        };
        self.log().check_append(&request, &[])
    }

    /// Checks an append that continues the whole log of a leader of term 9.
    fn check_continuation(&self, leader: &Self) -> Result<(), AppendError> {
        let (_, last) = leader.wal.state();
        let request = AppendEntriesRequest {
            vote: Vote::new_committed(9, 1),
            prev_log_id: last.map(|pos| log_id(pos.term, pos.index - 1)),
            entries: Vec::new(),
            leader_commit: None,
        };
        let preceding = preceding_fingerprints(&leader.wal, &request);
        self.log().check_append(&request, &preceding)
    }
}

fn append(wal: &Wal, entries: &[Entry]) {
    let stored = entries.iter().map(|entry| quorate_wal::Entry {
        pos: to_pos(entry.log_id),
        payload: batch::encode(&entry.payload),
    });
    let (sender, synced) = mpsc::channel();
    wal.append(stored.collect(), Box::new(move |outcome| sender.send(outcome).unwrap()));
    synced.recv().unwrap().unwrap();
}

fn entries(written: &[Written]) -> Vec<Entry> {
    let entry = |(index, &(term, sequence))| {
        let origin = Origin {
            member: 1,
            boot: 1,
            sequence,
        };
        let payload = match sequence {
            BLANK => EntryPayload::Blank,
            _ => EntryPayload::Normal(Batch::seal(Batch::buffer(0), origin, 1)),
        };
        Entry {
            log_id: log_id(term, index),
            payload,
        }
    };
    (0..).zip(written).map(entry).collect()
}

fn at(term: u64, index: u64) -> pb::LogId {
    pb::LogId { term, index }
}

#[test]
fn a_lagging_member_and_an_uncommitted_tail_contradict_nothing() {
    let leader = Member::new(&[(1, 1), (1, 2), (3, 3), (3, 4)], 4);
    let lagging = Member::new(&[(1, 1)], 1);
    let deposed = Member::new(&[(1, 1), (1, 2), (2, 7), (2, 8), (2, 9)], 2);
    for member in [&lagging, &deposed] {
        assert_eq!(member.check(&leader), Ok(()));
        assert_eq!(leader.check(member), Ok(()));
        assert_eq!(member.check_append(&[(1, 1), (1, 2), (3, 3)]), Ok(()));
    }
}

#[test]
fn an_append_must_continue_the_same_content() {
    let leader = Member::new(&[(1, 1)], 1);
    append(&leader.wal, &entries(&[(1, 1), (1, 2), (2, BLANK), (3, BLANK)])[1..]);
    let content = |term, index| Err(Proof::Content(at(term, index)).into());
    for (written, expected) in [
        (&[(1, 1), (1, 2), (2, BLANK), (3, BLANK)][..], Ok(())),
        (&[(1, 1)], Ok(())),
        (&[(1, 1), (1, 2), (1, 7), (1, 8)], Ok(())),
        (&[(1, 1), (1, 2), (2, BLANK), (3, 7)], content(3, 4)),
        (&[(1, 1), (1, 7), (2, BLANK), (3, BLANK)], content(1, 2)),
    ] {
        assert_eq!(
            Member::new(written, 1).check_continuation(&leader),
            expected,
            "{written:?}"
        );
    }
}

#[test]
fn a_leader_reads_no_fingerprint_from_its_disk() {
    let restarted = Member::new(&[(1, 1), (1, 2)], 1);
    let other = Member::new(&[(1, 1), (1, 7)], 1);
    assert_eq!(other.check_continuation(&restarted), Ok(()));
    assert_eq!(other.check(&restarted), Err(Proof::Content(at(1, 2)).into()));
}

/// The two committed entries could be of one log, so only the longer log has the proof.
#[test]
fn an_earlier_committed_entry_of_another_term_is_a_contradiction() {
    let longer = Member::new(&[(1, 1), (1, 2), (3, 3)], 3);
    let shorter = Member::new(&[(1, 1), (2, 5)], 2);
    let expected = Err(AppendError::Forked(Proof::Terms {
        committed: at(1, 2),
        other: at(2, 2),
    }));
    assert_eq!(longer.check(&shorter), expected);
    assert_eq!(longer.check_append(&[(1, 1), (2, 5)]), expected);
}

#[test]
fn two_batches_of_one_term_and_index_are_a_contradiction() {
    let one = Member::new(&[(1, 1), (2, 2)], 1);
    let other = Member::new(&[(1, 1), (2, 5)], 1);
    let expected = Err(AppendError::Forked(Proof::Content(at(2, 2))));
    assert_eq!(one.check(&other), expected);
    assert_eq!(one.check_append(&[(1, 1), (2, 5)]), expected);
}

#[test]
fn a_repeated_entry_that_can_not_be_read_does_not_pass() {
    let member = Member::new(&[(1, 1), (1, 2)], 2);
    for path in member.disk.paths() {
        member.disk.fail_reads(&path);
    }
    let refusal = member.check_append(&[(1, 1), (1, 2)]);
    assert_eq!(refusal, Err(AppendError::Unreadable(1)));
}
