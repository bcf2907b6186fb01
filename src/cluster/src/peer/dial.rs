//! Opens every connection to a peer, so that all of them verify certificates by the same rules.
//!
//! ```text
//! http, unix    ─► socket ───────────────────────────────────────────► plaintext
//! https, unixs  ─► socket ─► handshake: our certificate if requested,
//!                            theirs must be valid for the URL's host ─► TLS
//! ```
//!
//! If a host name has several addresses, the first one that responds is used: see `tcp`.
//!
//! Only the URL's scheme decides about TLS: there is no fallback to plaintext.

use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;
use http::{Request, Response};
use quorate_client::http::{BODY_BYTES_MAX, Connection, Error as HttpError};
use quorate_client::tcp;
use quorate_runtime::tls::handshake_error::is_tls;
use quorate_runtime::tls::{Alpn, ClientTls, ClientTlsOptions, Revocation, Trust, explain};
use rustls::pki_types::CertificateDer;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::UnixStream;
use tokio::sync::OnceCell;
use tokio::time::Instant;
use tracing::warn;

pub use quorate_client::tcp::Resolver;

use quorate_config::{Config, SET_MEMBER_LOCAL_ADDR};

use quorate_types::Url;

use super::packet_size::{PacketSize, PacketSizes};

/// How long connecting and the TLS handshake may take together.
pub const DIAL_TIMEOUT: Duration = Duration::from_secs(5);
/// The kernel probes a connection after this much silence, and repeats the probe at this interval.
const KEEPALIVE: Duration = Duration::from_secs(30);

/// Explains a peer URL that is served with another protocol.
pub(super) const NO_HTTP2: &str = "it does not speak HTTP/2, which members need: a proxy between members must forward \
    TCP, not HTTP/1 (nginx: stream, HAProxy: mode tcp)";

/// A connection to a peer over TCP or a unix socket, with or without TLS.
pub use quorate_client::http::Stream as PeerStream;

/// Connects to peers. Cheap to clone.
#[derive(Clone)]
pub struct Dialer {
    /// Without TLS settings it is created from the system's root certificates for the first URL that needs it.
    tls: Arc<OnceCell<Arc<ClientTls>>>,
    names: Resolver,
    /// The address that peers see, with the feature gate `SetMemberLocalAddr`.
    from: Option<IpAddr>,
    timeout: Duration,
    packet_sizes: Arc<PacketSizes>,
    /// See [`Self::with_stall_timeout`].
    stall_timeout: Option<Duration>,
}

/// The way that a connection takes to a peer.
pub struct Path {
    url: Url,
    pub(super) packet_size: PacketSize,
    sizes: Arc<PacketSizes>,
}

impl Path {
    /// Records that the connection has stalled, so that the next one has other packets.
    pub fn stalled(&self) {
        self.sizes.stalled(&self.url, self.packet_size);
    }
}

impl Dialer {
    /// Loads the certificates that the settings name. Blocks.
    pub fn new(config: &Config) -> anyhow::Result<Self> {
        Self::with_options(config, quorate_config::tls::peer_dialler(config))
    }

    /// Accepts any certificate, because a member without peers need not trust its own. Not for secrets.
    pub fn for_own_member(config: &Config) -> anyhow::Result<Self> {
        let unverified = |options: ClientTlsOptions| ClientTlsOptions {
            identity: options.identity,
            trust: Trust::Anyone,
            min_version: options.min_version,
            max_version: options.max_version,
            cipher_suites: options.cipher_suites,
            ..ClientTlsOptions::default()
        };
        Self::with_options(config, quorate_config::tls::peer_dialler(config).map(unverified))
    }

    fn with_options(config: &Config, options: Option<ClientTlsOptions>) -> anyhow::Result<Self> {
        let tls = match options {
            None => OnceCell::new(),
            Some(options) => {
                let tls = ClientTls::load(options).context("load TLS certificates for connections to peers")?;
                OnceCell::new_with(Some(Arc::new(tls)))
            }
        };
        Ok(Self {
            tls: Arc::new(tls),
            names: Resolver::System,
            from: local_address(config),
            timeout: DIAL_TIMEOUT,
            packet_sizes: Arc::default(),
            stall_timeout: None,
        })
    }

