//! The checks that etcd makes when it applies a log entry. Its log also contains the requests that it refused.
//!
//! These are the rules of etcd's appliers (`auth.go`, `capped.go` and `corrupt.go` in `server/etcdserver/apply`), with
//! the faults of each version, because the goal is the state that this version would serve. The quota plays no part:
//! etcd executes the write that exceeds it, and raises NOSPACE in a later entry.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use quorate_etcdfile::v3::{Header, Request, Write};
use quorate_store::Store;
use quorate_store::tables::auth::permissions::Permissions;
use quorate_types::proto::etcdserverpb::alarm_request::AlarmAction;
use quorate_types::proto::etcdserverpb::request_op::Request as Op;
use quorate_types::proto::etcdserverpb::{AlarmRequest, AlarmType, DeleteRangeRequest, PutRequest, TxnRequest};
use quorate_types::{KeyRange, LeaseId};

use super::users::Users;
use crate::restore::database::Database;

/// The result of a check. The greatest of several verdicts counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    Allowed,
    /// It depends on etcd's patch release, which a data directory does not record.
    Uncertain,
    Refused,
}

impl Verdict {
    fn allowed_if(condition: bool) -> Self {
        if condition { Self::Allowed } else { Self::Refused }
    }
}

/// The state by which etcd decides. It does not depend on keys or leases.
#[derive(Clone)]
pub struct ApplyChecks {
    /// The 4 of etcd 3.4.
    pub minor: u32,
    pub users: Users,
    /// Raised alarms, with the members that they name.
    pub alarms: BTreeSet<(AlarmType, u64)>,
    enforced: AlarmType,
    checks_permissions: bool,
}

impl ApplyChecks {
    pub fn new(database: &Database, minor: u32) -> anyhow::Result<Self> {
        let mut checks = Self {
            minor,
            users: Users::new(&database.system_tables.auth)?,
            alarms: database.cluster.alarms.clone(),
            enforced: AlarmType::None,
            checks_permissions: true,
        };
        checks.enforced = checks.strictest_alarm();
        Ok(checks)
    }

    /// Applies a request if it is about alarms, users or roles.
    pub fn advance(&mut self, request: &Request) -> anyhow::Result<()> {
        if let Some(alarm) = &request.alarm {
            self.alarm(alarm);
        }
        match &request.auth {
            Some(change) if self.is_admin(&request.header) => self.users.apply(change, request.header.id, self.minor),
            _ => Ok(()),
        }
    }

    fn alarm(&mut self, request: &AlarmRequest) {
        let kind = request.alarm();
        let was_raised = self.is_raised(kind);
        match request.action() {
            _ if kind == AlarmType::None => return,
            AlarmAction::Get => return,
            AlarmAction::Activate => self.alarms.insert((kind, request.member_id)),
            AlarmAction::Deactivate => self.alarms.remove(&(kind, request.member_id)),
        };
        // Up to 3.5, a new alarm replaces all other checks, and the end of one alarm lifts the other one, too.
        (self.enforced, self.checks_permissions) = match (was_raised, self.is_raised(kind)) {
            _ if self.minor >= 6 => (self.strictest_alarm(), true),
            (false, true) => (kind, false),
            (true, false) => (AlarmType::None, true),
            _ => return,
        };
    }

    fn is_raised(&self, kind: AlarmType) -> bool {
        self.alarms.iter().any(|(raised, _)| *raised == kind)
    }

    fn strictest_alarm(&self) -> AlarmType {
        let mut kinds = [AlarmType::Corrupt, AlarmType::Nospace].into_iter();
        kinds.find(|kind| self.is_raised(*kind)).unwrap_or(AlarmType::None)
    }

    fn is_open(&self) -> bool {
        !self.checks_permissions || !self.users.auth().is_enabled()
    }

    /// etcd ignores the request's auth revision here.
    fn is_admin(&self, header: &Header) -> bool {
        self.is_open()
            || self
                .users
                .auth()
                .user_permissions(&header.user)
                .is_some_and(|permissions| permissions.is_root)
    }

    /// Whether etcd lets this write reach its store. `store` has all earlier writes.
    pub fn check(&self, header: &Header, write: &Write, store: &Store) -> Verdict {
        self.check_alarms(write)
            .max(self.check_permissions(header, write, store))
    }

    fn check_alarms(&self, write: &Write) -> Verdict {
        match (self.enforced, write) {
            (_, Write::LeaseCheckpoint(_)) => Verdict::Allowed,
            (AlarmType::Corrupt, _) | (AlarmType::Nospace, Write::Put(_) | Write::LeaseGrant(_)) => Verdict::Refused,
            (AlarmType::Nospace, Write::Txn(txn)) => self.check_space(txn),
            _ => Verdict::Allowed,
        }
    }

