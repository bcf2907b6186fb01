//! Random requests to etcd, many of which it refuses.

use std::collections::HashMap;

use bytes::Bytes;
use quorate_kit::Node;
use quorate_kit::rpc::Rpc;
use quorate_types::proto::authpb::Permission;
use quorate_types::proto::etcdserverpb::compare::{CompareResult, TargetUnion};
use quorate_types::proto::etcdserverpb::request_op::Request;
use quorate_types::proto::etcdserverpb::*;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::query;
use super::served::{PASSWORDS, as_root, call, log_in};

const KEYS: [&str; 6] = ["a/1", "a/2", "a/3", "b/1", "b/2", "c"];
const RANGES: [(&str, &str); 5] = [("a/", "a0"), ("b/", "b0"), ("a/2", "b/2"), ("b", "\0"), ("c", "")];
const USERS: [&str; 3] = ["ann", "bob", "cat"];
const ROLES: [&str; 3] = ["x", "y", "z"];

pub struct Requests {
    pub random: StdRng,
    /// Kept for a while, because a JWT carries the auth revision of its login.
    logins: HashMap<&'static str, Rpc>,
    revision: i64,
}

/// A refusal is part of the history. The harness shows the output of a test that fails.
fn send(rpc: &Rpc, method: &str, request: impl prost::Message + std::fmt::Debug) {
    let result = call::<()>(rpc, method, &request);
    println!("{request:?}: {result:?}");
}

impl Requests {
    pub fn new(seed: u64) -> Self {
        Self {
            random: StdRng::seed_from_u64(seed),
            logins: HashMap::new(),
            revision: 1,
        }
    }

    pub fn pick<T: Copy>(&mut self, of: &[T]) -> T {
        of[self.random.random_range(0..of.len())]
    }

    pub fn one_in(&mut self, count: u32) -> bool {
        self.random.random_ratio(1, count)
    }

    pub fn set_up(&mut self, node: &Node) {
        let rpc = node.rpc();
        for (user, role) in [("root", "root"), ("ann", "x"), ("bob", "y")] {
            send(&rpc, "Auth/RoleAdd", AuthRoleAddRequest { name: role.into() });
            send(
                &rpc,
                "Auth/UserAdd",
                AuthUserAddRequest {
                    name: user.into(),
                    password: PASSWORDS[0].into(),
                    ..Default::default()
                },
            );
            send(
                &rpc,
                "Auth/UserGrantRole",
                AuthUserGrantRoleRequest {
                    user: user.into(),
                    role: role.into(),
                },
            );
        }
        for id in 1..=2 {
            send(&rpc, "Lease/LeaseGrant", LeaseGrantRequest { id, ttl: 9000 });
        }
        for _ in 0..8 {
            send(&rpc, "Auth/RoleGrantPermission", self.grant());
            send(&rpc, "KV/Put", self.put());
        }
        if !self.one_in(5) {
            send(&rpc, "Auth/AuthEnable", AuthEnableRequest {});
        }
    }

    pub fn send_one(&mut self, node: &Node) {
        let rpc = self.caller(node);
        let id = self.random.random_range(1..=3);
        match self.random.random_range(0..40) {
            0..9 => send(&rpc, "KV/Put", self.put()),
            9..13 => send(&rpc, "KV/DeleteRange", self.delete()),
            13..21 => send(&rpc, "KV/Txn", self.txn()),
            21..23 => send(&rpc, "Lease/LeaseGrant", LeaseGrantRequest { id, ttl: 9000 + id }),
            23..25 => send(&rpc, "Lease/LeaseRevoke", LeaseRevokeRequest { id }),
            25 => {
                self.revision += id;
                send(
                    &rpc,
                    "KV/Compact",
                    CompactionRequest {
                        revision: self.revision,
                        physical: true,
                    },
                );
            }
            26..29 => self.alarm(&as_root(node)),
            29..36 => self.change_users(&rpc),
            _ if node.config.binary.is_34() => self.v2(node),
            _ => {}
        }
    }

    fn caller(&mut self, node: &Node) -> Rpc {
        let user = self.pick(&["root", "root", "root", "ann", "ann", "bob", "bob", "cat"]);
        print!("{user}: ");
        if !self.one_in(4) || !self.logins.contains_key(user) {
            let login = PASSWORDS.iter().find_map(|password| log_in(node, user, password));
            self.logins.insert(user, login.unwrap_or_else(|| node.rpc()));
        }
        self.logins[user].clone()
    }

    fn range(&mut self) -> (Bytes, Bytes) {
        let (key, end) = if self.one_in(3) {
            self.pick(&RANGES)
        } else {
            (self.pick(&KEYS), "")
        };
        (key.into(), end.into())
    }

    fn put(&mut self) -> PutRequest {
        let ignore_value = self.one_in(10);
        let repeats = if ignore_value { 0 } else { self.pick(&[1, 1, 1, 200]) };
        PutRequest {
            key: self.pick(&KEYS).into(),
            value: self.random.random::<u16>().to_string().repeat(repeats).into(),
            lease: self.pick(&[0, 0, 0, 0, 1, 2, 3]),
            prev_kv: self.one_in(5),
            ignore_value,
            ignore_lease: false,
        }
    }

