//! Gathers the evidence with which [`quorate_history::log`] compares another member's log with this member's.
//!
//! Members compare their states when they connect, and a follower checks each append and snapshot. Without that, openraft
//! would keep what this member has applied, and continue with the later entries of a leader of another history.

#[cfg(test)]
mod tests;

use crate::log_store::decode_vote;
use crate::types::{Entry, LogId, TypeConfig, Vote, position, to_pos};
use crate::{batch, offline};
use bytes::Bytes;
use openraft::EntryPayload;
use openraft::raft::AppendEntriesRequest;
use quorate_history::log::{self, Findings, check_batches, check_terms};
use quorate_history::{Proof, Relation, epochs};
use quorate_store::{Received, Store, planted};
use quorate_types::MemberId;
use quorate_types::proto::quorate::peer::{self as pb, Fingerprint, MemberState};
use quorate_wal::{LogPos, Wal};

/// Why an append must not pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum AppendError {
    #[error(transparent)]
    Forked(#[from] Proof),
    #[error("entry {0} can't be read, so it can't be compared")]
    Unreadable(u64),
}

/// The log of this member, with the store that it has applied the log to.
#[derive(Clone, Copy)]
pub struct OwnLog<'a> {
    pub wal: &'a Wal,
    pub store: &'a Store,
}

