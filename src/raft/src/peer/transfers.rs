//! The snapshot transfers that this leader has begun.
//!
//! openraft drops its call whenever the leader's lease lapses. It then asks for the current snapshot, and repeats the
//! call. A long transfer over a lossy link would never end if it began again each time, and the quorum may depend on it.
//! So the transfer outlives the call, and its image stays the current snapshot until the next call resumes it.

use super::PeerError;
use crate::types::Vote;
use parking_lot::Mutex;
use quorate_store::Image;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use tokio::task::JoinHandle;

#[derive(Clone, Default)]
pub struct Transfers(Arc<Mutex<Vec<Weak<State>>>>);

struct State {
    target: u64,
    image: Image,
    /// openraft has dropped its call, and has not repeated it yet.
    is_interrupted: AtomicBool,
}

/// Ends when it is dropped.
pub(super) struct Transfer {
    state: Arc<State>,
    task: JoinHandle<Result<Vote, PeerError>>,
}

/// Marks a transfer as interrupted when the call that waits for it is dropped.
struct Call<'a>(&'a State);

impl Transfers {
    pub(super) fn begin(&self, target: u64, image: Image, task: JoinHandle<Result<Vote, PeerError>>) -> Transfer {
        let state = Arc::new(State {
            target,
            image,
            is_interrupted: AtomicBool::new(false),
        });
        let mut transfers = self.0.lock();
        transfers.retain(|state| state.strong_count() > 0);
        transfers.push(Arc::downgrade(&state));
        Transfer { state, task }
    }

    /// Other transfers don't share their image, because two that keep failing could then pin it for good.
    pub(crate) fn interrupted_image(&self) -> Option<Image> {
        let interrupted = self.find(|state| state.is_interrupted.load(Ordering::Relaxed))?;
        Some(interrupted.image.clone())
    }

    fn find(&self, matches: impl FnMut(&Arc<State>) -> bool) -> Option<Arc<State>> {
        self.0.lock().iter().filter_map(Weak::upgrade).find(matches)
    }
}

impl Transfer {
    pub fn sends(&self, image: &Image) -> bool {
        self.state.image.applied() == image.applied()
    }

    /// Waits for the target's response. Once this has returned, the caller must drop the transfer.
    pub async fn response(&mut self) -> Result<Vote, PeerError> {
        self.state.is_interrupted.store(false, Ordering::Relaxed);
        let _call = Call(&self.state);
        let lost = PeerError::Lost { to: self.state.target };
        (&mut self.task).await.unwrap_or(Err(lost))
    }
}

impl Drop for Transfer {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Drop for Call<'_> {
    fn drop(&mut self) {
        self.0.is_interrupted.store(true, Ordering::Relaxed);
    }
}