    fn check_space(&self, txn: &TxnRequest) -> Verdict {
        let verdicts = operations(txn).map(|op| match op {
            Op::RequestPut(_) => Verdict::Refused,
            // Patch releases of 3.5 to 3.7 began to count nested puts.
            Op::RequestTxn(nested) if self.minor >= 5 => self.check_space(nested).min(Verdict::Uncertain),
            _ => Verdict::Allowed,
        });
        verdicts.fold(Verdict::Allowed, Verdict::max)
    }

    fn check_permissions(&self, header: &Header, write: &Write, store: &Store) -> Verdict {
        if self.is_open() {
            return Verdict::Allowed;
        }
        let auth = self.users.auth();
        let caller = Caller {
            permissions: auth
                .user_permissions(&header.user)
                .filter(|_| header.auth_revision >= auth.revision()),
            store,
            late_refusal: if self.minor >= 7 {
                Verdict::Refused
            } else {
                Verdict::Uncertain
            },
        };
        match write {
            Write::Put(put) => Verdict::allowed_if(caller.may_put(put)),
            Write::DeleteRange(delete) => Verdict::allowed_if(caller.may_delete(delete)),
            Write::Txn(txn) => caller.check_txn(txn),
            Write::LeaseRevoke(revoke) if !caller.may_use_lease(revoke.id) => match self.is_admin(header) {
                true if self.minor >= 6 => Verdict::Allowed,
                // Patch releases of 3.4 and 3.5 began to accept root with an old auth revision.
                true => Verdict::Uncertain,
                false => Verdict::Refused,
            },
            Write::LeaseRevoke(_) | Write::LeaseGrant(_) | Write::LeaseCheckpoint(_) | Write::Compaction(_) => {
                Verdict::Allowed
            }
        }
    }
}

struct Caller<'a> {
    /// `None`: the user is unknown, or the request's auth revision is old.
    permissions: Option<Arc<Permissions>>,
    store: &'a Store,
    /// The verdict of checks that 3.4 to 3.6 got in patch releases.
    late_refusal: Verdict,
}

impl Caller<'_> {
    fn may_read(&self, key: &Bytes, end: &Bytes) -> bool {
        let range = KeyRange::new(key.clone(), end.clone());
        self.permissions
            .as_ref()
            .is_some_and(|permissions| permissions.may_read(&range))
    }

    fn may_write(&self, key: &[u8]) -> bool {
        self.permissions
            .as_ref()
            .is_some_and(|permissions| permissions.may_write_key(key))
    }

    fn may_use_lease(&self, id: i64) -> bool {
        self.permissions.as_ref().is_some_and(|permissions| permissions.is_root)
            || self.store.lease_keys(LeaseId(id)).iter().all(|key| self.may_write(key))
    }

    fn may_put(&self, put: &PutRequest) -> bool {
        self.may_write(&put.key)
            && self.may_use_lease(put.lease)
            && (!put.prev_kv || self.may_read(&put.key, &Bytes::new()))
    }

    fn may_delete(&self, delete: &DeleteRangeRequest) -> bool {
        let range = KeyRange::new(delete.key.clone(), delete.range_end.clone());
        let permits = |permissions: &Arc<Permissions>| {
            permissions.may_write(&range) && (!delete.prev_kv || permissions.may_read(&range))
        };
        self.permissions.as_ref().is_some_and(permits)
    }

    fn check_txn(&self, txn: &TxnRequest) -> Verdict {
        let may_compare = txn
            .compare
            .iter()
            .all(|compare| self.may_read(&compare.key, &compare.range_end));
        let verdicts = operations(txn).map(|op| match op {
            Op::RequestRange(range) => Verdict::allowed_if(self.may_read(&range.key, &range.range_end)),
            Op::RequestDeleteRange(delete) => Verdict::allowed_if(self.may_delete(delete)),
            Op::RequestPut(put) if !self.may_write(&put.key) => Verdict::Refused,
            Op::RequestPut(put) => Verdict::allowed_if(self.may_put(put)).min(self.late_refusal),
            Op::RequestTxn(nested) => self.check_txn(nested).min(self.late_refusal),
        });
        verdicts.fold(Verdict::allowed_if(may_compare), Verdict::max)
    }
}

/// etcd checks both branches.
fn operations(txn: &TxnRequest) -> impl Iterator<Item = &Op> {
    txn.success
        .iter()
        .chain(&txn.failure)
        .filter_map(|op| op.request.as_ref())
}
