//! How the client gets its sockets.

use std::net::IpAddr;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use quorate_runtime::tls::{Alpn, ClientTls, ClientTlsOptions};
use quorate_types::Url;
use rustls::pki_types::ServerName;

use super::Stream;
use crate::connection;

/// The error is the reason, without the name of the server.
pub type Dialing<'a> = BoxFuture<'a, Result<Box<dyn Stream>, String>>;

/// Opens connections in two steps, because a proxy's tunnel may come between them.
pub trait Dial: Send + Sync {
    /// Opens a socket, without TLS.
    fn connect<'a>(&'a self, server: &'a Url) -> Dialing<'a>;

    /// Adds TLS if the scheme of `server` has it.
    fn secure<'a>(&'a self, server: &'a Url, stream: Box<dyn Stream>) -> Dialing<'a>;
}

/// Dials as the v3 client does.
#[derive(Clone, Default)]
pub struct Direct {
    /// `None`: servers need a certificate of an authority that the system trusts.
    pub tls: Option<Arc<ClientTls>>,
    /// Replaces the DNS lookup.
    pub address: Option<IpAddr>,
}

impl Direct {
    pub fn new(tls: Option<Arc<ClientTls>>) -> Self {
        Self { tls, address: None }
    }
}

impl Dial for Direct {
    fn connect<'a>(&'a self, server: &'a Url) -> Dialing<'a> {
        Box::pin(connection::socket(server, self.address))
    }

    fn secure<'a>(&'a self, server: &'a Url, stream: Box<dyn Stream>) -> Dialing<'a> {
        Box::pin(async move {
            let tls = match &self.tls {
                None if server.is_tls() => {
                    let tls = ClientTls::load(ClientTlsOptions::default());
                    Some(Arc::new(tls.map_err(|error| error.to_string())?))
                }
                tls => tls.clone(),
            };
            connection::secure(server, tls.as_ref(), Alpn::None, stream).await
        })
    }
}

/// The certificate that the server at `url` shows, in DER. `None` if there is no connection or no certificate.
pub async fn certificate(url: &Url, tls: &Arc<ClientTls>) -> Option<Vec<u8>> {
    let name = ServerName::try_from(url.host.clone()).ok()?;
    let stream = connection::socket_or_tunnel(url, None).await.ok()?;
    let stream = tls.connect(name, Alpn::None, stream).await.ok()?;
    let (_, session) = stream.get_ref();
    Some(session.peer_certificates()?.first()?.to_vec())
}
