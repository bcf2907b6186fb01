//! Starts kube-apiserver on a cluster, and sends it requests over HTTP/2.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use h2::client::SendRequest;
use http::{Method, Request};
use serde_json::Value;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::cluster::Cluster;
use crate::node::Node;
use crate::process::Process;
use crate::{ports, tls};

const START_TIMEOUT: Duration = Duration::from_secs(120);
const WINDOW_BYTES: u32 = 16 << 20;

pub struct ApiServer {
    pub api: Api,
    _process: Process,
    _dir: tempfile::TempDir,
}

impl ApiServer {
    /// Returns when the server is ready. It talks only to `members` of the cluster.
    pub async fn start(program: &Path, parent: &Path, cluster: &Cluster, members: &[Node]) -> anyhow::Result<Self> {
        let dir = tempfile::Builder::new().prefix("apiserver-").tempdir_in(parent)?;
        let own = tls::generate(dir.path())?;
        let addr = ports::free()?;
        let scheme = if cluster.client_tls().is_some() {
            "https"
        } else {
            "http"
        };
        let urls = members
            .iter()
            .map(|node| format!("{scheme}://{}", node.endpoint().addr));
        let mut files = vec![
            ("tls-cert-file", &own.cert_file),
            ("tls-private-key-file", &own.key_file),
            ("client-ca-file", &own.ca_file),
            ("service-account-key-file", &own.cert_file),
            ("service-account-signing-key-file", &own.key_file),
        ];
        if let Some(store) = cluster.client_tls() {
            files.extend([
                ("etcd-cafile", &store.ca_file),
                ("etcd-certfile", &store.cert_file),
                ("etcd-keyfile", &store.key_file),
            ]);
        }
        let flags = [
            format!("--etcd-servers={}", urls.collect::<Vec<_>>().join(",")),
            format!("--bind-address={}", addr.ip()),
            format!("--advertise-address={}", addr.ip()),
            format!("--secure-port={}", addr.port()),
            // The reconciler refuses a loopback address.
            "--endpoint-reconciler-type=none".to_owned(),
            "--service-account-issuer=https://kubernetes.default.svc".to_owned(),
            "--service-cluster-ip-range=10.96.0.0/16".to_owned(),
        ];
        let files = files.iter().map(|(flag, path)| format!("--{flag}={}", path.display()));
        let mut words = vec![OsString::from(program)];
        words.extend(flags.into_iter().chain(files).map(OsString::from));
        let log = dir.path().join("log");
        let mut process = Process::spawn(&words, &log)?;

        let began = Instant::now();
        while process.exited()?.is_none() && began.elapsed() < START_TIMEOUT {
            if let Ok(api) = Api::connect(addr, Arc::clone(&own.client)).await
                && api.call(Method::GET, "/readyz", None).await.is_ok()
            {
                return Ok(Self {
                    api,
                    _process: process,
                    _dir: dir,
                });
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        let log = std::fs::read(log)?;
        let end = String::from_utf8_lossy(&log[log.len().saturating_sub(2000)..]);
        bail!("kube-apiserver did not get ready; its log ends:\n{end}")
    }
}

/// A connection to the API server. Clones share it.
#[derive(Clone)]
pub struct Api {
    addr: SocketAddr,
    send: SendRequest<Bytes>,
}

impl Api {
    async fn connect(addr: SocketAddr, tls: Arc<rustls::ClientConfig>) -> anyhow::Result<Self> {
        let tcp = TcpStream::connect(addr).await?;
        tcp.set_nodelay(true)?;
        let stream = TlsConnector::from(tls).connect(addr.ip().into(), tcp).await?;
        let (send, connection) = h2::client::Builder::new()
            .initial_window_size(WINDOW_BYTES)
            .initial_connection_window_size(4 * WINDOW_BYTES)
            .handshake(stream)
            .await?;
        tokio::spawn(connection);
        Ok(Self { addr, send })
    }

    /// Returns the length of the response, which is in protobuf, as Kubernetes' own clients request it.
    pub async fn call(&self, method: Method, path: &str, body: Option<Value>) -> anyhow::Result<usize> {
        let request = Request::builder()
            .method(&method)
            .uri(format!("https://{}{path}", self.addr))
            .header("content-type", "application/json")
            .header("accept", "application/vnd.kubernetes.protobuf, */*")
            .body(())?;
        let (response, mut stream) = self.send.clone().ready().await?.send_request(request, body.is_none())?;
        if let Some(body) = body {
            stream.send_data(body.to_string().into(), true)?;
        }
        let (head, mut body) = response.await.with_context(|| format!("{method} {path}"))?.into_parts();
        let mut bytes = 0;
        while let Some(chunk) = body.data().await.transpose()? {
            body.flow_control().release_capacity(chunk.len())?;
            bytes += chunk.len();
        }
        ensure!(head.status.is_success(), "{method} {path}: {}", head.status);
        Ok(bytes)
    }
}
