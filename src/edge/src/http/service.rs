//! Serves the requests of a port that are not gRPC: a router, and the rules for all of its paths.

use std::future::ready;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use http::{HeaderValue, Method, StatusCode};
use hyper::service::Service as _;
use hyper_util::service::TowerToHyperService;
use quorate_types::Status;

use super::browser_guard::{UnknownPage, Verdict};
use super::cors::{HostWhitelist, allow_headers, misdirected_text};
use super::response::{not_found, plain_error};
use super::{BrowserGuard, RequestBody, paths};
use crate::admission::Refusal;
use crate::peer_info::PeerInfo;

/// A router and the rules for all paths of its port.
#[derive(Clone)]
pub struct HttpService {
    router: Router,
    /// Only a client port has the list, and only it sends CORS headers.
    hosts: Option<Arc<HostWhitelist>>,
    guard: Arc<BrowserGuard>,
    body_bytes_max: usize,
    handlers: Vec<(&'static str, Arc<dyn Handler>)>,
    early: Option<&'static str>,
    pub(crate) is_probe: fn(&http::Uri) -> bool,
}

/// The future that [`Handler::handle`] returns.
pub type ResponseFuture<'a> = Pin<Box<dyn Future<Output = Response> + Send + 'a>>;

/// An entry point: it handles all requests below a path itself, and also redirects.
///
/// Each request has been admitted. Its caller is anonymous until the handler calls
/// [`Ticket::authenticate`](crate::admission::Ticket::authenticate).
pub trait Handler: Send + Sync {
    fn handle<'a>(&'a self, request: Request<RequestBody>, peer: &'a Arc<PeerInfo>) -> ResponseFuture<'a>;

    /// The response to a request that admission has refused, in the form that this entry point's clients can read.
    fn refuse(&self, refusal: Refusal) -> Response;

    /// Whether a short request is served after its client has closed its side. Otherwise that cancels the request.
    fn allows_half_close(&self) -> bool;

    /// Whether the pages that `--cors` names may read its responses.
    fn follows_cors(&self) -> bool {
        true
    }

    /// Whether it gets requests as soon as gRPC does, and so also on a member that starts without a quorum.
    fn opens_with_grpc(&self) -> bool {
        false
    }
}

impl HttpService {
    /// Serves the paths of `router`, and responds to all others with 404. Request bodies may have `body_bytes_max`
    /// bytes. A route gets its body complete, and the [`Ticket`](crate::admission::Ticket) as an extension.
    pub fn new(router: Router, body_bytes_max: usize) -> Self {
        Self {
            router: router.fallback(not_found),
            hosts: None,
            guard: Arc::default(),
            body_bytes_max,
            handlers: Vec::new(),
            early: None,
            is_probe: |_| false,
        }
    }

    /// Leaves the requests whose path begins with `below` to a handler. Only the rules for browsers apply to them.
    pub fn with_handler(mut self, below: &'static str, handler: Arc<dyn Handler>) -> Self {
        self.handlers.push((below, handler));
        self
    }

    /// Responds to requests for this path even before the member serves.
    pub fn with_early(mut self, path: &'static str) -> Self {
        self.early = Some(path);
        self
    }

    /// Responds to these requests once the gate is open for probes.
    pub fn with_probes(mut self, is_probe: fn(&http::Uri) -> bool) -> Self {
        self.is_probe = is_probe;
        self
    }

    pub(crate) fn serves_early(&self) -> bool {
        self.early.is_some()
    }

    pub(crate) fn is_early<B>(&self, request: &http::Request<B>) -> bool {
        self.early == Some(request.uri().path())
    }

    pub(crate) fn opens_with_grpc(&self, path: &str) -> bool {
        self.handler(path).is_some_and(|handler| handler.opens_with_grpc())
    }

    /// Whether a handler serves this path. Its responses may last long, and are not buffered whole.
    pub(crate) fn has_handler(&self, path: &str) -> bool {
        self.handler(path).is_some()
    }

    pub(crate) fn allows_half_close(&self, path: &str) -> bool {
        self.handler(path).is_none_or(|handler| handler.allows_half_close())
    }

    pub(crate) fn refuse(&self, path: &str, refusal: Refusal) -> Response {
        match self.handler(path) {
            Some(handler) => handler.refuse(refusal),
            None => plain_error(refusal.http_status(), &Status::from(refusal).message),
        }
    }

