//! A set of revisions. It is a bitmap, because one member's log has millions of them, scattered among the others'.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;

const WORD_BITS: u64 = u64::BITS as u64;

#[derive(Clone, Default)]
pub struct Revisions(BTreeMap<u64, u64>);

impl Revisions {
    pub fn insert(&mut self, revision: u64) {
        *self.0.entry(revision / WORD_BITS).or_default() |= 1 << (revision % WORD_BITS);
    }

    pub fn remove(&mut self, revision: u64) {
        *self.0.entry(revision / WORD_BITS).or_default() &= !(1 << (revision % WORD_BITS));
    }

    pub fn merge(&mut self, other: &Self) {
        for (word, bits) in &other.0 {
            *self.0.entry(*word).or_default() |= bits;
        }
    }

    /// Like [`Self::missing`], without the `skipped` ranges, which have the same form.
    pub fn missing_outside(&self, skipped: &BTreeSet<(u64, u64)>, mut after: u64, last: u64) -> u64 {
        let mut missing = 0;
        for &(start, end) in skipped {
            missing += self.missing(after, start.min(last));
            after = after.max(end);
        }
        missing + self.missing(after, last)
    }

    /// How many revisions above `after`, up to and including `last`, are not in the set.
    fn missing(&self, after: u64, last: u64) -> u64 {
        if last <= after {
            return 0;
        }
        let first = after + 1;
        let present = self.0.range(first / WORD_BITS..=last / WORD_BITS).map(|(word, bits)| {
            let start = word * WORD_BITS;
            let from_first = u64::MAX << first.saturating_sub(start);
            let to_last = u64::MAX >> (WORD_BITS - 1).saturating_sub(last - start);
            u64::from((bits & from_first & to_last).count_ones())
        });
        last - after - present.sum::<u64>()
    }
}

/// A hash of what has caused each revision.
#[derive(Clone, Default)]
pub struct Causes(BTreeMap<u64, [Option<NonZeroU32>; WORD_BITS as usize]>);

impl Causes {
    /// Returns false if the revision has another cause already.
    pub fn insert(&mut self, revision: u64, cause: NonZeroU32) -> bool {
        let causes = self.0.entry(revision / WORD_BITS).or_insert([None; WORD_BITS as usize]);
        *causes[(revision % WORD_BITS) as usize].get_or_insert(cause) == cause
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_agrees_with_a_scan() {
        let is_present = |revision: &u64| revision % 5 != 1 && !(120..200).contains(revision);
        let mut set = Revisions::default();
        (0..260).filter(is_present).for_each(|revision| set.insert(revision));
        for after in 0..260 {
            for last in 0..260 {
                let scanned = (after + 1..=last).filter(|revision| !is_present(revision)).count();
                assert_eq!(set.missing(after, last), scanned as u64, "{after} {last}");
            }
        }
    }
}
