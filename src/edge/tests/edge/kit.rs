//! Fake handlers and a server around them.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::Router;
use axum::routing::{any, get, post};
use bytes::Bytes;
use http::StatusCode;
use quorate_edge::http::{Cors, HostWhitelist, HttpService, response};
use quorate_edge::listen::{Gate, ListenLimits, Server, Service, bind};
use quorate_edge::rpc::{
    Api, CallContext, Incoming, Limits, Method, Outgoing, PieceFuture, Reply, ReplyBody, Revocation, Rpc, RpcObserver,
};
use quorate_runtime::tls::ServerTls;
use quorate_types::{Code, Error, Status};
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio_util::sync::CancellationToken;

pub use crate::wire::*;

/// Counts what the fake handlers and the observer have seen.
#[derive(Default)]
pub struct Seen {
    pub running: AtomicUsize,
    pub dropped: AtomicUsize,
    pub pieces: AtomicUsize,
    pub started: AtomicUsize,
    /// The number of messages and the number of their bytes.
    pub sent: [AtomicUsize; 2],
    pub handled: [AtomicUsize; 17],
}

impl Seen {
    pub fn handled(&self, code: Code) -> usize {
        self.handled[usize::from(code.number())].load(Ordering::SeqCst)
    }
}

impl RpcObserver for Seen {
    fn started(&self, _: Method, _: &CallContext) {
        self.started.fetch_add(1, Ordering::SeqCst);
    }

    fn sent(&self, _: Method, messages: usize, bytes: usize) {
        self.sent[0].fetch_add(messages, Ordering::SeqCst);
        self.sent[1].fetch_add(bytes, Ordering::SeqCst);
    }

    fn handled(&self, _: Method, code: Code, _: Duration) {
        self.handled[usize::from(code.number())].fetch_add(1, Ordering::SeqCst);
    }
}

/// Counts running handlers, and handlers that were dropped before their end.
struct Running<'a>(&'a Seen, bool);

impl<'a> Running<'a> {
    fn new(seen: &'a Seen) -> Self {
        seen.running.fetch_add(1, Ordering::SeqCst);
        Self(seen, false)
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.running.fetch_sub(1, Ordering::SeqCst);
        if !self.1 {
            self.0.dropped.fetch_add(1, Ordering::SeqCst);
        }
    }
}

/// Handlers that are chosen by the first byte of the message:
///
/// * `e`: return the rest of the message
/// * `h`: hang
/// * `f`: fail with the rest as error text
/// * `m`, `b`, `B`: reply with so many bytes, as one message, as a body in pieces, or as a body that breaks off
/// * `s`: return the rest in segments
/// * `n`: return the caller's common name
/// * `v`: return the client's API version
/// * `w`: wait so many milliseconds
pub struct FakeApi(pub Arc<Seen>);

fn number(text: &[u8]) -> usize {
    std::str::from_utf8(text).unwrap().parse().unwrap()
}

struct Pieces {
    seen: Arc<Seen>,
    total: usize,
    left: usize,
    broken: bool,
}

impl ReplyBody for Pieces {
    fn len(&self) -> usize {
        self.total
    }

    fn revocation(&self) -> Option<Revocation> {
        Some(Revocation {
            token: CancellationToken::new(),
            is_read: true,
            steps: Arc::default(),
        })
    }

    fn next(&mut self) -> PieceFuture<'_> {
        Box::pin(async move {
            if self.left == 0 {
                return None;
            }
            if self.broken && self.left < self.total {
                return Some(Err(Status::new(Code::Internal, "broken")));
            }
            self.seen.pieces.fetch_add(1, Ordering::SeqCst);
            let n = self.left.min(16 * 1024);
            self.left -= n;
            Some(Ok(Bytes::from(vec![b'p'; n])))
        })
    }
}

impl Api for FakeApi {
    async fn authenticate(&self, _: Method, _: &CallContext) -> Result<(), Status> {
        Ok(())
    }

    async fn unary(&self, _: Method, call: &CallContext, message: Bytes) -> Result<Reply, Status> {
        let mut running = Running::new(&self.0);
        let (op, rest) = message.split_first().map_or((b'e', &b""[..]), |(op, rest)| (*op, rest));
        let reply = match op {
            b'e' => Ok(Reply::Message(message.slice(message.len() - rest.len()..))),
            b'h' => std::future::pending().await,
            b'f' => Err(Status::new(Code::Unknown, String::from_utf8_lossy(rest).into_owned())),
            b'm' => Ok(Reply::Message(Bytes::from(vec![b'm'; number(rest)]))),
            b's' => Ok(Reply::Segments(rest.chunks(3).map(Bytes::copy_from_slice).collect())),
            b'b' | b'B' => Ok(Reply::Body(Box::new(Pieces {
                seen: Arc::clone(&self.0),
                total: number(rest),
                left: number(rest),
                broken: op == b'B',
            }))),
            b'n' => Ok(Reply::Message(
                call.caller().certificate_name().unwrap_or_default().to_owned().into(),
            )),
            b'v' => call
                .client_api_version()
                .map(|version| Reply::Message(version.unwrap_or("unknown").to_owned().into())),
            b'w' => {
                tokio::time::sleep(Duration::from_millis(number(rest) as u64)).await;
                Ok(Reply::Message(Bytes::from_static(b"waited")))
            }
            _ => Err(Error::EmptyKey.into()),
        };
        running.1 = true;
        reply
    }

