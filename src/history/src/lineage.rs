//! Compares the ids that a history gets when an operator begins it.

use quorate_types::Lineage;
use quorate_types::proto::quorate::peer::MemberState;

use crate::{Missing, Proof, Relation};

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
    if ours.base.zip(theirs.base).is_some_and(|(ours, theirs)| ours != theirs) {
        return Relation::Forked(Proof::Base);
    }
    match ours.lineage.zip(theirs.lineage) {
        Some((ours, theirs)) if ours == theirs => Relation::Same,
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
