//! `quoratectl console`: serves a member's web console on loopback, with the caller's certificate and login.
//!
//! Any page in the browser and any user of the machine can reach the port. So each call of the API needs a random key,
//! which only the printed link has. The console keeps it in its origin's storage, where other pages can't read it.

mod upstream;

use std::net::Ipv4Addr;
use std::sync::Arc;

use anyhow::{Context, Result};
use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use http::header::{CONTENT_TYPE, HOST};
use http::{HeaderValue, Method, StatusCode};
use quorate_types::console::{HEADER, READ_ONLY, SECURITY_HEADERS};
use tokio::net::TcpListener;

use self::upstream::Upstream;
use crate::common::{Dialect, GlobalFlags, print, runtime};
use quorate_runtime::command_signals::StopSignal;

pub const PORT: u16 = 2383;
const KEY_HEADER: &str = "x-quorate-key";
/// The member has its own limit, which depends on its flags.
const REQUEST_BYTES_MAX: usize = 64 << 20;
const REQUEST_HEADERS: [&str; 5] = [
    "authorization",
    "content-type",
    "grpc-metadata-token",
    "if-none-match",
    "x-quorate-after",
];
const RESPONSE_HEADERS: [&str; 4] = ["cache-control", "content-type", "etag", HEADER];

/// Serve the web console on this machine
///
/// It connects with your certificate and login, because browsers rarely have a client certificate. Open the link that it
/// prints, and stop it with Ctrl-C.
#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// The port at 127.0.0.1. 0: any free one
    #[arg(long, default_value_t = PORT)]
    port: u16,
    /// Refuse all changes
    #[arg(long)]
    read_only: bool,
    /// For `kubectl quorate console`, because `kubectl exec` passes on no signal.
    #[arg(long, hide = true)]
    until_stdin_closes: bool,
    #[command(flatten)]
    global: GlobalFlags,
}

struct Proxy {
    upstream: Upstream,
    key: String,
    mode: HeaderValue,
}

impl Arguments {
    pub fn run(mut self) -> Result<()> {
        self.global.fill(Dialect::Quoratectl)?;
        let runtime = runtime()?;
        let ended = runtime.block_on(self.serve());
        // A read of the standard input can't be cancelled.
        runtime.shutdown_background();
        ended
    }

    async fn serve(&self) -> Result<()> {
        let proxy = Arc::new(Proxy {
            upstream: Upstream::connect(&self.global).await?,
            key: format!("{:032x}", rand::random::<u128>()),
            mode: HeaderValue::from_static(if self.read_only { READ_ONLY } else { "on" }),
        });
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, self.port)).await;
        let listener =
            listener.with_context(|| format!("listen at 127.0.0.1:{}; --port=0 takes a free port", self.port))?;
        let mut stop = StopSignal::new()?;
        let link = format!("http://{}/console/#key={}\n", listener.local_addr()?, proxy.key);
        print(&mut std::io::stdout(), &link)?;
        let stdin_closed =
            async { tokio::task::spawn_blocking(|| std::io::copy(&mut std::io::stdin(), &mut std::io::sink())).await };
        let routes = Router::new().fallback(handle).with_state(proxy);
        tokio::select! {
            failed = axum::serve(listener, routes) => failed?,
            () = stop.received() => {}
            _ = stdin_closed, if self.until_stdin_closes => {}
        }
        Ok(())
    }
}

async fn handle(State(proxy): State<Arc<Proxy>>, request: Request) -> Response {
    let mut response = proxy.forward(request).await.unwrap_or_else(|(status, message)| {
        let body = serde_json::json!({ "message": message }).to_string();
        (status, [(CONTENT_TYPE, "application/json")], body).into_response()
    });
    for (name, value) in SECURITY_HEADERS {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

impl Proxy {
    async fn forward(&self, request: Request) -> Result<Response, (StatusCode, String)> {
        let (head, body) = request.into_parts();
        let header = |name: &str| head.headers.get(name).and_then(|value| value.to_str().ok());
        // Another name would be that of a page whose DNS record points here. The port differs behind a tunnel.
        let host = header(HOST.as_str()).and_then(|host| host.split(':').next());
        if !matches!(host, Some("127.0.0.1" | "localhost")) {
            return Err((
                StatusCode::MISDIRECTED_REQUEST,
                "use the host name 127.0.0.1 or localhost".to_owned(),
            ));
        }
        let is_api = head.uri.path().starts_with("/console/api/");
        // Without the key, only the console's files may be fetched, because all requests carry the caller's certificate.
        let is_file_name =
            |name: &str| !name.contains("..") && name.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'.');
        let is_file = head.uri.path().strip_prefix("/console/").is_some_and(is_file_name);
        let is_served = is_api || (is_file && head.method == Method::GET);
        if !is_served {
            return Ok(axum::response::Redirect::to("/console/").into_response());
        }
        let is_foreign = header("sec-fetch-site").is_some_and(|site| site != "same-origin");
        if is_api && (is_foreign || !is_equal(header(KEY_HEADER).unwrap_or_default(), &self.key)) {
            return Err((
                StatusCode::FORBIDDEN,
                "open the link that `quoratectl console` has printed".to_owned(),
            ));
        }
        let body = axum::body::to_bytes(body, if is_api { REQUEST_BYTES_MAX } else { 0 }).await;
        let mut request = http::Request::new(body.map_err(|error| (StatusCode::PAYLOAD_TOO_LARGE, error.to_string()))?);
        *request.uri_mut() = head.uri.path_and_query().cloned().map(Into::into).unwrap_or_default();
        *request.method_mut() = head.method;
        copy_headers(&REQUEST_HEADERS, &head.headers, request.headers_mut());
        let sent = if is_api {
            request.headers_mut().insert(HEADER, self.mode.clone());
            self.upstream.call(request).await
        } else {
            self.upstream.send(request).await
        };
        let (head, body) = sent
            .map_err(|error| (StatusCode::BAD_GATEWAY, format!("{error:#}")))?
            .into_parts();
        let mut response = (head.status, Body::from(body)).into_response();
        copy_headers(&RESPONSE_HEADERS, &head.headers, response.headers_mut());
        Ok(response)
    }
}

fn copy_headers(names: &[&'static str], from: &http::HeaderMap, to: &mut http::HeaderMap) {
    for name in names {
        if let Some(value) = from.get(*name) {
            to.insert(*name, value.clone());
        }
    }
}

/// Takes the same time wherever the texts differ.
fn is_equal(given: &str, key: &str) -> bool {
    let differences = given
        .bytes()
        .zip(key.bytes())
        .fold(0, |all, (one, other)| std::hint::black_box(all | one ^ other));
    given.len() == key.len() && differences == 0
}
