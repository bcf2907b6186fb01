//! Users and roles, by etcd's rules.
//!
//! ```text
//!   SystemTable::Auth       authUsers/NAME    authpb.User
//!                           authRoles/NAME    authpb.Role
//!                           auth/authEnabled  0 or 1 (u8)
//!                           auth/authRevision u64, big-endian
//!   SystemTable::Secret     k                 the key that signs tokens
//!                           p · NAME          the auth revision that set the user's password (u64)
//!                           2 · …             users of the v2 API, see [`v2`]
//! ```
//!
//! The records of the first table are etcd's, so that snapshots carry users from and to it. Those of the second one
//! stay among the members.
//!
//! * [`permissions`] — the merged permissions of a user; [`ranges`] — sets of keys;
//! * [`write`] — applies the changes; [`replace`] — takes over all users of a standby's source;
//! * [`authorize`] — authorizes a command again when it is applied;
//! * [`v2`] — users and roles of the v2 API.
//!
//! Invariant: each change of users, roles and their permissions increases the revision. So permissions that were
//! computed at the present revision are right, and a password has another revision each time it is set.

pub(crate) mod authorize;
pub(crate) mod footprint;
pub mod permissions;
pub mod ranges;
mod replace;
#[cfg(test)]
mod tests;
pub mod v2;
mod write;

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;
use quorate_types::proto::authpb::{Permission, Role, User};

use self::permissions::Permissions;
use self::v2::V2Users;
use crate::backend::SystemTable;

/// The role that may do everything, and the user that always has it while authentication is enabled.
pub const ROOT: &str = "root";

const USERS: &[u8] = b"authUsers/";
const ROLES: &[u8] = b"authRoles/";
const ENABLED: &[u8] = b"auth/authEnabled";
const REVISION: &[u8] = b"auth/authRevision";

const TOKEN_KEY: &[u8] = b"k";
const PASSWORD: u8 = b'p';

#[derive(Clone, Default, PartialEq)]
pub struct Auth {
    is_enabled: bool,
    /// 0 on a store without users so far.
    revision: u64,
    users: BTreeMap<Bytes, User>,
    roles: BTreeMap<Bytes, Role>,
    /// The auth revisions that set the users' passwords.
    passwords: BTreeMap<Bytes, u64>,
    token_key: Option<Bytes>,
    pub v2: V2Users,
    user_permissions: PermissionCache,
}

/// The permissions that were computed since the last change. They follow from the rest, so they make no difference
/// between two states.
#[derive(Default)]
struct PermissionCache(Mutex<HashMap<Bytes, Arc<Permissions>>>);

impl Clone for PermissionCache {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl PartialEq for PermissionCache {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

/// The credential against which a user's password is checked.
#[derive(Clone, PartialEq, Eq)]
pub enum Password {
    /// A bcrypt hash, and the auth revision that set it.
    Hash(Bytes, u64),
    /// The user is known by certificates only.
    None,
}

impl Auth {
    /// Whether the last command has enabled authentication.
    pub fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    /// At least 1, as in etcd.
    pub fn revision(&self) -> u64 {
        self.revision.max(1)
    }

    /// The key that signs tokens; `None` before the first login.
    pub fn token_key(&self) -> Option<Bytes> {
        self.token_key.clone()
    }

    /// All names in byte order.
    pub fn users(&self) -> Vec<String> {
        self.users.keys().map(|name| text(name)).collect()
    }

    pub fn roles(&self) -> Vec<String> {
        self.roles.keys().map(|name| text(name)).collect()
    }

    pub fn user(&self, name: &str) -> Option<&User> {
        self.users.get(name.as_bytes())
    }

    /// The permissions of a role. Those of `root` are all keys, whatever was granted to it.
    pub fn permissions(&self, role: &str) -> Option<Vec<Permission>> {
        let found = self.roles.get(role.as_bytes())?;
        Some(match role {
            ROOT => vec![Permission {
                perm_type: 2,
                key: Bytes::new(),
                range_end: Bytes::from_static(b"\0"),
            }],
            _ => found.key_permission.clone(),
        })
    }

    /// `None` if there is no such user.
    pub fn password(&self, user: &str) -> Option<Password> {
        let found = self.user(user)?;
        Some(if has_no_password(found) {
            Password::None
        } else {
            Password::Hash(found.password.clone(), self.password_revision(user.as_bytes()))
        })
    }

    fn password_revision(&self, user: &[u8]) -> u64 {
        self.passwords.get(user).copied().unwrap_or(0)
    }

    /// The permissions of the user; `None` if there is no such user.
    pub fn user_permissions(&self, user: &[u8]) -> Option<Arc<Permissions>> {
        let mut computed = self.user_permissions.0.lock();
        if let Some(user_permissions) = computed.get(user) {
            return Some(user_permissions.clone());
        }
        let (name, found) = self.users.get_key_value(user)?;
        let granted = found.roles.iter().filter_map(|role| self.roles.get(role.as_bytes()));
        let user_permissions = Permissions {
            user: name.clone(),
            auth_revision: self.revision(),
            password_revision: self.password_revision(user),
            is_root: found.roles.iter().any(|role| role == ROOT),
            roles: found.roles.clone(),
            ..Permissions::default()
        };
        let user_permissions = Arc::new(user_permissions.with(granted));
        computed.insert(name.clone(), user_permissions.clone());
        Some(user_permissions)
    }

    /// Restores a stored record. Returns false if it can't be decoded. Other records of etcd's are left alone.
    pub fn restore(&mut self, table: SystemTable, name: &[u8], value: &[u8]) -> bool {
        let number = || value.try_into().ok().map(u64::from_be_bytes);
        match table {
            SystemTable::Auth if name == ENABLED => self.is_enabled = value == [1],
            SystemTable::Auth if name == REVISION => match number() {
                Some(revision) => self.revision = revision,
                None => return false,
            },
            SystemTable::Auth => {
                if let Some(name) = name.strip_prefix(USERS) {
                    let Ok(user) = User::decode(value) else { return false };
                    self.users.insert(Bytes::copy_from_slice(name), user);
                } else if let Some(name) = name.strip_prefix(ROLES) {
                    let Ok(role) = Role::decode(value) else { return false };
                    self.roles.insert(Bytes::copy_from_slice(name), role);
                }
            }
            SystemTable::Secret if name == TOKEN_KEY => self.token_key = Some(Bytes::copy_from_slice(value)),
            SystemTable::Secret => match (name.split_first(), number()) {
                (Some((&v2::PREFIX, name)), _) => return self.v2.restore(name, value),
                (Some((&PASSWORD, user)), Some(revision)) => {
                    self.passwords.insert(Bytes::copy_from_slice(user), revision);
                }
                _ => return false,
            },
            _ => return false,
        }
        true
    }
}

fn has_no_password(user: &User) -> bool {
    user.options.is_some_and(|options| options.no_password)
}

fn text(name: &[u8]) -> String {
    String::from_utf8_lossy(name).into_owned()
}

fn record(bucket: &[u8], name: &[u8]) -> Bytes {
    [bucket, name].concat().into()
}

fn password_record(user: &[u8]) -> Bytes {
    record(&[PASSWORD], user)
}

/// Without hashes and keys.
impl fmt::Debug for Auth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Auth")
            .field("is_enabled", &self.is_enabled)
            .field("revision", &self.revision)
            .field("users", &self.users())
            .field("roles", &self.roles)
            .field("passwords", &self.passwords)
            .field("v2", &self.v2.version())
            .finish_non_exhaustive()
    }
}
