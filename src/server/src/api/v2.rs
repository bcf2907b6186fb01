//! etcd's v2 API, as etcd 3.4 serves it: the keys, the members, users and roles, and statistics.
//!
//! ```text
//!   V2 ─────────┬─ /v2/keys      form ─► request ─┬─ write: command, through the log
//!               │                                 ├─ read: listing, in parts
//!               │                                 └─ wait: history, then waiters
//!               ├─ /v2/members, /v2/machines
//!               ├─ /v2/auth
//!               └─ /v2/stats
//! ```

mod auth;
mod backlog;
mod body;
mod clock;
pub mod discovery_limits;
mod error;
pub mod events;
pub mod form;
mod keys;
mod members;
mod request;
mod response;
mod stats;
pub mod waiters;

use std::borrow::Cow;
use std::sync::Arc;
use std::time::SystemTime;

use axum::extract::Request;
use axum::response::Response;
use http::header::CONNECTION;
use http::request::Parts;
use http::{HeaderName, HeaderValue, Method, StatusCode};
use quorate_edge::PeerInfo;
use quorate_edge::admission::Refusal;
use quorate_edge::http::RequestBody;
use quorate_edge::http::paths::moved;
use quorate_edge::http::response::{only_methods, plain, plain_error};
use quorate_edge::http::service::{Handler, ResponseFuture};
use quorate_store::tables::v2::path;

use quorate_types::Error;

use self::clock::ClockOffset;
use self::form::{Plus, shown, unescape};
use self::waiters::Waiters;
use crate::access::v2::{V2Caller, V2Requirement};
use crate::api::ops::node_state::State;
use crate::member::Member;
use quorate_telemetry::activity::v2::Tracked;
use quorate_telemetry::latency::record;
use quorate_telemetry::metrics::peers::Peers;
use quorate_telemetry::metrics::v2_keys::KeyCounts;

/// All paths of the API begin with this.
pub const PREFIX: &str = "/v2";

/// Limits the listing of a directory, for the console.
#[derive(Clone)]
pub struct Page {
    /// The name of the last child of the previous page.
    pub after: Vec<u8>,
    pub children: usize,
}

/// The service behind `/v2` on the client ports.
pub struct V2 {
    pub state: Arc<State>,
    pub waiters: Arc<Waiters>,
    pub counts: Arc<KeyCounts>,
    pub peers: Arc<Peers>,
    /// Set if this member serves discovery.
    pub registry: Option<discovery_limits::Registry>,
    started: SystemTime,
    clock: ClockOffset,
}

impl V2 {
    pub fn new(state: Arc<State>, waiters: Arc<Waiters>, counts: Arc<KeyCounts>, peers: Arc<Peers>) -> Self {
        Self {
            state,
            waiters,
            counts,
            peers,
            registry: None,
            started: SystemTime::now(),
            clock: ClockOffset::default(),
        }
    }

    /// The member that responds, and the unescaped path. `Err`: a response that needs neither.
    fn route<'h>(&self, head: &'h Parts) -> Result<(&Arc<Member>, Cow<'h, [u8]>), Response> {
        let Ok(path) = unescape(head.uri.path().as_bytes(), Plus::IsPlus) else {
            return Err(bad_request());
        };
        let clean = clean(&path);
        if clean != path && below(&path, b"/v2/auth").is_none_or(|rest| auth::spiffe_user(&shown(rest)).is_none()) {
            // Never continue with this path: permissions would be checked for it, and the clean one would be used.
            let redirect = moved(&head.method, StatusCode::MOVED_PERMANENTLY, &clean, &head.uri);
            return Err(redirect.unwrap_or_else(bad_request));
        }
        let refused = |text| Err(plain_error(StatusCode::SERVICE_UNAVAILABLE, text));
        let Some(member) = self.state.member() else {
            return refused("this member has not started yet");
        };
        if member.node.is_quarantined() && below(&path, b"/v2/keys").is_some() {
            return refused(Error::MemberQuarantined.text());
        }
        Ok((member, path))
    }

    /// Records a request that is not served.
    pub fn record_denial(&self, head: &Parts, peer: &Arc<PeerInfo>, response: &Response, reason: &'static str) {
        if let Ok((member, path)) = self.route(head) {
            Tracked::begin(&member.activity, &V2Caller::of(head, peer), head, &path).deny(response, reason);
        }
    }

    /// Handles the paths outside `/v2/keys`.
    async fn handle_other(
        &self,
        member: &Arc<Member>,
        caller: &V2Caller,
        path: &[u8],
        request: Request<RequestBody>,
    ) -> Response {
        if let Some(rest) = below(path, b"/v2/members") {
            return members::handle(member, caller, &shown(rest), request).await;
        }
        if let Some(rest) = below(path, b"/v2/auth") {
            return auth::handle(member, caller, &shown(rest), request).await;
        }
        let method = request.method();
        if path != b"/v2/machines"
            && let Err(refused) = caller.check(member, V2Requirement::Nothing).await
        {
            return response::refused(refused);
        }
        match path {
            b"/v2/machines" => members::machines(member, method),
            b"/v2/stats/self" | b"/v2/stats/leader" | b"/v2/stats/store" if method != Method::GET => {
                only_methods("GET")
            }
            b"/v2/stats/self" => self.own_stats(member),
            b"/v2/stats/leader" => self.leader_stats(member),
            b"/v2/stats/store" => self.store_stats(),
            _ => plain_error(StatusCode::NOT_FOUND, "404 page not found"),
        }
    }
}

