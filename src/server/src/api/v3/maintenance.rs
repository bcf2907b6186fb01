//! Maintenance: status, leader transfer, alarms, hashes and defragmentation.

use super::{decode, decode_command, mismatched, range, reply};
use crate::access;
use crate::defragment;
use crate::hanging_disks;
use crate::member::Member;
use bytes::Bytes;
use quorate_datadir::export;
use quorate_edge::rpc::{Caller, Method, Reply as RpcReply};
use quorate_raft::node::TransferError;
use quorate_store::command::{Command, Reply};
use quorate_types::proto::etcdserverpb::{self as pb, AlarmType, alarm_request::AlarmAction};
use quorate_types::proto::quorate::AlarmSet;
use quorate_types::{Error, MemberId, Status, version};
use std::sync::Arc;
use std::time::Instant;

pub fn status(member: &Arc<Member>, caller: Caller<'_>, message: Bytes) -> Result<RpcReply, Status> {
    let _: pb::StatusRequest = decode(member, caller, Method::MaintenanceStatus, message)?;
    let raft = member.node.status();
    let downgrade_target = member.store.downgrade_target();
    let sizes = member.store.sizes();
    let mut errors = Vec::new();
    if raft.leader.is_none() {
        errors.push(Error::NoLeader.text().to_owned());
    }
    let corruption = |_| "this member's store is corrupt: its log says what is lost".to_owned();
    errors.extend(crate::outage::cause(member).or_else(|| member.store.damage().map(corruption)));
    errors.extend(member.node.hang().map(|hang| hang.text().to_owned()));
    let text = |alarm: &pb::AlarmMember| format!("memberID:{} alarm:{} ", alarm.member_id, alarm.alarm().as_str_name());
    errors.extend(member.store.alarms().iter().map(text));
    reply(&pb::StatusResponse {
        header: Some(member.header_now()),
        version: version::ETCD_VERSION.to_owned(),
        db_size: sizes.total_bytes.try_into().unwrap_or(i64::MAX),
        leader: raft.leader.unwrap_or(0),
        // Operators choose a survivor by it, and a forced start keeps the whole log.
        raft_index: if member.node.has_lost_quorum() {
            member.handshake.last_entry().index.max(raft.committed)
        } else {
            raft.committed
        },
        raft_term: raft.term,
        raft_applied_index: raft.applied,
        errors,
        db_size_in_use: sizes.in_use_bytes.try_into().unwrap_or(i64::MAX),
        is_learner: member.is_learner(),
        storage_version: format!("{}.0", member.cluster_version()),
        db_size_quota: member
            .limits
            .quota_bytes
            .map_or(-1, |quota| quota.try_into().unwrap_or(i64::MAX)),
        downgrade_info: Some(pb::DowngradeInfo {
            enabled: downgrade_target.is_some(),
            target_version: downgrade_target.map_or_else(String::new, |target| format!("{target}.0")),
        }),
    })
}

/// Only the leader accepts this request. The call returns when another member leads.
pub async fn move_leader(member: &Arc<Member>, caller: Caller<'_>, message: Bytes) -> Result<RpcReply, Status> {
    let request: pb::MoveLeaderRequest = decode(member, caller, Method::MaintenanceMoveLeader, message)?;
    let is_voter = |target: &pb::Member| !target.is_learner;
    if member.node.leader() != Some(member.id.0) {
        return Err(Error::NotLeader.into());
    }
    if !member
        .store
        .member(MemberId(request.target_id))
        .is_some_and(|target| is_voter(&target))
    {
        return Err(Error::BadLeaderTransferee.into());
    }
    match member
        .node
        .transfer(request.target_id, member.limits.request_timeout)
        .await
    {
        // etcd's response has no header.
        Ok(()) => reply(&pb::MoveLeaderResponse { header: None }),
        Err(TransferError::NotLeader) => Err(Error::NotLeader.into()),
        Err(TransferError::BadTarget) => Err(Error::BadLeaderTransferee.into()),
        Err(TransferError::Timeout) => Err(Error::TimeoutLeaderTransfer.into()),
    }
}

pub async fn alarm(member: &Arc<Member>, caller: Caller<'_>, message: Bytes) -> Result<RpcReply, Status> {
    let (request, principal): (pb::AlarmRequest, _) =
        decode_command(member, caller, Method::MaintenanceAlarm, message)?;
    let alarms = match (
        AlarmAction::try_from(request.action),
        AlarmType::try_from(request.alarm),
    ) {
        (Ok(AlarmAction::Get), alarm) => {
            member.linearize().await?;
            let mut alarms = member.store.alarms();
            access::recheck(member, caller, Method::MaintenanceAlarm, &request, &principal)?;
            alarms.retain(|held| alarm == Ok(AlarmType::None) || held.alarm == request.alarm);
            alarms
        }
        (Ok(action), Ok(AlarmType::Nospace | AlarmType::Corrupt)) => {
            let active = action == AlarmAction::Activate;
            let set = AlarmSet {
                member_id: request.member_id,
                alarm: request.alarm,
                active,
                is_automatic: Some(false),
            };
            match member.propose(&principal, &Command::AlarmSet(set)).await?.result? {
                Reply::Alarm(changed) => changed.into_iter().collect(),
                _ => return Err(mismatched()),
            }
        }
        // An unknown action or alarm changes nothing.
        _ => Vec::new(),
    };
    reply(&pb::AlarmResponse {
        header: Some(member.header_now()),
        alarms,
    })
}

/// Like `HashKV` of the newest revision, but with leases, users and members.
pub async fn hash(member: &Arc<Member>, caller: Caller<'_>, message: Bytes) -> Result<RpcReply, Status> {
    let (request, principal): (pb::HashRequest, _) = decode_command(member, caller, Method::MaintenanceHash, message)?;
    let begun = Instant::now();
    hanging_disks::await_disk(&member.node).await?;
    let ((hash, revision), _slot) = range::run_blocking(member, export::hash).await?;
    member.counts.hash_took.observe(begun.elapsed().as_secs_f64());
    access::recheck(member, caller, Method::MaintenanceHash, &request, &principal)?;
    reply(&pb::HashResponse {
        header: Some(member.header(revision)),
        hash,
    })
}

pub async fn hash_kv(member: &Arc<Member>, caller: Caller<'_>, message: Bytes) -> Result<RpcReply, Status> {
    let (request, principal): (pb::HashKvRequest, _) =
        decode_command(member, caller, Method::MaintenanceHashKv, message)?;
    member.linearize().await?;
    // Runs on the blocking pool, because it reads the whole history.
    let begun = Instant::now();
    let hashed = range::run_blocking(member, move |store| store.hash_kv(request.revision)).await;
    if hashed.is_ok() {
        member.counts.hash_kv_took.observe(begun.elapsed().as_secs_f64());
    }
    access::recheck(member, caller, Method::MaintenanceHashKv, &request, &principal)?;
    let (hash, _slot) = hashed?;
    reply(&pb::HashKvResponse {
        header: Some(member.header(hash.revision)),
        hash: hash.hash,
        compact_revision: hash.compacted,
        hash_revision: hash.at.0,
    })
}

pub async fn defragment(member: &Arc<Member>, caller: Caller<'_>, message: Bytes) -> Result<RpcReply, Status> {
    let _: pb::DefragmentRequest = decode(member, caller, Method::MaintenanceDefragment, message)?;
    defragment::on_request(member).await?;
    // etcd's response has no header.
    reply(&pb::DefragmentResponse { header: None })
}
