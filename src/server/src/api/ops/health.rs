//! `/health` checks the alarms, then the leader, then a read. The first failure is reported as the reason.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::response::Response;
use http::{Method, StatusCode};
use quorate_edge::http::Query;
use quorate_edge::http::response::{method_not_allowed, plain, plain_error};
use quorate_types::Error;

use super::node_state_trait::NodeState;
use super::{Ops, startup_probe};

pub(super) async fn handle(State(ops): State<Arc<Ops>>, request: Request) -> Response {
    if request.method() != Method::GET {
        return method_not_allowed();
    }
    let query = Query::of(request.uri());
    // Up to kubeadm 1.30, this is the startup probe. The liveness probe is serializable.
    if query.first("serializable") == Some("false") && startup_probe::passes(&ops, &request) {
        return plain(StatusCode::OK, body("true", ""));
    }
    let reason = reason(&ops, &query).await;
    ops.node.observe_health(reason.is_none());
    match reason {
        // etcd's response ends without a newline here, and with one on failure. Probes compare it byte by byte.
        None => plain(StatusCode::OK, body("true", "")),
        Some(reason) => {
            tracing::debug!(%reason, "serving unhealthy");
            plain_error(StatusCode::SERVICE_UNAVAILABLE, &body("false", &reason))
        }
    }
}

async fn reason(ops: &Ops, query: &Query) -> Option<String> {
    let node: &dyn NodeState = &*ops.node;
    let excluded = |name: &str| query.all("exclude").any(|entry| entry == name);
    if let Some(alarm) = node.alarms().into_iter().find(|alarm| !excluded(alarm.name())) {
        return Some(format!("ALARM {}", alarm.name()));
    }
    let serializable = query.first("serializable") == Some("true");
    if !serializable && !node.has_leader() {
        return Some("RAFT NO LEADER".to_owned());
    }
    let read = if serializable {
        node.probe_serializable()
    } else {
        node.probe_linearizable()
    };
    let result = tokio::time::timeout(ops.probe_deadline, read)
        .await
        .unwrap_or_else(|_| Err(Error::DeadlineExceeded.into()));
    result.err().map(|status| format!("RANGE ERROR:{}", status.message))
}

/// `health` is a string and not a boolean, because etcd's clients expect that.
fn body(health: &str, reason: &str) -> String {
    let reason = serde_json::Value::from(reason);
    format!("{{\"health\":\"{health}\",\"reason\":{reason}}}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_body_is_etcds_to_the_byte() {
        assert_eq!(body("true", ""), r#"{"health":"true","reason":""}"#);
        assert_eq!(body("true", "").len(), 29);
        assert_eq!(
            body("false", "RANGE ERROR:say \"x\""),
            r#"{"health":"false","reason":"RANGE ERROR:say \"x\""}"#
        );
    }
}
