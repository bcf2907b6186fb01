//! Replicated state beside the keys of v3: leases, members, alarms, users and roles, origins of batches, the standby. It is
//! small, so all of it is kept in memory. It is stored as system records. The keys of the v2 API, in [`v2`], have a lock of
//! their own, because reading many of them takes long.

pub mod alarms;
pub(crate) mod ancestry;
pub mod auth;
pub mod batch_dedup;
pub mod leases;
pub mod limits;
pub mod members;
pub mod standby;
pub mod v2;

use quorate_types::proto::quorate::{Ancestor, Ancestry};

use crate::backend::{self, SystemTable};
use crate::command::LIMITS_KNOWN;
use crate::error::Error;

use self::alarms::Alarms;
use self::ancestry::AncestryTable;
use self::auth::Auth;
pub(crate) use self::batch_dedup::Origins;
use self::leases::Leases;
use self::limits::{InForce, Limits};
use self::members::Members;
use self::standby::StandbyState;

/// Receives the name and the value of each record.
type Each<'a> = &'a mut dyn FnMut(&[u8], &[u8]);

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Tables {
    pub leases: Leases,
    pub members: Members,
    pub alarms: Alarms,
    pub auth: Auth,
    /// The memory of `auth`.
    pub auth_bytes: usize,
    pub limits: Limits,
    pub origins: Origins,
    pub standby: StandbyState,
    pub ancestry: AncestryTable,
}

impl Tables {
    /// Reads all tables. `scan` passes on all records of one. The keys attached to leases are added later, from the
    /// index.
    pub fn restore(scan: impl Fn(SystemTable, Each<'_>) -> Result<(), backend::Error>) -> Result<Self, Error> {
        let mut tables = Self::default();
        let mut corrupt = None;
        for table in [
            SystemTable::Cluster,
            SystemTable::Member,
            SystemTable::Removed,
            SystemTable::Incarnation,
            SystemTable::Lease,
            SystemTable::Alarm,
            SystemTable::Auth,
            SystemTable::Secret,
            SystemTable::Origin,
        ] {
            scan(table, &mut |name, value| {
                let read = match table {
                    SystemTable::Cluster if name.starts_with(standby::RECORD) => tables.standby.restore(name, value),
                    SystemTable::Cluster if name == ancestry::RECORD => tables.ancestry.restore(value),
                    SystemTable::Cluster if name == limits::FLAGS_RECORD => tables.limits.restore(name, value),
                    SystemTable::Auth if name == quorate_types::limits::RECORD => tables.limits.restore(name, value),
                    SystemTable::Lease => tables.leases.restore(name, value),
                    SystemTable::Alarm => tables.alarms.restore(name, value),
                    SystemTable::Origin => tables.origins.restore(name, value),
                    SystemTable::Auth | SystemTable::Secret => tables.auth.restore(table, name, value),
                    _ => tables.members.restore(table, name, value),
                };
                if !read {
                    corrupt = Some(format!("{table:?} {}", name.escape_ascii()));
                }
            })?;
        }
        tables.auth_bytes = tables.auth.bytes();
        tables.ancestry.forget_epochs_unless_in(tables.origins.epoch());
        match corrupt {
            Some(name) => Err(Error::Corrupt { what: "record", name }),
            None => Ok(tables),
        }
    }

    /// Limits that an older release has restored count only once the cluster's level is raised.
    pub fn limits_in_force(&self) -> InForce {
        let is_known = self.members.level() >= LIMITS_KNOWN;
        InForce::of(self.limits.iter().filter(|_| is_known))
    }

    /// The last ancestor is the lineage with which this cluster was founded, because a forced start changes the lineage
    /// but not the store.
    pub fn full_ancestry(&self) -> Ancestry {
        let mut ancestry = self.ancestry.get().clone();
        let standby = self.standby.record().unwrap_or_default();
        // etcd has no lineage, and unrelated clusters of it may share an id.
        if let Some(source) = standby.source.filter(|source| source.has_v3 && source.lineage != 0) {
            ancestry.ancestors.push(Ancestor {
                cluster_id: source.cluster_id,
                lineage: source.lineage,
                revision: standby.revision,
            });
        }
        ancestry.ancestors.push(Ancestor {
            cluster_id: self.members.cluster_id().unwrap_or_default().0,
            lineage: self.members.lineage().unwrap_or_default().0,
            revision: 0,
        });
        ancestry
    }
}
