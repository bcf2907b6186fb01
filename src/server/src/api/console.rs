//! The web console: its files, and the API that its script calls. `src/console` has the source of the files.
//!
//! ```text
//! /console/…          the files, without a login
//! /console/api/v3/…   the unary methods of the gateway ─┐ with their own admission and authorization
//! /console/api/v2/…   the keys of the v2 API ───────────┘
//! ```
//!
//! Unlike at the gateway, a client certificate names a user here. A browser sends its certificate with the requests of
//! any page. So each call needs [`HEADER`], which a foreign page can't send, because no response has CORS headers.

mod files;

use std::sync::Arc;

use axum::extract::Request;
use axum::response::Response;
use http::{HeaderValue, Method as HttpMethod, StatusCode, Uri};
use quorate_edge::PeerInfo;
use quorate_edge::admission::Refusal;
use quorate_edge::http::RequestBody;
use quorate_edge::http::response::plain_error;
use quorate_edge::http::service::{Handler, ResponseFuture};
use quorate_edge::rpc::{CallContext, Kind, Method};
use quorate_store::command::Principal;
use quorate_types::console::{HEADER, READ_ONLY, SECURITY_HEADERS};
use quorate_types::proto::inspectpb::OverviewRequest;
use quorate_types::{Code, Status};

use super::gateway::{self, Gateway, refusal};
use super::v2::{Page, V2};
use crate::access::{self, v2::V3User, v2_root};
use quorate_telemetry::activity::v2::FromConsole;

pub const PREFIX: &str = "/console";
const API: &str = "/console/api";
/// Asks for a page of a v2 directory. The value is the escaped name of the last child of the previous page.
const PAGE_HEADER: &str = "x-quorate-after";
/// One more than the console shows, so that it knows whether another page follows.
const PAGE_CHILDREN: usize = 101;

const FOREIGN_PAGE: &str = "only the console's own page may call this API";
const IS_READ_ONLY: &str = "the console is read-only";

pub struct Console {
    pub gateway: Gateway,
    pub v2: Option<Arc<V2>>,
    pub is_read_only: bool,
}

impl Console {
    async fn route(&self, mut request: Request<RequestBody>, peer: &Arc<PeerInfo>) -> Response {
        let target = request.uri().path_and_query().map_or("", |target| target.as_str());
        let Some(inner) = target.strip_prefix(API).and_then(|inner| Uri::try_from(inner).ok()) else {
            return files::serve(&request);
        };
        *request.uri_mut() = inner;
        let headers = request.headers();
        let is_foreign = headers.get("sec-fetch-site").is_some_and(|site| site != "same-origin");
        let Some(mode) = headers.get(HEADER).filter(|_| !is_foreign) else {
            return self.deny(request, peer, FOREIGN_PAGE).await;
        };
        let is_read_only = self.is_read_only || mode == READ_ONLY;
        let mut response = if request.uri().path().starts_with("/v2/keys/") {
            self.call_v2(request, peer, is_read_only).await
        } else {
            self.call_v3(request, peer, is_read_only).await
        };
        let mode = HeaderValue::from_static(if is_read_only { READ_ONLY } else { "on" });
        response.headers_mut().insert(HEADER, mode);
        response
            .headers_mut()
            .insert("cache-control", HeaderValue::from_static("no-store"));
        // A browser would show its own login dialog.
        response.headers_mut().remove("www-authenticate");
        response
    }

    async fn call_v3(&self, request: Request<RequestBody>, peer: &Arc<PeerInfo>, is_read_only: bool) -> Response {
        let method = gateway::method(request.uri().path()).filter(|method| method.kind() == Kind::Unary);
        match method {
            None => refusal(&Status::new(Code::NotFound, "Not Found")),
            Some(method) if is_read_only && !method.only_reads() && method != Method::AuthAuthenticate => {
                self.deny(request, peer, IS_READ_ONLY).await
            }
            Some(_) => self.gateway.call(request, peer.clone(), context).await,
        }
    }

