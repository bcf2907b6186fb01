//! Sends requests of the v2 API to one of several members.

use std::fmt;
use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{HeaderValue, Method, Request, Response};
use quorate_client::http::{Client as HttpClient, Direct, Error as HttpError, Location, Proxies};
use quorate_client::{ClientTls, ClientTlsOptions, Credentials, endpoint, srv};
use quorate_types::Url;
use serde::Deserialize;

use super::{BAD_CONNECTION, GlobalFlags, SERVER_ERROR, bad_args};
use crate::common::{self, Failure, go_text, prompt_password};
use crate::time_flags::go_duration;

const ENDPOINTS: &str = "http://127.0.0.1:2379,http://127.0.0.1:4001";
/// A listing may contain all keys of the store.
const BODY_BYTES_MAX: usize = 2 << 30;

pub struct Client {
    endpoints: Vec<Url>,
    http: HttpClient,
    authorization: Option<HeaderValue>,
    /// For one request.
    timeout: Duration,
    /// For all requests of a command together.
    total_timeout: Duration,
    debug: bool,
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// No member has responded. Holds the reason for each of them.
    #[error("client: etcd cluster is unavailable or misconfigured{}", numbered("; ", .0))]
    Unavailable(Vec<String>),
    #[error("context deadline exceeded")]
    TimedOut,
    /// Etcd's error for a key.
    #[error(transparent)]
    Key(KeyError),
    /// The server does not serve the v2 API. Holds the text of its 404 page.
    #[error("{0}")]
    ApiMissing(String),
    /// The message of the server.
    #[error("{0}")]
    Refused(String),
}

#[derive(Debug, Deserialize, thiserror::Error)]
#[error("{code}: {message} ({cause}) [{index}]")]
pub struct KeyError {
    #[serde(rename = "errorCode")]
    code: u32,
    message: String,
    #[serde(default)]
    cause: String,
    #[serde(default)]
    pub index: u64,
}

/// A line for each reason, which begins with `prefix`.
fn numbered(prefix: &str, reasons: &[String]) -> String {
    let line = |(at, reason): (usize, &String)| format!("{prefix}error #{at}: {reason}\n");
    reasons.iter().enumerate().map(line).collect()
}

impl Error {
    /// Whether the server has no such key.
    pub fn is_missing_key(&self) -> bool {
        matches!(self, Self::Key(KeyError { code: 100, .. }))
    }

    /// Whether the state of a key does not allow the request.
    pub fn is_key_error(&self) -> bool {
        matches!(self, Self::Key(KeyError { code: 100..200, .. }))
    }

    /// Whether a comparison failed, the key exists, or the directory is not empty.
    pub fn is_conflict(&self) -> bool {
        matches!(self, Self::Key(error) if [101, 105, 108].contains(&error.code))
    }

    pub fn is_unauthorized(&self) -> bool {
        matches!(self, Self::Key(KeyError { code: 110, .. }))
    }

    /// Whether the server does not serve the v2 API.
    pub fn is_api_missing(&self) -> bool {
        matches!(self, Self::ApiMissing(_))
    }

    /// The lines that etcdctl prints below the error.
    pub fn details(&self) -> String {
        match self {
            Self::Unavailable(reasons) => numbered("", reasons),
            _ => String::new(),
        }
    }
}

/// A body that the server reads, with its type.
pub enum Body {
    None,
    Form(String),
    Json(serde_json::Value),
}

