//! The permissions that requests require: etcd's rules, in one table of all methods.

use quorate_edge::rpc::Method;
use quorate_types::LeaseId;
use quorate_types::proto::etcdserverpb::{self as pb, alarm_request::AlarmAction};
use quorate_types::proto::grpc::{health::v1 as health, reflection::v1 as reflection};
use quorate_types::proto::{inspectpb as inspect, quorate as wire, v3electionpb as election, v3lockpb as lock};

use super::key_ranges::{Access, Keys, RangePermission};

/// The identity or permissions that a request requires.
#[derive(Debug, PartialEq, Eq)]
pub enum Requirement {
    /// Nothing: callers without a user may do this, too.
    Nothing,
    /// A user with all of these permissions. Without any, every user may do this.
    Permissions(Vec<RangePermission>),
    /// A user whose permissions are current. The handler leaves out the keys that the user may not read.
    ReadableKeys,
    /// As `ReadableKeys`, or as `Administration`, so that managing users does not lock root out of the overview.
    ReadableKeysOrAdministration,
    /// A user with this access to all keys of these leases.
    LeaseKeys(Access, Vec<LeaseId>),
    /// A valid token or certificate. It need not name a user, so that monitoring needs no account.
    Credentials,
    /// The role `root`, because the request concerns the whole store, the cluster or the users.
    Administration,
    /// To be this user, or the role `root`.
    User(String),
    /// To have this role, or the role `root`.
    Role(String),
}

/// Whether callers may do this without a user, and even with a token that is not valid.
pub fn is_open(method: Method) -> bool {
    matches!(
        method,
        Method::AuthAuthenticate
            | Method::HealthCheck
            | Method::HealthList
            | Method::HealthWatch
            | Method::ReflectionV1
            | Method::ReflectionV1Alpha
    )
}

/// A decoded request.
pub trait Request {
    /// Called for the methods that [`Requirement::of`] leaves to their requests. A request without a derivation of its
    /// own is for administrators only, so a derivation that was forgotten opens no gap.
    fn requirement(&self) -> Requirement {
        Requirement::Administration
    }
}

macro_rules! decided_by_method {
    ($($request:ty,)*) => { $(impl Request for $request {})* };
}

decided_by_method! {
    pb::CompactionRequest,
    pb::DefragmentRequest,
    pb::SnapshotRequest,
    pb::HashKvRequest,
    pb::LeaseGrantRequest,
    pb::MemberAddRequest,
    pb::MemberListRequest,
    pb::MemberPromoteRequest,
    pb::MemberRemoveRequest,
    pb::MemberUpdateRequest,
    pb::MoveLeaderRequest,
    pb::StatusRequest,
    pb::HashRequest,
    pb::DowngradeRequest,
    health::HealthCheckRequest,
    health::HealthListRequest,
    pb::AuthEnableRequest,
    pb::AuthDisableRequest,
    pb::AuthStatusRequest,
    pb::AuthenticateRequest,
    pb::AuthUserAddRequest,
    pb::AuthUserListRequest,
    pb::AuthUserDeleteRequest,
    pb::AuthUserChangePasswordRequest,
    pb::AuthUserGrantRoleRequest,
    pb::AuthUserRevokeRoleRequest,
    pb::AuthRoleAddRequest,
    pb::AuthRoleListRequest,
    pb::AuthRoleDeleteRequest,
    pb::AuthRoleGrantPermissionRequest,
    pb::AuthRoleRevokePermissionRequest,
    reflection::ServerReflectionRequest,
    wire::ReplicationStatusRequest,
    wire::FollowRequest,
    wire::Replicate,
    inspect::OverviewRequest,
    inspect::ActivityRequest,
    inspect::UsageRequest,
    inspect::ListRequest,
    inspect::LeasesRequest,
    inspect::LimitsRequest,
    inspect::SetLimitsRequest,
    inspect::LogLevelRequest,
    inspect::ReportBackupRequest,
}

macro_rules! checked_step_by_step {
    ($($request:ty,)*) => {
        $(impl Request for $request {
            fn requirement(&self) -> Requirement {
                Requirement::Nothing
            }
        })*
    };
}

// These are executed as transactions and reads with the permissions of the caller, and each of them is checked.
checked_step_by_step! {
    lock::LockRequest,
    lock::UnlockRequest,
    election::CampaignRequest,
    election::ProclaimRequest,
    election::LeaderRequest,
    election::ResignRequest,
}

