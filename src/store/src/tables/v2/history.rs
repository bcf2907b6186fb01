//! The last events. A client that waits from an index in the past gets the first event after it from here.
//!
//! Every member stores the last [`EVENTS_MAX`] events and knows their checksums. In memory it keeps only the newest
//! ones that fit its own limit. So the limit affects neither the file nor the comparison of members.
//!
//! No client can delete events, so they must not fill a volume. Beyond [`STORED_BYTES_MAX`], the oldest large ones become
//! [unknown](Event::unknown), and keep only their checksums.

use std::collections::VecDeque;
use std::sync::Arc;

use quorate_types::limits::NAME_BYTES_MAX;

use super::event::{Action, Cause, Error, ErrorCode, Event, NodeView};
use super::path;

/// etcd keeps as many.
pub(super) const EVENTS_MAX: usize = 1000;

/// Enough for all events with values of up to 16 KB.
pub(super) const STORED_BYTES_MAX: usize = 32 << 20;

/// The length of the name of an event's record.
pub(super) const SLOT_NAME_BYTES: usize = 3;

/// Smaller events do not count as the history of a prefix. Together they take little, and they push the large ones out.
pub(super) const LARGE_EVENT_BYTES: usize = 4 << 10;

/// The events of successive indexes, without gaps.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct History {
    events: VecDeque<Arc<Event>>,
    bytes: usize,
    stored: VecDeque<StoredEvent>,
    stored_bytes: usize,
    /// The start of the path and the length of each large one in `stored`.
    large: VecDeque<(Box<[u8]>, usize)>,
    /// `None`: no limit. The newest event is kept in any case.
    pub(super) bytes_max: Option<usize>,
}

/// An event in the file.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct StoredEvent {
    /// The checksum of this event and all before it.
    pub sum: u32,
    /// The length of its record.
    pub bytes: usize,
}

impl StoredEvent {
    /// A record of just over 2 KiB takes a page of its own.
    fn file_bytes(self) -> usize {
        crate::backend::record_file_bytes(SLOT_NAME_BYTES, self.bytes)
    }
}

impl Event {
    /// Stands for an event that an import could not copy, because the file needs one for each of the last indexes.
    pub(super) fn unknown(index: u64) -> Self {
        let node = NodeView {
            path: b"/"[..].into(),
            value: None,
            is_dir: true,
            remaining_ttl: None,
            modified: index,
            created: index,
        };
        Self {
            action: Action::Get,
            index,
            node,
            before: None,
            is_refresh: true,
        }
    }

    fn is_unknown(&self) -> bool {
        self.action == Action::Get
    }

    /// Its memory, if it shares no value with the tree or with another event.
    pub fn bytes(&self) -> usize {
        let view = |view: &NodeView| view.path.len() + view.value.as_ref().map_or(0, |value| value.len());
        size_of::<Self>() + view(&self.node) + self.before.as_ref().map_or(0, view)
    }
}

impl History {
    pub(super) fn push(&mut self, event: Arc<Event>, stored: StoredEvent) {
        if self.stored.len() == EVENTS_MAX
            && let Some(oldest) = self.stored.pop_front()
        {
            self.stored_bytes -= oldest.file_bytes();
            if oldest.bytes >= LARGE_EVENT_BYTES {
                self.large.pop_front();
            }
        }
        if stored.bytes >= LARGE_EVENT_BYTES {
            let path = &event.node.path;
            self.large
                .push_back((path[..path.len().min(NAME_BYTES_MAX)].into(), stored.bytes));
        }
        self.stored.push_back(stored);
        self.stored_bytes += stored.file_bytes();
        self.bytes += event.bytes();
        while (self.events.len() == EVENTS_MAX || self.bytes_max.is_some_and(|max| self.bytes > max))
            && let Some(oldest) = self.events.pop_front()
        {
            self.bytes -= oldest.bytes();
        }
        self.events.push_back(event);
    }

