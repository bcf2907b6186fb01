//! Listening ports. One constructor builds every listener, so that client certificates, revocation lists, deadlines and
//! limits cannot differ between ports.
//!
//! ```text
//! accept ── slot ──► gate ──► first byte ──► half-open permit ─┬─ TLS handshake ─┐
//!  (one task a port)  (not ready yet: no response)             └─ plaintext ─────┴─► preface or request line
//!                                                                                   ├─► rpc::connection (HTTP/2)
//!                                                                                   └─► http::serve (HTTP/1.1)
//! ```
//!
//! Ports without gRPC may hand their HTTP/2 connections to an [`Http2Port`].
//!
//! * [`url`] — listen URLs, as in etcd's flags;
//! * [`socket`] — bound sockets and accepted ones;
//! * [`limits`] — deadlines and caps for connections that have not authenticated;
//! * `accept` — one task per listener;
//! * `stale_connections` — separates the connections from before a long pause of the process from later ones;
//! * `connection_limit` — limits the number of connections; `peer_slots` — the same for the peer ports;
//! * `connection` — an accepted connection until its protocol is known.
//!
//! Invariants: a connection that has not shown its protocol holds little more than its descriptor, and only for a
//! limited time. A lack of descriptors never ends a listener. [`Server::shutdown`] returns within its deadline.

pub mod limits;
pub mod socket;
pub mod url;

mod accept;
mod connection;
mod connection_limit;
mod peer_slots;
mod stale_connections;

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_runtime::tls::ServerTls;
use quorate_types::{Error as ApiError, Status};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tracing::{info, warn};

pub use self::limits::ListenLimits;
pub use self::peer_slots::Claim;
pub use self::socket::{BindError, Binding, SocketOptions, bind};
pub use self::url::{ListenUrl, Scheme, UrlError};

use self::connection_limit::Slots;
use self::limits::HalfOpen;
use self::peer_slots::PeerSlots;
use crate::admission::Admission;
use crate::http::HttpService;
use crate::peer_info::PeerInfo;
use crate::rpc::{Api, CallContext, Incoming, Method, Outgoing, Reply, Rpc};
use crate::stop::Stop;

/// How long tasks may take to end after they were killed.
const KILL_GRACE: Duration = Duration::from_millis(200);

/// Delays connections until the member can serve them. They are accepted but get no response, except to the requests
/// that an [`HttpService`] serves early.
#[derive(Clone, Debug)]
pub struct Gate(watch::Receiver<Admits>);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Admits {
    Nothing,
    Probes,
    Grpc,
    All,
}

/// Opens a [`Gate`], which cannot be closed again.
#[derive(Debug)]
pub struct GateKey(watch::Sender<Admits>);

impl Gate {
    pub fn closed() -> (GateKey, Gate) {
        let (key, gate) = watch::channel(Admits::Nothing);
        (GateKey(key), Gate(gate))
    }

    pub(crate) fn is_open(&self) -> bool {
        *self.0.borrow() == Admits::All
    }

    /// A gate for ports that serve from the start.
    pub fn open() -> Gate {
        Gate(watch::channel(Admits::All).1)
    }

    /// Never returns if the key was dropped before it opened the gate, because the server is then shutting down.
    pub(crate) async fn pass(&mut self) {
        self.wait_for(Admits::All).await;
    }

    /// [`Gate::pass`] for a connection of HTTP/2.
    pub(crate) async fn pass_grpc(&mut self) {
        self.wait_for(Admits::Grpc).await;
    }

    /// [`Gate::pass`] for a request of HTTP/1.
    pub(crate) async fn pass_probes(&mut self) {
        self.wait_for(Admits::Probes).await;
    }

    async fn wait_for(&mut self, needed: Admits) {
        if self.0.wait_for(|admits| *admits >= needed).await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

impl GateKey {
    pub fn open(&self) {
        self.0.send_replace(Admits::All);
    }

    /// Serves probes, and turns the other requests of HTTP/1 away.
    pub fn open_for_probes(&self) {
        self.0.send_modify(|admits| *admits = Admits::Probes.max(*admits));
    }

    /// Also admits connections of HTTP/2, a little late.
    pub fn open_for_grpc(&self) {
        self.0.send_modify(|admits| *admits = Admits::Grpc.max(*admits));
    }
}

/// The protocols of a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Traffic {
    GrpcAndHttp,
    /// gRPC only, when HTTP has separate ports.
    Grpc,
    Http,
}

impl Traffic {
    /// The value of the log field `traffic`.
    pub const fn name(self) -> &'static str {
        match self {
            Traffic::GrpcAndHttp => "grpc+http",
            Traffic::Grpc => "grpc",
            Traffic::Http => "http",
        }
    }
}

