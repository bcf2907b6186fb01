//! The hub's handle and its threads, and a way to run it without threads.

use super::catch_up::Job;
use super::dispatcher::Dispatcher;
use super::inbox::{Inbox, Request, WakeReason};
use super::jobs::Jobs;
use super::outbox::Totals;
use super::prev_reader::PrevJob;
use super::report::ReportRequest;
use super::sizes::Sizes;
use super::{History, Options, WatchStream};
use crate::event::{EventBatch, EventSink};
use crate::simulation_hooks::OnWork;
use bytes::Bytes;
use parking_lot::Mutex;
use quorate_types::proto::inspectpb::Watcher;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// Pause before a failed read of history is retried.
const RETRY_AFTER: Duration = Duration::from_millis(50);

/// Handle of the watch hub. The hub runs until [`stop`](Hub::stop) or until the last handle is dropped.
#[derive(Clone, Debug)]
pub struct Hub {
    shared: Arc<Shared>,
    threads: Arc<Threads>,
}

#[derive(Debug)]
pub(super) struct Shared {
    pub(super) inbox: Inbox,
    pub(super) jobs: Jobs<Job>,
    pub(super) prev_jobs: Jobs<PrevJob>,
    /// As at the start. `sizes` has those that change.
    pub(super) options: Options,
    pub(super) sizes: Sizes,
    pub(super) counters: Counters,
}

#[derive(Debug, Default)]
pub(super) struct Counters {
    pub(super) streams: AtomicU64,
    pub(super) watchers: AtomicU64,
    pub(super) behind: AtomicU64,
    pub(super) totals: Arc<Totals>,
    /// See [`super::large_events`].
    pub(super) large_bytes: AtomicUsize,
}

/// Figures for the metrics page.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// Open streams.
    pub streams: u64,
    /// Watchers that exist.
    pub watchers: u64,
    /// Watchers that are behind, so not served live.
    pub behind: u64,
    /// Events that streams have handed out since the start, counted once for each watcher.
    pub events_total: u64,
    /// Events that are queued for streams, counted once for each watcher.
    pub pending_events: usize,
    /// Bytes in all outboxes. An event that is queued on several streams counts for each.
    pub queued_bytes: usize,
}

impl Hub {
    /// Starts the threads `watch`, `watch-prev` and `watch-history`. Fails only if the system can't start a thread.
    pub fn start(history: Arc<dyn History>, options: Options) -> io::Result<Self> {
        let shared = Arc::new(Shared::new(options, None));
        let threads = Arc::new(Threads::new(&shared));
        let mut dispatcher = Dispatcher::new(Arc::clone(&history), Arc::clone(&shared));
        threads.spawn("watch", move || run(&mut dispatcher))?;
        let reader = Arc::clone(&shared);
        let pairs = Arc::clone(&history);
        threads.spawn("watch-prev", move || {
            while let Some(job) = reader.prev_jobs.pop() {
                job.run(pairs.as_ref(), &reader);
            }
        })?;
        let reader = Arc::clone(&shared);
        threads.spawn("watch-history", move || {
            while let Some(job) = reader.jobs.pop() {
                reader.inbox.reply(job.run(history.as_ref()));
            }
        })?;
        Ok(Self { shared, threads })
    }

    /// A hub without threads. It works only when the stepper is called.
    pub fn manual(history: Arc<dyn History>, options: Options) -> (Self, Stepper) {
        Self::by_hand(history, options, None)
    }

    /// A hub without threads, for simulations. [`Stepper::step`] does all pending work. `on_work` is called when there
    /// is more, on the thread that caused it, so it must only wake the caller of `step`.
    #[cfg(any(test, feature = "testing"))]
    pub fn stepped(
        history: Arc<dyn History>,
        options: Options,
        on_work: impl Fn() + Send + Sync + 'static,
    ) -> (Self, Stepper) {
        Self::by_hand(history, options, Some(OnWork::new(on_work)))
    }

