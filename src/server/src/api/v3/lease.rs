//! Leases. The log replicates which leases exist; only the leader keeps their deadlines.

use super::{decode, decode_command, decode_streamed, mismatched, reply, require_leader};
use crate::access;
use crate::latency::record::Timer;
use crate::latency::steps::Step;
use crate::member::{Member, refuse_if_stale};
use crate::metrics::operation_counts::StreamApi;
use bytes::Bytes;
use futures_util::FutureExt;
use prost::Message;
use quorate_edge::rpc::{Caller, Incoming, Method, Outgoing, Reply as RpcReply};
use quorate_raft::LeaseError;
use quorate_raft::lessor::TimeToLive;
use quorate_raft::read_index::Arrival;
use quorate_store::command::{Command, Principal, Reply};
use quorate_store::lease_ttl::lease_ttl;
use quorate_store::validate;
use quorate_types::error::transport;
use quorate_types::proto::etcdserverpb as pb;
use quorate_types::proto::quorate as wire;
use quorate_types::{Error, LeaseId, Status};
use rand::RngExt;
use std::collections::VecDeque;
use std::future::Future;
use std::sync::Arc;

/// Keepalives of one stream that share a confirmation of the leader, at most.
const KEEPALIVES_READ_AHEAD: usize = 128;

/// The length of a keepalive with the largest id.
const KEEPALIVE_BYTES_MAX: usize = 11;

pub async fn grant(member: &Arc<Member>, caller: Caller<'_>, message: Bytes) -> Result<RpcReply, Status> {
    let (request, principal): (pb::LeaseGrantRequest, _) = decode_command(member, caller, Method::LeaseGrant, message)?;
    reply(&granted(member, &principal, request).await?)
}

/// Grants a lease to a caller that may have it.
pub async fn granted(
    member: &Arc<Member>,
    principal: &Principal,
    request: pb::LeaseGrantRequest,
) -> Result<pb::LeaseGrantResponse, Status> {
    member.check_quota(validate::LEASE_COST).await?;
    let ttl_secs = lease_ttl(request.ttl, member.limits.lease_ttl_min_secs)?;
    loop {
        let id = if request.id == 0 { random_id() } else { request.id };
        let grant = Command::LeaseGrant(wire::LeaseGrant { id, ttl_secs });
        let outcome = member.propose(principal, &grant).await?;
        match outcome.result {
            Ok(Reply::LeaseGrant { id, ttl_secs }) => {
                let header = Some(member.header(outcome.revision));
                return Ok(pb::LeaseGrantResponse {
                    header,
                    id,
                    ttl: ttl_secs,
                    error: String::new(),
                });
            }
            // Another lease has this random id: choose a new one. If the client chose the id, it gets the error.
            Err(Error::LeaseExists) if request.id == 0 => {}
            Err(error) => return Err(error.into()),
            Ok(_) => return Err(mismatched()),
        }
    }
}

/// A positive id, as in etcd, because some clients print and parse ids as positive numbers.
fn random_id() -> i64 {
    rand::rng().random_range(1..=i64::MAX)
}

pub async fn revoke(member: &Arc<Member>, caller: Caller<'_>, message: Bytes) -> Result<RpcReply, Status> {
    let request = pb::LeaseRevokeRequest::decode(message).map_err(transport::bad_message)?;
    let principal = access::admit(member, caller, Method::LeaseRevoke, &request).await?;
    let revoke = Command::LeaseRevoke(wire::LeaseRevoke {
        id: request.id,
        expired_in_term: 0,
    });
    let outcome = member.propose(&principal, &revoke).await?;
    outcome.result?;
    reply(&pb::LeaseRevokeResponse {
        header: Some(member.header(outcome.revision)),
    })
}

pub async fn time_to_live(member: &Arc<Member>, caller: Caller<'_>, message: Bytes) -> Result<RpcReply, Status> {
    let request = pb::LeaseTimeToLiveRequest::decode(message).map_err(transport::bad_message)?;
    access::admit(member, caller, Method::LeaseTimeToLive, &request).await?;
    if member.node.leader().is_none() {
        return Err(Error::NoLeader.into());
    }
    member.linearize().await?;
    let mut response = pb::LeaseTimeToLiveResponse {
        id: request.id,
        ttl: -1,
        ..Default::default()
    };
    if let Some(left) = remaining(member, request.id).await? {
        response.ttl = left.remaining_secs;
        response.granted_ttl = left.granted_secs;
        if request.keys {
            response.keys = member.store.lease_keys(LeaseId(request.id));
        }
    }
    // Keys may have been attached since the first check.
    access::check_against(member, caller, Method::LeaseTimeToLive, &request, &response.keys)?;
    response.header = Some(member.header_now());
    reply(&response)
}

