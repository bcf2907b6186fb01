//! Users and roles of the v2 API, in the JSON in which etcd 3.4 stores and shows them.

use quorate_store::tables::auth::v2::V2Users;
use serde::{Deserialize, Serialize};

use crate::access::Access;

/// The role that may do everything. It has no record. The user `root` always has it.
pub const ROOT: &str = "root";
/// The role of callers without a user.
pub const GUEST: &str = "guest";

/// It has no `Debug`, so that its hash can't get into a log.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct User {
    pub user: String,
    /// A bcrypt hash.
    pub password: String,
    /// etcd tells `null` from an empty list when it checks whether a change makes a difference.
    pub roles: Option<Vec<String>>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Role {
    pub role: String,
    pub permissions: Permissions,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Permissions {
    pub kv: Patterns,
}

/// A pattern is a path, or all paths that begin with it if it ends in `*`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Patterns {
    pub read: Option<Vec<String>>,
    pub write: Option<Vec<String>>,
}

impl Permissions {
    pub fn is_empty(&self) -> bool {
        let is_empty = |patterns: &Option<Vec<String>>| patterns.as_ref().is_none_or(Vec::is_empty);
        is_empty(&self.kv.read) && is_empty(&self.kv.write)
    }

    fn all() -> Self {
        let all = || Some(vec!["/*".to_owned()]);
        Self {
            kv: Patterns {
                read: all(),
                write: all(),
            },
        }
    }
}

impl User {
    /// The name of its record.
    pub fn record(name: &str) -> String {
        format!("users/{name}")
    }

    pub fn find(users: &V2Users, name: &str) -> Option<Self> {
        Self::read(users.get(&Self::record(name))?)
    }

    pub fn all(users: &V2Users) -> Vec<Self> {
        users.below("users/").filter_map(|record| Self::read(record)).collect()
    }

    fn read(record: &[u8]) -> Option<Self> {
        let mut user: Self = serde_json::from_slice(record).ok()?;
        if user.user == ROOT {
            user.grant_root_role();
        }
        Some(user)
    }

    pub fn grant_root_role(&mut self) {
        let roles = self.roles.get_or_insert_default();
        if !roles.iter().any(|role| role == ROOT) {
            roles.push(ROOT.to_owned());
        }
    }

    pub fn roles(&self) -> impl Iterator<Item = &str> {
        self.roles.iter().flatten().map(String::as_str)
    }
}

impl Role {
    /// The name of its record.
    pub fn record(name: &str) -> String {
        format!("roles/{name}")
    }

    /// A role that may read and write all keys.
    pub fn of_all_keys(name: &str) -> Self {
        Self {
            role: name.to_owned(),
            permissions: Permissions::all(),
        }
    }

    pub fn find(users: &V2Users, name: &str) -> Option<Self> {
        match name {
            ROOT => Some(Self::of_all_keys(ROOT)),
            _ => serde_json::from_slice(users.get(&Self::record(name))?).ok(),
        }
    }

    /// All roles in the order of their names.
    pub fn all(users: &V2Users) -> Vec<Self> {
        let stored = users.below("roles/");
        let mut roles: Vec<Self> = stored
            .filter_map(|record| serde_json::from_slice(record).ok())
            .collect();
        roles.push(Self::of_all_keys(ROOT));
        roles.sort_by(|one, other| one.role.cmp(&other.role));
        roles
    }

    /// Whether the role may use a key, and with `recursive` everything whose path begins with it.
    pub fn covers(&self, access: Access, path: &[u8], recursive: bool) -> bool {
        let patterns = match access {
            _ if self.role == ROOT => return true,
            Access::Read => &self.permissions.kv.read,
            Access::Write => &self.permissions.kv.write,
        };
        patterns
            .iter()
            .flatten()
            .any(|pattern| match pattern.strip_suffix('*') {
                Some(beginning) => path.starts_with(beginning.as_bytes()),
                None => !recursive && path == pattern.as_bytes(),
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_cover_what_begins_with_them() {
        let role = |patterns: &[&str]| Role {
            role: "r".to_owned(),
            permissions: Permissions {
                kv: Patterns {
                    read: Some(patterns.iter().map(|pattern| (*pattern).to_owned()).collect()),
                    write: None,
                },
            },
        };
        for (pattern, path, recursive, expected) in [
            ("/a", "/a", false, true),
            ("/a", "/a", true, false),
            ("/a", "/a/b", false, false),
            ("/a/*", "/a", false, false),
            ("/a/*", "/a/", true, true),
            ("/a/*", "/a/b/c", true, true),
            ("/a*", "/ab", false, true),
            ("", "/a", false, false),
        ] {
            let covers = role(&[pattern]).covers(Access::Read, path.as_bytes(), recursive);
            assert_eq!(covers, expected, "{pattern} {path} {recursive}");
        }
        assert!(!role(&["/*"]).covers(Access::Write, b"/a", false));
        assert!(Role::of_all_keys(ROOT).covers(Access::Write, b"", true));
    }

    #[test]
    fn the_user_root_has_its_role_always() {
        let read = |record: &str| User::read(record.as_bytes()).unwrap();
        assert_eq!(
            read(r#"{"user":"root","password":"x","roles":null}"#).roles,
            Some(vec![ROOT.into()])
        );
        assert_eq!(read(r#"{"user":"other","roles":null}"#).roles, None);
    }
}
