//! etcd's rules for users and roles, and the authorization of commands when they are applied.

use quorate_types::proto::authpb::permission::Type;
use quorate_types::proto::etcdserverpb as pb;
use quorate_types::proto::etcdserverpb::request_op::Request;
use quorate_types::proto::quorate as wire;
use quorate_types::proto::quorate::auth_write::Change;
use quorate_types::{Error as ApiError, KeyRange};

use super::*;
use crate::backend::SystemWrite;
use crate::command::{AUTH_KNOWN, Command, Principal};
use crate::tables::Tables;

/// The tables and all records that were written.
#[derive(Default)]
struct World {
    tables: Tables,
    records: Vec<SystemWrite>,
}

fn user_add(name: &str) -> Change {
    Change::UserAdd(wire::AuthUserAdd {
        name: name.into(),
        password: format!("hash of {name}").into(),
        no_password: false,
    })
}

fn grant(name: &str, role: &str) -> Change {
    Change::UserGrant(wire::AuthUserRole {
        name: name.into(),
        role: role.into(),
    })
}

fn revoke(name: &str, role: &str) -> Change {
    Change::UserRevoke(wire::AuthUserRole {
        name: name.into(),
        role: role.into(),
    })
}

fn permission(role: &str, kind: Type, key: &'static str, end: &'static str) -> wire::AuthRolePermission {
    wire::AuthRolePermission {
        role: role.into(),
        permission: kind as i32,
        key: key.into(),
        range_end: end.into(),
    }
}

fn role_add(name: &str) -> Change {
    Change::RoleAdd(wire::AuthRoleAdd { name: name.into() })
}

fn role_delete(name: &str) -> Change {
    Change::RoleDelete(wire::AuthRoleDelete { name: name.into() })
}

fn user_delete(name: &str) -> Change {
    Change::UserDelete(wire::AuthUserDelete { name: name.into() })
}

fn password(name: &str, hash: &'static str) -> Change {
    Change::UserPassword(wire::AuthUserPassword {
        name: name.into(),
        password: hash.into(),
    })
}

fn enable() -> Change {
    Change::Enable(wire::AuthEnable {
        token_key: "a key".into(),
    })
}

fn disable() -> Change {
    Change::Disable(wire::AuthDisable {})
}

impl World {
    fn run(&mut self, change: Change) -> Result<(), ApiError> {
        let before = self.records.len();
        let result = self.tables.auth.run(change, &mut self.records);
        assert!(
            result.is_ok() || self.records.len() == before,
            "what is refused writes nothing"
        );
        result
    }

    /// Root, and `alice` who may read `a` to `c` and write `b`, at a level at which users count.
    fn enabled() -> Self {
        let mut world = Self::default();
        world.tables.members.raise_level(AUTH_KNOWN, &mut world.records);
        for change in [
            user_add("root"),
            grant("root", "root"),
            user_add("alice"),
            role_add("some"),
            Change::RoleGrant(permission("some", Type::Read, "a", "d")),
            Change::RoleGrant(permission("some", Type::Write, "b", "")),
            grant("alice", "some"),
            enable(),
        ] {
            world.run(change).unwrap();
        }
        world
    }

    fn user(&self, name: &'static str) -> Principal {
        Principal::User {
            name: name.into(),
            auth_revision: self.tables.auth.revision(),
        }
    }

    fn authorize(&mut self, principal: &Principal, command: &Command) -> Result<(), ApiError> {
        self.tables.authorize(principal, command)
    }
}

fn put(key: &'static str, lease: i64) -> Command {
    Command::Put(put_request(key, lease))
}

fn put_request(key: &'static str, lease: i64) -> pb::PutRequest {
    pb::PutRequest {
        key: key.into(),
        lease,
        ..Default::default()
    }
}

