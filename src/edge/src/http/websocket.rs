//! WebSockets (RFC 6455). A message is passed on as it comes, so the size of messages takes no memory here.
//!
//! ```text
//! GET with "Upgrade: websocket" ─► accept ─► 101 ─► Socket ─┬─ Reader: parts of messages, pings, the end
//!                                                           └─ Writer: parts of messages, pongs, the close frame
//! ```
//!
//! Whether a text is UTF-8 is not checked here, because the caller has to parse it anyway.

#[cfg(any(test, feature = "testing"))]
pub mod properties;

use std::io;
use std::pin::Pin;
use std::sync::Arc;

use axum::body::Body;
use axum::response::Response;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use http::header::{
    CONNECTION, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL, SEC_WEBSOCKET_VERSION, UPGRADE,
};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, StatusCode};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use sha1::{Digest, Sha1};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadHalf, WriteHalf};

use super::response::plain_error;

/// The only version of the protocol.
const VERSION: &str = "13";
/// The protocol's constant for the response to a client's key.
const KEY_SUFFIX: &str = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
/// Bytes read from the socket at a time.
const READ_BYTES: usize = 8 * 1024;
/// Bytes read between two frames. An idle connection keeps this buffer.
const IDLE_READ_BYTES: usize = 512;
/// Largest payload of a ping or a close.
const CONTROL_BYTES_MAX: u64 = 125;

const CONTINUATION: u8 = 0x0;
const TEXT: u8 = 0x1;
const BINARY: u8 = 0x2;
const CLOSE: u8 = 0x8;
const PING: u8 = 0x9;
const PONG: u8 = 0xA;

/// The status code of a close frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CloseCode(u16);

impl CloseCode {
    pub const NORMAL: Self = Self(1000);
    pub const PROTOCOL_ERROR: Self = Self(1002);

    /// Reads the payload of a close frame (RFC 6455, §7.4).
    fn read(payload: &[u8]) -> Result<Self, ReadError> {
        match payload
            .split_first_chunk()
            .map(|(code, reason)| (u16::from_be_bytes(*code), str::from_utf8(reason)))
        {
            None if payload.is_empty() => Ok(Self::NORMAL),
            Some((code @ (1000..=1003 | 1007..=1014 | 3000..=4999), Ok(_))) => Ok(Self(code)),
            _ => Err(ReadError::Protocol("the close frame has an invalid code or reason")),
        }
    }
}

/// Whether the client wants to turn its connection into a WebSocket.
pub fn is_upgrade<B>(request: &Request<B>) -> bool {
    lists(request.headers(), &CONNECTION, "upgrade") && lists(request.headers(), &UPGRADE, "websocket")
}

fn lists(headers: &HeaderMap, name: &HeaderName, token: &str) -> bool {
    let mut lists = headers.get_all(name).iter().filter_map(|list| list.to_str().ok());
    lists.any(|list| list.split(',').any(|item| item.trim().eq_ignore_ascii_case(token)))
}

type Serving = Pin<Box<dyn Future<Output = ()> + Send>>;
type Serve = Box<dyn FnOnce(Socket) -> Serving + Send>;

/// The function that serves the connection once the response was sent. It travels in the response's extensions, which
/// must be cloneable.
#[derive(Clone)]
pub(crate) struct Upgrade(Arc<Mutex<Option<Serve>>>);

impl Upgrade {
    pub(crate) async fn serve(self, socket: Socket) {
        let serve = self.0.lock().take();
        if let Some(serve) = serve {
            serve(socket).await;
        }
    }
}

