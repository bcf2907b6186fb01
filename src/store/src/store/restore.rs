//! Fills a store with data from elsewhere, such as a snapshot of etcd. The store takes it over as it takes a snapshot
//! of another member.

use bytes::Bytes;
use quorate_types::proto::quorate::auth_write::Change;
use quorate_types::proto::quorate::{Ancestor, ClusterInit, Table, V2UsersRecord, V2UsersWrite};

use super::Store;
use crate::apply::Applier;
use crate::backend::{self, Applied, Row, SnapshotBuilder, SystemTable, SystemWrite};
use crate::command::{AUTH_KNOWN, LIMITS_KNOWN, V2_KNOWN};
use crate::error::Error;
use crate::state::load::RAFT_MEMBERSHIP_RECORD;
use crate::state::receive_snapshot::{Incoming, Received};
use crate::tables::ancestry::AncestryTable;
use crate::tables::auth::{Auth, v2 as v2_users};
use crate::tables::leases::Leases;
use crate::tables::members::Members;
use crate::tables::v2::Tree;
use crate::tables::v2::replicate::Update;

/// Takes all versions of all keys, in the order of their revisions. Dropping it deletes the partial file.
pub struct Restorer {
    incoming: Incoming,
    builder: SnapshotBuilder,
}

/// A lease as it is restored.
#[derive(Clone, Copy, Debug)]
pub struct RestoredLease {
    pub id: i64,
    pub ttl_secs: i64,
    /// 0: all of it.
    pub remaining_secs: i64,
}

/// The content of a store other than the versions of keys.
#[derive(Debug, Default)]
pub struct SystemTables {
    pub leases: Vec<RestoredLease>,
    /// Users, roles, and whether they count, as etcd stores them: name of the bucket, key, value.
    pub auth: Vec<(Bytes, Bytes, Bytes)>,
    /// The keys of the v2 API.
    pub v2: Option<Tree>,
    /// The users and roles of the v2 API, and whether they count.
    pub v2_users: Vec<V2UsersRecord>,
    /// The lineages that the data come from, oldest first.
    pub ancestors: Vec<Ancestor>,
}

impl SystemTables {
    /// Takes the v2 data from whole tables of records. `None` if a record is malformed.
    pub fn set_v2(&mut self, keys: &Table, users: &Table) -> Option<()> {
        let mut tree = Tree::default();
        tree.replicate(Update::decode(keys)?);
        self.v2 = (tree.index() > 0).then_some(tree);
        self.v2_users = v2_users::records_of(users);
        Some(())
    }

    /// Takes the v3 users from a whole table of records.
    pub fn set_users(&mut self, users: &Table) {
        let records = users.records.iter().filter_map(|record| {
            let (bucket, key) = auth_parts(&record.name);
            Some((bucket, key, record.value.clone()?))
        });
        self.auth = records.collect();
    }
}

/// The name of a record of users and roles: the bucket of etcd that has it, and its key there.
fn auth_record(bucket: &[u8], key: &[u8]) -> Bytes {
    [bucket, b"/", key].concat().into()
}

pub(super) fn auth_parts(name: &[u8]) -> (Bytes, Bytes) {
    let at = name.iter().position(|byte| *byte == b'/').unwrap_or(name.len());
    let key = name.get(at + 1..).unwrap_or_default();
    (Bytes::copy_from_slice(&name[..at]), Bytes::copy_from_slice(key))
}

impl Store {
    /// `applied`: the position of the last raft entry that the data stands for.
    pub fn begin_restore(&self, applied: Applied, revision: i64, compacted: i64) -> Result<Restorer, Error> {
        Restorer::begin(self.receive()?, applied, revision, compacted)
    }

    /// Like [`Store::begin_restore`], in constant memory. The result is not [loaded](Received::is_loaded) if it has keys.
    pub fn begin_restore_without_index(
        &self,
        applied: Applied,
        revision: i64,
        compacted: i64,
    ) -> Result<Restorer, Error> {
        Restorer::begin(Incoming::begin_with_room(&self.root, 0)?, applied, revision, compacted)
    }

    /// Closes a restored store after entries were applied to it that are in no log. A member then starts on it as on a
    /// store that it has received whole. No other handle of the store may exist.
    pub fn close_as_installed(self, applier: Applier) -> Result<(), Error> {
        applier.close()?;
        let location = self.root.location.clone();
        let cache_bytes = self.root.options.load().backend.cache_bytes;
        drop(self);
        Ok(backend::mark_installed(&*location, cache_bytes)?)
    }
}

impl Restorer {
    fn begin(mut incoming: Incoming, applied: Applied, revision: i64, compacted: i64) -> Result<Self, Error> {
        // Values shrink to about half, so this is the work for one commit.
        let ahead_bytes = 2 * incoming.commit_bytes();
        let (builder, first) = SnapshotBuilder::begin(applied, revision, compacted, ahead_bytes);
        incoming.push(first)?;
        Ok(Self { incoming, builder })
    }

    pub fn version(&mut self, row: &Row) -> Result<(), Error> {
        match self.builder.row(row)? {
            Some(piece) => self.incoming.push(piece),
            None => Ok(()),
        }
    }

    /// Ends the data with a new cluster, whose raft has this membership.
    pub fn finish(
        mut self,
        cluster: ClusterInit,
        raft_membership: Bytes,
        system_tables: SystemTables,
    ) -> Result<Received, Error> {
        let mut records: Vec<SystemWrite> = Vec::new();
        let mut members = Members::default();
        members.init(cluster, &mut records);
        if let Some(mut tree) = system_tables.v2 {
            members.raise_level(V2_KNOWN, &mut records);
            tree.take_records(&mut records);
        }
        let mut auth = Auth::default();
        for (bucket, key, value) in system_tables.auth {
            let name = auth_record(&bucket, &key);
            if !auth.restore(SystemTable::Auth, &name, &value) {
                let name = name.escape_ascii().to_string();
                return Err(Error::Corrupt { what: "record", name });
            }
            if name == quorate_types::limits::RECORD && !value.is_empty() {
                // So the limits hold from the first request on.
                members.raise_level(LIMITS_KNOWN, &mut records);
            }
            records.push((SystemTable::Auth, name, Some(value.into())));
        }
        if !system_tables.v2_users.is_empty() {
            let write = V2UsersWrite {
                version: 0,
                records: system_tables.v2_users,
            };
            // It can't fail, because nothing has changed them before.
            let _ = auth.run(Change::V2Users(write), &mut records);
        }
        if auth.is_enabled() || auth.v2.version() > 0 {
            // So authentication is enabled from the first request on.
            members.raise_level(AUTH_KNOWN, &mut records);
        }
        records.push((
            SystemTable::Cluster,
            RAFT_MEMBERSHIP_RECORD.into(),
            Some(raft_membership.into()),
        ));
        records.push(AncestryTable::of_restored(system_tables.ancestors).record());
        let mut granted = Leases::default();
        for lease in system_tables.leases {
            granted
                .grant(lease.id, lease.ttl_secs, &mut records)
                .map_err(|refusal| Error::Corrupt {
                    what: "lease",
                    name: format!("{:x}: {}", lease.id, refusal.text()),
                })?;
            granted.checkpoint(lease.id, lease.remaining_secs, &mut records);
        }
        for piece in self.builder.end(records)? {
            self.incoming.push(piece)?;
        }
        self.incoming.finish()
    }
}

impl std::fmt::Debug for Restorer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Restorer").finish_non_exhaustive()
    }
}