    /// If the file has too much, replaces the oldest large event by an unknown one, and returns that. `len_of` gives the length
    /// of an event's record.
    pub(super) fn forget_oldest_large(
        &mut self,
        len_of: impl FnOnce(&Event) -> usize,
    ) -> Option<(Arc<Event>, StoredEvent)> {
        if self.stored_bytes <= STORED_BYTES_MAX {
            return None;
        }
        let at = self
            .stored
            .iter()
            .position(|stored| stored.bytes >= LARGE_EVENT_BYTES)?;
        let newer = self.stored.len() - 1 - at;
        // The newest event is still to be sent to the clients that wait.
        let index = self.events.back().filter(|_| newer > 0)?.index - newer as u64;
        let unknown = Arc::new(Event::unknown(index));
        let stored = &mut self.stored[at];
        self.stored_bytes -= stored.file_bytes();
        stored.bytes = len_of(&unknown);
        self.stored_bytes += stored.file_bytes();
        self.large.pop_front();
        if let Some(kept) = self.events.iter_mut().nth_back(newer) {
            self.bytes = self.bytes - kept.bytes() + unknown.bytes();
            *kept = unknown.clone();
        }
        Some((unknown, *stored))
    }

    /// The memory of the events that are kept.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// What the events add to the bytes in use of the file.
    pub fn stored_bytes(&self) -> usize {
        self.stored_bytes
    }

    /// What the large events below a prefix take in the file.
    pub fn large_event_bytes(&self, prefix: &[u8]) -> u64 {
        let below = self.large.iter().filter(|(path, _)| path.starts_with(prefix));
        below.map(|(_, bytes)| *bytes as u64).sum()
    }

    pub(super) fn into_events(self) -> impl Iterator<Item = Arc<Event>> {
        assert_eq!(
            self.events.len(),
            self.stored.len(),
            "a store that is copied has no memory limit"
        );
        self.events.into_iter()
    }

    pub fn events(&self) -> impl Iterator<Item = &Event> {
        self.events.iter().map(|event| &**event)
    }

    /// The events after the last unknown one.
    pub fn events_without_gap(&self) -> impl Iterator<Item = &Event> {
        let last_unknown = self.events.iter().rposition(|event| event.is_unknown());
        self.events().skip(last_unknown.map_or(0, |at| at + 1))
    }

    /// The checksum over all events up to the last one. Members that have applied the same writes have the same one.
    pub(super) fn last_checksum(&self) -> u32 {
        self.stored.back().map_or(0, |stored| stored.sum)
    }

    /// The checksum over all events up to `index`. `None` if that event is not stored.
    pub fn checksum_at(&self, index: u64) -> Option<u32> {
        let back = self.events.back()?.index.checked_sub(index)?;
        Some(self.stored.iter().nth_back(usize::try_from(back).ok()?)?.sum)
    }

    /// The first event from `index` on that a client sees which waits at `path`, which is clean. `None`: it has not
    /// happened yet. The error has index 0; the caller puts in the index of the tree.
    pub fn first_since(&self, path: &[u8], recursive: bool, index: u64) -> Result<Option<&Arc<Event>>, Error> {
        let oldest = self.events.front().map_or(0, |event| event.index);
        if index < oldest {
            return Err(cleared(oldest, index));
        }
        let mut later = self.events.iter().skip((index - oldest) as usize);
        match later.find(|event| event.is_unknown() || !event.is_refresh && concerns(event, path, recursive)) {
            Some(event) if event.is_unknown() => {
                let last_unknown = self.events.iter().rfind(|event| event.is_unknown());
                Err(cleared(last_unknown.unwrap_or(event).index + 1, index))
            }
            found => Ok(found),
        }
    }
}

fn cleared(oldest: u64, index: u64) -> Error {
    Error {
        code: ErrorCode::HistoryCleared,
        cause: Cause::Text(format!("the requested history has been cleared [{oldest}/{index}]").into_bytes()),
        index: 0,
    }
}

/// Whether the event is of the node at `path`, of one below it if `recursive` is set, or of a removed directory above
/// it.
fn concerns(event: &Event, path: &[u8], recursive: bool) -> bool {
    let changed = &event.node.path[..];
    let removes = matches!(event.action, Action::Delete | Action::Expire);
    changed == path
        || recursive && path::is_below(changed, path)
        || removes && event.node.is_dir && path::is_below(path, changed)
}
