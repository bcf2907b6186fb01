//! A watch stream, for the task that serves it.

use super::hub::Shared;
use super::inbox::{Request, StreamId};
use super::outbox::{Outbox, Popped};
use super::response::Response;
use super::slots::Ticket;
use crate::command::Principal;
use quorate_types::proto::etcdserverpb::WatchCreateRequest;
use quorate_types::{Revision, Status};
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::task::{Context, Poll};

/// Takes requests and returns responses, both in order. Requests return at once, and their results come as responses.
/// Send a request only when [`poll_ready`](Self::poll_ready) is ready. Otherwise a client that sends requests but reads
/// no responses could use unlimited memory.
///
/// Dropping this ends all its watchers.
#[derive(Debug)]
pub struct WatchStream {
    shared: Arc<Shared>,
    id: StreamId,
    outbox: Arc<Outbox>,
    /// The remaining fragments of a response that was too large.
    pieces: VecDeque<Response>,
    /// The watch ids whose events were withheld, until their cancellation is handed out.
    overtaken: BTreeSet<i64>,
    principal: Principal,
}

impl WatchStream {
    pub(super) fn open(shared: &Arc<Shared>) -> Self {
        let outbox = Arc::new(Outbox::new(shared));
        Self {
            shared: Arc::clone(shared),
            id: shared.inbox.open(Arc::clone(&outbox)),
            outbox,
            pieces: VecDeque::new(),
            overtaken: BTreeSet::new(),
            principal: Principal::default(),
        }
    }

    /// Whether the next request may be read from the client.
    pub fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.outbox.poll_ready(cx)
    }

    /// Names the user of the stream. When the user loses the permission to read what a watcher watches, the watcher is
    /// cancelled. If this is never called, the watchers are cancelled when authentication is enabled.
    pub fn set_principal(&mut self, principal: Principal) {
        let is_same = match (&principal, &self.principal) {
            (Principal::User { name, .. }, Principal::User { name: before, .. }) => name == before,
            (now, before) => now == before,
        };
        if !is_same {
            self.principal = principal.clone();
            self.shared.inbox.request(Request::SetPrincipal(self.id, principal));
        }
    }

    /// Names the client in [`Hub::watchers`](super::Hub::watchers).
    pub fn set_client(&mut self, client: super::Client) {
        self.shared.inbox.request(Request::SetClient(self.id, client.into()));
    }

    /// The caller must have checked permissions. They are checked again for the user of
    /// [`set_principal`](Self::set_principal).
    pub fn create(&mut self, request: WatchCreateRequest) {
        self.request(Request::Create(self.id, request));
    }

    /// Responds to a create request that is not allowed, in order with the other responses: `created` and `canceled`
    /// with this reason, watch id −1.
    pub fn refuse(&mut self, reason: Status) {
        self.request(Request::Refuse(self.id, reason));
    }

    pub fn cancel(&mut self, watch_id: i64) {
        self.request(Request::Cancel(self.id, watch_id));
    }

    /// Requests the progress of the whole stream.
    pub fn progress(&mut self) {
        self.request(Request::Progress(self.id));
    }

    /// The client sends no more requests. The stream ends once it has no watchers.
    pub fn half_close(&mut self) {
        self.shared.inbox.request(Request::HalfClose(self.id));
    }

    /// Whether the stream ends because of [`half_close`](Self::half_close), and not because the hub has stopped.
    pub fn is_finished(&self) -> bool {
        self.outbox.is_finished()
    }

    fn request(&mut self, request: Request) {
        self.outbox.count_request();
        self.shared.inbox.request(request);
    }

    /// The next response; `None` after the last one.
    pub fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Response>> {
        self.next(|outbox| outbox.poll_pop(cx))
    }

    /// Like [`poll_next`](Self::poll_next), but `None` if there is no response at the moment.
    pub fn try_next(&mut self) -> Option<Response> {
        match self.next(Outbox::pop) {
            Poll::Ready(response) => response,
            Poll::Pending => None,
        }
    }

    fn next(&mut self, pop: impl Fn(&Outbox) -> Popped) -> Poll<Option<Response>> {
        loop {
            if let Some(piece) = self.pieces.pop_front() {
                return Poll::Ready(Some(piece));
            }
            let (response, drained) = match pop(&self.outbox) {
                Popped::Response { response, drained } => (Some(response), drained),
                Popped::Empty { drained } => (None, drained),
                Popped::Ended => return Poll::Ready(None),
            };
            if drained {
                self.shared.inbox.request(Request::Drained(self.id));
            }
            let Some(response) = response else {
                return Poll::Pending;
            };
            if self.skips(&response) {
                continue;
            }
            // A client that keeps an index by values could not tell an event without its previous pair from the creation
            // of a key, and would keep the old entry for good.
            if let Some((watcher, revision)) = response.events.last_without_prev() {
                self.cancel_overtaken(response.watch_id, watcher, revision);
                continue;
            }
            let limit = self.shared.options.fragment_bytes;
            if !response.must_split(limit) {
                return Poll::Ready(Some(response));
            }
            response.split(limit, |piece| self.pieces.push_back(piece));
        }
    }

    /// Has the watcher cancelled as compacted, in place of a deferred response that compaction has overtaken.
    pub fn withhold(&mut self, response: &Response) {
        if let Some(deferred) = response.deferred() {
            self.cancel_overtaken(response.watch_id, deferred.watcher, deferred.revision);
        }
    }

    fn cancel_overtaken(&mut self, watch_id: i64, watcher: Ticket, revision: Revision) {
        self.overtaken.insert(watch_id);
        self.shared.inbox.request(Request::Overtaken(watcher, revision));
    }

    /// Whether the response would take a client past withheld events. Progress of the whole stream does that too.
    fn skips(&mut self, response: &Response) -> bool {
        if response.canceled {
            self.overtaken.remove(&response.watch_id);
            return false;
        }
        self.overtaken.contains(&response.watch_id) || response.watch_id == -1 && !self.overtaken.is_empty()
    }

    #[cfg(test)]
    pub(super) fn queued_bytes(&self) -> usize {
        self.outbox.bytes()
    }
}

impl Drop for WatchStream {
    fn drop(&mut self) {
        self.outbox.close();
        self.shared.inbox.request(Request::Close(self.id));
    }
}
