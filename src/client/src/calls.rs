//! The requests of the v3 API that have one response: the method of each, and whether it may be retried when the
//! outcome of an attempt is unknown. The table follows etcd's Go client.

use prost::Message;
use quorate_types::proto::etcdserverpb::*;
use quorate_types::proto::inspectpb as inspect;
use quorate_types::proto::quorate::{
    FollowRequest, FollowResponse, Replicate, ReplicationStatus, ReplicationStatusRequest,
};

/// A request that [`Client::send`](crate::Client::send) can send.
pub trait Call: Message + Clone + 'static {
    type Response: Message + Default + 'static;
    /// The path of the HTTP request.
    const PATH: &'static str;
    /// Whether a second execution does no harm.
    const IDEMPOTENT: bool;
}

/// A request whose response comes in parts. [`Client::stream`](crate::Client::stream) can send it.
pub trait StreamCall: Message + Clone + 'static {
    type Part: Message + Default + 'static;
    /// The path of the HTTP request.
    const PATH: &'static str;
}

impl StreamCall for SnapshotRequest {
    type Part = SnapshotResponse;
    const PATH: &'static str = "/etcdserverpb.Maintenance/Snapshot";
}

impl StreamCall for RangeRequest {
    type Part = RangeStreamResponse;
    const PATH: &'static str = "/etcdserverpb.KV/RangeStream";
}

impl StreamCall for FollowRequest {
    type Part = FollowResponse;
    const PATH: &'static str = "/quorate.Replication/Follow";
}

macro_rules! calls {
    ($($package:ident.$service:ident { $($method:ident($request:ty) -> $response:ty $(, $idempotent:ident)?;)* })*) => {
        $($(
            impl Call for $request {
                type Response = $response;
                const PATH: &'static str = concat!("/", stringify!($package), ".", stringify!($service), "/", stringify!($method));
                const IDEMPOTENT: bool = [$(stringify!($idempotent),)? ""].len() > 1;
            }
        )*)*
    };
}

calls! {
    etcdserverpb.KV {
        Range(RangeRequest) -> RangeResponse, idempotent;
        Put(PutRequest) -> PutResponse;
        DeleteRange(DeleteRangeRequest) -> DeleteRangeResponse;
        Txn(TxnRequest) -> TxnResponse;
        Compact(CompactionRequest) -> CompactionResponse;
    }
    etcdserverpb.Lease {
        LeaseGrant(LeaseGrantRequest) -> LeaseGrantResponse, idempotent;
        LeaseRevoke(LeaseRevokeRequest) -> LeaseRevokeResponse, idempotent;
        LeaseTimeToLive(LeaseTimeToLiveRequest) -> LeaseTimeToLiveResponse, idempotent;
        LeaseLeases(LeaseLeasesRequest) -> LeaseLeasesResponse, idempotent;
    }
    etcdserverpb.Cluster {
        MemberAdd(MemberAddRequest) -> MemberAddResponse;
        MemberRemove(MemberRemoveRequest) -> MemberRemoveResponse;
        MemberUpdate(MemberUpdateRequest) -> MemberUpdateResponse;
        MemberList(MemberListRequest) -> MemberListResponse, idempotent;
        MemberPromote(MemberPromoteRequest) -> MemberPromoteResponse;
    }
    etcdserverpb.Maintenance {
        Alarm(AlarmRequest) -> AlarmResponse, idempotent;
        Status(StatusRequest) -> StatusResponse, idempotent;
        Defragment(DefragmentRequest) -> DefragmentResponse;
        Hash(HashRequest) -> HashResponse, idempotent;
        HashKV(HashKvRequest) -> HashKvResponse, idempotent;
        MoveLeader(MoveLeaderRequest) -> MoveLeaderResponse, idempotent;
        Downgrade(DowngradeRequest) -> DowngradeResponse;
    }
    etcdserverpb.Auth {
        AuthEnable(AuthEnableRequest) -> AuthEnableResponse;
        AuthDisable(AuthDisableRequest) -> AuthDisableResponse;
        AuthStatus(AuthStatusRequest) -> AuthStatusResponse;
        Authenticate(AuthenticateRequest) -> AuthenticateResponse;
        UserAdd(AuthUserAddRequest) -> AuthUserAddResponse;
        UserGet(AuthUserGetRequest) -> AuthUserGetResponse, idempotent;
        UserList(AuthUserListRequest) -> AuthUserListResponse, idempotent;
        UserDelete(AuthUserDeleteRequest) -> AuthUserDeleteResponse;
        UserChangePassword(AuthUserChangePasswordRequest) -> AuthUserChangePasswordResponse;
        UserGrantRole(AuthUserGrantRoleRequest) -> AuthUserGrantRoleResponse;
        UserRevokeRole(AuthUserRevokeRoleRequest) -> AuthUserRevokeRoleResponse;
        RoleAdd(AuthRoleAddRequest) -> AuthRoleAddResponse;
        RoleGet(AuthRoleGetRequest) -> AuthRoleGetResponse, idempotent;
        RoleList(AuthRoleListRequest) -> AuthRoleListResponse, idempotent;
        RoleDelete(AuthRoleDeleteRequest) -> AuthRoleDeleteResponse;
        RoleGrantPermission(AuthRoleGrantPermissionRequest) -> AuthRoleGrantPermissionResponse;
        RoleRevokePermission(AuthRoleRevokePermissionRequest) -> AuthRoleRevokePermissionResponse;
    }
    quorate.Replication {
        Status(ReplicationStatusRequest) -> ReplicationStatus, idempotent;
        Replicate(Replicate) -> ReplicationStatus, idempotent;
    }
    inspectpb.Inspect {
        Overview(inspect::OverviewRequest) -> inspect::OverviewResponse, idempotent;
        Activity(inspect::ActivityRequest) -> inspect::ActivityResponse, idempotent;
        Usage(inspect::UsageRequest) -> inspect::UsageResponse, idempotent;
        List(inspect::ListRequest) -> inspect::ListResponse, idempotent;
        History(inspect::HistoryRequest) -> inspect::HistoryResponse, idempotent;
        Leases(inspect::LeasesRequest) -> inspect::LeasesResponse, idempotent;
        Limits(inspect::LimitsRequest) -> inspect::LimitsResponse, idempotent;
        SetLimits(inspect::SetLimitsRequest) -> inspect::LimitsResponse, idempotent;
        LogLevel(inspect::LogLevelRequest) -> inspect::LogLevelResponse, idempotent;
        ReportBackup(inspect::ReportBackupRequest) -> inspect::ReportBackupResponse, idempotent;
    }
}
