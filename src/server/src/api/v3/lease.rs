//! Leases. The log replicates which leases exist; only the leader keeps their deadlines.

use super::{decode, decode_command, mismatched, reply};
use crate::access;
use crate::member::Member;
use crate::outage;
use bytes::Bytes;
use prost::Message;
use quorate_edge::rpc::{Caller, Method, Reply as RpcReply};
use quorate_raft::LeaseError;
use quorate_raft::lessor::TimeToLive;
use quorate_store::command::{Command, Principal, Reply};
use quorate_store::lease_ttl::lease_ttl;
use quorate_store::validate;
use quorate_telemetry::latency::record::Timer;
use quorate_telemetry::latency::steps::Step;
use quorate_types::error::transport;
use quorate_types::proto::etcdserverpb as pb;
use quorate_types::proto::quorate as wire;
use quorate_types::{Error, LeaseId, Status};
use rand::RngExt;
use std::future::Future;
use std::sync::Arc;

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
    outage::turn_away(member).await?;
    if member.node.leader().is_none() {
        return Err(Error::NoLeader.into());
    }
    // Otherwise the request to the leader is the read barrier.
    if member.store.is_v3_standby() {
        member.linearize().await?;
    }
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
        return with_timeout(member, member.node.time_to_live(id))
            .await?
            .map_err(status_of);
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

/// Limits the time for a request to the leader.
pub async fn with_timeout<T>(member: &Member, request: impl Future<Output = T>) -> Result<T, Status> {
    match outage::await_leader(member, tokio::time::Instant::now(), std::pin::pin!(request)).await? {
        Some(response) => Ok(response),
        None if member.node.leader().is_none() => Err(Error::NoLeader.into()),
        None => Err(Error::Timeout.into()),
    }
}

pub fn status_of(error: LeaseError) -> Status {
    match error {
        LeaseError::NotLeader => Error::NoLeader.into(),
        LeaseError::AuthorizationOutdated => Error::AuthOldRevision.into(),
        LeaseError::Stopped => Error::Stopped.into(),
    }
}
