//! Calls over a WebSocket. Each text from the client is a part of the request's body, and each line of the response is
//! a text. So one connection carries one call.

use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream;
use http::header::{AUTHORIZATION, SEC_WEBSOCKET_PROTOCOL};
use http::{HeaderMap, HeaderValue, Method};
use quorate_edge::admission::Ticket;
use quorate_edge::http::body::{RequestBody, ResponseBody};
use quorate_edge::http::websocket::{self, CloseCode, ReadError, Reader, Received, Socket, Writer};
use std::future::Future;
use std::io;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc;

/// Browsers can't set headers for a WebSocket, so the token comes as a sub-protocol: `Bearer, TOKEN`.
const BEARER: &str = "Bearer";

/// Responds to a request to open a WebSocket. `call` makes the call of the request that it gets.
pub fn accept<F>(
    request: Request<RequestBody>,
    call: impl FnOnce(Request<RequestBody>) -> F + Send + 'static,
) -> Response
where
    F: Future<Output = Response> + Send + 'static,
{
    let (mut head, body) = request.into_parts();
    let ticket = body.ticket().clone();
    let token = token(&head.headers);
    let protocol = token.is_some().then_some(BEARER);
    let request = Request::from_parts(head.clone(), ());
    websocket::accept(&request, protocol, move |socket| {
        if let Some(token) = token {
            head.headers.insert(AUTHORIZATION, token);
        }
        head.method = Method::POST;
        serve(socket, ticket, move |body| {
            Box::pin(call(Request::from_parts(head, body)))
        })
    })
}

fn token(headers: &HeaderMap) -> Option<HeaderValue> {
    let protocols = headers.get(SEC_WEBSOCKET_PROTOCOL)?.to_str().ok()?;
    let token = protocols.strip_prefix(BEARER)?.trim_start().strip_prefix(',')?;
    HeaderValue::try_from(format!("{BEARER} {}", token.trim())).ok()
}

async fn serve<F>(socket: Socket, ticket: Ticket, call: impl FnOnce(RequestBody) -> F)
where
    F: Future<Output = Response> + Send + 'static,
{
    let Socket { reader, mut writer } = socket;
    let (parts, body) = mpsc::channel(1);
    let (pings, mut pending_pings) = mpsc::channel(1);
    let body = stream::unfold(body, |mut body| async { body.recv().await.map(|part| (part, body)) });
    let body = Body::from_stream(body.map(Ok::<Bytes, io::Error>));
    let response = call(RequestBody::new(ticket.clone(), body));
    let response = async { Body::new(ResponseBody::new(response.await.into_body(), Some(ticket))) };
    // When the client closes its side, the call ends, as it does when an HTTP client disconnects.
    let closing = tokio::select! {
        closing = receive(reader, parts, pings) => closing,
        sent = send(&mut writer, response, &mut pending_pings) => sent.ok().map(|()| CloseCode::NORMAL),
    };
    if let Some(closing) = closing {
        // An error means that the client has disconnected.
        if let Ok(ping) = pending_pings.try_recv() {
            let _ = writer.pong(&ping).await;
        }
        let _ = writer.close(closing).await;
    }
}

/// Passes on what the client sends until it closes its side. `None`: it has disconnected.
async fn receive<R>(mut reader: Reader<R>, parts: mpsc::Sender<Bytes>, pings: mpsc::Sender<Bytes>) -> Option<CloseCode>
where
    R: AsyncRead + Unpin,
{
    loop {
        // A call that needs no more of the body has dropped it, which is no error.
        let _ = match reader.next().await {
            Ok(Received::Part(part)) => parts.send(part).await,
            Ok(Received::End) => parts.send(Bytes::from_static(b"\n")).await,
            Ok(Received::Ping(payload)) => pings.send(payload).await,
            Ok(Received::Close(why)) => return Some(why),
            Err(ReadError::Protocol(why)) => {
                tracing::debug!(why, "a client breaks the WebSocket protocol");
                return Some(CloseCode::PROTOCOL_ERROR);
            }
            Err(ReadError::Ended(_)) => return None,
        };
    }
}

/// Sends the lines of the response, and responds to pings meanwhile.
async fn send<W: AsyncWrite + Unpin>(
    writer: &mut Writer<W>,
    response: impl Future<Output = Body>,
    pings: &mut mpsc::Receiver<Bytes>,
) -> io::Result<()> {
    let response = stream::once(async { response.await.into_data_stream() }).flatten();
    let mut response = std::pin::pin!(response);
    let mut is_within_line = false;
    loop {
        let part = tokio::select! {
            Some(ping) = pings.recv() => {
                writer.pong(&ping).await?;
                continue;
            }
            part = response.next() => part,
        };
        let Some(part) = part.transpose().map_err(io::Error::other)? else {
            // The response to a unary call has no line break.
            return if is_within_line {
                writer.text(b"", true).await
            } else {
                Ok(())
            };
        };
        for line in part.split_inclusive(|byte| *byte == b'\n') {
            let text = line.strip_suffix(b"\n");
            is_within_line = text.is_none();
            writer.text(text.unwrap_or(line), !is_within_line).await?;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// etcd passed on tokens with the wrong prefix over a WebSocket.
    #[test]
    fn websocket_accepts_bearer_token() {
        let given = |protocols: &'static str| {
            let protocols = HeaderValue::from_static(protocols);
            let token = token(&[(SEC_WEBSOCKET_PROTOCOL, protocols)].into_iter().collect());
            token.map(|token| token.to_str().unwrap().to_owned())
        };
        assert_eq!(given("Bearer, abc.7").as_deref(), Some("Bearer abc.7"));
        assert_eq!(given("Bearer,abc.7 ").as_deref(), Some("Bearer abc.7"));
        assert_eq!(given("Bearer"), None);
        assert_eq!(given("chat, Bearer"), None);
        assert_eq!(token(&HeaderMap::new()), None);
    }
}
