//! Whether this member leads as the only voter, so that it may serve linearizable reads without asking another member.
//!
//! `found_alone` is called with what openraft's metrics report, and these may lag behind the log. So the caller names
//! the membership that it has looked at, and the call has no effect if the log has a newer one.

use std::sync::atomic::{AtomicU64, Ordering};

/// The position of the newest membership in the log, and whether it makes this member the only voter.
#[derive(Default)]
pub struct SoleVoter(AtomicU64);

/// Not a position: this process has appended no membership yet.
const FOUND: u64 = 0;
/// Not a position: the newest membership is unknown until another one is appended.
const DOUBTED: u64 = u64::MAX - 1;
/// Not a position: the node is stopping, and later calls change nothing.
const ENDED: u64 = u64::MAX - 3;

const IS_ALONE: u64 = 1;

impl SoleVoter {
    pub fn is_alone(&self) -> bool {
        self.0.load(Ordering::Acquire) & IS_ALONE != 0
    }

    /// A membership is appended at `position`. Call this *before* another member can receive the entry.
    pub(crate) fn membership_appended(&self, position: u64) {
        self.change(position << 1);
    }

    /// A snapshot is about to be installed, so the local state may be behind what other members have acknowledged.
    pub(crate) fn invalidate(&self) {
        self.change(DOUBTED);
    }

    pub(crate) fn end(&self) {
        self.0.store(ENDED, Ordering::Release);
    }

    fn change(&self, new: u64) {
        let unless_ended = |before| (before != ENDED).then_some(new);
        let _ = self.0.fetch_update(Ordering::AcqRel, Ordering::Acquire, unless_ended);
    }

    /// The membership at `position` is committed and has this member as its only voter. The member has won its election
    /// and has applied the entries that were in its log.
    pub(crate) fn found_alone(&self, position: u64) {
        let now = position << 1;
        let unless_newer = |before| (before == now || before == FOUND).then_some(now | IS_ALONE);
        let _ = self.0.fetch_update(Ordering::AcqRel, Ordering::Acquire, unless_newer);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_newest_membership_tells() {
        let alone = SoleVoter::default();
        alone.found_alone(7);
        assert!(alone.is_alone(), "found at the start");
        alone.membership_appended(9);
        assert!(!alone.is_alone());
        alone.found_alone(7);
        assert!(!alone.is_alone(), "by what was reported before the append");
        alone.found_alone(9);
        assert!(alone.is_alone());
    }

    #[test]
    fn doubt_lasts_until_the_next_membership() {
        let alone = SoleVoter::default();
        alone.found_alone(7);
        alone.invalidate();
        alone.found_alone(7);
        assert!(!alone.is_alone());
        alone.membership_appended(12);
        alone.found_alone(12);
        assert!(alone.is_alone());
    }

    #[test]
    fn the_end_is_the_end() {
        let alone = SoleVoter::default();
        alone.found_alone(7);
        alone.end();
        alone.membership_appended(8);
        alone.found_alone(8);
        assert!(!alone.is_alone());
    }
}
