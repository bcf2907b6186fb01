//! Requests on connections that the responding member opened. It may be a member that can dial others but can't be
//! dialled.
//!
//! ```text
//!   dials:  lane ══ connection ══► listener        link: the dialler sends requests
//!             └──── a second call ────► Offers ──► lane of the listener, which sends requests while it can't dial
//! ```
//!
//! The second call begins with the dialler's hello. Then the listener sends its requests in the response stream, and
//! the dialler responds in the request stream. The listener's first request is a hello, as on every link. A member that
//! does not know this call refuses it, and the link works without it.

use super::frames::{self, Reader};
use super::incoming_state::PeerPort;
use super::protocol::head;
use super::responder;
use super::reverse_streams::Offered;
use bytes::Bytes;
use h2::RecvStream;
use h2::client::SendRequest;
use h2::server::SendResponse;
use http::{Request, StatusCode};
use quorate_raft::peer::Lane;
use quorate_types::proto::quorate::peer::Hello;
use std::time::Duration;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tracing::debug;

const CONTROL: &str = "/quorate.peer.Peer/AskControl";
const LOG: &str = "/quorate.peer.Peer/AskLog";

/// How long a peer that offers a stream may take to send its hello.
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);

/// The streams offered on one connection. They are dropped when it ends, because an open stream would keep it open.
pub struct Connection {
    port: PeerPort,
    closing: CancellationToken,
}

impl Connection {
    pub fn new(port: PeerPort) -> Self {
        let closing = CancellationToken::new();
        Self { port, closing }
    }

    pub fn end(&self) {
        self.closing.cancel();
        self.port.offers.remove_closed();
    }

    /// Accepts an offered stream and keeps it until it is needed.
    pub fn accept(
        &self,
        lane: Lane,
        body: RecvStream,
        respond: SendResponse<Bytes>,
    ) -> impl Future<Output = ()> + Send + use<> {
        accept(self.port.clone(), self.closing.clone(), lane, body, respond)
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.end();
    }
}

pub fn lane_of(path: &str) -> Option<Lane> {
    match path {
        CONTROL => Some(Lane::Control),
        LOG => Some(Lane::Log),
        _ => None,
    }
}

async fn accept(
    port: PeerPort,
    closing: CancellationToken,
    lane: Lane,
    body: RecvStream,
    mut respond: SendResponse<Bytes>,
) {
    let mut responses = Reader::new(body);
    let Ok(Some(Ok(hello))) = timeout(HELLO_TIMEOUT, responses.next::<Hello>()).await else {
        return;
    };
    // Dropping the stream is enough, because the peer gets the reason on the link that it opened.
    if port.service().and_then(|service| service.admit(&hello)).is_err() {
        return;
    }
    if let Ok(requests) = respond.send_response(head(), false) {
        let offered = Offered {
            requests,
            responses,
            closing,
        };
        port.offers.put(hello.from, lane, offered);
        port.offers.remove_closed();
    }
}

/// The dialling side: responds to the requests that the listener sends on this connection, until the stream ends.
pub async fn offer(port: PeerPort, lane: Lane, hello: Hello, connection: SendRequest<Bytes>) {
    let path = match lane {
        Lane::Control => CONTROL,
        Lane::Log => LOG,
    };
    let request = Request::post(format!("http://peer{path}"))
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .body(());
    let (Ok(request), Ok(mut connection)) = (request, connection.ready().await) else {
        return;
    };
    let Ok((response, mut responses)) = connection.send_request(request, false) else {
        return;
    };
    if responses.send_data(frames::frame(&hello), false).is_err() {
        return;
    }
    match response.await {
        Ok(response) if response.status() == StatusCode::OK => {
            responder::run(port, response.into_body(), responses).await
        }
        // The peer runs a version without this call.
        refused => debug!(?refused, "a peer does not support reverse requests"),
    }
}
