//! The HTTP/1.1 client of all programs.
//!
//! ```text
//! Client::send ─► Proxies: directly, or through which proxy? ─► Dial: socket, TLS ─► Connection: one exchange
//!      ▲                                                                                 │
//!      └────────────────────────────────── redirect ◄────────────────────────────────────┘
//! ```
//!
//! Errors name servers, but no paths, queries or passwords, because the path of a discovery URL is a secret.

mod connection;
mod dial;
mod location;
mod no_proxy;
mod pool;
mod proxy;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{AUTHORIZATION, CONNECTION, LOCATION, USER_AGENT};
use http::{HeaderValue, Request, Response};
use quorate_types::Url;

pub use self::connection::Connection;
pub use self::dial::{Dial, Dialing, Direct};
pub use self::location::{InvalidUrl, Location};
pub use self::pool::Pool;
pub use self::proxy::{Proxies, Proxy};
pub use crate::socket::{DialError, Stream};

/// Some firewalls refuse requests without a user agent.
const AGENT: HeaderValue = HeaderValue::from_static("quorate");
/// As in Go.
const REDIRECTS_MAX: usize = 10;
/// The default limit of a response. It is enough for everything but listings of keys.
pub const BODY_BYTES_MAX: usize = 4 << 20;

/// The reason why a request got no response.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("dial {server}: {reason}")]
    Connect { server: Url, reason: DialError },
    #[error("proxy {proxy}: {reason}")]
    Proxy { proxy: String, reason: String },
    #[error("exchange HTTP: {0}")]
    Exchange(String),
    #[error("read the body of the response: {0}")]
    Body(String),
    #[error("the response exceeds the limit of {0} bytes")]
    TooLarge(usize),
    #[error("no response within {0:?}")]
    TimedOut(Duration),
    #[error("stopped after {REDIRECTS_MAX} redirects")]
    TooManyRedirects,
    #[error("the server redirects to an invalid URL: {0}")]
    Redirect(InvalidUrl),
}

impl Error {
    /// Whether the request reached no server that could have executed it, so that even a write can be retried.
    pub fn is_unsent(&self) -> bool {
        matches!(self, Self::Connect { .. } | Self::Proxy { .. })
    }
}

/// Sends each request on a new connection. By default it uses no proxy and follows no redirect.
#[derive(Clone)]
pub struct Client {
    dialer: Arc<dyn Dial>,
    proxies: Proxies,
    follows_redirects: bool,
    body_bytes_max: usize,
}

impl Client {
    pub fn new(dialer: impl Dial + 'static) -> Self {
        Self {
            dialer: Arc::new(dialer),
            proxies: Proxies::default(),
            follows_redirects: false,
            body_bytes_max: BODY_BYTES_MAX,
        }
    }

    pub fn with_proxies(self, proxies: Proxies) -> Self {
        Self { proxies, ..self }
    }

    /// Follows redirects with the same method and body, as etcd's v2 client does. A browser would turn a write into a
    /// GET, which succeeds without writing.
    pub fn with_redirects(self) -> Self {
        Self {
            follows_redirects: true,
            ..self
        }
    }

    pub fn with_body_limit(self, body_bytes_max: usize) -> Self {
        Self { body_bytes_max, ..self }
    }

    /// Sends a request whose URI is a path, and reads the whole response. `timeout` includes connecting and all
    /// redirects.
    pub async fn send(
        &self,
        server: &Url,
        request: Request<Bytes>,
        timeout: Duration,
    ) -> Result<Response<Bytes>, Error> {
        let response = tokio::time::timeout(timeout, self.follow(server.clone(), request));
        response.await.unwrap_or(Err(Error::TimedOut(timeout)))
    }

    async fn follow(&self, mut server: Url, mut request: Request<Bytes>) -> Result<Response<Bytes>, Error> {
        let headers = request.headers_mut();
        headers.insert(CONNECTION, HeaderValue::from_static("close"));
        headers.insert(USER_AGENT, AGENT);
        for _ in 0..=REDIRECTS_MAX {
            let response = self.exchange(&server, request.clone()).await?;
            let is_redirect = self.follows_redirects && response.status().is_redirection();
            let Some(location) = response.headers().get(LOCATION).filter(|_| is_redirect) else {
                return Ok(response);
            };
            let next = Location::resolve(&server, request.uri(), location).map_err(Error::Redirect)?;
            if let Some(login) = next.authorization {
                request.headers_mut().insert(AUTHORIZATION, login);
            } else if !shares_credentials(&server, &next.server) {
                request.headers_mut().remove(AUTHORIZATION);
            }
            *request.uri_mut() = next.target.into();
            server = next.server;
        }
        Err(Error::TooManyRedirects)
    }

    async fn exchange(&self, server: &Url, request: Request<Bytes>) -> Result<Response<Bytes>, Error> {
        let limit = self.body_bytes_max;
        match self.forwarding_proxy(server) {
            Some(proxy) => proxy.forward(&*self.dialer, server, request, limit).await,
            None => self.connect(server).await?.send(request, limit).await,
        }
    }

    /// The proxy, if it takes whole requests instead of opening a tunnel.
    fn forwarding_proxy(&self, server: &Url) -> Option<&Proxy> {
        self.proxies.select(server).filter(|proxy| proxy.forwards_to(server))
    }

    async fn connect(&self, server: &Url) -> Result<Connection, Error> {
        let dialer = &*self.dialer;
        match self.proxies.select(server) {
            None => Connection::open(dialer, server).await,
            Some(proxy) => Connection::over(dialer, server, proxy.tunnel(dialer, server).await?).await,
        }
    }
}

/// Credentials follow a redirect only to the same server, or from http to https on the same host.
fn shares_credentials(from: &Url, to: &Url) -> bool {
    let is_upgrade = !from.is_tls() && to.is_tls();
    from.host.eq_ignore_ascii_case(&to.host) && (is_upgrade || (from.scheme, from.port) == (to.scheme, to.port))
}

#[cfg(test)]
mod tests;
