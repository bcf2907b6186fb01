//! `/members` on the peer port, for other members and for operators.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::response::Response;
use http::{HeaderValue, Method, StatusCode};
use quorate_edge::http::response::{method_not_allowed, plain_error, typed};
use quorate_types::proto::etcdserverpb::Member;
use serde::Serialize;

use super::Ops;
use quorate_cluster::bootstrap::peers::{CLUSTER_ID, QUORATE_VERSION};

/// One element of `/members`, in etcd's field names and order.
#[derive(Serialize)]
struct MemberJson<'a> {
    id: u64,
    #[serde(rename = "peerURLs")]
    peer_urls: &'a [String],
    #[serde(rename = "isLearner", skip_serializing_if = "std::ops::Not::not")]
    is_learner: bool,
    #[serde(skip_serializing_if = "str::is_empty")]
    name: &'a str,
    #[serde(rename = "clientURLs", skip_serializing_if = "<[String]>::is_empty")]
    client_urls: &'a [String],
}

impl<'a> From<&'a Member> for MemberJson<'a> {
    fn from(member: &'a Member) -> Self {
        Self {
            id: member.id,
            peer_urls: &member.peer_ur_ls,
            is_learner: member.is_learner,
            name: &member.name,
            client_urls: &member.client_ur_ls,
        }
    }
}

pub(super) async fn handle(State(ops): State<Arc<Ops>>, request: Request) -> Response {
    if request.method() != Method::GET {
        return method_not_allowed();
    }
    // Respond with an error at once, because a joining member would believe an empty list. Members that found the
    // cluster together query each other before any of them knows the list. The error does not hold them up.
    let Some(membership) = ops.node.membership() else {
        return plain_error(StatusCode::SERVICE_UNAVAILABLE, "the member is not ready");
    };
    let listed: Vec<_> = membership.members.iter().map(MemberJson::from).collect();
    let Ok(body) = serde_json::to_string(&listed) else {
        return plain_error(StatusCode::INTERNAL_SERVER_ERROR, "encode members");
    };
    let mut response = typed(StatusCode::OK, "application/json", body + "\n");
    if let Ok(id) = HeaderValue::from_str(&membership.cluster.to_string()) {
        response.headers_mut().insert(CLUSTER_ID, id);
    }
    let version = HeaderValue::from_static(quorate_types::version::QUORATE_VERSION);
    response.headers_mut().insert(QUORATE_VERSION, version);
    response
}
