//! The gRPC calls between members: their paths, their headers, and how a call is opened.

use super::dial::PeerStream;
use super::frames;
use bytes::Bytes;
use h2::client::{ResponseFuture, SendRequest};
use http::{HeaderMap, HeaderValue, Request, Response};
use std::time::Duration;

pub const LINK_PATH: &str = "/quorate.peer.Peer/Link";
pub const SNAPSHOT_PATH: &str = "/quorate.peer.Peer/Snapshot";

/// The number of a request that needs no response.
pub(super) const NO_RESPONSE: u64 = 0;

/// Interval of the pings that check whether the peer is alive.
pub(super) const PING_INTERVAL: Duration = Duration::from_millis(500);

/// Opens HTTP/2 on a connection and begins a call on it. The first returned value can begin further calls.
/// At most `unsent_bytes` of a call wait for the socket.
pub(super) async fn open_call(
    io: Box<dyn PeerStream>,
    path: &'static str,
    unsent_bytes: usize,
) -> Result<
    (
        SendRequest<Bytes>,
        h2::client::Connection<Box<dyn PeerStream>, Bytes>,
        ResponseFuture,
        h2::SendStream<Bytes>,
    ),
    h2::Error,
> {
    let (mut requests, connection) = h2::client::Builder::new()
        .initial_window_size(frames::STREAM_WINDOW)
        .initial_connection_window_size(frames::CONNECTION_WINDOW)
        .max_frame_size(frames::FRAME_BYTES)
        .max_send_buffer_size(unsent_bytes)
        .enable_push(false)
        .handshake(io)
        .await?;
    let request = Request::post(format!("http://peer{path}"))
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .body(())
        .map_err(|_| h2::Error::from(h2::Reason::INTERNAL_ERROR))?;
    let (response, stream) = requests.send_request(request, false)?;
    Ok((requests, connection, response, stream))
}

pub(super) fn head() -> Response<()> {
    let mut response = Response::new(());
    let value = HeaderValue::from_static("application/grpc");
    response.headers_mut().insert(http::header::CONTENT_TYPE, value);
    response
}

pub(super) fn trailers() -> HeaderMap {
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", HeaderValue::from_static("0"));
    trailers
}
