//! What the audit log records of each request of the v3 API.

use bytes::Bytes;
use prost::Message;
use quorate_edge::rpc::Method;
use quorate_store::command::{Command, Outcome, Reply};
use quorate_store::event::EventBatch;
use quorate_types::proto::etcdserverpb::{self as pb, request_op::Request};
use quorate_types::proto::{inspectpb as inspect, v3electionpb as election, v3lockpb as lock};

use super::audit::{Audit, Entry, Line};
use super::wire::{field, fields, integer};

/// Lines for a transaction that was refused. It has had no effect, and may have any number of operations.
const REFUSED_OPS_MAX: usize = 16;

/// `response` is the start of the encoded response; `None` if there is none.
pub fn write(audit: &Audit, entry: &Entry<'_>, method: Method, request: &Bytes, response: Option<&[u8]>) {
    audit.write(entry, operation(method), |line| {
        // A request that can't be decoded has no fields.
        let _ = details(line, method, request.clone(), response.unwrap_or_default());
    });
}

/// Writes the line of a request that was refused before it was read.
pub fn write_unread(audit: &Audit, entry: &Entry<'_>, method: Method) {
    audit.write(entry, operation(method), |_| {});
}

fn operation(method: Method) -> [&'static str; 2] {
    [method.service().rsplit('.').next().unwrap_or_default(), method.name()]
}

pub fn write_revocation(audit: &Audit, entry: &Entry<'_>, lease: i64, deleted: &EventBatch) {
    audit.write(entry, operation(Method::LeaseRevoke), |line| {
        line.id("lease", lease as u64);
        line.list("keys", deleted.events.iter().map(|event| &event.key));
        line.number("deleted", deleted.events.len() as i64);
    });
}

impl Audit {
    /// Records a command that this member has proposed for its own purposes, if it concerns keys or an alarm.
    pub fn own_command(&self, command: &Command, outcome: &Outcome) {
        let entry = Entry::internal(Some(outcome.revision.0));
        match (command, &outcome.result) {
            (Command::Compact(request), Ok(_)) => self.write(&entry, operation(Method::KvCompact), |line| {
                line.number("compact_revision", request.revision);
            }),
            (Command::LeaseRevoke(revoke), Ok(_)) => self.write(&entry, operation(Method::LeaseRevoke), |line| {
                line.id("lease", revoke.id as u64);
            }),
            (Command::Txn(txn), Ok(Reply::Txn(response))) => {
                write_txn(self, &entry, txn, Some(&response.encode_to_vec()), false);
            }
            (Command::AlarmSet(set), Ok(_)) => self.write(&entry, operation(Method::MaintenanceAlarm), |line| {
                let alarm = pb::AlarmType::try_from(set.alarm).unwrap_or_default();
                line.text("action", if set.active { b"ACTIVATE" } else { b"DEACTIVATE" });
                line.text("alarm", alarm.as_str_name().as_bytes());
            }),
            _ => {}
        }
    }
}

/// Writes a line for each operation that was executed. Without a response, it writes those of both branches.
pub fn write_txn(audit: &Audit, entry: &Entry<'_>, txn: &pb::TxnRequest, response: Option<&[u8]>, is_refused: bool) {
    let mut left = if is_refused { REFUSED_OPS_MAX } else { usize::MAX };
    let before = left;
    write_ops(audit, entry, txn, response, &mut left);
    // Only its comparisons have read something.
    if left == before && audit.wants(entry, true) {
        audit.write(&entry.of_read(), ["KV", "Txn"], |line| {
            if let Some(compare) = txn.compare.first() {
                line.range(&compare.key, &compare.range_end);
            }
        });
    }
}

fn write_ops(audit: &Audit, entry: &Entry<'_>, txn: &pb::TxnRequest, response: Option<&[u8]>, left: &mut usize) {
    let branches: [&[_]; 2] = match response.map(|response| integer(response, 2).is_some()) {
        Some(true) => [&txn.success, &[]],
        Some(false) => [&[], &txn.failure],
        None => [&txn.success, &txn.failure],
    };
    let mut responses = fields(response.unwrap_or_default()).filter(|(number, _)| *number == 3);
    for op in branches.into_iter().flatten() {
        let response = responses.next().and_then(|(_, op)| Some(fields(op).next()?.1));
        match &op.request {
            _ if *left == 0 => return,
            Some(Request::RequestRange(range)) if audit.wants(entry, true) => {
                audit.write(&entry.of_read(), ["Txn", "Range"], |line| {
                    line.range(&range.key, &range.range_end)
                });
            }
            Some(Request::RequestPut(request)) => audit.write(entry, ["Txn", "Put"], |line| put(line, request)),
            Some(Request::RequestDeleteRange(request)) => audit.write(entry, ["Txn", "DeleteRange"], |line| {
                delete(line, request, response.unwrap_or_default());
            }),
            Some(Request::RequestTxn(nested)) => {
                write_ops(audit, entry, nested, response, left);
                continue;
            }
            Some(Request::RequestRange(_)) | None => continue,
        }
        *left -= 1;
    }
}

fn put(line: &mut Line<'_>, request: &pb::PutRequest) {
    line.text("key", &request.key);
    line.id("lease", request.lease as u64);
    if request.ignore_lease {
        line.flag("ignore_lease");
    }
}

fn delete(line: &mut Line<'_>, request: &pb::DeleteRangeRequest, response: &[u8]) {
    line.range(&request.key, &request.range_end);
    line.number("deleted", integer(response, 2).unwrap_or_default());
}

