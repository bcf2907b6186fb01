//! The responses that hold old revisions or pages of the file while their clients read them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use quorate_edge::rpc::Revocation;
use quorate_room::ledger::Read;
use tokio_util::sync::CancellationToken;

#[derive(Clone, Default)]
pub struct LongReads(Arc<Mutex<Registry>>);

#[derive(Default)]
struct Registry {
    last_id: u64,
    open: BTreeMap<u64, Entry>,
}

struct Entry {
    begun: Instant,
    revision: Option<i64>,
    file_bytes: Option<u64>,
    revoked: CancellationToken,
}

/// The read is listed until this is dropped.
pub struct LongRead {
    reads: LongReads,
    id: u64,
    revoked: CancellationToken,
}

impl LongReads {
    /// [`Read`] explains the arguments.
    pub fn begin(&self, revision: Option<i64>, file_bytes: Option<u64>) -> LongRead {
        let revoked = CancellationToken::new();
        let entry = Entry {
            begun: Instant::now(),
            revision,
            file_bytes,
            revoked: revoked.clone(),
        };
        let mut registry = self.0.lock();
        registry.last_id += 1;
        let id = registry.last_id;
        registry.open.insert(id, entry);
        let reads = self.clone();
        LongRead { reads, id, revoked }
    }

    /// The oldest comes first.
    pub(super) fn list(&self) -> Vec<Read> {
        let read = |(id, entry): (&u64, &Entry)| Read {
            id: *id,
            age: entry.begun.elapsed(),
            revision: entry.revision,
            file_bytes: entry.file_bytes,
        };
        self.0.lock().open.iter().map(read).collect()
    }

    pub(super) fn revoke(&self, id: u64) {
        if let Some(entry) = self.0.lock().open.remove(&id) {
            entry.revoked.cancel();
        }
    }
}

impl LongRead {
    /// For a call that has changed nothing.
    pub fn revocation(&self) -> Option<Revocation> {
        let token = self.revoked.clone();
        Some(Revocation { token, is_read: true })
    }
}

impl Drop for LongRead {
    fn drop(&mut self) {
        self.reads.0.lock().open.remove(&self.id);
    }
}
