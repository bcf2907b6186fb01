//! The election service: the first in a [queue](super::wait_queue) leads, and its value is its proclamation.

use super::wait_queue::{self, LeaseState, Queue, QueueEntry, lease_or_new, while_renewing, without_code};
use super::{decode, decode_streamed, reply, require_leader};
use crate::access;
use crate::access::revocation::Guard;
use crate::member::Member;
use bytes::Bytes;
use prost::Message;
use quorate_edge::rpc::{Caller, Method, Outgoing, Reply};
use quorate_store::watch::{Header, Segments, WatchStream};
use quorate_types::proto::etcdserverpb::{self as etcd};
use quorate_types::proto::mvccpb::{KeyValue, event::EventType};
use quorate_types::proto::v3electionpb as pb;
use quorate_types::{Error, Status};
use std::future::poll_fn;
use std::sync::Arc;

/// Responds when the caller leads.
pub async fn campaign(member: &Arc<Member>, caller: Caller<'_>, message: Bytes) -> Result<Reply, Status> {
    let request: pb::CampaignRequest = decode(member, caller, Method::ElectionCampaign, message)?;
    let elected = async {
        let entry = QueueEntry::take(member, caller, &request.name, request.lease, Some(request.value)).await?;
        entry.wait().await?;
        let response = pb::CampaignResponse {
            header: Some(entry.header),
            leader: Some(pb::LeaderKey {
                name: request.name,
                key: entry.place.key.clone(),
                rev: entry.place.created,
                lease: entry.place.lease,
            }),
        };
        entry.keep();
        Ok(response)
    };
    reply(&elected.await.map_err(without_code)?)
}

/// Changes the leader's value.
pub async fn proclaim(member: &Arc<Member>, caller: Caller<'_>, message: Bytes) -> Result<Reply, Status> {
    let request: pb::ProclaimRequest = decode(member, caller, Method::ElectionProclaim, message)?;
    let leader = request.leader.ok_or(Error::LeaderFieldMissing)?;
    let proclaimed = async {
        let lease = lease_or_new(member, caller, leader.lease).await?;
        let put = etcd::PutRequest::new(leader.key.clone(), request.value, lease);
        let leads = etcd::Compare::created_at(leader.key, leader.rev);
        let txn = wait_queue::txn(Some(leads), vec![put.into()]);
        let write = wait_queue::write(member, caller, txn);
        let (response, lease_state) = while_renewing(member, caller, leader.lease, write).await?;
        if response.succeeded && lease_state != LeaseState::Ended {
            Ok(response.header)
        } else {
            Err(Error::ElectionNotLeader.into())
        }
    };
    let header = proclaimed.await.map_err(without_code)?;
    reply(&pb::ProclaimResponse { header })
}

/// Ends the caller's leadership. It is no error if the caller does not lead.
pub async fn resign(member: &Arc<Member>, caller: Caller<'_>, message: Bytes) -> Result<Reply, Status> {
    let request: pb::ResignRequest = decode(member, caller, Method::ElectionResign, message)?;
    let leader = request.leader.ok_or(Error::LeaderFieldMissing)?;
    let leads = etcd::Compare::created_at(leader.key.clone(), leader.rev);
    let delete = etcd::DeleteRangeRequest::single(leader.key);
    let txn = wait_queue::txn(Some(leads), vec![delete.into()]);
    let response = wait_queue::write(member, caller, txn).await.map_err(without_code)?;
    reply(&pb::ResignResponse {
        header: response.header,
    })
}

pub async fn leader(member: &Arc<Member>, caller: Caller<'_>, message: Bytes) -> Result<Reply, Status> {
    let request: pb::LeaderRequest = decode(member, caller, Method::ElectionLeader, message)?;
    let owner = Queue::of(&request.name).owner(member, caller).await;
    let (header, leader) = owner.map_err(without_code)?;
    let kv = Some(leader.ok_or(Error::ElectionNoLeader)?);
    let header = Some(header);
    reply(&pb::LeaderResponse { header, kv })
}

/// Sends the current leader's value, and then every change of it. It may skip leaders and values that were replaced at
/// once, but never the last one.
pub async fn observe(
    member: &Arc<Member>,
    caller: Caller<'_>,
    message: Bytes,
    outgoing: Outgoing,
) -> Result<(), Status> {
    let request: pb::LeaderRequest = decode_streamed(member, caller, Method::ElectionObserve, message).await?;
    let queue = Queue::of(&request.name);
    tokio::select! {
        ended = follow(member, caller, &queue, outgoing) => ended,
        lost = require_leader::lost(member, caller) => Err(lost),
    }
}

async fn follow(member: &Arc<Member>, caller: Caller<'_>, queue: &Queue, mut outgoing: Outgoing) -> Result<(), Status> {
    let mut guard = Guard::new(member, caller);
    outgoing.send_head()?;
    loop {
        let (header, leader) = queue.owner(member, caller).await.map_err(without_code)?;
        let Some(leader) = leader else {
            let mut candidates = Changes::of(member, caller, queue.puts_after(header.revision)).await?;
            candidates.next().await?;
            continue;
        };
        let create = etcd::WatchCreateRequest {
            key: leader.key.clone(),
            start_revision: header.revision + 1,
            ..Default::default()
        };
        let mut changes = Changes::of(member, caller, create).await?;
        send_leader(&mut outgoing, header, leader).await?;
        // `None`: the leader has resigned, or the changes were compacted before they could be read.
        while let Some((header, pairs)) = changes.next().await? {
            guard.check()?;
            for pair in pairs {
                send_leader(&mut outgoing, header, pair).await?;
            }
        }
    }
}

async fn send_leader(outgoing: &mut Outgoing, header: etcd::ResponseHeader, leader: KeyValue) -> Result<(), Status> {
    let response = pb::LeaderResponse {
        header: Some(header),
        kv: Some(leader),
    };
    outgoing.send(response.encode_to_vec()).await
}

/// The puts of a watcher, until the first deletion.
struct Changes<'a> {
    member: &'a Member,
    stream: WatchStream,
    is_finished: bool,
}

impl<'a> Changes<'a> {
    async fn of(member: &'a Member, caller: Caller<'_>, request: etcd::WatchCreateRequest) -> Result<Self, Status> {
        let mut stream = member.hub.stream();
        stream.set_principal(access::admit(member, caller, Method::Watch, &request).await?);
        stream.create(request);
        Ok(Self {
            member,
            stream,
            is_finished: false,
        })
    }

    async fn next(&mut self) -> Result<Option<(etcd::ResponseHeader, Vec<KeyValue>)>, Status> {
        while !self.is_finished {
            let next = poll_fn(|cx| self.stream.poll_next(cx)).await;
            let response = next.ok_or(Error::Stopped)?;
            // The caller reads the present leader instead, as after a compaction.
            if response.is_deferred() {
                break;
            }
            let header = Header {
                cluster_id: self.member.cluster.0,
                member_id: self.member.id.0,
                raft_term: self.member.node.term(),
            };
            let mut encoded = Segments::new();
            response.encode_grpc(&header, &mut encoded);
            // Behind the prefix of a gRPC message.
            let message = encoded.take().concat();
            let response = etcd::WatchResponse::decode(&message[5..]).map_err(|_| super::mismatched())?;
            let mut pairs = Vec::new();
            for event in response.events {
                if event.r#type() == EventType::Delete {
                    self.is_finished = true;
                    break;
                }
                pairs.extend(event.kv);
            }
            self.is_finished |= response.canceled;
            if !pairs.is_empty() {
                return Ok(Some((response.header.unwrap_or_default(), pairs)));
            }
        }
        Ok(None)
    }
}
