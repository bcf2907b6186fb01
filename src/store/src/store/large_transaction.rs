//! Encodes a watch response whose events don't fit into memory together.
//!
//! A short deletion may remove any number of keys and any amount of values, and its events share one response. The rows
//! and the index know the length of each pair. So one pass over them measures the message, and a second one reads the
//! events piece by piece while it is sent.

use std::ops::{ControlFlow, RangeInclusive};
use std::sync::Arc;

use bytes::Bytes;
use prost::encoding::{encoded_len_varint, message};
use quorate_types::proto::mvccpb::{self, event::EventType};

use super::Store;
use crate::backend::{RowId, View};
use crate::error::Error;
use crate::mvcc::SLICE_KEYS;
use crate::mvcc::open_reads::Pin;
use crate::mvcc::pair;
use crate::mvcc::version::Version;
use crate::state::Shared;
use crate::watch::{Deferred, EVENTS_FIELD, Header, Response};

/// A piece with several events has at most this size.
const PIECE_BYTES: usize = 64 << 10;

/// A `WatchResponse`, or one of its fragments.
pub struct WatchMessage {
    /// The fields before the events.
    pub head: Bytes,
    pub pieces: Vec<EventsPiece>,
}

/// Some events of a message. Compaction keeps them and their previous pairs while it exists.
pub struct EventsPiece {
    source: Arc<Source>,
    subs: RangeInclusive<u32>,
    len: usize,
}

struct Source {
    shared: Arc<Shared>,
    wanted: Deferred,
    /// False also if the previous pairs are compacted.
    with_prev: bool,
    pin: Pin,
}

/// An event without its values.
struct Found {
    key: Bytes,
    version: Version,
    prev: Option<Version>,
}

impl Store {
    /// The messages of a [deferred](Response::is_deferred) response. If the client accepts fragments, each stays below
    /// `fragment_bytes` if possible. Reads the rows of the transaction, but no value.
    ///
    /// `None` if compaction has taken the events, or previous pairs that their watcher is owed, or if one of the values
    /// is lost for good. The caller must then [withhold](crate::watch::WatchStream::withhold) the response.
    pub fn watch_messages(
        &self,
        response: &Response,
        header: &Header,
        fragment_bytes: usize,
    ) -> Result<Option<Vec<WatchMessage>>, Error> {
        let wanted = response.deferred().expect("the response is deferred");
        let Some(source) = Source::pin(self.shared(), wanted).map(Arc::new) else {
            return Ok(None);
        };
        let lacks_prevs = !source.with_prev && wanted.prevs_from.is_some_and(|from| from <= wanted.revision);
        let mut is_overtaken = false;
        let bytes_max = response.events_bytes_max(fragment_bytes);
        let message = |pieces, fragment| WatchMessage {
            head: response.encode_head(header, fragment),
            pieces,
        };
        let mut messages = Vec::new();
        let mut pieces: Vec<EventsPiece> = Vec::new();
        let mut bytes = 0;
        source.visit(&source.shared.backend.view()?, &(0..=u32::MAX), |found| {
            is_overtaken |= lacks_prevs && found.replaces_pair();
            let len = found.encoded_len();
            if !pieces.is_empty() && bytes + len >= bytes_max {
                messages.push(message(std::mem::take(&mut pieces), true));
                bytes = 0;
            }
            bytes += len;
            let sub = found.version.sub;
            match pieces.last_mut() {
                Some(last) if last.len + len <= PIECE_BYTES => {
                    last.subs = *last.subs.start()..=sub;
                    last.len += len;
                }
                _ => pieces.push(EventsPiece {
                    source: source.clone(),
                    subs: sub..=sub,
                    len,
                }),
            }
            Ok(())
        })?;
        // The watcher's filters may have left nothing.
        if !pieces.is_empty() {
            messages.push(message(pieces, false));
        }
        // A message that failed halfway would make its client resume at the same revision, again and again.
        let is_lost = |piece: &EventsPiece| piece.encode().is_err_and(|error| self.is_lost_for_good(&error));
        let mut pieces = messages.iter().flat_map(|message| &message.pieces);
        let is_withheld = is_overtaken || source.shared.backend.is_damage_final() && pieces.any(is_lost);
        Ok((!is_withheld).then_some(messages))
    }
}