    /// `None` without TLS settings, until a URL has needed TLS.
    pub fn tls(&self) -> Option<Arc<ClientTls>> {
        self.tls.get().cloned()
    }

    /// Replaces the source of addresses.
    pub fn with_resolver(self, names: Resolver) -> Self {
        Self { names, ..self }
    }

    /// Shortens the timeout, which the addresses of a host share.
    pub fn with_timeout(self, timeout: Duration) -> Self {
        let timeout = timeout.min(DIAL_TIMEOUT);
        Self { timeout, ..self }
    }

    /// Lets the kernel end a connection whose bytes have not been acknowledged for this long.
    pub(super) fn with_stall_timeout(self, timeout: Duration) -> Self {
        let stall_timeout = Some(timeout);
        Self { stall_timeout, ..self }
    }

    /// Connects to a peer URL without ALPN. That fits HTTP/1.1, and Quorate's peer ports, which detect the protocol.
    /// Verifies the certificate if the URL is https. Fails within [`DIAL_TIMEOUT`].
    pub async fn dial(&self, url: &Url) -> io::Result<Box<dyn PeerStream>> {
        Ok(self.dial_for(url, Alpn::None).await?.0)
    }

    /// Like [`Self::dial`], with an ALPN protocol: [`Alpn::H2`] for gRPC. The caller reports a later stall to the path.
    pub async fn dial_for(&self, url: &Url, alpn: Alpn) -> io::Result<(Box<dyn PeerStream>, Path)> {
        let deadline = Instant::now() + self.timeout;
        let path = Path {
            url: url.clone(),
            packet_size: self.packet_sizes.of(url),
            sizes: self.packet_sizes.clone(),
        };
        let socket = self.socket(url, path.packet_size).await.map_err(|error| {
            self.packet_sizes.unreachable(url);
            failed(url, &error)
        })?;
        match tokio::time::timeout_at(deadline, self.handshake(url, alpn, socket)).await {
            Ok(stream) => Ok((stream.map_err(|error| failed(url, &error))?, path)),
            Err(_) => {
                // Certificates fill whole packets.
                path.stalled();
                Err(failed(url, &io::ErrorKind::TimedOut.into()))
            }
        }
    }

    /// Opens an HTTP/1.1 connection. The caller sets the deadline. It has the smallest packets, because such requests
    /// are rare and short, and some are made only once.
    pub async fn open_http(&self, url: &Url) -> Result<Connection, HttpError> {
        let dialled = async {
            self.handshake(url, Alpn::None, self.socket(url, PacketSize::Smallest).await?)
                .await
        };
        let stream = dialled
            .await
            .map_err(|error| HttpError::connect(url, explain(&error)))?;
        Connection::new(url, stream).await
    }

    /// Sends one HTTP/1.1 request on a new connection. `timeout` includes connecting.
    pub async fn send_http(
        &self,
        url: &Url,
        request: Request<Bytes>,
        timeout: Duration,
    ) -> Result<Response<Bytes>, HttpError> {
        let exchange = async { self.open_http(url).await?.send(request, BODY_BYTES_MAX).await };
        let response = tokio::time::timeout(timeout, exchange).await;
        response.unwrap_or(Err(HttpError::TimedOut(timeout)))
    }