    fn by_hand(history: Arc<dyn History>, options: Options, on_work: Option<OnWork>) -> (Self, Stepper) {
        let shared = Arc::new(Shared::new(options, on_work));
        let dispatcher = Dispatcher::new(history, Arc::clone(&shared));
        let threads = Arc::new(Threads::new(&shared));
        let stepper = Stepper {
            shared: Arc::clone(&shared),
            dispatcher,
        };
        (Self { shared, threads }, stepper)
    }

    /// Queues applied batches, in ascending order of revisions. [`History::revision`] should have reached them before.
    /// Never waits for the dispatcher. A busy dispatcher costs only the memory of the queue.
    pub fn publish(&self, batches: Vec<Arc<EventBatch>>) {
        self.shared.inbox.publish(batches);
    }

    /// Takes the limits on memory from `options`, also for the open streams.
    pub fn resize(&self, options: &Options) {
        self.shared.sizes.set(options);
        self.shared.inbox.request(Request::MemoryFreed);
    }

    /// See [`Options::fragment_bytes`].
    pub fn fragment_bytes(&self) -> usize {
        self.shared.options.fragment_bytes
    }

    pub fn stream(&self) -> WatchStream {
        WatchStream::open(&self.shared)
    }

    /// The owner calls this once per progress interval. Watchers that requested progress notices and had no event since
    /// the last call get one.
    pub fn tick_progress(&self) {
        self.shared.inbox.tick();
    }

    /// The owner calls this at intervals that are long enough for a client to read what it was sent. If all streams
    /// together have too much queued, then each stream that has not read since the last call gives up its queued
    /// events. Its watchers read them from history when the client reads on. This makes room for the other streams.
    pub fn tick_slow(&self) {
        self.shared.inbox.evict_slow();
    }

    /// While this is set, the charges of unread responses do not expire. Large events then wait until the owner has ended the
    /// streams that hold the memory.
    pub fn keep_charges(&self, keeps: bool) {
        let totals = &self.shared.counters.totals;
        totals.keeps_charges.store(keeps, std::sync::atomic::Ordering::Relaxed);
    }

    /// Whether watchers wait for [`Options::large_bytes_max`]. [`Hub::tick_slow`] should then be called more often.
    pub fn is_short_of_memory(&self) -> bool {
        self.shared.is_short_of_memory()
    }

    /// Call this if batches may have been missed or a snapshot has replaced the store, and before anything newer is
    /// published. Batches published before are dropped, and all watchers catch up from history.
    pub fn resync_all(&self) {
        self.shared.inbox.resync();
    }

    /// Call this when users may have lost permissions, before anything newer is published. Watchers whose users may not
    /// read their range any more get none of it, and end.
    pub fn reauthorize_all(&self) {
        self.shared.inbox.reauthorize();
    }

    /// The most lagging watchers, of one user or of all. Blocks until the dispatcher replies, at most for `timeout`.
    pub fn watchers(&self, user: Option<Bytes>, limit: usize, timeout: Duration) -> Vec<Watcher> {
        let (reply, replied) = std::sync::mpsc::sync_channel(1);
        let request = ReportRequest { user, limit, reply };
        self.shared.inbox.request(Request::Report(request.into()));
        replied.recv_timeout(timeout).unwrap_or_default()
    }

    pub fn stats(&self) -> Stats {
        let Counters {
            streams,
            watchers,
            behind,
            totals,
            large_bytes: _,
        } = &self.shared.counters;
        Stats {
            streams: streams.load(Ordering::Relaxed),
            watchers: watchers.load(Ordering::Relaxed),
            behind: behind.load(Ordering::Relaxed),
            events_total: totals.taken.load(Ordering::Relaxed),
            pending_events: totals.waiting.load(Ordering::Relaxed),
            queued_bytes: totals.bytes.load(Ordering::Relaxed),
        }
    }

    /// Stops the threads and waits for them. The streams hand out what is queued and needs no read, then end.
    pub fn stop(&self) {
        self.threads.stop();
    }
}

/// Publishes applied changes directly to the watchers.
impl EventSink for Hub {
    fn publish(&self, batches: Vec<Arc<EventBatch>>) {
        Hub::publish(self, batches);
    }

    fn auth_changed(&self) {
        self.reauthorize_all();
    }

    fn replaced(&self) {
        self.resync_all();
    }
}

