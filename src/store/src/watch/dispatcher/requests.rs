//! Handles the requests of clients (create, cancel, progress), and streams that open and close.

use super::super::inbox::{Request, StreamId};
use super::super::outbox::{Outbox, QueuePosition};
use super::super::response::Response;
use super::{Dispatcher, State, Stream, Watcher};
use crate::command::Principal;
use crate::tables::auth::permissions::Reader;
use bytes::Bytes;
use quorate_types::error::watch_cancel;
use quorate_types::proto::etcdserverpb::WatchCreateRequest;
use quorate_types::proto::etcdserverpb::watch_create_request::FilterType;
use quorate_types::{KeyRange, Revision};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

impl Dispatcher {
    pub(super) fn request(&mut self, request: Request) {
        match request {
            Request::Open(stream, outbox) => self.open(stream, outbox),
            Request::SetPrincipal(stream, principal) => {
                if let Some(open) = self.stream_mut(stream) {
                    open.principal = principal;
                }
            }
            Request::SetClient(stream, client) => {
                if let Some(open) = self.stream_mut(stream) {
                    open.client = *client;
                }
            }
            Request::Report(request) => self.list_watchers(&request),
            Request::Create(stream, request) => {
                self.reply_before_create(stream);
                let range = exact_range(&request.key, &request.range_end);
                match self.create(stream, range, &request) {
                    Created::Watcher(reply) | Created::Refused(reply) => self.reply(stream, Some(reply)),
                    Created::Compacted(reply, at) => {
                        let id = reply.watch_id;
                        self.reply(stream, Some(reply));
                        if let Some(open) = self.stream_mut(stream) {
                            open.outbox.push_cancelled(Response::compacted(id, at));
                        }
                    }
                    Created::NoStream => {}
                }
            }
            Request::Refuse(stream, reason) => {
                let reply = Response::unauthorized(self.revision(), &reason);
                self.reply(stream, Some(reply));
            }
            Request::Cancel(stream, id) => {
                let reply = self.cancel(stream, id);
                self.reply(stream, reply);
            }
            Request::Progress(stream) => self.request_progress(stream),
            Request::HalfClose(stream) => {
                if let Some(open) = self.stream_mut(stream) {
                    open.is_half_closed = true;
                }
                self.touch(stream);
            }
            Request::Drained(stream) => {
                let parked = self.stream_mut(stream).map(|stream| std::mem::take(&mut stream.parked));
                for ticket in parked.unwrap_or_default() {
                    if self.watchers.redeem(ticket).is_some() {
                        self.queue(ticket.at);
                    }
                }
            }
            // Each turn serves the watchers that wait.
            Request::MemoryFreed => {}
            Request::PrevsFailed(stream) => self.reread_with_prevs(stream),
            Request::Overtaken(ticket, revision) => {
                if self.watchers.redeem(ticket).is_some() {
                    // The client may resume at the revision that it is told, which must spare it these events.
                    self.cancel_compacted(ticket.at, self.history.compacted().max(revision.0 + 1));
                }
            }
            Request::Close(stream) => self.close(stream),
        }
    }

    fn open(&mut self, id: StreamId, outbox: Arc<Outbox>) {
        let at = id as usize;
        if self.streams.len() <= at {
            self.streams.resize_with(at + 1, || None);
        }
        debug_assert!(self.streams[at].is_none(), "stream {id} opened twice");
        self.streams[at] = Some(Stream {
            outbox,
            principal: Principal::default(),
            client: Default::default(),
            predates_auth: false,
            ids: BTreeMap::new(),
            next_id: 0,
            parked: Vec::new(),
            touched: false,
            is_half_closed: false,
        });
        self.shared.counters.streams.fetch_add(1, Ordering::Relaxed);
    }

    fn close(&mut self, id: StreamId) {
        let Some(stream) = self.streams.get_mut(id as usize).and_then(Option::take) else {
            return;
        };
        for at in stream.ids.into_values().flatten() {
            self.forget(at);
        }
        self.progress_requests.retain(|request| request.stream != id);
        self.touched.retain(|touched| *touched != id); // a new stream may get this id within the same turn
        self.shared.counters.streams.fetch_sub(1, Ordering::Relaxed);
        self.shared.inbox.free(id);
    }

