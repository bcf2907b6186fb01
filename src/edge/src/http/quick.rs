//! Serves the ordinary requests of HTTP/1.1 connections, which are small and use no rare features, because the library
//! takes much of their CPU. A connection with any other request is left to the library, from that request on. So all
//! rules for rare and wrong requests are the library's.
//!
//! ```text
//! idle ─► head ─► body ─► handler ─► answer ─► idle
//!          └─ unusual ─► Ended::Unusual
//! ```
//!
//! An idle connection holds no buffer. While a request is served, the connection is read until something of the next
//! request has arrived. So the handler is dropped when its client disconnects.

mod answer;
mod request;

use std::future::{Future, poll_fn};
use std::io;
use std::mem::MaybeUninit;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use bytes::{Buf, Bytes, BytesMut};
use http::HeaderValue;
use http_body::Body as _;
use quorate_runtime::pause;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::time::Sleep;

use self::answer::{Length, write_chunk_head, write_head};
use self::request::{Head, begins_wrong, end_of_head};
use super::HttpService;
use super::serve::HEAD_BYTES_MAX;
use crate::listen::Gate;
use crate::remote::PeerInfo;
use crate::stop::Stop;

/// Bytes that one read takes at most.
const READ_BYTES: usize = 4 * 1024;
/// Parts of a body are collected up to this size, and written together.
const WRITE_BYTES: usize = 16 * 1024;
/// Memory for the head of an answer.
const HEAD_BYTES: usize = 512;

/// Why a connection is not served here any more.
pub(super) enum Ended<S> {
    Closed,
    /// The next request is unusual. `unread` begins with it.
    Unusual {
        io: S,
        unread: Bytes,
    },
}

struct Connection<S> {
    io: S,
    /// Received bytes that no request has taken yet.
    unread: BytesMut,
}

#[expect(clippy::large_enum_variant, reason = "it is taken apart as soon as it is returned")]
enum Next {
    Request(Head, Body),
    Unusual,
    /// Between two requests the client has disconnected, or the server stops.
    End,
}

enum Arrived {
    /// With so many bytes.
    Head(usize),
    Unusual,
    Nothing,
}

pub(super) async fn serve<S>(
    service: &HttpService,
    gate: &mut Gate,
    io: S,
    peer: &Arc<PeerInfo>,
    header_deadline: Duration,
    stop: &Stop,
) -> io::Result<Ended<S>>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let mut connection = Connection {
        io,
        unread: BytesMut::new(),
    };
    let mut drain = pin!(stop.drain.cancelled());
    loop {
        let (head, body) = match connection.next(header_deadline, drain.as_mut()).await? {
            Next::Request(head, body) => (head, body),
            Next::Unusual => {
                return Ok(Ended::Unusual {
                    io: connection.io,
                    unread: connection.unread.freeze(),
                });
            }
            Next::End => break,
        };
        let request = head.request.map(|()| body);
        if !gate.is_open() && !service.is_early(&request) {
            let mut opens = pin!(gate.pass());
            let opened = connection.unless_gone(|cx| match opens.as_mut().poll(cx) {
                Poll::Ready(()) => Poll::Ready(true),
                Poll::Pending => drain.as_mut().poll(cx).map(|()| false),
            });
            if !opened.await? {
                break;
            }
        }
        let mut answer = service.call(request, peer);
        let answer = connection.unless_gone(|cx| answer.poll_bare(cx)).await?;
        let closes = head.closes || stop.drain.is_cancelled() || pause::is_stale();
        if connection.send(answer, closes).await? {
            break;
        }
    }
    connection.io.shutdown().await?;
    Ok(Ended::Closed)
}

