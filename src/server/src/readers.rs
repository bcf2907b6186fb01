//! The threads that read uncached values for request handlers. A handler must not read the file itself, because its
//! thread serves other requests too, and a read takes as long as the disk likes.
//!
//! They take only short reads, so a get never waits for a scan or a hash. Those have [`Member::large_reads`].
//!
//! [`Member::large_reads`]: crate::member::Member::large_reads

use parking_lot::Mutex;
use quorate_room::Account;
use quorate_runtime::memory_plan::Plan;
use quorate_types::{Error, Status};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::JoinHandle;

pub struct Readers {
    /// Only its blocking pool is used. That starts threads on demand, ends idle ones, and queues reads in order.
    runtime: Option<Runtime>,
    pool: Handle,
    /// Memory for reads that no client waits for yet. Never wait for it, because stalled clients may hold all.
    pub read_ahead: Account,
    /// Memory for pieces of responses with large values. Whoever holds some waits for no other memory.
    pub large_pieces: Account,
}

impl Readers {
    pub fn new(plan: &Plan) -> io::Result<Self> {
        let runtime = Builder::new_current_thread()
            .max_blocking_threads(plan.readers)
            .thread_name("read")
            .build()?;
        let readers = Self {
            pool: runtime.handle().clone(),
            runtime: Some(runtime),
            read_ahead: Account::new(0),
            large_pieces: Account::new(0),
        };
        readers.resize(plan);
        Ok(readers)
    }

    pub fn resize(&self, plan: &Plan) {
        self.read_ahead.set_limit(plan.read_ahead);
        self.large_pieces.set_limit(plan.responses / 2);
    }

    /// Queues `read` at once, without waiting for a poll of the result.
    pub fn start<T: Send + 'static>(
        &self,
        read: impl FnOnce() -> Result<T, quorate_store::Error> + Send + 'static,
    ) -> Read<T> {
        let queued = Arc::new(Mutex::new(Some(Box::new(read) as Work<T>)));
        let taken = queued.clone();
        let task = self.pool.spawn_blocking(move || {
            let read = taken.lock().take();
            read.map(|read| read())
        });
        Read { queued, task }
    }
}

impl Drop for Readers {
    /// An ordinary drop would wait for the disk.
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

type Work<T> = Box<dyn FnOnce() -> Result<T, quorate_store::Error> + Send>;

/// A read that is queued or running. Dropping it cancels a queued one, so callers that gave up cost no disk time.
pub struct Read<T> {
    /// Not in the task, which would keep it and its rows in memory until a thread is free.
    queued: Arc<Mutex<Option<Work<T>>>>,
    task: JoinHandle<Option<Result<T, quorate_store::Error>>>,
}

impl<T> Future for Read<T> {
    type Output = Result<T, Status>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        Poll::Ready(match ready!(Pin::new(&mut self.task).poll(context)) {
            Ok(Some(read)) => read.map_err(Status::from),
            Ok(None) | Err(_) => Err(Error::Stopped.into()),
        })
    }
}

impl<T> Drop for Read<T> {
    fn drop(&mut self) {
        self.queued.lock().take();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_runtime::memory_plan::Limit;
    use std::sync::RwLock;
    use std::sync::atomic::{AtomicUsize, Ordering};

    #[tokio::test]
    async fn a_read_whose_caller_gave_up_does_not_run() {
        let plan = Plan::new(Limit::find(Some(64 << 20)));
        let readers = Readers::new(&plan).unwrap();
        let disk = Arc::new(RwLock::new(()));
        let begun = Arc::new(AtomicUsize::new(0));
        let start = || {
            let disk = disk.clone();
            let begun = begun.clone();
            readers.start(move || {
                begun.fetch_add(1, Ordering::Relaxed);
                drop(disk.read());
                Ok(())
            })
        };
        let reads = {
            let _hanging = disk.write();
            let mut reads: Vec<_> = (0..plan.readers).map(|_| start()).collect();
            drop(start());
            assert!(Arc::strong_count(&begun) <= plan.readers + 1, "it holds no memory");
            reads.push(start());
            reads
        };
        for read in reads {
            read.await.unwrap();
        }
        assert_eq!(begun.load(Ordering::Relaxed), plan.readers + 1);
    }
}