    pub(super) fn reply(&mut self, stream: StreamId, reply: Option<Response>) {
        let Some(open) = self.stream_mut(stream) else {
            return;
        };
        match reply {
            Some(reply) => {
                open.outbox.reply(reply);
                self.touch(stream);
            }
            None => open.outbox.settle(),
        }
    }

    /// Creates a watcher. Its response enters the outbox before its events, because both are queued by this thread.
    fn create(&mut self, stream: StreamId, range: KeyRange, request: &WatchCreateRequest) -> Created {
        let revision = self.revision();
        let dispatched = self.dispatched;
        let compacted = self.history.compacted();
        let history = Arc::clone(&self.history);
        let Some(open) = self.stream_mut(stream) else {
            return Created::NoStream;
        };
        let reader = history.reader(&open.principal);
        open.predates_auth |= matches!(reader, Reader::Unlimited);
        let refused = |reason: &'static str| Created::Refused(Response::refused(revision, reason.into()));
        if request.start_revision < 0 {
            return refused(watch_cancel::COMPACTED);
        }
        if range.is_empty() {
            return refused(watch_cancel::EMPTY_RANGE);
        }
        if request.watch_id != 0 && open.ids.contains_key(&request.watch_id) {
            return refused(watch_cancel::DUPLICATE_ID);
        }
        // The caller has lost the right since the request came in.
        if let Some(refusal) = reader.refusal(&range) {
            return Created::Refused(Response::unauthorized(revision, &refusal.into()));
        }
        let id = if request.watch_id == 0 {
            open.free_id()
        } else {
            request.watch_id
        };
        let created = Response {
            watch_id: id,
            revision,
            created: true,
            ..Response::default()
        };
        open.ids.insert(id, None);
        if request.start_revision > 0 && request.start_revision < compacted {
            return Created::Compacted(created, compacted);
        }

        let (start, next) = match Revision::from_range(request.start_revision) {
            Some(start) => (start, start),
            None => (revision, revision.next()),
        };
        let at = self.watchers.insert_with(|at| Watcher {
            id,
            stream,
            membership: self.index.join(&range, at, request.prev_kv),
            state: State::Synced,
            no_put: request.filters.contains(&FilterType::Noput.into()),
            no_delete: request.filters.contains(&FilterType::Nodelete.into()),
            with_prev: request.prev_kv,
            prevs_from: Revision(compacted + 1),
            may_split: request.fragment,
            notify: request.progress_notify,
            sent: false,
            next,
            start,
            last_position: QueuePosition::default(),
        });
        self.shared.counters.watchers.fetch_add(1, Ordering::Relaxed);
        if let Some(open) = self.stream_mut(stream) {
            open.ids.insert(id, Some(at));
        }
        if next <= dispatched {
            self.queue(at);
        }
        Created::Watcher(created)
    }

    fn cancel(&mut self, stream: StreamId, id: i64) -> Option<Response> {
        let revision = self.revision();
        let watcher = self.stream_mut(stream)?.ids.remove(&id)?;
        if let Some(at) = watcher {
            self.forget(at);
        }
        Some(Response {
            watch_id: id,
            revision,
            canceled: true,
            ..Response::default()
        })
    }
}

/// The result of a create request.
enum Created {
    Watcher(Response),
    Refused(Response),
    /// Created, but cancelled at once, because the start revision is compacted.
    Compacted(Response, i64),
    /// The stream was closed before the request was handled.
    NoStream,
}

impl Stream {
    fn free_id(&mut self) -> i64 {
        while self.ids.contains_key(&self.next_id) {
            self.next_id += 1;
        }
        self.next_id += 1;
        self.next_id - 1
    }
}

/// The range to watch, copied. A slice of the request would keep the whole receive buffer in memory as long as the
/// watcher exists.
fn exact_range(key: &Bytes, range_end: &Bytes) -> KeyRange {
    let key: &[u8] = if key.is_empty() { b"\0" } else { key };
    KeyRange::new(Bytes::copy_from_slice(key), Bytes::copy_from_slice(range_end))
}
