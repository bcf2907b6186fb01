//! One measurement: writes the keys that it needs, measures, and deletes them again.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use http::HeaderValue;
use quorate_client::{ClientTls, Credentials, endpoint};
use quorate_load::closed_loop::Limit;
use quorate_load::grpc::{Endpoint, Pool, Rpc};
use quorate_load::paced::{self, Samples};
use quorate_load::v2::Connection;
use quorate_load::workload::{Client, Keys, Kind, Names, V2Client, V2Kind};
use quorate_os::usage;
use quorate_types::proto::etcdserverpb::*;

use super::watchers::watch;
use super::{Arguments, Case, Workload};
use crate::common::GlobalFlags;

/// Clients that write the keys before a measurement.
const LOADERS: usize = 50;
const CLIENTS_PER_CONNECTION: usize = 100;

/// A cluster to measure.
pub struct Target {
    /// The endpoints as the user gave them.
    pub name: String,
    pub endpoints: Vec<Endpoint>,
    /// Processes of its servers on this machine.
    pids: Vec<u32>,
}

#[derive(Debug)]
pub struct Measurement {
    pub samples: Samples,
    /// CPU time of all processes of the server together.
    pub cpu: Option<Duration>,
    /// The sum of their peaks.
    pub memory: Option<u64>,
}

impl Target {
    pub async fn new(global: &GlobalFlags, pids: Vec<u32>) -> Result<Self> {
        let listed = global.endpoints().await?;
        let tls = global.tls_client()?;
        let token = token(global).await?;
        let mut endpoints = Vec::new();
        for one in &listed {
            let url = endpoint::parse(one, tls.is_some()).map_err(|why| anyhow!("endpoint {one:?}: {why}"))?;
            if url.socket_path().is_some() {
                bail!("endpoint {one:?}: a measurement needs TCP");
            }
            let found = quorate_runtime::hosts::resolve(&url.host, url.port).await;
            let addr: Option<SocketAddr> = found.ok().and_then(|found| found.first().copied());
            let tls = match (url.is_tls(), &tls) {
                (false, _) => None,
                (true, Some(tls)) => Some(tls.for_http2()),
                (true, None) => Some(Arc::new(ClientTls::load(Default::default())?).for_http2()),
            };
            endpoints.push(Endpoint {
                addr: addr.with_context(|| format!("find the address of {one}"))?,
                name: url
                    .host
                    .clone()
                    .try_into()
                    .with_context(|| format!("endpoint {one:?}"))?,
                tls,
                token: token.clone(),
            });
        }
        for pid in &pids {
            usage::cpu_time(*pid).with_context(|| format!("read the CPU time of process {pid}"))?;
        }
        Ok(Self {
            name: listed.join(","),
            endpoints,
            pids,
        })
    }

    async fn pool(&self, clients: usize, connections: Option<usize>) -> Result<Pool> {
        let connections = connections.unwrap_or(clients.div_ceil(CLIENTS_PER_CONNECTION).max(self.endpoints.len()));
        Pool::connect(&self.endpoints, connections.clamp(1, clients.max(1))).await
    }
}

/// Logs in, if the user has given a password.
async fn token(global: &GlobalFlags) -> Result<Option<HeaderValue>> {
    let token = match global.http_credentials().await? {
        Credentials::None => return Ok(None),
        Credentials::Token(token) => token,
        Credentials::Password { user, password } => {
            let request = AuthenticateRequest { name: user, password };
            let client = global.client().await?;
            let response = client.send(request).await;
            response
                .map_err(|status| anyhow!("log in: {}", status.message()))?
                .token
        }
    };
    Ok(Some(token.parse().context("read the token")?))
}

