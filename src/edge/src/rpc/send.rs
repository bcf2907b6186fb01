//! Passes the bytes of responses to HTTP/2 as fast as the client and the connection have room.

use std::task::{Context, Poll};

use bytes::Buf;
use h2::SendStream;

use super::connection_state::ConnectionState;
use super::payload::Payload;

/// Most bytes handed to HTTP/2 in one go.
pub(crate) const CHUNK_BYTES: usize = 64 * 1024;

/// The client has reset the call, or its connection has closed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Abandoned;

/// Reserves room for `want` bytes and waits until some of it is available.
pub(crate) fn poll_room(
    stream: &mut SendStream<Payload>,
    cx: &mut Context<'_>,
    want: usize,
) -> Poll<Result<usize, Abandoned>> {
    stream.reserve_capacity(want);
    loop {
        let room = stream.capacity();
        if room > 0 {
            return Poll::Ready(Ok(room));
        }
        match stream.poll_capacity(cx) {
            Poll::Ready(Some(Ok(_))) => {}
            Poll::Ready(Some(Err(_)) | None) => return Poll::Ready(Err(Abandoned)),
            Poll::Pending => return Poll::Pending,
        }
    }
}

pub(crate) enum Unfinished {
    Abandoned,
    /// The client has stopped reading, and other responses need the memory.
    GaveWay,
}

impl From<Abandoned> for Unfinished {
    fn from(_: Abandoned) -> Self {
        Self::Abandoned
    }
}

/// [`send_pieces`] for a payload whose memory other responses may wait for.
pub(crate) async fn send_or_give_way(
    conn: &ConnectionState,
    stream: &mut SendStream<Payload>,
    mut rest: Payload,
) -> Result<(), Unfinished> {
    while rest.has_remaining() {
        let want = rest.remaining();
        let room = std::future::poll_fn(|cx| poll_room(stream, cx, want));
        let room = conn.admitted.await_client(room).await.ok_or(Unfinished::GaveWay)??;
        send_pieces(conn, stream, rest.split_front(room)).await?;
    }
    Ok(())
}

/// Sends a payload as fast as the client and the connection have room. The order of the waits is that of
/// `unary::send_at_once`.
pub(crate) async fn send_pieces(
    conn: &ConnectionState,
    stream: &mut SendStream<Payload>,
    mut rest: Payload,
) -> Result<(), Abandoned> {
    while rest.has_remaining() {
        let want = rest.remaining();
        let room = std::future::poll_fn(|cx| poll_room(stream, cx, want)).await?;
        let piece = room.min(want).min(CHUNK_BYTES);
        let lease = conn.lease(piece).await.ok_or(Abandoned)?;
        conn.admitted.wrote();
        stream
            .send_data(rest.split_front(piece).leased(lease), false)
            .map_err(|_| Abandoned)?;
    }
    Ok(())
}
