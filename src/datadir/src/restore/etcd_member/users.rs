//! Replays changes of users and roles on etcd's records of them.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use quorate_etcdfile::v3::AuthChange;
use quorate_store::backend::SystemTable;
use quorate_store::tables::auth::Auth;
use quorate_types::proto::authpb::Permission;
use quorate_types::proto::quorate::auth_write::Change;
use quorate_types::proto::quorate::{
    AuthDisable, AuthEnable, AuthRoleAdd, AuthRoleDelete, AuthRolePermission, AuthUserAdd, AuthUserDelete,
    AuthUserPassword, AuthUserRole,
};

/// etcd's default.
const BCRYPT_COST: u32 = 10;

/// Bucket, key and value.
type Record = (Bytes, Bytes, Bytes);

#[derive(Clone, Default)]
pub struct Users {
    auth: Auth,
    /// By `BUCKET/KEY`, as the store names them.
    records: BTreeMap<Bytes, Bytes>,
}

impl Users {
    pub fn new(records: &[Record]) -> Result<Self> {
        let mut users = Self::default();
        for (bucket, key, value) in records {
            let name = [&bucket[..], b"/", key].concat();
            let is_valid = users.auth.restore(SystemTable::Auth, &name, value);
            ensure!(
                is_valid,
                "the record {} in the database is corrupt",
                name.escape_ascii()
            );
            users.records.insert(name.into(), value.clone());
        }
        Ok(users)
    }

    pub fn auth(&self) -> &Auth {
        &self.auth
    }

    pub fn records(&self) -> Vec<Record> {
        let split = |(name, value): (&Bytes, &Bytes)| {
            let slash = name.iter().position(|byte| *byte == b'/')?;
            Some((name.slice(..slash), name.slice(slash + 1..), value.clone()))
        };
        self.records.iter().filter_map(split).collect()
    }

    /// A change that etcd refuses has no effect. An error means that the effect in etcd can't be reproduced.
    pub fn apply(&mut self, change: &AuthChange, request_id: u64, minor: u32) -> Result<()> {
        if let AuthChange::RoleGrantPermission(grant) = change
            && let (Some(new), Some(granted)) = (&grant.perm, self.auth.permissions(&grant.name))
        {
            check_grant(new, &granted, minor)?;
        }
        let hash = |plain: &str, hashed: &str| password_hash(plain, hashed, request_id, minor);
        let mut writes = Vec::new();
        if self
            .translate(change.clone(), hash)
            .is_none_or(|change| self.auth.run(change, &mut writes).is_err())
        {
            return Ok(());
        }
        // The other table has the key that signs tokens, which the new cluster creates at its first login.
        for (_, name, value) in writes.into_iter().filter(|(table, ..)| *table == SystemTable::Auth) {
            match value {
                Some(value) => self.records.insert(name, value.encode()),
                None => self.records.remove(&name),
            };
        }
        Ok(())
    }

    /// Returns `None` if etcd refuses the request.
    fn translate(&self, change: AuthChange, hash: impl Fn(&str, &str) -> Option<Bytes>) -> Option<Change> {
        Some(match change {
            AuthChange::Enable(_) => Change::Enable(AuthEnable::default()),
            AuthChange::Disable(_) => Change::Disable(AuthDisable {}),
            // Refused before the slow hash, because provisioning scripts repeat this request.
            AuthChange::UserAdd(add) if self.auth.user(&add.name).is_some() => return None,
            AuthChange::UserAdd(add) => {
                let no_password = add.options.is_some_and(|options| options.no_password);
                let password = if no_password {
                    Bytes::new()
                } else {
                    hash(&add.password, &add.hashed_password)?
                };
                Change::UserAdd(AuthUserAdd {
                    name: add.name,
                    password,
                    no_password,
                })
            }
            AuthChange::UserDelete(user) => Change::UserDelete(AuthUserDelete { name: user.name }),
            AuthChange::UserChangePassword(user) => Change::UserPassword(AuthUserPassword {
                password: hash(&user.password, &user.hashed_password)?,
                name: user.name,
            }),
            AuthChange::UserGrantRole(grant) => Change::UserGrant(AuthUserRole {
                name: grant.user,
                role: grant.role,
            }),
            AuthChange::UserRevokeRole(revoke) => Change::UserRevoke(AuthUserRole {
                name: revoke.name,
                role: revoke.role,
            }),
            AuthChange::RoleAdd(role) => Change::RoleAdd(AuthRoleAdd { name: role.name }),
            AuthChange::RoleDelete(delete) => Change::RoleDelete(AuthRoleDelete { name: delete.role }),
            AuthChange::RoleGrantPermission(grant) => {
                let Permission {
                    perm_type,
                    key,
                    range_end,
                } = grant.perm?;
                Change::RoleGrant(AuthRolePermission {
                    role: grant.name,
                    permission: perm_type,
                    key,
                    range_end,
                })
            }
            AuthChange::RoleRevokePermission(revoke) => Change::RoleRevoke(AuthRolePermission {
                role: revoke.role,
                permission: 0,
                key: revoke.key,
                range_end: revoke.range_end,
            }),
        })
    }
}

/// Fails for the grants that etcd may store differently from Quorate.
fn check_grant(new: &Permission, granted: &[Permission], minor: u32) -> Result<()> {
    let is_range = new.range_end.is_empty() || *new.range_end == *b"\0" || new.range_end > new.key;
    ensure!(
        minor >= 6 || (is_range && !new.key.is_empty()),
        "only some releases of etcd 3.{minor} accept its permission for an empty range"
    );
    // etcd replaces only the first permission with that key.
    let mut later = granted.iter().filter(|old| old.key == new.key).skip(1);
    ensure!(
        later.all(|old| old.range_end != new.range_end),
        "it gives a role a second permission for the same range"
    );
    Ok(())
}

/// etcd 3.4 logs the password, and later versions its hash. The request's unique id is the salt, so that all members
/// that are created from this directory store the same bytes.
fn password_hash(plain: &str, hashed: &str, request_id: u64, minor: u32) -> Option<Bytes> {
    if !hashed.is_empty() || (plain.is_empty() && minor >= 5) {
        return STANDARD.decode(hashed).ok().map(Bytes::from);
    }
    let hash = bcrypt::hash_with_salt(plain, BCRYPT_COST, u128::from(request_id).to_le_bytes()).ok()?;
    Some(hash.format_for_version(bcrypt::Version::TwoA).into())
}
