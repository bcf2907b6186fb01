//! The discovery service, as discovery.etcd.io was: founding members of new clusters find each other here.
//!
//! ```text
//! GET  /new?size=3         makes a token and returns its URL
//! GET  /TOKEN              the entries, with waits
//! GET  /TOKEN/_config/size how many members found the cluster
//! PUT  /TOKEN/MEMBER-ID    adds an entry
//! ```
//!
//! The entries are v2 keys of this cluster. They expire with their token.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Router;
use axum::body::{Body, HttpBody};
use axum::extract::{Extension, Request, State};
use axum::response::Response;
use axum::routing::any;
use http::header::{CONTENT_TYPE, HOST};
use http::{HeaderValue, Method, StatusCode, Uri};
use parking_lot::Mutex;
use quorate_edge::PeerInfo;
use quorate_edge::admission::Ticket;
use quorate_edge::http::browser_guard::UnknownPage;
use quorate_edge::http::response::{only_methods, plain, plain_error};
use quorate_edge::http::service::Handler;
use quorate_edge::http::{Query, RequestBody};
use quorate_edge::listen::limits::network;
use quorate_types::Error;
use quorate_types::refusal::Limit;

use super::v2::V2;
use crate::access::v2::OwnRequest;

const REGISTRY: &str = "/v2/keys/_etcd/registry";
const DEFAULT_SIZE: usize = 3;
const SIZE_MAX: usize = 100;
/// Much longer than the start of any cluster, and short enough that forgotten tokens don't pile up.
const TOKEN_TTL: Duration = Duration::from_secs(7 * 24 * 3600);
const TOKEN_DIGITS: usize = 32;
/// Longest name of an entry: the hexadecimal digits of a member id.
const ID_DIGITS: usize = 16;

/// Longest form with an entry: a name and some URLs.
const ENTRY_BYTES_MAX: usize = 16 << 10;

/// Writes of one address, or of one IPv6 network, within [`RATE_WINDOW`]. A cluster needs one for its token and two for
/// each member.
const WRITES_MAX: u32 = 600;
const RATE_WINDOW: Duration = Duration::from_secs(60);

/// The admission and the connection of a request.
type Origin<'a> = (&'a Ticket, &'a PeerInfo);

struct Service {
    keys: Arc<V2>,
    writes: Mutex<WriteRateLimiter>,
}

/// Counts the writes of each address.
struct WriteRateLimiter {
    since: Instant,
    by_address: HashMap<Option<IpAddr>, u32>,
}

impl WriteRateLimiter {
    fn admits(&mut self, address: Option<IpAddr>) -> bool {
        if self.since.elapsed() > RATE_WINDOW {
            self.since = Instant::now();
            self.by_address.clear();
        }
        let count = self.by_address.entry(address).or_default();
        *count += 1;
        *count <= WRITES_MAX
    }
}

pub fn router(keys: Arc<V2>) -> Router {
    let writes = Mutex::new(WriteRateLimiter {
        since: Instant::now(),
        by_address: HashMap::new(),
    });
    Router::new()
        .route("/new", any(new_token))
        .route("/{token}", any(entries))
        .route("/{token}/", any(entries))
        .route("/{token}/{*entry}", any(entries))
        .with_state(Arc::new(Service { keys, writes }))
}

async fn new_token(
    State(service): State<Arc<Service>>,
    Extension(ticket): Extension<Ticket>,
    Extension(peer): Extension<Arc<PeerInfo>>,
    request: Request,
) -> Response {
    if !matches!(*request.method(), Method::GET | Method::PUT | Method::POST) {
        return only_methods("GET, PUT, POST");
    }
    if request.extensions().get::<UnknownPage>().is_some() {
        let text = "a foreign page could have made the browser send this request; use curl, or add the page to --cors";
        return plain_error(StatusCode::FORBIDDEN, text);
    }
    let query = Query::of(request.uri());
    let size = match query.first("size") {
        None | Some("") => Ok(DEFAULT_SIZE),
        Some(text) => text.parse().map_err(|_| text.to_owned()),
    };
    let size = match size {
        Ok(size) if (1..=SIZE_MAX).contains(&size) => size,
        refused => {
            let given = refused.map_or_else(|text| format!("{text:?}"), |size| size.to_string());
            let text = format!("size must be a number from 1 to {SIZE_MAX}, not {given}");
            return plain_error(StatusCode::BAD_REQUEST, &text);
        }
    };
    let Some(base) = own_url(&request) else {
        return plain_error(
            StatusCode::BAD_REQUEST,
            "the request needs a Host header with the name of this service",
        );
    };
    if let Err(refused) = service.admit((&ticket, &peer)) {
        return refused;
    }
    let token = format!("{:032x}", rand::random::<u128>());
    let ttl = TOKEN_TTL.as_secs();
    for (target, form) in [
        (format!("/{token}?prevExist=false"), format!("dir=true&ttl={ttl}")),
        (format!("/{token}/_config/size"), format!("value={size}")),
    ] {
        let response = service.put((&ticket, &peer), &target, form).await;
        if response.status() == StatusCode::INSUFFICIENT_STORAGE {
            return response;
        }
        if !response.status().is_success() {
            return plain_error(
                StatusCode::SERVICE_UNAVAILABLE,
                "unable to make a token; try again later",
            );
        }
    }
    plain(StatusCode::OK, format!("{base}/{token}"))
}

