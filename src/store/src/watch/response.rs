//! Responses of watch streams and their encoding: a small head for each response, then the shared bytes of the events.

use super::large_events::Charge;
use super::payload::{Change, Chunk};
use super::slots::Ticket;
use bytes::Bytes;
use prost::Message;
use quorate_types::proto::etcdserverpb as pb;
use quorate_types::{Error, KeyRange, Revision, Status};
use std::borrow::Cow;
use std::sync::Arc;

/// The fields of a response header that the server fills in. The revision is in the response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Header {
    pub cluster_id: u64,
    pub member_id: u64,
    pub raft_term: u64,
}

/// A `WatchResponse` whose events are not encoded yet.
#[derive(Clone, Debug, Default)]
pub struct Response {
    /// −1 on a failed create and on progress of the whole stream.
    pub watch_id: i64,
    /// `header.revision`; 0 when compaction ended the watcher.
    pub revision: Revision,
    pub created: bool,
    pub canceled: bool,
    /// Not 0 when compaction ended the watcher.
    pub compact_revision: i64,
    pub cancel_reason: Cow<'static, str>,
    /// The error behind `cancel_reason`, if authorization failed.
    pub(super) auth_error: Option<Error>,
    /// Whether more fragments of this response follow.
    pub fragment: bool,
    pub(super) events: Events,
}

/// The events of a response: chunks shared with other responses.
#[derive(Clone, Debug, Default)]
pub(super) struct Events {
    // Nearly all responses have one chunk, which needs no allocation for a vector.
    first: Option<Arc<Chunk>>,
    more: Vec<Arc<Chunk>>,
    pub(super) with_prev: bool,
    /// Whether the client accepts fragments.
    pub(super) may_split: bool,
    /// See [`Response::is_deferred`]. The only chunk is unread then.
    pub(super) deferred: Option<Box<Deferred>>,
    /// `None` unless the watcher wants previous pairs.
    pub(super) owed: Option<OwedPrevs>,
}

/// The events of one transaction that a watcher wants.
#[derive(Clone, Debug)]
pub(crate) struct Deferred {
    pub(super) watcher: Ticket,
    pub(crate) revision: Revision,
    pub(crate) range: KeyRange,
    pub(crate) no_put: bool,
    pub(crate) no_delete: bool,
    /// See [`OwedPrevs::from`]. `None` unless the watcher wants previous pairs.
    pub(crate) prevs_from: Option<Revision>,
}

/// The previous pairs that a watcher must get, or else be cancelled.
#[derive(Clone, Copy, Debug)]
pub(super) struct OwedPrevs {
    pub(super) watcher: Ticket,
    /// Those of earlier events were compacted before the client asked for them.
    pub(super) from: Revision,
}

impl Events {
    pub(super) fn new(chunk: Arc<Chunk>, with_prev: bool, may_split: bool) -> Self {
        Self {
            first: Some(chunk),
            more: Vec::new(),
            with_prev,
            may_split,
            deferred: None,
            owed: None,
        }
    }

    pub(super) fn push(&mut self, chunk: Arc<Chunk>) {
        debug_assert!(self.first.is_some());
        self.more.push(chunk);
    }

    fn changes(&self) -> impl Iterator<Item = &Arc<Change>> {
        self.first.iter().chain(&self.more).flat_map(|chunk| &chunk.changes)
    }

    pub(super) fn charges(&self) -> impl Iterator<Item = Arc<Charge>> {
        let chunks = self.first.iter().chain(&self.more);
        chunks.filter_map(|chunk| chunk.charge(self.with_prev).get().cloned())
    }

    /// Only the first chunk can lack them, because such a chunk joins no other.
    pub(super) fn lacks_prevs(&self) -> bool {
        self.with_prev && self.first.as_ref().is_some_and(|chunk| chunk.lacks_prevs())
    }

    /// The last event that is owed a previous pair and has none, with its watcher.
    pub(super) fn last_without_prev(&self) -> Option<(Ticket, Revision)> {
        let OwedPrevs { watcher, from } = self.owed?;
        let has_none = |change: &&Arc<Change>| change.replaces_pair() && change.prev().is_none();
        let last = self.changes().filter(has_none).last()?.revision();
        (last >= from).then_some((watcher, last))
    }

    /// `None` if there are no events.
    pub(super) fn first_revision(&self) -> Option<Revision> {
        self.first.as_ref().map(|chunk| chunk.first())
    }