    async fn call_v2(&self, mut request: Request<RequestBody>, peer: &Arc<PeerInfo>, is_read_only: bool) -> Response {
        let Some(v2) = &self.v2 else {
            return refusal(&Status::new(
                Code::Unimplemented,
                "this member does not serve the v2 API",
            ));
        };
        if is_read_only && request.method() != HttpMethod::GET {
            return self.deny(request, peer, IS_READ_ONLY).await;
        }
        request.extensions_mut().insert(FromConsole);
        if let Some(after) = request.headers().get(PAGE_HEADER) {
            let page = Page {
                after: percent_encoding::percent_decode(after.as_bytes()).collect(),
                children: PAGE_CHILDREN,
            };
            request.extensions_mut().insert(page);
        }
        if let Some(login) = self.v2_root_login(request.headers(), peer) {
            request.headers_mut().entry("authorization").or_insert(login);
        }
        if let Some(user) = self.v3_user(request.headers(), peer).await {
            request.extensions_mut().insert(user);
        }
        v2.handle(request, peer).await
    }

    /// Refuses a request, and records that in the audit log.
    async fn deny(&self, request: Request<RequestBody>, peer: &Arc<PeerInfo>, reason: &'static str) -> Response {
        let response = refusal(&Status::new(Code::PermissionDenied, reason));
        let is_audited = self
            .gateway
            .member()
            .is_some_and(|member| member.activity.audit().is_some());
        match &self.v2 {
            Some(v2) if is_audited && request.uri().path().starts_with("/v2/keys/") => {
                let (mut head, _) = request.into_parts();
                if let Some(user) = self.v3_user(&head.headers, peer).await {
                    head.extensions.insert(user);
                }
                v2.record_denial(&head, peer, &response, reason);
            }
            _ => self.gateway.record_denial(request, peer, context, reason).await,
        }
        response
    }

    fn v2_root_login(&self, headers: &http::HeaderMap, peer: &Arc<PeerInfo>) -> Option<HeaderValue> {
        v2_root::authorization(self.gateway.member()?, context(headers, peer.clone()).ok()?.caller())
    }

    /// The v3 user of a request that has no v2 login.
    async fn v3_user(&self, headers: &http::HeaderMap, peer: &Arc<PeerInfo>) -> Option<V3User> {
        let member = self
            .gateway
            .member()
            .filter(|_| !headers.contains_key("authorization"))?;
        let call = context(headers, peer.clone()).ok()?;
        let (caller, method, request) = (call.caller(), Method::InspectOverview, &OverviewRequest {});
        let principal = access::admit(member, caller, method, request).await.ok()?;
        access::revocation::await_leader(member, caller, Method::KvRange)
            .await
            .ok()?;
        access::recheck(member, caller, method, request, &principal).ok()?;
        match principal {
            Principal::User { name, .. } => Some(V3User(name)),
            _ => None,
        }
    }
}

impl Handler for Console {
    fn handle<'a>(&'a self, request: Request<RequestBody>, peer: &'a Arc<PeerInfo>) -> ResponseFuture<'a> {
        Box::pin(async move {
            let mut response = self.route(request, peer).await;
            // The page has no other member to go to.
            response
                .extensions_mut()
                .remove::<quorate_edge::http::response::BreakOff>();
            for (name, value) in SECURITY_HEADERS {
                response.headers_mut().insert(name, HeaderValue::from_static(value));
            }
            response
        })
    }

    fn refuse(&self, refusal: Refusal) -> Response {
        self.gateway.refuse(refusal)
    }

    fn allows_half_close(&self) -> bool {
        false
    }

    fn opens_with_grpc(&self) -> bool {
        true
    }

    fn follows_cors(&self) -> bool {
        false
    }
}

/// The certificate of a reverse proxy says nothing about the proxy's client, so such a call stays one of the gateway.
fn context(headers: &http::HeaderMap, peer: Arc<PeerInfo>) -> Result<CallContext, Status> {
    let call = gateway::context(headers, peer)?;
    let proxy_headers = ["forwarded", "x-forwarded-for", "x-real-ip", "via"];
    let is_proxied = proxy_headers.iter().any(|name| headers.contains_key(*name));
    Ok(if is_proxied { call } else { call.into_console() })
}

fn not_found() -> Response {
    plain_error(StatusCode::NOT_FOUND, "404 page not found")
}
