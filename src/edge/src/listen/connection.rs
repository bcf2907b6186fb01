//! Handles one accepted connection, from its first byte to the protocol that serves it.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use quorate_runtime::tls::{AddressError, Revocation, ServerTls, explain, identity};
use quorate_types::refusal::Limit;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};
use tokio::time::timeout;
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;
use tracing::{debug, warn};

use super::accept::{Admitted, Listener};
use super::socket::Socket;
use super::{PortKind, Traffic};
use crate::http::HttpService;
use crate::http::serve::Http1;
use crate::lingering_close::close_gracefully;
use crate::peer_info::{PeerInfo, TlsPeer};
use crate::rewind::Rewind;
use crate::rpc::{self, Api};
use crate::stop::Stop;

/// The first bytes of an HTTP/2 client.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// The first byte of a TLS handshake record.
const TLS_HANDSHAKE: u8 = 0x16;
/// How long a refused client may take to read the reason.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);
/// A member that serves only operators responds to HTTP/2 this late, so that a client with several endpoints chooses
/// another one. It is well below etcdctl's dial timeout.
const OPERATOR_DELAY: Duration = Duration::from_millis(500);

/// The reason why a connection was not served.
#[derive(Debug, thiserror::Error)]
enum Rejected {
    #[error("the connection was closed before a request arrived")]
    Silent,
    #[error("timed out waiting for {0}")]
    Late(&'static str),
    #[error("tls: first record does not look like a TLS handshake")]
    NotTls,
    #[error("TLS is not served here")]
    NoTls,
    #[error("this port does not serve {0}")]
    Protocol(&'static str),
    #[error("{}", explain(source))]
    Handshake {
        source: io::Error,
        server_name: Option<String>,
    },
    #[error(transparent)]
    Address(AddressError),
    #[error("tls: the certificate of this open connection is on the revocation list now")]
    Revoked,
    #[error("read: {0}")]
    Read(#[source] io::Error),
}

impl Rejected {
    /// Whether the other side disconnected before it sent a request. Health checks of load balancers do that all day,
    /// as do clients that exit while they connect. So it is not worth a warning.
    fn is_hang_up(&self) -> bool {
        match self {
            Self::Silent => true,
            Self::Handshake { source, .. } | Self::Read(source) => matches!(
                source.kind(),
                io::ErrorKind::UnexpectedEof
                    | io::ErrorKind::ConnectionReset
                    | io::ErrorKind::ConnectionAborted
                    | io::ErrorKind::BrokenPipe
            ),
            _ => false,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Protocol {
    Http1,
    Http2,
}

pub(super) async fn run<A: Api>(
    listener: &Listener<A>,
    socket: Socket,
    address: Option<SocketAddr>,
    admitted: &Admitted,
    stop: &Stop,
) {
    let result = tokio::select! {
        biased;
        result = serve(listener, socket, address, admitted, stop) => result,
        () = stop.kill.cancelled() => return,
        () = admitted.evicted() => return,
    };
    let Err(rejected) = result else { return };
    let remote = address.map_or_else(|| "@".to_owned(), |address| address.to_string());
    let server_name = match &rejected {
        Rejected::Handshake { server_name, .. } => server_name.as_deref().unwrap_or_default(),
        _ => "",
    };
    if matches!(rejected, Rejected::Handshake { .. } | Rejected::Address(_)) && !rejected.is_hang_up() {
        listener.limits.admission.refusals.count(Limit::Tls);
    }
    match (&rejected, listener.service.port_kind) {
        (hang_up, _) if hang_up.is_hang_up() => {
            debug!(remote_addr = %remote, error = %hang_up, "the other side closed the connection before it was served");
        }
        (_, PortKind::Client) => warn!(
            "remote-addr" = %remote,
            "server-name" = server_name,
            error = %rejected,
            "rejected connection on client endpoint"
        ),
        (_, PortKind::Peer) => warn!(
            "remote-addr" = %remote,
            "server-name" = server_name,
            error = %rejected,
            "rejected connection on peer endpoint"
        ),
        (_, PortKind::Metrics) => warn!(
            "remote-addr" = %remote,
            "server-name" = server_name,
            error = %rejected,
            "rejected connection on metrics endpoint"
        ),
    }
}

async fn serve<A: Api>(
    listener: &Listener<A>,
    mut socket: Socket,
    address: Option<SocketAddr>,
    admitted: &Admitted,
    stop: &Stop,
) -> Result<(), Rejected> {
    let mut gate = listener.service.gate.clone();
    let serves_early = listener.service.http.as_ref().is_some_and(HttpService::serves_early);
    // Deadlines start when the member serves, or when the client speaks.
    let first = tokio::select! {
        biased;
        () = gate.pass_grpc() => None,
        () = stop.drain.cancelled() => return Ok(()),
        first = first_bytes(&mut socket), if serves_early => Some(first?),
    };
    // Boxed, because a task always takes the memory of its largest future. Otherwise each idle connection would keep
    // the 16 KiB of a TLS handshake.
    let opened = tokio::select! {
        biased;
        opened = Box::pin(open(listener, socket, first, address)) => opened?,
        // Shutdown has begun, so don't start to serve.
        () = stop.drain.cancelled() => return Ok(()),
    };
    admitted.connection.touch();
    let (Opened::Plain(_, protocol) | Opened::Tls(_, protocol, ..)) = &opened;
    if *protocol == Protocol::Http2 {
        tokio::select! {
            biased;
            () = gate.pass_grpc() => {}
            () = stop.drain.cancelled() => return Ok(()),
        }
        if !gate.is_open() {
            let _ = Box::pin(timeout(OPERATOR_DELAY, gate.pass())).await;
        }
    }
    let peer = |tls| PeerInfo { addr: address, tls };
    match opened {
        Opened::Plain(io, protocol) => {
            Box::pin(dispatch(listener, io, protocol, peer(None), admitted, stop.clone())).await
        }
        Opened::Tls(io, protocol, tls, revocation) => {
            let served = Box::pin(dispatch(
                listener,
                io,
                protocol,
                peer(Some(tls)),
                admitted,
                stop.clone(),
            ));
            let Some(revoked) = revocation else { return served.await };
            // The calls of the connection end with it.
            tokio::select! {
                biased;
                () = revoked => Err(Rejected::Revoked),
                served = served => served,
            }
        }
    }
}

enum Opened {
    Plain(Rewind<Socket>, Protocol),
    Tls(
        Box<Rewind<TlsStream<Rewind<Socket>>>>,
        Protocol,
        TlsPeer,
        Option<Revocation>,
    ),
}

/// Takes a connection to the point where its protocol and its TLS identity are known. All steps have deadlines, and the
/// connection counts as half-open from its first byte on. `first`: its first bytes, if they were read already.
async fn open<A: Api>(
    listener: &Listener<A>,
    mut socket: Socket,
    first: Option<Bytes>,
    address: Option<SocketAddr>,
) -> Result<Opened, Rejected> {
    let limits = &listener.limits;
    let first = match first {
        Some(first) => first,
        None => within(limits.handshake_deadline, "the first byte", first_bytes(&mut socket)).await?,
    };
    // Silent connections take no permit, so they do not delay other clients at their address.
    let _turn = within(limits.handshake_deadline, "a free handshake slot", async {
        Ok(listener.half_open.enter(address.map(|address| address.ip())).await)
    })
    .await?;
    let starts_tls = first.first() == Some(&TLS_HANDSHAKE);
    match &listener.tls {
        Some(tls) if starts_tls => {
            let socket = Rewind::new(first, socket);
            let (mut io, offered_h2, peer) = within(
                limits.handshake_deadline,
                "the TLS handshake",
                handshake(tls, socket, listener.service.traffic(), address),
            )
            .await?;
            let revocation = io
                .get_ref()
                .1
                .peer_certificates()
                .and_then(|chain| tls.revocation(chain));
            // Without ALPN the protocol is HTTP/1.1, except on peer ports. Other members know which protocol the port
            // speaks, so their first bytes decide.
            let known = match (offered_h2, listener.service.port_kind) {
                (true, _) => Some(Protocol::Http2),
                (false, PortKind::Peer) => None,
                (false, _) => Some(Protocol::Http1),
            };
            let (head, protocol) = within(
                limits.header_deadline,
                "the head of the request",
                sniff(&mut io, Bytes::new(), known),
            )
            .await?;
            Ok(Opened::Tls(Box::new(Rewind::new(head, io)), protocol, peer, revocation))
        }
        Some(_) if !listener.plaintext => Err(Rejected::NotTls),
        None if !listener.plaintext => Err(Rejected::NoTls),
        _ => {
            let (head, protocol) = within(
                limits.header_deadline,
                "the head of the request",
                sniff(&mut socket, first, None),
            )
            .await?;
            Ok(Opened::Plain(Rewind::new(head, socket), protocol))
        }
    }
}

async fn within<T>(
    deadline: Duration,
    what: &'static str,
    work: impl Future<Output = Result<T, Rejected>>,
) -> Result<T, Rejected> {
    timeout(deadline, work).await.unwrap_or(Err(Rejected::Late(what)))
}

async fn first_bytes(io: &mut Socket) -> Result<Bytes, Rejected> {
    let mut head = BytesMut::with_capacity(PREFACE.len());
    read_some(io, &mut head, 1).await?;
    Ok(head.freeze())
}

async fn read_some(io: &mut (impl AsyncRead + Unpin), head: &mut BytesMut, max: usize) -> Result<(), Rejected> {
    let mut buffer = [0; PREFACE.len()];
    let max = max.min(buffer.len());
    match io.read(&mut buffer[..max]).await {
        Ok(0) => Err(Rejected::Silent),
        Ok(n) => {
            head.extend_from_slice(&buffer[..n]);
            Ok(())
        }
        Err(error) => Err(Rejected::Read(error)),
    }
}

/// Reads until the protocol is clear: either the whole HTTP/2 preface, or a first byte that differs from it. `known` is
/// the protocol that ALPN selected; then this only waits for the first bytes, within their deadline.
async fn sniff(
    io: &mut (impl AsyncRead + Unpin),
    first: Bytes,
    known: Option<Protocol>,
) -> Result<(Bytes, Protocol), Rejected> {
    let mut head = BytesMut::from(&first[..]);
    loop {
        let common = head.len().min(PREFACE.len());
        if head[..common] != PREFACE[..common] {
            return match known {
                Some(Protocol::Http2) => Err(Rejected::Protocol("HTTP/1 after agreeing on HTTP/2")),
                _ => Ok((head.freeze(), Protocol::Http1)),
            };
        }
        if known == Some(Protocol::Http1) && !head.is_empty() {
            return Ok((head.freeze(), Protocol::Http1));
        }
        if common == PREFACE.len() {
            return Ok((head.freeze(), Protocol::Http2));
        }
        let missing = PREFACE.len() - common;
        read_some(io, &mut head, missing).await?;
    }
}

async fn handshake(
    tls: &Arc<ServerTls>,
    socket: Rewind<Socket>,
    traffic: Traffic,
    address: Option<SocketAddr>,
) -> Result<(TlsStream<Rewind<Socket>>, bool, TlsPeer), Rejected> {
    if tls.is_due() {
        let tls = Arc::clone(tls);
        // The join fails only when the runtime is shutting down.
        let _ = tokio::task::spawn_blocking(move || tls.refresh()).await;
    }
    let failed = |server_name: Option<String>| {
        move |source: io::Error| match source.kind() {
            io::ErrorKind::UnexpectedEof if server_name.is_none() => Rejected::Silent,
            _ => Rejected::Handshake { source, server_name },
        }
    };
    let hello = LazyConfigAcceptor::new(rustls::server::Acceptor::default(), socket)
        .await
        .map_err(failed(None))?;
    let generation = tls.current();
    let (offers_h2, server_name) = {
        let hello = hello.client_hello();
        let offers_h2 = hello.alpn().is_some_and(|mut names| names.any(|name| name == b"h2"));
        (offers_h2, hello.server_name().unwrap_or_default().to_owned())
    };
    // Ports without gRPC speak only HTTP/1.1. Clients that offer both use that.
    let use_h2 = offers_h2 && traffic != Traffic::Http;
    let io = match generation.accept(hello, use_h2).await {
        Ok(io) => io,
        Err((source, socket)) => {
            close_gracefully(socket, CLOSE_TIMEOUT).await;
            return Err(failed(Some(server_name))(source));
        }
    };
    let peer = match io.get_ref().1.peer_certificates().and_then(|chain| chain.first()) {
        None => TlsPeer::default(),
        Some(certificate) => {
            if let Some(address) = address {
                let checked = tls.check_address(certificate, address.ip()).await;
                checked.map_err(Rejected::Address)?;
            }
            TlsPeer {
                has_certificate: true,
                name: tls.client_name(certificate),
                key_digest: identity::key_digest(certificate),
            }
        }
    };
    Ok((io, use_h2, peer))
}

async fn dispatch<A, S>(
    listener: &Listener<A>,
    io: S,
    protocol: Protocol,
    peer: PeerInfo,
    admitted: &Admitted,
    stop: Stop,
) -> Result<(), Rejected>
where
    A: Api,
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let service = &listener.service;
    let is_tls = peer.tls.is_some();
    let peer = Arc::new(peer);
    let connection = Arc::clone(&admitted.connection);
    match (protocol, &service.rpc, &service.http) {
        (Protocol::Http2, Some(api), http) => {
            // As in etcd, HTTP/2 without TLS serves gRPC only.
            let http = http.clone().filter(|_| is_tls);
            if let Err(error) = rpc::connection::serve(Arc::clone(api), io, peer, connection, http, stop).await {
                debug!(%error, "http/2 connection ended");
            }
            Ok(())
        }
        (Protocol::Http2, None, _) => {
            let (Some(members), Some(slot)) = (&service.http2, &admitted.peer_slot) else {
                return Err(Rejected::Protocol("HTTP/2"));
            };
            if let Err(error) = members.serve(Box::new(io), peer, Arc::clone(&slot.claim), stop).await {
                debug!(%error, "connection of a peer ended");
            }
            Ok(())
        }
        (Protocol::Http1, _, Some(http)) => {
            let deadline = listener.limits.header_deadline;
            let http1 = Http1::new(http.clone(), service.gate.clone(), peer, connection);
            if let Err(error) = http1.serve(io, deadline, stop).await {
                debug!(%error, "http/1 connection ended");
            }
            Ok(())
        }
        (Protocol::Http1, _, None) => Err(Rejected::Protocol("HTTP/1")),
    }
}
