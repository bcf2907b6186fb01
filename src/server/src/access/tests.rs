//! Tests of authorization.

use quorate_store::tables::auth::Auth;
use quorate_types::proto::authpb::permission::Type;
use quorate_types::proto::quorate::auth_write::Change;
use quorate_types::proto::quorate::{AuthRoleAdd, AuthRolePermission, AuthUserAdd, AuthUserRole};
use quorate_types::{Error, KeyRange};

use super::key_ranges::RangePermission;
use super::*;

/// Root, and `alice` who may read `a` to `c` and write `b`.
fn users() -> Auth {
    let add = |name: &str| {
        Change::UserAdd(AuthUserAdd {
            name: name.into(),
            ..Default::default()
        })
    };
    let hold = |name: &str, role: &str| {
        Change::UserGrant(AuthUserRole {
            name: name.into(),
            role: role.into(),
        })
    };
    let grant = |permission: Type, key: &'static str, range_end: &'static str| {
        Change::RoleGrant(AuthRolePermission {
            role: "some".into(),
            permission: permission as i32,
            key: key.into(),
            range_end: range_end.into(),
        })
    };
    let mut auth = Auth::default();
    for change in [
        add("root"),
        hold("root", "root"),
        add("alice"),
        Change::RoleAdd(AuthRoleAdd { name: "some".into() }),
        grant(Type::Read, "a", "d"),
        grant(Type::Write, "b", ""),
        hold("alice", "some"),
    ] {
        auth.run(change, &mut Vec::new()).unwrap();
    }
    auth
}

fn identity(name: &str, is_stale: bool) -> CallerIdentity {
    CallerIdentity {
        permissions: users().user_permissions(name.as_bytes()),
        is_stale,
        is_ahead: false,
    }
}

fn permission(access: Access, key: &'static str) -> RangePermission {
    RangePermission {
        access,
        range: KeyRange::single(key.into()),
    }
}

/// Each lease has the keys `b` and `c`.
fn authorize(identity: Option<&CallerIdentity>, requirement: impl FnOnce() -> Requirement) -> Result<Principal, Error> {
    super::authorize(identity, &vec!["b".into(), "c".into()], requirement)
}

/// The refusal; `None` if the request is authorized.
fn refusal(identity: &CallerIdentity, requirement: Requirement) -> Option<Error> {
    authorize(Some(identity), || requirement).err()
}

#[test]
fn users_are_limited_to_their_permissions() {
    let alice = identity("alice", false);
    let denied = Some(Error::PermissionDenied);
    for (requirement, expected) in [
        (Requirement::Nothing, None),
        (Requirement::Permissions(Vec::new()), None),
        (Requirement::Permissions(vec![permission(Access::Read, "c")]), None),
        (
            Requirement::Permissions(vec![permission(Access::Read, "a"), permission(Access::Write, "b")]),
            None,
        ),
        (
            Requirement::Permissions(vec![permission(Access::Write, "b"), permission(Access::Write, "a")]),
            denied,
        ),
        (Requirement::Administration, denied),
        (Requirement::User("alice".into()), None),
        (Requirement::User("root".into()), denied),
        (Requirement::Role("some".into()), None),
        (Requirement::Role("root".into()), denied),
    ] {
        let shown = format!("{requirement:?}");
        assert_eq!(refusal(&alice, requirement), expected, "{shown}");
    }
}

#[test]
fn root_may_do_everything() {
    let root = identity("root", false);
    for requirement in [
        Requirement::Permissions(vec![permission(Access::Write, "x")]),
        Requirement::Administration,
        Requirement::User("alice".into()),
        Requirement::Role("some".into()),
    ] {
        assert_eq!(refusal(&root, requirement), None);
    }
}

/// A JSON Web Token says nothing about keys after a change of users or roles. It still names an administrator.
/// Otherwise an administrator would have to log in between two changes.
#[test]
fn an_old_token_still_names_its_user() {
    let of_keys = || Requirement::Permissions(vec![permission(Access::Read, "a")]);
    for name in ["alice", "root"] {
        let old = identity(name, true);
        assert_eq!(refusal(&old, of_keys()), Some(Error::AuthOldRevision), "{name}");
        assert_eq!(refusal(&old, Requirement::Permissions(Vec::new())), None, "{name}");
    }
    assert_eq!(refusal(&identity("root", true), Requirement::Administration), None);
    assert_eq!(
        refusal(&identity("alice", true), Requirement::Administration),
        Some(Error::PermissionDenied)
    );
}

#[test]
fn callers_without_a_known_user_may_do_nothing() {
    let of_keys = || Requirement::Permissions(vec![permission(Access::Read, "a")]);
    assert_eq!(authorize(None, of_keys), Err(Error::UserEmpty));
    assert_eq!(authorize(None, || Requirement::Nothing), Err(Error::UserEmpty));
    let unknown = identity("bob", false);
    assert_eq!(refusal(&unknown, of_keys()), Some(Error::PermissionDenied));
    assert_eq!(
        refusal(&unknown, Requirement::Administration),
        Some(Error::UserNotFound)
    );
    assert_eq!(
        refusal(&unknown, Requirement::User("bob".into())),
        Some(Error::UserNotFound)
    );
}

/// The command carries the revision by which it was authorized.
#[test]
fn the_principal_names_user_and_revision() {
    let revision = users().revision();
    let principal = authorize(Some(&identity("alice", false)), || Requirement::Nothing);
    let expected = Principal::User {
        name: "alice".into(),
        auth_revision: revision,
    };
    assert_eq!(principal, Ok(expected));
}

#[test]
fn a_lease_needs_permission_for_all_its_keys() {
    use quorate_types::proto::etcdserverpb as pb;
    let denied = Some(Error::PermissionDenied);
    let old = Some(Error::AuthOldRevision);
    let listed = pb::LeaseLeasesResponse {
        header: None,
        leases: vec![pb::LeaseStatus { id: 7 }],
    };
    let cases: [(&dyn Request, _); 5] = [
        (&pb::LeaseRevokeRequest { id: 7 }, [denied, old]),
        (&pb::LeaseKeepAliveRequest { id: 7 }, [denied, old]),
        (&pb::LeaseTimeToLiveRequest { id: 7, keys: true }, [None, old]),
        (&pb::LeaseTimeToLiveRequest { id: 7, keys: false }, [None, None]),
        (&listed, [None, old]),
    ];
    for (request, expected) in cases {
        let refusals = [false, true].map(|is_stale| refusal(&identity("alice", is_stale), request.requirement()));
        assert_eq!(refusals, expected, "{:?}", request.requirement());
    }
}
