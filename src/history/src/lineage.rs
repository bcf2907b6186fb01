//! Compares the ids that a history gets when an operator begins it.

use std::collections::BTreeSet;

use quorate_planted::planted;
use quorate_types::Lineage;
use quorate_types::proto::quorate::peer::MemberState;

use crate::{Missing, Proof, Relation};

/// Which history of writes the data belong to. The cluster id does not tell, because it follows from flags alone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    /// `None` until the member has served, and in a cluster that an earlier release has founded.
    pub lineage: Option<Lineage>,
    /// A hash of the data with which this founder began. Raft assumes that it is equal on all founders. `None` for a
    /// member that was added later, because it gets all data from a leader. All members of a converted cluster have the
    /// number of that conversion.
    pub base: Option<u64>,
    /// The members from which this one has forked. They may report no lineage, so they are known by their ids.
    pub forked_from: BTreeSet<u64>,
    /// A forced start has begun. Each start continues it until the other members have been removed.
    pub forcing: bool,
}

impl History {
    /// The base of founders that began without data.
    pub const EMPTY_BASE: u64 = 1;

    pub fn is_restored(&self) -> bool {
        self.base.is_some_and(|base| base != Self::EMPTY_BASE)
    }
}

/// Where a history has begun.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Origin {
    /// Identifies the data with which the founders began. They know it before they have a lineage.
    pub base: Option<u64>,
    pub lineage: Option<Lineage>,
}

impl Origin {
    /// Messages have 0 for an unknown lineage.
    pub fn with_lineage(lineage: u64) -> Self {
        Self {
            base: None,
            lineage: (lineage != 0).then_some(Lineage(lineage)),
        }
    }

    pub fn of(state: &MemberState) -> Self {
        Self {
            base: (state.base != 0).then_some(state.base),
            ..Self::with_lineage(state.lineage)
        }
    }
}

/// Older copies of a cluster keep its lineage, so [`Relation::Same`] needs further evidence.
pub fn compare(ours: Origin, theirs: Origin) -> Relation {
    if ours.base.zip(theirs.base).is_some_and(|(ours, theirs)| ours != theirs) && !planted!(BaseIgnored) {
        return Relation::Forked(Proof::Base);
    }
    match ours.lineage.zip(theirs.lineage) {
        Some((ours, theirs)) if ours == theirs || planted!(LineageIgnored) => Relation::Same,
        Some(_) => Relation::Forked(Proof::Lineage),
        None => Relation::Unknown(Missing::Lineage),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_two_known_numbers_can_differ() {
        let origin = |base, lineage| Origin {
            base,
            ..Origin::with_lineage(lineage)
        };
        let ours = origin(Some(1), 7);
        assert_eq!(compare(ours, origin(None, 7)), Relation::Same);
        assert_eq!(compare(ours, origin(Some(1), 0)), Relation::Unknown(Missing::Lineage));
        assert_eq!(compare(ours, origin(Some(1), 8)), Relation::Forked(Proof::Lineage));
        assert_eq!(compare(ours, origin(Some(2), 0)), Relation::Forked(Proof::Base));
    }
}
