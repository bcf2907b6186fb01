//! Clients that renew leases at each member while the test causes faults.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use quorate_kit::background::{self, wait_for};
use quorate_kit::cluster::LIMIT;
use quorate_kit::{Cluster, Rpc, wait};
use quorate_types::proto::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse, PutRequest, PutResponse,
};
use tokio::task::JoinHandle;
use tonic::Status;

use crate::cluster::{millis, query};
use crate::support::PUT;

/// Ids and TTLs. The TTLs differ, so that a mix-up within a batch of renewals shows. Nobody grants the lease with TTL 0.
const LEASES: [(i64, i64); 4] = [(1, 30), (2, 31), (3, 0), (4, 32)];

/// One client at each member. They all renew the same leases, so these outlive any one member.
pub struct Leases {
    holders: Vec<Holder>,
}

struct Holder {
    rounds: Arc<AtomicU64>,
    /// Ends only with a panic, after a wrong response.
    task: JoinHandle<()>,
}

impl Leases {
    pub fn start(cluster: &Cluster) -> Self {
        for (id, ttl) in LEASES.into_iter().filter(|(_, ttl)| *ttl > 0) {
            grant_with_key(&cluster[0].rpc(), id, ttl);
        }
        let mut leases = Self { holders: Vec::new() };
        leases.follow(cluster);
        leases
    }

    /// Starts clients at the members that the test has added.
    pub fn follow(&mut self, cluster: &Cluster) {
        for member in self.holders.len()..cluster.len() {
            self.holders.push(Holder::start(cluster[member].rpc()));
        }
    }

    /// Waits until `member` has renewed all leases again, and checks that they still have their keys.
    pub fn check_at(&self, cluster: &Cluster, member: usize) {
        let Holder { rounds, task } = &self.holders[member];
        // The next round to end may have begun before this call.
        let enough = rounds.load(Ordering::Relaxed) + 2;
        wait::until(&format!("renewals at m{member}"), LIMIT, || {
            assert!(!task.is_finished(), "m{member} has answered a keepalive wrongly");
            (rounds.load(Ordering::Relaxed) >= enough).then_some(())
        });
        let rpc = cluster[member].rpc();
        for (id, ttl) in LEASES {
            let request = LeaseTimeToLiveRequest { id, keys: true };
            let lease: LeaseTimeToLiveResponse = query(&rpc, "/etcdserverpb.Lease/LeaseTimeToLive", &request).unwrap();
            assert_eq!((lease.granted_ttl, lease.keys.len()), (ttl, usize::from(ttl > 0)));
        }
    }
}

impl Holder {
    fn start(rpc: Rpc) -> Self {
        let rounds = Arc::new(AtomicU64::new(0));
        let counter = Arc::clone(&rounds);
        let task = background::handle().spawn(async move {
            loop {
                // A stream fails while its member is down or has no leader.
                if renew_all(&rpc).await.is_ok() {
                    counter.fetch_add(1, Ordering::Relaxed);
                }
                tokio::time::sleep(millis(50)).await;
            }
        });
        Self { rounds, task }
    }
}

impl Drop for Holder {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Sends all keepalives before it reads a response, so that the member can forward them together.
async fn renew_all(rpc: &Rpc) -> Result<(), Status> {
    let [first, others @ ..] = LEASES.map(|(id, _)| LeaseKeepAliveRequest { id });
    let mut stream = rpc.bidi("/etcdserverpb.Lease/LeaseKeepAlive", &first).await?;
    for request in others {
        stream.send(&request).await;
    }
    for expected in LEASES {
        let response: Option<LeaseKeepAliveResponse> = stream.next(millis(10_000)).await?;
        let response = response.ok_or_else(|| Status::unavailable("the stream has ended"))?;
        assert_eq!((response.id, response.ttl), expected);
    }
    Ok(())
}

/// Returns the key. With the `id` 0, the member chooses one.
pub fn grant_with_key(rpc: &Rpc, id: i64, ttl: i64) -> String {
    let request = LeaseGrantRequest { id, ttl };
    let lease: LeaseGrantResponse = query(rpc, "/etcdserverpb.Lease/LeaseGrant", &request).unwrap();
    let key = format!("leased/{}", lease.id);
    let _: PutResponse = query(rpc, PUT, &PutRequest::new(key.clone(), "", lease.id)).unwrap();
    key
}

pub fn wait_expired(cluster: &Cluster, key: &str) {
    wait::until("a lease without renewals to expire", LIMIT, || {
        let client = cluster.client();
        let key = key.to_owned();
        let found = wait_for(async move { client.get(key).await }).unwrap();
        found.kvs.is_empty().then_some(())
    });
}
