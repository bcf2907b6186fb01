//! What the gate lets through.

use quorate_store::tables::auth::Auth;
use quorate_types::proto::authpb::permission::Type;
use quorate_types::proto::quorate::auth_write::Change;
use quorate_types::proto::quorate::{AuthRoleAdd, AuthRolePermission, AuthUserAdd, AuthUserRole};
use quorate_types::{Error, KeyRange};

use super::keys::Right;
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

fn identity(name: &str, is_old: bool) -> Identity {
    Identity {
        rights: users().rights(name.as_bytes()),
        is_old,
        is_ahead: false,
    }
}

fn right(access: Access, key: &'static str) -> Right {
    Right {
        access,
        range: KeyRange::single(key.into()),
    }
}

/// Each lease has the keys `b` and `c`.
fn judge(identity: Option<&Identity>, needs: impl FnOnce() -> Needs) -> Result<Principal, Error> {
    super::judge(identity, &vec!["b".into(), "c".into()], needs)
}

/// The refusal; `None` if the gate lets the request through.
fn refusal(identity: &Identity, needs: Needs) -> Option<Error> {
    judge(Some(identity), || needs).err()
}

#[test]
fn users_may_do_what_they_have_rights_to() {
    let alice = identity("alice", false);
    let denied = Some(Error::PermissionDenied);
    for (needs, expected) in [
        (Needs::Nothing, None),
        (Needs::Rights(Vec::new()), None),
        (Needs::Rights(vec![right(Access::Read, "c")]), None),
        (
            Needs::Rights(vec![right(Access::Read, "a"), right(Access::Write, "b")]),
            None,
        ),
        (
            Needs::Rights(vec![right(Access::Write, "b"), right(Access::Write, "a")]),
            denied,
        ),
        (Needs::Administration, denied),
        (Needs::User("alice".into()), None),
        (Needs::User("root".into()), denied),
        (Needs::Role("some".into()), None),
        (Needs::Role("root".into()), denied),
    ] {
        let shown = format!("{needs:?}");
        assert_eq!(refusal(&alice, needs), expected, "{shown}");
    }
}

#[test]
fn root_may_do_everything() {
    let root = identity("root", false);
    for needs in [
        Needs::Rights(vec![right(Access::Write, "x")]),
        Needs::Administration,
        Needs::User("alice".into()),
        Needs::Role("some".into()),
    ] {
        assert_eq!(refusal(&root, needs), None);
    }
}

/// A JSON Web Token says nothing about keys after a change of users or roles. It still names an administrator. Otherwise
/// an administrator would have to log in between two changes.
#[test]
fn an_old_token_still_names_its_user() {
    let of_keys = || Needs::Rights(vec![right(Access::Read, "a")]);
    for name in ["alice", "root"] {
        let old = identity(name, true);
        assert_eq!(refusal(&old, of_keys()), Some(Error::AuthOldRevision), "{name}");
        assert_eq!(refusal(&old, Needs::Rights(Vec::new())), None, "{name}");
    }
    assert_eq!(refusal(&identity("root", true), Needs::Administration), None);
    assert_eq!(
        refusal(&identity("alice", true), Needs::Administration),
        Some(Error::PermissionDenied)
    );
}

#[test]
fn callers_without_a_known_user_may_do_nothing() {
    let of_keys = || Needs::Rights(vec![right(Access::Read, "a")]);
    assert_eq!(judge(None, of_keys), Err(Error::UserEmpty));
    assert_eq!(judge(None, || Needs::Nothing), Err(Error::UserEmpty));
    let unknown = identity("bob", false);
    assert_eq!(refusal(&unknown, of_keys()), Some(Error::PermissionDenied));
    assert_eq!(refusal(&unknown, Needs::Administration), Some(Error::UserNotFound));
    assert_eq!(refusal(&unknown, Needs::User("bob".into())), Some(Error::UserNotFound));
}

/// The command carries the revision by which it was judged.
#[test]
fn the_principal_names_user_and_revision() {
    let revision = users().revision();
    let principal = judge(Some(&identity("alice", false)), || Needs::Nothing);
    let expected = Principal::User {
        name: "alice".into(),
        auth_revision: revision,
    };
    assert_eq!(principal, Ok(expected));
}

#[test]
fn a_lease_needs_permission_for_all_its_keys() {
    use quorate_types::proto::etcdserverpb as pb;
    let (denied, old) = (Some(Error::PermissionDenied), Some(Error::AuthOldRevision));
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
        let refusals = [false, true].map(|is_old| refusal(&identity("alice", is_old), request.needs()));
        assert_eq!(refusals, expected, "{:?}", request.needs());
    }
}
