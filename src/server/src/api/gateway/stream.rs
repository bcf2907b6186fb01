//! Streaming calls: each value of the body is a request, and each message of the handler is a line of the response.

use bytes::Bytes;
use quorate_edge::admission::Ticket;
use quorate_edge::http::RequestBody;
use quorate_edge::rpc::local::CallMetrics;
use quorate_edge::rpc::stream::memory::{self as in_memory, Replies, Requests};
use quorate_edge::rpc::{Kind, Reply, ReplyBody};
use quorate_types::schema::Message;
use quorate_types::{Code, Error, Status};

use super::long_text::{LongText, PIECE_BYTES};
use super::proto_to_json::{Malformed, Writer};
use super::request::{self, Decoder};
use super::response::BodySender;
use super::{Call, Gateway, PART_BYTES};
use crate::reclaim::long_reads::unless_revoked;

/// The line of a message up to this length needs no reserved memory.
const SMALL_BYTES: usize = 2 << 10;

const LINE_START: &[u8] = b"{\"result\":";
const LINE_END: &[u8] = b"}\n";

impl Gateway {
    pub(super) async fn stream(&self, call: Call, body: RequestBody, feed: BodySender) -> Result<(), Status> {
        let rpc = &self.0.rpc;
        let _permit = self.acquire_permit(&call.context).await?;
        let mut counted = rpc.begin(call.method, &call.context);
        let (requests, replies, incoming, outgoing) = in_memory::call(1, rpc.limits());
        // An error of the handler is not one of this block, because its last messages are still to be sent.
        let handled = async {
            Ok(tokio::select! {
                ended = rpc.stream(call.method, call.context.clone(), incoming, outgoing) => ended,
                // The client may close its side and still wait for responses.
                Err(error) = send_requests(call.decoder(rpc), body, requests, &counted) => {
                    let status = error.of_stream();
                    rpc.refused_unread(call.method, &call.context, &status);
                    Err(status)
                }
                () = self.0.stopping.cancelled() => Err(Error::Stopped.into()),
            })
        };
        let ended = tokio::try_join!(handled, self.send_lines(&call, replies, &feed, &counted));
        let ended = ended.and_then(|(ended, ())| ended);
        counted.ended(ended.as_ref().err());
        ended
    }

    /// Sends a line for each message of the handler, until the handler has ended.
    async fn send_lines(
        &self,
        call: &Call,
        mut replies: Replies,
        feed: &BodySender,
        counted: &CallMetrics,
    ) -> Result<(), Status> {
        let too_slow = |_| Status::new(Code::DeadlineExceeded, "the response was read too slowly");
        while let Some(message) = replies.message().await {
            counted.sent(message.len());
            let room = tokio::time::timeout(self.0.rpc.limits().stall_deadline, feed.ready());
            let read = self
                .member()
                .and_then(|member| member.reclaimer.reads.hold(message.len()));
            unless_revoked(read.as_ref(), room).await?.map_err(too_slow)??;
            drop(read);
            let (of, ticket) = (call.of.output, &call.ticket);
            let line = match message {
                Reply::Message(message) => line(of, &[message], ticket).await?,
                Reply::Segments(segments) => line(of, &segments, ticket).await?,
                Reply::Body(body) => Box::pin(self.long_line(call, body, feed)).await?,
            };
            feed.send(line).await?;
        }
        Ok(())
    }

    /// Returns the line of a message that is produced piece by piece. If the memory can't hold it as one [chunk](line),
    /// this sends all but its end.
    async fn long_line(&self, call: &Call, body: Box<dyn ReplyBody>, feed: &BodySender) -> Result<Bytes, Status> {
        let (len, ticket) = (body.len(), &call.ticket);
        let mut long = LongText::new(call.of.output, Reply::Body(body));
        let pace = self.0.rpc.pace().revocable(long.revocation());
        let mut text = LINE_START.to_vec();
        let start = if len <= ticket.process_bytes() / 4 {
            let memory = ticket.connection().reserve_response(2 * len).await;
            // The text of short deletions is that long. Growing would copy it, and unused capacity takes no memory.
            text.reserve(4 * len);
            while text.len() < PART_BYTES || ticket.process_has_room(PIECE_BYTES) {
                long.write(&mut text).await?;
                if long.is_done() {
                    text.extend_from_slice(LINE_END);
                    return Ok(memory.attach(text));
                }
            }
            memory.attach(text)
        } else {
            text.into()
        };
        pace.keep(feed.send(start)).await??;
        pace.keep(feed.ready()).await??;
        long.send(ticket, pace, feed, |_| ()).await?;
        Ok(Bytes::from_static(LINE_END))
    }
}

/// Passes the client's messages to the handler until the client closes its side, or the handler reads no more.
async fn send_requests(
    decoder: Decoder<'_>,
    mut body: RequestBody,
    requests: Requests,
    counted: &CallMetrics,
) -> Result<(), request::Error> {
    if decoder.method.kind() == Kind::ServerStream {
        let decoded = Box::pin(decoder.only(body)).await?;
        counted.received(decoded.message.bytes.len());
        // The handler reports why it has ended.
        let _ = requests.send(decoded.message.bytes.clone()).await;
        return Ok(());
    }
    while let Some(decoded) = decoder.next(&mut body).await? {
        counted.received(decoded.message.bytes.len());
        if requests.send(decoded.message.bytes.clone()).await.is_err() {
            break;
        }
    }
    Ok(())
}

/// The line is one buffer and so one HTTP chunk, as in etcd, because etcd3gw parses each chunk as a JSON text.
async fn line(of: &'static Message, message: &[Bytes], ticket: &Ticket) -> Result<Bytes, Malformed> {
    let len = length(message);
    if len <= SMALL_BYTES {
        return Ok(write_line(of, message, 2 * len + 256, |_| ())?.into());
    }
    // Measure the line first, because it may be anything from one to ten times as long as its message.
    let mut measured = 0;
    let end = write_line(of, message, 0, |text| measured += text.drain(..).len())?.len();
    let memory = Box::pin(ticket.connection().reserve_response(measured + end)).await;
    Ok(memory.attach(write_line(of, message, measured + end, |_| ())?))
}

fn write_line(
    of: &'static Message,
    message: &[Bytes],
    capacity: usize,
    mut after_part: impl FnMut(&mut Vec<u8>),
) -> Result<Vec<u8>, Malformed> {
    let mut writer = Writer::new(of, length(message));
    let mut text = Vec::with_capacity(capacity);
    text.extend_from_slice(LINE_START);
    // An empty message has no part.
    writer.write(&[], &mut text)?;
    for part in message.iter().flat_map(|segment| segment.chunks(PART_BYTES)) {
        writer.write(part, &mut text)?;
        after_part(&mut text);
    }
    text.extend_from_slice(LINE_END);
    writer.is_done().then_some(text).ok_or(Malformed)
}

fn length(message: &[Bytes]) -> usize {
    message.iter().map(Bytes::len).sum()
}