    fn len(&self) -> usize {
        self.first.iter().chain(&self.more).map(|chunk| chunk.events).sum()
    }
}

impl Response {
    /// The response to a create request that failed. The stream stays usable.
    pub(super) fn refused(revision: Revision, reason: Cow<'static, str>) -> Self {
        Self {
            watch_id: -1,
            revision,
            created: true,
            canceled: true,
            cancel_reason: reason,
            ..Self::default()
        }
    }

    /// The response to a create request that is not authorized. As in etcd, the reason is the text of a gRPC status.
    pub(super) fn unauthorized(revision: Revision, status: &Status) -> Self {
        Self {
            auth_error: status.kind,
            ..Self::refused(revision, status.to_string().into())
        }
    }

    pub(super) fn compacted(watch_id: i64, at: i64) -> Self {
        Self {
            watch_id,
            canceled: true,
            compact_revision: at,
            ..Self::default()
        }
    }

    /// The cancellation of a watcher whose user has lost the permission for it.
    pub(super) fn forbidden(watch_id: i64, revision: Revision, refusal: Error) -> Self {
        Self {
            watch_id,
            revision,
            canceled: true,
            cancel_reason: Status::from(refusal).to_string().into(),
            auth_error: Some(refusal),
            ..Self::default()
        }
    }

    /// Whether a watcher was ended or refused because of its caller's credentials or permissions.
    pub fn is_forbidden(&self) -> bool {
        let refusals = [Error::UserEmpty, Error::PermissionDenied, Error::InvalidAuthToken];
        self.auth_error.is_some_and(|error| refusals.contains(&error))
    }

    pub(super) fn progress(watch_id: i64, revision: Revision) -> Self {
        Self {
            watch_id,
            revision,
            ..Self::default()
        }
    }

    /// Whether this responds to a request or cancels a watcher.
    pub fn is_control(&self) -> bool {
        self.created || self.canceled
    }

    /// Whether this only reports progress.
    pub(super) fn is_progress(&self) -> bool {
        !self.is_control() && self.events.first.is_none()
    }

    /// Deferred events may count although the watcher filters them out.
    pub fn events_len(&self) -> usize {
        self.events.len()
    }

    /// Whether the events are still in the store, because they are too large for memory. Such a response must be encoded
    /// by [`crate::Store::watch_messages`].
    pub fn is_deferred(&self) -> bool {
        self.events.deferred.is_some()
    }

    pub(crate) fn deferred(&self) -> Option<&Deferred> {
        self.events.deferred.as_deref()
    }

    /// The size that the events of one message should stay below.
    pub(crate) fn events_bytes_max(&self, fragment_bytes: usize) -> usize {
        if self.events.may_split {
            fragment_bytes.saturating_sub(self.head_max())
        } else {
            usize::MAX
        }
    }

    pub(crate) fn encode_head(&self, header: &Header, fragment: bool) -> Bytes {
        let head = self.head(header);
        pb::WatchResponse { fragment, ..head }.encode_to_vec().into()
    }

    fn head(&self, header: &Header) -> pb::WatchResponse {
        pb::WatchResponse {
            header: Some(pb::ResponseHeader {
                cluster_id: header.cluster_id,
                member_id: header.member_id,
                revision: self.revision.0,
                raft_term: header.raft_term,
            }),
            watch_id: self.watch_id,
            created: self.created,
            canceled: self.canceled,
            compact_revision: self.compact_revision,
            cancel_reason: self.cancel_reason.clone().into_owned(),
            fragment: self.fragment,
            events: Vec::new(),
        }
    }

    /// The whole message, to compare it with the encoding.
    #[cfg(test)]
    pub(super) fn to_message(&self, header: &Header) -> pb::WatchResponse {
        let with_prev = self.events.with_prev;
        let events = self.events.changes().map(|change| change.to_message(with_prev));
        pb::WatchResponse {
            events: events.collect(),
            ..self.head(header)
        }
    }

    fn events_encoded_len(&self) -> usize {
        let with_prev = self.events.with_prev;
        self.events
            .changes()
            .map(|change| change.encoded(with_prev).len())
            .sum()
    }