impl OwnLog<'_> {
    pub fn committed_fingerprint(self) -> Fingerprint {
        self.fingerprint(self.committed())
    }

    pub fn newest_fingerprint(self) -> Fingerprint {
        self.fingerprint(offline::last_entry(self.wal, self.store))
    }

    /// Compares this member, `own`, with the state that a peer has sent.
    pub fn compare(self, own: MemberId, peer: MemberId, theirs: &MemberState) -> Relation {
        let position = |fingerprint: Option<Fingerprint>| fingerprint?.id.map(from_message);
        let findings = Findings {
            committed: to_message(self.committed()),
            at_their_commit: position(theirs.committed).and_then(|pos| self.committed_at(pos.index)),
            committed_checksum: position(theirs.committed).and_then(|pos| self.checksum(pos)),
            newest_checksum: position(theirs.newest).and_then(|pos| self.checksum(pos)),
            of_peer: self.store.newest_batch(peer.0),
            of_own: self.store.newest_batch(own.0),
            epochs: theirs.epochs.as_ref().map(|_| self.store.applied_epochs()),
        };
        log::compare(own, &findings, peer, theirs)
    }

    /// Compares a leader's snapshot, which ends with the entry `last`, with what is committed here.
    pub(crate) fn check_snapshot(self, snapshot: &Received, leader: &Vote, last: LogId) -> Result<(), Proof> {
        if planted!(SnapshotUnchecked) {
            return Ok(());
        }
        check_terms(to_message(self.committed()), to_message(to_pos(last)))?;
        for member in self.store.members() {
            let ours = self.store.newest_batch(member.id);
            check_batches(MemberId(member.id), ours, snapshot.newest_batch(member.id))?;
        }
        match epochs::compare(&self.store.applied_epochs(), &snapshot.applied_epochs()) {
            Relation::Forked(proof) => Err(proof),
            // A new member has no epochs, and needs the snapshot.
            Relation::Same | Relation::Behind | Relation::Unknown(_) => self.check_leader(leader),
        }
    }

    /// Compares an append with this log. Reads entries only if the leader sends some that this member has already.
    pub(crate) fn check_append(self, request: &AppendEntriesRequest<TypeConfig>) -> Result<(), AppendError> {
        if planted!(AppendUnchecked) {
            return Ok(());
        }
        let committed = to_message(self.committed());
        let ids = request.entries.iter().map(|entry| entry.log_id);
        for id in request.prev_log_id.into_iter().chain(ids).chain(request.leader_commit) {
            check_terms(committed, to_message(to_pos(id)))?;
        }
        let committed_in_log = self.wal.committed().map_or(0, |pos| pos.index);
        let (purged, last) = self.wal.state();
        let stored = purged.map_or(0, |pos| pos.index) + 1..=last.map_or(0, |pos| pos.index);
        let is_repeated = |entry: &&Entry| stored.contains(&position(entry.log_id.index));
        for sent in request.entries.iter().filter(is_repeated) {
            let other = to_pos(sent.log_id);
            let own = self.entry(other.index).ok_or(AppendError::Unreadable(other.index))?;
            if other.index <= committed_in_log {
                check_terms(to_message(own.pos), to_message(other))?;
            }
            let is_other_batch = matches!(&sent.payload, EntryPayload::Normal(batch) if batch.payload() != own.payload);
            if own.pos == other && is_other_batch {
                return Err(Proof::Content(to_message(other)).into());
            }
        }
        Ok(self.check_leader(&request.vote)?)
    }

    /// Compares a leader with the one that this member knows for that term. Members on older disks have forgotten their
    /// votes, and can elect a second one. The logs may still agree, but openraft can't order the two leaders, so it
    /// would neither follow the second one nor depose it. This check comes last, because the other proofs also tell the
    /// operator where the logs differ.
    fn check_leader(self, leader: &Vote) -> Result<(), Proof> {
        // The start has failed if the vote can't be decoded.
        let saved = self.wal.vote().and_then(|raw| decode_vote(raw).ok());
        let Some(known) = saved.filter(|vote| vote.committed && !planted!(SecondLeaderIgnored)) else {
            return Ok(());
        };
        let term = leader.leader_id.term;
        let first = MemberId(known.leader_id.voted_for);
        let second = MemberId(leader.leader_id.voted_for);
        if known.leader_id.term == term && first != second {
            return Err(Proof::TwoLeaders { term, first, second });
        }
        Ok(())
    }

    /// The entry at this index, if it is committed and still in the log.
    fn committed_at(self, index: u64) -> Option<pb::LogId> {
        // Not `self.committed()`: after a snapshot, the log may still have uncommitted entries that the store has passed.
        self.wal.committed().filter(|pos| pos.index >= index)?;
        self.entry(index).map(|entry| to_message(entry.pos))
    }

    /// The log's record of the committed entry is not synced, so the store may be ahead of it.
    pub(crate) fn committed(self) -> LogPos {
        let applied = self.store.durable().last;
        let recorded = self.wal.committed().filter(|pos| pos.index >= applied.index);
        recorded.unwrap_or(LogPos {
            term: applied.term,
            index: applied.index,
        })
    }

    fn fingerprint(self, pos: LogPos) -> Fingerprint {
        Fingerprint {
            id: Some(to_message(pos)),
            checksum: self.checksum(pos),
        }
    }

    fn checksum(self, pos: LogPos) -> Option<u32> {
        let entry = self.entry(pos.index).filter(|entry| entry.pos == pos)?;
        checksum(entry.payload)
    }

    /// `None`: the log does not have the entry, or can't read it.
    fn entry(self, index: u64) -> Option<quorate_wal::Entry> {
        let (purged, last) = self.wal.state();
        if index <= purged.map_or(0, |pos| pos.index) || index > last?.index {
            return None;
        }
        let found = self.wal.read(index..index + 1, 1);
        found.ok()?.into_iter().find(|entry| entry.pos.index == index)
    }
}

/// Bytes of an entry that its checksum covers. They include the origin of a batch, which no other batch has.
const CHECKED_BYTES: usize = 4096;

/// `None` for a membership, because each founder encodes the first one itself.
fn checksum(payload: Bytes) -> Option<u32> {
    let head = payload.slice(..payload.len().min(CHECKED_BYTES));
    match batch::decode(payload).ok()? {
        EntryPayload::Membership(_) => None,
        EntryPayload::Blank | EntryPayload::Normal(_) => Some(crc32c::crc32c(&head)),
    }
}

fn to_message(LogPos { term, index }: LogPos) -> pb::LogId {
    pb::LogId { term, index }
}

fn from_message(pb::LogId { term, index }: pb::LogId) -> LogPos {
    LogPos { term, index }
}
