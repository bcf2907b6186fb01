//! The path of each method that has one.

use quorate_edge::rpc::Method;

/// Where the gateway is, and where older versions of etcd had it.
pub const PREFIXES: [&str; 3] = ["/v3/", "/v3beta/", "/v3alpha/"];

/// The method behind a path.
pub fn method(path: &str) -> Option<Method> {
    let below = PREFIXES.iter().find_map(|prefix| path.strip_prefix(prefix))?;
    Some(match below {
        "kv/range" => Method::KvRange,
        "kv/put" => Method::KvPut,
        "kv/deleterange" => Method::KvDeleteRange,
        "kv/txn" => Method::KvTxn,
        "kv/compaction" => Method::KvCompact,
        "watch" => Method::Watch,
        "lease/grant" => Method::LeaseGrant,
        "lease/revoke" | "kv/lease/revoke" => Method::LeaseRevoke,
        "lease/keepalive" => Method::LeaseKeepAlive,
        "lease/timetolive" | "kv/lease/timetolive" => Method::LeaseTimeToLive,
        "lease/leases" | "kv/lease/leases" => Method::LeaseLeases,
        "cluster/member/add" => Method::ClusterMemberAdd,
        "cluster/member/remove" => Method::ClusterMemberRemove,
        "cluster/member/update" => Method::ClusterMemberUpdate,
        "cluster/member/list" => Method::ClusterMemberList,
        "cluster/member/promote" => Method::ClusterMemberPromote,
        "maintenance/alarm" => Method::MaintenanceAlarm,
        "maintenance/status" => Method::MaintenanceStatus,
        "maintenance/defragment" => Method::MaintenanceDefragment,
        "maintenance/hash" => Method::MaintenanceHash,
        "maintenance/hashkv" => Method::MaintenanceHashKv,
        "maintenance/snapshot" => Method::MaintenanceSnapshot,
        "maintenance/transfer-leadership" => Method::MaintenanceMoveLeader,
        "maintenance/downgrade" => Method::MaintenanceDowngrade,
        "auth/enable" => Method::AuthEnable,
        "auth/disable" => Method::AuthDisable,
        "auth/status" => Method::AuthStatus,
        "auth/authenticate" => Method::AuthAuthenticate,
        "auth/user/add" => Method::AuthUserAdd,
        "auth/user/get" => Method::AuthUserGet,
        "auth/user/list" => Method::AuthUserList,
        "auth/user/delete" => Method::AuthUserDelete,
        "auth/user/changepw" => Method::AuthUserChangePassword,
        "auth/user/grant" => Method::AuthUserGrantRole,
        "auth/user/revoke" => Method::AuthUserRevokeRole,
        "auth/role/add" => Method::AuthRoleAdd,
        "auth/role/get" => Method::AuthRoleGet,
        "auth/role/list" => Method::AuthRoleList,
        "auth/role/delete" => Method::AuthRoleDelete,
        "auth/role/grant" => Method::AuthRoleGrantPermission,
        "auth/role/revoke" => Method::AuthRoleRevokePermission,
        "election/campaign" => Method::ElectionCampaign,
        "election/proclaim" => Method::ElectionProclaim,
        "election/leader" => Method::ElectionLeader,
        "election/observe" => Method::ElectionObserve,
        "election/resign" => Method::ElectionResign,
        "lock/lock" => Method::LockLock,
        "lock/unlock" => Method::LockUnlock,
        "inspect/overview" => Method::InspectOverview,
        "inspect/activity" => Method::InspectActivity,
        "inspect/usage" => Method::InspectUsage,
        "inspect/list" => Method::InspectList,
        "inspect/history" => Method::InspectHistory,
        "inspect/leases" => Method::InspectLeases,
        "inspect/limits" => Method::InspectLimits,
        "inspect/setlimits" => Method::InspectSetLimits,
        "inspect/loglevel" => Method::InspectLogLevel,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn older_clients_find_their_paths() {
        for path in ["/v3/kv/range", "/v3beta/kv/range", "/v3alpha/kv/range"] {
            assert_eq!(method(path), Some(Method::KvRange));
        }
        for path in [
            "/v3",
            "/v3/",
            "/v3/kv/range/",
            "/v4/kv/range",
            "/v3/v3/kv/range",
            "/v3/kv/Range",
        ] {
            assert_eq!(method(path), None, "{path}");
        }
    }
}
