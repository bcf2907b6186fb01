//! `/founding` and `/conversion` on the peer port, for members that don't know yet whether they found a cluster or join
//! one, and `/conversion/back` for a rehearsal.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::response::Response;
use http::{Method, StatusCode};
use quorate_edge::http::response::{method_not_allowed, plain_error, typed};

use super::Ops;

pub(super) async fn handle(State(ops): State<Arc<Ops>>, request: Request) -> Response {
    if request.method() != Method::GET {
        return method_not_allowed();
    }
    let Some(peer_status) = ops.node.founding().await else {
        return plain_error(StatusCode::SERVICE_UNAVAILABLE, "the member is not ready");
    };
    json(&peer_status)
}

pub(super) async fn handle_conversion(State(ops): State<Arc<Ops>>, request: Request) -> Response {
    if request.method() != Method::GET {
        return method_not_allowed();
    }
    json(&ops.node.conversion())
}

pub(super) async fn handle_way_back(State(ops): State<Arc<Ops>>, request: Request) -> Response {
    if request.method() != Method::GET {
        return method_not_allowed();
    }
    match ops.node.way_back().await {
        Ok(way_back) => json(&way_back),
        Err(reason) => plain_error(StatusCode::SERVICE_UNAVAILABLE, &reason),
    }
}

fn json(status: &impl serde::Serialize) -> Response {
    match serde_json::to_string(status) {
        Ok(body) => typed(StatusCode::OK, "application/json", body + "\n"),
        Err(_) => plain_error(StatusCode::INTERNAL_SERVER_ERROR, "encode the response"),
    }
}
