//! A watch that goes on after its connection is lost.

use std::time::Duration;

use quorate_types::proto::etcdserverpb::watch_request::RequestUnion;
use quorate_types::proto::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};
use quorate_types::{Backoff, Error};
use tonic::{Code, Status};

use crate::client::{Client, Duplex, StreamError};

const PATH: &str = "/etcdserverpb.Watch/Watch";
/// The pause before a new stream. It doubles until a stream brings a response.
const BACKOFF: Backoff = Backoff::doubling(Duration::from_millis(10), Duration::from_secs(1));

/// The events of a key range, in order and each once. Dropping it ends the watch.
#[derive(Debug)]
pub struct Watch {
    client: Client,
    /// Creates the watch again from the first revision that was not returned yet.
    request: WatchCreateRequest,
    /// `None` between two streams.
    stream: Option<Duplex<WatchRequest, WatchResponse>>,
    /// The parts of a response that the server sends in several messages.
    fragments: Option<WatchResponse>,
    backoff: Backoff,
    resumes: bool,
    ended: bool,
    cancellation: Option<Box<WatchResponse>>,
}

impl Client {
    /// Starts a watch. When this returns, the watch sees every later change.
    pub async fn watch(&self, request: WatchCreateRequest) -> Result<Watch, Status> {
        let mut watch = Watch {
            client: self.clone(),
            request,
            stream: None,
            fragments: None,
            backoff: BACKOFF,
            resumes: true,
            ended: false,
            cancellation: None,
        };
        let created = async {
            loop {
                match watch.create().await {
                    Ok(()) => return Ok(()),
                    Err(StreamError { status, resumable }) if !resumable => return Err(status),
                    Err(_) => watch.back_off().await,
                }
            }
        };
        let created = tokio::time::timeout(self.request_timeout(), created).await;
        created.unwrap_or_else(|_| Err(self.timeout_error()))?;
        Ok(watch)
    }
}

impl Watch {
    /// Makes the watch end with its connection, for a caller that has to check the server's history before it continues.
    pub fn without_resuming(self) -> Self {
        Self { resumes: false, ..self }
    }

    /// The next events, or a progress notice without events if the request enables them. After an error, which says
    /// why the server ended the watch, there is nothing more. It can be dropped while it waits, and called again.
    pub async fn next(&mut self) -> Option<Result<WatchResponse, Status>> {
        while !self.ended {
            let Some(stream) = &mut self.stream else {
                if !self.resumes {
                    return self.end(Status::unavailable("the watch has lost its connection"));
                }
                match self.create().await {
                    Ok(()) => {}
                    Err(StreamError { status, resumable }) if !resumable => return self.end(status),
                    Err(_) => self.back_off().await,
                }
                continue;
            };
            match stream.responses.message().await {
                Ok(Some(response)) if response.canceled => {
                    let status = reason(&response);
                    self.cancellation = Some(Box::new(response));
                    return self.end(status);
                }
                Ok(Some(response)) => {
                    if let Some(whole) = self.take(response) {
                        return Some(Ok(whole));
                    }
                }
                // The server ended the stream without a reason. It is probably stopping.
                Ok(None) => {
                    self.stream = None;
                    self.back_off().await;
                }
                Err(status) => {
                    let token = stream.token.clone();
                    self.stream = None;
                    let StreamError { status, resumable } = self.client.classify_stream_error(status, &token);
                    if !resumable {
                        return self.end(status);
                    }
                    self.back_off().await;
                }
            }
        }
        None
    }

    /// The response with which the server has canceled the running watch. It has the revision of a compaction.
    pub fn cancellation(&self) -> Option<&WatchResponse> {
        self.cancellation.as_deref()
    }

    /// Requests the revision up to which the server has sent all events. [`next`](Self::next) returns that, without
    /// events. Between two streams no request is sent.
    pub async fn request_progress(&self) {
        if let Some(stream) = &self.stream {
            let request = RequestUnion::ProgressRequest(Default::default());
            let request_union = Some(request);
            // It fails if the stream has ended, and then the next one begins with what is new.
            let _ = stream.requests.send(WatchRequest { request_union }).await;
        }
    }

    /// Opens a stream and waits until the server has created the watch.
    async fn create(&mut self) -> Result<(), StreamError> {
        self.fragments = None;
        let request = WatchRequest {
            request_union: Some(RequestUnion::CreateRequest(self.request.clone())),
        };
        let mut stream = self.client.open::<_, WatchResponse>(PATH, request).await?;
        let first = match stream.responses.message().await {
            Ok(Some(first)) => first,
            Ok(None) => {
                return Err(StreamError {
                    status: Status::unavailable("the server ended the stream before it created the watch"),
                    resumable: true,
                });
            }
            Err(status) => return Err(self.client.classify_stream_error(status, &stream.token)),
        };
        if first.canceled {
            return Err(self.client.classify_stream_error(reason(&first), &stream.token));
        }
        if self.request.start_revision == 0 {
            // The watch begins after this revision, also if it is created again before the first event.
            self.request.start_revision = first.header.map_or(0, |header| header.revision) + 1;
        }
        self.stream = Some(stream);
        Ok(())
    }

    /// Adds a message to the parts. Returns the response when it is whole.
    fn take(&mut self, response: WatchResponse) -> Option<WatchResponse> {
        let is_whole = !response.fragment;
        let whole = match self.fragments.take() {
            None => response,
            Some(mut fragments) => {
                fragments.events.extend(response.events);
                fragments.fragment = response.fragment;
                fragments
            }
        };
        if !is_whole {
            self.fragments = Some(whole);
            return None;
        }
        let last = whole.events.last().and_then(|event| event.kv.as_ref());
        let seen = match last {
            Some(kv) => kv.mod_revision,
            // A progress notice: the server has sent all events up to this revision.
            None => whole.header.as_ref().map_or(0, |header| header.revision),
        };
        self.request.start_revision = self.request.start_revision.max(seen + 1);
        self.backoff.reset();
        Some(whole)
    }

    async fn back_off(&mut self) {
        tokio::time::sleep(self.backoff.peek()).await;
        // Only now, so that a caller that gives up during the pause does not make the next one longer.
        self.backoff.next_delay();
    }

    fn end(&mut self, status: Status) -> Option<Result<WatchResponse, Status>> {
        self.ended = true;
        self.stream = None;
        Some(Err(status))
    }
}

/// The reason why the server ended a watch.
fn reason(response: &WatchResponse) -> Status {
    if response.compact_revision != 0 {
        return Status::out_of_range(Error::Compacted.text());
    }
    let reason = &response.cancel_reason[..];
    // Some versions of etcd send the error as Go prints it.
    let reason = match reason.strip_prefix("rpc error: code = ") {
        Some(rest) => rest.split_once(" desc = ").map_or(reason, |(_code, text)| text),
        None => reason,
    };
    match reason {
        "" => Status::new(Code::Cancelled, Error::WatchCanceled.text()),
        text => {
            let known = Error::ALL.iter().find(|error| error.text() == text);
            let code = known.map_or(Code::Unknown, |error| Code::from(i32::from(error.code().number())));
            Status::new(code, text)
        }
    }
}