pub async fn measure(arguments: &Arguments, workload: Workload, case: Case, target: &Target) -> Result<Measurement> {
    let keys = Keys {
        prefix: arguments.prefix.clone(),
        names: Names::Numbered,
        count: arguments.keys,
        value_bytes: arguments.value_bytes,
        reads: arguments.reads,
        is_serializable: arguments.serializable,
    };
    let keys = Arc::new(keys);
    let kind = match workload {
        Workload::Unary(kind) => kind,
        Workload::Watch => Kind::Put,
        Workload::V2 => return measure_v2(arguments, case, target, keys).await,
    };
    require_empty_prefix(&keys, target).await?;
    if kind.reads() {
        let pool = target.pool(LOADERS, None).await?;
        let loaders =
            (0..LOADERS).map(|client| Client::loader(pool.caller(client), keys.clone(), client as u64, LOADERS as u64));
        let loaded = paced::run(loaders.collect(), Limit::Ops(u64::MAX), None).await;
        loaded.context("write the keys")?;
    }
    let pool = target.pool(case.clients, arguments.connections).await?;
    let clients = (0..case.clients).map(|client| Client::new(pool.caller(client), keys.clone(), kind, client as u64));
    let clients = clients.collect();
    let limit = arguments.limit()?;
    let measurement = metered(&target.pids, async {
        match workload {
            Workload::Watch => watch(target, &keys, arguments.watchers, clients, limit, case.rate).await,
            _ => paced::run(clients, limit, case.rate).await,
        }
    })
    .await;
    let cleaned = clean_up(&keys, target).await;
    // If the server has failed, that is the error to report.
    let measurement = measurement?;
    cleaned.map(|()| measurement)
}

async fn measure_v2(arguments: &Arguments, case: Case, target: &Target, keys: Arc<Keys>) -> Result<Measurement> {
    let dir = keys.v2_dir();
    let found = Connection::open(&target.endpoints[0])
        .await?
        .send("GET", &dir, "")
        .await?;
    match found.status {
        404 => {}
        200 => bail!(
            "there are keys below {}: delete them, or give another --prefix",
            keys.prefix
        ),
        status => bail!("the server responds to a read of the v2 API with {status}"),
    }
    let mut clients = Vec::new();
    for number in 0..case.clients {
        let connection = Connection::open(&target.endpoints[number % target.endpoints.len()]).await?;
        clients.push(V2Client::new(connection, keys.clone(), V2Kind::Mixed, number as u64));
    }
    let measurement = metered(&target.pids, paced::run(clients, arguments.limit()?, case.rate)).await;
    let deleted = async {
        let mut last = Connection::open(&target.endpoints[0]).await?;
        match last.send("DELETE", &format!("{dir}?recursive=true"), "").await?.status {
            200 | 404 => Ok(()),
            status => bail!("the server responds with {status}"),
        }
    };
    let deleted = deleted.await.context("delete the keys");
    // If the server has failed, that is the error to report.
    let measurement = measurement?;
    deleted.map(|()| measurement)
}

/// Also measures the server's processes.
async fn metered(pids: &[u32], work: impl Future<Output = Result<Samples>>) -> Result<Measurement> {
    for pid in pids {
        // If the kernel refuses, the peak counts from the start of the process.
        let _ = usage::reset_peak(*pid);
    }
    let before = usage::cpu_time_of(pids).context("read the server's CPU time")?;
    let samples = work.await?;
    let after = usage::cpu_time_of(pids).context("read the server's CPU time")?;
    let memory = pids.iter().map(|pid| Ok(usage::memory(*pid)?.high_water()));
    let memory: std::io::Result<u64> = memory.sum();
    let is_known = !pids.is_empty();
    Ok(Measurement {
        samples,
        cpu: is_known.then_some(after - before),
        memory: is_known.then_some(memory.context("read the server's memory")?),
    })
}

/// Keys that were there before would be deleted at the end.
async fn require_empty_prefix(keys: &Keys, target: &Target) -> Result<()> {
    let request = RangeRequest::prefix(&keys.prefix).count_only();
    let mut caller = target.pool(1, None).await?.caller(0);
    let found: RangeResponse = caller.unary(Rpc::Range, &request).await?;
    match found.count {
        0 => Ok(()),
        count => bail!(
            "there are {count} keys below {}: delete them, or give another --prefix",
            keys.prefix
        ),
    }
}

async fn clean_up(keys: &Keys, target: &Target) -> Result<()> {
    let delete = DeleteRangeRequest::prefix(&keys.prefix);
    let request = TxnRequest {
        success: vec![delete.into()],
        ..Default::default()
    };
    let mut caller = target.pool(1, None).await?.caller(0);
    let deleted: Result<TxnResponse> = caller.unary(Rpc::Txn, &request).await;
    deleted.map(drop).context("delete the keys")
}
