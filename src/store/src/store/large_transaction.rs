//! Encodes a watch response whose previous pairs don't fit into memory together.
//!
//! A short deletion may remove any amount of values, and its events share one response. The index knows the length of
//! each pair. So the length of the message is known at once, and the values are read piece by piece while it is sent.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use prost::encoding::{encoded_len_varint, message};
use quorate_types::proto::mvccpb;

use super::Store;
use crate::error::Error;
use crate::mvcc::SLICE_KEYS;
use crate::mvcc::open_reads::Pin;
use crate::mvcc::pair;
use crate::mvcc::version::Version;
use crate::state::{Mvcc, Shared};
use crate::watch::{EVENTS_FIELD, Header, Response};

/// A piece with several events has at most this size.
const PIECE_BYTES: usize = 64 << 10;

/// A `WatchResponse`, or one of its fragments.
pub struct WatchMessage {
    /// The fields before the events.
    pub head: Bytes,
    pub pieces: Vec<EventsPiece>,
}

/// Some events of a message. Compaction keeps their previous pairs while it exists.
pub struct EventsPiece {
    source: Arc<Source>,
    events: Range<usize>,
    len: usize,
}

struct Source {
    shared: Arc<Shared>,
    response: Response,
    /// `None` if the pairs were compacted before the watch began. The events then have none.
    pin: Option<Pin>,
}

impl Store {
    /// The messages of a response that [defers its previous pairs](Response::defers_prevs). If the client accepts
    /// fragments, each stays below `fragment_bytes` if possible. Visits all keys, but reads no value.
    ///
    /// Returns the response if compaction has taken pairs that its watcher is owed. The caller must then
    /// [withhold](crate::watch::WatchStream::withhold) it.
    pub fn watch_messages(
        &self,
        response: Response,
        header: &Header,
        fragment_bytes: usize,
    ) -> Result<Vec<WatchMessage>, Box<Response>> {
        let shared = self.shared();
        let before = response.first_revision().0 - 1;
        let mvcc = shared.mvcc.read();
        let pin = (mvcc.compacted <= before).then(|| shared.reads.pin(before));
        drop(mvcc);
        if pin.is_none() && !response.is_complete_without_prevs() {
            return Err(Box::new(response));
        }
        let source = Arc::new(Source { shared, response, pin });
        let response = &source.response;
        let bytes_max = response.events_bytes_max(fragment_bytes);
        let message = |pieces, fragment| WatchMessage {
            head: response.encode_head(header, fragment),
            pieces,
        };
        let mut messages = Vec::new();
        let mut pieces: Vec<EventsPiece> = Vec::new();
        let mut bytes = 0;
        for (at, len) in source.lengths().into_iter().enumerate() {
            if !pieces.is_empty() && bytes + len >= bytes_max {
                messages.push(message(std::mem::take(&mut pieces), true));
                bytes = 0;
            }
            bytes += len;
            match pieces.last_mut() {
                Some(last) if last.len + len <= PIECE_BYTES => {
                    last.events.end += 1;
                    last.len += len;
                }
                _ => pieces.push(EventsPiece {
                    source: source.clone(),
                    events: at..at + 1,
                    len,
                }),
            }
        }
        messages.push(message(pieces, false));
        Ok(messages)
    }
}

impl Source {
    /// An event without its previous pair, and the version of that pair.
    fn event(&self, mvcc: &Mvcc, at: usize) -> (mvccpb::Event, Bytes, Option<Version>) {
        let (message, event) = self.response.event(at);
        let prev = event.prev.filter(|_| self.pin.is_some());
        let prev = prev.and_then(|prev| mvcc.index.get(&event.key, prev.0));
        (message, event.key.clone(), prev)
    }

    /// The encoded length of each event.
    fn lengths(&self) -> Vec<usize> {
        let field = |len: usize| 1 + encoded_len_varint(len as u64) + len;
        let count = self.response.events_len();
        let mut lengths = Vec::with_capacity(count);
        for first in (0..count).step_by(SLICE_KEYS) {
            let mvcc = self.shared.mvcc.read();
            lengths.extend((first..count.min(first + SLICE_KEYS)).map(|at| {
                let (event, key, prev) = self.event(&mvcc, at);
                field(event.encoded_len() + prev.map_or(0, |prev| pair::kvs_len(key.len(), &prev)))
            }));
        }
        lengths
    }
}

impl EventsPiece {
    /// The revision that a compaction must leave readable while this exists.
    pub fn pinned_revision(&self) -> Option<i64> {
        self.source.pin.as_ref().map(Pin::revision)
    }

    pub fn encoded_len(&self) -> usize {
        self.len
    }

    /// Reads the file.
    pub fn encode(&self) -> Result<Bytes, Error> {
        let shared = &self.source.shared;
        let mvcc = shared.mvcc.read();
        let events = Vec::from_iter(self.events.clone().map(|at| self.source.event(&mvcc, at)));
        let view = shared.backend.view()?;
        drop(mvcc);
        let mut out = Vec::with_capacity(self.len);
        for (mut event, key, prev) in events {
            if let Some(prev) = prev {
                let value = shared.values.get(prev.row());
                let value = value.map_or_else(|| view.value(prev.row()), Ok)?;
                event.prev_kv = Some(pair::key_value(key, &prev, value));
            }
            message::encode(EVENTS_FIELD, &event, &mut out);
        }
        Ok(out.into())
    }
}
