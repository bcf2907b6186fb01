//! The responses of unary handlers.

use std::pin::Pin;

use bytes::Bytes;
use quorate_types::Status;

use super::slow_readers::Revocation;

/// See [`ReplyBody::prepare`].
pub type PrepareFuture<'a> = Pin<Box<dyn Future<Output = Result<(), Status>> + Send + 'a>>;
/// A future for the next piece of a [`ReplyBody`].
pub type PieceFuture<'a> = Pin<Box<dyn Future<Output = Option<Result<Bytes, Status>>> + Send + 'a>>;

/// The response to a unary call.
pub enum Reply {
    /// One encoded message. Suitable for up to some tens of KiB.
    Message(Bytes),
    /// One encoded message in several buffers. They are sent in order and not copied together.
    Segments(Vec<Bytes>),
    /// One encoded message that is produced while the client reads it.
    Body(Box<dyn ReplyBody>),
}

impl Reply {
    /// Length of the encoded message.
    pub fn len(&self) -> usize {
        match self {
            Reply::Message(bytes) => bytes.len(),
            Reply::Segments(segments) => segments.iter().map(Bytes::len).sum(),
            Reply::Body(body) => body.len(),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The first bytes of the message, or all of a [`Reply::Message`].
    pub fn head(&self) -> &[u8] {
        match self {
            Reply::Message(bytes) => bytes,
            Reply::Segments(segments) => segments.first().map_or(&[], |first| first),
            Reply::Body(body) => body.head(),
        }
    }
}

impl From<Bytes> for Reply {
    fn from(message: Bytes) -> Self {
        Reply::Message(message)
    }
}

/// An encoded message whose length is known before its bytes are produced.
pub trait ReplyBody: Send {
    /// Length of the whole message; the pieces must add up to exactly this.
    fn len(&self) -> usize;

    fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The first bytes of the message, as far as they are ready. Or, for the audit log, all of it without its pairs.
    fn head(&self) -> &[u8] {
        &[]
    }

    /// Bytes that it holds in memory until it is sent, roughly. They count as waiting for the client.
    fn held(&self) -> usize {
        0
    }

    fn revocation(&self) -> Option<Revocation> {
        None
    }

    /// What the next piece has to wait for, if that may be memory of other bodies. A caller that lets bodies take turns
    /// awaits this outside of the turn, because those bodies free the memory in their turns.
    fn prepare(&mut self) -> Option<PrepareFuture<'_>> {
        None
    }

    /// The next piece, or `None` after the last one. Called only when the client has room for more. Pieces should have
    /// 16 to 256 KiB. An error resets the call, because part of the message has already been sent.
    fn next(&mut self) -> PieceFuture<'_>;
}