    fn handler(&self, path: &str) -> Option<&Arc<dyn Handler>> {
        let found = self.handlers.iter().find(|(below, _)| path.starts_with(below));
        found.map(|(_, handler)| handler)
    }

    /// Adds CORS headers, and the rule of `--host-whitelist`.
    pub fn with_access(mut self, hosts: HostWhitelist) -> Self {
        self.hosts = Some(Arc::new(hosts));
        self
    }

    /// Replaces the default guard, which knows neither a host name nor a foreign origin.
    pub fn with_guard(mut self, guard: Arc<BrowserGuard>) -> Self {
        self.guard = guard;
        self
    }

    /// Responds to one request. Without TLS the host name is checked.
    pub(crate) fn call<'a>(&'a self, mut request: Request<RequestBody>, peer: &'a Arc<PeerInfo>) -> Call<'a> {
        let refused = |status, text: &str| Call {
            future: Box::pin(ready(plain_error(status, text))),
            allows: None,
            is_hidden: false,
        };
        if peer.tls.is_none()
            && let Some(host) = self.hosts.as_ref().and_then(|hosts| hosts.refused(&request))
        {
            return refused(StatusCode::MISDIRECTED_REQUEST, misdirected_text(&host).trim_end());
        }
        let (allows, is_hidden) = match self.guard.judge(&request, peer) {
            Verdict::Serve(allows) => (allows, false),
            Verdict::Hide => (None, true),
            Verdict::Refuse(text) => return refused(StatusCode::FORBIDDEN, text),
        };
        if is_hidden {
            request.extensions_mut().insert(UnknownPage);
        }
        let handler = self.handler(request.uri().path());
        let allows = allows.filter(|_| self.hosts.is_some() && handler.is_none_or(|handler| handler.follows_cors()));
        let future = match *request.method() {
            Method::OPTIONS if self.hosts.is_some() => Box::pin(ready(Response::new(Body::empty()))),
            _ => self.route(request, peer),
        };
        Call {
            future,
            allows,
            is_hidden,
        }
    }

    fn route<'a>(&'a self, request: Request<RequestBody>, peer: &'a Arc<PeerInfo>) -> ResponseFuture<'a> {
        match self.handler(request.uri().path()) {
            Some(handler) => handler.handle(request, peer),
            None => Box::pin(self.call_router(request, peer)),
        }
    }

    async fn call_router(&self, mut request: Request<RequestBody>, peer: &Arc<PeerInfo>) -> Response {
        request.extensions_mut().insert(Arc::clone(peer));
        if let Some(redirect) = paths::redirect(request.method(), request.uri()) {
            return redirect;
        }
        if let Some(uri) = paths::without_needless_escapes(request.uri()) {
            *request.uri_mut() = uri;
        }
        let (mut head, body) = request.into_parts();
        head.extensions.insert(body.ticket().clone());
        let received = match body.collect(self.body_bytes_max).await {
            Ok(received) => received,
            Err(refusal) => return self.refuse(head.uri.path(), refusal),
        };
        let request = Request::from_parts(head, Body::from(received.bytes.clone()));
        let result: Result<Response, !> = TowerToHyperService::new(self.router.clone()).call(request).await;
        result.unwrap_or_else(|never| match never {})
    }
}

/// The memory of a request's target and headers.
pub(crate) fn header_bytes<B>(request: &http::Request<B>) -> usize {
    /// HTTP/2's estimate of an entry's overhead (RFC 9113, §6.5.2).
    const ENTRY_BYTES: usize = 32;
    let target = request.uri().path_and_query().map_or(0, |target| target.as_str().len());
    let headers = request.headers().iter();
    headers.fold(target, |sum, (name, value)| {
        sum + ENTRY_BYTES + name.as_str().len() + value.len()
    })
}

/// The response to a request, with the headers for browsers.
pub(crate) struct Call<'a> {
    future: ResponseFuture<'a>,
    /// The origin whose pages may read the response.
    allows: Option<HeaderValue>,
    /// Foreign pages may not even learn whether the request has succeeded.
    is_hidden: bool,
}

impl Future for Call<'_> {
    type Output = Response;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Response> {
        self.future.as_mut().poll(cx).map(|mut response| {
            if let Some(origin) = self.allows.take() {
                allow_headers(response.headers_mut(), origin);
            }
            if self.is_hidden {
                let own_pages = HeaderValue::from_static("same-origin");
                response.headers_mut().insert("cross-origin-resource-policy", own_pages);
            }
            response
        })
    }
}
