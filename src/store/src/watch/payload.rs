//! Events on their way to watchers: encoded once and shared by all of them.

use super::REVISIONS_PER_RESPONSE;
use super::history::{History, HistoryError, Peeked};
use super::large_events::Charge;
use crate::event::{Event, EventKind};
use crate::mvcc::SLICE_KEYS;
use bytes::Bytes;
use prost::encoding::message;
use quorate_types::Revision;
use quorate_types::proto::mvccpb;
use std::sync::{Arc, OnceLock};

/// `WatchResponse.events`.
pub(crate) const EVENTS_FIELD: u32 = 11;
/// Rough size of the field tags, lengths and numbers of an encoded event.
const FIELDS_BYTES: usize = 48;
/// Memory of an event, or of a previous pair, beside its key and value: [`Change`] itself, and the overhead of the
/// allocator for the four or five allocations that it consists of.
const EVENT_OVERHEAD: usize = 320;

/// Rough memory of an event from history. The lists of the read take as much as the [`Change`] that it becomes.
pub(crate) fn replayed_bytes(key_and_value_len: usize) -> usize {
    2 * (key_and_value_len + EVENT_OVERHEAD)
}

/// One event that at least one watcher wants. It does not keep the rest of its transaction in memory, which may be much
/// larger and which perhaps no client watches.
#[derive(Debug)]
pub(super) struct Change {
    event: Event,
    revision: Revision,
    /// Whether the key existed before the transaction.
    replaces_pair: bool,
    /// The pair that the event replaced. It is read once, if a watcher wants it.
    prev: OnceLock<Option<Box<mvccpb::KeyValue>>>,
    /// The length of that pair's value, if the event is queued before the pair is read.
    stored_prev_len: OnceLock<u32>,
    plain: OnceLock<Bytes>,
    with_prev: OnceLock<Bytes>,
}

impl Change {
    pub(super) fn new(event: Event, revision: Revision) -> Arc<Self> {
        Self::from_history(event, revision, -1)
    }

