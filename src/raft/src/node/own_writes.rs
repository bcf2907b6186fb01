//! Keeps a leader's snapshot from deleting writes that only this member has, as after a rollback of all others.
//!
//! | the snapshot | this member |
//! |---|---|
//! | proves that it has them all | installs it |
//! | contradicts them | refuses it, and stops |
//! | does neither | saves its data, and then installs it |
//!
//! The last case must not stop the member. It may have been down during very many restarts. Or it was a leader whose last
//! entries were never committed, which looks the same as having missed their commit.

use super::Shared;
use crate::offline::last_entry;
use crate::runtime::blocking_io;
use quorate_history::Proof;
use quorate_store::{Received, planted};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Returns the snapshot if it may replace this member's data. An error means that they could not be saved.
pub(super) async fn protect(shared: &Arc<Shared>, snapshot: Received) -> io::Result<Result<Received, Proof>> {
    let shared = shared.clone();
    blocking_io(move || {
        // The keys of such a member are known to differ, or it has none.
        if shared.quarantined.load(Ordering::Acquire) || shared.store.is_stand_in() {
            return Ok(Ok(snapshot));
        }
        let log = shared.own_log();
        if let Err(proof) = log.check_keys(&snapshot) {
            return Ok(Err(proof));
        }
        // The leader may give up and send another snapshot while the data are being saved.
        let mut saved = shared.saved_upto.lock();
        let last = Some(last_entry(&shared.wal, &shared.store));
        if *saved != last && !log.is_included_in(&snapshot) && !planted!(UnprovenDropped) {
            let saving = (shared.save_data)(&shared.store, &shared.wal);
            // Otherwise a corrupt value would keep the member from its repair for ever.
            if shared.store.damage().is_none() {
                saving?;
            }
            *saved = last;
        }
        Ok(Ok(snapshot))
    })
    .await
}
