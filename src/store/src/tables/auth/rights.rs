//! What a user may do, merged from all of the user's roles.

use std::sync::Arc;

use bytes::Bytes;
use quorate_types::proto::authpb::permission::Type;
use quorate_types::proto::authpb::{Permission, Role};
use quorate_types::{Error as Answer, KeyRange};

use super::ranges::Ranges;

/// What a user may do at one auth revision. It is computed once and shared by all requests of the user.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rights {
    pub user: Bytes,
    /// The revision of the users and roles that this follows from.
    pub auth_revision: u64,
    /// The auth revision that set the user's password. 0: before this cluster.
    pub password_revision: u64,
    /// The user has the role `root`, and so all rights.
    pub is_root: bool,
    /// The names of the user's roles.
    pub roles: Vec<String>,
    pub(super) read: Ranges,
    pub(super) write: Ranges,
}

impl Rights {
    /// Adds the permissions of these roles. Roles that were never created count for nothing.
    pub(super) fn with<'a>(mut self, roles: impl Iterator<Item = &'a Role> + Clone) -> Self {
        let of = |wanted: Type| {
            let permissions = roles.clone().flat_map(|role| &role.key_permission);
            let given = permissions.filter(move |permission| {
                Type::try_from(permission.perm_type).is_ok_and(|given| given == wanted || given == Type::Readwrite)
            });
            Ranges::union(given.map(range))
        };
        (self.read, self.write) = (of(Type::Read), of(Type::Write));
        self
    }

    pub fn may_read(&self, range: &KeyRange) -> bool {
        self.is_root || self.read.covers(range)
    }

    pub fn may_write(&self, range: &KeyRange) -> bool {
        self.is_root || self.write.covers(range)
    }

    pub fn may_read_key(&self, key: &[u8]) -> bool {
        self.is_root || self.read.contains(key)
    }

    pub fn may_write_key(&self, key: &[u8]) -> bool {
        self.is_root || self.write.contains(key)
    }
}

pub(super) fn range(permission: &Permission) -> KeyRange {
    KeyRange::new(permission.key.clone(), permission.range_end.clone())
}

/// What a principal may read.
#[derive(Clone, Debug)]
pub enum Reader {
    /// Everything, because users do not have to log in, or because a member reads.
    Unlimited,
    User(Arc<Rights>),
    /// Nothing, for this reason.
    Refused(Answer),
}

impl Reader {
    /// Why the range may not be read; `None` if it may.
    pub fn refusal(&self, range: &KeyRange) -> Option<Answer> {
        match self {
            Self::Unlimited => None,
            Self::User(rights) => (!rights.may_read(range)).then_some(Answer::PermissionDenied),
            Self::Refused(reason) => Some(*reason),
        }
    }
}
