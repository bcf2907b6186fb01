//! Opens an HTTP/2 connection, and reports its end.
//!
//! tonic can dial by itself, but it does not say when a connection has closed, and dials again only for the next
//! request. So this module dials, and hands tonic the open connection once. When tonic asks for another one, it gets an
//! error, and the request goes to another endpoint.

use std::future::{Ready, ready};
use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use http::Uri;
use hyper_util::rt::TokioIo;
use quorate_runtime::error_chain::with_causes;
use quorate_runtime::tls::{Alpn, ClientTls, Expiry};
use quorate_types::Url;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::oneshot;
use tonic::codegen::Service;
use tonic::transport::{Channel, Endpoint};

use crate::http::{Client as HttpClient, Proxies};
use crate::preface::{self, Greeting, Preface};
use crate::socket::{self, DialError, Stream};

/// How often an idle request stream pings the server. etcd's server refuses clients that ping more
/// often than every 5 s.
const PING_INTERVAL: Duration = Duration::from_secs(10);
const PING_TIMEOUT: Duration = Duration::from_secs(6);

/// Resolves when the connection has closed.
pub type Closed = oneshot::Receiver<!>;

/// A failure to open a connection. The text includes the causes.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Dial(#[from] DialError),
    #[error(transparent)]
    Proxy(#[from] crate::http::Error),
    #[error("{0}: {1}")]
    Uri(String, http::uri::InvalidUri),
    #[error("{}", with_causes(.0))]
    Handshake(tonic::transport::Error),
    #[error(transparent)]
    Preface(#[from] preface::Error),
}

/// The server to connect to.
#[derive(Clone)]
pub struct Target {
    pub url: Url,
    /// `None`: DNS knows it.
    pub address: Option<IpAddr>,
    pub tls: Option<Arc<ClientTls>>,
    /// The client has other endpoints.
    pub has_alternatives: bool,
}

/// Connects to `target`. The caller sets the deadline.
pub async fn open(target: &Target) -> Result<(Channel, Greeting, Closed), Error> {
    let url = &target.url;
    let io = socket_or_tunnel(url, target.address).await?;
    let io = socket::secure(url, target.tls.as_ref(), Alpn::H2, io).await?;
    let (alive, closed) = oneshot::channel();
    let authority = match url.socket_path() {
        Some(_) => "localhost".to_owned(), // as in gRPC's Go library
        None => url.authority(),
    };
    // The address is `http` because the connection has TLS already. The origin gives requests their scheme.
    let scheme = if url.is_tls() { "https" } else { "http" };
    let parsed = |text: String| text.parse::<Uri>().map_err(|error| Error::Uri(text, error));
    let endpoint = Endpoint::from(parsed(format!("http://{authority}"))?)
        .origin(parsed(format!("{scheme}://{authority}"))?)
        .http2_keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_TIMEOUT)
        .initial_stream_window_size(1 << 20)
        .initial_connection_window_size(4 << 20);
    let (preface, accepted) = Preface::new(url.is_tls(), target.has_alternatives);
    let greeting = preface.greeting.clone();
    let connection = Connection {
        io,
        preface,
        _alive: alive,
    };
    let channel = endpoint
        .connect_with_connector(SingleUseConnector(Some(connection)))
        .await;
    let channel = channel.map_err(Error::Handshake)?;
    accepted.await?;
    Ok((channel, greeting, closed))
}

/// Uses the proxy of the environment, as gRPC's Go library does. A given address is dialled directly.
async fn socket_or_tunnel(url: &Url, address: Option<IpAddr>) -> Result<Box<dyn Stream>, Error> {
    Ok(
        match Proxies::from_env().select_for_grpc(url).filter(|_| address.is_none()) {
            Some(proxy) => proxy.tunnel(&HttpClient::new(None), url).await?,
            None => socket::connect(url, address, socket::CONNECT_TIMEOUT).await?,
        },
    )
}

/// Whether any process accepts connections at `url`. The caller sets the deadline.
pub async fn is_listening(url: &Url) -> bool {
    socket_or_tunnel(url, None).await.is_ok()
}

/// When the certificate of the server at `url` or one of its issuers ends. `None` if there is no connection.
pub async fn server_expiry(url: &Url, tls: &Arc<ClientTls>) -> Option<Expiry> {
    let stream = socket_or_tunnel(url, None).await.ok()?;
    let stream = tls.connect(&url.host, Alpn::None, stream).await.ok()?;
    let (_, session) = stream.get_ref();
    tls.expiry_of(session.peer_certificates()?)
}

/// Dropping it reports the end of the connection.
struct Connection {
    io: Box<dyn Stream>,
    preface: Preface,
    _alive: oneshot::Sender<!>,
}

impl AsyncRead for Connection {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, out: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let start = out.filled().len();
        let result = std::task::ready!(Pin::new(&mut self.io).poll_read(context, out));
        self.preface.on_read(result.as_ref().map(|()| &out.filled()[start..]));
        Poll::Ready(result)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        let result = Pin::new(&mut self.io).poll_write(context, data);
        self.preface.on_write(result, data.len())
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let result = Pin::new(&mut self.io).poll_write_vectored(context, parts);
        self.preface.on_write(result, parts.iter().map(|part| part.len()).sum())
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let result = Pin::new(&mut self.io).poll_flush(context);
        self.preface.on_write(result, ())
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(context)
    }
}

/// Hands out its connection once, and an error afterwards.
struct SingleUseConnector(Option<Connection>);

impl Service<Uri> for SingleUseConnector {
    type Response = TokioIo<Connection>;
    type Error = io::Error;
    type Future = Ready<io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let connection = self.0.take().map(TokioIo::new);
        ready(connection.ok_or_else(|| io::Error::new(io::ErrorKind::NotConnected, "the connection has ended")))
    }
}