pub async fn remaining(member: &Member, id: i64) -> Result<Option<TimeToLive>, Status> {
    if !member.store.is_v3_standby() {
        let _timer = Timer::start(Step::Quorum);
        return with_timeout(member, member.node.time_to_live(id)).await;
    }
    Ok(member.store.lease(LeaseId(id)).map(|lease| TimeToLive {
        granted_secs: lease.ttl_secs,
        remaining_secs: lease.remaining_secs.unwrap_or(lease.ttl_secs),
    }))
}

pub async fn leases(member: &Arc<Member>, caller: Caller<'_>, message: Bytes) -> Result<RpcReply, Status> {
    let _: pb::LeaseLeasesRequest = decode(member, caller, Method::LeaseLeases, message)?;
    let ids = match member.node.lessor().by_deadline() {
        Some(ids) if !member.store.is_v3_standby() => ids,
        _ => member.store.leases().into_iter().map(|lease| lease.id.0).collect(),
    };
    let leases = ids.into_iter().map(|id| pb::LeaseStatus { id }).collect();
    let response = pb::LeaseLeasesResponse {
        header: Some(member.header_now()),
        leases,
    };
    access::check(member, caller, Method::LeaseLeases, &response)?;
    reply(&response)
}

/// Sends one response for each request, in order. An unknown lease gets a response with a TTL of 0, not an error.
pub async fn keep_alive(
    member: &Arc<Member>,
    caller: Caller<'_>,
    incoming: Incoming,
    outgoing: Outgoing,
) -> Result<(), Status> {
    tokio::select! {
        ended = renew_all(member, caller, incoming, outgoing) => ended,
        lost = require_leader::lost(member), if caller.requires_leader() => Err(lost),
    }
}

async fn renew_all(
    member: &Member,
    caller: Caller<'_>,
    mut incoming: Incoming,
    mut outgoing: Outgoing,
) -> Result<(), Status> {
    let counts = &member.counts;
    let mut waiting = VecDeque::new();
    let mut arrival = member.node.barrier().arrival();
    loop {
        let Some(received) = waiting.pop_front() else {
            waiting = receive_available(&mut incoming).await;
            arrival = member.node.barrier().arrival();
            continue;
        };
        let received = received.inspect_err(|error| counts.receive_failed(StreamApi::LeaseKeepAlive, error));
        let Some(message) = received? else { return Ok(()) };
        let request: pb::LeaseKeepAliveRequest =
            decode_streamed(member, caller, Method::LeaseKeepAlive, message).await?;
        member.activity.streamed(caller, None, None);
        // A renewal is not in the log, so the store never checks it.
        if access::may_lag(member) {
            member.linearize().await.map_err(|error| match member.node.leader() {
                Some(_) => error,
                None => Error::NoLeader.into(),
            })?;
            access::check(member, caller, Method::LeaseKeepAlive, &request)?;
        }
        // As in etcd, the header is built before the renewal, so its revision may be older than the renewal.
        let header = Some(member.header_now());
        let renewed = renewed(member, request.id, arrival).await?;
        let response = pb::LeaseKeepAliveResponse {
            header,
            id: request.id,
            ttl: renewed.unwrap_or(0),
        };
        let sent = outgoing.send(response.encode_to_vec()).await;
        sent.inspect_err(|error| counts.send_failed(StreamApi::LeaseKeepAlive, error))?;
    }
}

/// Waits for a message, and adds those that have arrived behind it. Otherwise a stream with many leases would wait for
/// a round trip to the followers at each one.
async fn receive_available(incoming: &mut Incoming) -> VecDeque<Result<Option<Bytes>, Status>> {
    let mut available = VecDeque::from([incoming.message().await]);
    // A longer message ends the reading, because no memory budget covers the messages that wait here.
    while available.len() < KEEPALIVES_READ_AHEAD
        && matches!(available.back(), Some(Ok(Some(message))) if message.len() <= KEEPALIVE_BYTES_MAX)
        && let Some(received) = incoming.message().now_or_never()
    {
        available.push_back(received);
    }
    available
}

/// Renews a lease. Returns its TTL, or `None` if there is no such lease.
pub async fn renewed(member: &Member, lease: i64, arrival: Arrival) -> Result<Option<i64>, Status> {
    refuse_if_stale()?;
    if member.store.is_v3_standby() {
        // Another member may have applied the promotion already.
        Box::pin(member.linearize()).await?;
        if member.store.is_v3_standby() {
            return Err(Error::Standby.into());
        }
    }
    with_timeout(member, member.node.renew_arrived(lease, arrival)).await
}

async fn with_timeout<T>(member: &Member, request: impl Future<Output = Result<T, LeaseError>>) -> Result<T, Status> {
    match tokio::time::timeout(member.limits.request_timeout, request).await {
        Ok(Ok(response)) => Ok(response),
        Ok(Err(LeaseError::NotLeader)) => Err(Error::NoLeader.into()),
        Ok(Err(LeaseError::Stopped)) => Err(Error::Stopped.into()),
        Err(_) if member.node.leader().is_none() => Err(Error::NoLeader.into()),
        Err(_) => Err(Error::Timeout.into()),
    }
}
