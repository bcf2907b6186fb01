//! Applies changes of users and roles. Order and texts of the refusals are etcd's.

use bytes::Bytes;
use prost::Message;
use quorate_types::Error as ApiError;
use quorate_types::proto::authpb::{Permission, Role, User, UserAddOptions};
use quorate_types::proto::quorate::auth_write::Change;
use quorate_types::proto::quorate::{AuthRolePermission, AuthUserAdd, AuthUserPassword, AuthUserRole};

use super::{Auth, ENABLED, REVISION, ROLES, ROOT, TOKEN_KEY, USERS, has_no_password, password_record, record};
use crate::backend::{Record, SystemTable, SystemWrite};

type Records = Vec<SystemWrite>;

impl Auth {
    pub fn run(&mut self, change: Change, system: &mut Records) -> Result<(), ApiError> {
        match change {
            Change::Enable(enable) => self.enable(&enable.token_key, system),
            Change::Disable(_) => {
                self.disable(system);
                Ok(())
            }
            Change::UserAdd(add) => self.add_user(add, system),
            Change::UserDelete(delete) => self.delete_user(&delete.name, system),
            Change::UserPassword(change) => self.set_password(&change, system),
            Change::UserGrant(grant) => self.grant_role(grant, system),
            Change::UserRevoke(revoke) => self.revoke_role(&revoke, system),
            Change::RoleAdd(add) => self.add_role(&add.name, system),
            Change::RoleDelete(delete) => self.delete_role(&delete.name, system),
            Change::RoleGrant(grant) => self.grant_permission(grant, system),
            Change::RoleRevoke(revoke) => self.revoke_permission(&revoke, system),
            Change::TokenKey(key) => {
                if self.token_key.is_none() {
                    self.set_token_key(Some(&key), system);
                }
                Ok(())
            }
            Change::V2Users(write) => self.v2.run(write, system),
        }
    }

    fn enable(&mut self, token_key: &[u8], system: &mut Records) -> Result<(), ApiError> {
        if self.is_enabled {
            return Ok(());
        }
        let root = self.user(ROOT).ok_or(ApiError::RootUserNotExist)?;
        if !root.roles.iter().any(|role| role == ROOT) {
            return Err(ApiError::RootRoleNotExist);
        }
        self.is_enabled = true;
        system.push((SystemTable::Auth, ENABLED.into(), Some(Bytes::from_static(&[1]).into())));
        self.set_token_key(Some(token_key), system);
        Ok(())
    }

    /// Also ends all tokens, because the next key is another one.
    fn disable(&mut self, system: &mut Records) {
        if self.is_enabled {
            self.is_enabled = false;
            system.push((SystemTable::Auth, ENABLED.into(), Some(Bytes::from_static(&[0]).into())));
            self.set_token_key(None, system);
            self.next_revision(system);
        }
    }

    pub(super) fn set_token_key(&mut self, key: Option<&[u8]>, system: &mut Records) {
        self.token_key = key.map(Bytes::copy_from_slice);
        system.push((
            SystemTable::Secret,
            TOKEN_KEY.into(),
            self.token_key.clone().map(Record::from),
        ));
    }

    fn add_user(&mut self, add: AuthUserAdd, system: &mut Records) -> Result<(), ApiError> {
        let AuthUserAdd {
            name,
            password,
            no_password,
        } = add;
        if name.is_empty() {
            return Err(ApiError::UserEmpty);
        }
        if self.user(&name).is_some() {
            return Err(ApiError::UserExists);
        }
        self.next_revision(system);
        self.record_password_change(name.as_bytes(), system);
        self.store_user(
            User {
                name: Bytes::copy_from_slice(name.as_bytes()),
                password: Bytes::copy_from_slice(&password),
                roles: Vec::new(),
                options: Some(UserAddOptions { no_password }),
            },
            system,
        );
        Ok(())
    }

    fn delete_user(&mut self, name: &str, system: &mut Records) -> Result<(), ApiError> {
        if self.is_enabled && name == ROOT {
            return Err(ApiError::InvalidAuthManagement);
        }
        let name = name.as_bytes();
        self.users.remove(name).ok_or(ApiError::UserNotFound)?;
        self.next_revision(system);
        system.push((SystemTable::Auth, record(USERS, name), None));
        if self.passwords.remove(name).is_some() {
            system.push((SystemTable::Secret, password_record(name), None));
        }
        Ok(())
    }

    /// As in etcd, no password fits an empty hash, and a user that was created without a password gets none.
    fn set_password(&mut self, change: &AuthUserPassword, system: &mut Records) -> Result<(), ApiError> {
        let mut user = self.find_user(&change.name)?;
        user.password = if has_no_password(&user) {
            Bytes::new()
        } else {
            Bytes::copy_from_slice(&change.password)
        };
        self.next_revision(system);
        self.record_password_change(&user.name, system);
        self.store_user(user, system);
        Ok(())
    }

    /// The role `root` may be granted although it was never added.
    fn grant_role(&mut self, grant: AuthUserRole, system: &mut Records) -> Result<(), ApiError> {
        let AuthUserRole { name, role } = grant;
        let mut user = self.find_user(&name)?;
        if role != ROOT && !self.roles.contains_key(role.as_bytes()) {
            return Err(ApiError::RoleNotFound);
        }
        if user.roles.contains(&role) {
            return Ok(());
        }
        user.roles.push(role);
        user.roles.sort();
        self.next_revision(system);
        self.store_user(user, system);
        Ok(())
    }

