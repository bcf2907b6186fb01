//! Sends the requests of `object_store` through the workspace's HTTP client.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use http_body_util::BodyExt;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use object_store::{ClientConfigKey, ClientOptions};
use quorate_client::http::{Client, Location, Pool, Proxies};
use quorate_client::{ClientTls, ClientTlsOptions};
use quorate_stream::Reporter;

use super::answers::Answer;

/// The limit of silence. A response may take longer, because S3 sends spaces for minutes while it completes an upload.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Each MiB of a request extends its timeout by this.
const TIMEOUT_PER_MIB: Duration = Duration::from_secs(10);
/// Outside of a cloud, a request for the machine's credentials gets no response at all.
const METADATA_TIMEOUT: Duration = Duration::from_secs(3);
/// Only a segment with one huge revision comes near it.
const RESPONSE_BYTES_MAX: usize = 2 << 30;
/// A server that has never responded gets only this long, because its address is probably wrong. The network of a new pod
/// may need some seconds.
const FIRST_CONTACT_TIMEOUT: Duration = Duration::from_secs(30);
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Clone)]
pub struct Connector {
    pool: Arc<Pool>,
    servers: Arc<Mutex<HashMap<String, Server>>>,
    reporter: Arc<dyn Reporter>,
}

#[derive(Default)]
struct Server {
    has_responded: bool,
    first_failure: Option<Instant>,
    warned: Option<Instant>,
}

impl Connector {
    pub fn new(reporter: Arc<dyn Reporter>) -> Self {
        // Without system roots, only plain HTTP works, and a request with TLS reports why.
        let tls = ClientTls::load(ClientTlsOptions::default()).ok().map(Arc::new);
        let client = Client::new(tls).with_proxies(Proxies::from_env());
        Self {
            pool: Arc::new(Pool::new(client.with_body_limit(RESPONSE_BYTES_MAX))),
            servers: Arc::default(),
            reporter,
        }
    }

    /// Warns of a failure, because `object_store` retries in silence. Returns whether the server is worth a retry.
    fn record(&self, name: String, has_responded: bool, failure: Option<String>) -> bool {
        let mut servers = self.servers.lock().unwrap_or_else(PoisonError::into_inner);
        let server = servers.entry(name.clone()).or_default();
        server.has_responded |= has_responded;
        if let Some(failure) = failure {
            server.first_failure.get_or_insert_with(Instant::now);
            if server.warned.is_none_or(|warned| warned.elapsed() >= WARNING_INTERVAL) {
                server.warned = Some(Instant::now());
                self.reporter
                    .note(&format!("warning: a request to {name} has failed: {failure}. Retrying"));
            }
        }
        server.has_responded
            || server
                .first_failure
                .is_none_or(|first| first.elapsed() < FIRST_CONTACT_TIMEOUT)
    }
}

impl std::fmt::Debug for Connector {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Connector").finish_non_exhaustive()
    }
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let allow_http = options
            .get_config_value(&ClientConfigKey::AllowHttp)
            .unwrap_or_default();
        Ok(HttpClient::new(Service {
            connector: self.clone(),
            allows_http: ["1", "true", "on", "yes", "y"].contains(&&allow_http.to_lowercase()[..]),
        }))
    }
}

#[derive(Debug)]
struct Service {
    connector: Connector,
    allows_http: bool,
}

#[async_trait]
impl HttpService for Service {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let refusal = |text: String| HttpError::new(HttpErrorKind::Unknown, std::io::Error::other(text));
        let (mut head, body) = request.into_parts();
        let location = Location::parse(&head.uri.to_string()).map_err(|error| refusal(error.to_string()))?;
        if !location.server.is_tls() && !self.allows_http {
            return Err(refusal(
                "the endpoint has no TLS: set AWS_ALLOW_HTTP=true, or AZURE_ALLOW_HTTP=true".to_owned(),
            ));
        }
        let host = head.uri.host().unwrap_or_default();
        let is_metadata = host.starts_with("169.254.") || host == "metadata.google.internal";
        // Unchanged, because the signature covers it.
        head.uri = head.uri.path_and_query().cloned().unwrap_or(location.target).into();
        let body = body.collect().await?.to_bytes();
        if head.method == http::Method::PUT || head.method == http::Method::POST {
            // Google requires it for an empty body too.
            head.headers.insert(http::header::CONTENT_LENGTH, body.len().into());
        }
        let timeout = if is_metadata {
            METADATA_TIMEOUT
        } else {
            TIMEOUT + TIMEOUT_PER_MIB * u32::try_from(body.len() >> 20).unwrap_or(u32::MAX >> 8)
        };
        let request = http::Request::from_parts(head, body);
        let mut response = self.connector.pool.send(&location.server, request, timeout).await;
        // The library decides by the status whether it retries.
        if let Ok(response) = &mut response
            && !response.status().is_success()
            && Answer::of(&String::from_utf8_lossy(response.body())) == Some(Answer::Transient)
        {
            *response.status_mut() = http::StatusCode::GATEWAY_TIMEOUT;
        }
        let failure = match response.as_ref().map(http::Response::status) {
            Ok(status) if status.is_server_error() || status == http::StatusCode::TOO_MANY_REQUESTS => {
                Some(status.to_string())
            }
            Ok(_) => None,
            Err(error) => Some(error.to_string()),
        };
        let may_retry = self
            .connector
            .record(location.server.to_string(), response.is_ok(), failure);
        // This kind is retried for all methods. That is safe, because a creation recognises its own object.
        let kind = if may_retry {
            HttpErrorKind::Request
        } else {
            HttpErrorKind::Unknown
        };
        Ok(response.map_err(|error| HttpError::new(kind, error))?.map(Into::into))
    }
}
