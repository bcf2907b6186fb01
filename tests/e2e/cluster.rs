//! Clusters of several members under faults, load and maintenance.
//!
//! - [`requests`]: every member serves every request, and all members have the same data;
//! - [`transport`]: requests that are hard to deliver to a peer: its port is blocked, or they are very long;
//! - [`leaders`]: changes and loss of the leader, and their effect on pending requests;
//! - [`leader_exit`]: elections that do not wait for the timeout; [`priorities`]: which member leads;
//! - [`deposed_leader`]: reads and keepalives at a leader that is cut off;
//! - [`cut_off`]: the clients of a member that can't serve;
//! - [`stop_wait`]: members that are asked to stop while the others need them;
//! - [`faults`]: kills, pauses and network faults under a load whose history is checked;
//!   [`all_apis`]: the same with the v2 API and the gateway;
//! - [`stale_writes`]: writes whose client gave up while the member was paused or cut off;
//! - [`slow`]: long round trips and slow syncs; [`slow_minority`]: one member's disk hangs;
//! - [`snapshots`]: members that lack entries which the leader has purged from its log;
//! - [`releases`]: members of the last release and of this build, side by side;
//! - [`corruption_check`]: a member whose data differs from that of the others;
//! - [`defrag`]: defragmentation under load;
//! - [`certificate`]: one self-signed certificate for all members.

mod all_apis;
mod certificate;
mod corruption_check;
mod cut_off;
mod defrag;
mod deposed_leader;
mod faults;
mod leader_exit;
mod leaders;
mod priorities;
mod releases;
mod repair;
mod requests;
mod slow;
mod slow_minority;
pub mod snapshots;
mod stale_writes;
mod stop_wait;
mod transport;

use std::time::Duration;

use prost::Message;
use quorate_kit::background::wait_for;
use quorate_kit::cluster::Options;
use quorate_kit::{Cluster, Rpc};
use quorate_types::proto::etcdserverpb::{MoveLeaderRequest, MoveLeaderResponse};
use tonic::Status;

use crate::support::binary;

/// Members with short timeouts, which elect a leader within a second.
fn members(size: usize) -> Options {
    Cluster::of(&binary()).members(size).heartbeat_ms(50).election_ms(500)
}

/// Sends a request from a test that does not run in a tokio runtime.
fn query<A>(rpc: &Rpc, path: &'static str, request: &(impl Message + Clone + 'static)) -> Result<A, Status>
where
    A: Message + Default + 'static,
{
    let rpc = rpc.clone();
    let request = request.clone();
    wait_for(async move { rpc.unary(path, &request).await })
}

/// All members except `one`.
fn others(cluster: &Cluster, one: usize) -> Vec<usize> {
    cluster.members().into_iter().filter(|member| *member != one).collect()
}

const MOVE_LEADER: &str = "/etcdserverpb.Maintenance/MoveLeader";

fn move_leader(cluster: &Cluster, at: usize, target_id: u64) -> Result<MoveLeaderResponse, Status> {
    query(&cluster[at].rpc(), MOVE_LEADER, &MoveLeaderRequest { target_id })
}

/// Transfers leadership from `leader` to `target`, and waits until `target` leads.
fn move_to(cluster: &mut Cluster, leader: usize, target: usize) {
    let target_id = cluster.member_id(target);
    move_leader(cluster, leader, target_id).unwrap();
    assert_eq!(cluster.wait_leader(), target);
}

fn millis(ms: u64) -> Duration {
    Duration::from_millis(ms)
}
