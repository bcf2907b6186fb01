//! Sends the requests of `object_store` through the workspace's HTTP client.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use http_body_util::BodyExt;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use object_store::{ClientConfigKey, ClientOptions};
use quorate_client::http::{Client, Direct, Location, Proxies};
use quorate_client::{ClientTls, ClientTlsOptions};

const TIMEOUT: Duration = Duration::from_secs(30);
/// Each MiB of a request extends its timeout by this.
const TIMEOUT_PER_MIB: Duration = Duration::from_secs(10);
/// Outside of a cloud, a request for the machine's credentials gets no response at all.
const METADATA_TIMEOUT: Duration = Duration::from_secs(3);
/// Only a segment with one huge revision comes near it.
const RESPONSE_BYTES_MAX: usize = 2 << 30;

#[derive(Debug)]
pub struct Connector;

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        // Without system roots, only plain HTTP works, and a request with TLS reports why.
        let tls = ClientTls::load(ClientTlsOptions::default()).ok().map(Arc::new);
        let client = Client::new(Direct::new(tls)).with_proxies(Proxies::from_env());
        let allow_http = options
            .get_config_value(&ClientConfigKey::AllowHttp)
            .unwrap_or_default();
        Ok(HttpClient::new(Service {
            client: client.with_body_limit(RESPONSE_BYTES_MAX),
            allows_http: ["1", "true", "on", "yes", "y"].contains(&&allow_http.to_lowercase()[..]),
        }))
    }
}

struct Service {
    client: Client,
    allows_http: bool,
}

impl std::fmt::Debug for Service {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Service").finish_non_exhaustive()
    }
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
        let mib = if head.method == http::Method::GET {
            8
        } else {
            body.len() >> 20
        };
        let timeout = if is_metadata {
            METADATA_TIMEOUT
        } else {
            TIMEOUT + TIMEOUT_PER_MIB * u32::try_from(mib).unwrap_or(u32::MAX >> 8)
        };
        match self
            .client
            .send(&location.server, http::Request::from_parts(head, body), timeout)
            .await
        {
            Ok(response) => Ok(response.map(Into::into)),
            Err(error) if error.is_unsent() => Err(HttpError::new(HttpErrorKind::Connect, error)),
            Err(error) => Err(HttpError::new(HttpErrorKind::Interrupted, error)),
        }
    }
}