/// The kind of callers that connect to a port. It selects the log messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PortKind {
    Client,
    Peer,
    Metrics,
}

/// A connection of any transport, with or without TLS.
pub trait Io: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Io for S {}

/// Serves one connection until it ends.
pub type Served = Pin<Box<dyn Future<Output = Result<(), h2::Error>> + Send>>;

/// Serves the HTTP/2 connections of a port that does not speak gRPC, such as the one for other members.
pub trait Http2Port: Send + Sync {
    /// `stop` signals that the connection should close.
    fn serve(&self, io: Box<dyn Io>, peer: Arc<PeerInfo>, claim: Arc<Claim>, stop: Stop) -> Served;
}

/// The handlers behind a port.
pub struct Service<A> {
    pub port_kind: PortKind,
    rpc: Option<Arc<Rpc<A>>>,
    http: Option<HttpService>,
    /// Handles HTTP/2 connections if there is no `rpc`.
    http2: Option<Arc<dyn Http2Port>>,
    pub tls: Option<Arc<ServerTls>>,
    pub gate: Gate,
}

impl<A: Api> Service<A> {
    /// A client port. Without `http` it serves gRPC only.
    pub fn client(rpc: Arc<Rpc<A>>, http: Option<HttpService>, tls: Option<Arc<ServerTls>>, gate: Gate) -> Self {
        Self {
            port_kind: PortKind::Client,
            rpc: Some(rpc),
            http,
            http2: None,
            tls,
            gate,
        }
    }

    pub fn traffic(&self) -> Traffic {
        match (self.rpc.is_some() || self.http2.is_some(), &self.http) {
            (true, Some(_)) => Traffic::GrpcAndHttp,
            (true, None) => Traffic::Grpc,
            (false, _) => Traffic::Http,
        }
    }
}

impl Service<NoApi> {
    /// A client port for HTTP only, when gRPC has separate ports.
    pub fn client_http(http: HttpService, tls: Option<Arc<ServerTls>>, gate: Gate) -> Self {
        Self {
            port_kind: PortKind::Client,
            rpc: None,
            http: Some(http),
            http2: None,
            tls,
            gate,
        }
    }

    /// A peer port: serves from the start. `members` serves the other members.
    pub fn peer(members: Arc<dyn Http2Port>, http: HttpService, tls: Option<Arc<ServerTls>>) -> Self {
        Self {
            port_kind: PortKind::Peer,
            http2: Some(members),
            ..Self::client_http(http, tls, Gate::open())
        }
    }

    /// A metrics port: serves from the start.
    pub fn metrics(http: HttpService, tls: Option<Arc<ServerTls>>) -> Self {
        Self {
            port_kind: PortKind::Metrics,
            ..Self::client_http(http, tls, Gate::open())
        }
    }
}

/// The handlers of ports without gRPC.
#[derive(Clone, Copy, Debug)]
pub struct NoApi;

impl Api for NoApi {
    async fn authenticate(&self, _: Method, _: &CallContext) -> Result<(), Status> {
        Err(ApiError::Stopped.into())
    }

    async fn unary(&self, _: Method, _: &CallContext, _: Bytes) -> Result<Reply, Status> {
        Err(ApiError::Stopped.into())
    }

    async fn stream(&self, _: Method, _: CallContext, _: Incoming, _: Outgoing) -> Result<(), Status> {
        Err(ApiError::Stopped.into())
    }
}

/// Ports that start and stop together.
pub struct Server {
    limits: ListenLimits,
    half_open: Arc<HalfOpen>,
    slots: Arc<Slots>,
    peer_slots: Arc<PeerSlots>,
    admission: Arc<Admission>,
    /// For the tasks that own the listening sockets.
    accepting: Stop,
    stop: Stop,
}

