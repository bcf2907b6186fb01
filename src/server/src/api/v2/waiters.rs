//! Clients that wait for a change of a v2 key.
//!
//! ```text
//!   apply ── changes ──► queue ──► one task: waiters by path ──► each waiter's own queue ──► its HTTP response
//! ```
//!
//! A waiter is added while the keys can't change, together with the look into their history. So it gets every change
//! once. An event is encoded once, for all of its waiters.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_runtime::metrics::{Kind, Page, Source};
use quorate_store::tables::v2::event::Change;
use quorate_store::tables::v2::{Tree, path};
use tokio::sync::mpsc;

use super::backlog::{Backlog, SharedEvent};
use super::discovery_limits;

/// Events that wait for a client that reads slowly. With one more, its connection is closed; etcd's value.
const BEHIND_MAX: usize = 100;

/// The events that a client waits for.
#[derive(Clone, Debug)]
pub struct WatchRequest {
    /// Clean.
    pub path: Vec<u8>,
    pub recursive: bool,
    /// Every event, not only the first.
    pub stream: bool,
}

#[derive(Debug)]
struct Waiter {
    number: u64,
    recursive: bool,
    stream: bool,
    /// The first index that it has not seen.
    since: u64,
    to: mpsc::Sender<Arc<SharedEvent>>,
}

impl Waiter {
    /// Returns false if the waiter is to be removed.
    fn notify(&mut self, notice: &Arc<SharedEvent>) -> bool {
        if notice.index < self.since {
            return true;
        }
        self.since = notice.index + 1;
        self.to.try_send(notice.clone()).is_ok() && self.stream
    }
}

#[derive(Debug, Default)]
struct Waiting {
    by_path: HashMap<Vec<u8>, Vec<Waiter>>,
    count: usize,
    numbers: u64,
    closed: bool,
}

/// All waiters of this member.
#[derive(Debug)]
pub struct Waiters {
    pub(super) backlog: Backlog,
    waiting: Mutex<Waiting>,
}

/// A waiter's end. Dropping it removes the waiter.
#[derive(Debug)]
pub struct Ticket {
    waiters: Arc<Waiters>,
    path: Vec<u8>,
    number: u64,
    pub notices: mpsc::Receiver<Arc<SharedEvent>>,
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let mut waiting = self.waiters.waiting.lock();
        waiting.keep(&self.path, |waiter| waiter.number != self.number);
    }
}

impl Waiting {
    /// Removes the waiters at `path` for which `keep` returns false.
    fn keep(&mut self, path: &[u8], keep: impl FnMut(&mut Waiter) -> bool) {
        let Some(waiters) = self.by_path.get_mut(path) else {
            return;
        };
        let before = waiters.len();
        waiters.retain_mut(keep);
        self.count -= before - waiters.len();
        if waiters.is_empty() {
            self.by_path.remove(path);
        }
    }

    fn notify(&mut self, change: &Change, backlog: &Backlog) {
        let notice = backlog.notice(&change.event);
        let changed = &change.event.node.path;
        for above in path::above(changed) {
            let hides = path::hides(above, changed);
            self.keep(above, |waiter| !waiter.recursive || hides || waiter.notify(&notice));
        }
        self.keep(changed, |waiter| waiter.notify(&notice));
        // The removal of a directory also concerns those that wait for something in it.
        for removed in change.removed.iter().filter(|removed| *removed != changed) {
            self.keep(removed, |waiter| waiter.notify(&notice));
        }
    }

    /// Catches up with what a snapshot has replaced. A waiter that the history can't tell what it missed is removed:
    /// its client retries, and learns that from the response.
    fn resume(&mut self, keys: &Tree, backlog: &Backlog) {
        let paths: Vec<_> = self.by_path.keys().cloned().collect();
        for path in paths {
            self.keep(&path, |waiter| {
                loop {
                    match keys.history().first_since(&path, waiter.recursive, waiter.since) {
                        Ok(None) => return true,
                        Ok(Some(event)) if discovery_limits::hides(&path, event) => waiter.since = event.index + 1,
                        Ok(Some(event)) if waiter.notify(&backlog.notice(event)) => {}
                        Ok(Some(_)) | Err(_) => return false,
                    }
                }
            });
        }
    }
}

impl Waiters {
    /// Changes the memory for events that clients have yet to read.
    pub fn limit_backlog(&self, bytes: usize) {
        self.backlog.bytes_max.set(bytes);
    }

    /// `bytes_max` limits the events that clients have yet to read.
    pub fn new(bytes_max: usize) -> Self {
        Self {
            backlog: Backlog::new(bytes_max),
            waiting: Mutex::default(),
        }
    }

    /// Adds a waiter for events from index `since` on. Call this while the keys can't change. `None`: this member is
    /// stopping.
    pub fn add(self: &Arc<Self>, watch: &WatchRequest, since: u64) -> Option<Ticket> {
        let (to, notices) = mpsc::channel(if watch.stream { BEHIND_MAX } else { 1 });
        let mut waiting = self.waiting.lock();
        if waiting.closed {
            return None;
        }
        waiting.numbers += 1;
        waiting.count += 1;
        let number = waiting.numbers;
        let waiter = Waiter {
            number,
            recursive: watch.recursive,
            stream: watch.stream,
            since,
            to,
        };
        waiting.by_path.entry(watch.path.clone()).or_default().push(waiter);
        Some(Ticket {
            waiters: self.clone(),
            path: watch.path.clone(),
            number,
            notices,
        })
    }

