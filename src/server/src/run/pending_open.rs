//! The member while its files are being opened. That happens on a blocking thread, and the node may be stopped
//! meanwhile.

use super::shutdown::CLOSE_TIMEOUT;
use crate::member::Member;
use parking_lot::Mutex;
use quorate_datadir::DataDir;
use std::sync::Arc;

/// Keeps the data directory locked until the process has exited. A next process opens the files as soon as it gets the
/// locks, and threads of this one may still have them open until the very end.
#[derive(Default)]
pub(super) struct Opening(Mutex<Opened>);

#[derive(Default)]
struct Opened {
    member: Option<Arc<Member>>,
    _locked: Option<DataDir>,
    /// The node is stopping and no longer waits for the member.
    ended: bool,
}

impl Opening {
    /// Takes the opened member. If the node is already stopping, this stops the member gracefully, because dropping it
    /// would log misleading errors. Blocks.
    pub fn done(&self, member: &Arc<Member>, data_dir: DataDir) {
        let mut opened = self.0.lock();
        opened._locked = Some(data_dir);
        if opened.ended {
            drop(opened);
            member.node.stop(CLOSE_TIMEOUT);
        } else {
            opened.member = Some(member.clone());
        }
    }

    /// Returns the member if it is open, for the caller to stop. A member that is opened later is stopped by
    /// [`Self::done`].
    pub fn end(&self) -> Option<Arc<Member>> {
        let mut opened = self.0.lock();
        opened.ended = true;
        opened.member.take()
    }
}
