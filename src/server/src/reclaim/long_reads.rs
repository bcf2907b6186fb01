//! The responses that hold old revisions, pages of the file or much memory while their clients read them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use parking_lot::Mutex;
use quorate_edge::rpc::Revocation;
use quorate_room::ledger::Read;
use quorate_types::Status;
use tokio_util::sync::CancellationToken;

const LONG_MESSAGE_BYTES: usize = 128 << 10;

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
    revocation: Revocation,
    /// The number of steps at the last look, and since when it has been that.
    progress: (u64, Instant),
}

/// The read is listed until this is dropped.
pub struct LongRead {
    reads: LongReads,
    id: u64,
    revocation: Revocation,
}

impl LongReads {
    /// [`Read`] explains the arguments.
    pub fn begin(&self, revision: Option<i64>, file_bytes: Option<u64>) -> LongRead {
        let revocation = Revocation {
            token: CancellationToken::new(),
            is_read: true,
            steps: Arc::new(AtomicU64::new(0)),
        };
        let begun = Instant::now();
        let entry = Entry {
            begun,
            revision,
            file_bytes,
            revocation: revocation.clone(),
            progress: (0, begun),
        };
        let mut registry = self.0.lock();
        registry.last_id += 1;
        let id = registry.last_id;
        registry.open.insert(id, entry);
        let reads = self.clone();
        LongRead { reads, id, revocation }
    }

    /// Lists a message of a stream if it is long. Near its memory limit the member may then end the stream, whose client
    /// resumes it.
    pub fn hold(&self, message_bytes: usize) -> Option<LongRead> {
        (message_bytes > LONG_MESSAGE_BYTES).then(|| self.begin(None, None))
    }

    /// The oldest comes first.
    pub(super) fn list(&self) -> Vec<Read> {
        let read = |(id, entry): (&u64, &mut Entry)| {
            let steps = entry.revocation.steps.load(Ordering::Relaxed);
            // Before the first step, it is the member that takes its time, as when it measures a snapshot.
            if steps == 0 || steps != entry.progress.0 {
                entry.progress = (steps, Instant::now());
            }
            Read {
                id: *id,
                age: entry.begun.elapsed(),
                stalled_for: entry.progress.1.elapsed(),
                revision: entry.revision,
                file_bytes: entry.file_bytes,
            }
        };
        self.0.lock().open.iter_mut().map(read).collect()
    }

    pub(super) fn revoke(&self, id: u64) {
        if let Some(entry) = self.0.lock().open.remove(&id) {
            entry.revocation.token.cancel();
        }
    }
}

impl LongRead {
    /// For a call that has changed nothing.
    pub fn revocation(&self) -> Option<Revocation> {
        Some(self.revocation.clone())
    }
}

/// Runs a step that waits for the client, and for nothing else.
pub async fn unless_revoked<T>(read: Option<&LongRead>, step: impl Future<Output = T>) -> Result<T, Status> {
    match read {
        // Boxed, because each idle stream would keep this memory.
        Some(read) => Box::pin(read.revocation.step(step)).await,
        None => Ok(step.await),
    }
}

impl Drop for LongRead {
    fn drop(&mut self) {
        self.reads.0.lock().open.remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn a_read_stalls_only_after_its_first_step_has_begun() {
        const WAIT: Duration = Duration::from_millis(200);
        let reads = LongReads::default();
        let read = reads.begin(None, None);
        tokio::time::sleep(WAIT).await;
        let listed = reads.list()[0];
        assert!(listed.stalled_for + WAIT / 2 < listed.age);
        let stall = async {
            reads.list();
            tokio::time::sleep(WAIT).await;
            reads.list()[0].stalled_for
        };
        assert!(unless_revoked(Some(&read), stall).await.unwrap() >= WAIT);
    }
}
