//! Serves requests that are not gRPC on HTTP/2 connections with TLS.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::body::Body;
use bytes::Bytes;
use h2::server::SendResponse;
use h2::{Reason, RecvStream};
use http::header::CONTENT_LENGTH;
use http::{HeaderValue, Request, Response, StatusCode};
use http_body::{Body as HttpBody, Frame, SizeHint};
use http_body_util::BodyExt;

use super::connection_state::{ConnectionState, HeaderCharge};
use super::payload::Payload;
use super::send::{CHUNK_BYTES, Unfinished, send_or_give_way};
use crate::admission::{Refusal, Ticket};
use crate::http::body::{ResponseBody, drain};
use crate::http::{HttpService, RequestBody};
use crate::peer_info::PeerInfo;

/// Waits for a free permit and serves one request. Errors are ignored, because they mean that the client has
/// disconnected.
pub(crate) async fn serve(
    service: HttpService,
    conn: Arc<ConnectionState>,
    admitted: Result<Ticket, Refusal>,
    request: Request<RecvStream>,
    mut respond: SendResponse<Payload>,
    _headers: HeaderCharge,
) {
    let turns = if service.has_handler(request.uri().path()) {
        &conn.http_streams
    } else {
        &conn.http
    };
    // The permit is held until the response has been sent.
    let mut turn = None;
    let response = {
        let mut future = pin!(async {
            let ticket = match admitted.clone() {
                Ok(ticket) => ticket,
                Err(refusal) => return service.refuse(request.uri().path(), refusal),
            };
            turn = turns.acquire().await.ok();
            let announced = request.headers().get(CONTENT_LENGTH);
            let remaining = announced.and_then(|len| len.to_str().ok()?.parse().ok());
            let request = request.map(|stream| RequestBody::new(ticket, Body::new(Http2Body { stream, remaining })));
            respond_after_upload(&service, request, &conn.peer).await
        });
        // The reset comes first, so that a request that arrives together with its reset is not executed.
        std::future::poll_fn(|cx| match respond.poll_reset(cx) {
            Poll::Ready(_) => Poll::Ready(None),
            Poll::Pending => future.as_mut().poll(cx).map(Some),
        })
        .await
    };
    let Some(response) = response else { return };
    let (mut parts, body) = response.into_parts();
    let mut body = ResponseBody::new(body, admitted.ok());
    if let Some(len) = body.size_hint().exact()
        && !parts.headers.contains_key(CONTENT_LENGTH)
    {
        parts.headers.insert(CONTENT_LENGTH, HeaderValue::from(len));
    }
    let empty = body.is_end_stream();
    let Ok(mut stream) = respond.send_response(Response::from_parts(parts, ()), empty) else {
        return;
    };
    if empty {
        return;
    }
    loop {
        // The next part may be produced much later, so watch for a reset meanwhile.
        let mut next = body.frame();
        let frame = std::future::poll_fn(|cx| match Pin::new(&mut next).poll(cx) {
            Poll::Ready(frame) => Poll::Ready(Ok(frame)),
            Poll::Pending => stream.poll_reset(cx).map(Err),
        });
        let frame = match frame.await {
            Ok(Some(frame)) => frame,
            Ok(None) => break,
            Err(_reset) => return,
        };
        let Ok(frame) = frame else {
            return stream.send_reset(Reason::INTERNAL_ERROR);
        };
        let mut data = frame.into_data().unwrap_or_default();
        while !data.is_empty() {
            let piece = data.split_to(data.len().min(CHUNK_BYTES));
            let sending = send_or_give_way(&conn, &mut stream, Payload::bytes(piece));
            match tokio::time::timeout(conn.pace.stall, sending).await {
                Ok(Ok(())) => conn.admitted.wrote(),
                Ok(Err(Unfinished::Abandoned)) => return,
                Ok(Err(Unfinished::GaveWay)) | Err(_) => return stream.send_reset(Reason::CANCEL),
            }
        }
    }
    let _ = stream.send_data(Payload::bytes(Bytes::new()), true);
    drop(turn);
}

/// A response that overtakes the end of its request is followed by a reset. That is correct HTTP/2, but some releases
/// of curl then report the reset and drop the response.
async fn respond_after_upload(
    service: &HttpService,
    mut request: Request<RequestBody>,
    peer: &Arc<PeerInfo>,
) -> Response<Body> {
    let rest = request.body_mut().return_rest();
    let response = service.call(request, peer).await;
    let is_overloaded = response.status() == StatusCode::TOO_MANY_REQUESTS;
    if !is_overloaded && let Some(rest) = rest.and_then(|mut rest| rest.try_recv().ok()) {
        Box::pin(drain(rest)).await;
    }
    response
}

/// A request body that lets the client send more as it is read.
struct Http2Body {
    stream: RecvStream,
    /// The remaining bytes of the announced length.
    remaining: Option<u64>,
}

impl HttpBody for Http2Body {
    type Data = Bytes;
    type Error = h2::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, h2::Error>>> {
        self.stream.poll_data(cx).map(|next| {
            next.map(|data| {
                let data = data?;
                self.stream.flow_control().release_capacity(data.len())?;
                self.remaining = self.remaining.map(|len| len.saturating_sub(data.len() as u64));
                Ok(Frame::data(data))
            })
        })
    }

    fn size_hint(&self) -> SizeHint {
        self.remaining.map(SizeHint::with_exact).unwrap_or_default()
    }

    fn is_end_stream(&self) -> bool {
        self.stream.is_end_stream()
    }
}