impl Handler for V2 {
    fn handle<'a>(&'a self, request: Request<RequestBody>, peer: &'a Arc<PeerInfo>) -> ResponseFuture<'a> {
        let (head, body) = request.into_parts();
        let caller = V2Caller::of(&head, peer);
        // A block and not a function, because that would have two places for each argument. So many requests wait at a
        // time that their memory counts.
        Box::pin(async move {
            let (member, path) = match self.route(&head) {
                Ok(found) => found,
                Err(response) => return response,
            };
            let mut tracked = Tracked::begin(&member.activity, &caller, &head, &path);
            let record = Some(tracked.time(&member.latency));
            let response = match below(&path, b"/v2/keys") {
                Some(rest) => record::scope(record, self.keys(member, &caller, rest, &head, body)).await,
                None => {
                    let request = Request::from_parts(head.clone(), body);
                    record::scope(record, Box::pin(self.handle_other(member, &caller, &path, request))).await
                }
            };
            tracked.end(response)
        })
    }

    fn refuse(&self, refusal: Refusal) -> Response {
        error::KeyError::from(refusal).to_response()
    }

    fn allows_half_close(&self) -> bool {
        true
    }
}

/// The rest after `prefix`, if the path is it or lies below it.
fn below<'a>(path: &'a [u8], prefix: &[u8]) -> Option<&'a [u8]> {
    let rest = path.strip_prefix(prefix)?;
    (rest.is_empty() || rest.starts_with(b"/")).then_some(rest)
}

/// Go's `path.Clean`, except that a trailing slash stays.
fn clean(given: &[u8]) -> Cow<'_, [u8]> {
    let mut clean = path::clean(given);
    if given.ends_with(b"/") && *clean != *b"/" {
        clean.to_mut().push(b'/');
    }
    clean
}

/// Adds the cluster's id. etcd sends it with the responses about keys, members and users, errors included. Only early
/// refusals have none.
fn with_cluster_id(mut response: Response, member: &Member) -> Response {
    let mut digits = [0; 16];
    if let Ok(id) = HeaderValue::from_bytes(hex(member.cluster.0, &mut digits)) {
        let name = HeaderName::from_static("x-etcd-cluster-id");
        response.headers_mut().insert(name, id);
    }
    response
}

/// The digits of a number. A formatter takes several times as long, and every response has one.
fn hex(number: u64, digits: &mut [u8; 16]) -> &[u8] {
    for (position, digit) in digits.iter_mut().rev().enumerate() {
        *digit = b"0123456789abcdef"[(number >> (4 * position) & 15) as usize];
    }
    &digits[(number.leading_zeros() as usize / 4).min(15)..]
}

/// Go's response to a path with an invalid escape.
fn bad_request() -> Response {
    let mut response = plain(StatusCode::BAD_REQUEST, "400 Bad Request".to_owned());
    let close = HeaderValue::from_static("close");
    response.headers_mut().insert(CONNECTION, close);
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_written_without_padding() {
        for id in [0, 1, 0x10, 0xcdf8_1819_4e3a_8c32, u64::MAX] {
            assert_eq!(hex(id, &mut [0; 16]), format!("{id:x}").as_bytes());
        }
    }
}
