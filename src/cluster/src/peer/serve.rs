//! Serves an HTTP/2 connection that a peer has opened, and routes its calls. Links run in the task of the connection.
//! Snapshots have connections and tasks of their own.

use super::incoming_state::PeerPort;
use super::protocol::{LINK_PATH, SNAPSHOT_PATH};
use super::responder::{Progress, Responder};
use super::{frames, receive_snapshot, reverse_requests};
use bytes::Bytes;
use http::{Response, StatusCode};
use quorate_edge::listen::{Claim, Http2Port, Io, Served};
use quorate_edge::{PeerInfo, Stop};
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;
use tokio::time::Instant;
use tracing::debug;

/// A connection is closed after this long without a link or a snapshot transfer.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum number of concurrent calls on one connection. A peer opens one for its link, and one on which it accepts
/// requests itself.
const LINKS_MAX: u32 = 4;

impl Http2Port for PeerPort {
    fn serve(&self, io: Box<dyn Io>, peer: Arc<PeerInfo>, claim: Arc<Claim>, stop: Stop) -> Served {
        Box::pin(serve(self.clone(), io, peer, claim, stop))
    }
}

async fn serve(
    port: PeerPort,
    io: Box<dyn Io>,
    peer: Arc<PeerInfo>,
    claim: Arc<Claim>,
    stop: Stop,
) -> Result<(), h2::Error> {
    let opening = h2::server::Builder::new()
        .initial_window_size(port.stream_window())
        .initial_connection_window_size(frames::CONNECTION_WINDOW)
        .max_frame_size(frames::FRAME_BYTES)
        .max_concurrent_streams(LINKS_MAX)
        .max_header_list_size(16 << 10)
        .max_send_buffer_size(frames::LINK_UNSENT_BYTES)
        .handshake::<_, Bytes>(io);
    let Ok(opened) = tokio::time::timeout(IDLE_TIMEOUT, opening).await else {
        debug!("a peer did not complete the HTTP/2 handshake in time");
        return Ok(());
    };
    let mut h2 = opened?;
    let mut links: Vec<Responder> = Vec::new();
    let mut drain = pin!(stop.drain.cancelled());
    let mut draining = false;
    let mut idle = pin!(tokio::time::sleep(IDLE_TIMEOUT));
    // Each running snapshot transfer holds a clone.
    let receiving = Arc::new(());
    let offered = reverse_requests::Connection::new(port.clone());
    let is_in_use = |links: &[Responder]| links.iter().any(Responder::is_admitted) || Arc::strong_count(&receiving) > 1;
    std::future::poll_fn(|cx| {
        while idle.as_mut().poll(cx).is_ready() {
            if !is_in_use(&links) {
                debug!("closing an idle connection of a peer");
                return Poll::Ready(Ok(()));
            }
            idle.as_mut().reset(Instant::now() + IDLE_TIMEOUT);
        }
        if !draining && drain.as_mut().poll(cx).is_ready() {
            draining = true;
            offered.end();
            h2.graceful_shutdown();
        }
        loop {
            let mut progressed = false;
            links.retain_mut(|link| match link.poll(cx) {
                Poll::Pending => true,
                Poll::Ready(Progress::PollAgain) => {
                    progressed = true;
                    true
                }
                Poll::Ready(Progress::SessionEnd) => false,
            });
            match h2.poll_accept(cx) {
                Poll::Pending => {}
                Poll::Ready(None) => return Poll::Ready(Ok(())),
                Poll::Ready(Some(Err(error))) => return Poll::Ready(Err(error)),
                Poll::Ready(Some(Ok((request, mut respond)))) => {
                    progressed = true;
                    let path = request.uri().path().to_owned();
                    // A browser may hold a certificate that this port accepts, and lends it to every page.
                    let is_from_page = request.headers().contains_key(http::header::ORIGIN);
                    let body = request.into_body();
                    match path.as_str() {
                        _ if is_from_page => drop(respond.send_response(not_found(), true)),
                        LINK_PATH => links.extend(Responder::open(port.clone(), body, &mut respond)),
                        SNAPSHOT_PATH => {
                            let hold = receiving.clone();
                            let receiving = receive_snapshot::receive(port.clone(), body, respond, peer.addr);
                            stop.tasks.spawn(async move {
                                receiving.await;
                                drop(hold);
                            });
                        }
                        path => match reverse_requests::lane_of(path) {
                            Some(lane) => drop(stop.tasks.spawn(offered.accept(lane, body, respond))),
                            None => drop(respond.send_response(not_found(), true)),
                        },
                    }
                }
            }
            // At shutdown, links without pending requests are closed. Later requests can wait for the next leader.
            if draining && links.iter().all(Responder::is_idle) {
                links.drain(..).for_each(Responder::end);
            }
            if !progressed {
                if is_in_use(&links) {
                    claim.confirm();
                }
                return Poll::Pending;
            }
        }
    })
    .await
}

fn not_found() -> Response<()> {
    let mut response = Response::new(());
    *response.status_mut() = StatusCode::NOT_FOUND;
    response
}