    /// Up to the `compacted` revision, history has forgotten which pair an event replaced.
    pub(super) fn from_history(event: Event, revision: Revision, compacted: i64) -> Arc<Self> {
        let is_creation = matches!(event.kind, EventKind::Put { version: 1, .. });
        Arc::new(Self {
            replaces_pair: event.prev.is_some() || revision.0 <= compacted && !is_creation,
            event,
            revision,
            prev: OnceLock::new(),
            stored_prev_len: OnceLock::new(),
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

    pub(super) fn prev(&self) -> Option<&mvccpb::KeyValue> {
        self.prev.get().and_then(|pair| pair.as_deref())
    }

    pub(super) fn replaces_pair(&self) -> bool {
        self.replaces_pair
    }

    /// Whether the previous pair has yet to be looked up.
    pub(super) fn lacks_prev(&self) -> bool {
        self.event.prev.is_some() && self.prev.get().is_none()
    }

    /// Known once the previous pair was read or peeked.
    pub(super) fn prev_value_len(&self) -> Option<usize> {
        match self.prev.get() {
            Some(prev) => prev.as_ref().map(|prev| prev.value.len()),
            None => self.stored_prev_len.get().map(|len| *len as usize),
        }
    }

    fn set_prev(&self, pair: Option<mvccpb::KeyValue>) {
        // Another thread may have set it first, to an equal pair.
        let _ = self.prev.set(pair.map(Box::new));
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
    let (lacking, wanted) = lacking_prevs(changes);
    if wanted.is_empty() {
        return Ok(());
    }
    let pairs = history.pairs_at(&wanted)?;
    debug_assert_eq!(pairs.len(), wanted.len());
    for (change, pair) in lacking.into_iter().zip(pairs) {
        change.set_prev(pair);
    }
    Ok(())
}

/// Takes the previous pairs that are in memory, and the lengths of the others. A transaction with so many events that it
/// exceeds `transaction_bytes_max` gets only lengths, because its events will be deferred.
pub(super) fn peek_prevs(changes: &[Arc<Change>], history: &dyn History, transaction_bytes_max: usize) {
    let is_large = |changes: &[Arc<Change>]| changes.len() * 2 * EVENT_OVERHEAD > transaction_bytes_max;
    if !is_large(changes) {
        return peek_slices(changes, history, true);
    }
    for transaction in changes.chunk_by(|a, b| a.revision() == b.revision()) {
        peek_slices(transaction, history, !is_large(transaction));
    }
}

/// In slices, because the lists for a large deletion would take as much memory as its events.
fn peek_slices(changes: &[Arc<Change>], history: &dyn History, keeps_pairs: bool) {
    let slices = changes.chunks(SLICE_KEYS).map(lacking_prevs);
    for (lacking, wanted) in slices.filter(|(lacking, _)| !lacking.is_empty()) {
        for (change, peeked) in lacking.into_iter().zip(history.peek_pairs(&wanted)) {
            let value_len = match peeked {
                Peeked::Known(Some(pair)) if !keeps_pairs => pair.value.len(),
                Peeked::Stored { value_len } => value_len,
                Peeked::Known(pair) => {
                    change.set_prev(pair);
                    continue;
                }
            };
            let _ = change.stored_prev_len.set(u32::try_from(value_len).unwrap_or(u32::MAX));
        }
    }
}

/// A key, and the revision that has written the pair.
type PairId<'c> = (&'c [u8], Revision);

fn lacking_prevs(changes: &[Arc<Change>]) -> (Vec<&Change>, Vec<PairId<'_>>) {
    changes
        .iter()
        .filter(|change| change.lacks_prev())
        .filter_map(|change| Some((change.as_ref(), (change.key(), change.event.prev?))))
        .unzip()
}

/// Events of whole transactions, in order, which are shared by all watchers that want the same ones.
#[derive(Debug, Default)]
pub(super) struct Chunk {
    /// Empty only if the chunk is [unread](Self::unread).
    pub(super) changes: Vec<Arc<Change>>,
    pub(super) events: usize,
    first: Revision,
    last: Revision,
    /// How many different revisions there are.
    pub(super) revisions: usize,
    /// Bytes of keys and values.
    len: usize,
    /// Bytes of keys and values of the previous pairs.
    prev_len: usize,
    prevs: usize,
    /// Some previous pairs were not read yet when the chunk was made.
    lacked_prevs: bool,
    /// Without and with previous pairs.
    charges: [OnceLock<Arc<Charge>>; 2],
}

impl Chunk {
    /// `None` if there are no events. If a watcher wants previous pairs, they must have been read or peeked before.
    pub(super) fn new(changes: Vec<Arc<Change>>) -> Option<Self> {
        let first = changes.first()?.revision();
        let mut chunk = Self {
            events: changes.len(),
            changes,
            first,
            last: first,
            revisions: 1,
            ..Self::default()
        };
        for change in &chunk.changes {
            debug_assert!(change.revision() >= chunk.last, "events out of order");
            chunk.revisions += usize::from(change.revision() > chunk.last);
            chunk.last = change.revision();
            chunk.len += change.len();
            chunk.lacked_prevs |= change.lacks_prev();
            if let Some(value_len) = change.prev_value_len() {
                chunk.prev_len += change.key().len() + value_len;
                chunk.prevs += 1;
            }
        }
        Some(chunk)
    }

    /// Stands for events of one transaction that stay in the store until they are sent.
    pub(super) fn unread(revision: Revision, events: usize) -> Self {
        Self {
            events,
            first: revision,
            last: revision,
            revisions: 1,
            ..Self::default()
        }
    }

    pub(super) fn is_unread(&self) -> bool {
        self.changes.is_empty()
    }

    /// Cuts changes between transactions, into chunks that each fit a response of about `bytes_max`.
    pub(super) fn split(changes: &[Arc<Change>], bytes_max: usize) -> Vec<Arc<Self>> {
        let mut chunks = Vec::new();
        let mut next = Vec::new();
        let mut bytes = 0;
        let mut revisions = 0;
        for transaction in changes.chunk_by(|a, b| a.revision() == b.revision()) {
            if bytes >= bytes_max || revisions == REVISIONS_PER_RESPONSE {
                chunks.extend(Self::new(std::mem::take(&mut next)).map(Arc::new));
                bytes = 0;
                revisions = 0;
            }
            next.extend_from_slice(transaction);
            bytes += transaction.iter().map(|change| change.len()).sum::<usize>();
            revisions += 1;
        }
        chunks.extend(Self::new(next).map(Arc::new));
        chunks
    }

    pub(super) fn lacks_prevs(&self) -> bool {
        // From the end, because they are read from the front.
        self.lacked_prevs && self.changes.iter().rev().any(|change| change.lacks_prev())
    }

    /// Set once a large chunk is queued.
    pub(super) fn charge(&self, with_prev: bool) -> &OnceLock<Arc<Charge>> {
        &self.charges[usize::from(with_prev)]
    }

    pub(super) fn first(&self) -> Revision {
        self.first
    }

    pub(super) fn last(&self) -> Revision {
        self.last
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
