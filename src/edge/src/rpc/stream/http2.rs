//! Streaming gRPC calls on HTTP/2, and the task that runs their handlers.
//!
//! [`Sink`], which the handler owns, and the task around the handler, which watches for the client's reset, share the
//! sending half. HTTP/2 keeps only one waker per stream for both events, capacity and reset, so it wakes only the one
//! that polled last. [`SendHalf`] then wakes the other.

use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::{Buf, Bytes};
use h2::server::SendResponse;
use h2::{Reason, SendStream};
use http::StatusCode;
use parking_lot::Mutex;
use quorate_types::{Code, Error, Status};
use tokio::time::Sleep;

use super::{Incoming, Message, Outgoing};
use crate::rpc::call_metrics::CallGuard;
use crate::rpc::connection_state::{ConnectionState, HeaderCharge};
use crate::rpc::framing::MessageReader;
use crate::rpc::payload::{PREFIX_LEN, Payload};
use crate::rpc::send::{Abandoned, CHUNK_BYTES, poll_room};
use crate::rpc::slow_readers::{Pace, PaceLimits};
use crate::rpc::{Api, CallContext, Kind, Method, ReplyBody, admit, resumable, trailers};

/// Estimated memory that a stream takes beyond that of a unary call.
const STREAM_BYTES: usize = 2 << 10;

/// The frames received from the client.
pub(super) struct Source {
    reader: MessageReader,
    method: Method,
    conn: Arc<ConnectionState>,
    received: u64,
}

impl Source {
    pub(super) async fn message(&mut self) -> Result<Option<Bytes>, Status> {
        match std::future::poll_fn(|cx| self.reader.poll_message(cx)).await {
            Ok(Some(message)) => {
                self.received += 1;
                self.conn.observer.received(self.method, message.len());
                Ok(Some(message))
            }
            Ok(None) if self.received == 0 && self.method.kind() == Kind::ServerStream => Err(Status::new(
                Code::Internal,
                "cardinality violation: received no request message from non-client-streaming RPC",
            )),
            Ok(None) => Ok(None),
            Err(error) => Err(error.status()),
        }
    }
}

/// The frames sent to the client.
pub(super) struct Sink {
    half: Arc<SendHalf>,
    conn: Arc<ConnectionState>,
    method: Method,
}

impl Sink {
    pub(super) async fn send(&self, message: Message) -> Result<(), Status> {
        let len = message.len();
        let payload = Payload::message(message).map_err(|_| Status::new(Code::Internal, "reply is too long"))?;
        self.check_between_messages()?;
        self.send_part(payload, false).await?;
        self.conn.observer.sent(self.method, 1, len);
        Ok(())
    }

    pub(super) async fn send_framed(&self, segments: Vec<Bytes>, count: usize) -> Result<(), Status> {
        let payload = Payload::segments(segments);
        let len = payload.remaining() - count * PREFIX_LEN;
        self.check_between_messages()?;
        self.send_part(payload, false).await?;
        self.conn.observer.sent(self.method, count, len);
        Ok(())
    }

    pub(super) async fn send_body(&self, mut body: Box<dyn ReplyBody>) -> Result<(), Status> {
        let total = body.len();
        let too_long = |_| Status::new(Code::ResourceExhausted, "reply is longer than a message can be");
        let mismatched = || Status::new(Code::Internal, "a message does not have its announced length");
        let prefix = Payload::first_piece(total, Bytes::new()).map_err(too_long)?;
        let mut pace = Pace::new(self.conn.pace).revocable(body.revocation());
        self.check_between_messages()?;
        pace.keep(self.send_part(prefix, total > 0)).await??;
        let mut left = total;
        while left > 0 {
            pace.keep(self.ready()).await??;
            let produce = async { body.next().await.ok_or_else(mismatched)? };
            let piece = self.conn.admitted.produce_piece(produce, || pace.excuse());
            let piece = pace.keep(piece).await??;
            let len = piece.len();
            left = left.checked_sub(len).ok_or_else(mismatched)?;
            pace.keep(self.send_or_give_way(piece, left > 0, &pace)).await??;
            pace.sent(len);
        }
        self.conn.observer.sent(self.method, 1, total);
        Ok(())
    }

    /// [`Sink::send_part`] for a piece whose memory other responses may wait for.
    async fn send_or_give_way(&self, mut rest: Bytes, more: bool, pace: &Pace) -> Result<(), Status> {
        while !rest.is_empty() {
            let room = self.conn.admitted.await_client(self.room(rest.len())).await;
            let room = room.ok_or_else(|| pace.gave_way())??;
            let part = rest.split_to(room.min(rest.len()));
            self.send_part(Payload::bytes(part), more || !rest.is_empty()).await?;
        }
        Ok(())
    }

