//! Compares the stopped members of an etcd cluster. They have neither lineages nor epochs, and etcd's defects have let
//! members with equal logs hold different data. So the evidence is their content.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{Missing, Proof, Relation};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogState {
    pub last_term: u64,
    pub last_index: u64,
    /// The last entry in the database, and the revision there.
    pub applied: u64,
    pub revision: i64,
}

impl LogState {
    /// Orders logs as a Raft election does.
    pub fn position(&self) -> (u64, u64) {
        (self.last_term, self.last_index)
    }

    /// Whether this log ends before an entry that the other member has committed.
    pub fn lacks_commit_of(&self, other: &Self) -> bool {
        self.last_index < other.applied
    }

    /// Whether etcd has appended nothing since `then`, and no restore has replaced the database.
    pub fn is_unchanged_since(&self, then: &Self) -> bool {
        self.position() == then.position() && !self.contradicts(then)
    }

    /// In one history, the revision never falls.
    fn contradicts(&self, other: &Self) -> bool {
        let falls = |from: &Self, to: &Self| from.applied <= to.applied && from.revision > to.revision;
        falls(self, other) || falls(other, self)
    }
}

/// Checksums of a member's database.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Content {
    /// Of the keys that exist at each member's revision. `None` if this member has compacted that, or not reached it.
    pub keys: BTreeMap<i64, Option<u32>>,
    /// Of the users, roles and permissions at `auth_revision`.
    pub users: u32,
    pub auth_revision: u64,
}

#[derive(Clone, Copy, Debug)]
pub struct Evidence<'a> {
    pub log: LogState,
    /// Identifies the snapshot, if a restore has written the directory and etcd has not served from it since.
    pub restored: Option<u32>,
    /// Release 0.4.0 sends none.
    pub content: Option<&'a Content>,
}

/// Compares two members at the last revision that both have.
pub fn compare(ours: Evidence<'_>, theirs: Evidence<'_>) -> Relation {
    if ours.restored != theirs.restored {
        return Relation::Forked(Proof::Base);
    }
    if ours.log.contradicts(&theirs.log) {
        return Relation::Forked(Proof::Revisions);
    }
    let Some((own, other)) = ours.content.zip(theirs.content) else {
        return Relation::Unknown(Missing::Content);
    };
    if own.auth_revision == other.auth_revision && own.users != other.users {
        return Relation::Forked(Proof::Users);
    }
    let revision = ours.log.revision.min(theirs.log.revision);
    match own.keys.get(&revision).zip(other.keys.get(&revision)) {
        None => Relation::Unknown(Missing::Checksum),
        Some((None, _) | (_, None)) => Relation::Unknown(Missing::CommonRevision),
        Some((own, other)) if own != other => Relation::Forked(Proof::Keys { revision }),
        Some(_) if revision < theirs.log.revision => Relation::Behind,
        Some(_) => Relation::Same,
    }
}

/// The members that differ from a majority, given all pairs that differ. Empty unless the others agree.
pub fn odd_members(members: usize, forks: &[[u64; 2]]) -> BTreeSet<u64> {
    let is_outvoted = |id: &u64| 2 * forks.iter().filter(|pair| pair.contains(id)).count() > members;
    let odd = BTreeSet::from_iter(forks.iter().flatten().copied().filter(is_outvoted));
    let others_agree = forks.iter().all(|pair| pair.iter().any(|id| odd.contains(id)));
    if others_agree && 2 * odd.len() < members {
        odd
    } else {
        BTreeSet::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_majority_that_agrees_makes_a_member_odd() {
        let odd = |members, forks: &[[u64; 2]]| Vec::from_iter(odd_members(members, forks));
        assert_eq!(odd(3, &[[1, 2], [2, 3]]), [2]);
        assert_eq!(odd(5, &[[1, 4], [2, 4], [3, 4], [1, 5], [2, 5], [3, 5]]), [4, 5]);
        assert!(odd(2, &[[1, 2]]).is_empty());
        assert!(odd(3, &[[2, 3]]).is_empty());
        assert!(odd(3, &[[1, 2], [1, 3], [2, 3]]).is_empty());
        assert!(odd(5, &[[1, 5], [2, 5], [3, 5], [1, 2]]).is_empty());
    }
}
