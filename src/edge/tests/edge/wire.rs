//! Small clients that speak gRPC, HTTP/1.1 or raw bytes, and waits with a limit. The tests of `quorate-server` use this
//! file, too.

use std::future::Future;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use bytes::{BufMut, Bytes, BytesMut};
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;

/// The limit of a wait that only a hang should reach.
pub const HANG_TIMEOUT: Duration = Duration::from_secs(30);

pub const PUT: &str = "/etcdserverpb.KV/Put";
pub const RANGE: &str = "/etcdserverpb.KV/Range";
pub const WATCH: &str = "/etcdserverpb.Watch/Watch";
pub const SNAPSHOT: &str = "/etcdserverpb.Maintenance/Snapshot";

/// Fails the test if `work` takes longer than 45 s.
pub async fn soon<T>(work: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(45), work)
        .await
        .expect("it did not happen within 45 s")
}

/// Waits for a condition.
pub async fn until(what: &str, condition: impl Fn() -> bool) {
    let start = Instant::now();
    while !condition() {
        assert!(start.elapsed() < Duration::from_secs(45), "waited 45 s for {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

pub type H2 = h2::client::SendRequest<Bytes>;

pub async fn h2_over(io: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) -> H2 {
    // h2's client closes connections that send many small frames at once; hyper's does not.
    h2_with(io, h2::client::Builder::new().data_frame_budget(1 << 30)).await
}

pub async fn h2_with(io: impl AsyncRead + AsyncWrite + Unpin + Send + 'static, builder: &h2::client::Builder) -> H2 {
    let (client, connection) = builder.handshake(io).await.unwrap();
    tokio::spawn(async move {
        let _ = connection.await;
    });
    client
}

pub async fn h2(addr: SocketAddr) -> H2 {
    let io = TcpStream::connect(addr).await.unwrap();
    // All gRPC clients set this. Without it, each flow-control window that a long request fills costs a delayed ACK.
    io.set_nodelay(true).unwrap();
    h2_over(io).await
}

pub fn request(path: &str) -> Request<()> {
    Request::post(format!("http://edge{path}"))
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .body(())
        .unwrap()
}

pub fn frame(message: &[u8]) -> Bytes {
    let mut out = BytesMut::with_capacity(5 + message.len());
    out.put_u8(0);
    out.put_u32(message.len() as u32);
    out.put_slice(message);
    out.freeze()
}

/// A complete response.
#[derive(Debug)]
pub struct GrpcResponse {
    pub http: StatusCode,
    pub headers: HeaderMap,
    pub data: Bytes,
    pub trailers: HeaderMap,
}

impl GrpcResponse {
    /// The gRPC status, from the trailers or, without trailers, from the headers.
    pub fn status(&self) -> (u8, String) {
        let from = if self.trailers.is_empty() {
            &self.headers
        } else {
            &self.trailers
        };
        let code = from
            .get("grpc-status")
            .expect("a grpc-status")
            .to_str()
            .unwrap()
            .parse()
            .unwrap();
        let message = from.get("grpc-message").map_or("", |value| value.to_str().unwrap());
        (code, message.to_owned())
    }

    /// The message of a successful response.
    pub fn message(&self) -> Bytes {
        assert_eq!(self.status(), (0, String::new()));
        assert_eq!(self.data[0], 0);
        let len = u32::from_be_bytes(self.data[1..5].try_into().unwrap()) as usize;
        assert_eq!(self.data.len(), 5 + len);
        self.data.slice(5..)
    }
}

pub async fn collect(response: Response<h2::RecvStream>) -> Result<GrpcResponse, h2::Error> {
    let (parts, mut body) = response.into_parts();
    let mut data = BytesMut::new();
    while let Some(chunk) = body.data().await {
        let chunk = chunk?;
        body.flow_control().release_capacity(chunk.len())?;
        data.extend_from_slice(&chunk);
    }
    Ok(GrpcResponse {
        http: parts.status,
        headers: parts.headers,
        data: data.freeze(),
        trailers: body.trailers().await?.unwrap_or_default(),
    })
}

pub async fn try_send(client: &H2, request: Request<()>, body: Bytes) -> Result<GrpcResponse, h2::Error> {
    let mut client = client.clone().ready().await?;
    let (response, mut stream) = client.send_request(request, body.is_empty())?;
    if !body.is_empty() {
        stream.send_data(body, true)?;
    }
    collect(response.await?).await
}

pub async fn send(client: &H2, request: Request<()>, body: Bytes) -> GrpcResponse {
    soon(try_send(client, request, body)).await.unwrap()
}

/// Makes a unary call with `message`.
pub async fn call(client: &H2, path: &str, message: &[u8]) -> GrpcResponse {
    send(client, request(path), frame(message)).await
}

pub fn with_header(mut request: Request<()>, name: &'static str, value: &[u8]) -> Request<()> {
    request
        .headers_mut()
        .insert(name, HeaderValue::from_bytes(value).unwrap());
    request
}

/// Sends bytes, then reads until the server closes the connection or `wait` has passed.
pub async fn raw(addr: SocketAddr, bytes: &[u8], wait: Duration) -> Vec<u8> {
    let mut io = TcpStream::connect(addr).await.unwrap();
    io.write_all(bytes).await.unwrap();
    read_until_closed(&mut io, wait).await.0
}

/// Returns the bytes read, and whether the server closed the connection.
pub async fn read_until_closed(io: &mut (impl AsyncRead + Unpin), wait: Duration) -> (Vec<u8>, bool) {
    let mut out = Vec::new();
    let mut buffer = [0; 4096];
    let end = tokio::time::timeout(wait, async {
        loop {
            match io.read(&mut buffer).await {
                Ok(0) | Err(_) => return,
                Ok(n) => out.extend_from_slice(&buffer[..n]),
            }
        }
    })
    .await;
    (out, end.is_ok())
}

/// An HTTP/1 exchange on its own connection, which the server closes at the client's request.
pub async fn http1(addr: SocketAddr, method: &str, target: &str, headers: &str) -> String {
    let text = format!("{method} {target} HTTP/1.1\r\nHost: edge\r\nConnection: close\r\n{headers}\r\n");
    let response = soon(raw(addr, text.as_bytes(), HANG_TIMEOUT)).await;
    String::from_utf8(response).unwrap()
}

/// Splits an HTTP/1 response into head and body.
pub fn split(response: &str) -> (&str, &str) {
    response.split_once("\r\n\r\n").expect("a whole head")
}

pub const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
pub const SETTINGS: &[u8] = &[0, 0, 0, 4, 0, 0, 0, 0, 0];

/// The header block of a gRPC request to Put, from HPACK's static table and literals.
pub fn put_headers() -> Vec<u8> {
    let mut block = vec![0x83, 0x86, 0x04, PUT.len() as u8];
    block.extend_from_slice(PUT.as_bytes());
    block.extend_from_slice(b"\x0f\x10\x10application/grpc");
    block
}

pub fn h2_frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let mut out = (payload.len() as u32).to_be_bytes()[1..].to_vec();
    out.extend_from_slice(&[kind, flags]);
    out.extend_from_slice(&stream.to_be_bytes());
    out.extend_from_slice(payload);
    out
}
