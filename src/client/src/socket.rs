//! Sockets and TLS, for both gRPC and HTTP/1.1.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use quorate_runtime::tls::{self, Alpn, ClientTls, explain};
use quorate_types::Url;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};

use crate::tcp::{self, Resolver};

/// Callers have their own timeouts, and most of those are shorter.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

/// A failure to open a socket or to add TLS. The caller adds the name of the server.
#[derive(Debug, thiserror::Error)]
pub enum DialError {
    #[error(transparent)]
    Socket(io::Error),
    /// An error of TLS or of the socket below it, printed in Go's words.
    #[error("{}", explain(.0))]
    Transport(io::Error),
    #[error("{} during the TLS handshake", explain(.0))]
    HandshakeReset(io::Error),
    #[error(transparent)]
    SystemRoots(Box<tls::Error>),
}

/// The addresses of a host share `timeout`.
pub async fn connect(url: &Url, address: Option<IpAddr>, timeout: Duration) -> Result<Box<dyn Stream>, DialError> {
    Ok(match url.socket_path() {
        Some(path) => Box::new(UnixStream::connect(path).await.map_err(DialError::Socket)?),
        None => {
            // Go dials the local host if the URL names none.
            let host = if url.host.is_empty() { "localhost" } else { &url.host };
            let stream = match address {
                Some(address) => TcpStream::connect((address, url.port)).await,
                None => {
                    let deadline = tokio::time::Instant::now() + timeout;
                    tcp::connect(&Resolver::System, host, url.port, tcp::Options::default(), deadline).await
                }
            };
            let stream = stream.map_err(DialError::Socket)?;
            stream.set_nodelay(true).map_err(DialError::Socket)?;
            Box::new(stream)
        }
    })
}

/// Adds TLS if the URL's scheme has it.
pub async fn secure(
    url: &Url,
    tls: Option<&Arc<ClientTls>>,
    protocol: Alpn,
    io: Box<dyn Stream>,
) -> Result<Box<dyn Stream>, DialError> {
    let Some(tls) = tls.filter(|_| url.is_tls()) else {
        return Ok(io);
    };
    // The certificate of a socket names its file, as in etcd's client.
    let name = match url.socket_path() {
        Some(path) => path.file_name().unwrap_or_default().to_string_lossy().into_owned(),
        None => url.host.clone(),
    };
    match tls.connect(&name, protocol, io).await {
        Ok(io) => Ok(Box::new(io)),
        Err(error) if error.kind() == io::ErrorKind::ConnectionReset => Err(DialError::HandshakeReset(error)),
        Err(error) => Err(DialError::Transport(error)),
    }
}

pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}
