//! Finds the members whose hash differs from the majority's.

use std::collections::BTreeMap;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Same,
    /// These differ from the majority of all members.
    Differ(Vec<u64>),
    /// They differ, and no majority agrees.
    Unclear,
}

/// `all`: the number of members, those without a response included.
pub(super) fn compare_hashes<T: Ord>(all: usize, hashes: impl IntoIterator<Item = (u64, T)>) -> Verdict {
    let mut groups: BTreeMap<T, Vec<u64>> = BTreeMap::new();
    for (member, hash) in hashes {
        groups.entry(hash).or_default().push(member);
    }
    if groups.len() <= 1 {
        return Verdict::Same;
    }
    let is_majority = |group: &Vec<u64>| group.len() > all / 2;
    if !groups.values().any(is_majority) {
        return Verdict::Unclear;
    }
    let mut others: Vec<u64> = groups
        .into_values()
        .filter(|group| !is_majority(group))
        .flatten()
        .collect();
    others.sort_unstable();
    Verdict::Differ(others)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_majority_of_all_members_decides() {
        assert_eq!(compare_hashes(3, [(1, 7), (2, 7), (3, 7)]), Verdict::Same);
        assert_eq!(compare_hashes(3, [(1, 7)]), Verdict::Same, "nothing to compare with");
        assert_eq!(compare_hashes(3, [(1, 7), (2, 8), (3, 7)]), Verdict::Differ(vec![2]));
        assert_eq!(
            compare_hashes(3, [(1, 6), (2, 7), (3, 7)]),
            Verdict::Differ(vec![1]),
            "the leader may be the one"
        );
        assert_eq!(
            compare_hashes(5, [(5, 1), (1, 2), (2, 2), (3, 2), (4, 9)]),
            Verdict::Differ(vec![4, 5])
        );
        assert_eq!(compare_hashes(2, [(1, 7), (2, 8)]), Verdict::Unclear);
        assert_eq!(compare_hashes(3, [(1, 7), (2, 8), (3, 9)]), Verdict::Unclear);
        assert_eq!(
            compare_hashes(4, [(1, 7), (2, 7), (3, 8)]),
            Verdict::Unclear,
            "one has not responded"
        );
    }
}
