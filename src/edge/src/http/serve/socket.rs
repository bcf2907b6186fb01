//! The connection as the HTTP library sees it. It adds what Go's server does and the library does not: lenient request
//! targets, responses to clients that have closed their side, and a close that lets the client read the last response.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_types::Status;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep};

use super::target::Position;
use crate::admission::Connection;

/// Most bytes of one read. The library doubles its buffer of 8 KiB whenever a read fills it, and keeps that memory.
const READ_BYTES: usize = 8000;
/// A closing connection discards the rest of its request until the client pauses for this long.
const LINGER_PAUSE: Duration = Duration::from_millis(500);
const LINGER_MAX: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Phase {
    #[default]
    Idle,
    /// This many bytes of a request's head have arrived.
    Head(usize),
    Busy {
        /// Whether the request is served although its client has closed its side.
        allows_half_close: bool,
    },
}

/// State shared by the socket and the service of a connection.
#[derive(Default)]
pub(super) struct State {
    pub phase: Phase,
    pub position: Position,
    /// Whether the client may still be sending a request that will not be read.
    pub lingers: bool,
    /// Whether the library has yet to learn that the client has closed its side.
    pub has_hidden_end: bool,
    is_write_blocked: bool,
}

impl State {
    /// The library drops a request when its client closes its side. That is the only sign that a watcher has left, but
    /// a client with a short request may still wait for the response.
    pub fn hides_end(&self, connection: &Connection) -> bool {
        match self.phase {
            _ if matches!(self.position, Position::Body(_)) => false,
            Phase::Busy { allows_half_close } => allows_half_close && !connection.has_long_lived_request(),
            Phase::Idle | Phase::Head(_) => self.is_write_blocked,
        }
    }
}

pub(super) struct Socket<S> {
    io: S,
    state: Arc<Mutex<State>>,
    connection: Arc<Connection>,
    /// Received bytes that the library has not read.
    escaped: Bytes,
    /// While the connection closes: the end of the client's pause, and the latest end.
    linger: Option<(Pin<Box<Sleep>>, Instant)>,
}

impl<S> Socket<S> {
    pub fn new(io: S, state: Arc<Mutex<State>>, connection: Arc<Connection>) -> Self {
        Self {
            io,
            state,
            connection,
            escaped: Bytes::new(),
            linger: None,
        }
    }

    fn record_write(&self, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        self.state.lock().is_write_blocked = written.is_pending();
        if written.is_ready() {
            self.connection.wrote();
        }
        written
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Socket<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.escaped.is_empty() {
            let mut space = [std::mem::MaybeUninit::uninit(); READ_BYTES];
            let mut read = ReadBuf::uninit(&mut space[..buf.remaining().min(READ_BYTES)]);
            ready!(Pin::new(&mut this.io).poll_read(cx, &mut read))?;
            let bytes = read.filled();
            let mut state = this.state.lock();
            if bytes.is_empty() {
                // The connection's task wakes itself when `hides_end` changes.
                state.has_hidden_end = state.hides_end(&this.connection);
                return if state.has_hidden_end {
                    Poll::Pending
                } else {
                    Poll::Ready(Ok(()))
                };
            }
            let escaped = state.position.advance(bytes);
            if state.phase == Phase::Idle {
                state.phase = Phase::Head(0);
            }
            if let Phase::Head(len) = &mut state.phase {
                *len += escaped.as_deref().unwrap_or(bytes).len();
                let buffered = this.connection.buffer_headers(*len);
                buffered.map_err(|refusal| io::Error::other(Status::from(refusal)))?;
            }
            let Some(escaped) = escaped else {
                buf.put_slice(bytes);
                return Poll::Ready(Ok(()));
            };
            this.escaped = escaped.into();
        }
        buf.put_slice(&this.escaped.split_to(this.escaped.len().min(buf.remaining())));
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Socket<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.io).poll_write(cx, buf);
        self.record_write(written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.io).poll_write_vectored(cx, bufs);
        self.record_write(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    /// The kernel resets a socket that is closed with unread bytes. Many clients read only after they have sent their
    /// whole request, and would see the reset instead of the response.
    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let (pause, latest) = match &mut this.linger {
            Some(linger) => linger,
            None => {
                ready!(Pin::new(&mut this.io).poll_shutdown(cx))?;
                let state = this.state.lock();
                if !state.lingers && !matches!(state.phase, Phase::Head(_)) {
                    return Poll::Ready(Ok(()));
                }
                let pause = Box::pin(tokio::time::sleep(LINGER_PAUSE));
                this.linger.insert((pause, Instant::now() + LINGER_MAX))
            }
        };
        let mut space = [std::mem::MaybeUninit::uninit(); 4 * READ_BYTES];
        loop {
            let mut read = ReadBuf::uninit(&mut space);
            match Pin::new(&mut this.io).poll_read(cx, &mut read) {
                Poll::Ready(Ok(())) if !read.filled().is_empty() && Instant::now() < *latest => {
                    this.connection.touch();
                    pause.as_mut().reset(Instant::now() + LINGER_PAUSE);
                }
                Poll::Ready(_) => return Poll::Ready(Ok(())),
                Poll::Pending => return pause.as_mut().poll(cx).map(Ok),
            }
        }
    }
}