#[test]
fn refusals_are_etcds() {
    let mut world = World::default();
    assert_eq!(world.run(enable()), Err(ApiError::RootUserNotExist));
    world.run(user_add("root")).unwrap();
    assert_eq!(world.run(enable()), Err(ApiError::RootRoleNotExist));
    assert_eq!(world.run(grant("root", "nope")), Err(ApiError::RoleNotFound));
    world.run(grant("root", "root")).unwrap();
    world.run(enable()).unwrap();
    for (change, refusal) in [
        (user_add(""), ApiError::UserEmpty),
        (user_add("root"), ApiError::UserExists),
        (user_delete("root"), ApiError::InvalidAuthManagement),
        (user_delete("nope"), ApiError::UserNotFound),
        (password("nope", ""), ApiError::UserNotFound),
        (grant("nope", "root"), ApiError::UserNotFound),
        (revoke("root", "root"), ApiError::InvalidAuthManagement),
        (revoke("root", "other"), ApiError::RoleNotGranted),
        (revoke("nope", "root"), ApiError::UserNotFound),
        (role_add(""), ApiError::RoleEmpty),
        (role_delete("root"), ApiError::InvalidAuthManagement),
        (role_delete("nope"), ApiError::RoleNotFound),
        (
            Change::RoleGrant(permission("nope", Type::Read, "a", "")),
            ApiError::RoleNotFound,
        ),
        (
            Change::RoleRevoke(permission("nope", Type::Read, "a", "")),
            ApiError::RoleNotFound,
        ),
    ] {
        assert_eq!(world.run(change.clone()), Err(refusal), "{change:?}");
    }
    world.run(role_add("r")).unwrap();
    assert_eq!(world.run(role_add("r")), Err(ApiError::RoleExists));
    assert_eq!(
        world.run(Change::RoleRevoke(permission("r", Type::Read, "a", ""))),
        Err(ApiError::PermissionNotGranted)
    );
    world.run(disable()).unwrap();
    world.run(revoke("root", "root")).unwrap();
    world.run(user_delete("root")).unwrap();
}

/// etcd accepted ranges without keys (etcd#15619).
#[test]
fn empty_permission_range_is_refused() {
    let mut world = World::default();
    world.run(role_add("r")).unwrap();
    for (key, end) in [("", ""), ("", "\0"), ("b", "b"), ("b", "a")] {
        let granted = world.run(Change::RoleGrant(permission("r", Type::Read, key, end)));
        assert_eq!(granted, Err(ApiError::InvalidAuthManagement), "{key:?} {end:?}");
    }
    for (key, end) in [("b", ""), ("b", "c"), ("b", "\0"), ("\0", "\0")] {
        world
            .run(Change::RoleGrant(permission("r", Type::Read, key, end)))
            .unwrap();
    }
}

#[test]
fn only_effective_changes_count() {
    let mut world = World::default();
    let mut revisions = vec![world.tables.auth.revision()];
    for change in [
        user_add("root"),
        grant("root", "root"),
        grant("root", "root"),
        enable(),
        enable(),
        password("root", "other"),
        disable(),
        disable(),
    ] {
        world.run(change).unwrap();
        revisions.push(world.tables.auth.revision());
    }
    assert_eq!(revisions, [1, 2, 3, 3, 3, 3, 4, 5, 5]);
}

#[test]
fn permissions_are_replaced_and_sorted() {
    let mut world = World::default();
    world.run(role_add("r")).unwrap();
    for (kind, key, end) in [
        (Type::Read, "b", ""),
        (Type::Read, "a", "c"),
        (Type::Read, "b", "x"),
        (Type::Readwrite, "b", "x"),
    ] {
        world.run(Change::RoleGrant(permission("r", kind, key, end))).unwrap();
    }
    let shown = |world: &World| -> Vec<_> {
        let granted = world.tables.auth.permissions("r").unwrap();
        granted
            .into_iter()
            .map(|one| (one.perm_type, one.key, one.range_end))
            .collect()
    };
    let row = |kind: i32, key: &'static str, end: &'static str| (kind, Bytes::from(key), Bytes::from(end));
    assert_eq!(shown(&world), [row(0, "a", "c"), row(0, "b", ""), row(2, "b", "x")]);
    world
        .run(Change::RoleRevoke(permission("r", Type::Read, "b", "x")))
        .unwrap();
    assert_eq!(shown(&world).len(), 2);
    assert_eq!(world.tables.auth.permissions("nope"), None);
}

