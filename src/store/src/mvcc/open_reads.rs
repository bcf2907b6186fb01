//! The revisions of open reads. Compaction keeps every version that is visible at the oldest of them.
//!
//! A reader registers its revision while it holds the index lock under which it has checked that the revision is not
//! compacted. Compaction reads this list under the same lock. So compaction can't miss a read that has passed the
//! check.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

#[derive(Debug, Default)]
pub struct OpenReads {
    by_revision: Mutex<BTreeMap<i64, usize>>,
}

/// One open read; it ends when this is dropped.
#[derive(Debug)]
pub struct Pin {
    reads: Arc<OpenReads>,
    revision: i64,
}

impl OpenReads {
    pub fn pin(self: &Arc<Self>, revision: i64) -> Pin {
        *self.by_revision.lock().entry(revision).or_default() += 1;
        Pin {
            reads: self.clone(),
            revision,
        }
    }

    pub fn count(&self) -> usize {
        self.by_revision.lock().values().sum()
    }

    pub fn oldest(&self) -> Option<i64> {
        self.by_revision.lock().keys().next().copied()
    }
}

impl Pin {
    pub fn revision(&self) -> i64 {
        self.revision
    }
}

/// Needs no index lock, because the original keeps the revision readable.
impl Clone for Pin {
    fn clone(&self) -> Self {
        self.reads.pin(self.revision)
    }
}

impl Drop for Pin {
    fn drop(&mut self) {
        let mut reads = self.reads.by_revision.lock();
        if let Some(count) = reads.get_mut(&self.revision) {
            *count -= 1;
            if *count == 0 {
                reads.remove(&self.revision);
            }
        }
    }
}
