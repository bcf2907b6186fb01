//! Every RPC of the client port, as one closed enum. Routing, metrics and permission tables use it as their index,
//! never the path that a client sent.

/// How many messages flow each way.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Kind {
    Unary,
    ServerStream,
    Bidi,
}

macro_rules! methods {
    ($($variant:ident = $kind:ident, $service:literal, $method:literal;)*) => {
        /// One RPC. Paths are compared in this order, so frequent RPCs come first.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
        pub enum Method { $($variant,)* }

        impl Method {
            /// Every RPC; `Method::ALL[m.index()] == m`.
            pub const ALL: &[Method] = &[$(Method::$variant,)*];

            /// The RPC of exactly this path. A path without its leading slash belongs to no RPC.
            pub fn from_path(path: &str) -> Option<Method> {
                match path {
                    $(concat!("/", $service, "/", $method) => Some(Method::$variant),)*
                    _ => None,
                }
            }

            pub const fn kind(self) -> Kind {
                match self { $(Method::$variant => Kind::$kind,)* }
            }

            /// The full service name, such as `etcdserverpb.KV`.
            pub const fn service(self) -> &'static str {
                match self { $(Method::$variant => $service,)* }
            }

            pub const fn name(self) -> &'static str {
                match self { $(Method::$variant => $method,)* }
            }

            /// The `:path` of its calls.
            pub const fn path(self) -> &'static str {
                match self { $(Method::$variant => concat!("/", $service, "/", $method),)* }
            }
        }
    };
}

methods! {
    KvPut = Unary, "etcdserverpb.KV", "Put";
    KvRange = Unary, "etcdserverpb.KV", "Range";
    KvTxn = Unary, "etcdserverpb.KV", "Txn";
    LeaseKeepAlive = Bidi, "etcdserverpb.Lease", "LeaseKeepAlive";
    Watch = Bidi, "etcdserverpb.Watch", "Watch";
    KvDeleteRange = Unary, "etcdserverpb.KV", "DeleteRange";
    LeaseGrant = Unary, "etcdserverpb.Lease", "LeaseGrant";
    LeaseRevoke = Unary, "etcdserverpb.Lease", "LeaseRevoke";
    KvRangeStream = ServerStream, "etcdserverpb.KV", "RangeStream";
    KvCompact = Unary, "etcdserverpb.KV", "Compact";
    LeaseTimeToLive = Unary, "etcdserverpb.Lease", "LeaseTimeToLive";
    LeaseLeases = Unary, "etcdserverpb.Lease", "LeaseLeases";
    ClusterMemberAdd = Unary, "etcdserverpb.Cluster", "MemberAdd";
    ClusterMemberRemove = Unary, "etcdserverpb.Cluster", "MemberRemove";
    ClusterMemberUpdate = Unary, "etcdserverpb.Cluster", "MemberUpdate";
    ClusterMemberList = Unary, "etcdserverpb.Cluster", "MemberList";
    ClusterMemberPromote = Unary, "etcdserverpb.Cluster", "MemberPromote";
    MaintenanceAlarm = Unary, "etcdserverpb.Maintenance", "Alarm";
    MaintenanceStatus = Unary, "etcdserverpb.Maintenance", "Status";
    MaintenanceDefragment = Unary, "etcdserverpb.Maintenance", "Defragment";
    MaintenanceHash = Unary, "etcdserverpb.Maintenance", "Hash";
    MaintenanceHashKv = Unary, "etcdserverpb.Maintenance", "HashKV";
    MaintenanceSnapshot = ServerStream, "etcdserverpb.Maintenance", "Snapshot";
    MaintenanceMoveLeader = Unary, "etcdserverpb.Maintenance", "MoveLeader";
    MaintenanceDowngrade = Unary, "etcdserverpb.Maintenance", "Downgrade";
    AuthEnable = Unary, "etcdserverpb.Auth", "AuthEnable";
    AuthDisable = Unary, "etcdserverpb.Auth", "AuthDisable";
    AuthStatus = Unary, "etcdserverpb.Auth", "AuthStatus";
    AuthAuthenticate = Unary, "etcdserverpb.Auth", "Authenticate";
    AuthUserAdd = Unary, "etcdserverpb.Auth", "UserAdd";
    AuthUserGet = Unary, "etcdserverpb.Auth", "UserGet";
    AuthUserList = Unary, "etcdserverpb.Auth", "UserList";
    AuthUserDelete = Unary, "etcdserverpb.Auth", "UserDelete";
    AuthUserChangePassword = Unary, "etcdserverpb.Auth", "UserChangePassword";
    AuthUserGrantRole = Unary, "etcdserverpb.Auth", "UserGrantRole";
    AuthUserRevokeRole = Unary, "etcdserverpb.Auth", "UserRevokeRole";
    AuthRoleAdd = Unary, "etcdserverpb.Auth", "RoleAdd";
    AuthRoleGet = Unary, "etcdserverpb.Auth", "RoleGet";
    AuthRoleList = Unary, "etcdserverpb.Auth", "RoleList";
    AuthRoleDelete = Unary, "etcdserverpb.Auth", "RoleDelete";
    AuthRoleGrantPermission = Unary, "etcdserverpb.Auth", "RoleGrantPermission";
    AuthRoleRevokePermission = Unary, "etcdserverpb.Auth", "RoleRevokePermission";
    HealthCheck = Unary, "grpc.health.v1.Health", "Check";
    HealthList = Unary, "grpc.health.v1.Health", "List";
    HealthWatch = ServerStream, "grpc.health.v1.Health", "Watch";
    ElectionCampaign = Unary, "v3electionpb.Election", "Campaign";
    ElectionProclaim = Unary, "v3electionpb.Election", "Proclaim";
    ElectionLeader = Unary, "v3electionpb.Election", "Leader";
    ElectionObserve = ServerStream, "v3electionpb.Election", "Observe";
    ElectionResign = Unary, "v3electionpb.Election", "Resign";
    LockLock = Unary, "v3lockpb.Lock", "Lock";
    LockUnlock = Unary, "v3lockpb.Lock", "Unlock";
    ReplicationStatus = Unary, "quorate.Replication", "Status";
    ReplicationFollow = ServerStream, "quorate.Replication", "Follow";
    ReplicationReplicate = Unary, "quorate.Replication", "Replicate";
    InspectOverview = Unary, "inspectpb.Inspect", "Overview";
    InspectActivity = Unary, "inspectpb.Inspect", "Activity";
    InspectUsage = Unary, "inspectpb.Inspect", "Usage";
    InspectList = Unary, "inspectpb.Inspect", "List";
    InspectHistory = Unary, "inspectpb.Inspect", "History";
    InspectLeases = Unary, "inspectpb.Inspect", "Leases";
    InspectLimits = Unary, "inspectpb.Inspect", "Limits";
    InspectSetLimits = Unary, "inspectpb.Inspect", "SetLimits";
    InspectLogLevel = Unary, "inspectpb.Inspect", "LogLevel";
    InspectReportBackup = Unary, "inspectpb.Inspect", "ReportBackup";
    ReflectionV1 = Bidi, "grpc.reflection.v1.ServerReflection", "ServerReflectionInfo";
    ReflectionV1Alpha = Bidi, "grpc.reflection.v1alpha.ServerReflection", "ServerReflectionInfo";
}

