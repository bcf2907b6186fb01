//! Both directions of a streaming call, whatever transport carries it.
//!
//! ```text
//!              ┌─ http2:  frames of an HTTP/2 stream ─┐
//! Incoming ◄───┤                                      ├───► Outgoing
//!              └─ memory: bounded channels ───────────┘
//! ```
//!
//! * `http2` — gRPC calls, and the task that runs their handlers;
//! * [`memory`] — calls of other transports, which turn the messages into their own form.
//!
//! The transports are variants of an enum and not trait objects, because a watch sends its messages through here.

pub(super) mod http2;
pub mod memory;

use bytes::Bytes;
use quorate_types::Status;

pub use super::payload::Message;

use super::ReplyBody;
use super::slow_readers::Pace;

/// The messages received from the client.
pub struct Incoming(Source);

// Boxing the larger variant would cost each call an allocation.
#[allow(clippy::large_enum_variant)]
enum Source {
    Http2(http2::Source),
    Memory(memory::Source),
}

impl Incoming {
    /// The next message, or `None` once the client has closed its side. The future may be dropped and the method called
    /// again.
    pub async fn message(&mut self) -> Result<Option<Bytes>, Status> {
        match &mut self.0 {
            Source::Http2(source) => source.message().await,
            Source::Memory(source) => Ok(source.message().await),
        }
    }
}

/// The messages sent to the client.
pub struct Outgoing(Sink);

enum Sink {
    Http2(http2::Sink),
    Memory(memory::Sink),
}

impl Outgoing {
    /// Sends one message. Waits while the client has no room for it. An error means that the client has reset the call
    /// or disconnected.
    ///
    /// If the caller drops this future after part of the message was sent, the call can only end by a reset.
    pub async fn send(&mut self, message: impl Into<Message>) -> Result<(), Status> {
        let message = message.into();
        match &mut self.0 {
            Sink::Http2(sink) => sink.send(message).await,
            Sink::Memory(sink) => sink.send(message).await,
        }
    }

    /// Sends `count` messages in one go, each with its gRPC prefix already in front. That costs as much as one
    /// [`Outgoing::send`].
    pub async fn send_framed(&mut self, segments: Vec<Bytes>, count: usize) -> Result<(), Status> {
        match &mut self.0 {
            Sink::Http2(sink) => sink.send_framed(segments, count).await,
            Sink::Memory(sink) => sink.send_framed(segments).await,
        }
    }

    /// Sends one message that is produced while the client reads it. Fails if the client reads too slowly.
    pub async fn send_body(&mut self, body: Box<dyn ReplyBody>) -> Result<(), Status> {
        match &mut self.0 {
            Sink::Http2(sink) => sink.send_body(body).await,
            Sink::Memory(sink) => sink.send_body(body).await,
        }
    }

    /// Waits until the client has room for at least one byte, so that a handler can collect what to send as late as
    /// possible.
    pub async fn ready(&mut self) -> Result<(), Status> {
        match &mut self.0 {
            Sink::Http2(sink) => sink.ready().await,
            Sink::Memory(sink) => sink.ready().await,
        }
    }

    /// A [`Pace`] for a response of several messages that keeps a revision readable until it is sent.
    pub fn pace(&self) -> Pace {
        Pace::new(match &self.0 {
            Sink::Http2(sink) => sink.pace(),
            Sink::Memory(sink) => sink.pace(),
        })
    }

    /// Sends the response's headers before the first message, which tells the client that the call was accepted.
    pub fn send_head(&mut self) -> Result<(), Status> {
        match &mut self.0 {
            Sink::Http2(sink) => sink.send_head(),
            Sink::Memory(sink) => sink.send_head(),
        }
    }
}
