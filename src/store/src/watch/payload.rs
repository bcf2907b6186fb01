//! Events on their way to watchers: encoded once and shared by all of them.

use super::history::{History, HistoryError};
use crate::event::{Event, EventKind};
use bytes::Bytes;
use prost::encoding::message;
use quorate_types::Revision;
use quorate_types::proto::mvccpb;
use std::sync::{Arc, OnceLock};

/// `WatchResponse.events`.
const EVENTS_FIELD: u32 = 11;
/// Rough size of the field tags, lengths and numbers of an encoded event.
const FIELDS_BYTES: usize = 48;
/// Memory of an event, or of a previous pair, beside its key and value: [`Change`] itself, and the overhead of the
/// allocator for the four or five allocations that it consists of.
const EVENT_OVERHEAD: usize = 320;

/// One event that at least one watcher wants. It does not keep the rest of its transaction in memory, which may be much
/// larger and which perhaps no client watches.
#[derive(Debug)]
pub(super) struct Change {
    event: Event,
    revision: Revision,
    /// The pair that the event replaced. It is read once, if a watcher wants it.
    prev: OnceLock<Option<Box<mvccpb::KeyValue>>>,
    plain: OnceLock<Bytes>,
    with_prev: OnceLock<Bytes>,
}

impl Change {
    pub(super) fn new(event: Event, revision: Revision) -> Arc<Self> {
        Arc::new(Self {
            event,
            revision,
            prev: OnceLock::new(),
            plain: OnceLock::new(),
            with_prev: OnceLock::new(),
        })
    }

    pub(super) fn key(&self) -> &[u8] {
        &self.event.key
    }

    pub(super) fn revision(&self) -> Revision {
        self.revision
    }

    pub(super) fn is_put(&self) -> bool {
        matches!(self.event.kind, EventKind::Put { .. })
    }

    fn prev(&self) -> Option<&mvccpb::KeyValue> {
        self.prev.get().and_then(|pair| pair.as_deref())
    }

    pub(super) fn to_message(&self, with_prev: bool) -> mvccpb::Event {
        let event = &self.event;
        let mod_revision = self.revision.0;
        let (kind, kv) = match &event.kind {
            EventKind::Put {
                create_revision,
                version,
                lease,
                value,
            } => {
                let kv = mvccpb::KeyValue {
                    key: event.key.clone(),
                    create_revision: create_revision.0,
                    mod_revision,
                    version: *version,
                    value: value.clone(),
                    lease: *lease,
                };
                (mvccpb::event::EventType::Put, kv)
            }
            EventKind::Delete => {
                let kv = mvccpb::KeyValue {
                    key: event.key.clone(),
                    mod_revision,
                    ..Default::default()
                };
                (mvccpb::event::EventType::Delete, kv)
            }
        };
        mvccpb::Event {
            r#type: kind.into(),
            kv: Some(kv),
            prev_kv: self.prev().filter(|_| with_prev).cloned(),
        }
    }

    /// The event as an element of `WatchResponse.events`, tag and length included.
    pub(super) fn encoded(&self, with_prev: bool) -> &Bytes {
        if with_prev && self.prev().is_some() {
            self.with_prev.get_or_init(|| self.encode(true))
        } else {
            self.plain.get_or_init(|| self.encode(false))
        }
    }

    fn encode(&self, with_prev: bool) -> Bytes {
        let event = self.to_message(with_prev);
        let mut bytes = Vec::with_capacity(message::encoded_len(EVENTS_FIELD, &event));
        message::encode(EVENTS_FIELD, &event, &mut bytes);
        bytes.into()
    }

    fn len(&self) -> usize {
        let value = match &self.event.kind {
            EventKind::Put { value, .. } => value.len(),
            EventKind::Delete => 0,
        };
        self.event.key.len() + value
    }
}

/// Reads the previous pairs of these changes, unless they are known already.
pub(super) fn load_prevs(changes: &[Arc<Change>], history: &dyn History) -> Result<(), HistoryError> {
    let missing: Vec<&Change> = changes
        .iter()
        .map(Arc::as_ref)
        .filter(|change| change.prev.get().is_none())
        .collect();
    let wanted: Vec<(&[u8], Revision)> = missing
        .iter()
        .filter_map(|change| Some((change.key(), change.event.prev?)))
        .collect();
    let pairs = if wanted.is_empty() {
        Vec::new()
    } else {
        history.pairs_at(&wanted)?
    };
    debug_assert_eq!(pairs.len(), wanted.len());
    let mut pairs = pairs.into_iter();
    for change in missing {
        let pair = change.event.prev.and_then(|_| pairs.next().flatten());
        // Another thread may have set it first, to an equal pair.
        let _ = change.prev.set(pair.map(Box::new));
    }
    Ok(())
}

/// Events of whole transactions, in order, which are shared by all watchers that want the same ones. Never empty.
#[derive(Debug)]
pub(super) struct Chunk {
    pub(super) changes: Vec<Arc<Change>>,
    /// How many different revisions there are.
    pub(super) revisions: usize,
    /// Bytes of keys and values.
    len: usize,
    /// Bytes of keys and values of the previous pairs.
    prev_len: usize,
    prevs: usize,
}

impl Chunk {
    /// `None` if there are no events. Previous pairs must have been read before, if a watcher wants them.
    pub(super) fn new(changes: Vec<Arc<Change>>) -> Option<Self> {
        let mut last = changes.first()?.revision();
        let mut chunk = Self {
            changes,
            revisions: 1,
            len: 0,
            prev_len: 0,
            prevs: 0,
        };
        for change in &chunk.changes {
            debug_assert!(change.revision() >= last, "events out of order");
            chunk.revisions += usize::from(change.revision() > last);
            last = change.revision();
            chunk.len += change.len();
            if let Some(prev) = change.prev() {
                chunk.prev_len += prev.key.len() + prev.value.len();
                chunk.prevs += 1;
            }
        }
        Some(chunk)
    }

    pub(super) fn first(&self) -> Revision {
        self.changes.first().map(|change| change.revision()).unwrap_or_default()
    }

    pub(super) fn last(&self) -> Revision {
        self.changes.last().map(|change| change.revision()).unwrap_or_default()
    }

    /// Rough encoded size.
    pub(super) fn wire_bytes(&self, with_prev: bool) -> usize {
        let (len, parts) = self.parts(with_prev);
        len + parts * FIELDS_BYTES
    }

    /// Rough size in memory, once the events are encoded. Keys and values are then there twice.
    pub(super) fn bytes(&self, with_prev: bool) -> usize {
        let (len, parts) = self.parts(with_prev);
        2 * len + parts * EVENT_OVERHEAD
    }

    /// Bytes of keys and values, and the number of pairs.
    fn parts(&self, with_prev: bool) -> (usize, usize) {
        if with_prev {
            (self.len + self.prev_len, self.changes.len() + self.prevs)
        } else {
            (self.len, self.changes.len())
        }
    }
}
