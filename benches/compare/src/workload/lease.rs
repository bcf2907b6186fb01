//! Leases: keep-alives on open streams, grants and revokes.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use prost::Message;
use quorate_load::closed_loop::{Limit, Step, Worker, drive};
use quorate_load::grpc::{Caller, RequestStream, ResponseStream, Rpc, frame};
use quorate_types::proto::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseRevokeRequest,
    LeaseRevokeResponse,
};

use crate::bench::{Bench, LOADERS};

/// Longer than any run, so that no lease expires within a window.
const TTL_SECS: i64 = 36_000;

pub async fn keep_alive(bench: &mut Bench<'_>) -> anyhow::Result<()> {
    for &clients in &bench.options.clients {
        let pool = bench.pool(clients).await?;
        let mut workers = Vec::with_capacity(clients);
        for client in 0..clients {
            let mut caller = pool.caller(client);
            let id = grant_one(&mut caller).await?;
            let (requests, responses) = caller.stream(Rpc::LeaseKeepAlive).await?;
            workers.push(KeepAlive {
                requests,
                responses,
                id,
                request: frame(&LeaseKeepAliveRequest { id }),
            });
        }
        bench.measure(workers).await?;
    }
    Ok(())
}

struct KeepAlive {
    requests: RequestStream,
    responses: ResponseStream,
    id: i64,
    request: Bytes,
}

impl Worker for KeepAlive {
    async fn step(&mut self) -> anyhow::Result<Step> {
        self.requests.send(self.request.clone())?;
        let Some(response) = self.responses.next().await? else {
            bail!("the server closed a keep-alive stream")
        };
        let response = LeaseKeepAliveResponse::decode(response).context("decode a keep-alive's response")?;
        ensure!(
            response.id == self.id && response.ttl == TTL_SECS,
            "the keep-alive of lease {:x} returned {response:?}",
            self.id
        );
        Ok(Step::Done)
    }
}

pub async fn grant(bench: &mut Bench<'_>) -> anyhow::Result<()> {
    for &clients in &bench.options.clients {
        let pool = bench.pool(clients).await?;
        let workers = (0..clients)
            .map(|client| Grant {
                caller: pool.caller(client),
                granted: Vec::new(),
            })
            .collect();
        bench.measure(workers).await?;
    }
    Ok(())
}

struct Grant {
    caller: Caller,
    granted: Vec<i64>,
}

impl Worker for Grant {
    async fn step(&mut self) -> anyhow::Result<Step> {
        self.granted.push(grant_one(&mut self.caller).await?);
        Ok(Step::Done)
    }
}

async fn grant_one(caller: &mut Caller) -> anyhow::Result<i64> {
    let request = LeaseGrantRequest { ttl: TTL_SECS, id: 0 };
    let response: LeaseGrantResponse = caller.unary(Rpc::LeaseGrant, &request).await?;
    ensure!(
        response.id != 0 && response.ttl >= TTL_SECS,
        "a grant returned {response:?}"
    );
    Ok(response.id)
}

/// Revokes leases that are granted before each window. The warm-up uses a tenth of them.
pub async fn revoke(bench: &mut Bench<'_>) -> anyhow::Result<()> {
    let leases = bench.options.sizes.revoke_leases;
    for &clients in &bench.options.clients {
        let pool = bench.pool(LOADERS).await?;
        let granters = (0..LOADERS)
            .map(|client| Grant {
                caller: pool.caller(client),
                granted: Vec::new(),
            })
            .collect();
        let granted = drive(granters, Limit::Ops(leases))
            .await
            .context("grant leases to revoke")?;
        let granted: Arc<[i64]> = granted.workers.into_iter().flat_map(|worker| worker.granted).collect();

        let pool = bench.pool(clients).await?;
        let next = Arc::new(AtomicUsize::new(0));
        let limit = Arc::new(AtomicU64::new(leases / 10));
        let workers = (0..clients)
            .map(|client| Revoke {
                caller: pool.caller(client),
                granted: Arc::clone(&granted),
                next: Arc::clone(&next),
                end: Arc::clone(&limit),
            })
            .collect();
        let warm = drive(workers, Limit::Ops(u64::MAX)).await.context("warm-up")?;
        next.store((leases / 10) as usize, Ordering::Relaxed); // clients that found no lease left have also raised it
        limit.store(leases, Ordering::Relaxed);
        bench.window(warm.workers, bench.options.limit).await?;
    }
    Ok(())
}

struct Revoke {
    caller: Caller,
    granted: Arc<[i64]>,
    next: Arc<AtomicUsize>,
    end: Arc<AtomicU64>,
}

impl Worker for Revoke {
    async fn step(&mut self) -> anyhow::Result<Step> {
        let at = self.next.fetch_add(1, Ordering::Relaxed);
        if at as u64 >= self.end.load(Ordering::Relaxed) {
            return Ok(Step::Exhausted);
        }
        let request = LeaseRevokeRequest { id: self.granted[at] };
        let response: LeaseRevokeResponse = self.caller.unary(Rpc::LeaseRevoke, &request).await?;
        ensure!(response.header.is_some(), "a revoke's response without a header");
        Ok(Step::Done)
    }
}