/// Responds to a request to become a WebSocket. `serve` gets the socket when the client has got the response.
/// `protocol` is the one of the client's sub-protocols that the server selects.
pub fn accept<B, F>(
    request: &Request<B>,
    protocol: Option<&'static str>,
    serve: impl FnOnce(Socket) -> F + Send + 'static,
) -> Response
where
    F: Future<Output = ()> + Send + 'static,
{
    let refuse = |text| {
        let mut response = plain_error(StatusCode::BAD_REQUEST, text);
        let version = HeaderValue::from_static(VERSION);
        response.headers_mut().insert(SEC_WEBSOCKET_VERSION, version);
        response
    };
    if request.method() != Method::GET {
        return refuse("a WebSocket begins with a GET request");
    }
    if !lists(request.headers(), &SEC_WEBSOCKET_VERSION, VERSION) {
        return refuse("Sec-WebSocket-Version must be 13");
    }
    let key = request
        .headers()
        .get(SEC_WEBSOCKET_KEY)
        .map_or(&b""[..], HeaderValue::as_bytes);
    if STANDARD.decode(key).map_or(0, |key| key.len()) != 16 {
        return refuse("Sec-WebSocket-Key must be 16 bytes in base64");
    }
    let accept_key = Sha1::new().chain_update(key).chain_update(KEY_SUFFIX).finalize();
    let Ok(accept_key) = HeaderValue::try_from(STANDARD.encode(accept_key)) else {
        return refuse("Sec-WebSocket-Key is invalid");
    };
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    let headers = response.headers_mut();
    headers.insert(UPGRADE, HeaderValue::from_static("websocket"));
    headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    headers.insert(SEC_WEBSOCKET_ACCEPT, accept_key);
    if let Some(protocol) = protocol {
        headers.insert(SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(protocol));
    }
    let serve: Serve = Box::new(move |socket| Box::pin(serve(socket)));
    response
        .extensions_mut()
        .insert(Upgrade(Arc::new(Mutex::new(Some(serve)))));
    response
}

type Io = TokioIo<Upgraded>;

/// A connection that has become a WebSocket.
pub struct Socket {
    pub reader: Reader<ReadHalf<Io>>,
    pub writer: Writer<WriteHalf<Io>>,
}

impl Socket {
    pub(crate) fn new(io: Io) -> Self {
        let (read, write) = tokio::io::split(io);
        Self {
            reader: Reader::new(read),
            writer: Writer::new(write),
        }
    }
}

/// Data or a control frame from the client.
#[derive(Debug, PartialEq, Eq)]
pub enum Received {
    /// A part of a message.
    Part(Bytes),
    /// The message is complete.
    End,
    /// Reply with [`Writer::pong`].
    Ping(Bytes),
    /// The client sends nothing more. Reply with [`Writer::close`].
    Close(CloseCode),
}