    fn check_between_messages(&self) -> Result<(), Status> {
        if self.half.state.lock().mid_message {
            return Err(Status::new(
                Code::Internal,
                "an earlier message of this call was sent in part only",
            ));
        }
        Ok(())
    }

    /// `more`: the message goes on after these bytes.
    async fn send_part(&self, mut rest: Payload, more: bool) -> Result<(), Status> {
        while rest.has_remaining() {
            let room = self.room(rest.remaining()).await?;
            let piece = room.min(rest.remaining()).min(CHUNK_BYTES);
            let mut unused = UnusedRoom(Some(&self.half));
            let lease = self.conn.lease(piece).await.ok_or(Error::CallerCanceled)?;
            unused.0 = None;
            self.conn.admitted.wrote();
            let part = rest.split_front(piece).leased(lease);
            self.half.send(part, more || rest.has_remaining())?;
        }
        Ok(())
    }

    pub(super) async fn ready(&self) -> Result<(), Status> {
        self.room(1).await?;
        // Return the room, because this handler may have nothing to send for a long time. The first stream to send
        // takes it.
        self.half.give_back_room();
        Ok(())
    }

    pub(super) fn pace(&self) -> PaceLimits {
        self.conn.pace
    }

    pub(super) fn send_head(&self) -> Result<(), Status> {
        self.half
            .state
            .lock()
            .open()
            .map(|_| ())
            .map_err(|Abandoned| Error::CallerCanceled.into())
    }

    async fn room(&self, want: usize) -> Result<usize, Status> {
        let _waiting = Waiting(&self.half);
        std::future::poll_fn(|cx| self.half.poll_room(cx, want))
            .await
            .map_err(|Abandoned| Error::CallerCanceled.into())
    }
}

enum Side {
    /// Nothing was sent yet.
    Head(SendResponse<Payload>),
    /// The response's headers were sent.
    Body(SendStream<Payload>),
    Closed,
}

struct SendState {
    side: Side,
    /// Whether [`Sink`] waits for room. HTTP/2 then holds the waker of that wait.
    room_wanted: bool,
    /// Whether a message, or several that were sent together, have been sent in part only.
    mid_message: bool,
    /// Whether a whole message was sent.
    has_responded: bool,
    /// Waker of the task around the handler.
    owner: Option<Waker>,
}

struct SendHalf {
    state: Mutex<SendState>,
}

impl SendState {
    fn open(&mut self) -> Result<&mut SendStream<Payload>, Abandoned> {
        if let Side::Head(respond) = &mut self.side {
            match respond.send_response(trailers::head(), false) {
                Ok(stream) => self.side = Side::Body(stream),
                Err(_) => self.side = Side::Closed,
            }
        }
        match &mut self.side {
            Side::Body(stream) => Ok(stream),
            Side::Head(_) | Side::Closed => Err(Abandoned),
        }
    }
}

impl SendHalf {
    fn new(respond: SendResponse<Payload>) -> Self {
        Self {
            state: Mutex::new(SendState {
                side: Side::Head(respond),
                room_wanted: false,
                mid_message: false,
                has_responded: false,
                owner: None,
            }),
        }
    }

    fn poll_room(&self, cx: &mut Context<'_>, want: usize) -> Poll<Result<usize, Abandoned>> {
        let mut state = self.state.lock();
        let room = match state.open() {
            Ok(stream) => poll_room(stream, cx, want),
            Err(error) => Poll::Ready(Err(error)),
        };
        let waited = std::mem::replace(&mut state.room_wanted, room.is_pending());
        // Wake the owner after a reset, which it must handle, and after a wait, because it must watch for a reset
        // again. Usually the owner is the current task.
        if (waited || matches!(room, Poll::Ready(Err(Abandoned))))
            && room.is_ready()
            && let Some(owner) = state.owner.as_ref().filter(|owner| !owner.will_wake(cx.waker()))
        {
            owner.wake_by_ref();
        }
        room
    }

    fn send(&self, part: Payload, more: bool) -> Result<(), Error> {
        let mut state = self.state.lock();
        state.mid_message = more;
        state.has_responded |= !more;
        let stream = state.open().map_err(|Abandoned| Error::CallerCanceled)?;
        stream.send_data(part, false).map_err(|_| Error::CallerCanceled)
    }

    /// Returns the room that was reserved for this stream and not used, so that other calls can have it.
    fn give_back_room(&self) {
        if let Side::Body(stream) = &mut self.state.lock().side {
            stream.reserve_capacity(0);
        }
    }