    /// The certificate that a peer presents at a URL with TLS, if it is valid for that URL.
    pub async fn certificate_at(&self, url: &Url) -> io::Result<CertificateDer<'static>> {
        let handshake = async {
            let tls = self.tls.get_or_try_init(load_default).await?;
            let stream = tls
                .connect(
                    server_name(url),
                    Alpn::None,
                    self.socket(url, PacketSize::Smallest).await?,
                )
                .await?;
            let leaf = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
            leaf.cloned().ok_or_else(|| io::Error::other("it has no certificate"))
        };
        tokio::time::timeout(self.timeout, handshake).await?
    }

    async fn socket(&self, url: &Url, packet_size: PacketSize) -> io::Result<Box<dyn PeerStream>> {
        if url.scheme.is_unix() {
            return Ok(Box::new(UnixStream::connect(&url.host).await?));
        }
        let deadline = Instant::now() + self.timeout;
        let options = tcp::Options {
            from: self.from,
            segment_bytes_max: packet_size.segment_bytes_max(),
        };
        let stream = tcp::connect(&self.names, &url.host, url.port, options, deadline).await?;
        // Errors are ignored, because these options can be set unless the connection is already dead.
        let _ = stream.set_nodelay(true);
        let keepalive = TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE);
        let _ = SockRef::from(&stream).set_tcp_keepalive(&keepalive);
        if let Some(timeout) = self.stall_timeout {
            let _ = quorate_os::tcp::limit_unacknowledged_time(&stream, timeout);
        }
        Ok(Box::new(stream))
    }

    /// Begins TLS on a stream if the URL says so.
    async fn handshake(&self, url: &Url, alpn: Alpn, stream: Box<dyn PeerStream>) -> io::Result<Box<dyn PeerStream>> {
        if !url.is_tls() {
            return Ok(stream);
        }
        let tls = self.tls.get_or_try_init(load_default).await?;
        let stream = tls.connect(server_name(url), alpn, stream).await?;
        let revocation = stream
            .get_ref()
            .1
            .peer_certificates()
            .and_then(|chain| tls.revocation(chain));
        Ok(Box::new(TlsErrorContext {
            url: url.clone(),
            revocation,
            stream,
        }))
    }
}

/// The first advertised peer address that others can reach. Certificates may be valid for that one only, and a host can
/// have several.
fn local_address(config: &Config) -> Option<IpAddr> {
    if !config.gates.is_on(SET_MEMBER_LOCAL_ADDR) {
        return None;
    }
    let advertised = config.initial_advertise_peer_urls.iter().filter_map(Url::ip);
    let found = advertised
        .into_iter()
        .find(|ip| !ip.is_loopback() && !ip.is_unspecified());
    if found.is_none() {
        warn!("{SET_MEMBER_LOCAL_ADDR} has no effect, because --initial-advertise-peer-urls has no IP address for it");
    }
    found
}

async fn load_default() -> io::Result<Arc<ClientTls>> {
    let load = || ClientTls::load(ClientTlsOptions::default());
    let loaded = tokio::task::spawn_blocking(load).await.map_err(io::Error::other)?;
    loaded.map(Arc::new).map_err(io::Error::other)
}

/// The name that the certificate must be valid for. For a unix socket that is the host part of its URL, or `localhost`
/// if that part is empty.
fn server_name(url: &Url) -> &str {
    if !url.scheme.is_unix() {
        return &url.host;
    }
    let authority = url.host.split('/').next().unwrap_or_default();
    let host = authority.split(':').next().unwrap_or_default();
    if host.is_empty() { "localhost" } else { host }
}

fn failed(url: &Url, error: &io::Error) -> io::Error {
    let reason = explain(error);
    let text = match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(rustls::Error::AlertReceived(rustls::AlertDescription::NoApplicationProtocol)) => {
            format!("dial {url}: {reason}; {NO_HTTP2}")
        }
        _ => format!("dial {url}: {reason}"),
    };
    io::Error::new(error.kind(), text)
}

/// Translates TLS errors of an open connection into plain text. With TLS 1.3, a peer's rejection of our certificate
/// arrives only after the handshake.
struct TlsErrorContext<S> {
    url: Url,
    /// Makes all further reads fail.
    revocation: Option<Revocation>,
    stream: S,
}

impl<S> TlsErrorContext<S> {
    fn describe<T>(&self, result: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        result.map_err(|error| {
            if is_tls(&error) {
                io::Error::new(error.kind(), format!("{}: {}", self.url, explain(&error)))
            } else {
                error
            }
        })
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for TlsErrorContext<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self
            .revocation
            .as_mut()
            .is_some_and(|revoked| revoked.as_mut().poll(cx).is_ready())
        {
            self.revocation = Some(Box::pin(std::future::ready(())));
            let text = format!("{}: tls: the certificate is on the revocation list now", self.url);
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::InvalidData, text)));
        }
        let read = Pin::new(&mut self.stream).poll_read(cx, buf);
        self.describe(read)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for TlsErrorContext<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(cx, buf);
        self.describe(written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, bufs);
        self.describe(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.stream).poll_flush(cx);
        self.describe(flushed)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let shut = Pin::new(&mut self.stream).poll_shutdown(cx);
        self.describe(shut)
    }
}