#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    #[error("the connection has ended")]
    Ended(#[from] io::Error),
    /// The connection has to be closed with [`CloseCode::PROTOCOL_ERROR`].
    #[error("{0}")]
    Protocol(&'static str),
}

pub struct Reader<R> {
    io: R,
    buffer: BytesMut,
    /// The frame whose payload comes next.
    frame: Option<Frame>,
    is_in_message: bool,
}

struct Frame {
    left: u64,
    mask: [u8; 4],
    is_last: bool,
}

impl<R: AsyncRead + Unpin> Reader<R> {
    fn new(io: R) -> Self {
        Self {
            io,
            buffer: BytesMut::new(),
            frame: None,
            is_in_message: false,
        }
    }

    pub async fn next(&mut self) -> Result<Received, ReadError> {
        loop {
            match &mut self.frame {
                Some(Frame { left: 0, is_last, .. }) => {
                    let is_last = *is_last;
                    self.frame = None;
                    if is_last {
                        self.is_in_message = false;
                        return Ok(Received::End);
                    }
                }
                Some(_) if self.buffer.is_empty() => self.fill(1).await?,
                Some(frame) => {
                    let len = usize::try_from(frame.left).map_or(self.buffer.len(), |left| left.min(self.buffer.len()));
                    let mut part = self.buffer.split_to(len);
                    unmask(&mut part, &mut frame.mask);
                    frame.left -= len as u64;
                    return Ok(Received::Part(part.freeze()));
                }
                None => {
                    if let Some(control) = self.next_frame().await? {
                        return Ok(control);
                    }
                }
            }
        }
    }

    /// Reads the head of the next frame. Returns the frame if it is a ping or a close.
    async fn next_frame(&mut self) -> Result<Option<Received>, ReadError> {
        self.fill(2).await?;
        let first = self.buffer[0];
        let second = self.buffer[1];
        if first & 0x70 != 0 {
            return Err(ReadError::Protocol("the frame uses an extension"));
        }
        if second & 0x80 == 0 {
            return Err(ReadError::Protocol("the frame is not masked"));
        }
        let is_last = first & 0x80 != 0;
        let kind = first & 0x0f;
        let short = second & 0x7f;
        let more = match short {
            126 => 2,
            127 => 8,
            _ => 0,
        };
        self.fill(2 + more + 4).await?;
        let head = self.buffer.split_to(2 + more + 4);
        let left = match more {
            0 => u64::from(short),
            more => head[2..2 + more]
                .iter()
                .fold(0, |len, byte| len << 8 | u64::from(*byte)),
        };
        if left > i64::MAX as u64 {
            return Err(ReadError::Protocol("the length of the frame has its top bit set"));
        }
        let mut mask = [0; 4];
        mask.copy_from_slice(&head[2 + more..]);
        match kind {
            TEXT | BINARY if self.is_in_message => return Err(ReadError::Protocol("the last message is incomplete")),
            CONTINUATION if !self.is_in_message => return Err(ReadError::Protocol("there is no message to continue")),
            TEXT | BINARY | CONTINUATION => {
                self.is_in_message = true;
                self.frame = Some(Frame { left, mask, is_last });
                return Ok(None);
            }
            CLOSE | PING | PONG if is_last && left <= CONTROL_BYTES_MAX => {}
            _ => {
                return Err(ReadError::Protocol(
                    "the frame is of an unknown kind, or too long for its kind",
                ));
            }
        }
        let len = left as usize;
        self.fill(len).await?;
        let mut payload = self.buffer.split_to(len);
        unmask(&mut payload, &mut mask);
        Ok(match kind {
            CLOSE => Some(Received::Close(CloseCode::read(&payload)?)),
            PING => Some(Received::Ping(payload.freeze())),
            _ => None,
        })
    }

    /// Reads until at least this many bytes are there.
    async fn fill(&mut self, len: usize) -> Result<(), ReadError> {
        while self.buffer.len() < len {
            if self.buffer.is_empty() {
                self.buffer = BytesMut::new();
            }
            self.buffer.reserve(if self.frame.is_some() {
                READ_BYTES
            } else {
                IDLE_READ_BYTES
            });
            if self.io.read_buf(&mut self.buffer).await? == 0 {
                return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
            }
        }
        Ok(())
    }
}

/// Turns the mask on, so that the next part of the payload continues with it.
fn unmask(part: &mut [u8], mask: &mut [u8; 4]) {
    for (at, byte) in part.iter_mut().enumerate() {
        *byte ^= mask[at % 4];
    }
    mask.rotate_left(part.len() % 4);
}

pub struct Writer<W> {
    io: W,
    is_in_message: bool,
}

impl<W: AsyncWrite + Unpin> Writer<W> {
    fn new(io: W) -> Self {
        Self {
            io,
            is_in_message: false,
        }
    }

    /// Sends a part of a text message.
    pub async fn text(&mut self, part: &[u8], is_last: bool) -> io::Result<()> {
        let kind = if self.is_in_message { CONTINUATION } else { TEXT };
        self.is_in_message = !is_last;
        self.frame(kind, is_last, part).await
    }

    pub async fn pong(&mut self, payload: &[u8]) -> io::Result<()> {
        self.frame(PONG, true, payload).await
    }

    /// Says that nothing more comes, and closes the connection.
    pub async fn close(&mut self, why: CloseCode) -> io::Result<()> {
        self.frame(CLOSE, true, &why.0.to_be_bytes()).await?;
        self.io.shutdown().await
    }

    async fn frame(&mut self, kind: u8, is_last: bool, payload: &[u8]) -> io::Result<()> {
        let mut frame = BytesMut::with_capacity(10);
        frame.put_u8(if is_last { 0x80 } else { 0 } | kind);
        match payload.len() {
            short @ 0..=125 => frame.put_u8(short as u8),
            long @ 126..=0xffff => {
                frame.put_u8(126);
                frame.put_u16(long as u16);
            }
            longer => {
                frame.put_u8(127);
                frame.put_u64(longer as u64);
            }
        }
        self.io.write_all_buf(&mut Buf::chain(frame, payload)).await?;
        self.io.flush().await
    }
}

#[cfg(test)]
mod tests {
    use super::properties::frame;
    use super::*;

    async fn read(bytes: &[u8]) -> (Vec<Received>, ReadError) {
        let mut reader = Reader::new(bytes);
        let mut all = Vec::new();
        loop {
            match reader.next().await {
                Ok(received) => all.push(received),
                Err(error) => return (all, error),
            }
        }
    }

    #[tokio::test]
    async fn messages_come_in_parts_and_pings_between_them() {
        let long = vec![b'x'; 300];
        let bytes = [
            frame(TEXT, b"hello, "),
            frame(0x80 | PING, b"there?"),
            frame(0x80 | PONG, b""),
            frame(0x80 | CONTINUATION, b"world"),
            frame(0x80 | BINARY, &long),
            frame(0x80 | TEXT, b""),
            frame(0x80 | CLOSE, &[3, 232]),
        ]
        .concat();
        let part = |bytes: &[u8]| Received::Part(Bytes::copy_from_slice(bytes));
        let (received, end) = read(&bytes).await;
        assert_eq!(
            received,
            [
                part(b"hello, "),
                Received::Ping(Bytes::from_static(b"there?")),
                part(b"world"),
                Received::End,
                part(&long),
                Received::End,
                Received::End,
                Received::Close(CloseCode::NORMAL)
            ]
        );
        assert!(matches!(end, ReadError::Ended(_)));
    }

    #[tokio::test]
    async fn what_breaks_the_protocol_is_refused() {
        let mut bare = frame(0x80 | TEXT, b"a");
        bare[1] &= 0x7f;
        for (what, bytes) in [
            ("no mask", bare),
            ("an extension", frame(0xc0 | TEXT, b"a")),
            ("nothing to continue", frame(0x80 | CONTINUATION, b"a")),
            (
                "a message within another",
                [frame(TEXT, b"a"), frame(TEXT, b"b")].concat(),
            ),
            ("an unknown kind", frame(0x80 | 0x3, b"a")),
            ("a reserved close code", frame(0x80 | CLOSE, &1005_u16.to_be_bytes())),
            ("half a close code", frame(0x80 | CLOSE, &[3])),
            ("a negative length", [&[0x80 | TEXT][..], &[0xff; 13]].concat()),
            ("a ping in parts", frame(PING, b"a")),
            ("a long ping", frame(0x80 | PING, &[0; 126])),
        ] {
            assert!(matches!(read(&bytes).await.1, ReadError::Protocol(_)), "{what}");
        }
    }

    #[tokio::test]
    async fn parts_of_a_message_are_frames_of_it() {
        let mut writer = Writer::new(Vec::new());
        writer.text(b"ab", false).await.unwrap();
        writer.text(b"", true).await.unwrap();
        writer.text(&[b'c'; 126], true).await.unwrap();
        writer.pong(b"p").await.unwrap();
        writer.close(CloseCode::NORMAL).await.unwrap();
        let expected = [
            &[TEXT, 2, b'a', b'b'][..],
            &[0x80 | CONTINUATION, 0],
            &[0x80 | TEXT, 126, 0, 126],
            &[b'c'; 126],
            &[0x80 | PONG, 1, b'p'],
            &[0x80 | CLOSE, 2, 3, 232],
        ];
        assert_eq!(writer.io, expected.concat());
    }

    /// The example of RFC 6455, §1.3.
    #[test]
    fn the_handshake_response_has_the_accept_key() {
        let respond_to = |key: &str| {
            let request = Request::builder()
                .header("connection", "keep-alive, Upgrade")
                .header("upgrade", "WebSocket")
                .header("sec-websocket-version", "13")
                .header("sec-websocket-key", key)
                .body(())
                .unwrap();
            assert!(is_upgrade(&request));
            accept(&request, Some("Bearer"), |_| async {})
        };
        let accepted = respond_to("dGhlIHNhbXBsZSBub25jZQ==");
        assert_eq!(accepted.status(), StatusCode::SWITCHING_PROTOCOLS);
        assert_eq!(accepted.headers()[SEC_WEBSOCKET_ACCEPT], "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=");
        assert_eq!(accepted.headers()[SEC_WEBSOCKET_PROTOCOL], "Bearer");
        assert_eq!(respond_to("c2hvcnQ=").status(), StatusCode::BAD_REQUEST);
        assert!(!is_upgrade(
            &Request::builder().header("upgrade", "websocket").body(()).unwrap()
        ));
    }
}
