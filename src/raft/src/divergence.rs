//! Detects that another member's log contradicts this member's.
//!
//! Raft relies on two rules: entries with the same term and index are equal, and every later leader has the committed
//! entries. Members that run on older copies of their data break both, because they have forgotten votes and entries.
//! openraft would then keep what this member has applied, and continue with the leader's later entries.
//!
//! Members compare [`Fingerprint`]s when they connect, and a follower checks each append and snapshot. A contradiction
//! is reported only with proof, so an entry that can't be compared is neither equal nor different.
//!
//! A purged entry has no fingerprint. But a store records the newest batch of each member, and every start of a member
//! proposes one. So a store that is further ahead, and yet lacks a batch of another store, is of another history.

#[cfg(test)]
mod tests;

use crate::types::{Entry, LogId, TypeConfig, position, to_pos};
use crate::{batch, offline};
use bytes::Bytes;
use openraft::EntryPayload;
use openraft::raft::AppendEntriesRequest;
use quorate_store::{Received, Store};
use quorate_types::MemberId;
use quorate_types::proto::quorate::peer::{self as pb, Fingerprint, MemberState, NewestBatch};
use quorate_wal::{LogPos, Wal};

/// The proof that two logs differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Contradiction {
    #[error(
        "one log has committed entry {} of term {}, and the other has entry {} of term {}",
        committed.index, committed.term, other.index, other.term
    )]
    Terms { committed: LogPos, other: LogPos },
    #[error("the logs have two different entries {} of term {}", .0.index, .0.term)]
    Content(LogPos),
    #[error("the store that has applied more entries lacks a batch of member {0} that the other has applied")]
    MissingBatch(MemberId),
    /// Only from the check of an append, which must not pass without the comparison.
    #[error("entry {} can't be read, so it can't be compared", .0.index)]
    Unreadable(LogPos),
}

impl Contradiction {
    /// Whether a quorum shares the log of a leader that has committed `commit` in its own term. Until then, the leader
    /// may be one that is about to be deposed.
    pub(crate) fn is_proven_by(self, commit: LogId) -> bool {
        match self {
            Self::Terms { other, .. } => other.index <= position(commit.index),
            Self::Content(_) | Self::MissingBatch(_) => true,
            Self::Unreadable(_) => false,
        }
    }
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

    /// Compares the fingerprints that a peer has sent.
    pub fn check_peer(self, theirs: &MemberState) -> Result<(), Contradiction> {
        if let Some(id) = theirs.committed.and_then(|committed| committed.id) {
            let other = from_message(id);
            check_order(self.committed(), other)?;
            self.check_committed_term(other)?;
        }
        for Fingerprint { id, checksum } in [theirs.committed, theirs.newest].into_iter().flatten() {
            let (Some(pos), Some(checksum)) = (id.map(from_message), checksum) else {
                continue;
            };
            if self.checksum(pos).is_some_and(|own| own != checksum) {
                return Err(Contradiction::Content(pos));
            }
        }
        Ok(())
    }

    /// Compares another store's newest batch of a member with the newest one here.
    pub fn check_batch(self, member: MemberId, other: Option<NewestBatch>) -> Result<(), Contradiction> {
        // A store has no record of a removed member, so a missing one proves nothing.
        let Some((own, other)) = self.store.newest_batch(member.0).zip(other) else {
            return Ok(());
        };
        if lacks(own, other) || lacks(other, own) {
            return Err(Contradiction::MissingBatch(member));
        }
        Ok(())
    }

    /// Compares a leader's snapshot, which ends with the entry `last`, with what is committed here.
    pub(crate) fn check_snapshot(self, snapshot: &Received, last: LogId) -> Result<(), Contradiction> {
        check_order(self.committed(), to_pos(last))?;
        for member in self.store.members() {
            self.check_batch(MemberId(member.id), snapshot.newest_batch(member.id))?;
        }
        Ok(())
    }

    /// Compares an append with this log. Reads entries only if the leader sends some that this member has already.
    pub(crate) fn check_append(self, request: &AppendEntriesRequest<TypeConfig>) -> Result<(), Contradiction> {
        let committed = self.committed();
        let ids = request.entries.iter().map(|entry| entry.log_id);
        for id in request.prev_log_id.into_iter().chain(ids).chain(request.leader_commit) {
            check_order(committed, to_pos(id))?;
        }
        let committed_in_log = self.wal.committed().map_or(0, |pos| pos.index);
        let (purged, last) = self.wal.state();
        let stored = purged.map_or(0, |pos| pos.index) + 1..=last.map_or(0, |pos| pos.index);
        let is_repeated = |entry: &&Entry| stored.contains(&position(entry.log_id.index));
        for sent in request.entries.iter().filter(is_repeated) {
            let other = to_pos(sent.log_id);
            let own = self.entry(other.index).ok_or(Contradiction::Unreadable(other))?;
            if own.pos != other && other.index <= committed_in_log {
                let committed = own.pos;
                return Err(Contradiction::Terms { committed, other });
            }
            let is_other_batch = matches!(&sent.payload, EntryPayload::Normal(batch) if batch.payload() != own.payload);
            if own.pos == other && is_other_batch {
                return Err(Contradiction::Content(other));
            }
        }
        Ok(())
    }

    /// Checks that no entry of another term is committed here at the index of `other`.
    fn check_committed_term(self, other: LogPos) -> Result<(), Contradiction> {
        // Not `self.committed()`: after a snapshot, the log may still have uncommitted entries that the store has passed.
        if self.wal.committed().is_none_or(|pos| pos.index < other.index) {
            return Ok(());
        }
        match self.entry(other.index).map(|own| own.pos) {
            Some(committed) if committed != other => Err(Contradiction::Terms { committed, other }),
            _ => Ok(()),
        }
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
        let LogPos { term, index } = pos;
        Fingerprint {
            id: Some(pb::LogId { term, index }),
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

/// Whether a store has an older batch than another one, although it has applied at least as many entries.
fn lacks(store: NewestBatch, other: NewestBatch) -> bool {
    store.applied_min >= other.applied_max && (store.boot, store.sequence) < (other.boot, other.sequence)
}

/// Terms never fall along a log. So no log has both entries if the one of the later term does not come later.
fn check_order(committed: LogPos, other: LogPos) -> Result<(), Contradiction> {
    let is_too_early = other.term > committed.term && other.index <= committed.index;
    let is_too_late = other.term < committed.term && other.index >= committed.index;
    if is_too_early || is_too_late {
        return Err(Contradiction::Terms { committed, other });
    }
    Ok(())
}

fn from_message(pb::LogId { term, index }: pb::LogId) -> LogPos {
    LogPos { term, index }
}