    /// Ready when the client has reset the call. While [`Sink`] waits for room, this leaves HTTP/2's only waker to
    /// it.
    fn poll_abandoned(&self, cx: &mut Context<'_>) -> Poll<()> {
        let mut state = self.state.lock();
        if state.owner.as_ref().is_none_or(|owner| !owner.will_wake(cx.waker())) {
            state.owner = Some(cx.waker().clone());
        }
        if state.room_wanted {
            return Poll::Pending;
        }
        match &mut state.side {
            Side::Head(respond) => respond.poll_reset(cx).map(|_| ()),
            Side::Body(stream) => stream.poll_reset(cx).map(|_| ()),
            Side::Closed => Poll::Ready(()),
        }
    }

    /// Ends the call with `status`.
    fn finish(&self, status: Result<(), &Status>) {
        let mut state = self.state.lock();
        let mid_message = state.mid_message;
        // Errors below mean that the client has reset the call or disconnected, so no response can reach it.
        match std::mem::replace(&mut state.side, Side::Closed) {
            Side::Body(mut stream) if mid_message => stream.send_reset(Reason::INTERNAL_ERROR),
            Side::Body(mut stream) => {
                let _ = stream.send_trailers(status.map_or_else(trailers::of, |()| trailers::ok()));
            }
            Side::Head(mut respond) => {
                let ok = Status::new(Code::Ok, "");
                let only = trailers::only(StatusCode::OK, status.err().unwrap_or(&ok));
                let _ = respond.send_response(only, true);
            }
            Side::Closed => {}
        }
    }

    fn close(&self) {
        self.state.lock().side = Side::Closed;
    }
}

/// A wait for room. When the wait is abandoned, this returns the room and wakes the task around the handler, which must
/// watch for a reset again.
struct Waiting<'a>(&'a SendHalf);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        if !std::mem::take(&mut state.room_wanted) {
            return;
        }
        if let Side::Body(stream) = &mut state.side {
            stream.reserve_capacity(0);
        }
        if let Some(owner) = &state.owner {
            owner.wake_by_ref();
        }
    }
}

/// Reserved room that returns to other calls if the wait for a lease is abandoned.
struct UnusedRoom<'a>(Option<&'a SendHalf>);

impl Drop for UnusedRoom<'_> {
    fn drop(&mut self) {
        if let Some(half) = self.0 {
            half.give_back_room();
        }
    }
}

enum Outcome {
    Done(Result<(), Status>),
    Deadline,
    Abandoned,
}

/// Runs the handler of one streaming call until it ends, the deadline passes or the client resets the call.
pub(in crate::rpc) async fn serve<A: Api>(
    api: Arc<A>,
    conn: Arc<ConnectionState>,
    method: Method,
    mut call: CallContext,
    reader: MessageReader,
    respond: SendResponse<Payload>,
    _headers: HeaderCharge,
) {
    let mut guard = CallGuard::start(&conn, method, &mut call);
    let half = Arc::new(SendHalf::new(respond));
    let ticket = reader.ticket.clone();
    if let Err(status) = admit(&*api, method, &call, &ticket, STREAM_BYTES).await {
        let status = resumable(method, status);
        half.finish(Err(&status));
        return guard.failed(&status);
    }
    let incoming = Source {
        reader,
        method,
        conn: Arc::clone(&conn),
        received: 0,
    };
    let outgoing = Sink {
        half: Arc::clone(&half),
        conn: Arc::clone(&conn),
        method,
    };
    let incoming = Incoming(super::Source::Http2(incoming));
    let outgoing = Outgoing(super::Sink::Http2(outgoing));
    let mut deadline: std::pin::Pin<&mut Option<Sleep>> = pin!(call.deadline.map(tokio::time::sleep_until));
    let mut work = pin!(api.stream(method, call, incoming, outgoing));
    let outcome = std::future::poll_fn(|cx| {
        if let Poll::Ready(result) = work.as_mut().poll(cx) {
            return Poll::Ready(Outcome::Done(result));
        }
        if half.poll_abandoned(cx).is_ready() {
            return Poll::Ready(Outcome::Abandoned);
        }
        match deadline.as_mut().as_pin_mut() {
            Some(sleep) => sleep.poll(cx).map(|()| Outcome::Deadline),
            None => Poll::Pending,
        }
    })
    .await;
    guard.has_responded = half.state.lock().has_responded;
    match outcome {
        Outcome::Done(Ok(())) => {
            half.finish(Ok(()));
            guard.done(Code::Ok);
        }
        Outcome::Done(Err(status)) => {
            let status = resumable(method, status);
            half.finish(Err(&status));
            guard.failed(&status);
        }
        Outcome::Deadline => {
            half.finish(Err(&Error::DeadlineExceeded.into()));
            guard.done(Code::DeadlineExceeded);
        }
        Outcome::Abandoned => {
            half.close();
            guard.done(Code::Canceled);
        }
    }
}
