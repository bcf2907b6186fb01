//! Clients that write until the node is killed, and then check the data.
//!
//! Each client numbers its requests, and the number of executed requests determines the state that it leaves. At the
//! kill at most one request is pending. So the data must show the state after the last acknowledged request, or after
//! the pending one.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use quorate_kit::Rpc;
use quorate_types::proto::etcdserverpb::request_op::Request;
use quorate_types::proto::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, LeaseGrantRequest,
    LeaseGrantResponse, LeaseLeasesRequest, LeaseLeasesResponse, LeaseRevokeRequest, LeaseRevokeResponse, PutRequest,
    PutResponse, RangeRequest, RangeResponse, RequestOp, ResponseHeader, TxnRequest, TxnResponse,
};
use tonic::{Code, Status};

use crate::support::{COMPACT, DELETE, PUT, RANGE, TXN, get, noise, prefix};

const LARGE_BYTES: usize = 20_000;
/// In a long round, one writer in this many writes large values. That fills log segments, but still allows a quick
/// replay.
const LARGE_EVERY: usize = 4;
/// Number of latest revisions that [`compact`] keeps.
const HISTORY: i64 = 20;
const COMPACT_EVERY: Duration = Duration::from_millis(50);
const GONE: &str = "crash/gone";
const LEASED: &str = "crash/leased";

#[derive(Clone, Copy, Debug)]
pub enum Actor {
    /// Writes its request number to two keys in one transaction.
    Writer(usize),
    /// Puts and deletes a key alternately.
    Deleter,
    /// Grants a lease, puts a key with it and revokes it, one step a request.
    Lessee,
    Compacter,
}

/// Number of an actor's requests that were acknowledged, and that were sent. The second is equal or one higher.
#[derive(Clone, Copy, Debug, Default)]
pub struct Progress {
    pub acknowledged: u64,
    pub tried: u64,
}

/// State that all actors share.
#[derive(Debug, Default)]
pub struct Shared {
    stop: AtomicBool,
    long: AtomicBool,
    /// The highest revision in the header of any response.
    revision: AtomicI64,
    /// The highest revision whose compaction was acknowledged.
    compacted: AtomicI64,
}

impl Shared {
    pub fn begin(&self, long: bool) {
        self.long.store(long, Ordering::Relaxed);
        self.stop.store(false, Ordering::Relaxed);
    }

    pub fn stop(&self) {
        self.stop.store(true, Ordering::Relaxed);
    }

    fn received(&self, header: Option<ResponseHeader>) {
        self.revision.fetch_max(header.unwrap().revision, Ordering::Relaxed);
    }
}

impl Actor {
    /// Sends requests until `shared` says stop or a request fails.
    pub async fn act(self, rpc: Rpc, mut known: Progress, shared: Arc<Shared>) -> Progress {
        while !shared.stop.load(Ordering::Relaxed) {
            known.tried += 1;
            let done = match self {
                Self::Writer(writer) => count_up(&rpc, writer, known.tried, &shared).await,
                Self::Deleter => put_or_delete(&rpc, known.tried, &shared).await,
                Self::Lessee => lease(&rpc, known.tried, &shared).await,
                Self::Compacter => compact(&rpc, &shared).await,
            };
            if done.is_err() {
                break;
            }
            known.acknowledged = known.tried;
        }
        known
    }

    /// Panics unless the data shows the acknowledged requests, or also the pending one. Returns how many were executed.
    pub async fn check(self, rpc: &Rpc, known: Progress, round: usize) -> Progress {
        let Progress { acknowledged, tried } = known;
        let found = match self {
            Self::Writer(writer) => {
                let found = counted(rpc, writer, round).await;
                (acknowledged..=tried).contains(&found).then_some(found)
            }
            Self::Deleter => {
                let value = number(&get(rpc, GONE).await.unwrap());
                [acknowledged, tried]
                    .into_iter()
                    .find(|done| value == (done % 2 == 1).then_some(*done))
            }
            Self::Lessee => {
                let leases: LeaseLeasesResponse = rpc
                    .unary("/etcdserverpb.Lease/LeaseLeases", &LeaseLeasesRequest {})
                    .await
                    .unwrap();
                let leases: Vec<i64> = leases.leases.iter().map(|lease| lease.id).collect();
                let keys: RangeResponse = rpc.unary(RANGE, &prefix(LEASED)).await.unwrap();
                let with: Vec<i64> = keys.kvs.iter().map(|kv| kv.lease).collect();
                [acknowledged, tried].into_iter().find(|done| {
                    let id = lease_id(done / 3);
                    let expected: (&[i64], &[i64]) = match done % 3 {
                        0 => (&[], &[]),
                        1 => (&[id], &[]),
                        _ => (&[id], &[id]),
                    };
                    (leases.as_slice(), with.as_slice()) == expected
                })
            }
            // `check_revisions` checks the compactions.
            Self::Compacter => Some(acknowledged),
        };
        let Some(found) = found else {
            panic!(
                "round {round}: {self:?} had {acknowledged} requests acknowledged and sent {tried}; the data fits neither"
            );
        };
        Progress {
            acknowledged: found,
            tried: found,
        }
    }
}

