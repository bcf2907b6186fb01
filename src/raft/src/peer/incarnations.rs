//! The data directories of members that have not published theirs yet. The first one that a process sees of a member
//! counts, until the members table names one.
//!
//! Suppose that a new member loses its disk before it has published itself, and comes back. A leader that has sent it
//! entries counts on them, so it must not take the new directory for the old one.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Cheap to clone; clones are the same list.
#[derive(Clone, Debug, Default)]
pub struct SeenIncarnations(Arc<Mutex<BTreeMap<u64, u64>>>);

impl SeenIncarnations {
    pub fn get(&self, member: u64) -> Option<u64> {
        self.0.lock().get(&member).copied()
    }

    /// Records a member's data directory, unless another one was noted earlier. Returns the one that counts.
    pub fn note(&self, member: u64, incarnation: u64) -> u64 {
        *self.0.lock().entry(member).or_insert(incarnation)
    }

    /// Whether a member may speak with this data directory. `published`: the one in the members table.
    pub fn accepts(&self, published: Option<u64>, member: u64, incarnation: u64) -> bool {
        published.unwrap_or_else(|| self.note(member, incarnation)) == incarnation
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_directory_counts_until_one_is_published() {
        let seen = SeenIncarnations::default();
        assert!(seen.accepts(None, 1, 10));
        assert!(!seen.accepts(None, 1, 11), "the member lost its disk");
        assert!(seen.accepts(None, 1, 10) && seen.accepts(None, 2, 11));
        assert!(seen.accepts(Some(11), 1, 11) && !seen.accepts(Some(11), 1, 10));
        assert_eq!(seen.get(1), Some(10));
    }
}
