//! The part of gRPC's framing that members need: a prefix of five bytes, then a message that ends with its checksum.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use h2::RecvStream;
use prost::Message;
use quorate_config::REQUEST_BYTES_MAX;
use quorate_runtime::logging::plain_io_error;
use std::io::ErrorKind;
use std::task::{Context, Poll, ready};

/// Longer messages are refused when their prefix arrives, before any memory is used for them. etcd's members do the
/// same. A batch has about 1 MiB, but a single command may be as long as a client's request.
pub const MESSAGE_BYTES_MAX: usize = REQUEST_BYTES_MAX + (4 << 20);

/// HTTP/2 flow-control windows: how many bytes may be received and not yet read, for a stream and for a connection.
pub const STREAM_WINDOW: u32 = 4 << 20;
pub const CONNECTION_WINDOW: u32 = 8 << 20;
pub const FRAME_BYTES: u32 = 256 << 10;
pub const LINK_UNSENT_BYTES: usize = 8 << 20;

/// Memory reserved at once for an announced message. The rest is reserved as the message arrives.
const AHEAD_BYTES: usize = 1 << 20;

const PREFIX: usize = 5;

/// Every message ends with its CRC-32C, encoded as protobuf field 14, so that the whole is still a valid message.
const CHECKSUM_BYTES: usize = 1 + size_of::<u32>();
const CHECKSUM_TAG: u8 = 14 << 3 | 5;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{}", describe(.0))]
    Http(#[from] h2::Error),
    #[error("a message of {0} bytes exceeds the limit")]
    TooLong(usize),
    #[error("a message is compressed, which members don't support")]
    Compressed,
    #[error("a message was cut off")]
    CutOff,
    #[error("a message does not end with a checksum")]
    Unchecked,
    #[error("a message was changed on its way: its checksum is wrong")]
    Corrupt,
    #[error("a message can't be decoded: {0}")]
    Decode(#[from] prost::DecodeError),
}

impl Error {
    /// Whether the other side closed the connection or cancelled the stream. Then none of its messages was invalid.
    pub fn is_end(&self) -> bool {
        match self {
            Self::Http(error) => error.is_io() || error.is_go_away() || error.reason() == Some(h2::Reason::CANCEL),
            _ => false,
        }
    }
}

/// The reason why a connection ended, without the terms of HTTP/2 and TLS.
pub fn describe(error: &h2::Error) -> String {
    match error.get_io() {
        Some(io) if matches!(io.kind(), ErrorKind::UnexpectedEof | ErrorKind::BrokenPipe) => {
            "the other side closed the connection".to_owned()
        }
        Some(io) => plain_io_error(io),
        None => error.to_string(),
    }
}

/// Appends the prefix and a message to `out`.
pub fn put(out: &mut BytesMut, message: &impl Message) {
    let len = message.encoded_len() + CHECKSUM_BYTES;
    out.reserve(PREFIX + len);
    out.put_u8(0);
    out.put_u32(u32::try_from(len).unwrap_or(u32::MAX));
    let begin = out.len();
    // Encoding can't fail, because the buffer has enough room.
    let _ = message.encode(out);
    let sum = crc32c::crc32c(&out[begin..]);
    out.put_u8(CHECKSUM_TAG);
    out.put_u32_le(sum);
}

/// Verifies the checksum of a message and removes it.
fn checked(mut message: Bytes) -> Result<Bytes, Error> {
    let at = message.len().checked_sub(CHECKSUM_BYTES).ok_or(Error::Unchecked)?;
    let mut check = message.split_off(at);
    if check.get_u8() != CHECKSUM_TAG {
        return Err(Error::Unchecked);
    }
    if check.get_u32_le() != crc32c::crc32c(&message) {
        return Err(Error::Corrupt);
    }
    Ok(message)
}

/// Returns the prefix and a message.
pub fn frame(message: &impl Message) -> Bytes {
    let mut out = BytesMut::new();
    put(&mut out, message);
    out.freeze()
}

/// Reads messages from a stream.
pub struct Reader {
    body: RecvStream,
    messages: Messages,
    /// Received bytes that [`Self::count`] has not reported yet.
    uncounted: usize,
}

impl Reader {
    pub fn new(body: RecvStream) -> Self {
        Self {
            body,
            messages: Messages::default(),
            uncounted: 0,
        }
    }

    /// The number of bytes received since the last call.
    pub fn count(&mut self) -> usize {
        std::mem::take(&mut self.uncounted)
    }

    /// Returns the next message, or `None` at the end of the stream. Its byte fields refer to the received buffer
    /// without a copy.
    pub fn poll_next<M: Message + Default>(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<M, Error>>> {
        loop {
            match self.messages.take() {
                Ok(Some(bytes)) => return Poll::Ready(Some(M::decode(bytes).map_err(Error::from))),
                Ok(None) => {}
                Err(error) => return Poll::Ready(Some(Err(error))),
            }
            match ready!(self.body.poll_data(cx)) {
                Some(Ok(data)) => {
                    // Open the window again at once. The peer can send more only while this side reads.
                    if let Err(error) = self.body.flow_control().release_capacity(data.len()) {
                        return Poll::Ready(Some(Err(error.into())));
                    }
                    self.uncounted += data.len();
                    self.messages.data = data;
                }
                Some(Err(error)) => return Poll::Ready(Some(Err(error.into()))),
                None if self.messages.buffer.is_empty() => return Poll::Ready(None),
                None => return Poll::Ready(Some(Err(Error::CutOff))),
            }
        }
    }

    pub async fn next<M: Message + Default>(&mut self) -> Option<Result<M, Error>> {
        std::future::poll_fn(|cx| self.poll_next(cx)).await
    }
}

/// Reassembles messages from pieces of any size. A message that lies in one piece is not copied.
#[derive(Default)]
struct Messages {
    /// The rest of the last received piece.
    data: Bytes,
    /// The beginning of an incomplete message.
    buffer: BytesMut,
}

impl Messages {
    /// Returns the next message, or `None` if more data is needed.
    fn take(&mut self) -> Result<Option<Bytes>, Error> {
        if self.buffer.is_empty()
            && let Some(len) = announced(&self.data)?
            && self.data.len() >= PREFIX + len
        {
            self.data.advance(PREFIX);
            return checked(self.data.split_to(len)).map(Some);
        }
        loop {
            let len = announced(&self.buffer)?;
            let missing = len.map_or(PREFIX, |len| PREFIX + len) - self.buffer.len();
            if missing == 0 {
                let mut whole = self.buffer.split().freeze();
                whole.advance(PREFIX);
                return checked(whole).map(Some);
            }
            if self.data.is_empty() {
                return Ok(None);
            }
            self.buffer.reserve(missing.min(AHEAD_BYTES));
            let next = self.data.split_to(missing.min(self.data.len()));
            self.buffer.extend_from_slice(&next);
        }
    }
}

/// The length of the message, or `None` if its prefix is incomplete.
fn announced(bytes: &[u8]) -> Result<Option<usize>, Error> {
    let Some(mut prefix) = bytes.get(..PREFIX) else {
        return Ok(None);
    };
    if prefix.get_u8() != 0 {
        return Err(Error::Compressed);
    }
    let len = prefix.get_u32() as usize;
    if len > MESSAGE_BYTES_MAX {
        return Err(Error::TooLong(len));
    }
    Ok(Some(len))
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_types::proto::quorate::peer::{Forward, Request, request::Body};

    #[test]
    fn a_frame_is_a_prefix_and_the_message() {
        let request = Request {
            number: 7,
            state: None,
            body: Some(Body::Forward(Forward {
                batch: Bytes::from_static(b"batch"),
                grows_store: true,
                since: None,
            })),
        };
        let framed = frame(&request);
        assert_eq!(&framed[..PREFIX], &[0, 0, 0, 0, (framed.len() - PREFIX) as u8]);
        let message = framed.slice(PREFIX..);
        assert_eq!(Request::decode(message.clone()).unwrap(), request, "with the check");
        assert_eq!(Request::decode(checked(message.clone()).unwrap()).unwrap(), request);
        for bit in 0..message.len() * 8 {
            let mut flipped = message.to_vec();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(checked(flipped.into()).is_err(), "bit {bit}");
        }
        for len in 0..message.len() {
            assert!(checked(message.slice(..len)).is_err(), "{len} bytes");
        }
    }

    #[test]
    fn messages_come_out_of_any_pieces() {
        let message = |len: usize| Forward {
            batch: vec![len as u8; len].into(),
            grows_store: false,
            since: None,
        };
        let lens = [0, 1, 300, 5000, 2, 0, 70_000];
        let mut stream = BytesMut::new();
        for len in lens {
            put(&mut stream, &message(len));
        }
        let stream = stream.freeze();
        for cut in [1, 2, 5, 6, 7, 100, 311, 4096, 5015, 60_000, stream.len()] {
            let mut messages = Messages::default();
            let mut arrived = Vec::new();
            let mut rest = stream.clone();
            while !rest.is_empty() {
                messages.data = rest.split_to(cut.min(rest.len()));
                while let Some(bytes) = messages.take().unwrap() {
                    arrived.push(Forward::decode(bytes).unwrap().batch.len());
                }
                assert!(messages.data.is_empty(), "all of it was taken");
            }
            assert_eq!(arrived, lens, "pieces of {cut} bytes");
            assert!(messages.buffer.is_empty());
        }
    }

    #[test]
    fn a_message_in_one_piece_is_not_copied() {
        let whole = frame(&Forward {
            batch: vec![1; 1000].into(),
            grows_store: false,
            since: None,
        });
        let mut messages = Messages {
            data: whole.clone(),
            ..Messages::default()
        };
        let message = messages.take().unwrap().unwrap();
        assert_eq!(message.as_ptr(), whole[PREFIX..].as_ptr());
    }

    #[test]
    fn invalid_prefixes_are_refused() {
        let refused = |prefix: [u8; PREFIX]| {
            let data = Bytes::copy_from_slice(&prefix);
            let buffer = BytesMut::new();
            Messages { data, buffer }.take().unwrap_err()
        };
        assert!(matches!(refused([1, 0, 0, 0, 0]), Error::Compressed));
        assert!(matches!(refused([0, 255, 0, 0, 0]), Error::TooLong(_)));
        assert!(matches!(refused([0; PREFIX]), Error::Unchecked));
    }
}
