//! The JSON text of a reply, produced part by part. A part gets its memory like a piece of a gRPC response.

use std::collections::VecDeque;

use bytes::Bytes;
use quorate_edge::admission::Ticket;
use quorate_edge::rpc::{Pace, Reply, ReplyBody, Revocation};
use quorate_telemetry::latency::steps::Step;
use quorate_types::Status;
use quorate_types::schema::Message;

use super::proto_to_json::{Malformed, Writer};
use super::response::BodySender;

/// Most bytes of the message in one part. A slice of a large value fits, so no rest of it waits for the client uncounted.
pub const PIECE_BYTES: usize = 128 << 10;

pub struct LongText {
    writer: Writer,
    ready: VecDeque<Bytes>,
    body: Option<Box<dyn ReplyBody>>,
}

impl LongText {
    pub fn new(of: &'static Message, reply: Reply) -> Self {
        let len = reply.len();
        let (ready, body) = match reply {
            Reply::Message(message) => ([message].into(), None),
            Reply::Segments(segments) => (segments.into(), None),
            Reply::Body(body) => (VecDeque::new(), Some(body)),
        };
        Self {
            writer: Writer::new(of, len),
            ready,
            body,
        }
    }

    pub fn revocation(&self) -> Option<Revocation> {
        self.body.as_ref()?.revocation()
    }

    pub fn is_done(&self) -> bool {
        self.writer.is_done()
    }

    /// Appends the next part.
    pub async fn write(&mut self, text: &mut Vec<u8>) -> Result<(), Status> {
        let next = match (self.ready.pop_front(), &mut self.body) {
            (None, Some(body)) => body.next().await.transpose()?,
            (ready, _) => ready,
        };
        let Some(mut piece) = next else {
            // An empty message has no piece.
            self.writer.write(&[], text)?;
            return if self.is_done() { Ok(()) } else { Err(Malformed.into()) };
        };
        if piece.len() > PIECE_BYTES {
            self.ready.push_front(piece.split_off(PIECE_BYTES));
        }
        // Base64 makes a value a third longer.
        text.reserve(piece.len() / 2 * 3);
        Ok(self.writer.write(&piece, text)?)
    }

    /// Sends the remaining parts. Each is produced when the client has room for it, except for the first.
    pub async fn send(
        mut self,
        ticket: &Ticket,
        mut pace: Pace,
        feed: &BodySender,
        lap: impl Fn(Step),
    ) -> Result<(), Status> {
        loop {
            if self.ready.is_empty()
                && let Some(prepared) = self.body.as_mut().and_then(|body| body.prepare())
            {
                prepared.await?;
            }
            let produce = async {
                let mut text = Vec::new();
                self.write(&mut text).await.map(|()| text.into())
            };
            let part = ticket.connection().produce_piece(produce, || pace.excuse());
            let part = pace.keep(part).await??;
            lap(Step::Read);
            pace.sent(part.len());
            pace.keep(feed.send(part)).await??;
            if self.is_done() {
                lap(Step::Send);
                return Ok(());
            }
            pace.keep(feed.ready()).await??;
            lap(Step::Send);
        }
    }
}
