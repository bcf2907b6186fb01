//! Records the deletions whose keys no request names: those of leases and of v2 TTLs.
//!
//! Every member records them when it applies them. If only the leader did, its death after the commit would leave no
//! line. The copies have one revision, by which readers recognise them. The applying thread encodes nothing.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_runtime::logging::audit::Series;
use quorate_store::event::{EventBatch, LeaseEnd};
use quorate_store::tables::v2::event::{Action, Change};

use super::unanswered::Applied;
use super::{Audit, Entry, Line, SCRATCH};
use crate::activity::scope::without_token;

/// Estimated memory of a series, and of each of its keys beside the key's bytes.
pub(super) const OVERHEAD_BYTES: usize = 128;

impl Audit {
    /// `batches` are sorted by revision.
    pub fn leases_ended(&self, leases: &[LeaseEnd], batches: &[Arc<EventBatch>]) {
        for &LeaseEnd {
            id,
            is_expiry,
            revision,
        } in leases
        {
            let found = batches.binary_search_by_key(&revision, |batch| Some(batch.revision));
            let batch = found.ok().map(|at| batches[at].clone());
            if !is_expiry {
                // The line of the request says all about a lease without keys.
                let Some(batch) = &batch else { continue };
                self.revocations.applied(id, batch);
            }
            let events = batch.as_ref().map_or(&[][..], |batch| &batch.events);
            let lines = events.len().max(1);
            let key_bytes = events.iter().map(|event| event.key.len()).sum();
            let operation = ["Lease", if is_expiry { "Expired" } else { "Revoked" }];
            let revision = revision.map(|revision| revision.0);
            self.write_series(operation, revision, lines, key_bytes, move |line, nth| {
                if let Some(batch) = &batch {
                    line.text("key", &batch.events[nth].key);
                }
                line.id("lease", id as u64);
            });
        }
    }

    pub fn v2_changed(&self, changes: &[Change]) {
        self.recent_v2
            .lock()
            .add(self, changes.iter().cloned().map(Applied::V2));
        for change in changes.iter().filter(|change| change.event.action == Action::Expire) {
            let paths = change.removed.clone();
            let key_bytes = paths.iter().map(|path| path.len()).sum();
            let index = Some(change.event.index as i64);
            self.write_series(["v2", "Expired"], index, paths.len(), key_bytes, move |line, nth| {
                line.text("key", without_token(&paths[nth]));
            });
        }
    }

    pub(super) fn write_series(
        &self,
        operation: [&'static str; 2],
        revision: Option<i64>,
        lines: usize,
        key_bytes: usize,
        details: impl Fn(&mut Line<'_>, usize) + Send + 'static,
    ) {
        let time = jiff::Timestamp::now();
        let identity = self.identity.load_full();
        let encode = move |nth| {
            let entry = Entry::internal(revision);
            let details = |line: &mut Line<'_>| details(line, nth);
            SCRATCH.with_borrow_mut(|scratch| scratch.encode(time, &identity, &entry, operation, details).to_vec())
        };
        self.log.push_series(Series {
            lines: Box::new((0..lines).map(encode)),
            held_bytes: key_bytes + (lines + 1) * OVERHEAD_BYTES,
        });
    }
}

/// Passes the keys of a revoked lease to the request that has revoked it, so that one line has them and the user.
#[derive(Default)]
pub struct Revocations(Mutex<HashMap<i64, Revocation>>);

#[derive(Default)]
struct Revocation {
    requests: usize,
    deleted: Option<Arc<EventBatch>>,
}

impl Revocations {
    /// Each call needs one of [`Self::end`].
    pub fn begin(&self, lease: i64) {
        self.0.lock().entry(lease).or_default().requests += 1;
    }

    fn applied(&self, lease: i64, deleted: &Arc<EventBatch>) {
        if let Some(revocation) = self.0.lock().get_mut(&lease) {
            revocation.deleted = Some(deleted.clone());
        }
    }

    pub fn end(&self, lease: i64) -> Option<Arc<EventBatch>> {
        let mut all = self.0.lock();
        let revocation = all.get_mut(&lease)?;
        revocation.requests -= 1;
        match revocation.requests {
            0 => all.remove(&lease)?.deleted,
            _ => revocation.deleted.clone(),
        }
    }
}
