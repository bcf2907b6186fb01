//! Writes what etcd needs beside a database to start as a member: a raft snapshot at the database's last entry, and a
//! log that continues from there.

use prost::Message;
use quorate_types::proto::etcdserverpb::Member;

use crate::raft::{Entry, HardState, Owner, REQUEST, Record, SnapFile};
use crate::wal::{CHECKSUM, ENTRY, OWNER, SNAPSHOT, STATE};

/// The name of a log's first segment.
pub const SEGMENT: &str = "0000000000000000-0000000000000000.wal";

/// `raftpb.ConfState`
#[derive(Clone, PartialEq, Message)]
pub struct ConfState {
    #[prost(uint64, repeated, packed = "false", tag = "1")]
    pub voters: Vec<u64>,
    #[prost(uint64, repeated, packed = "false", tag = "2")]
    pub learners: Vec<u64>,
}

impl ConfState {
    pub fn of(members: &[Member]) -> Self {
        let ids = |are_learners| {
            let chosen = members.iter().filter(|member| member.is_learner == are_learners);
            chosen.map(|member| member.id).collect()
        };
        Self {
            voters: ids(false),
            learners: ids(true),
        }
    }
}

/// `walpb.Snapshot`, with the membership that a reader skips.
#[derive(Message)]
struct SnapshotRecord {
    #[prost(uint64, tag = "1")]
    index: u64,
    #[prost(uint64, tag = "2")]
    term: u64,
    #[prost(message, required, tag = "3")]
    membership: ConfState,
}

/// `raftpb.SnapshotMetadata`, likewise.
#[derive(Message)]
struct Metadata {
    #[prost(message, required, tag = "1")]
    membership: ConfState,
    #[prost(uint64, tag = "2")]
    index: u64,
    #[prost(uint64, tag = "3")]
    term: u64,
}

/// `raftpb.Snapshot`
#[derive(Message)]
struct Snapshot {
    #[prost(bytes = "vec", tag = "1")]
    data: Vec<u8>,
    #[prost(message, required, tag = "2")]
    at: Metadata,
}

pub struct RaftState {
    pub owner: Owner,
    /// The last entry in the database, which is committed.
    pub index: u64,
    pub term: u64,
    pub membership: ConfState,
    /// The term of the member's last vote, and the member that got it.
    pub vote: (u64, u64),
    /// The terms of the entries after `index`. They are empty.
    pub later_terms: Vec<u64>,
}

impl RaftState {
    /// The name and the content of the file in `member/snap`. `v2_store` is JSON.
    pub fn snapshot_file(&self, v2_store: Vec<u8>) -> (String, Vec<u8>) {
        let snapshot = Snapshot {
            data: v2_store,
            at: Metadata {
                membership: self.membership.clone(),
                index: self.index,
                term: self.term,
            },
        };
        let data = snapshot.encode_to_vec();
        let checksum = crc32c::crc32c(&data);
        let name = format!("{:016x}-{:016x}.snap", self.term, self.index);
        (name, SnapFile { checksum, data }.encode_to_vec())
    }

    /// The content of [`SEGMENT`].
    pub fn segment(&self) -> Vec<u8> {
        let mut segment = Vec::new();
        let mut checksum = 0;
        let mut append = |kind, data: Vec<u8>| {
            checksum = crc32c::crc32c_append(checksum, &data);
            let record = Record { kind, checksum, data }.encode_to_vec();
            let padding = record.len().next_multiple_of(8) - record.len();
            let flags = if padding > 0 { (0x80 | padding as u64) << 56 } else { 0 };
            segment.extend((record.len() as u64 | flags).to_le_bytes());
            segment.extend(record);
            segment.resize(segment.len() + padding, 0);
        };
        append(CHECKSUM, Vec::new());
        append(OWNER, self.owner.encode_to_vec());
        let snapshot = SnapshotRecord {
            index: self.index,
            term: self.term,
            membership: self.membership.clone(),
        };
        append(SNAPSHOT, snapshot.encode_to_vec());
        for (index, term) in (self.index + 1..).zip(&self.later_terms) {
            let entry = Entry {
                kind: REQUEST,
                term: *term,
                index,
                data: Vec::new(),
            };
            append(ENTRY, entry.encode_to_vec());
        }
        let (term, vote) = self.vote;
        let commit = self.index;
        append(STATE, HardState { term, vote, commit }.encode_to_vec());
        segment
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wal::Log;

    #[test]
    fn the_log_is_read_back() {
        let owner = Owner { member: 7, cluster: 9 };
        let state = RaftState {
            owner,
            index: 100,
            term: 3,
            membership: ConfState::default(),
            vote: (5, 8),
            later_terms: vec![3, 4],
        };
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join(SEGMENT), state.segment()).unwrap();
        let log = Log::open(dir.path()).unwrap();
        assert_eq!(
            (log.owner, log.commit, log.term, log.last()),
            (Some(owner), 100, 5, (102, 4))
        );
        assert_eq!(log.entries(100).unwrap().count(), 2);
    }
}
