//! The async runtime: tokio.
//!
//! In simulations (feature `testing`), a task may belong to a [`Process`], and so does every task that it spawns. A
//! [`Process`] stands for a process of the operating system: it can be stopped and continued, it can be ended with all
//! its tasks at once, and its random numbers come from its seed. A task without a process runs as if the feature were
//! off.

mod openraft_runtime;
#[cfg(feature = "testing")]
mod process;
#[cfg(feature = "testing")]
mod simulated;
pub mod watch;

use openraft::async_runtime::AsyncRuntime;
use std::io;
use tokio::runtime::{Handle, RuntimeFlavor};

pub use openraft_runtime::Runtime;

#[cfg(feature = "testing")]
pub use {
    process::Process,
    simulated::{spawn, spawn_blocking},
};

#[cfg(not(feature = "testing"))]
pub use tokio::{spawn, task::spawn_blocking};

/// Runs syncs, reads and long work on another thread than the one that sends heartbeats.
pub(crate) async fn blocking_io<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    match spawn_blocking(work).await {
        Ok(result) => result,
        // The runtime is ending, and will drop this task. openraft would log an error as a failure of the storage.
        Err(error) if error.is_cancelled() => std::future::pending().await,
        Err(error) => Err(io::Error::other(error)),
    }
}

/// Runs `work`, which may wait for the disk or take long. Another thread runs the other tasks meanwhile, so that
/// heartbeats continue.
///
/// This is only for rare work; frequent work awaits `blocking_io`. Each call here asks for a thread and does not wait
/// for it, so a series of calls starts hundreds on a busy machine, and each keeps about 1 MiB in its own heap.
pub fn blocking<T>(work: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(|| {
            quorate_store::allow_file_reads();
            work()
        }),
        // A simulation has one thread, and its time stands still meanwhile.
        _ => work(),
    }
}

/// A random duration from zero to `span`.
pub(crate) fn random_up_to(span: std::time::Duration) -> std::time::Duration {
    use rand_core::TryRng;
    let Ok(drawn) = Runtime::thread_rng().try_next_u32();
    span.mul_f64(f64::from(drawn) / f64::from(u32::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[test]
    fn the_end_of_the_runtime_is_no_io_error() {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let handle = runtime.handle().clone();
        drop(runtime);
        let _entered = handle.enter();
        assert!(blocking_io(|| Ok(())).now_or_never().is_none());
    }
}
