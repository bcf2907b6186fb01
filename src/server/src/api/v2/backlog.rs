//! Events on the way to the clients that wait for them, and the limit on their memory.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_room::Ceiling;
use quorate_store::tables::v2::event::Event;
use quorate_store::tables::v2::json;

/// An event that is encoded once, for all of its waiters.
#[derive(Debug)]
pub struct SharedEvent {
    pub index: u64,
    /// `None` after the backlog has dropped it.
    content: Mutex<Option<Content>>,
    bytes: usize,
    backlog_bytes: Arc<AtomicUsize>,
}

#[derive(Debug)]
enum Content {
    Event(Arc<Event>),
    Text(Bytes),
}

impl SharedEvent {
    /// The event as a line of JSON. `None`: the client was too slow. Its response must end, so that it retries.
    pub fn text(&self, time: json::TimeOfDay<'_>) -> Option<Bytes> {
        let mut content = self.content.lock();
        let event = match content.as_ref()? {
            Content::Text(text) => return Some(text.clone()),
            Content::Event(event) => event,
        };
        let mut text = String::with_capacity(self.bytes);
        json::event(&mut text, event, time);
        text.push('\n');
        let text = Bytes::from(text);
        *content = Some(Content::Text(text.clone()));
        Some(text)
    }

    fn clear(&self) {
        if self.content.lock().take().is_some() {
            self.backlog_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
        }
    }
}

impl Drop for SharedEvent {
    fn drop(&mut self) {
        self.clear();
    }
}

/// All events that a client has yet to read. The oldest ones are dropped when they take too much memory.
#[derive(Debug)]
pub struct Backlog {
    /// By ascending index.
    notices: Mutex<VecDeque<(u64, Weak<SharedEvent>)>>,
    bytes: Arc<AtomicUsize>,
    pub(super) bytes_max: Ceiling,
}

impl Backlog {
    pub fn new(bytes_max: usize) -> Self {
        Self {
            notices: Mutex::default(),
            bytes: Arc::default(),
            bytes_max: Ceiling::new(bytes_max),
        }
    }

    /// The shared form of an event. Clients that read the same event from the history share it.
    pub fn notice(&self, event: &Arc<Event>) -> Arc<SharedEvent> {
        let mut notices = self.notices.lock();
        while self.bytes.load(Ordering::Relaxed) > self.bytes_max.get()
            && notices.front().is_some_and(|(index, _)| *index < event.index)
        {
            if let Some(oldest) = notices.pop_front().and_then(|(_, notice)| notice.upgrade()) {
                oldest.clear();
            }
        }
        if notices.len() == notices.capacity() {
            notices.retain(|(_, notice)| notice.strong_count() > 0);
            let live = notices.len();
            notices.reserve(live);
        }
        let at = notices.partition_point(|(index, _)| *index < event.index);
        let same = notices.get(at).filter(|(index, _)| *index == event.index);
        if let Some(notice) = same.and_then(|(_, notice)| notice.upgrade()) {
            return notice;
        }
        let notice = Arc::new(SharedEvent {
            index: event.index,
            content: Mutex::new(Some(Content::Event(event.clone()))),
            bytes: event.bytes(),
            backlog_bytes: self.bytes.clone(),
        });
        self.bytes.fetch_add(notice.bytes, Ordering::Relaxed);
        notices.insert(at, (event.index, Arc::downgrade(&notice)));
        notice
    }
}
