//! The term of this member's last vote, which ReadIndex relies on.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The newest term in which this member has voted, or is about to.
#[derive(Clone, Debug, Default)]
pub struct VotedTerm(Arc<AtomicU64>);

impl VotedTerm {
    /// Call this *before* another member can learn of the vote.
    pub fn record(&self, term: u64) {
        self.0.fetch_max(term, Ordering::SeqCst);
    }

    pub fn term(&self) -> u64 {
        self.0.load(Ordering::SeqCst)
    }
}
