//! HTTP endpoints for operators, probes, scrapers and other members: health, readiness, version, metrics, debug
//! variables and the member list.
//!
//! * [`client`], [`peer`](fn@peer), [`metrics`](fn@metrics) — the endpoints of each port;
//! * [`node_state_trait`] — the interface through which the endpoints query the node; [`node_state`] implements it;
//! * `health` — `/health`; `livez_readyz` — `/livez` and `/readyz`; `members` — `/members`; `founding` — `/founding` and `/conversion`;
//!   `member_report` — `/quorate/member`; `startup_probe` — an exception for kubeadm.

mod founding;
mod health;
mod livez_readyz;
mod member_report;
mod members;
pub mod node_state;
pub mod node_state_trait;
mod startup_probe;

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::response::Response;
use axum::routing::any;
use bytes::Bytes;
use http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use http::{HeaderValue, Method, StatusCode, Uri};
use quorate_edge::admission::ANONYMOUS_BYTES_MAX;
use quorate_edge::http::response::{method_not_allowed, typed};
use quorate_edge::http::{HttpService, Query, gzip};
use quorate_types::version::ETCD_VERSION;

use self::node_state_trait::{NodeState, Probe};
use quorate_cluster::bootstrap::auto::peer_status;
use quorate_cluster::bootstrap::conversion;

/// Produces the page of `/metrics`: its content type and its bytes.
pub type MetricsPage = Arc<dyn Fn() -> (String, Bytes) + Send + Sync>;

/// The node's state and settings that the endpoints use.
#[derive(Clone)]
pub struct Ops {
    pub node: Arc<dyn NodeState>,
    pub metrics: MetricsPage,
    /// Deadline of the read that `/health` tests; etcd: 5 s + 2 × election timeout.
    pub probe_deadline: Duration,
    /// The process's limit on file descriptors, shown by `/debug/vars`.
    pub fd_limit: u64,
}

/// A client port: all endpoints except `/members`, and the paths of `more`, such as the discovery service. The caller
/// adds the rules for browsers.
pub fn client(ops: Ops, more: Router) -> HttpService {
    let router = probes()
        .route("/version", any(version))
        .route("/debug/vars", any(debug_vars))
        .with_state(Arc::new(ops));
    HttpService::new(router.merge(more), ANONYMOUS_BYTES_MAX)
        .with_early(member_report::PATH)
        .with_probes(is_probe)
}

/// `/health?serializable=true` is none, because it would tell a load balancer that a starting member serves.
fn is_probe(uri: &Uri) -> bool {
    match uri.path().split('/').nth(1) {
        Some("health") => Query::of(uri).first("serializable") != Some("true"),
        Some("readyz" | "livez" | "metrics") => true,
        _ => false,
    }
}

/// A peer port: only the endpoints that members query before they are connected, and neither probes nor metrics.
pub fn peer(ops: Ops) -> HttpService {
    let router = Router::new()
        .route("/members", any(members::handle))
        .route(peer_status::PATH, any(founding::handle))
        .route(conversion::PATH, any(founding::handle_conversion))
        .route(conversion::WAY_BACK_PATH, any(founding::handle_way_back))
        .route("/version", any(version));
    HttpService::new(router.with_state(Arc::new(ops)), ANONYMOUS_BYTES_MAX)
}

/// A metrics port: only probes, metrics and the member's status report.
pub fn metrics(ops: Ops) -> HttpService {
    HttpService::new(probes().with_state(Arc::new(ops)), ANONYMOUS_BYTES_MAX)
}

fn probes() -> Router<Arc<Ops>> {
    let mut router = Router::new()
        .route("/health", any(health::handle))
        .route("/metrics", any(metrics_page))
        .route(member_report::PATH, any(member_report::handle));
    for probe in [Probe::Livez, Probe::Readyz] {
        let all = move |state: State<Arc<Ops>>, request: Request| livez_readyz::handle_all(probe, state, request);
        router = router.route(&format!("/{}", probe.name()), any(all));
        for &check in probe.checks() {
            let one =
                move |state: State<Arc<Ops>>, request: Request| livez_readyz::handle_one(probe, check, state, request);
            router = router.route(&format!("/{}/{}", probe.name(), check.name()), any(one));
        }
    }
    router
}

async fn metrics_page(State(ops): State<Arc<Ops>>, request: Request) -> Response {
    let (content_type, page) = (ops.metrics)();
    let zipped = gzip::accepted(request.headers())
        .then(|| gzip::compress(&page))
        .and_then(Result::ok);
    let mut response = match zipped {
        Some(zipped) => {
            let mut response = Response::new(Body::from(zipped));
            let encoding = HeaderValue::from_static("gzip");
            response.headers_mut().insert(CONTENT_ENCODING, encoding);
            response
        }
        None => Response::new(Body::from(page)),
    };
    if let Ok(value) = HeaderValue::from_str(&content_type) {
        response.headers_mut().insert(CONTENT_TYPE, value);
    }
    response
}

async fn version(State(ops): State<Arc<Ops>>, request: Request) -> Response {
    if request.method() != Method::GET {
        return method_not_allowed();
    }
    let cluster = ops.node.cluster_version().unwrap_or_else(|| "not_decided".to_owned());
    let storage = ops.node.storage_version().unwrap_or_else(|| "unknown".to_owned());
    let body = format!(
        "{{\"etcdserver\":{},\"etcdcluster\":{},\"storage\":{}}}",
        serde_json::Value::from(ETCD_VERSION),
        serde_json::Value::from(cluster),
        serde_json::Value::from(storage)
    );
    typed(StatusCode::OK, "application/json", body)
}

/// Shows only the program's name from the command line, because its arguments may contain secrets.
async fn debug_vars(State(ops): State<Arc<Ops>>, request: Request) -> Response {
    if request.method() != Method::GET {
        return method_not_allowed();
    }
    let vars = serde_json::json!({
        "cmdline": std::env::args().take(1).collect::<Vec<_>>(),
        "memstats": {},
        "file_descriptor_limit": ops.fd_limit,
        "raft.status": ops.node.raft_status(),
    });
    typed(StatusCode::OK, "application/json; charset=utf-8", format!("{vars}\n"))
}