impl Server {
    pub fn new(limits: ListenLimits) -> Self {
        Self {
            half_open: Arc::new(HalfOpen::new(&limits)),
            slots: Arc::new(Slots::new(&limits)),
            peer_slots: Arc::new(PeerSlots::new(ListenLimits::PEER_CONNECTIONS)),
            admission: Admission::new(limits.admission.clone()),
            limits,
            accepting: Stop::default(),
            stop: Stop::default(),
        }
    }

    pub fn admission(&self) -> &Arc<Admission> {
        &self.admission
    }

    /// Takes the numbers of connections and the sizes of admission from `limits`.
    pub fn resize(&self, limits: &ListenLimits) {
        self.slots.resize(limits);
        self.admission.resize(&limits.admission);
    }

    /// A second group of ports that shares the limits of this one but stops separately.
    pub fn with_shared_limits(&self) -> Self {
        Self {
            limits: self.limits.clone(),
            half_open: Arc::clone(&self.half_open),
            slots: Arc::clone(&self.slots),
            peer_slots: Arc::clone(&self.peer_slots),
            admission: Arc::clone(&self.admission),
            accepting: Stop::default(),
            stop: Stop::default(),
        }
    }

    /// Serves a bound port until shutdown. Must be called within a tokio runtime.
    pub fn serve<A: Api>(&self, binding: Binding, service: Service<A>) {
        if binding.serves_tls() && service.tls.is_none() {
            warn!(address = %binding.address(), "https url without a certificate; its TLS connections are refused");
        }
        let half_open = match service.port_kind {
            PortKind::Client | PortKind::Metrics => Arc::clone(&self.half_open),
            // The handshake of a peer must not wait behind those of clients.
            PortKind::Peer => Arc::new(HalfOpen::new(&self.limits)),
        };
        let listener = Arc::new(accept::Listener {
            plaintext: binding.serves_plaintext(),
            tls: binding.serves_tls().then(|| service.tls.clone()).flatten(),
            limits: self.limits.clone(),
            half_open,
            slots: Arc::clone(&self.slots),
            peer_slots: Arc::clone(&self.peer_slots),
            admission: Arc::clone(&self.admission),
            stop: self.stop.clone(),
            service,
        });
        self.stop
            .tasks
            .spawn(announce(Arc::clone(&listener), binding.address().to_owned()));
        let close = self.accepting.drain.clone();
        self.accepting.tasks.spawn(accept::run(binding, listener, close));
    }

    /// Stops accepting connections, lets running calls finish until `deadline`, and cuts off the rest. Returns whether
    /// all of them finished in time.
    pub async fn shutdown(&self, deadline: Duration) -> bool {
        // The ports close first, because a client dials again as soon as it reads a GOAWAY. A refusal sends it to another
        // member. A connection in the backlog would be reset instead, and its client could not safely retry a write.
        let drain = async {
            self.accepting.drain_and_wait().await;
            self.stop.drain_and_wait().await;
        };
        if tokio::time::timeout(deadline, drain).await.is_ok() {
            return true;
        }
        self.stop.kill.cancel();
        if tokio::time::timeout(KILL_GRACE, self.stop.drain_and_wait())
            .await
            .is_err()
        {
            warn!(tasks = self.stop.tasks.len(), "connections did not end in time");
        }
        false
    }
}

/// Logs what a port serves, when it starts to serve.
async fn announce<A: Api>(listener: Arc<accept::Listener<A>>, address: String) {
    let mut gate = listener.service.gate.clone();
    tokio::select! {
        () = gate.pass() => {}
        () = listener.stop.drain.cancelled() => return,
    }
    let traffic = listener.service.traffic().name();
    match listener.service.port_kind {
        PortKind::Metrics => info!(%address, "serving metrics"),
        PortKind::Peer => info!(%address, "serving peer traffic"),
        PortKind::Client => {
            info!("ready to serve client requests");
            if listener.plaintext {
                warn!(traffic, %address, "serving client traffic insecurely; this is strongly discouraged!");
            }
            if listener.tls.is_some() {
                info!(traffic, %address, "serving client traffic securely");
            }
        }
    }
}
