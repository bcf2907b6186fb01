//! Serves one unary call, from its request message to its trailers. It runs as a future inside the connection's task,
//! so a call that finishes without waiting needs no extra task and no wake-up.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;

use bytes::Buf;
use h2::server::SendResponse;
use h2::{Reason, SendStream};
use http::StatusCode;
use quorate_types::{Code, Error, Status};
use tokio::time::Sleep;

use super::call_metrics::CallGuard;
use super::connection_state::{ConnectionState, HeaderCharge};
use super::framing::{MessageReader, ReadError};
use super::payload::Payload;
use super::reply::{Reply, ReplyBody};
use super::send::{Abandoned, Unfinished, poll_room, send_or_give_way, send_pieces};
use super::slow_readers::Pace;
use super::{Api, CallContext, Method, admit, trailers};

/// Replies up to this size are passed to HTTP/2 whole if there is room for them.
const SMALL_BYTES: usize = 16 * 1024;

/// Least size that a waiting body counts for. It covers the call itself and the state that the body needs to find its
/// bytes.
const BODY_BYTES: usize = 16 * 1024;

enum Outcome {
    Done(Result<Reply, Status>),
    Deadline,
    Abandoned,
}

pub(crate) async fn serve<A: Api>(
    api: Arc<A>,
    conn: Arc<ConnectionState>,
    method: Method,
    mut call: CallContext,
    mut reader: MessageReader,
    mut respond: SendResponse<Payload>,
    _headers: HeaderCharge,
) {
    let guard = CallGuard::start(&conn, method, &mut call);
    let ticket = reader.ticket.clone();
    let outcome = {
        let mut work = pin!(async {
            admit(&*api, method, &call, &ticket, 0).await?;
            let message = match std::future::poll_fn(|cx| reader.poll_message(cx)).await {
                Ok(Some(message)) => message,
                Ok(None) => return Err(Status::new(Code::Unknown, "EOF")),
                Err(error) => {
                    let status = read_status(&error);
                    api.refused_unread(method, &call, &status);
                    return Err(status);
                }
            };
            conn.observer.received(method, message.len());
            api.unary(method, &call, message).await
        });
        // Created only when the handler waits, because most calls have a deadline and few of them need the timer.
        let mut sleep: Pin<&mut Option<Sleep>> = pin!(None);
        std::future::poll_fn(|cx| {
            // The reset comes first, because a request and its reset arrive together after a stall. The client may have
            // written a newer value through another member by then.
            if respond.poll_reset(cx).is_ready() {
                return Poll::Ready(Outcome::Abandoned);
            }
            if let Poll::Ready(result) = work.as_mut().poll(cx) {
                return Poll::Ready(Outcome::Done(result));
            }
            if let Some(deadline) = call.deadline {
                if sleep.is_none() {
                    sleep.set(Some(tokio::time::sleep_until(deadline)));
                }
                if let Some(sleep) = sleep.as_mut().as_pin_mut() {
                    return sleep.poll(cx).map(|()| Outcome::Deadline);
                }
            }
            Poll::Pending
        })
        .await
    };
    // A client that is slow to read its response must not keep the memory of its request.
    drop(reader);
    match outcome {
        Outcome::Done(Ok(reply)) => {
            // Calls that started before the client stopped reading all produce their replies. Only a read can still be
            // refused, because a write has had its effect.
            let waits = method.has_large_responses() && conn.blocked_bytes.load(Ordering::Relaxed) > 0;
            let _unsent = match waits.then(|| ticket.charge(held_bytes(&reply))).transpose() {
                Ok(charge) => charge,
                Err(refusal) => {
                    refuse(&mut respond, &refusal.into());
                    return guard.done(Code::ResourceExhausted);
                }
            };
            let code = write(&conn, method, &call, &mut respond, reply).await;
            guard.done(code);
        }
        Outcome::Done(Err(status)) => {
            refuse(&mut respond, &status);
            guard.failed(&status);
        }
        Outcome::Deadline => {
            refuse(&mut respond, &Error::DeadlineExceeded.into());
            guard.done(Code::DeadlineExceeded);
        }
        Outcome::Abandoned => guard.done(Code::Canceled),
    }
}

