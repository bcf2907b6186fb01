//! A fake node, and its HTTP endpoints on a client port.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use quorate_cluster::bootstrap::peers::Membership;
use quorate_cluster::peer::incoming_state::PeerPort;
use quorate_edge::listen::{Gate, Server, Service, bind};
use quorate_runtime::metrics::Registry;
use quorate_server::internals::ops::node_state_trait::{Alarm, Check, NodeState, Probe, ProbeFuture};
use quorate_server::internals::ops::{self, Ops};
use quorate_telemetry::metrics::peers::Peers as PeerMetrics;
use quorate_types::Error;

pub use crate::wire::*;

/// A fake node whose state a test can set.
#[derive(Default)]
pub struct Node {
    pub alarms: parking_lot::Mutex<Vec<Alarm>>,
    pub no_leader: AtomicBool,
    pub learner: AtomicBool,
    pub read_fails: AtomicBool,
    pub read_hangs: AtomicBool,
    pub health: [AtomicUsize; 2],
    pub checks: [AtomicUsize; 2],
    pub membership: parking_lot::Mutex<Option<Membership>>,
}

impl NodeState for Node {
    fn alarms(&self) -> Vec<Alarm> {
        self.alarms.lock().clone()
    }

    fn has_leader(&self) -> bool {
        !self.no_leader.load(Ordering::SeqCst)
    }

    fn is_learner(&self) -> bool {
        self.learner.load(Ordering::SeqCst)
    }

    fn probe_linearizable(&self) -> ProbeFuture<'_> {
        Box::pin(async {
            if self.read_hangs.load(Ordering::SeqCst) {
                std::future::pending::<()>().await;
            }
            if self.read_fails.load(Ordering::SeqCst) {
                return Err(Error::Timeout.into());
            }
            Ok(())
        })
    }

    fn probe_serializable(&self) -> ProbeFuture<'_> {
        Box::pin(async { Ok(()) })
    }

    fn cluster_version(&self) -> Option<String> {
        self.has_leader().then(|| "3.7.0".to_owned())
    }

    fn membership(&self) -> Option<Membership> {
        self.membership.lock().clone()
    }

    fn observe_health(&self, ok: bool) {
        self.health[usize::from(ok)].fetch_add(1, Ordering::SeqCst);
    }

    fn observe_check(&self, _: Probe, _: Check, ok: bool) {
        self.checks[usize::from(ok)].fetch_add(1, Ordering::SeqCst);
    }
}

/// Settings of the endpoints that query `node`.
pub fn settings(node: &Arc<Node>) -> Ops {
    Ops {
        node: Arc::clone(node) as Arc<dyn NodeState>,
        metrics: Arc::new(|| ("text/plain; version=0.0.4".to_owned(), Bytes::from_static(b"up 1\n"))),
        probe_deadline: Duration::from_millis(300),
        fd_limit: 1024,
    }
}

pub struct Client {
    pub addr: SocketAddr,
    pub node: Arc<Node>,
    _server: Server,
}

/// Starts a client port that serves only HTTP.
pub fn start() -> Client {
    let node = Arc::new(Node::default());
    let binding = bind(&["http://127.0.0.1:0".parse().unwrap()], Default::default())
        .unwrap()
        .remove(0);
    let addr = binding.local_addr().unwrap();
    let server = Server::new(Default::default());
    let http = ops::client(settings(&node), Default::default());
    server.serve(binding, Service::client_http(http, None, Gate::open()));
    Client {
        addr,
        node,
        _server: server,
    }
}

/// A peer port whose member never gets ready.
pub fn peer_port() -> Arc<PeerPort> {
    let metrics = PeerMetrics::new(&Registry::new(), Duration::from_millis(100));
    Arc::new(PeerPort::new(Arc::new(metrics.unwrap()), Arc::default()))
}
