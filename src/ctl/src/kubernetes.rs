//! Reads and writes the Secrets and claims in this pod's namespace.

use std::fmt::Debug;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use http::StatusCode;
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::serde::Serialize;
use k8s_openapi::serde::de::DeserializeOwned;
use kube::api::{Patch, PatchParams, PostParams};
use kube::config::InClusterError;
use kube::core::Status;
use kube::{Api, Client, Config, Resource, ResourceExt};
use quorate_runtime::error_chain::with_causes;
use tokio::runtime::Runtime;

use crate::common::runtime;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// A blocking client.
pub struct ObjectClient<K> {
    api: Api<K>,
    runtime: Runtime,
    url: String,
    namespace: String,
}

impl<K> ObjectClient<K>
where
    K: Resource<Scope = NamespaceResourceScope, DynamicType = ()> + Clone + Debug + Serialize + DeserializeOwned,
{
    /// Uses the pod's service account. It ignores kubeconfig files, so that a run outside a pod changes no cluster.
    pub fn in_cluster() -> Result<Self> {
        let config = Config::incluster_env().map_err(|error| match error {
            InClusterError::ReadEnvironmentVariable(cause) => anyhow!(cause),
            InClusterError::ReadDefaultNamespace(cause) => anyhow!(cause),
            error => anyhow!(with_causes(&error)),
        });
        let mut config = config.context("this command runs in a pod with a service account")?;
        // Kubernetes retries the Job. Retries in here would hide the server's reason behind a timeout.
        config.default_retry = false;
        let host = config.cluster_url.host().unwrap_or_default();
        let url = format!("https://{host}:{}", config.cluster_url.port_u16().unwrap_or(443));
        let namespace = config.default_namespace.trim().to_owned();
        let runtime = runtime()?;
        // The client spawns a task.
        let _context = runtime.enter();
        let client = Client::try_from(config).map_err(|error| anyhow!(with_causes(&error)))?;
        Ok(Self {
            api: Api::namespaced(client, &namespace),
            runtime,
            url,
            namespace,
        })
    }

    pub fn namespace(&self) -> &str {
        &self.namespace
    }

    /// `None` if there is no such object.
    pub fn get(&self, name: &str) -> Result<Option<K>> {
        self.send("read", name, self.api.get_opt(name))
    }

    /// Creates the object, or replaces the one that was read before. Fails if another process has changed it since.
    pub fn store(&self, name: &str, object: &K) -> Result<()> {
        let params = PostParams::default();
        match object.meta().resource_version {
            None => self.send("write", name, self.api.create(&params, object))?,
            Some(_) => self.send("write", name, self.api.replace(name, &params, object))?,
        };
        Ok(())
    }

    /// Changes some fields, whatever has happened to the others.
    pub fn merge(&self, name: &str, patch: &serde_json::Value) -> Result<()> {
        let params = PatchParams::default();
        self.send("write", name, self.api.patch(name, &params, &Patch::Merge(patch)))
            .map(drop)
    }

    fn send<T>(&self, verb: &str, name: &str, request: impl Future<Output = kube::Result<T>>) -> Result<T> {
        let response = async { tokio::time::timeout(REQUEST_TIMEOUT, request).await };
        let reason = match self.runtime.block_on(response) {
            Ok(Ok(response)) => return Ok(response),
            Ok(Err(kube::Error::Api(status))) => {
                return Err(api_error(verb, &format!("{} {name}", K::kind(&())), &status));
            }
            Ok(Err(error)) => with_causes(&error),
            Err(_) => format!("no response within {REQUEST_TIMEOUT:?}"),
        };
        Err(anyhow!("ask the Kubernetes API at {}: {reason}", self.url))
    }
}

/// The API's message says what is not allowed, and never contains the content of a Secret.
fn api_error(verb: &str, object: &str, status: &Status) -> anyhow::Error {
    let code = StatusCode::from_u16(status.code).map_or_else(|_| status.code.to_string(), |code| code.to_string());
    let reason = match status.message.as_str() {
        "" => "it gave no reason",
        message => message,
    };
    anyhow!("could not {verb} the {object}: {code}: {reason}")
}

/// The entry `key` of a Secret as text.
pub fn entry<'a>(secret: &'a Secret, key: &str) -> Result<Option<&'a str>> {
    let bytes = secret.data.as_ref().and_then(|data| data.get(key));
    let text = bytes.map(|bytes| str::from_utf8(&bytes.0)).transpose();
    text.map_err(|_| anyhow!("the entry {key} of the Secret {:?} is no text", secret.name_any()))
}