    async fn stream(
        &self,
        method: Method,
        _: CallContext,
        mut incoming: Incoming,
        mut outgoing: Outgoing,
    ) -> Result<(), Status> {
        let mut running = Running::new(&self.0);
        let result = async {
            match method {
                // The message is `COUNT SIZE`: send COUNT messages of SIZE bytes.
                Method::MaintenanceSnapshot => {
                    let Some(instruction) = incoming.message().await? else {
                        return Ok(());
                    };
                    let text = String::from_utf8_lossy(&instruction).into_owned();
                    let (count, size) = text.split_once(' ').unwrap();
                    for _ in 0..number(count.as_bytes()) {
                        outgoing.send(vec![b'x'; number(size.as_bytes())]).await?;
                        self.0.pieces.fetch_add(1, Ordering::SeqCst);
                    }
                    Ok(())
                }
                _ => {
                    while let Some(message) = incoming.message().await? {
                        match &message[..] {
                            b"end" => return Ok(()),
                            b"fail" => return Err(Error::NoLeader.into()),
                            b"hang" => std::future::pending().await,
                            // Sends three messages together: an empty one, a small one, and one larger than a window.
                            b"batch" => {
                                let frames = [&b""[..], b"small", &[b'x'; 100_000]].map(frame);
                                outgoing.send_framed(frames.to_vec(), 3).await?;
                            }
                            _ => {
                                let half = message.len() / 2;
                                outgoing
                                    .send(vec![message.slice(..half), message.slice(half..)])
                                    .await?;
                            }
                        }
                    }
                    Ok(())
                }
            }
        }
        .await;
        running.1 = true;
        result
    }
}

/// The settings of the server that tests change.
pub struct Setup {
    pub rpc: Limits,
    pub listen: ListenLimits,
    pub schemes: Vec<&'static str>,
    pub tls: Option<Arc<ServerTls>>,
    pub gate: Gate,
    pub http: bool,
    pub cors: Cors,
    pub hosts: HostWhitelist,
}

impl Default for Setup {
    fn default() -> Self {
        Self {
            rpc: Limits::default(),
            listen: ListenLimits::default(),
            schemes: vec!["http"],
            tls: None,
            gate: Gate::open(),
            http: true,
            cors: Cors::Any,
            hosts: HostWhitelist::Any,
        }
    }
}

pub struct Edge {
    pub server: Server,
    pub addr: SocketAddr,
    pub seen: Arc<Seen>,
}

impl Setup {
    pub fn start(self) -> Edge {
        let seen = Arc::new(Seen::default());
        // With port 0, each URL would get a different port. If they must share one, find a free port first.
        let port = match self.schemes.len() {
            1 => 0,
            _ => std::net::TcpListener::bind("127.0.0.1:0")
                .unwrap()
                .local_addr()
                .unwrap()
                .port(),
        };
        let urls: Vec<_> = self
            .schemes
            .iter()
            .map(|scheme| format!("{scheme}://127.0.0.1:{port}").parse().unwrap())
            .collect();
        let mut bindings = bind(&urls, Default::default()).unwrap();
        assert_eq!(bindings.len(), 1);
        let binding = bindings.remove(0);
        let addr = binding.local_addr().unwrap();
        let rpc = Rpc::new(Arc::new(FakeApi(Arc::clone(&seen))), Arc::clone(&seen) as _, self.rpc);
        let guard = Arc::new(quorate_edge::http::BrowserGuard {
            cors: self.cors,
            ..Default::default()
        });
        let http = self.http.then(|| http(&seen).with_access(self.hosts).with_guard(guard));
        let server = Server::new(self.listen);
        server.serve(binding, Service::client(rpc, http, self.tls, self.gate));
        Edge { server, addr, seen }
    }
}

/// Endpoints: one that responds at once, one that does so even before the member serves, one that reads its body, and
/// one with a large response that counts its requests.
pub fn http(seen: &Arc<Seen>) -> HttpService {
    let seen = Arc::clone(seen);
    let large = async move || {
        seen.started.fetch_add(1, Ordering::SeqCst);
        vec![b'x'; 60_000]
    };
    let router = Router::new()
        .route(
            "/livez",
            any(async || response::plain(StatusCode::OK, "ok\n".to_owned())),
        )
        .route(
            "/early",
            any(async || response::plain(StatusCode::OK, "early\n".to_owned())),
        )
        .route("/echo", post(async |body: Bytes| body))
        .route("/large", get(large));
    HttpService::new(router, 64 * 1024).with_early("/early")
}

pub fn start() -> Edge {
    Setup::default().start()
}

/// Deadlines that no test reaches, so that they can't be the reason why a connection closes.
pub fn long_deadlines() -> ListenLimits {
    ListenLimits {
        handshake_deadline: Duration::from_secs(3600),
        header_deadline: Duration::from_secs(3600),
        ..ListenLimits::default()
    }
}

/// Reads a frame and returns its kind and payload.
pub async fn next_frame(io: &mut TcpStream) -> (u8, Vec<u8>) {
    let mut head = [0; 9];
    io.read_exact(&mut head).await.unwrap();
    let mut payload = vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize];
    io.read_exact(&mut payload).await.unwrap();
    (head[3], payload)
}