/// Asserts that the revision has not gone back, and that compacted revisions are still refused.
pub async fn check_revisions(rpc: &Rpc, shared: &Shared, round: usize) {
    let told = shared.revision.load(Ordering::Relaxed);
    let now = get(rpc, GONE).await.unwrap().header.unwrap().revision;
    assert!(now >= told, "round {round}: revision {now} after a response had {told}");
    let compacted = shared.compacted.load(Ordering::Relaxed);
    if compacted > 1 {
        let past = RangeRequest {
            key: GONE.into(),
            revision: compacted - 1,
            ..RangeRequest::default()
        };
        let refused = rpc.unary::<RangeResponse>(RANGE, &past).await.unwrap_err();
        assert_eq!(
            (refused.code(), refused.message()),
            (
                Code::OutOfRange,
                "etcdserver: mvcc: required revision has been compacted"
            ),
            "round {round}"
        );
    }
}

async fn count_up(rpc: &Rpc, writer: usize, count: u64, shared: &Shared) -> Result<(), Status> {
    let large = shared.long.load(Ordering::Relaxed) && writer.is_multiple_of(LARGE_EVERY);
    let value = if large {
        format!("{count} {}", noise(LARGE_BYTES))
    } else {
        count.to_string()
    };
    let put = |half: &str| RequestOp {
        request: Some(Request::RequestPut(PutRequest {
            key: format!("crash/{writer}/{half}").into(),
            value: value.clone().into(),
            ..PutRequest::default()
        })),
    };
    let txn = TxnRequest {
        success: vec![put("left"), put("right")],
        ..TxnRequest::default()
    };
    let response: TxnResponse = rpc.unary(TXN, &txn).await?;
    shared.received(response.header);
    Ok(())
}

async fn counted(rpc: &Rpc, writer: usize, round: usize) -> u64 {
    let mut halves = Vec::new();
    for half in ["left", "right"] {
        let got = get(rpc, format!("crash/{writer}/{half}")).await.unwrap();
        halves.push(number(&got).unwrap_or(0));
    }
    assert_eq!(
        halves[0], halves[1],
        "round {round}: half a transaction of writer {writer}"
    );
    halves[0]
}

/// The number that a value starts with.
fn number(got: &RangeResponse) -> Option<u64> {
    let value = String::from_utf8_lossy(&got.kvs.first()?.value).into_owned();
    Some(value.split(' ').next().unwrap().parse().unwrap())
}

async fn put_or_delete(rpc: &Rpc, count: u64, shared: &Shared) -> Result<(), Status> {
    if count % 2 == 1 {
        let put = PutRequest {
            key: GONE.into(),
            value: count.to_string().into(),
            ..PutRequest::default()
        };
        let response: PutResponse = rpc.unary(PUT, &put).await?;
        shared.received(response.header);
    } else {
        let delete = DeleteRangeRequest {
            key: GONE.into(),
            ..DeleteRangeRequest::default()
        };
        let response: DeleteRangeResponse = rpc.unary(DELETE, &delete).await?;
        shared.received(response.header);
    }
    Ok(())
}

fn lease_id(cycle: u64) -> i64 {
    i64::try_from(cycle).unwrap() + 1
}

async fn lease(rpc: &Rpc, count: u64, shared: &Shared) -> Result<(), Status> {
    let cycle = (count - 1) / 3;
    let step = (count - 1) % 3;
    let id = lease_id(cycle);
    let header = match step {
        0 => {
            let grant = LeaseGrantRequest { id, ttl: 3_600 };
            rpc.unary::<LeaseGrantResponse>("/etcdserverpb.Lease/LeaseGrant", &grant)
                .await?
                .header
        }
        1 => {
            let put = PutRequest {
                key: LEASED.into(),
                lease: id,
                ..PutRequest::default()
            };
            rpc.unary::<PutResponse>(PUT, &put).await?.header
        }
        _ => {
            let revoke = LeaseRevokeRequest { id };
            rpc.unary::<LeaseRevokeResponse>("/etcdserverpb.Lease/LeaseRevoke", &revoke)
                .await?
                .header
        }
    };
    shared.received(header);
    Ok(())
}

async fn compact(rpc: &Rpc, shared: &Shared) -> Result<(), Status> {
    let revision = shared.revision.load(Ordering::Relaxed) - HISTORY;
    if revision > shared.compacted.load(Ordering::Relaxed) {
        let request = CompactionRequest {
            revision,
            physical: shared.long.load(Ordering::Relaxed),
        };
        match rpc.unary::<CompactionResponse>(COMPACT, &request).await {
            Ok(_) => {}
            // An earlier attempt was executed, but the kill cut off its response.
            Err(status) if status.message() == "etcdserver: mvcc: required revision has been compacted" => {}
            Err(status) => return Err(status),
        }
        shared.compacted.fetch_max(revision, Ordering::Relaxed);
    }
    tokio::time::sleep(COMPACT_EVERY).await;
    Ok(())
}
