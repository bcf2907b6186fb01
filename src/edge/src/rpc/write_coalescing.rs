//! Collects what HTTP/2 writes during one turn of a connection's task, and sends it in one write and, with TLS, in one
//! record, however many responses it contains. Large payloads are not copied: they are written at once, together with
//! the bytes collected before them.
//!
//! Received bytes pass a [`FrameTracker`] and [`AuthorityFilter`] before the library reads them. Sent bytes pass the
//! [`FrameTracker`] too.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::authority::AuthorityFilter;
use super::frame_tracker::FrameTracker;

/// When more bytes than this are collected, HTTP/2 has to wait for the socket.
const HIGH_BYTES: usize = 64 * 1024;
/// A slice of at least this size is written directly, because that is cheaper than a copy.
const DIRECT_BYTES: usize = 8 * 1024;
/// A buffer that grew beyond this size is freed when it is empty.
const KEEP_BYTES: usize = 8 * 1024;
/// Slices per vectored write: the library passes at most 64, and the collected bytes are one more.
const SLICES: usize = 65;

/// The end that HTTP/2 writes to and reads from.
pub(crate) struct CorkIo<S>(Arc<Mutex<Inner<S>>>);

/// The end that the connection's task holds.
pub(crate) struct Cork<S>(Arc<Mutex<Inner<S>>>);

struct Inner<S> {
    io: S,
    out: BytesMut,
    /// Whether to collect until [`Cork::poll_drain`]. Off during the handshake, because the peer waits for each part of
    /// it.
    corked: bool,
    /// Whether `io` has unflushed bytes.
    dirty: bool,
    reads: u64,
    frames: FrameTracker,
    authorities: AuthorityFilter,
}

pub(crate) fn cork<S>(io: S, frames: FrameTracker) -> (CorkIo<S>, Cork<S>) {
    let inner = Arc::new(Mutex::new(Inner {
        io,
        out: BytesMut::new(),
        corked: false,
        dirty: false,
        reads: 0,
        frames,
        authorities: AuthorityFilter::new(),
    }));
    (CorkIo(Arc::clone(&inner)), Cork(inner))
}

impl<S: AsyncRead + AsyncWrite + Unpin> Cork<S> {
    /// Starts to collect, after the handshake.
    pub(crate) fn close(&self) {
        self.0.lock().corked = true;
    }

    /// Writes and flushes the collected bytes.
    pub(crate) fn poll_drain(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.lock().poll_drain(cx)
    }

    /// Counts the reads that returned bytes.
    pub(crate) fn reads(&self) -> u64 {
        self.0.lock().reads
    }

    /// The bytes of an incomplete header block.
    pub(crate) fn held_header_bytes(&self) -> usize {
        self.0.lock().authorities.waiting_bytes()
    }

    /// Gives access to the state of the client's frames.
    pub(crate) fn with_frames<T>(&self, look: impl FnOnce(&mut FrameTracker) -> T) -> T {
        look(&mut self.0.lock().frames)
    }

    /// The connection itself, for use after HTTP/2 has ended.
    pub(crate) fn io(&self) -> CorkIo<S> {
        self.0.lock().corked = false;
        CorkIo(Arc::clone(&self.0))
    }

    /// Appends a last frame before the connection is closed.
    pub(crate) fn append(&self, frame: &[u8]) {
        self.0.lock().out.extend_from_slice(frame);
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Inner<S> {
    fn poll_drain(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_write_out(cx, 0))?;
        if self.dirty {
            ready!(Pin::new(&mut self.io).poll_flush(cx))?;
            self.dirty = false;
        }
        Poll::Ready(Ok(()))
    }

    /// Writes until at most `keep` collected bytes remain.
    fn poll_write_out(&mut self, cx: &mut Context<'_>, keep: usize) -> Poll<io::Result<()>> {
        while self.out.len() > keep {
            let n = ready!(Pin::new(&mut self.io).poll_write(cx, &self.out))?;
            if n == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.dirty = true;
            self.out.advance(n);
        }
        if self.out.is_empty() && self.out.capacity() > KEEP_BYTES {
            self.out = BytesMut::new();
        }
        Poll::Ready(Ok(()))
    }

    /// Takes all of `slices`, or none while too many collected bytes wait for the socket.
    fn poll_accept(&mut self, cx: &mut Context<'_>, slices: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        if self.out.len() >= HIGH_BYTES {
            ready!(self.poll_write_out(cx, HIGH_BYTES / 2))?;
        }
        for slice in slices {
            self.frames.sends(slice);
        }
        let total = slices.iter().map(|slice| slice.len()).sum();
        let mut written = 0;
        if slices.iter().any(|slice| slice.len() >= DIRECT_BYTES) {
            let mut all = [IoSlice::new(&[]); SLICES];
            all[0] = IoSlice::new(&self.out);
            let used = slices.len().min(SLICES - 1);
            all[1..=used].copy_from_slice(&slices[..used]);
            // If the socket has no room, the bytes are collected below, and the drain at the end of the turn waits for
            // it.
            if let Poll::Ready(result) = Pin::new(&mut self.io).poll_write_vectored(cx, &all[..=used]) {
                let n = result?;
                if n == 0 {
                    return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
                }
                self.dirty = true;
                let of_out = n.min(self.out.len());
                self.out.advance(of_out);
                written = n - of_out;
            }
        }
        for slice in slices {
            let skip = written.min(slice.len());
            written -= skip;
            self.out.extend_from_slice(&slice[skip..]);
        }
        Poll::Ready(Ok(total))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for CorkIo<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let mut inner = self.0.lock();
        let Inner {
            io,
            reads,
            frames,
            authorities,
            corked,
            ..
        } = &mut *inner;
        if *corked && frames.is_burst() {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        let mut look = |read: &[u8]| {
            if !read.is_empty() {
                *reads += 1;
                frames.read(read);
            }
        };
        loop {
            if authorities.deliver(buf) {
                return Poll::Ready(Ok(()));
            }
            if authorities.is_waiting() {
                ready!(authorities.poll_more(io, cx, &mut look))?;
                continue;
            }
            let before = buf.filled().len();
            ready!(Pin::new(&mut *io).poll_read(cx, buf))?;
            let read = &buf.filled()[before..];
            look(read);
            let goes_on = authorities.pass(read);
            // Zero bytes mean the end of the connection. So if all bytes that were read are held back, read again
            // instead of returning zero bytes to the library.
            let is_held = goes_on == 0 && !read.is_empty();
            buf.set_filled(before + goes_on);
            if !is_held {
                return Poll::Ready(Ok(()));
            }
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for CorkIo<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.0.lock().poll_accept(cx, &[IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.0.lock().poll_accept(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut inner = self.0.lock();
        if inner.corked {
            return Poll::Ready(Ok(()));
        }
        inner.poll_drain(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut inner = self.0.lock();
        ready!(inner.poll_drain(cx))?;
        Pin::new(&mut inner.io).poll_shutdown(cx)
    }
}
