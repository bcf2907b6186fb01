//! `/livez` and `/readyz`: they run all their checks, and each check also has its own path.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::response::Response;
use http::{Method, StatusCode};
use quorate_edge::http::Query;
use quorate_edge::http::response::{method_not_allowed, nosniff, plain, plain_error};

use super::Ops;
use super::node_state_trait::{Alarm, Check, NodeState, Probe};
use super::startup_probe::{self, is_from_kubelet};

/// A check of `/readyz` that etcd lacks, so the response shows it only if it fails.
const STANDBY: &str = "standby";

/// Responds to `/livez` or `/readyz`: runs all checks of the probe except the excluded ones.
pub(super) async fn handle_all(probe: Probe, State(ops): State<Arc<Ops>>, request: Request) -> Response {
    let query = Query::of(request.uri());
    for name in query.all("exclude").filter(|name| *name != STANDBY) {
        if !probe.checks().iter().any(|check| check.name() == name) {
            tracing::warn!(probe = probe.name(), "a health check to exclude does not exist");
        }
    }
    if probe == Probe::Readyz && startup_probe::passes(&ops, &request) {
        return nosniff(plain(StatusCode::OK, "ok\n".to_owned()));
    }
    // If all pods of a standby were unready, its Service would lock out the commands that update or promote it.
    let checks_standby = probe == Probe::Readyz
        && request.method() == Method::GET
        && !is_from_kubelet(&request)
        && !query.all("exclude").any(|name| name == STANDBY);
    if checks_standby && let Err(status) = ops.node.check_standby() {
        let line = format!("[-]{STANDBY} failed: {}\n", status.message);
        return plain_error(StatusCode::SERVICE_UNAVAILABLE, &line);
    }
    let checks: Vec<Check> = probe
        .checks()
        .iter()
        .copied()
        .filter(|check| !query.all("exclude").any(|name| name == check.name()))
        .collect();
    handle(probe, &checks, &ops, request.method() == Method::GET, &query).await
}

/// Responds to the path of a single check.
pub(super) async fn handle_one(probe: Probe, check: Check, State(ops): State<Arc<Ops>>, request: Request) -> Response {
    let query = Query::of(request.uri());
    handle(probe, &[check], &ops, request.method() == Method::GET, &query).await
}

async fn handle(probe: Probe, checks: &[Check], ops: &Ops, is_get: bool, query: &Query) -> Response {
    if !is_get {
        return method_not_allowed();
    }
    let mut lines = String::new();
    let mut failed = false;
    for check in checks {
        let result = run(probe, *check, &*ops.node).await;
        ops.node.observe_check(probe, *check, result.is_ok());
        match result {
            Ok(()) => lines.push_str(&format!("[+]{} ok\n", check.name())),
            Err(why) => {
                failed = true;
                lines.push_str(&format!("[-]{} failed: {why}\n", check.name()));
            }
        }
    }
    if failed {
        return plain_error(StatusCode::SERVICE_UNAVAILABLE, &lines);
    }
    // `verbose` adds the result of each check.
    let shown = if query.has("verbose") { lines } else { String::new() };
    nosniff(plain(StatusCode::OK, shown + "ok\n"))
}

/// Reads have no deadline here except the server's own. If the client disconnects, they are dropped.
async fn run(probe: Probe, check: Check, node: &dyn NodeState) -> Result<(), String> {
    match check {
        // It is alive, and must get no clients yet.
        Check::SerializableRead if probe == Probe::Readyz && !node.serves() => {
            Err("this member does not serve yet".to_owned())
        }
        Check::DataCorruption if node.alarms().contains(&Alarm::Corrupt) => Err("alarm activated: CORRUPT".to_owned()),
        Check::NonLearner if node.is_learner() => Err("not supported for learner".to_owned()),
        Check::DataCorruption | Check::NonLearner => Ok(()),
        Check::SerializableRead => node
            .probe_serializable()
            .await
            .map_err(|status| status.message.into_owned()),
        Check::LinearizableRead => node
            .probe_linearizable()
            .await
            .map_err(|status| status.message.into_owned()),
    }
}