    /// Appends the message in gRPC's framing: a byte 0 for "not compressed", the length in 4 bytes, the message.
    pub fn encode_grpc(&self, header: &Header, out: &mut Segments) {
        let prefix = out.tail.len();
        out.put_small(&[0; 5]);
        let head = out.put_message(&self.head(header));
        // Can't overflow, because no transaction comes near 4 GiB.
        let len = u32::try_from(head + self.events_encoded_len()).unwrap_or(u32::MAX);
        out.tail[prefix + 1..prefix + 5].copy_from_slice(&len.to_be_bytes());
        for change in self.events.changes() {
            out.put_shared(change.encoded(self.events.with_prev));
        }
    }

    /// Whether the response is too large and its client accepts fragments.
    pub(super) fn must_split(&self, limit: usize) -> bool {
        self.events.may_split
            && !self.is_deferred()
            && self.events.len() > 1
            && self.head_max() + self.events_encoded_len() >= limit
    }

    /// Maximum size of the fields before the events. The ids and the term are not known here, so they count with their
    /// maximum.
    fn head_max(&self) -> usize {
        const IDS_AND_TERM_MAX: usize = 33;
        self.head(&Header::default()).encoded_len() + IDS_AND_TERM_MAX
    }

    /// Splits the response between events, so that each fragment stays below `limit` if possible, and passes the
    /// fragments to `piece`.
    pub(super) fn split(self, limit: usize, mut piece: impl FnMut(Response)) {
        let head = self.head_max();
        let with_prev = self.events.with_prev;
        let mut pieces = Vec::new();
        let mut changes = Vec::new();
        let mut size = head;
        for change in self.events.changes() {
            let len = change.encoded(with_prev).len();
            if !changes.is_empty() && size + len >= limit {
                pieces.push(std::mem::take(&mut changes));
                size = head;
            }
            changes.push(Arc::clone(change));
            size += len;
        }
        pieces.push(changes);
        let last = pieces.len() - 1;
        for (at, changes) in pieces.into_iter().enumerate() {
            let Some(chunk) = Chunk::new(changes) else { continue };
            piece(Response {
                fragment: at < last,
                events: Events::new(Arc::new(chunk), with_prev, false),
                cancel_reason: self.cancel_reason.clone(),
                ..self
            });
        }
    }
}

/// Encoded messages in a few segments. Small parts are copied into one buffer, large ones are shared. One `Segments`
/// can take several responses.
#[derive(Debug, Default)]
pub struct Segments {
    done: Vec<Bytes>,
    tail: Vec<u8>, // not `BytesMut`, because a vector takes single bytes much faster
    len: usize,
    /// Size of the last tail. The next one will probably need as much.
    last_tail: usize,
}

impl Segments {
    /// Smaller parts are copied, because a segment of their own (a frame, a write) would cost more.
    const SHARE_FROM: usize = 4 << 10;
    /// Limits for the initial capacity of a tail. They are small, because unused capacity stays allocated until the
    /// client has read the segment.
    const TAIL_MIN: usize = 128;
    const TAIL_MAX: usize = 4 << 10;

    pub fn new() -> Self {
        Self::default()
    }

    /// Bytes in all segments.
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    fn put_small(&mut self, bytes: &[u8]) {
        if self.tail.capacity() == 0 {
            let room = self.last_tail.clamp(Self::TAIL_MIN, Self::TAIL_MAX);
            self.tail.reserve(room.max(bytes.len()));
        }
        self.len += bytes.len();
        self.tail.extend_from_slice(bytes);
    }

    /// Returns the message's length.
    fn put_message(&mut self, message: &pb::WatchResponse) -> usize {
        let before = self.tail.len();
        message.encode_raw(&mut self.tail); // can't fail, because a vector grows
        let len = self.tail.len() - before;
        self.len += len;
        len
    }

    fn put_shared(&mut self, bytes: &Bytes) {
        if bytes.len() < Self::SHARE_FROM {
            return self.put_small(bytes);
        }
        self.end_tail();
        self.len += bytes.len();
        self.done.push(bytes.clone());
    }

    fn end_tail(&mut self) {
        if !self.tail.is_empty() {
            self.last_tail = self.tail.len();
            self.done.push(std::mem::take(&mut self.tail).into());
        }
    }

    /// Returns the segments in order and empties this for the next use.
    pub fn take(&mut self) -> Vec<Bytes> {
        self.end_tail();
        self.len = 0;
        std::mem::take(&mut self.done)
    }
}