impl Client {
    pub async fn new(global: &GlobalFlags, err: &mut dyn Write) -> Result<Self, Failure> {
        let variable = |flag: &Option<String>, name: &str| {
            let given = flag.clone().filter(|value| !value.is_empty());
            given.or_else(|| std::env::var(name).ok().filter(|value| !value.is_empty()))
        };
        let time = |flag: &str, value: &str| {
            let wrong = || bad_args(format!("invalid value {value:?} for flag -{flag}: parse error"));
            go_duration(value).ok_or_else(wrong)
        };
        let identity = (
            variable(&global.cert_file, "ETCDCTL_CERT_FILE"),
            variable(&global.key_file, "ETCDCTL_KEY_FILE"),
        );
        let identity = match identity {
            (Some(cert), Some(key)) => Some((cert.into(), key.into())),
            (None, None) => None,
            _ => return Err(bad_args("--cert-file and --key-file go together")),
        };
        let listed = [
            (&global.endpoints, "ETCDCTL_ENDPOINTS"),
            (&global.endpoint, "ETCDCTL_ENDPOINT"),
            (&global.peers, "ETCDCTL_PEERS"),
        ];
        let listed = listed.into_iter().find_map(|(flag, name)| variable(flag, name));
        let domain = variable(&global.discovery_srv, "ETCDCTL_DISCOVERY_SRV");
        let mut endpoints: Vec<String> = match &domain {
            Some(domain) => discovered(global, domain, err).await?,
            None => endpoint::split(listed.as_deref().unwrap_or(ENDPOINTS)),
        };
        if endpoints.is_empty() {
            return Err(bad_args("client: no endpoints available"));
        }
        // Not `endpoint::usable`, because a URL needs no port here.
        if endpoints.iter().any(|text| parse_endpoint(text).is_ok()) {
            endpoints.retain(|text| parse_endpoint(text).is_ok());
        }
        let endpoints = endpoints.iter().map(|text| parse_endpoint(text));
        let endpoints: Vec<_> = endpoints.collect::<Result<_, _>>()?;
        let trusted_ca_file = variable(&global.ca_file, "ETCDCTL_CA_FILE").map(Into::into);
        let discovery_domain = domain.filter(|_| !trusts_dns(global));
        let tls = if identity.is_some() || trusted_ca_file.is_some() || discovery_domain.is_some() {
            let options = ClientTlsOptions {
                identity,
                trusted_ca_file,
                discovery_domain,
                ..ClientTlsOptions::default()
            };
            let tls = ClientTls::load(options).map_err(|error| bad_args(error.to_string()))?;
            Some(Arc::new(tls))
        } else {
            None
        };
        let authorization = match variable(&global.username, "ETCDCTL_USERNAME") {
            None => None,
            Some(user) => {
                let login = if user.contains(':') {
                    user
                } else {
                    let typed = prompt_password("Password: ").map_err(|failure| bad_args(failure.text))?;
                    format!("{user}:{typed}")
                };
                Some(self::login(&login).map_err(bad_args)?)
            }
        };
        Ok(Self {
            endpoints,
            http: http_client(tls),
            authorization,
            timeout: time("timeout", &global.timeout)?,
            total_timeout: time("total-timeout", &global.total_timeout)?,
            debug: global.debug,
        })
    }

    /// A client with the settings of a command for the v3 API.
    pub async fn of(settings: &common::GlobalFlags) -> Result<Self, Failure> {
        let tls = settings.tls_client()?;
        let endpoints = settings.endpoints().await?;
        let endpoints = endpoints.iter().map(|text| endpoint::parse(text, tls.is_some()));
        let endpoints = endpoints.collect::<Result<_, _>>();
        let failed = |text| Failure::new(BAD_CONNECTION, text);
        let authorization = match settings.http_credentials().await? {
            Credentials::Password { user, password } => Some(login(&format!("{user}:{password}")).map_err(failed)?),
            Credentials::None | Credentials::Token(_) => None,
        };
        Ok(Self {
            endpoints: endpoints.map_err(|error| failed(error.to_string()))?,
            http: http_client(tls),
            authorization,
            timeout: Duration::from_secs(60),
            total_timeout: Duration::from_secs(60),
            debug: false,
        })
    }