    fn revoke_role(&mut self, revoke: &AuthUserRole, system: &mut Records) -> Result<(), ApiError> {
        let AuthUserRole { name, role } = revoke;
        if self.is_enabled && name == ROOT && role == ROOT {
            return Err(ApiError::InvalidAuthManagement);
        }
        let mut user = self.find_user(name)?;
        if !remove(&mut user.roles, role) {
            return Err(ApiError::RoleNotGranted);
        }
        self.next_revision(system);
        self.store_user(user, system);
        Ok(())
    }

    fn add_role(&mut self, name: &str, system: &mut Records) -> Result<(), ApiError> {
        if name.is_empty() {
            return Err(ApiError::RoleEmpty);
        }
        if self.roles.contains_key(name.as_bytes()) {
            return Err(ApiError::RoleExists);
        }
        self.next_revision(system);
        let role = Role {
            name: Bytes::copy_from_slice(name.as_bytes()),
            key_permission: Vec::new(),
        };
        self.store_role(role, system);
        Ok(())
    }

    fn delete_role(&mut self, name: &str, system: &mut Records) -> Result<(), ApiError> {
        if self.is_enabled && name == ROOT {
            return Err(ApiError::InvalidAuthManagement);
        }
        self.roles.remove(name.as_bytes()).ok_or(ApiError::RoleNotFound)?;
        self.next_revision(system);
        system.push((SystemTable::Auth, record(ROLES, name.as_bytes()), None));
        let holders: Vec<User> = self.users.values().cloned().collect();
        for mut user in holders {
            if remove(&mut user.roles, name) {
                self.store_user(user, system);
            }
        }
        Ok(())
    }

    fn grant_permission(&mut self, grant: AuthRolePermission, system: &mut Records) -> Result<(), ApiError> {
        let AuthRolePermission {
            role,
            permission,
            key,
            range_end,
        } = grant;
        // An empty range would be no permission at all, and looks like one.
        let is_range = range_end.is_empty() || *range_end == *b"\0" || range_end > key;
        if key.is_empty() || !is_range {
            return Err(ApiError::InvalidAuthManagement);
        }
        let mut role = self.find_role(&role)?;
        let granted = &mut role.key_permission;
        match granted
            .iter_mut()
            .find(|known| known.key == key && known.range_end == range_end)
        {
            Some(known) => known.perm_type = permission,
            None => {
                let at = granted.partition_point(|known| known.key <= key);
                let permission = Permission {
                    perm_type: permission,
                    key: Bytes::copy_from_slice(&key),
                    range_end: Bytes::copy_from_slice(&range_end),
                };
                granted.insert(at, permission);
            }
        }
        self.next_revision(system);
        self.store_role(role, system);
        Ok(())
    }

    fn revoke_permission(&mut self, revoke: &AuthRolePermission, system: &mut Records) -> Result<(), ApiError> {
        let mut role = self.find_role(&revoke.role)?;
        let before = role.key_permission.len();
        role.key_permission
            .retain(|known| known.key != revoke.key || known.range_end != revoke.range_end);
        if role.key_permission.len() == before {
            return Err(ApiError::PermissionNotGranted);
        }
        self.next_revision(system);
        self.store_role(role, system);
        Ok(())
    }

    fn find_user(&self, name: &str) -> Result<User, ApiError> {
        self.user(name).cloned().ok_or(ApiError::UserNotFound)
    }

    fn find_role(&self, name: &str) -> Result<Role, ApiError> {
        self.roles.get(name.as_bytes()).cloned().ok_or(ApiError::RoleNotFound)
    }

    /// Every change that a user's permissions or password can follow from calls this.
    fn next_revision(&mut self, system: &mut Records) {
        self.revision = self.revision() + 1;
        self.user_permissions.0.get_mut().clear();
        let value = Bytes::copy_from_slice(&self.revision.to_be_bytes());
        system.push((SystemTable::Auth, REVISION.into(), Some(value.into())));
    }

    /// The user's password is set at the present revision.
    pub(super) fn record_password_change(&mut self, user: &[u8], system: &mut Records) {
        self.passwords.insert(Bytes::copy_from_slice(user), self.revision);
        let value = Bytes::copy_from_slice(&self.revision.to_be_bytes());
        system.push((SystemTable::Secret, password_record(user), Some(value.into())));
    }

    fn store_user(&mut self, user: User, system: &mut Records) {
        let value = user.encode_to_vec().into();
        system.push((SystemTable::Auth, record(USERS, &user.name), Some(value)));
        self.users.insert(user.name.clone(), user);
    }

    fn store_role(&mut self, role: Role, system: &mut Records) {
        let value = role.encode_to_vec().into();
        system.push((SystemTable::Auth, record(ROLES, &role.name), Some(value)));
        self.roles.insert(role.name.clone(), role);
    }
}

/// Returns whether the name was among them.
fn remove(names: &mut Vec<String>, name: &str) -> bool {
    let before = names.len();
    names.retain(|known| known != name);
    names.len() < before
}