    pub fn count(&self) -> usize {
        self.waiting.lock().count
    }

    pub fn notify(&self, changes: &[Change]) {
        let mut waiting = self.waiting.lock();
        if waiting.count > 0 {
            let seen = changes.iter().filter(|change| !change.event.is_refresh);
            seen.for_each(|change| waiting.notify(change, &self.backlog));
        }
    }

    pub fn resume(&self, keys: &Tree) {
        self.waiting.lock().resume(keys, &self.backlog);
    }

    /// Ends all responses, because their clients may have lost their permissions. Clients retry after an empty
    /// response.
    pub fn disconnect_all(&self) {
        let mut waiting = self.waiting.lock();
        waiting.by_path.clear();
        waiting.count = 0;
    }

    /// Ends all responses, so that their clients switch to another member.
    pub fn close(&self) {
        let mut waiting = self.waiting.lock();
        *waiting = Waiting {
            closed: true,
            ..Waiting::default()
        };
    }
}

impl Source for Waiters {
    fn write(&self, page: &mut Page) {
        let waiting = self.count() as f64;
        page.single("etcd_debugging_store_watchers", "v2 watchers.", Kind::Gauge, waiting);
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use quorate_store::tables::v2::Write;

    pub fn write() -> Write {
        Write {
            value: Some(b"1"[..].into()),
            ttl: None,
            refresh: false,
        }
    }

    fn watch(path: &str, recursive: bool, stream: bool) -> WatchRequest {
        WatchRequest {
            path: path.into(),
            recursive,
            stream,
        }
    }

    fn received(ticket: &mut Ticket) -> Vec<u64> {
        std::iter::from_fn(|| ticket.notices.try_recv().ok())
            .map(|notice| notice.index)
            .collect()
    }

    #[test]
    fn each_waiter_receives_its_own_events() {
        let waiters = Arc::new(Waiters::new(usize::MAX));
        let mut keys = Tree::new(0);
        let add = |path, recursive, stream| waiters.add(&watch(path, recursive, stream), 2).unwrap();
        let mut all = add("/", true, true);
        let mut once = add("/a", true, false);
        let mut node = add("/a", false, true);
        let mut deep = add("/a/b/c", false, true);
        let mut missing = add("/a/x", false, true);
        let mut hidden = add("/a/_h", true, true);
        for path in ["/a/y", "/a/b/c", "/a/_h/z", "/ab"] {
            keys.set(path.as_bytes(), write()).unwrap();
        }
        keys.delete(b"/a", true, true).unwrap();
        waiters.notify(&keys.take_changes());
        assert_eq!(received(&mut all), [2, 4, 5], "1 was before its time, 3 is hidden");
        assert_eq!(received(&mut once), [2]);
        assert_eq!(received(&mut node), [5]);
        assert_eq!(received(&mut deep), [2, 5]);
        assert!(received(&mut missing).is_empty(), "it was not removed");
        assert_eq!(received(&mut hidden), [3, 5]);
        assert_eq!(waiters.count(), 5, "one has got its event");
        drop((all, once, node, deep, missing, hidden));
        assert_eq!((waiters.count(), waiters.waiting.lock().by_path.len()), (0, 0));
    }

    #[test]
    fn a_client_that_does_not_read_is_dropped_alone() {
        let waiters = Arc::new(Waiters::new(usize::MAX));
        let mut keys = Tree::new(0);
        let mut slow = waiters.add(&watch("/", true, true), 1).unwrap();
        let mut quick = waiters.add(&watch("/", true, true), 1).unwrap();
        for index in 1..=BEHIND_MAX as u64 + 1 {
            keys.set(b"/a", write()).unwrap();
            waiters.notify(&keys.take_changes());
            assert_eq!(received(&mut quick), [index]);
        }
        assert_eq!(waiters.count(), 1);
        assert_eq!(received(&mut slow).len(), BEHIND_MAX);
        assert!(matches!(
            slow.notices.try_recv(),
            Err(mpsc::error::TryRecvError::Disconnected)
        ));
    }

    #[test]
    fn a_snapshot_hides_nothing_from_a_waiter() {
        let waiters = Arc::new(Waiters::new(usize::MAX));
        let mut keys = Tree::new(0);
        let mut stream = waiters.add(&watch("/a", false, true), 1).unwrap();
        let mut once = waiters.add(&watch("/b", false, false), 1).unwrap();
        for path in ["/a", "/b", "/a", "/b"] {
            keys.set(path.as_bytes(), write()).unwrap();
        }
        waiters.resume(&keys);
        waiters.notify(&keys.take_changes());
        assert_eq!((received(&mut stream), received(&mut once)), (vec![1, 3], vec![2]));
        for _ in 0..2000 {
            keys.set(b"/c", write()).unwrap();
        }
        waiters.resume(&keys);
        assert_eq!(waiters.count(), 0, "what it may have missed is not known any more");
        waiters.close();
        assert!(waiters.add(&watch("/", true, true), 1).is_none());
    }
}