impl Requirement {
    pub fn of(method: Method, request: &impl Request) -> Requirement {
        match method {
            Method::KvPut
            | Method::KvRange
            | Method::KvRangeStream
            | Method::KvTxn
            | Method::KvDeleteRange
            | Method::Watch
            | Method::LeaseRevoke
            | Method::LeaseKeepAlive
            | Method::LeaseTimeToLive
            | Method::LeaseLeases
            | Method::MaintenanceAlarm
            | Method::AuthUserGet
            | Method::AuthRoleGet
            | Method::ElectionCampaign
            | Method::ElectionProclaim
            | Method::ElectionLeader
            | Method::ElectionObserve
            | Method::ElectionResign
            | Method::InspectHistory
            | Method::LockLock
            | Method::LockUnlock => request.requirement(),

            Method::LeaseGrant => Requirement::Permissions(Vec::new()),
            Method::ClusterMemberList | Method::MaintenanceStatus => Requirement::Credentials,
            Method::InspectOverview => Requirement::ReadableKeysOrAdministration,
            Method::InspectActivity
            | Method::InspectUsage
            | Method::InspectList
            | Method::InspectLimits
            | Method::InspectLeases => Requirement::ReadableKeys,

            Method::KvCompact
            | Method::ClusterMemberAdd
            | Method::ClusterMemberRemove
            | Method::ClusterMemberUpdate
            | Method::ClusterMemberPromote
            | Method::MaintenanceDefragment
            | Method::MaintenanceHash
            | Method::MaintenanceHashKv
            | Method::MaintenanceSnapshot
            | Method::MaintenanceMoveLeader
            | Method::MaintenanceDowngrade
            | Method::ReplicationStatus
            | Method::ReplicationFollow
            | Method::ReplicationReplicate
            | Method::InspectSetLimits
            | Method::InspectLogLevel
            | Method::InspectReportBackup
            | Method::AuthEnable
            | Method::AuthDisable
            | Method::AuthUserAdd
            | Method::AuthUserList
            | Method::AuthUserDelete
            | Method::AuthUserChangePassword
            | Method::AuthUserGrantRole
            | Method::AuthUserRevokeRole
            | Method::AuthRoleAdd
            | Method::AuthRoleList
            | Method::AuthRoleDelete
            | Method::AuthRoleGrantPermission
            | Method::AuthRoleRevokePermission => Requirement::Administration,

            Method::AuthStatus
            | Method::AuthAuthenticate
            | Method::HealthCheck
            | Method::HealthList
            | Method::HealthWatch
            | Method::ReflectionV1
            | Method::ReflectionV1Alpha => Requirement::Nothing,
        }
    }
}

/// Requests that touch keys.
impl<R: Keys> Request for R {
    fn requirement(&self) -> Requirement {
        let mut permissions = Vec::new();
        self.append_permissions(&mut permissions);
        Requirement::Permissions(permissions)
    }
}

impl Request for pb::LeaseRevokeRequest {
    fn requirement(&self) -> Requirement {
        Requirement::LeaseKeys(Access::Write, vec![LeaseId(self.id)])
    }
}

impl Request for pb::LeaseKeepAliveRequest {
    fn requirement(&self) -> Requirement {
        Requirement::LeaseKeys(Access::Write, vec![LeaseId(self.id)])
    }
}

impl Request for pb::LeaseTimeToLiveRequest {
    fn requirement(&self) -> Requirement {
        Requirement::LeaseKeys(Access::Read, Vec::from_iter(self.keys.then_some(LeaseId(self.id))))
    }
}

/// The request names no leases, so its response is checked, too.
impl Request for pb::LeaseLeasesRequest {
    fn requirement(&self) -> Requirement {
        Requirement::Permissions(Vec::new())
    }
}

impl Request for pb::LeaseLeasesResponse {
    fn requirement(&self) -> Requirement {
        Requirement::LeaseKeys(
            Access::Read,
            self.leases.iter().map(|lease| LeaseId(lease.id)).collect(),
        )
    }
}

/// Users may see themselves.
impl Request for pb::AuthUserGetRequest {
    fn requirement(&self) -> Requirement {
        Requirement::User(self.name.clone())
    }
}

/// Users may see the roles that they have.
impl Request for pb::AuthRoleGetRequest {
    fn requirement(&self) -> Requirement {
        Requirement::Role(self.role.clone())
    }
}

/// Every user may list the alarms.
impl Request for pb::AlarmRequest {
    fn requirement(&self) -> Requirement {
        match self.action() {
            AlarmAction::Get => Requirement::Credentials,
            AlarmAction::Activate | AlarmAction::Deactivate => Requirement::Administration,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_types::proto::etcdserverpb::AlarmType;

    fn of(method: Method, request: &impl Request) -> Requirement {
        Requirement::of(method, request)
    }

    const ANY: &pb::StatusRequest = &pb::StatusRequest {};

    /// Compaction, alarms and the member list had no check in etcd (CVE-2026-33413).
    #[test]
    fn whole_stores_and_clusters_are_for_administrators() {
        for method in [
            Method::KvCompact,
            Method::MaintenanceHash,
            Method::MaintenanceHashKv,
            Method::MaintenanceSnapshot,
            Method::MaintenanceDefragment,
            Method::MaintenanceMoveLeader,
            Method::ClusterMemberAdd,
            Method::ClusterMemberRemove,
            Method::AuthUserAdd,
        ] {
            assert_eq!(of(method, ANY), Requirement::Administration, "{method:?}");
        }
        assert_eq!(of(Method::LeaseGrant, ANY), Requirement::Permissions(Vec::new()));
        for method in [Method::ClusterMemberList, Method::MaintenanceStatus] {
            assert_eq!(of(method, ANY), Requirement::Credentials, "{method:?}");
        }
        for method in [Method::HealthCheck, Method::AuthAuthenticate] {
            assert_eq!(of(method, ANY), Requirement::Nothing, "{method:?}");
        }
    }

    #[test]
    fn a_request_that_derives_nothing_is_for_administrators() {
        for method in [Method::KvPut, Method::LockLock] {
            assert_eq!(of(method, ANY), Requirement::Administration, "{method:?}");
        }
    }

    #[test]
    fn alarms_may_be_read_by_every_user() {
        let alarm = |action: AlarmAction| pb::AlarmRequest {
            action: action as i32,
            member_id: 0,
            alarm: AlarmType::Nospace as i32,
        };
        let requirement = |action| of(Method::MaintenanceAlarm, &alarm(action));
        assert_eq!(requirement(AlarmAction::Get), Requirement::Credentials);
        assert_eq!(requirement(AlarmAction::Activate), Requirement::Administration);
        assert_eq!(requirement(AlarmAction::Deactivate), Requirement::Administration);
    }
}