#[test]
fn permissions_follow_every_change() {
    let mut world = World::enabled();
    let key = |key: &'static str| KeyRange::single(key.into());
    let permissions = |world: &World| world.tables.auth.user_permissions(b"alice").unwrap();
    let first = permissions(&world);
    assert!(first.may_read(&key("a")) && !first.may_write(&key("a")));
    assert!(first.may_write(&key("b")) && !first.is_root);
    assert!(Arc::ptr_eq(&first, &permissions(&world)), "computed once");
    world
        .run(Change::RoleRevoke(permission("some", Type::Write, "b", "")))
        .unwrap();
    assert!(!permissions(&world).may_write(&key("b")));
    world.run(role_delete("some")).unwrap();
    assert!(!permissions(&world).may_read(&key("a")) && permissions(&world).roles.is_empty());
    world.run(grant("alice", "root")).unwrap();
    assert!(permissions(&world).is_root && permissions(&world).may_write(&KeyRange::all()));
    world.run(user_delete("alice")).unwrap();
    assert_eq!(world.tables.auth.user_permissions(b"alice"), None);
}

/// A token names the revision of its user's password, so a user that is created again must not get the old one.
#[test]
fn a_password_never_has_an_earlier_revision_again() {
    let mut world = World::enabled();
    let revision = |world: &World| match world.tables.auth.password("alice") {
        Some(Password::Hash(_, revision)) => revision,
        _ => panic!("alice has a password"),
    };
    let mut seen = vec![revision(&world)];
    world.run(password("alice", "x")).unwrap();
    seen.push(revision(&world));
    world.run(user_delete("alice")).unwrap();
    world.run(user_add("alice")).unwrap();
    seen.push(revision(&world));
    assert!(seen.is_sorted_by(|before, after| before < after), "{seen:?}");
}

#[test]
fn commands_are_authorized_again_when_they_are_applied() {
    let mut world = World::enabled();
    let alice = world.user("alice");
    let compact = Command::Compact(pb::CompactionRequest::default());
    world.authorize(&alice, &put("b", 0)).unwrap();
    assert_eq!(world.authorize(&alice, &compact), Err(ApiError::PermissionDenied));
    world.authorize(&world.user("root"), &compact).unwrap();
    // A member that was late let it in without a user.
    assert_eq!(
        world.authorize(&Principal::Unnamed, &put("b", 0)),
        Err(ApiError::UserEmpty)
    );
    assert_eq!(world.authorize(&Principal::Unnamed, &compact), Err(ApiError::UserEmpty));
    world.authorize(&Principal::Member, &compact).unwrap();
    let expiry = |expired_in_term| Command::LeaseRevoke(wire::LeaseRevoke { id: 1, expired_in_term });
    world.authorize(&Principal::Unnamed, &expiry(3)).unwrap();
    assert_eq!(
        world.authorize(&Principal::Unnamed, &expiry(0)),
        Err(ApiError::UserEmpty)
    );

    world.run(user_add("bob")).unwrap();
    assert_eq!(world.authorize(&alice, &put("b", 0)), Err(ApiError::AuthOldRevision));
    let alice = world.user("alice");
    world.authorize(&alice, &put("b", 0)).unwrap();
    world.run(user_delete("alice")).unwrap();
    let late = world.user("alice");
    assert_eq!(world.authorize(&late, &put("b", 0)), Err(ApiError::PermissionDenied));
    assert_eq!(world.authorize(&late, &compact), Err(ApiError::UserNotFound));
    world.run(disable()).unwrap();
    world.authorize(&Principal::Unnamed, &compact).unwrap();
    world.authorize(&late, &put("b", 0)).unwrap();
}

/// A user who attaches a key to a lease must be able to revoke it. In a transaction, etcd did not check that
/// (CVE-2026-44283).
#[test]
fn a_lease_with_foreign_keys_is_closed() {
    let mut world = World::enabled();
    world.tables.leases.grant(7, 60, &mut world.records).unwrap();
    let alice = world.user("alice");
    let put_in_txn = |lease| {
        let op = |request| pb::RequestOp { request: Some(request) };
        let inner = pb::TxnRequest {
            failure: vec![op(Request::RequestPut(put_request("b", lease)))],
            ..Default::default()
        };
        Command::Txn(pb::TxnRequest {
            success: vec![op(Request::RequestTxn(inner))],
            ..Default::default()
        })
    };
    let revoke = Command::LeaseRevoke(wire::LeaseRevoke {
        id: 7,
        expired_in_term: 0,
    });
    for command in [put("b", 7), put_in_txn(7), revoke.clone()] {
        world.authorize(&alice, &command).unwrap();
    }
    world.tables.leases.attach(b"b", 7);
    world.authorize(&alice, &put("b", 7)).unwrap();
    // Root attaches a key that alice may not write, after alice's right was remembered.
    world.authorize(&world.user("root"), &put("z", 7)).unwrap();
    world.tables.leases.attach(b"z", 7);
    for command in [put("b", 7), put_in_txn(7), revoke.clone()] {
        assert_eq!(world.authorize(&alice, &command), Err(ApiError::PermissionDenied));
    }
    world.authorize(&alice, &put("b", 0)).unwrap();
    world.authorize(&Principal::Member, &revoke).unwrap();
}