    /// Limits the request to each member.
    pub fn with_timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self.total_timeout = self.total_timeout.max(timeout);
        self
    }

    /// Fetches the member list from the given members, as etcdctl does before each command.
    pub async fn sync(&mut self) -> Result<(), Failure> {
        let shown = self.shown_endpoints(",");
        self.note(format_args!("start to sync cluster using endpoints({shown})"));
        let members = match self.members().await {
            Ok(members) => members,
            Err(error @ (Error::Unavailable(_) | Error::TimedOut)) => {
                let failure = Failure::from(error);
                return Err(Failure::new(BAD_CONNECTION, failure.text));
            }
            // The command will say what is wrong.
            Err(_) => return Ok(()),
        };
        let urls = members.iter().flat_map(|member| &member.client_urls);
        let urls: Vec<_> = urls.filter_map(|url| endpoint::parse(url, false).ok()).collect();
        if urls.is_empty() {
            let text = format!(
                "etcd cluster has no published client endpoints.\nTry '--no-sync' if you want to access non-published client \
                 endpoints({shown}).\nError:  client: no endpoints available"
            );
            return Err(Failure::new(SERVER_ERROR, text));
        }
        self.endpoints = urls;
        let shown = self.shown_endpoints(",");
        self.note(format_args!("got endpoints({shown}) after sync"));
        Ok(())
    }

    fn shown_endpoints(&self, between: &str) -> String {
        let urls: Vec<_> = self.endpoints.iter().map(|url| url.raw.as_str()).collect();
        urls.join(between)
    }

    pub fn log_endpoints(&self) {
        self.note(format_args!("Cluster-Endpoints: {}", self.shown_endpoints(", ")));
    }

    fn note(&self, text: fmt::Arguments<'_>) {
        if self.debug {
            eprintln!("{text}");
        }
    }

    pub async fn members(&self) -> Result<Vec<Member>, Error> {
        let response = self.send(Method::GET, "/v2/members", Body::None).await?;
        read::<Members>(&response).map(|list| list.members)
    }

    /// Sends a request within the time for the whole command.
    pub async fn send(&self, method: Method, path: &str, body: Body) -> Result<Response<Bytes>, Error> {
        let sent = tokio::time::timeout(self.total_timeout, self.try_all(method, path, body, self.timeout));
        sent.await.unwrap_or(Err(Error::TimedOut))
    }

    /// Waits for a change without a limit.
    pub async fn wait(&self, path: &str) -> Result<Response<Bytes>, Error> {
        self.try_all(Method::GET, path, Body::None, Duration::MAX).await
    }

    /// Tries one member after another. A write goes to the next one only if it was not sent.
    async fn try_all(
        &self,
        method: Method,
        path: &str,
        body: Body,
        timeout: Duration,
    ) -> Result<Response<Bytes>, Error> {
        let mut reasons = Vec::new();
        for url in &self.endpoints {
            self.note(format_args!("{}", curl(&method, url, path, &body)));
            let request = self.request(&method, path, &body)?;
            let (why, was_sent) = match self.http.send(url, request, timeout).await {
                Ok(response) if !response.status().is_server_error() => return check_status(response),
                // The memory quota is full. The body says what to do.
                Ok(response) if response.status().as_u16() == 507 => return check_status(response),
                Ok(response) => {
                    let why = match response.status().as_u16() {
                        500 | 503 => format!("client: etcd member {url} has no leader"),
                        _ => {
                            let reason = response.status().canonical_reason().unwrap_or_default();
                            format!("client: etcd member {url} returns server error [{reason}]")
                        }
                    };
                    (why, true)
                }
                Err(error) => (go_error(&error), !error.is_unsent()),
            };
            reasons.push(why);
            if was_sent && method != Method::GET {
                break;
            }
        }
        Err(Error::Unavailable(reasons))
    }

    fn request(&self, method: &Method, path: &str, body: &Body) -> Result<Request<Bytes>, Error> {
        let mut request = Request::builder().method(method).uri(path);
        if let Some(authorization) = &self.authorization {
            request = request.header(AUTHORIZATION, authorization);
        }
        let (kind, bytes) = match body {
            Body::None => (None, Bytes::new()),
            Body::Form(form) => (Some("application/x-www-form-urlencoded"), form.clone().into()),
            Body::Json(value) => (Some("application/json"), value.to_string().into()),
        };
        if let Some(kind) = kind {
            request = request.header(CONTENT_TYPE, kind);
        }
        request.body(bytes).map_err(|error| Error::Refused(error.to_string()))
    }

    /// Queries one URL for the health of its member.
    pub async fn health(&self, url: &str) -> Result<Bytes, String> {
        let parsed = endpoint::parse(url, false).map_err(|error| error.to_string())?;
        let request = self.request(&Method::GET, "/health", &Body::None);
        let request = request.map_err(|error| error.to_string())?;
        match self.http.send(&parsed, request, self.total_timeout).await {
            Ok(response) => Ok(response.into_body()),
            Err(error) => Err(format!("Get \"{url}/health\": {}", go_error(&error))),
        }
    }
}

