//! Everything that a server tells its clients, as lines that can be compared.

use std::time::Duration;

use prost::Message;
use quorate_kit::Node;
use quorate_kit::background::wait_for;
use quorate_kit::rpc::Rpc;
use quorate_kit::wait::until;
use quorate_types::proto::etcdserverpb::*;

/// The first one is root's.
pub const PASSWORDS: [&str; 2] = ["one", "two"];

pub fn call<A: Message + Default>(rpc: &Rpc, method: &str, request: &impl Message) -> Result<A, String> {
    let rpc = rpc.clone();
    let path = format!("/etcdserverpb.{method}");
    let bytes = request.encode_to_vec();
    let response = wait_for(async move { rpc.unary_bytes(&path, bytes.into()).await });
    response
        .map(|bytes| A::decode(bytes).unwrap())
        .map_err(|status| status.message().to_owned())
}

pub fn log_in(node: &Node, user: &str, password: &str) -> Option<Rpc> {
    let rpc = node.rpc();
    let request = AuthenticateRequest {
        name: user.into(),
        password: password.into(),
    };
    let response: AuthenticateResponse = call(&rpc, "Auth/Authenticate", &request).ok()?;
    Some(rpc.with_token(&response.token))
}

/// Also works while authentication is off.
pub fn as_root(node: &Node) -> Rpc {
    log_in(node, "root", PASSWORDS[0]).unwrap_or_else(|| node.rpc())
}

/// Starts a stopped etcd and clears its alarms, with which it is not healthy and may refuse reads.
pub fn restart(etcd: &mut Node) {
    etcd.relaunch();
    let raised: AlarmResponse = until("etcd to apply its log", Duration::from_secs(60), || {
        etcd.assert_alive();
        call(&as_root(etcd), "Maintenance/Alarm", &AlarmRequest::default()).ok()
    });
    for AlarmMember { member_id, alarm } in raised.alarms {
        let action = alarm_request::AlarmAction::Deactivate as i32;
        call::<()>(
            &as_root(etcd),
            "Maintenance/Alarm",
            &AlarmRequest {
                action,
                member_id,
                alarm,
            },
        )
        .unwrap();
    }
}

/// Leaves authentication off.
pub fn served(node: &Node, with_v2: bool) -> Vec<String> {
    let root = as_root(node);
    let mut lines = [history(&root), leases(&root), users(node, &root)].concat();
    // Unlike etcd, Quorate applies v3 authentication to v2 requests.
    call::<()>(&root, "Auth/AuthDisable", &()).unwrap();
    // Without the store's index, which each start of etcd increases.
    lines.extend(with_v2.then(|| super::v2_keys(node).1["node"]["nodes"].to_string()));
    lines
}

fn history(root: &Rpc) -> Vec<String> {
    let at = |revision| {
        let all = RangeRequest {
            key: "\0".into(),
            range_end: "\0".into(),
            revision,
            ..Default::default()
        };
        call::<RangeResponse>(root, "KV/Range", &all)
    };
    let revisions = 1..=at(0).unwrap().header.unwrap().revision;
    revisions
        .map(|revision| format!("revision {revision}: {:?}", at(revision).map(|range| range.kvs)))
        .collect()
}

fn leases(root: &Rpc) -> Vec<String> {
    let mut list: LeaseLeasesResponse = call(root, "Lease/LeaseLeases", &()).unwrap();
    list.leases.sort_by_key(|lease| lease.id);
    let line = |LeaseStatus { id }| {
        let request = LeaseTimeToLiveRequest { id, keys: true };
        let mut lease: LeaseTimeToLiveResponse = call(root, "Lease/LeaseTimeToLive", &request).unwrap();
        lease.keys.sort();
        format!("lease {id}: {} s, {:?}", lease.granted_ttl, lease.keys)
    };
    list.leases.into_iter().map(line).collect()
}

fn users(node: &Node, root: &Rpc) -> Vec<String> {
    let mut lines = Vec::new();
    for name in call::<AuthUserListResponse>(root, "Auth/UserList", &()).unwrap().users {
        let logins = PASSWORDS.map(|password| log_in(node, &name, password).is_some());
        let user = call::<AuthUserGetResponse>(root, "Auth/UserGet", &AuthUserGetRequest { name: name.clone() });
        lines.push(format!(
            "user {name}: {:?}, logins {logins:?}",
            user.map(|user| user.roles)
        ));
    }
    let roles = call::<AuthRoleListResponse>(root, "Auth/RoleList", &()).unwrap().roles;
    // etcd 3.4 shows root's permissions differently.
    for role in roles.into_iter().filter(|role| role != "root") {
        let found = call::<AuthRoleGetResponse>(root, "Auth/RoleGet", &AuthRoleGetRequest { role: role.clone() });
        lines.push(format!("role {role}: {:?}", found.map(|found| found.perm)));
    }
    lines
}
