//! Changes of v2 users and roles. The rules and texts are etcd 3.4's.

use std::collections::BTreeSet;

use quorate_store::tables::auth::v2::{ENABLED, V2Users};
use quorate_types::proto::quorate::V2UsersRecord;
use serde::{Deserialize, Serialize};

use crate::access::v2::records::{GUEST, Patterns, Permissions, ROOT, Role, User};

/// Status and message of a refused change.
pub type Refusal = (u16, String);

/// The records of a change, and what the response shows.
pub type Changed<T> = Result<(Vec<V2UsersRecord>, T), Refusal>;

#[derive(Default, Deserialize)]
#[serde(default)]
pub struct UserChange {
    pub user: Option<String>,
    pub password: Option<String>,
    roles: Option<Vec<String>>,
    grant: Option<Vec<String>>,
    revoke: Option<Vec<String>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub struct RoleChange {
    pub role: Option<String>,
    permissions: Permissions,
    grant: Option<Permissions>,
    revoke: Option<Permissions>,
}

fn refuse<T>(status: u16, text: &str) -> Result<T, Refusal> {
    Err((status, format!("auth: {text}")))
}

fn stored(name: String, record: &impl Serialize) -> V2UsersRecord {
    V2UsersRecord {
        name,
        // Strings and lists of them can always be written.
        value: Some(serde_json::to_vec(record).unwrap_or_default().into()),
    }
}

fn deleted(name: String) -> V2UsersRecord {
    V2UsersRecord { name, value: None }
}

impl UserChange {
    /// `hash` is that of the new password; `None` if the request has none. Also returns whether etcd calls the user
    /// created: it does not if the request gives roles.
    pub fn apply(&self, users: &V2Users, name: &str, hash: Option<&str>) -> Changed<(User, bool)> {
        let list = |names: &Option<Vec<String>>| names.clone().unwrap_or_default();
        let roles = list(&self.roles);
        let grant = list(&self.grant);
        let revoke = list(&self.revoke);
        let old = User::find(users, name);
        let merges = !grant.is_empty() || !revoke.is_empty();
        if merges && !roles.is_empty() {
            return Err((400, "User JSON contains both roles and grant/revoke".to_owned()));
        }
        let creates = !merges && (!roles.is_empty() || old.is_none());
        let user = match (creates, old) {
            (true, old) => {
                let Some(hash) = hash else {
                    return refuse(400, &format!("Cannot create user {name} with an empty password"));
                };
                if old.is_some() {
                    return refuse(409, &format!("User {name} already exists."));
                }
                let mut user = User {
                    user: name.to_owned(),
                    password: hash.to_owned(),
                    roles: self.roles.clone(),
                };
                if name == ROOT {
                    user.grant_root_role();
                }
                user
            }
            (false, None) => return refuse(404, &format!("User {name} does not exist.")),
            (false, Some(old)) => {
                let user = User {
                    user: name.to_owned(),
                    password: hash.map_or_else(|| old.password.clone(), str::to_owned),
                    roles: Some(merge(name, &old, grant, &revoke)?),
                };
                if user == old {
                    return refuse(400, "User not updated. Use grant/revoke/password to update the user.");
                }
                user
            }
        };
        let record = stored(User::record(name), &user);
        Ok((vec![record], (user, creates && roles.is_empty())))
    }
}

fn merge(name: &str, old: &User, grant: Vec<String>, revoke: &[String]) -> Result<Vec<String>, Refusal> {
    let mut roles: BTreeSet<String> = old.roles().map(str::to_owned).collect();
    for role in grant {
        if let Some(role) = roles.replace(role) {
            return refuse(409, &format!("Granting duplicate role {role} for user {name}"));
        }
    }
    for role in revoke {
        if !roles.remove(role) {
            return refuse(409, &format!("Revoking ungranted role {role} for user {name}"));
        }
    }
    Ok(roles.into_iter().collect())
}

impl RoleChange {
    /// Also returns whether the role was created.
    pub fn apply(&self, users: &V2Users, name: &str) -> Changed<(Role, bool)> {
        let of = |permissions: &Option<Permissions>| permissions.clone().unwrap_or_default();
        let grant = of(&self.grant);
        let revoke = of(&self.revoke);
        let creates = grant.is_empty() && revoke.is_empty();
        if !creates && !self.permissions.is_empty() {
            return Err((400, "Role JSON contains both permissions and grant/revoke".to_owned()));
        }
        if name == ROOT {
            return refuse_root_role();
        }
        let role = match (creates, Role::find(users, name)) {
            (true, None) => Role {
                role: name.to_owned(),
                permissions: self.permissions.clone(),
            },
            (true, Some(_)) => return refuse(409, &format!("Role {name} already exists.")),
            (false, None) => return refuse(404, &format!("Role {name} does not exist.")),
            (false, Some(old)) => {
                let mut role = old.clone();
                let Patterns { read, write } = &mut role.permissions.kv;
                for (kind, patterns, grant, revoke) in [
                    ("read", read, grant.kv.read, revoke.kv.read),
                    ("write", write, grant.kv.write, revoke.kv.write),
                ] {
                    change_patterns(kind, patterns, grant, revoke)?;
                }
                if role == old {
                    return refuse(400, "Role not updated. Use grant/revoke to update the role.");
                }
                role
            }
        };
        Ok((vec![stored(Role::record(name), &role)], (role, creates)))
    }
}

/// As in etcd, revoking what was not granted is no error.
fn change_patterns(
    kind: &str,
    patterns: &mut Option<Vec<String>>,
    grant: Option<Vec<String>>,
    revoke: Option<Vec<String>>,
) -> Result<(), Refusal> {
    let mut merged: BTreeSet<String> = patterns.take().into_iter().flatten().collect();
    for pattern in grant.into_iter().flatten() {
        if let Some(pattern) = merged.replace(pattern) {
            return refuse(409, &format!("Granting duplicate {kind} permission {pattern}"));
        }
    }
    for pattern in revoke.into_iter().flatten() {
        merged.remove(&pattern);
    }
    *patterns = Some(merged.into_iter().collect());
    Ok(())
}

fn refuse_root_role<T>() -> Result<T, Refusal> {
    refuse(403, &format!("Cannot modify role {ROOT}: is root role."))
}

pub fn delete_user(users: &V2Users, name: &str) -> Changed<()> {
    if name == ROOT && users.is_enabled() {
        return refuse(403, "Cannot delete root user while auth is enabled.");
    }
    match User::find(users, name) {
        Some(_) => Ok((vec![deleted(User::record(name))], ())),
        None => refuse(404, &format!("User {name} does not exist")),
    }
}

pub fn delete_role(users: &V2Users, name: &str) -> Changed<()> {
    if name == ROOT {
        return refuse_root_role();
    }
    match Role::find(users, name) {
        Some(_) => Ok((vec![deleted(Role::record(name))], ())),
        None => refuse(404, &format!("Role {name} doesn't exist.")),
    }
}

/// Callers without a user keep all their permissions until the role `guest` is changed.
pub fn enable(users: &V2Users) -> Changed<()> {
    if users.is_enabled() {
        return refuse(409, "already enabled");
    }
    if User::find(users, ROOT).is_none() {
        return refuse(409, "No root user available, please create one");
    }
    let mut records = vec![stored(ENABLED.to_owned(), &true)];
    if Role::find(users, GUEST).is_none() {
        records.push(stored(Role::record(GUEST), &Role::of_all_keys(GUEST)));
    }
    Ok((records, ()))
}

pub fn disable(users: &V2Users) -> Changed<()> {
    if !users.is_enabled() {
        return refuse(409, "already disabled");
    }
    Ok((vec![stored(ENABLED.to_owned(), &false)], ()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_store::tables::auth::Auth;
    use quorate_types::proto::quorate::V2UsersWrite;
    use quorate_types::proto::quorate::auth_write::Change;

    #[derive(Default)]
    struct World(Auth);

    impl World {
        /// Stores a change. Returns what the response shows.
        fn store<T>(&mut self, changed: Changed<T>) -> Result<T, Refusal> {
            let (records, shown) = changed?;
            let version = self.0.v2.version();
            let write = V2UsersWrite { version, records };
            self.0.run(Change::V2Users(write), &mut Vec::new()).unwrap();
            Ok(shown)
        }

        fn user(&mut self, name: &str, body: &str) -> Result<(Option<Vec<String>>, bool), Refusal> {
            let change: UserChange = serde_json::from_str(body).unwrap();
            let changed = change.apply(&self.0.v2, name, change.password.as_deref());
            let (user, created) = self.store(changed)?;
            Ok((user.roles, created))
        }

        fn role(&mut self, name: &str, body: &str) -> Result<(String, bool), Refusal> {
            let change: RoleChange = serde_json::from_str(body).unwrap();
            let changed = change.apply(&self.0.v2, name);
            let (role, created) = self.store(changed)?;
            Ok((serde_json::to_string(&role.permissions.kv).unwrap(), created))
        }
    }

    fn text<T: std::fmt::Debug>(refused: Result<T, Refusal>) -> String {
        let (status, text) = refused.unwrap_err();
        format!("{status} {text}")
    }

    fn names(names: &[&str]) -> Option<Vec<String>> {
        Some(names.iter().map(|name| (*name).to_owned()).collect())
    }

    #[test]
    fn users_change_as_in_etcd() {
        let mut world = World::default();
        assert_eq!(
            text(world.user("a", "{}")),
            "400 auth: Cannot create user a with an empty password"
        );
        assert_eq!(world.user("a", r#"{"password":"x"}"#), Ok((None, true)));
        assert_eq!(world.user("root", r#"{"password":"x"}"#), Ok((names(&["root"]), true)));
        let with_roles = r#"{"password":"x","roles":["r"]}"#;
        assert_eq!(world.user("b", with_roles), Ok((names(&["r"]), false)));
        assert_eq!(text(world.user("b", with_roles)), "409 auth: User b already exists.");
        // The list was absent and is empty now, which is a change.
        assert_eq!(world.user("a", "{}"), Ok((names(&[]), false)));
        assert_eq!(
            text(world.user("a", "{}")),
            "400 auth: User not updated. Use grant/revoke/password to update the user."
        );
        assert_eq!(
            world.user("a", r#"{"grant":["z","r"]}"#),
            Ok((names(&["r", "z"]), false))
        );
        assert_eq!(
            text(world.user("a", r#"{"grant":["z"]}"#)),
            "409 auth: Granting duplicate role z for user a"
        );
        assert_eq!(
            text(world.user("a", r#"{"revoke":["y"]}"#)),
            "409 auth: Revoking ungranted role y for user a"
        );
        assert_eq!(
            text(world.user("a", r#"{"roles":["r"],"revoke":["r"]}"#)),
            "400 User JSON contains both roles and grant/revoke"
        );
        assert_eq!(
            text(world.user("c", r#"{"grant":["r"]}"#)),
            "404 auth: User c does not exist."
        );
        let deleted = delete_user(&world.0.v2, "a");
        world.store(deleted).unwrap();
        assert_eq!(text(delete_user(&world.0.v2, "a")), "404 auth: User a does not exist");
    }

    #[test]
    fn roles_change_as_in_etcd() {
        let mut world = World::default();
        let read_a = r#"{"permissions":{"kv":{"read":["/a"]}}}"#;
        assert_eq!(
            world.role("r", read_a),
            Ok((r#"{"read":["/a"],"write":null}"#.into(), true))
        );
        assert_eq!(text(world.role("r", read_a)), "409 auth: Role r already exists.");
        let grant = r#"{"grant":{"kv":{"read":["/0"],"write":["/w"]}},"revoke":{"kv":{"read":["/none","/a"]}}}"#;
        assert_eq!(
            world.role("r", grant),
            Ok((r#"{"read":["/0"],"write":["/w"]}"#.into(), false))
        );
        assert_eq!(
            text(world.role("r", grant)),
            "409 auth: Granting duplicate read permission /0"
        );
        assert_eq!(
            text(world.role("r", r#"{"revoke":{"kv":{"read":["/x"]}}}"#)),
            "400 auth: Role not updated. Use grant/revoke to update the role."
        );
        assert_eq!(
            text(world.role("root", "{}")),
            "403 auth: Cannot modify role root: is root role."
        );
        assert_eq!(text(delete_role(&world.0.v2, "s")), "404 auth: Role s doesn't exist.");
    }

    #[test]
    fn logins_are_needed_only_with_a_user_root() {
        let mut world = World::default();
        assert_eq!(
            text(enable(&world.0.v2)),
            "409 auth: No root user available, please create one"
        );
        assert_eq!(text(disable(&world.0.v2)), "409 auth: already disabled");
        world.user("root", r#"{"password":"x"}"#).unwrap();
        let enabled = enable(&world.0.v2);
        world.store(enabled).unwrap();
        assert!(world.0.v2.is_enabled() && world.0.v2.in_force() > 0);
        assert!(Role::find(&world.0.v2, GUEST).is_some());
        assert_eq!(text(enable(&world.0.v2)), "409 auth: already enabled");
        assert_eq!(
            text(delete_user(&world.0.v2, "root")),
            "403 auth: Cannot delete root user while auth is enabled."
        );
        let disabled = disable(&world.0.v2);
        world.store(disabled).unwrap();
        assert_eq!(world.0.v2.in_force(), 0);
    }
}