impl Method {
    /// Position in [`Method::ALL`], for tables that are indexed instead of hashed.
    pub const fn index(self) -> usize {
        self as usize
    }

    /// Whether a call waits for as long as its client wants.
    pub const fn is_long_lived(self) -> bool {
        use Method::*;
        matches!(
            self,
            Watch | HealthWatch | ElectionObserve | ElectionCampaign | LockLock | LeaseKeepAlive
        ) || self.is_reflection()
    }

    /// Whether the method changes nothing, so that it can run a second time. A transaction may write.
    pub const fn only_reads(self) -> bool {
        use Method::*;
        matches!(
            self,
            KvRange
                | LeaseTimeToLive
                | LeaseLeases
                | ClusterMemberList
                | MaintenanceStatus
                | MaintenanceHash
                | MaintenanceHashKv
                | AuthStatus
                | AuthUserGet
                | AuthUserList
                | AuthRoleGet
                | AuthRoleList
                | ElectionLeader
                | ReplicationStatus
                | InspectOverview
                | InspectActivity
                | InspectUsage
                | InspectList
                | InspectHistory
                | InspectLeases
                | InspectLimits
        )
    }

    /// Whether it only reads, and a small request can get a large response.
    pub const fn has_large_responses(self) -> bool {
        use Method::*;
        matches!(
            self,
            KvRange | InspectActivity | InspectUsage | InspectList | InspectHistory | InspectLeases
        )
    }

    /// Whether this RPC tells clients which services and messages there are.
    pub const fn is_reflection(self) -> bool {
        matches!(self, Method::ReflectionV1 | Method::ReflectionV1Alpha)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_method_is_found_by_its_path() {
        assert_eq!(Method::ALL.len(), 67);
        for (index, method) in Method::ALL.iter().enumerate() {
            assert_eq!(method.index(), index);
            assert_eq!(Method::from_path(method.path()), Some(*method));
            assert_eq!(method.path(), format!("/{}/{}", method.service(), method.name()));
        }
    }

    /// In grpc-go, a `:path` without its leading slash passed path-based authorization (CVE-2026-33186).
    #[test]
    fn path_without_slash_reaches_no_handler() {
        for method in Method::ALL {
            assert_eq!(Method::from_path(&method.path()[1..]), None);
            assert_eq!(Method::from_path(&format!("/{}", method.path())), None);
            assert_eq!(Method::from_path(&format!("{}/", method.path())), None);
        }
    }

    #[test]
    fn kinds_are_those_of_the_service_definitions() {
        let streams: Vec<_> = Method::ALL
            .iter()
            .filter(|m| m.kind() != Kind::Unary)
            .map(|m| m.name())
            .collect();
        assert_eq!(
            streams,
            [
                "LeaseKeepAlive",
                "Watch",
                "RangeStream",
                "Snapshot",
                "Watch",
                "Observe",
                "Follow",
                "ServerReflectionInfo",
                "ServerReflectionInfo"
            ]
        );
    }
}
