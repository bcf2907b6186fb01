//! The first step of the start: checks the certificates, binds the TCP ports and puts the services behind them. It
//! comes first so that a bad certificate or a taken port leaves no files behind.

use super::connection_limits::{listen_limits, rpc_limits};
use super::observers::Observers;
use super::ports::{self, Ports};
use super::start_consensus::Starting;
use super::stop_signals::Reporter;
use super::{descriptors, memory_limit};
use crate::access::authentication::Users;
use crate::api::gateway::Gateway;
use crate::api::ops::Ops;
use crate::api::ops::node_state::State;
use crate::api::ops::node_state_trait::NodeState;
use crate::api::v2::V2;
use crate::api::v2::events::KeyEvents;
use crate::api::v2::waiters::Waiters;
use crate::api::v3::Services;
use quorate_cluster::peer::dial::Dialer;
use quorate_cluster::peer::incoming_state::PeerPort;
use quorate_config::tls;
use quorate_config::{Config, ServeDiscovery};
use quorate_edge::http::HttpService;
use quorate_edge::listen::{Gate, GateKey, Server};
use quorate_edge::rpc::Rpc;
use quorate_edge::stop::Signal;
use quorate_raft::node::RaftRuntime;
use quorate_runtime::logging::Telemetry;
use quorate_runtime::memory_plan::Plan;
use quorate_runtime::metrics::Registry;
use quorate_runtime::tls::{Certificates, ServerTls};
use quorate_telemetry::metrics;
use quorate_telemetry::metrics::admission::AdmissionMetrics;
use quorate_telemetry::metrics::capacity::Capacity;
use std::sync::Arc;

/// The parts that face clients and peers. They exist before the member does.
pub(super) struct Frontend {
    pub ports: Ports,
    pub state: Arc<State>,
    /// Admits clients.
    pub gate: GateKey,
    /// The long polls of the v2 API.
    pub waiters: Arc<Waiters>,
    /// Ends the streams of the gateway.
    pub stopping: Signal,
    /// The plan for the memory limit at the start.
    pub first_plan: Plan,
    pub capacity: Arc<Capacity>,
}

/// The caller has entered the runtime that serves clients.
pub(super) fn bind(config: &Config, telemetry: &Telemetry, reporter: Reporter) -> anyhow::Result<(Frontend, Starting)> {
    let plan = memory_limit::first_plan(config);
    descriptors::check(descriptors::limit())?;
    let tls = tls::client_listeners(config)?;
    let metrics_tls = tls::metrics_listeners(config, &tls)?;
    let peer_tls = tls::peer_listeners(config)?;
    let dialer = Dialer::new(config)?;
    let users = Users::open(config)?;
    let bound = ports::bind_tcp(config)?;
    // Consensus and the peer links run on their own threads, so that heartbeats are never delayed by client requests.
    let threads = RaftRuntime::start()?;

    let observers = Observers::new(config, telemetry, &reporter)?;
    let registry = &observers.registry;
    let state = observers.state.clone();
    let listeners = [("client", &tls), ("peer", &peer_tls)];
    let listeners: Vec<_> = listeners
        .into_iter()
        .filter_map(|(listener, tls)| Some((listener, tls.clone()?)))
        .collect();
    let certificates = all_certificates(config, &listeners, &dialer);
    let mut followed = certificates.clone();
    // The dialler has its own copy of the revocation list, even without a certificate of its own.
    followed.extend(dialer.tls().map(|tls| ("peer-client", tls as _)));
    tokio::spawn(tls::follow(followed));
    state.set_listeners(listeners);
    registry.add_source(Arc::new(metrics::tls::CertificateMetrics(certificates.clone())));
    let capacity = Arc::new(Capacity::new(config, plan.limit));
    registry.add_source(capacity.clone());
    let waiters = Arc::new(Waiters::new(memory_limit::v2_backlog_bytes(&plan)));
    registry.add_source(waiters.clone());
    let (keys, changes) = KeyEvents::new(waiters.clone(), observers.v2_keys.clone());
    tokio::spawn(changes.run(state.clone()));

    let (key, gate) = Gate::closed();
    let ops = ops(config, &state, registry);
    let server = Server::new(listen_limits(config, &plan, &observers.activity.refusals)?);
    registry.add_source(Arc::new(AdmissionMetrics(server.admission().clone())));
    let stopping = Signal::default();
    let services = Services::new(state.clone(), config.enable_grpc_reflection);
    let rpc = Rpc::new(Arc::new(services), observers.rpc.clone(), rpc_limits(config, &plan));
    let peers = PeerPort::new(observers.peers.clone(), observers.latency.conditions.clone());
    let ports = Ports {
        peer_server: server.with_shared_limits(),
        server,
        http: client_http(config, &observers, &ops, &rpc, &waiters, &stopping),
        guard: ports::browser_guard(config),
        rpc,
        split: !config.listen_client_http_urls.is_empty(),
        only_http: config.serve_discovery == ServeDiscovery::Only,
        ops,
        tls,
        metrics_tls,
        peer_tls,
        gate,
        peers: peers.clone(),
        peer_runtime: threads.handle().clone(),
    };
    ports.serve(bound);
    let frontend = Frontend {
        ports,
        state,
        gate: key,
        waiters,
        stopping,
        first_plan: plan,
        capacity,
    };
    let starting = Starting {
        config: config.clone(),
        plan,
        users,
        observers,
        certificates,
        keys,
        peers,
        dialer,
        threads,
        reporter,
    };
    Ok((frontend, starting))
}

fn all_certificates(config: &Config, listeners: &[(&'static str, Arc<ServerTls>)], dialer: &Dialer) -> Certificates {
    let mut all = Certificates::new();
    for (name, tls) in listeners {
        all.push((name, tls.clone()));
    }
    // Without a file of its own, the dialler presents the certificate of the peer listener.
    if let Some(tls) = dialer.tls().filter(|_| config.peer_tls.client_cert_file.is_some()) {
        all.push(("peer-client", tls));
    }
    all
}

fn client_http(
    config: &Config,
    observers: &Observers,
    ops: &Ops,
    rpc: &Arc<Rpc<Services>>,
    waiters: &Arc<Waiters>,
    stopping: &Signal,
) -> HttpService {
    let Observers {
        state, v2_keys, peers, ..
    } = observers;
    let needs_v2 = config.enable_v2 || config.serve_discovery != ServeDiscovery::No;
    let v2 = needs_v2.then(|| {
        let mut v2 = V2::new(state.clone(), waiters.clone(), v2_keys.clone(), peers.clone());
        v2.registry = (config.serve_discovery != ServeDiscovery::No).then(Default::default);
        Arc::new(v2)
    });
    let gateway = Gateway::new(
        state.clone(),
        rpc.clone(),
        config.max_concurrent_streams,
        config.policy.certificates_name_users,
        stopping.clone(),
    );
    ports::client_http(config, ops.clone(), v2, gateway)
}

fn ops(config: &Config, state: &Arc<State>, registry: &Arc<Registry>) -> Ops {
    let node: Arc<dyn NodeState> = state.clone();
    let registry = registry.clone();
    let page = move || {
        let content_type = quorate_runtime::metrics::CONTENT_TYPE.to_owned();
        (content_type, bytes::Bytes::from(registry.scrape()))
    };
    Ops {
        node,
        metrics: Arc::new(page),
        probe_deadline: config.request_timeout(),
        fd_limit: descriptors::limit(),
    }
}