impl Source {
    /// `None` if the transaction is compacted.
    fn pin(shared: Arc<Shared>, wanted: &Deferred) -> Option<Self> {
        let revision = wanted.revision.0;
        let mvcc = shared.mvcc.read();
        if revision < mvcc.compacted || shared.is_partial(shared.revision()) {
            return None;
        }
        let with_prev = wanted.prevs_from.is_some() && revision > mvcc.compacted;
        let pin = shared.reads.pin(revision - i64::from(with_prev));
        drop(mvcc);
        Some(Self {
            shared,
            wanted: wanted.clone(),
            with_prev,
            pin,
        })
    }

    /// Passes the wanted events among these rows to `each`. Works in slices, so that no read of the file holds the index.
    fn visit(
        &self,
        view: &View,
        subs: &RangeInclusive<u32>,
        mut each: impl FnMut(Found) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let wanted = &self.wanted;
        let main = wanted.revision.0;
        let last = RowId { main, sub: *subs.end() };
        let mut next = Some(RowId {
            main,
            sub: *subs.start(),
        });
        while let Some(from) = next.take() {
            let mut slice = Vec::new();
            let mut key_bytes = 0;
            view.scan_rows(from, |row| {
                if row.id > last || slice.len() == SLICE_KEYS || key_bytes >= PIECE_BYTES {
                    next = (row.id <= last).then_some(row.id);
                    return ControlFlow::Break(());
                }
                let is_filtered = if row.tombstone { wanted.no_delete } else { wanted.no_put };
                if !is_filtered && wanted.range.contains(row.key) {
                    key_bytes += row.key.len();
                    slice.push(Found {
                        key: Bytes::copy_from_slice(row.key),
                        version: Version::of(&row),
                        prev: None,
                    });
                }
                ControlFlow::Continue(())
            })?;
            if self.with_prev {
                let mvcc = self.shared.mvcc.read();
                for found in slice.iter_mut().filter(|found| found.replaces_pair()) {
                    found.prev = mvcc.index.before_revision(&found.key, main);
                }
            }
            slice.into_iter().try_for_each(&mut each)?;
        }
        Ok(())
    }
}

impl Found {
    fn replaces_pair(&self) -> bool {
        self.version.create != self.version.main
    }

    /// As an element of `WatchResponse.events`.
    fn encoded_len(&self) -> usize {
        let pair_len = |version| pair::kvs_len(self.key.len(), version);
        // A put has the default type, which is left out.
        let type_len = if self.version.is_tombstone() { 2 } else { 0 };
        let len = type_len + pair_len(&self.version) + self.prev.as_ref().map_or(0, pair_len);
        1 + encoded_len_varint(len as u64) + len
    }
}

impl EventsPiece {
    /// The revision that a compaction must leave readable while this exists.
    pub fn pinned_revision(&self) -> i64 {
        self.source.pin.revision()
    }

    pub fn encoded_len(&self) -> usize {
        self.len
    }

    /// Reads the file.
    pub fn encode(&self) -> Result<Bytes, Error> {
        let shared = &self.source.shared;
        let view = shared.backend.view()?;
        let mut out = Vec::with_capacity(self.len);
        self.source.visit(&view, &self.subs, |Found { key, version, prev }| {
            // These stay out of the cache, because most are superseded.
            let read = |version: Version| {
                let cached = shared.values.get(version.row());
                cached.map_or_else(|| view.value(version.row()), Ok)
            };
            let (kind, value) = if version.is_tombstone() {
                (EventType::Delete, Bytes::new())
            } else {
                (EventType::Put, read(version)?)
            };
            let read_pair = |prev| read(prev).map(|value| pair::key_value(key.clone(), &prev, value));
            let event = mvccpb::Event {
                r#type: kind.into(),
                prev_kv: prev.map(read_pair).transpose()?,
                kv: Some(pair::key_value(key, &version, value)),
            };
            message::encode(EVENTS_FIELD, &event, &mut out);
            Ok(())
        })?;
        Ok(out.into())
    }
}
