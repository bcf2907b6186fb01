//! Lets kubeadm's startup probe pass while a member switches from etcd.
//!
//! That probe asks whether the member serves, and restarts it after four minutes. A larger store would never be
//! converted. The kubelet ends a startup probe at its first success, and begins the readiness probe only then. So one
//! success leaves the pod running and unready.

use std::net::IpAddr;

use axum::extract::Request;
use http::header::{HOST, USER_AGENT};
use http::uri::Authority;

use super::Ops;

pub(super) fn passes(ops: &Ops, request: &Request) -> bool {
    is_from_kubelet(request) && is_for_own_host(request) && ops.node.passes_startup_probe()
}

pub(super) fn is_from_kubelet(request: &Request) -> bool {
    let agent = request.headers().get(USER_AGENT);
    agent.is_some_and(|agent| agent.as_bytes().starts_with(b"kube-probe/"))
}

/// kubeadm's probes name the host of the metrics URL. Those of a StatefulSet name the pod's address. It may have no startup
/// probe, and one success would continue its rolling update.
fn is_for_own_host(request: &Request) -> bool {
    let host = request.headers().get(HOST);
    let Some(authority) = host.and_then(|host| Authority::try_from(host.as_bytes()).ok()) else {
        return false;
    };
    match authority.host().trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(address) => address.is_loopback() || address.is_unspecified(),
        Err(_) => authority.host() == "localhost",
    }
}
