//! The Secrets of the namespace of this pod, over the API of its Kubernetes cluster.

use std::env;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use bytes::Bytes;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE};
use http::{Method, Request, StatusCode};
use quorate_client::http::{Client, Direct};
use quorate_client::{ClientTls, ClientTlsOptions};
use quorate_types::Url;
use serde_json::Value;
use tokio::runtime::Runtime;

/// Where Kubernetes mounts the account of a pod.
const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

const TIMEOUT: Duration = Duration::from_secs(30);

pub struct Api {
    runtime: Runtime,
    client: Client,
    url: Url,
    token: PathBuf,
    namespace: String,
}

impl Api {
    /// Uses the account of this pod.
    pub fn of_this_pod() -> Result<Self> {
        let outside = "this command runs in a pod with a service account";
        let host = env::var("KUBERNETES_SERVICE_HOST").context(outside)?;
        let host = if host.contains(':') { format!("[{host}]") } else { host };
        let port = env::var("KUBERNETES_SERVICE_PORT").context(outside)?;
        let account = Path::new(ACCOUNT);
        let namespace = fs::read_to_string(account.join("namespace")).context(outside)?;
        let options = ClientTlsOptions {
            trusted_ca_file: Some(account.join("ca.crt")),
            ..ClientTlsOptions::default()
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        Ok(Self {
            runtime,
            client: Client::new(Direct::new(Some(Arc::new(ClientTls::load(options)?)))),
            url: Url::parse(&format!("https://{host}:{port}"))
                .map_err(|why| anyhow!("the address of Kubernetes: {why}"))?,
            token: account.join("token"),
            namespace: namespace.trim().to_owned(),
        })
    }

    /// `None` if there is no such Secret.
    pub fn secret(&self, name: &str) -> Result<Option<Value>> {
        let (status, answer) = self.call(Method::GET, name, None)?;
        match status {
            StatusCode::OK => Ok(Some(answer)),
            StatusCode::NOT_FOUND => Ok(None),
            _ => Err(refused("read", name, status, &answer)),
        }
    }

    /// Creates the Secret, or replaces the one that was read before. Fails if another process has changed it since.
    pub fn store(&self, name: &str, secret: &Value) -> Result<()> {
        let is_new = secret["metadata"]["resourceVersion"].is_null();
        let (method, path) = match is_new {
            true => (Method::POST, ""),
            false => (Method::PUT, name),
        };
        let (status, answer) = self.call(method, path, Some(secret))?;
        match status.is_success() {
            true => Ok(()),
            false => Err(refused("write", name, status, &answer)),
        }
    }

    fn call(&self, method: Method, name: &str, body: Option<&Value>) -> Result<(StatusCode, Value)> {
        let token = fs::read_to_string(&self.token).with_context(|| format!("read {}", self.token.display()))?;
        let path = format!("/api/v1/namespaces/{}/secrets/{name}", self.namespace);
        let request = Request::builder()
            .method(method)
            .uri(path.trim_end_matches('/'))
            .header(AUTHORIZATION, format!("Bearer {}", token.trim()))
            .header(ACCEPT, "application/json")
            .header(CONTENT_TYPE, "application/json")
            .body(Bytes::from(body.map(Value::to_string).unwrap_or_default()))?;
        let asked = self.runtime.block_on(self.client.send(&self.url, request, TIMEOUT));
        let answer = asked.map_err(|why| anyhow!("ask the Kubernetes API at {}: {why}", self.url))?;
        Ok((
            answer.status(),
            serde_json::from_slice(answer.body()).unwrap_or_default(),
        ))
    }
}

/// The API's message says what is not allowed, and never contains the content of a Secret.
fn refused(what: &str, name: &str, status: StatusCode, answer: &Value) -> anyhow::Error {
    let reason = answer["message"].as_str().unwrap_or("it gave no reason");
    anyhow!("could not {what} the Secret {name}: {status}: {reason}")
}

/// The namespace of this pod.
impl Api {
    pub fn namespace(&self) -> &str {
        &self.namespace
    }
}

/// The entry `key` of a Secret as text.
pub fn entry(secret: &Value, key: &str) -> Result<Option<String>> {
    use base64::Engine as _;
    let Some(encoded) = secret["data"][key].as_str() else {
        return Ok(None);
    };
    let decoded = base64::engine::general_purpose::STANDARD.decode(encoded);
    match decoded.map(String::from_utf8) {
        Ok(Ok(text)) => Ok(Some(text)),
        _ => bail!(
            "the entry {key} of the Secret {} is no text",
            secret["metadata"]["name"]
        ),
    }
}
