//! A gRPC client that needs as little CPU as possible: raw `h2`, request heads built once, bodies framed by hand.
//!
//! Many logical clients ([`Caller`]) share a connection, like goroutines that share one etcd client. A response counts
//! only with HTTP status 200, `grpc-status` 0 and a complete message, so a broken server can't look fast.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::{Context, anyhow};
use bytes::{BufMut, Bytes, BytesMut};
use h2::client::{Builder, ResponseFuture, SendRequest};
use h2::{RecvStream, SendStream};
use http::{HeaderMap, HeaderValue, Request};
use prost::Message;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

use crate::deframe::Deframer;

/// Large enough that flow control never stops the server between two reads of the client.
const STREAM_WINDOW_BYTES: u32 = 4 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 256 << 20;
/// h2 closes a connection with too many small unread DATA frames, and thousands of watch events are small frames.
const SMALL_FRAMES_BUDGET: usize = 1 << 30;

/// The calls that the workloads make.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rpc {
    Range,
    RangeStream,
    Put,
    Txn,
    Watch,
    LeaseGrant,
    LeaseRevoke,
    LeaseKeepAlive,
    Status,
    MemberAdd,
    MemberList,
    Compact,
    Defragment,
    MoveLeader,
    UserAdd,
    UserGrantRole,
    AuthEnable,
    Authenticate,
    MemberRemove,
    Snapshot,
    DeleteRange,
    LeaseTimeToLive,
    Lock,
    Unlock,
}

const PATHS: [(Rpc, &str); 24] = [
    (Rpc::Range, "/etcdserverpb.KV/Range"),
    (Rpc::RangeStream, "/etcdserverpb.KV/RangeStream"),
    (Rpc::Put, "/etcdserverpb.KV/Put"),
    (Rpc::Txn, "/etcdserverpb.KV/Txn"),
    (Rpc::Watch, "/etcdserverpb.Watch/Watch"),
    (Rpc::LeaseGrant, "/etcdserverpb.Lease/LeaseGrant"),
    (Rpc::LeaseRevoke, "/etcdserverpb.Lease/LeaseRevoke"),
    (Rpc::LeaseKeepAlive, "/etcdserverpb.Lease/LeaseKeepAlive"),
    (Rpc::Status, "/etcdserverpb.Maintenance/Status"),
    (Rpc::MemberAdd, "/etcdserverpb.Cluster/MemberAdd"),
    (Rpc::MemberList, "/etcdserverpb.Cluster/MemberList"),
    (Rpc::Compact, "/etcdserverpb.KV/Compact"),
    (Rpc::Defragment, "/etcdserverpb.Maintenance/Defragment"),
    (Rpc::MoveLeader, "/etcdserverpb.Maintenance/MoveLeader"),
    (Rpc::UserAdd, "/etcdserverpb.Auth/UserAdd"),
    (Rpc::UserGrantRole, "/etcdserverpb.Auth/UserGrantRole"),
    (Rpc::AuthEnable, "/etcdserverpb.Auth/AuthEnable"),
    (Rpc::Authenticate, "/etcdserverpb.Auth/Authenticate"),
    (Rpc::MemberRemove, "/etcdserverpb.Cluster/MemberRemove"),
    (Rpc::Snapshot, "/etcdserverpb.Maintenance/Snapshot"),
    (Rpc::DeleteRange, "/etcdserverpb.KV/DeleteRange"),
    (Rpc::LeaseTimeToLive, "/etcdserverpb.Lease/LeaseTimeToLive"),
    (Rpc::Lock, "/v3lockpb.Lock/Lock"),
    (Rpc::Unlock, "/v3lockpb.Lock/Unlock"),
];

#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// The server responded with a gRPC status other than 0.
    #[error("{rpc:?}: grpc-status {code}: {message}")]
    Status { rpc: Rpc, code: String, message: String },
    /// The connection failed, or the response was malformed.
    #[error(transparent)]
    Transport(#[from] anyhow::Error),
}

/// A server's address, and the client's credentials for it.
#[derive(Clone)]
pub struct Endpoint {
    pub addr: SocketAddr,
    /// The name in the server's certificate.
    pub name: ServerName<'static>,
    pub tls: Option<Arc<rustls::ClientConfig>>,
    /// Goes with each request if users have to log in.
    pub token: Option<HeaderValue>,
}

/// Connections that the logical clients share.
pub struct Pool {
    callers: Vec<Caller>,
}

impl Pool {
    /// Opens `conns` connections, spread over the endpoints in turn, as etcd's own benchmark does.
    pub async fn connect(endpoints: &[Endpoint], conns: usize) -> anyhow::Result<Self> {
        let mut callers = Vec::with_capacity(conns);
        for endpoint in endpoints.iter().cycle().take(conns.max(1)) {
            callers.push(Caller::connect(endpoint).await?);
        }
        Ok(Self { callers })
    }

    /// The connection of logical client `client`.
    pub fn caller(&self, client: usize) -> Caller {
        self.callers[client % self.callers.len()].clone()
    }
}