#[test]
fn imported_users_count_once_all_members_know_them() {
    let mut world = World::enabled();
    world.tables.members = Default::default();
    assert_eq!(world.tables.auth_in_force(), 0);
    world.authorize(&Principal::Unnamed, &put("b", 0)).unwrap();
    world.tables.members.raise_level(AUTH_KNOWN, &mut world.records);
    assert_eq!(world.tables.auth_in_force(), world.tables.auth.revision());
    assert_eq!(
        world.authorize(&Principal::Unnamed, &put("b", 0)),
        Err(ApiError::UserEmpty)
    );
}

#[test]
fn records_read_back_as_the_state_that_wrote_them() {
    let mut world = World::enabled();
    world.run(password("alice", "other")).unwrap();
    world.run(user_add("gone")).unwrap();
    world.run(user_delete("gone")).unwrap();
    let mut last = BTreeMap::new();
    for (table, name, value) in &world.records {
        last.insert((*table, name.clone()), value.clone());
    }
    let mut restored = Auth::default();
    let mut exported = Vec::new();
    for ((table, name), value) in last {
        let (Some(value), true) = (value, matches!(table, SystemTable::Auth | SystemTable::Secret)) else {
            continue;
        };
        assert!(restored.restore(table, &name, &value.encode()), "{name:?}");
        if table == SystemTable::Auth {
            exported.push(name);
        }
    }
    assert!(restored == world.tables.auth);
    // Snapshots for clients have exactly these.
    assert_eq!(
        exported,
        [
            "auth/authEnabled",
            "auth/authRevision",
            "authRoles/some",
            "authUsers/alice",
            "authUsers/root"
        ]
    );
    assert!(!restored.restore(SystemTable::Auth, b"authUsers/x", b"\xff"));
    assert!(!restored.restore(SystemTable::Secret, b"x", b""));
    assert!(restored.restore(SystemTable::Auth, b"auth/later", b"anything"));
}

#[test]
fn debug_and_traces_never_show_passwords() {
    let world = World::enabled();
    let shown = format!("{:?}", world.tables.auth);
    assert!(
        shown.contains("alice") && !shown.contains("hash of") && !shown.contains("a key"),
        "{shown}"
    );
}

#[test]
fn users_of_the_v2_api_change_one_step_at_a_time() {
    let mut world = World::default();
    let write = |version, name: &str, value: Option<&'static str>| {
        Change::V2Users(wire::V2UsersWrite {
            version,
            records: vec![wire::V2UsersRecord {
                name: name.into(),
                value: value.map(Into::into),
            }],
        })
    };
    let v2_write = |users_version| {
        Command::V2Write(wire::V2Write {
            users_version,
            ..Default::default()
        })
    };
    world.run(write(0, "users/a", Some("1"))).unwrap();
    assert_eq!(
        world.run(write(0, "users/b", Some("2"))),
        Err(ApiError::AuthOldRevision),
        "the member had read an older state"
    );
    world.run(write(1, "enabled", Some("true"))).unwrap();
    // A member that does not know this yet has authorized nothing.
    for (authorized_by, expected) in [(0, Err(ApiError::AuthOldRevision)), (2, Ok(()))] {
        assert_eq!(world.authorize(&Principal::Unnamed, &v2_write(authorized_by)), expected);
    }
    world.run(write(2, "users/a", None)).unwrap();
    assert_eq!(world.tables.auth.v2.below("users/").count(), 0);
    world.run(write(3, "enabled", Some("false"))).unwrap();
    assert_eq!(world.authorize(&Principal::Unnamed, &v2_write(0)), Ok(()));
    assert_eq!(
        world.authorize(&Principal::Unnamed, &v2_write(3)),
        Err(ApiError::AuthOldRevision)
    );
}
