//! Compares the logs of two members, and what they have applied of them.
//!
//! Raft relies on two rules: entries with the same term and index are equal, and every later leader has the committed
//! entries. Members that run on older copies of their data break both, because they have forgotten votes and entries.
//!
//! A purged entry can't be compared. [Epochs](crate::epochs) outlast a purge, but a virtual machine that resumes with its
//! memory begins none. So members also compare the newest batch that they have applied of each other.

use quorate_planted::planted;
use quorate_types::MemberId;
use quorate_types::proto::quorate::peer::{AppliedEpochs, Fingerprint, LogId, MemberState, NewestBatch};

use crate::{Missing, Proof, Relation, epochs};

/// What this member finds in its own data, at the places that a peer's state names.
#[derive(Clone, Debug, Default)]
pub struct Findings {
    pub committed: LogId,
    /// The committed entry here that has the index of the peer's last committed one.
    pub at_their_commit: Option<LogId>,
    /// The checksums here of the peer's last committed entry, and of its newest one.
    pub committed_checksum: Option<u32>,
    pub newest_checksum: Option<u32>,
    /// The newest applied batches of the peer, and of this member.
    pub of_peer: Option<NewestBatch>,
    pub of_own: Option<NewestBatch>,
    pub epochs: Option<AppliedEpochs>,
}

pub fn compare(own: MemberId, ours: &Findings, peer: MemberId, theirs: &MemberState) -> Relation {
    if let Err(proof) = check_terms_and_batches(own, ours, peer, theirs) {
        return Relation::Forked(proof);
    }
    let by_epochs = match ours.epochs.as_ref().zip(theirs.epochs.as_ref()) {
        Some((ours, theirs)) => epochs::compare(ours, theirs),
        None => Relation::Unknown(Missing::Epoch),
    };
    by_epochs
        .and(compare_content(ours.committed_checksum, theirs.committed))
        .and(compare_content(ours.newest_checksum, theirs.newest))
}

fn check_terms_and_batches(own: MemberId, ours: &Findings, peer: MemberId, theirs: &MemberState) -> Result<(), Proof> {
    if let Some(other) = theirs.committed.and_then(|committed| committed.id) {
        check_terms(ours.committed, other)?;
        if let Some(committed) = ours.at_their_commit {
            check_terms(committed, other)?;
        }
    }
    check_batches(peer, ours.of_peer, theirs.of_sender)?;
    check_batches(own, ours.of_own, theirs.of_receiver)
}

/// `ours` is the checksum here of the entry that the fingerprint names.
pub fn compare_content(ours: Option<u32>, theirs: Option<Fingerprint>) -> Relation {
    let Fingerprint { id, checksum } = theirs.unwrap_or_default();
    match (id, ours.zip(checksum)) {
        (Some(_), Some((ours, theirs))) if ours == theirs || planted!(ContentIgnored) => Relation::Same,
        (Some(id), Some(_)) => Relation::Forked(Proof::Content(id)),
        _ => Relation::Unknown(Missing::Entry),
    }
}

/// Terms never fall along a log. So no log has both entries if the one of the later term does not come later.
pub fn check_terms(committed: LogId, other: LogId) -> Result<(), Proof> {
    let is_too_early = other.term > committed.term && other.index <= committed.index;
    let is_too_late = other.term < committed.term && other.index >= committed.index;
    if (is_too_early || is_too_late) && !planted!(TermsIgnored) {
        return Err(Proof::Terms { committed, other });
    }
    Ok(())
}

/// Compares two stores' newest batches of a member. A store that is further ahead can't have an older one.
pub fn check_batches(member: MemberId, ours: Option<NewestBatch>, theirs: Option<NewestBatch>) -> Result<(), Proof> {
    let lacks = |store: NewestBatch, other: NewestBatch| {
        store.applied_min >= other.applied_max && (store.boot, store.sequence) < (other.boot, other.sequence)
    };
    match ours.zip(theirs).filter(|_| !planted!(BatchesIgnored)) {
        Some((ours, theirs)) if lacks(ours, theirs) || lacks(theirs, ours) => Err(Proof::MissingBatch(member)),
        // A store has no record of a removed member, so a missing one proves nothing.
        _ => Ok(()),
    }
}

/// Whether a quorum shares the contradicting log of a leader that has committed this index in its own term. Until then,
/// the leader may be one that is about to be deposed.
pub fn is_committed_by(proof: Proof, commit_index: u64) -> bool {
    match proof {
        Proof::Terms { other, .. } => other.index <= commit_index,
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_contradict_each_other_if_a_term_would_fall_between_them() {
        let fits = |term, index| check_terms(LogId { term: 3, index: 10 }, LogId { term, index }).is_ok();
        for (term, index) in [(0, 0), (2, 9), (3, 9), (3, 10), (3, 11), (4, 11)] {
            assert!(fits(term, index), "entry {index} of term {term}");
        }
        for (term, index) in [(4, 9), (4, 10), (2, 10), (2, 11)] {
            assert!(!fits(term, index), "entry {index} of term {term}");
        }
    }

    #[test]
    fn only_a_store_that_is_certainly_not_behind_can_lack_a_batch() {
        let reading = |boot, sequence, applied_min| NewestBatch {
            boot,
            sequence,
            applied_min,
            applied_max: applied_min + 1,
        };
        let lacks = |store| check_batches(MemberId(1), Some(store), Some(reading(20, 1, 100))).is_err();
        assert!(lacks(reading(10, 900, 101)));
        assert!(!lacks(reading(10, 900, 100)), "the batch may be entry 101");
        assert!(!lacks(reading(20, 1, 500)));
        assert!(!lacks(reading(20, 2, 500)));
    }
}