fn details(line: &mut Line<'_>, method: Method, request: Bytes, response: &[u8]) -> Result<(), prost::DecodeError> {
    use Method::*;
    let mut text = |name, text: &str| line.text(name, text.as_bytes());
    match method {
        KvPut => put(line, &pb::PutRequest::decode(request)?),
        KvDeleteRange => delete(line, &pb::DeleteRangeRequest::decode(request)?, response),
        KvRange | KvRangeStream => {
            let request = pb::RangeRequest::decode(request)?;
            line.range(&request.key, &request.range_end);
        }
        KvCompact => line.number("compact_revision", pb::CompactionRequest::decode(request)?.revision),
        LeaseGrant => line.id("lease", integer(response, 2).unwrap_or_default() as u64),
        LeaseRevoke => line.id("lease", pb::LeaseRevokeRequest::decode(request)?.id as u64),
        LeaseTimeToLive => line.id("lease", pb::LeaseTimeToLiveRequest::decode(request)?.id as u64),
        LockLock => line.text("key", &lock::LockRequest::decode(request)?.name),
        LockUnlock => line.text("key", &lock::UnlockRequest::decode(request)?.key),
        ElectionCampaign => line.text("key", &election::CampaignRequest::decode(request)?.name),
        ElectionLeader | ElectionObserve => line.text("key", &election::LeaderRequest::decode(request)?.name),
        ElectionProclaim => line.text(
            "key",
            &election::ProclaimRequest::decode(request)?
                .leader
                .unwrap_or_default()
                .key,
        ),
        ElectionResign => line.text(
            "key",
            &election::ResignRequest::decode(request)?.leader.unwrap_or_default().key,
        ),

        ClusterMemberAdd => {
            let request = pb::MemberAddRequest::decode(request)?;
            let id = field(response, 2).and_then(|member| integer(member, 1));
            line.id("member", id.unwrap_or(0) as u64);
            line.peer_urls(&request.peer_ur_ls);
            if request.is_learner {
                line.flag("learner");
            }
        }
        ClusterMemberRemove => line.id("member", pb::MemberRemoveRequest::decode(request)?.id),
        ClusterMemberUpdate => {
            let request = pb::MemberUpdateRequest::decode(request)?;
            line.id("member", request.id);
            line.peer_urls(&request.peer_ur_ls);
        }
        ClusterMemberPromote => line.id("member", pb::MemberPromoteRequest::decode(request)?.id),
        MaintenanceMoveLeader => line.id("member", pb::MoveLeaderRequest::decode(request)?.target_id),
        MaintenanceAlarm => {
            let request = pb::AlarmRequest::decode(request)?;
            text("action", request.action().as_str_name());
            text("alarm", request.alarm().as_str_name());
        }
        MaintenanceDowngrade => text("action", pb::DowngradeRequest::decode(request)?.action().as_str_name()),

        AuthAuthenticate => text("target_user", &pb::AuthenticateRequest::decode(request)?.name),
        AuthUserAdd => text("target_user", &pb::AuthUserAddRequest::decode(request)?.name),
        AuthUserGet => text("target_user", &pb::AuthUserGetRequest::decode(request)?.name),
        AuthUserDelete => text("target_user", &pb::AuthUserDeleteRequest::decode(request)?.name),
        AuthUserChangePassword => text("target_user", &pb::AuthUserChangePasswordRequest::decode(request)?.name),
        AuthUserGrantRole => {
            let request = pb::AuthUserGrantRoleRequest::decode(request)?;
            text("target_user", &request.user);
            text("role", &request.role);
        }
        AuthUserRevokeRole => {
            let request = pb::AuthUserRevokeRoleRequest::decode(request)?;
            text("target_user", &request.name);
            text("role", &request.role);
        }
        AuthRoleAdd => text("role", &pb::AuthRoleAddRequest::decode(request)?.name),
        AuthRoleGet => text("role", &pb::AuthRoleGetRequest::decode(request)?.role),
        AuthRoleDelete => text("role", &pb::AuthRoleDeleteRequest::decode(request)?.role),
        AuthRoleGrantPermission => {
            let request = pb::AuthRoleGrantPermissionRequest::decode(request)?;
            let permission = request.perm.unwrap_or_default();
            text("role", &request.name);
            text("permission", permission.perm_type().as_str_name());
            line.range(&permission.key, &permission.range_end);
        }
        AuthRoleRevokePermission => {
            let request = pb::AuthRoleRevokePermissionRequest::decode(request)?;
            text("role", &request.role);
            line.range(&request.key, &request.range_end);
        }

        InspectUsage => line.text("key", &inspect::UsageRequest::decode(request)?.prefix),
        InspectList => line.text("key", &inspect::ListRequest::decode(request)?.prefix),
        InspectHistory => line.text("key", &inspect::HistoryRequest::decode(request)?.key),
        InspectSetLimits => {
            let request = inspect::SetLimitsRequest::decode(request)?;
            text("action", if request.delete { "DELETE" } else { "SET" });
            line.optional("owner", request.owner.as_bytes());
            line.list("limits", request.limits.iter().map(described));
        }
        InspectLogLevel => text("level", &inspect::LogLevelRequest::decode(request)?.level),
        _ => {}
    }
    Ok(())
}

/// As in `/shop/ bytes=1000 keys=10`.
fn described(limit: &inspect::Limit) -> String {
    let figures = [
        ("bytes", limit.bytes),
        ("keys", limit.keys),
        ("rate", limit.requests_per_second),
        ("leases", limit.leases),
        ("watchers", limit.watchers),
    ];
    let given = figures
        .into_iter()
        .filter_map(|(name, figure)| Some(format!(" {name}={}", figure?)));
    String::from_utf8_lossy(&limit.name).into_owned() + &String::from_iter(given)
}
