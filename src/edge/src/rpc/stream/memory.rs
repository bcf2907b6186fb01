//! Streaming calls over bounded channels in memory, for transports other than gRPC.
//!
//! The transport creates a [`call`], passes the handler its [`Incoming`] and [`Outgoing`], and keeps [`Requests`] and
//! [`Replies`]. Messages have no gRPC prefix on either side. They are not counted here: the transport reports its calls
//! to the metrics.

use std::sync::Arc;

use bytes::{Buf, Bytes};
use quorate_types::{Code, Error, Status};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use super::{Incoming, Message, Outgoing};
use crate::rpc::payload::{PREFIX_LEN, Payload};
use crate::rpc::slow_readers::PaceLimits;
use crate::rpc::{Limits, Reply, ReplyBody};

/// Passes the client's messages to the handler. Dropping it closes the client's side.
pub struct Requests(mpsc::Sender<Bytes>);

/// Yields the handler's messages. Dropping it tells the handler that the client has disconnected.
pub struct Replies {
    messages: mpsc::Receiver<(Reply, OwnedSemaphorePermit)>,
    /// The room of the last message. A handler accounts for a message until there is room for the next one, so the room
    /// must not be free while the transport still holds the message.
    taken: Option<OwnedSemaphorePermit>,
}

/// Both sides of one call. In each direction, up to `messages_max` messages wait for the other side.
pub fn call(messages_max: usize, limits: &Limits) -> (Requests, Replies, Incoming, Outgoing) {
    let (requests, source) = mpsc::channel(messages_max);
    let (sink, replies) = mpsc::channel(messages_max);
    let sink = Sink {
        messages: sink,
        room: Arc::new(Semaphore::new(messages_max)),
        pace: PaceLimits::of(limits),
    };
    (
        Requests(requests),
        Replies {
            messages: replies,
            taken: None,
        },
        Incoming(super::Source::Memory(Source(source))),
        Outgoing(super::Sink::Memory(sink)),
    )
}

impl Requests {
    /// Waits until there is room for the next message, so that the caller holds the memory of this one until then.
    /// An error means that the handler reads no more messages.
    pub async fn send(&self, message: Bytes) -> Result<(), Status> {
        self.0.send(message).await.map_err(canceled)?;
        self.0.reserve().await.map(drop).map_err(canceled)
    }
}

impl Replies {
    /// The next message, or `None` once the handler has dropped its [`Outgoing`]. Its segments are not joined,
    /// because all watchers of an event share its bytes. Call this when you are done with the last one.
    pub async fn message(&mut self) -> Option<Reply> {
        self.taken = None;
        let (message, room) = self.messages.recv().await?;
        self.taken = Some(room);
        Some(message)
    }
}

pub(super) struct Source(mpsc::Receiver<Bytes>);

impl Source {
    pub(super) async fn message(&mut self) -> Option<Bytes> {
        self.0.recv().await
    }
}

pub(super) struct Sink {
    messages: mpsc::Sender<(Reply, OwnedSemaphorePermit)>,
    room: Arc<Semaphore>,
    pace: PaceLimits,
}

impl Sink {
    async fn pass(&self, reply: Reply) -> Result<(), Status> {
        let room = Arc::clone(&self.room).acquire_owned().await.map_err(canceled)?;
        self.messages.send((reply, room)).await.map_err(canceled)
    }

    pub(super) async fn send(&self, message: Message) -> Result<(), Status> {
        let message = match message {
            Message::One(bytes) => vec![bytes],
            Message::Segments(segments) => segments,
        };
        self.pass(Reply::Segments(message)).await
    }

    pub(super) async fn send_body(&self, body: Box<dyn ReplyBody>) -> Result<(), Status> {
        self.pass(Reply::Body(body)).await
    }