/// One logical client's handle of a shared connection.
#[derive(Clone)]
pub struct Caller {
    send: SendRequest<Bytes>,
    heads: Arc<Vec<Request<()>>>,
}

impl Caller {
    pub async fn connect(endpoint: &Endpoint) -> anyhow::Result<Self> {
        let tcp = TcpStream::connect(endpoint.addr)
            .await
            .with_context(|| format!("connect to {}", endpoint.addr))?;
        Self::over(tcp, endpoint).await
    }

    /// Like [`Self::connect`], on a socket that is already connected to the endpoint.
    pub async fn over(tcp: TcpStream, endpoint: &Endpoint) -> anyhow::Result<Self> {
        tcp.set_nodelay(true).context("set TCP_NODELAY")?;
        let send = match &endpoint.tls {
            None => handshake(tcp).await?,
            Some(config) => {
                let connector = tokio_rustls::TlsConnector::from(Arc::clone(config));
                let tls = connector.connect(endpoint.name.clone(), tcp).await;
                handshake(tls.context("TLS handshake")?).await?
            }
        };
        let scheme = if endpoint.tls.is_some() { "https" } else { "http" };
        let heads = Arc::new(heads(scheme, endpoint)?);
        Ok(Self { send, heads })
    }

    /// Sends one message and waits for the one response.
    pub async fn unary<A: Message + Default>(&mut self, rpc: Rpc, message: &impl Message) -> anyhow::Result<A> {
        Ok(self.try_unary(rpc, message).await?)
    }

    /// Like [`Self::unary`], for callers that expect an error status.
    pub async fn try_unary<A: Message + Default>(&mut self, rpc: Rpc, message: &impl Message) -> Result<A, CallError> {
        let response = self.unary_raw(rpc, frame(message)).await?;
        Ok(A::decode(response).with_context(|| format!("decode the response to {rpc:?}"))?)
    }

    /// Like [`Self::unary`], but takes a framed body and returns the encoded response.
    pub async fn unary_raw(&mut self, rpc: Rpc, body: Bytes) -> Result<Bytes, CallError> {
        let (pending, mut stream) = self.open(rpc).await?;
        stream.send_data(body, true).with_context(|| format!("send {rpc:?}"))?;
        let mut responses = ResponseStream::new(rpc, pending);
        let response = responses
            .next()
            .await?
            .ok_or_else(|| anyhow!("{rpc:?}: status 0 but no response"))?;
        if responses.next().await?.is_some() {
            return Err(anyhow!("{rpc:?}: two responses to a unary call").into());
        }
        Ok(response)
    }

    /// Sends one message and returns the stream of responses, which the caller must read to its end.
    pub async fn server_stream(&mut self, rpc: Rpc, body: Bytes) -> anyhow::Result<ResponseStream> {
        let (pending, mut stream) = self.open(rpc).await?;
        stream.send_data(body, true).with_context(|| format!("send {rpc:?}"))?;
        Ok(ResponseStream::new(rpc, pending))
    }

    /// Opens a bidirectional stream. The first read also waits for the response head.
    pub async fn stream(&mut self, rpc: Rpc) -> anyhow::Result<(RequestStream, ResponseStream)> {
        let (pending, stream) = self.open(rpc).await?;
        Ok((RequestStream { stream }, ResponseStream::new(rpc, pending)))
    }

    async fn open(&mut self, rpc: Rpc) -> anyhow::Result<(ResponseFuture, SendStream<Bytes>)> {
        poll_fn(|cx| self.send.poll_ready(cx))
            .await
            .with_context(|| format!("{rpc:?}: the connection is closed"))?;
        let head = self.heads[rpc as usize].clone();
        self.send
            .send_request(head, false)
            .with_context(|| format!("{rpc:?}: the connection is closed"))
    }
}

/// The sending half of a stream. Dropping it resets the stream.
pub struct RequestStream {
    stream: SendStream<Bytes>,
}

impl RequestStream {
    pub fn send(&mut self, body: Bytes) -> anyhow::Result<()> {
        self.stream.send_data(body, false).context("send on a stream")
    }
}

/// The responses of one call.
pub struct ResponseStream {
    rpc: Rpc,
    head: Option<ResponseFuture>,
    body: Option<RecvStream>,
    deframer: Deframer,
}

impl ResponseStream {
    fn new(rpc: Rpc, pending: ResponseFuture) -> Self {
        Self {
            rpc,
            head: Some(pending),
            body: None,
            deframer: Deframer::default(),
        }
    }

