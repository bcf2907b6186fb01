//! The permissions of a user, merged from all of the user's roles.

use std::sync::Arc;

use bytes::Bytes;
use quorate_types::proto::authpb::permission::Type;
use quorate_types::proto::authpb::{Permission, Role};
use quorate_types::{Error as ApiError, KeyRange};

use super::ranges::Ranges;

/// The permissions of a user at one auth revision. It is computed once and shared by all requests of the user.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Permissions {
    pub user: Bytes,
    /// The revision of the users and roles that this follows from.
    pub auth_revision: u64,
    /// The auth revision that set the user's password. 0: before this cluster.
    pub password_revision: u64,
    /// The user has the role `root`, and so all permissions.
    pub is_root: bool,
    /// The names of the user's roles.
    pub roles: Vec<String>,
    pub(super) read: Ranges,
    pub(super) write: Ranges,
}

impl Permissions {
    /// Adds the permissions of these roles. Roles that were never created count for nothing.
    pub(super) fn with<'a>(mut self, roles: impl Iterator<Item = &'a Role> + Clone) -> Self {
        let of = |wanted: Type| {
            let permissions = roles.clone().flat_map(|role| &role.key_permission);
            let given = permissions.filter(move |permission| {
                Type::try_from(permission.perm_type).is_ok_and(|given| given == wanted || given == Type::Readwrite)
            });
            Ranges::union(given.map(range))
        };
        self.read = of(Type::Read);
        self.write = of(Type::Write);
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

/// The keys that a principal may read.
#[derive(Clone, Debug)]
pub enum Reader {
    /// Everything, because authentication is disabled, or because a member reads.
    Unlimited,
    User(Arc<Permissions>),
    /// Nothing, for this reason.
    Refused(ApiError),
}

impl Reader {
    /// The parts of `range` that may be read, in ascending order.
    pub fn readable(&self, range: KeyRange) -> Result<Vec<KeyRange>, ApiError> {
        match self {
            Self::User(permissions) if !permissions.is_root => Ok(permissions.read.within(&range)),
            Self::User(_) | Self::Unlimited => Ok(vec![range]),
            Self::Refused(reason) => Err(*reason),
        }
    }

    /// The error for a range that may not be read; `None` if it may.
    pub fn refusal(&self, range: &KeyRange) -> Option<ApiError> {
        match self {
            Self::Unlimited => None,
            Self::User(permissions) => (!permissions.may_read(range)).then_some(ApiError::PermissionDenied),
            Self::Refused(reason) => Some(*reason),
        }
    }
}