impl<S: AsyncRead + AsyncWrite + Unpin> Connection<S> {
    /// Reads what has arrived. Returns 0 if the client has closed its side.
    fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let mut space = [MaybeUninit::uninit(); READ_BYTES];
        let mut read = ReadBuf::uninit(&mut space);
        ready!(Pin::new(&mut self.io).poll_read(cx, &mut read))?;
        self.unread.extend_from_slice(read.filled());
        Poll::Ready(Ok(read.filled().len()))
    }

    async fn next(&mut self, deadline: Duration, drain: Pin<&mut impl Future<Output = ()>>) -> io::Result<Next> {
        let end = match self.head_arrives(deadline, drain).await? {
            Arrived::Head(end) => end,
            Arrived::Unusual => return Ok(Next::Unusual),
            Arrived::Nothing => return Ok(Next::End),
        };
        let head = self.unread.split_to(end).freeze();
        let Some(read) = Head::read(&head) else {
            let after = std::mem::take(&mut self.unread);
            self.unread = [&head[..], &after].concat()[..].into();
            return Ok(Next::Unusual);
        };
        while self.unread.len() < read.body_bytes {
            if poll_fn(|cx| self.poll_fill(cx)).await? == 0 {
                return Ok(Next::End);
            }
        }
        let body = match read.body_bytes {
            0 => Body::empty(),
            bytes => Body::from(self.unread.split_to(bytes).freeze()),
        };
        if self.unread.is_empty() {
            // It still has the memory of this request.
            self.unread = BytesMut::new();
        }
        Ok(Next::Request(read, body))
    }

    async fn head_arrives(
        &mut self,
        deadline: Duration,
        mut drain: Pin<&mut impl Future<Output = ()>>,
    ) -> io::Result<Arrived> {
        let mut seen = 0;
        let mut timer: Option<Pin<Box<Sleep>>> = None;
        poll_fn(|cx| {
            loop {
                if let Some(end) = end_of_head(&self.unread, seen) {
                    return Poll::Ready(Ok(Arrived::Head(end)));
                }
                // The answer to a head that is too long, or begins wrong, does not wait for its end.
                if self.unread.len() >= HEAD_BYTES_MAX || seen == 0 && begins_wrong(&self.unread) {
                    return Poll::Ready(Ok(Arrived::Unusual));
                }
                seen = self.unread.len();
                match self.poll_fill(cx)? {
                    Poll::Ready(0) => return Poll::Ready(Ok(Arrived::Nothing)),
                    Poll::Ready(_) => continue,
                    Poll::Pending => {}
                }
                // The deadline begins with the first byte: between requests a connection may be idle.
                if self.unread.is_empty() {
                    return drain.as_mut().poll(cx).map(|()| Ok(Arrived::Nothing));
                }
                let timer = timer.get_or_insert_with(|| Box::pin(tokio::time::sleep(deadline)));
                return timer.as_mut().poll(cx).map(|()| {
                    tracing::debug!("request head did not arrive in time");
                    Ok(Arrived::Nothing)
                });
            }
        })
        .await
    }

    /// Waits for `work`. Fails when the client disconnects meanwhile.
    async fn unless_gone<T>(&mut self, mut work: impl FnMut(&mut Context<'_>) -> Poll<T>) -> io::Result<T> {
        poll_fn(|cx| {
            if let Poll::Ready(done) = work(cx) {
                return Poll::Ready(Ok(done));
            }
            while self.unread.is_empty() {
                if ready!(self.poll_fill(cx))? == 0 {
                    return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
                }
            }
            // The client may send more requests, but not without limit.
            Poll::Pending
        })
        .await
    }

    /// Sends an answer. Returns whether the connection is to be closed after it.
    async fn send(&mut self, (answer, allows): (Response, Option<HeaderValue>), closes: bool) -> io::Result<bool> {
        let (head, mut body) = answer.into_parts();
        let length = Length::of(&head, &body);
        let mut left = match length {
            Length::Nothing => 0,
            Length::Bytes(bytes) => bytes,
            Length::Chunks => u64::MAX,
        };
        // Of a body without a length little may come, and late: a client that waits for an event keeps this memory.
        let room = if length == Length::Chunks { 0 } else { left };
        let mut out = Vec::with_capacity(HEAD_BYTES + room.min(WRITE_BYTES as u64) as usize);
        let closes = write_head(&mut out, &head, allows.as_ref(), length, closes);
        while left > 0 {
            // What the client has not got yet is sent before waiting for more.
            let is_idle = out.is_empty();
            let frame = self.unless_gone(|cx| match Pin::new(&mut body).poll_frame(cx) {
                Poll::Pending if !is_idle => Poll::Ready(None),
                frame => frame.map(Some),
            });
            let data = match frame.await? {
                None => {
                    self.write(&mut out, Bytes::new()).await?;
                    continue;
                }
                Some(None) => break,
                Some(Some(frame)) => frame.map_err(io::Error::other)?.into_data().unwrap_or_default(),
            };
            if data.is_empty() {
                continue;
            }
            if length == Length::Chunks {
                write_chunk_head(&mut out, data.len());
            } else {
                left = left
                    .checked_sub(data.len() as u64)
                    .ok_or_else(|| io::Error::other("the body is longer than announced"))?;
            }
            if out.len() + data.len() > WRITE_BYTES {
                self.write(&mut out, data).await?;
            } else {
                out.extend_from_slice(&data);
            }
            if length == Length::Chunks {
                out.extend_from_slice(b"\r\n");
            }
        }
        match length {
            Length::Chunks => out.extend_from_slice(b"0\r\n\r\n"),
            _ if left > 0 => return Err(io::Error::other("the body is shorter than announced")),
            _ => {}
        }
        self.write(&mut out, Bytes::new()).await?;
        Ok(closes)
    }

    /// Writes the collected bytes and `more`.
    async fn write(&mut self, out: &mut Vec<u8>, more: Bytes) -> io::Result<()> {
        if more.is_empty() {
            self.io.write_all(out).await?;
        } else {
            self.io.write_all_buf(&mut (&out[..]).chain(more)).await?;
        }
        out.clear();
        self.io.flush().await
    }
}