    /// The next message, or `None` once the server closed the call with status 0.
    pub async fn next(&mut self) -> Result<Option<Bytes>, CallError> {
        let rpc = self.rpc;
        if let Some(pending) = self.head.take() {
            let (head, body) = pending
                .await
                .with_context(|| format!("{rpc:?}: no response"))?
                .into_parts();
            if head.status != 200 {
                return Err(anyhow!("{rpc:?}: HTTP status {}", head.status).into());
            }
            if head.headers.contains_key("grpc-status") {
                check_status(rpc, &head.headers)?;
            }
            self.body = Some(body);
        }
        let Some(body) = &mut self.body else { return Ok(None) };
        loop {
            if let Some(message) = self
                .deframer
                .message()
                .map_err(|error| anyhow!("{rpc:?}: {error:?} message"))?
            {
                return Ok(Some(message));
            }
            let Some(chunk) = body.data().await else { break };
            let chunk = chunk.with_context(|| format!("{rpc:?}: read a response"))?;
            body.flow_control()
                .release_capacity(chunk.len())
                .context("release flow-control window")?;
            self.deframer.push(chunk);
        }
        self.deframer
            .finish()
            .map_err(|error| anyhow!("{rpc:?}: {error:?} message"))?;
        let trailers = body
            .trailers()
            .await
            .with_context(|| format!("{rpc:?}: read trailers"))?;
        let trailers = trailers.with_context(|| format!("{rpc:?}: the call ended without a status"))?;
        check_status(rpc, &trailers)?;
        self.body = None;
        Ok(None)
    }
}

/// The gRPC framing of one message.
pub fn frame(message: &impl Message) -> Bytes {
    let bytes = message.encoded_len();
    let mut out = BytesMut::with_capacity(5 + bytes);
    out.put_u8(0);
    out.put_u32(u32::try_from(bytes).expect("requests here are far below 4 GiB"));
    message.encode_raw(&mut out);
    out.freeze()
}

async fn handshake<T>(io: T) -> anyhow::Result<SendRequest<Bytes>>
where
    T: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let (send, connection) = Builder::new()
        .initial_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .data_frame_budget(SMALL_FRAMES_BUDGET)
        .enable_push(false)
        .handshake::<_, Bytes>(io)
        .await
        .context("HTTP/2 handshake")?;
    tokio::spawn(async move {
        // Ignore the error: each open call gets it, too, and reports which request it affects.
        let _ = connection.await;
    });
    Ok(send)
}

/// Prepared request heads, indexed by [`Rpc`].
fn heads(scheme: &str, endpoint: &Endpoint) -> anyhow::Result<Vec<Request<()>>> {
    let mut heads = Vec::with_capacity(PATHS.len());
    for (at, (rpc, path)) in PATHS.into_iter().enumerate() {
        debug_assert_eq!(rpc as usize, at, "PATHS follows the order of Rpc");
        let mut head = Request::post(format!("{scheme}://{}{path}", endpoint.addr))
            .header("content-type", HeaderValue::from_static("application/grpc"))
            .header("te", HeaderValue::from_static("trailers"))
            .header("user-agent", HeaderValue::from_static("quorate-bench"));
        if let Some(token) = &endpoint.token {
            head = head.header("token", token.clone());
        }
        heads.push(head.body(()).context("build a request URI")?);
    }
    Ok(heads)
}

fn check_status(rpc: Rpc, headers: &HeaderMap) -> Result<(), CallError> {
    let text = |name| {
        headers
            .get(name)
            .and_then(|value: &HeaderValue| value.to_str().ok())
            .unwrap_or("none")
    };
    match text("grpc-status") {
        "0" => Ok(()),
        code => Err(CallError::Status {
            rpc,
            code: code.to_owned(),
            message: text("grpc-message").to_owned(),
        }),
    }
}

#[cfg(test)]
mod tests {
    use quorate_types::proto::etcdserverpb::PutRequest;

    use super::*;

    #[test]
    fn heads_follow_the_order_of_the_enum() {
        let endpoint = Endpoint {
            addr: "127.0.0.1:1".parse().unwrap(),
            name: "localhost".try_into().unwrap(),
            tls: None,
            token: None,
        };
        let heads = heads("http", &endpoint).unwrap();
        for (rpc, path) in PATHS {
            assert_eq!(heads[rpc as usize].uri().path(), path);
        }
    }

    #[test]
    fn a_frame_is_read_back_by_the_deframer() {
        let put = PutRequest::new("k", "v", 0);
        let mut deframer = Deframer::default();
        deframer.push(frame(&put));
        let message = deframer.message().unwrap().unwrap();
        assert_eq!(PutRequest::decode(message).unwrap(), put);
    }

    #[test]
    fn only_status_zero_is_success() {
        let mut headers = HeaderMap::new();
        assert!(check_status(Rpc::Put, &headers).is_err());
        headers.insert("grpc-status", HeaderValue::from_static("8"));
        headers.insert(
            "grpc-message",
            HeaderValue::from_static("etcdserver: too many requests"),
        );
        let error = check_status(Rpc::Put, &headers).unwrap_err().to_string();
        assert_eq!(error, "Put: grpc-status 8: etcdserver: too many requests");
        headers.insert("grpc-status", HeaderValue::from_static("0"));
        assert!(check_status(Rpc::Put, &headers).is_ok());
    }
}