    /// Removes the prefixes.
    pub(super) async fn send_framed(&self, segments: Vec<Bytes>) -> Result<(), Status> {
        let mut rest = Payload::segments(segments);
        while rest.has_remaining() {
            let mut prefix = [0; PREFIX_LEN];
            let cut_off = || Status::new(Code::Internal, "a message is shorter than its prefix says");
            rest.try_copy_to_slice(&mut prefix).map_err(|_| cut_off())?;
            let [_, a, b, c, d] = prefix;
            let len = u32::from_be_bytes([a, b, c, d]) as usize;
            if rest.remaining() < len {
                return Err(cut_off());
            }
            let message = rest.split_front(len).into_segments();
            self.pass(Reply::Segments(message)).await?;
        }
        Ok(())
    }

    pub(super) async fn ready(&self) -> Result<(), Status> {
        // The permit is returned at once. This is the only sender, so the room stays free.
        drop(self.room.acquire().await.map_err(canceled)?);
        self.send_head()
    }

    pub(super) fn pace(&self) -> PaceLimits {
        self.pace
    }

    /// The transport sends its headers when it wants to, so this only reports a client that has disconnected.
    pub(super) fn send_head(&self) -> Result<(), Status> {
        if self.messages.is_closed() {
            Err(Error::CallerCanceled.into())
        } else {
            Ok(())
        }
    }
}

fn canceled<E>(_: E) -> Status {
    Error::CallerCanceled.into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    fn joined(reply: Option<Reply>) -> Vec<u8> {
        match reply {
            Some(Reply::Segments(segments)) => segments.concat(),
            _ => panic!("no whole message"),
        }
    }

    fn framed(message: &[u8]) -> Bytes {
        [&[0][..], &(message.len() as u32).to_be_bytes(), message]
            .concat()
            .into()
    }

    #[tokio::test]
    async fn messages_pass_in_both_directions() {
        let (requests, mut replies, mut incoming, mut outgoing) = call(4, &Limits::default());
        requests.send(Bytes::from_static(b"ask")).await.unwrap();
        drop(requests);
        assert_eq!(incoming.message().await.unwrap().unwrap(), "ask");
        assert_eq!(
            incoming.message().await.unwrap(),
            None,
            "the client has closed its side"
        );
        outgoing.send_head().unwrap();
        outgoing
            .send(vec![Bytes::from_static(b"res"), Bytes::from_static(b"ponse")])
            .await
            .unwrap();
        // The prefixes lie across the borders of the segments.
        let mut bytes = Bytes::from([framed(b"one"), framed(b""), framed(b"three")].concat());
        let segments = vec![bytes.split_to(3), bytes.split_to(7), bytes];
        outgoing.send_framed(segments, 3).await.unwrap();
        drop(outgoing);
        for message in ["response", "one", "", "three"] {
            assert_eq!(joined(replies.message().await), message.as_bytes());
        }
        assert!(replies.message().await.is_none());
    }

    #[tokio::test]
    async fn a_handler_waits_for_a_slow_client_and_learns_of_its_end() {
        let (_requests, mut replies, _incoming, mut outgoing) = call(1, &Limits::default());
        outgoing.ready().await.unwrap();
        outgoing.send(Bytes::from_static(b"first")).await.unwrap();
        assert!(outgoing.ready().now_or_never().is_none());
        assert!(outgoing.send(Bytes::from_static(b"second")).now_or_never().is_none());
        assert_eq!(joined(replies.message().await), b"first");
        assert!(outgoing.ready().now_or_never().is_none(), "the transport still has it");
        assert!(replies.message().now_or_never().is_none());
        outgoing.ready().await.unwrap();
        drop(replies);
        assert_eq!(outgoing.ready().await.unwrap_err().code, Code::Canceled);
        assert_eq!(
            outgoing.send(Bytes::from_static(b"third")).await.unwrap_err().code,
            Code::Canceled
        );
        assert_eq!(outgoing.send_head().unwrap_err().code, Code::Canceled);
    }
}
