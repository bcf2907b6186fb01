//! The dashboard's [`panels`] and the [`alerts`], also for all [`refusals`] and each [`expiry`], in a real Prometheus.
//!
//! Each member is scraped twice: with plain labels, and with those of Kubernetes. Another cluster is in the same
//! Prometheus, and with Kubernetes' labels in the same job and namespace. Nothing may mix the two up.

mod alerts;
mod expiry;
mod panels;
mod refusals;

use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use quorate_kit::background::handle;
use quorate_kit::prometheus::{Dashboard, Target};
use quorate_kit::rpc::Bidi;
use quorate_kit::{Cluster, Node, Rpc};
use quorate_types::proto::etcdserverpb::{self as pb, watch_request::RequestUnion};

use crate::support::{self, WATCH, noise};

const LIMIT: Duration = Duration::from_secs(60);
const DASHBOARD: &str = include_str!("../../charts/quorate/files/dashboard.json");

/// The two ways in which a member is scraped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Labels {
    Plain,
    Kubernetes,
}

impl Labels {
    const BOTH: [Self; 2] = [Self::Plain, Self::Kubernetes];

    fn job(self) -> &'static str {
        match self {
            Self::Plain => "quorate",
            Self::Kubernetes => "pods",
        }
    }

    /// The cluster's name is that of `deploy/monitoring`.
    fn target(self, member: usize, address: SocketAddr) -> Target {
        let target = Target::new(address, self.job());
        match self {
            Self::Plain => target,
            Self::Kubernetes => target.in_pod("default", &format!("kv-{member}")),
        }
    }

    fn dashboard(self) -> Dashboard {
        let job = ("job", self.job());
        match self {
            Self::Plain => Dashboard::new(DASHBOARD, &[job]),
            Self::Kubernetes => Dashboard::new(DASHBOARD, &[job, ("namespace", "default"), ("cluster", "kv")]),
        }
    }

    fn legends(self, members: &[SocketAddr]) -> Vec<String> {
        let legend = |(member, address): (usize, &SocketAddr)| match self {
            Self::Plain => address.to_string(),
            Self::Kubernetes => format!("kv-{member} {address}"),
        };
        members.iter().enumerate().map(legend).collect()
    }
}

/// A process of `quoratectl`. Dropping it kills it.
struct Tool(Child);

impl Tool {
    fn spawn(arguments: &[&str]) -> Self {
        let mut command = Command::new(quorate_kit::binary::program(env!("CARGO_BIN_EXE_quoratectl")));
        command.args(arguments).stdout(Stdio::null()).stderr(Stdio::null());
        Self(command.spawn().unwrap())
    }
}

impl Drop for Tool {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn addresses(cluster: &Cluster) -> Vec<SocketAddr> {
    (0..cluster.len()).map(|member| cluster[member].address()).collect()
}

fn targets(members: &[SocketAddr]) -> Vec<Target> {
    let both = |(member, address): (usize, &SocketAddr)| Labels::BOTH.map(|labels| labels.target(member, *address));
    members.iter().enumerate().flat_map(both).collect()
}

/// The only member of the cluster `kv-1`, whose name is that of a pod of `kv`.
fn other_targets(node: &Node) -> [Target; 2] {
    [
        Target::new(node.address(), "quorate-other"),
        Target::new(node.address(), Labels::Kubernetes.job()).in_pod("default", "kv-1-0"),
    ]
}

fn put(rpc: &Rpc, key: &str, value_bytes: usize) -> Result<pb::PutResponse, tonic::Status> {
    handle().block_on(support::put(rpc, key, noise(value_bytes)))
}

/// Sends a put that can't commit, and leaves when the member counts that as a failure.
async fn give_up_on_put(rpc: &Rpc) {
    let _ = tokio::time::timeout(Duration::from_secs(3), support::put(rpc, "/lost", "")).await;
}

/// Watches the keys below `prefix`. Nothing reads the events until the caller does.
fn watch(rpc: &Rpc, prefix: &str, start_revision: i64) -> Bidi {
    let range = support::prefix(prefix);
    let create = pb::WatchCreateRequest {
        key: range.key,
        range_end: range.range_end,
        start_revision,
        ..Default::default()
    };
    let request = pb::WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(create)),
    };
    handle().block_on(async {
        let mut stream = rpc.bidi(WATCH, &request).await.unwrap();
        let first: pb::WatchResponse = stream.next(LIMIT).await.unwrap().unwrap();
        assert!(first.created && !first.canceled, "{first:?}");
        stream
    })
}

/// Returns the status of the response.
fn v2(address: SocketAddr, method: &str, key: &str, form: &str) -> u16 {
    let headers = [("Content-Type", "application/x-www-form-urlencoded")];
    let response = quorate_kit::http::request(address, method, &format!("/v2/keys{key}"), &headers, form.as_bytes());
    response.unwrap().status
}

/// Lets the next member lead.
fn move_leader(cluster: &mut Cluster) {
    let leader = cluster.wait_leader();
    let next = (leader + 1) % cluster.len();
    let request = pb::MoveLeaderRequest {
        target_id: status(&cluster[next]).header.unwrap().member_id,
    };
    let rpc = cluster[leader].rpc();
    let moved = rpc.unary::<pb::MoveLeaderResponse>("/etcdserverpb.Maintenance/MoveLeader", &request);
    handle().block_on(moved).unwrap();
}

fn status(node: &Node) -> pb::StatusResponse {
    let rpc = node.rpc();
    let request = pb::StatusRequest::default();
    let status = rpc.unary("/etcdserverpb.Maintenance/Status", &request);
    handle().block_on(status).unwrap()
}

/// The share of a file system that is not available, as `df` would count it.
fn used_share(path: &std::path::Path) -> f64 {
    let volume = rustix::fs::statvfs(path).unwrap();
    1.0 - volume.f_bavail as f64 / volume.f_blocks as f64
}
