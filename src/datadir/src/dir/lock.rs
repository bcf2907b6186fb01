//! File locks. The kernel releases them when the process exits, even after a crash.

use super::{Error, permissions};
use rustix::fs::{FlockOperation, Mode, OFlags, flock};
use std::fs::File;
use std::path::Path;
use std::time::Duration;
use tracing::{info, warn};

/// How often a process that waits for a lock logs that.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Takes a lock. Waits without limit, as etcd does, because the other process is usually the one that this one
/// replaces.
pub(super) fn take(path: &Path, what: &'static str) -> Result<File, Error> {
    let flags = OFlags::CREATE | OFlags::RDWR | OFlags::CLOEXEC | OFlags::NOFOLLOW;
    let file = rustix::fs::open(path, flags, Mode::RUSR | Mode::WUSR);
    let file = File::from(file.map_err(|error| Error::io("open lock file", path)(error.into()))?);
    permissions::restrict_file(path)?;
    let mut waited = Duration::ZERO;
    loop {
        match flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => break,
            Err(rustix::io::Errno::WOULDBLOCK) => {}
            Err(error) => return Err(Error::io("lock", path)(error.into())),
        }
        if waited.as_millis().is_multiple_of(LOG_INTERVAL.as_millis()) {
            warn!(path = %path.display(), "{what} is locked by another process; waiting for it to end");
        }
        std::thread::sleep(POLL_INTERVAL);
        waited += POLL_INTERVAL;
    }
    if !waited.is_zero() {
        info!(path = %path.display(), waited = ?waited, "{what} is no longer locked by another process");
    }
    Ok(file)
}

/// Whether another process holds the lock. Changes nothing.
pub(super) fn is_held(path: &Path) -> bool {
    let Ok(file) = File::open(path) else { return false };
    flock(&file, FlockOperation::NonBlockingLockShared) == Err(rustix::io::Errno::WOULDBLOCK)
}