/// The memory of a reply while it waits for the client. A body has reserved its own.
fn held_bytes(reply: &Reply) -> usize {
    match reply {
        Reply::Body(_) => 0,
        whole => whole.len(),
    }
}

/// Go's library uses these texts and codes for a truncated request of a unary call, and others for one of a stream.
fn read_status(error: &ReadError) -> Status {
    match error {
        ReadError::TruncatedPrefix => Status::new(Code::Unknown, "EOF"),
        ReadError::Truncated => Status::new(Code::Unknown, "unexpected EOF"),
        other => other.status(),
    }
}

fn refuse(respond: &mut SendResponse<Payload>, status: &Status) {
    // An error means that the client has reset the call or disconnected.
    let _ = respond.send_response(trailers::only(StatusCode::OK, status), true);
}

/// Counts reply bytes that wait for the client. While there are too many, the connection starts no further calls.
struct Blocked<'a> {
    conn: &'a ConnectionState,
    bytes: usize,
}

impl<'a> Blocked<'a> {
    fn new(conn: &'a ConnectionState, bytes: usize) -> Self {
        conn.blocked_bytes.fetch_add(bytes, Ordering::Relaxed);
        Self { conn, bytes }
    }
}

impl Drop for Blocked<'_> {
    fn drop(&mut self) {
        self.conn.blocked_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

async fn write(
    conn: &ConnectionState,
    method: Method,
    call: &CallContext,
    respond: &mut SendResponse<Payload>,
    reply: Reply,
) -> Code {
    let (len, message) = match reply {
        Reply::Message(bytes) => (bytes.len(), Ok(Payload::message(bytes.into()))),
        Reply::Segments(segments) => {
            let payload = Payload::message(segments.into());
            let len = payload.as_ref().map_or(0, Buf::remaining);
            (len.saturating_sub(super::payload::PREFIX_LEN), Ok(payload))
        }
        Reply::Body(body) => (body.len(), Err(body)),
    };
    let payload = match message {
        Ok(Ok(payload)) => Ok(payload),
        Err(body) if super::payload::prefix(body.len()).is_ok() => Err(body),
        Ok(Err(_)) | Err(_) => {
            let status = Status::new(Code::ResourceExhausted, "reply is longer than a message can be");
            refuse(respond, &status);
            return status.code;
        }
    };
    let Ok(mut stream) = respond.send_response(trailers::head(), false) else {
        return Code::Canceled;
    };
    let payload = match payload {
        Ok(payload) => match send_at_once(conn, &mut stream, payload) {
            // The usual case: the whole reply was sent without waiting.
            Ok(None) => {
                conn.observer.sent(method, 1, len);
                return match stream.send_trailers(trailers::ok()) {
                    Ok(()) => Code::Ok,
                    Err(_) => Code::Canceled,
                };
            }
            Ok(Some(payload)) => Ok(payload),
            Err(Abandoned) => return Code::Canceled,
        },
        Err(body) => Err(body),
    };
    // Boxed, because few replies get here, and the future of each call would have room for it.
    let sending = Box::pin(async {
        match payload {
            Ok(payload) => {
                let _blocked = Blocked::new(conn, payload.remaining());
                Ok(send_pieces(conn, &mut stream, payload).await?)
            }
            // A body produces its bytes only when they are requested, so only what it holds meanwhile counts.
            Err(body) => {
                let _blocked = Blocked::new(conn, body.held().max(BODY_BYTES));
                send_body(conn, &mut stream, body).await
            }
        }
    });
    let sent = match call.deadline {
        Some(deadline) => tokio::time::timeout_at(deadline, sending)
            .await
            .unwrap_or(Err(SendError::Deadline)),
        None => sending.await,
    };
    match sent {
        Ok(()) => {
            conn.observer.sent(method, 1, len);
            match stream.send_trailers(trailers::ok()) {
                Ok(()) => Code::Ok,
                Err(_) => Code::Canceled,
            }
        }
        Err(SendError::Abandoned) => Code::Canceled,
        Err(SendError::Deadline) => {
            stream.send_reset(Reason::CANCEL);
            Code::DeadlineExceeded
        }
        // Trailers can't follow half a message. Clients report this reason as `Unavailable`, and repeat the call.
        Err(SendError::Revoked) => {
            stream.send_reset(Reason::REFUSED_STREAM);
            Code::Unavailable
        }
        Err(SendError::Body(code)) => {
            stream.send_reset(Reason::INTERNAL_ERROR);
            code
        }
    }
}

/// Sends a small payload if the client and the connection have room for all of it now. Otherwise returns it.
///
/// All senders of replies reserve the client's window first and take the lease second. So a holder of a lease never
/// waits for the client, and leases return as the socket drains. In the other order, replies without window could hold
/// the leases that replies with window wait for, and neither would ever be sent.
fn send_at_once(
    conn: &ConnectionState,
    stream: &mut SendStream<Payload>,
    payload: Payload,
) -> Result<Option<Payload>, Abandoned> {
    let len = payload.remaining();
    if len > SMALL_BYTES {
        return Ok(Some(payload));
    }
    stream.reserve_capacity(len);
    if stream.capacity() < len {
        return Ok(Some(payload));
    }
    let Some(lease) = conn.try_lease(len) else {
        return Ok(Some(payload));
    };
    stream.send_data(payload.leased(lease), false).map_err(|_| Abandoned)?;
    Ok(None)
}

enum SendError {
    Abandoned,
    Deadline,
    Revoked,
    /// The body failed, or its length was not the announced one.
    Body(Code),
}

impl SendError {
    /// `ended` comes from the response's [`Pace`].
    fn of_pace(ended: &Status) -> Self {
        match ended.code {
            Code::Unavailable => Self::Revoked,
            code => Self::Body(code),
        }
    }
}

impl From<Abandoned> for SendError {
    fn from(_: Abandoned) -> Self {
        SendError::Abandoned
    }
}

async fn send_body(
    conn: &ConnectionState,
    stream: &mut SendStream<Payload>,
    mut body: Box<dyn ReplyBody>,
) -> Result<(), SendError> {
    let total = body.len();
    let mut left = total;
    let mut pace = Pace::new(conn.pace).revocable(body.revocation());
    loop {
        let piece = send_piece(conn, stream, &mut *body, &pace, total, left);
        let after = pace.keep(piece).await;
        let after = after.map_err(|ended| SendError::of_pace(&ended))??;
        pace.sent(left - after);
        left = after;
        if left == 0 {
            return Ok(());
        }
    }
}

/// Sends the next piece of a body of which `left` of `total` bytes are missing. Returns how many are missing
/// afterwards.
async fn send_piece(
    conn: &ConnectionState,
    stream: &mut SendStream<Payload>,
    body: &mut dyn ReplyBody,
    pace: &Pace,
    total: usize,
    left: usize,
) -> Result<usize, SendError> {
    // Request a piece only when the client can take some of it. Return the room until the piece exists, so that other
    // calls can use it.
    std::future::poll_fn(|cx| poll_room(stream, cx, 1)).await?;
    stream.reserve_capacity(0);
    if let Some(prepared) = body.prepare() {
        prepared.await.map_err(|status| SendError::Body(status.code))?;
    }
    let _producing = conn.bodies.acquire().await.map_err(|_| Abandoned)?;
    let produce = async {
        match body.next().await {
            // Refuse an empty piece: after it, `left == total` would still hold and the prefix would be sent twice.
            Some(Ok(piece)) if !piece.is_empty() => Ok(piece),
            Some(Err(status)) => Err(SendError::Body(status.code)),
            None if left == 0 => Ok(bytes::Bytes::new()),
            Some(Ok(_)) | None => Err(SendError::Body(Code::Internal)),
        }
    };
    // Boxed, because `Pace::keep` holds several copies of this future.
    let piece = Box::pin(conn.admitted.produce_piece(produce, || pace.excuse())).await?;
    let after = left.checked_sub(piece.len()).ok_or(SendError::Body(Code::Internal))?;
    let payload = if left == total {
        Payload::first_piece(total, piece).map_err(|_| SendError::Body(Code::Internal))?
    } else {
        Payload::bytes(piece)
    };
    match Box::pin(send_or_give_way(conn, stream, payload)).await {
        Ok(()) => Ok(after),
        Err(Unfinished::Abandoned) => Err(SendError::Abandoned),
        Err(Unfinished::GaveWay) => Err(SendError::of_pace(&pace.gave_way())),
    }
}
