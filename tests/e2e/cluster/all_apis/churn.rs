//! Creates what a member has to release again: keys with ever new names, leases, v2 keys with a TTL, and v2 watchers
//! whose clients disconnect.

use std::io::Write;
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use quorate_kit::background::wait_for;
use quorate_kit::client::Retry;
use quorate_kit::cluster::LIMIT;
use quorate_kit::wait::until;
use quorate_kit::{Client, Cluster, http};
use quorate_types::proto::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, LeaseGrantRequest,
    LeaseGrantResponse, PutRequest, PutResponse,
};

use crate::support::{COMPACT, DELETE, PUT, noise};

const PAUSE: Duration = Duration::from_millis(100);
const VALUE_BYTES: usize = 8 << 10;
const TTL_SECS: i64 = 2;

pub struct Churn {
    client: Client,
    stop: Arc<AtomicBool>,
    thread: JoinHandle<u64>,
}

impl Churn {
    /// Requests may fail meanwhile, because of the faults.
    pub fn start(cluster: &Cluster) -> Self {
        let _runtime = quorate_kit::background::handle().enter();
        let client = cluster.client();
        let member = cluster[0].address();
        let stop = Arc::<AtomicBool>::default();
        let writer = client.clone();
        let stopped = Arc::clone(&stop);
        let thread = thread::spawn(move || {
            let mut done = 0;
            while !stopped.load(Ordering::Relaxed) {
                let name = format!("churn/{:x}", rand::random::<u64>());
                let watcher = TcpStream::connect(member).and_then(|mut socket| {
                    write!(
                        socket,
                        "GET /v2/keys/{name}-never?wait=true HTTP/1.1\r\nHost: {member}\r\n\r\n"
                    )?;
                    Ok(socket)
                });
                let path = format!("/v2/keys/{name}?value=v&ttl={TTL_SECS}");
                let set = http::request(member, "PUT", &path, &[], b"");
                let put = wait_for(put_with_lease(writer.clone(), name));
                done += u64::from(put.is_ok() && set.is_ok_and(|set| set.status == 201));
                thread::sleep(PAUSE);
                drop(watcher);
            }
            done
        });
        Self { client, stop, thread }
    }

    /// Stops, deletes the keys of the round, and compacts. Returns the number of successful steps.
    pub fn finish(self) -> u64 {
        self.stop.store(true, Ordering::Relaxed);
        let done = self.thread.join().unwrap();
        until("the cluster to delete and compact", LIMIT, || {
            wait_for(delete_and_compact(self.client.clone())).ok()
        });
        done
    }
}

async fn put_with_lease(client: Client, key: String) -> Result<PutResponse, tonic::Status> {
    let grant = LeaseGrantRequest { ttl: TTL_SECS, id: 0 };
    let lease: LeaseGrantResponse = client
        .call("/etcdserverpb.Lease/LeaseGrant", &grant, Retry::Never)
        .await?;
    let put = PutRequest {
        key: key.into(),
        value: noise(VALUE_BYTES).into(),
        lease: lease.id,
        ..Default::default()
    };
    client.call(PUT, &put, Retry::Never).await
}

async fn delete_and_compact(client: Client) -> Result<CompactionResponse, tonic::Status> {
    let delete = DeleteRangeRequest {
        key: "load/".into(),
        range_end: "load0".into(),
        ..Default::default()
    };
    let _: DeleteRangeResponse = client.call(DELETE, &delete, Retry::IfUnavailable).await?;
    // A write of its own, so that a repeated attempt compacts at a new revision.
    let revision = client.put("compacted", "").await?.header.unwrap().revision;
    let compact = CompactionRequest {
        revision,
        physical: true,
    };
    client.call(COMPACT, &compact, Retry::Never).await
}
