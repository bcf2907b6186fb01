//! Progress reports tell a client up to which revision it has all events. They are sent only for watchers that have got
//! everything, and go through the same outbox as the events.

use super::super::inbox::StreamId;
use super::super::outbox::QueuePosition;
use super::super::response::Response;
use super::{Dispatcher, Stream};
use quorate_types::Revision;

/// A client's request for the progress of its stream.
#[derive(Clone, Copy, Debug)]
pub(super) struct ProgressRequest {
    pub(super) stream: StreamId,
    /// The store's revision when the request arrived. It gets its response only when the dispatcher has reached this
    /// revision, so the response covers every write that was acknowledged before the request.
    pub(super) target: Revision,
}

enum Verdict {
    Report,
    /// Some watcher is behind or starts at a later revision. The request gets no response, and the client retries.
    Silent,
    /// All watchers are up to date, but history has served some of them beyond the dispatched revision. Respond when
    /// the dispatcher has reached this revision.
    WaitFor(Revision),
}

impl Dispatcher {
    /// Accepts a progress request. Watchers that are created later must not prevent the response, so a watcher that
    /// prevents it is looked for now.
    pub(super) fn request_progress(&mut self, stream: StreamId) {
        let target = self.revision();
        if self.can_report_progress(stream, target) {
            self.progress_requests.push(ProgressRequest { stream, target });
        } else {
            self.finish_progress_request(stream, Verdict::Silent);
        }
    }

    /// Responds to the requests that the stream's present watchers satisfy, because another watcher is about to be
    /// added.
    pub(super) fn reply_before_create(&mut self, stream: StreamId) {
        let mut at = 0;
        while let Some(request) = self.progress_requests.get(at).copied() {
            let can_report = request.stream == stream
                && request.target <= self.dispatched
                && matches!(self.stream_progress(stream), Verdict::Report);
            if can_report {
                self.progress_requests.remove(at);
                self.finish_progress_request(stream, Verdict::Report);
            } else {
                at += 1;
            }
        }
    }

    /// Whether the stream has watchers, all of them exist and none starts after `target`.
    fn can_report_progress(&self, stream: StreamId, target: Revision) -> bool {
        let Some(Some(stream)) = self.streams.get(stream as usize) else {
            return false;
        };
        // A watcher that compaction has ended keeps its id until the client cancels it. Until then etcd treats it as
        // one that is behind.
        let begun = |at: &Option<_>| {
            at.and_then(|at| self.watchers.get(at))
                .is_some_and(|watcher| watcher.start <= target)
        };
        !stream.ids.is_empty() && stream.ids.values().all(begun)
    }

    pub(super) fn reply_to_progress(&mut self) {
        let mut at = 0;
        while let Some(ProgressRequest { stream, target }) = self.progress_requests.get(at).copied() {
            if target > self.dispatched {
                at += 1;
                continue;
            }
            let verdict = self.stream_progress(stream);
            if let Verdict::WaitFor(revision) = verdict {
                self.progress_requests[at].target = revision;
                at += 1;
                continue;
            }
            self.progress_requests.remove(at);
            self.finish_progress_request(stream, verdict);
        }
    }

    fn finish_progress_request(&mut self, stream: StreamId, verdict: Verdict) {
        let revision = self.dispatched;
        let Some(open) = self.stream_mut(stream) else {
            return;
        };
        match verdict {
            Verdict::Report => open.outbox.reply_to_progress(Response::progress(-1, revision)),
            Verdict::Silent | Verdict::WaitFor(_) => open.outbox.settle(),
        }
        self.touch(stream);
    }

    fn stream_progress(&self, stream: StreamId) -> Verdict {
        let Some(Some(stream)) = self.streams.get(stream as usize) else {
            return Verdict::Silent;
        };
        // Compaction has ended a watcher since the request arrived; see `can_report_progress`.
        if stream.ids.values().any(Option::is_none) {
            return Verdict::Silent;
        }
        let mut watchers = stream
            .ids
            .values()
            .flatten()
            .filter_map(|at| self.watchers.get(*at))
            .peekable();
        if watchers.peek().is_none() {
            return Verdict::Silent;
        }
        let mut next = Revision::default();
        for watcher in watchers {
            if watcher.state != super::State::Synced || watcher.start > self.dispatched {
                return Verdict::Silent;
            }
            next = next.max(watcher.next);
        }
        if next > self.dispatched.next() {
            Verdict::WaitFor(Revision(next.0 - 1))
        } else {
            Verdict::Report
        }
    }

    /// Reports progress to a client that is about to log in and resume its watchers. Otherwise it would resume an idle
    /// watcher at a revision that has been compacted since.
    pub(super) fn prepare_resumption(&self, stream: &Stream) {
        let compacted = self.history.compacted();
        for watcher in stream.ids.values().flatten().filter_map(|at| self.watchers.get(*at)) {
            if watcher.start.0 <= compacted && watcher.has_all_through(self.dispatched) {
                stream
                    .outbox
                    .push_last_progress(Response::progress(watcher.id, self.dispatched));
            }
        }
    }

    /// Called once per progress interval.
    pub(super) fn notify_progress(&mut self) {
        let revision = self.dispatched;
        let Self {
            watchers,
            streams,
            touched,
            ..
        } = self;
        for (_, watcher) in watchers.iter_mut().filter(|(_, watcher)| watcher.notify) {
            if std::mem::take(&mut watcher.sent) || !watcher.has_all_through(revision) {
                continue;
            }
            let Some(Some(stream)) = streams.get_mut(watcher.stream as usize) else {
                continue;
            };
            if stream.outbox.notice(Response::progress(watcher.id, revision)).is_ok() {
                watcher.last_position = QueuePosition::default(); // later events must not join a response before the notice
                if !stream.touched {
                    stream.touched = true;
                    touched.push(watcher.stream);
                }
            }
        }
    }
}