fn run(dispatcher: &mut Dispatcher) {
    let mut retry = false;
    loop {
        let busy = dispatcher.turn(retry);
        let at_most = if busy {
            Some(Duration::ZERO)
        } else {
            dispatcher.has_retries().then_some(RETRY_AFTER)
        };
        match dispatcher.wait(at_most) {
            WakeReason::Work => retry = false,
            WakeReason::Timeout => retry = !busy,
            WakeReason::Stop => return dispatcher.end(),
        }
    }
}

impl Shared {
    fn new(options: Options, on_work: Option<OnWork>) -> Self {
        let sizes = Sizes::default();
        sizes.set(&options);
        Self {
            inbox: Inbox::new(sizes.inbox_bytes_max.clone(), on_work),
            sizes,
            jobs: Jobs::new(),
            prev_jobs: Jobs::new(),
            options,
            counters: Counters::default(),
        }
    }
}

/// Owns the threads. Stops and joins them when the last handle is dropped, if not before.
#[derive(Debug)]
struct Threads {
    shared: Arc<Shared>,
    running: Mutex<Vec<JoinHandle<()>>>,
}

impl Threads {
    fn new(shared: &Arc<Shared>) -> Self {
        Self {
            shared: Arc::clone(shared),
            running: Mutex::default(),
        }
    }

    fn spawn(&self, name: &str, body: impl FnOnce() + Send + 'static) -> io::Result<()> {
        let thread = thread::Builder::new().name(name.to_owned()).spawn(body)?;
        self.running.lock().push(thread);
        Ok(())
    }

    fn stop(&self) {
        self.shared.inbox.stop();
        self.shared.jobs.stop();
        self.shared.prev_jobs.stop();
        let running = std::mem::take(&mut *self.running.lock());
        for thread in running {
            // An observer may drop the last handle on one of these threads. That thread can't join itself.
            if thread.thread().id() != thread::current().id() {
                // The panic hook has reported a panic already.
                let _ = thread.join();
            }
        }
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Runs a hub step by step, for tests that choose the order of events themselves.
#[derive(Debug)]
pub struct Stepper {
    shared: Arc<Shared>,
    dispatcher: Dispatcher,
}

impl Stepper {
    /// How many tickets wait for history, including those of watchers that no longer wait.
    #[cfg(test)]
    pub(super) fn waiting(&self) -> usize {
        self.dispatcher.waiting()
    }

    /// One round of the dispatcher.
    pub fn dispatch(&mut self) {
        self.dispatcher.turn(true);
    }

    /// Does one read of previous pairs or of history. False if there is none to do.
    pub fn read_history(&mut self) -> bool {
        if let Some(job) = self.shared.prev_jobs.try_pop() {
            job.run(self.dispatcher.history(), &self.shared);
            return true;
        }
        let Some(job) = self.shared.jobs.try_pop() else {
            return false;
        };
        let reply = job.run(self.dispatcher.history());
        self.shared.inbox.reply(reply);
        true
    }

    /// Does everything that can be done now. After the hub has stopped, this ends the streams.
    ///
    /// True if watchers still wait, because history could not be read or has not reached what was published. The next
    /// call retries. Make it after a pause, because `on_work` is not called for this.
    #[cfg(any(test, feature = "testing"))]
    pub fn step(&mut self) -> bool {
        if self.shared.inbox.is_stopped() {
            self.dispatcher.end();
            return false;
        }
        let mut retry = true;
        while self.dispatcher.turn(retry) | self.read_history() | self.dispatcher.has_work() {
            retry = false;
        }
        self.dispatcher.has_retries()
    }

    /// Runs until nothing is left to do before a stream is read. Gives up after many rounds if history fails or has not
    /// reached what was published.
    pub fn settle(&mut self) {
        const ROUNDS_MAX: usize = 5_000;
        let mut idle = 0;
        for _ in 0..ROUNDS_MAX {
            let busy = self.dispatcher.turn(true) | self.read_history() | self.dispatcher.has_work();
            idle = if busy { 0 } else { idle + 1 };
            if idle == 2 {
                return;
            }
        }
    }
}
