//! Cluster membership. [`member_changes`] makes the changes. Headers have no revision, because membership is not part
//! of the store's history.

use super::{decode_command, reply};
use crate::access;
use crate::member::Member;
use crate::member_changes;
use bytes::Bytes;
use quorate_edge::rpc::{Caller, Method, Reply as RpcReply};
use quorate_types::proto::etcdserverpb as pb;
use quorate_types::{Revision, Status};
use std::sync::Arc;

pub async fn member_list(member: &Arc<Member>, caller: Caller<'_>, message: Bytes) -> Result<RpcReply, Status> {
    let (request, principal): (pb::MemberListRequest, _) =
        decode_command(member, caller, Method::ClusterMemberList, message)?;
    if request.linearizable {
        member.linearize().await?;
    }
    let members = member.node.members();
    access::recheck(member, caller, Method::ClusterMemberList, &request, &principal)?;
    reply(&pb::MemberListResponse {
        header: header(member),
        members,
    })
}

pub async fn member_add(member: &Arc<Member>, caller: Caller<'_>, message: Bytes) -> Result<RpcReply, Status> {
    let (request, principal): (pb::MemberAddRequest, _) =
        decode_command(member, caller, Method::ClusterMemberAdd, message)?;
    let peer_urls = member_changes::stored_urls(&request.peer_ur_ls)?;
    let (added, members) = member_changes::add(member, &principal, peer_urls, request.is_learner).await?;
    reply(&pb::MemberAddResponse {
        header: header(member),
        member: Some(added),
        members,
    })
}

pub async fn member_remove(member: &Arc<Member>, caller: Caller<'_>, message: Bytes) -> Result<RpcReply, Status> {
    let (pb::MemberRemoveRequest { id }, principal) =
        decode_command(member, caller, Method::ClusterMemberRemove, message)?;
    let members = member_changes::remove(member, &principal, id).await?;
    reply(&pb::MemberRemoveResponse {
        header: header(member),
        members,
    })
}

/// Refuses invalid URLs. etcd accepts any text here, and then every other member panics.
pub async fn member_update(member: &Arc<Member>, caller: Caller<'_>, message: Bytes) -> Result<RpcReply, Status> {
    let (request, principal): (pb::MemberUpdateRequest, _) =
        decode_command(member, caller, Method::ClusterMemberUpdate, message)?;
    let peer_urls = member_changes::stored_urls(&request.peer_ur_ls)?;
    let members = member_changes::update(member, &principal, request.id, peer_urls).await?;
    reply(&pb::MemberUpdateResponse {
        header: header(member),
        members,
    })
}

pub async fn member_promote(member: &Arc<Member>, caller: Caller<'_>, message: Bytes) -> Result<RpcReply, Status> {
    let (pb::MemberPromoteRequest { id }, principal) =
        decode_command(member, caller, Method::ClusterMemberPromote, message)?;
    let members = member_changes::promote(member, &principal, id).await?;
    reply(&pb::MemberPromoteResponse {
        header: header(member),
        members,
    })
}

fn header(member: &Member) -> Option<pb::ResponseHeader> {
    Some(member.header(Revision(0)))
}
