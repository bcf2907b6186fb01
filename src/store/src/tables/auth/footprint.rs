//! The memory of users and roles.

use prost::Message;
use quorate_types::Error as ApiError;
use quorate_types::proto::authpb::{Role, User};
use quorate_types::proto::quorate::auth_write::Change;

use super::Auth;
use crate::backend::SystemWrite;

/// The entries of a user, a role or a permission in their maps and in the computed permissions.
const ITEM_BYTES: usize = 384;

/// Each change encodes the whole record, and the commit copies it several times.
const COPIES: usize = 8;

fn cost(items: usize, encoded_len: usize) -> usize {
    items * ITEM_BYTES + COPIES * encoded_len
}

fn of_user(user: &User) -> usize {
    cost(1, user.encoded_len())
}

fn of_role(role: &Role) -> usize {
    cost(1 + role.key_permission.len(), role.encoded_len())
}

/// A password change up to this size counts as no growth, so that a full member still accepts it.
const PASSWORD_BYTES: usize = 128;

impl Auth {
    /// Visits all users and roles.
    pub(crate) fn bytes(&self) -> usize {
        let v3 = self.users.values().map(of_user).chain(self.roles.values().map(of_role));
        v3.chain(self.v2.records().map(|(name, _)| self.v2_bytes(name))).sum()
    }

    /// Roughly what a change adds.
    pub(crate) fn growth(&self, change: &Change) -> usize {
        match change {
            Change::UserPassword(change) if change.password.len() <= PASSWORD_BYTES => 0,
            Change::UserAdd(_)
            | Change::UserPassword(_)
            | Change::UserGrant(_)
            | Change::RoleAdd(_)
            | Change::RoleGrant(_) => cost(1, change.encoded_len()),
            Change::V2Users(write) => {
                let records = write.records.iter().filter(|record| record.name != super::v2::ENABLED);
                let after =
                    records.filter_map(|record| Some(cost(1, record.name.len() + record.value.as_ref()?.len())));
                after.sum::<usize>().saturating_sub(self.affected_bytes(change))
            }
            _ => 0,
        }
    }

    /// Like [`Auth::run`]. Keeps `bytes` equal to [`Auth::bytes`].
    pub(crate) fn run_counted(
        &mut self,
        change: &Change,
        system: &mut Vec<SystemWrite>,
        bytes: &mut usize,
    ) -> Result<(), ApiError> {
        let before = self.affected_bytes(change);
        let mut written = Vec::new();
        let result = self.run(change.clone(), &mut written);
        *bytes = (*bytes + self.affected_bytes(change)).saturating_sub(before);
        // An entry with many grants would otherwise hold one copy of the role for each.
        if let Some((table, name, _)) = written.last() {
            system.retain(|earlier| (&earlier.0, &earlier.1) != (table, name));
        }
        system.append(&mut written);
        result
    }

    /// The memory of the records that a change can affect.
    fn affected_bytes(&self, change: &Change) -> usize {
        let user = |name: &str| self.user(name).map_or(0, of_user);
        let role = |name: &str| self.roles.get(name.as_bytes()).map_or(0, of_role);
        match change {
            Change::UserAdd(change) => user(&change.name),
            Change::UserDelete(change) => user(&change.name),
            Change::UserPassword(change) => user(&change.name),
            Change::UserGrant(change) | Change::UserRevoke(change) => user(&change.name),
            Change::RoleAdd(change) => role(&change.name),
            Change::RoleGrant(change) | Change::RoleRevoke(change) => role(&change.role),
            Change::V2Users(write) => write.records.iter().map(|record| self.v2_bytes(&record.name)).sum(),
            _ => self.bytes(),
        }
    }

    fn v2_bytes(&self, name: &str) -> usize {
        self.v2.get(name).map_or(0, |value| cost(1, name.len() + value.len()))
    }
}