async fn entries(
    State(service): State<Arc<Service>>,
    Extension(ticket): Extension<Ticket>,
    Extension(peer): Extension<Arc<PeerInfo>>,
    request: Request,
) -> Response {
    let path = request.uri().path().trim_matches('/').to_owned();
    let (token, below) = path.split_once('/').unwrap_or((&path, ""));
    if token.len() != TOKEN_DIGITS || !is_hex(token) {
        return plain_error(StatusCode::NOT_FOUND, "404 page not found");
    }
    let is_entry = |name: &str| !name.is_empty() && name.len() <= ID_DIGITS && is_hex(name);
    let may_write = is_entry(below) || below.strip_prefix("_quorate/").is_some_and(is_entry);
    match *request.method() {
        Method::GET | Method::HEAD => {}
        Method::PUT | Method::DELETE if may_write => {
            if let Err(refused) = service.admit((&ticket, &peer)) {
                return refused;
            }
        }
        _ if may_write => return only_methods("GET, HEAD, PUT, DELETE"),
        _ => return only_methods("GET, HEAD"),
    }
    // Writes below a token that does not exist would create a directory that never expires.
    if request.method() == Method::PUT && !service.exists((&ticket, &peer), token).await {
        return plain_error(
            StatusCode::NOT_FOUND,
            "the token is unknown or has expired; get a new one at /new?size=3",
        );
    }
    let query = request.uri().query().map_or(String::new(), |query| format!("?{query}"));
    let below = if below.is_empty() {
        String::new()
    } else {
        format!("/{below}")
    };
    if request.body().size_hint().lower() > ENTRY_BYTES_MAX as u64 {
        let text = format!("http: POST too large: an entry may have {ENTRY_BYTES_MAX} bytes");
        return plain_error(StatusCode::BAD_REQUEST, &text);
    }
    service
        .forward((&ticket, &peer), request, &format!("/{token}{below}{query}"))
        .await
}

fn is_hex(text: &str) -> bool {
    text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

/// The URL at which the client has reached this service.
fn own_url(request: &Request) -> Option<String> {
    let host = request.headers().get(HOST)?.to_str().ok()?;
    let host: http::uri::Authority = host.parse().ok()?;
    let is_tls = request
        .extensions()
        .get::<Arc<PeerInfo>>()
        .is_some_and(|peer| peer.tls.is_some());
    // A proxy that terminates TLS says so.
    let forwarded = request.headers().get("x-forwarded-proto");
    let is_tls = is_tls || forwarded.is_some_and(|scheme| scheme == "https");
    Some(format!("{}://{host}", if is_tls { "https" } else { "http" }))
}

impl Service {
    fn admit(&self, (ticket, peer): Origin<'_>) -> Result<(), Response> {
        let address = peer.addr.map(|address| network(address.ip()));
        if !self.writes.lock().admits(address) {
            let text = "too many writes from this address; try again in a minute";
            let subject = address.map(|address| address.to_string()).unwrap_or_default();
            ticket.refusals().record(Limit::DiscoveryRate, &subject, text);
            return Err(plain_error(StatusCode::TOO_MANY_REQUESTS, text));
        }
        Ok(())
    }

    async fn exists(&self, origin: Origin<'_>, token: &str) -> bool {
        let target = format!("/{token}/_config/size?quorum=true");
        self.forward(origin, Request::new(Body::empty()), &target)
            .await
            .status()
            == StatusCode::OK
    }

    async fn put(&self, origin: Origin<'_>, target: &str, form: String) -> Response {
        let mut request = Request::new(Body::from(form));
        *request.method_mut() = Method::PUT;
        let kind = HeaderValue::from_static("application/x-www-form-urlencoded");
        request.headers_mut().insert(CONTENT_TYPE, kind);
        self.forward(origin, request, target).await
    }

    /// Sends a request to the v2 keys.
    async fn forward(&self, (ticket, peer): Origin<'_>, mut request: Request, target: &str) -> Response {
        match Uri::try_from(format!("{REGISTRY}{target}")) {
            Ok(uri) => *request.uri_mut() = uri,
            Err(_) => return plain_error(StatusCode::BAD_REQUEST, "the URL is invalid"),
        }
        // Founding members have no users here.
        request.extensions_mut().insert(OwnRequest);
        let peer = Arc::new(PeerInfo {
            addr: peer.addr,
            tls: None,
        });
        // So where users log in, founding members share the budget of anonymous callers.
        if self
            .keys
            .state
            .member()
            .is_none_or(|member| member.store.auth_revision().is_some())
        {
            ticket.authenticate(Err(Error::UserEmpty.into()));
        }
        let request = request.map(|body| RequestBody::new(ticket.clone(), body));
        self.keys.handle(request, &peer).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_address_has_its_own_limit() {
        let mut writes = WriteRateLimiter {
            since: Instant::now(),
            by_address: HashMap::new(),
        };
        let address = |last| Some(IpAddr::from([10, 0, 0, last]));
        assert!((0..WRITES_MAX).all(|_| writes.admits(address(1))));
        assert!(!writes.admits(address(1)));
        assert!(writes.admits(address(2)));
        writes.since -= RATE_WINDOW + Duration::from_secs(1);
        assert!(writes.admits(address(1)));
    }

    #[test]
    fn the_url_is_that_of_the_request() {
        let url = |headers: &[(&str, &str)]| {
            let mut request = http::Request::get("/new");
            for (name, value) in headers {
                request = request.header(*name, *value);
            }
            own_url(&request.body(Body::empty()).unwrap())
        };
        assert_eq!(url(&[("host", "d.example:2379")]).unwrap(), "http://d.example:2379");
        let proxied = [("host", "d.example"), ("x-forwarded-proto", "https")];
        assert_eq!(url(&proxied).unwrap(), "https://d.example");
        assert_eq!(url(&[("host", "a b")]), None);
        assert_eq!(url(&[]), None);
    }
}
