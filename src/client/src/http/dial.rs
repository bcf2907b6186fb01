//! How the client gets its sockets.

use std::net::IpAddr;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use quorate_runtime::tls::{Alpn, ClientTls, ClientTlsOptions};
use quorate_types::Url;

use crate::socket::{self, DialError, Stream};

pub type Dialing<'a> = BoxFuture<'a, Result<Box<dyn Stream>, DialError>>;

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
        Box::pin(socket::connect(server, self.address))
    }

    fn secure<'a>(&'a self, server: &'a Url, stream: Box<dyn Stream>) -> Dialing<'a> {
        Box::pin(async move {
            let tls = match &self.tls {
                None if server.is_tls() => {
                    let tls = ClientTls::load(ClientTlsOptions::default());
                    Some(Arc::new(tls.map_err(|error| DialError::SystemRoots(error.into()))?))
                }
                tls => tls.clone(),
            };
            socket::secure(server, tls.as_ref(), Alpn::None, stream).await
        })
    }
}