    fn delete(&mut self) -> DeleteRangeRequest {
        let (key, range_end) = self.range();
        DeleteRangeRequest {
            key,
            range_end,
            prev_kv: self.one_in(4),
        }
    }

    fn txn(&mut self) -> TxnRequest {
        let exists = Compare {
            key: self.pick(&KEYS).into(),
            result: CompareResult::Greater as i32,
            target_union: Some(TargetUnion::Version(0)),
            ..Default::default()
        };
        TxnRequest {
            compare: self.one_in(2).then_some(exists).into_iter().collect(),
            success: (0..self.pick(&[1, 2])).map(|_| self.operation()).collect(),
            failure: (0..self.pick(&[0, 1])).map(|_| self.operation()).collect(),
        }
    }

    fn operation(&mut self) -> RequestOp {
        let request = match self.random.random_range(0..12) {
            0..6 => Request::RequestPut(self.put()),
            6..8 => Request::RequestDeleteRange(self.delete()),
            8 => Request::RequestTxn(self.txn()),
            _ => {
                let (key, range_end) = self.range();
                Request::RequestRange(RangeRequest {
                    key,
                    range_end,
                    revision: self.pick(&[0, 0, 1, 9999]),
                    ..Default::default()
                })
            }
        };
        RequestOp { request: Some(request) }
    }

    fn alarm(&mut self, root: &Rpc) {
        let raised = call::<AlarmResponse>(root, "Maintenance/Alarm", &AlarmRequest::default())
            .unwrap()
            .alarms;
        let (action, alarm) = match raised.iter().map(|raised| raised.alarm).max() {
            Some(alarm) if !self.one_in(5) => (alarm_request::AlarmAction::Deactivate, alarm),
            _ => (
                alarm_request::AlarmAction::Activate,
                self.pick(&[AlarmType::Nospace, AlarmType::Nospace, AlarmType::Corrupt]) as i32,
            ),
        };
        send(
            root,
            "Maintenance/Alarm",
            AlarmRequest {
                action: action as i32,
                member_id: 7,
                alarm,
            },
        );
    }

    fn grant(&mut self) -> AuthRoleGrantPermissionRequest {
        let (key, end) = self.pick(&RANGES);
        AuthRoleGrantPermissionRequest {
            name: self.pick(&ROLES).into(),
            perm: Some(Permission {
                perm_type: self.pick(&[0, 1, 2, 2]),
                key: key.into(),
                range_end: end.into(),
            }),
        }
    }

    fn change_users(&mut self, rpc: &Rpc) {
        let [name, role, password] = [self.pick(&USERS), self.pick(&ROLES), self.pick(&PASSWORDS)].map(String::from);
        let (key, end) = self.pick(&RANGES);
        match self.random.random_range(0..14) {
            0 | 1 => send(
                rpc,
                "Auth/UserAdd",
                AuthUserAddRequest {
                    name,
                    password,
                    ..Default::default()
                },
            ),
            2 => send(rpc, "Auth/UserDelete", AuthUserDeleteRequest { name }),
            3 => send(
                rpc,
                "Auth/UserChangePassword",
                AuthUserChangePasswordRequest {
                    name,
                    password,
                    ..Default::default()
                },
            ),
            4 | 5 => send(rpc, "Auth/UserGrantRole", AuthUserGrantRoleRequest { user: name, role }),
            6 => send(rpc, "Auth/UserRevokeRole", AuthUserRevokeRoleRequest { name, role }),
            7 => send(rpc, "Auth/RoleAdd", AuthRoleAddRequest { name: role }),
            8 => send(rpc, "Auth/RoleDelete", AuthRoleDeleteRequest { role }),
            9 => send(rpc, "Auth/RoleGrantPermission", self.grant()),
            10 => send(
                rpc,
                "Auth/RoleRevokePermission",
                AuthRoleRevokePermissionRequest {
                    role,
                    key: key.into(),
                    range_end: end.into(),
                },
            ),
            11 => send(rpc, "Auth/AuthDisable", AuthDisableRequest {}),
            _ => send(rpc, "Auth/AuthEnable", AuthEnableRequest {}),
        }
    }

    fn v2(&mut self, node: &Node) {
        let key = self.pick(&KEYS);
        let value = self.random.random::<u16>();
        match self.random.random_range(0..5) {
            0 => drop(query(node, "DELETE", key)),
            1 => drop(query(node, "POST", &format!("queue?value={value}"))),
            // etcd refuses the peer URL when it applies the entry, so the v2 index stays.
            2 => send(
                &as_root(node),
                "Cluster/MemberAdd",
                MemberAddRequest {
                    peer_ur_ls: vec![node.config.peer_url()],
                    is_learner: true,
                },
            ),
            _ => drop(query(node, "PUT", &format!("{key}?value={value}"))),
        }
    }
}