fn http_client(tls: Option<Arc<ClientTls>>) -> HttpClient {
    let client = HttpClient::new(Direct::new(tls)).with_proxies(Proxies::from_env());
    client.with_redirects().with_body_limit(BODY_BYTES_MAX)
}

/// Unlike an endpoint of gRPC, a URL may leave out the port.
fn parse_endpoint(text: &str) -> Result<Url, Failure> {
    endpoint::parse(text, false).or_else(|why| match Location::parse(text) {
        Ok(location) => Ok(location.server),
        Err(_) => Err(bad_args(format!("endpoint {text:?}: {why}"))),
    })
}

/// The error as etcdctl prints it.
fn go_error(error: &HttpError) -> String {
    match error {
        HttpError::Connect { server, reason } => {
            format!("dial tcp {}: connect: {}", server.authority(), go_text(reason))
        }
        HttpError::Exchange(reason) => reason.clone(),
        HttpError::TimedOut(_) => "context deadline exceeded".to_owned(),
        other => other.to_string(),
    }
}

/// The header for a user: `name:password`.
fn login(user: &str) -> Result<HeaderValue, String> {
    let value = HeaderValue::try_from(format!("Basic {}", STANDARD.encode(user)));
    let mut value = value.map_err(|error| error.to_string())?;
    value.set_sensitive(true);
    Ok(value)
}

/// The request as a command of curl. Passwords are left out.
fn curl(method: &Method, url: &Url, path: &str, body: &Body) -> String {
    let data = match body {
        Body::None => String::new(),
        Body::Form(form) => format!(" -d {form:?}"),
        Body::Json(_) if path.starts_with("/v2/auth/users") => " -d '...'".to_owned(),
        Body::Json(value) => format!(" -d '{value}'"),
    };
    format!("cURL Command: curl -X {method} {url}{path}{data}")
}

fn trusts_dns(global: &GlobalFlags) -> bool {
    global.insecure_discovery || std::env::var_os("ETCDCTL_INSECURE_DISCOVERY").is_some()
}

async fn discovered(global: &GlobalFlags, domain: &str, err: &mut dyn Write) -> Result<Vec<String>, Failure> {
    let mut found = srv::endpoints(domain, "")
        .await
        .map_err(|error| bad_args(error.to_string()))?;
    if !trusts_dns(global) {
        for endpoint in found.extract_if(.., |endpoint| endpoint.starts_with("http://")) {
            writeln!(err, "ignoring discovered insecure endpoint {endpoint:?}")?;
        }
    }
    Ok(found)
}

/// Errors have a status of their own, and a body that says more.
fn check_status(response: Response<Bytes>) -> Result<Response<Bytes>, Error> {
    if response.status().is_success() {
        return Ok(response);
    }
    if let Ok(error) = serde_json::from_slice(response.body()) {
        return Err(Error::Key(error));
    }
    #[derive(Deserialize)]
    struct Message {
        message: String,
    }
    if let Ok(Message { message }) = serde_json::from_slice(response.body()) {
        return Err(Error::Refused(message));
    }
    let page = match String::from_utf8_lossy(response.body()).trim() {
        "" => response.status().to_string(),
        page => page.to_owned(),
    };
    // Members send `404 page not found`. A proxy's HTML page does not prove that the member behind it has no v2 keys.
    Err(match page.split_once(' ') {
        Some(("404", _)) => Error::ApiMissing(page),
        _ => Error::Refused(page),
    })
}

pub fn read<'a, T: Deserialize<'a>>(response: &'a Response<Bytes>) -> Result<T, Error> {
    serde_json::from_slice(response.body())
        .map_err(|error| Error::Refused(format!("the server's response can't be read: {error}")))
}

#[derive(Debug, Deserialize)]
struct Members {
    members: Vec<Member>,
}

#[derive(Clone, Debug, Deserialize)]
pub struct Member {
    pub id: String,
    #[serde(default)]
    pub name: String,
    #[serde(default, rename = "peerURLs")]
    pub peer_urls: Vec<String>,
    #[serde(default, rename = "clientURLs")]
    pub client_urls: Vec<String>,
}
