//! Fills a store with data from elsewhere, such as a snapshot of etcd. The store takes it over as it takes a snapshot
//! of another member.

use bytes::Bytes;
use quorate_types::proto::quorate::auth_write::Change;
use quorate_types::proto::quorate::{ClusterInit, V2UsersRecord, V2UsersWrite};

use super::Store;
use crate::backend::{Applied, Row, SnapshotBuilder, SystemTable, SystemWrite};
use crate::command::{AUTH_KNOWN, V2_KNOWN};
use crate::error::Error;
use crate::state::load::RAFT_MEMBERSHIP_RECORD;
use crate::state::receive_snapshot::{Incoming, Received};
use crate::tables::auth::Auth;
use crate::tables::leases::Leases;
use crate::tables::members::Members;
use crate::tables::v2::Tree;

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
        let mut incoming = self.receive()?;
        let (builder, first) = SnapshotBuilder::begin(applied, revision, compacted);
        incoming.push(first)?;
        Ok(Restorer { incoming, builder })
    }
}

impl Restorer {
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
            // So authentication is enabled from the first request on. Members below the level can't store v2 users.
            members.raise_level(AUTH_KNOWN, &mut records);
        }
        records.push((
            SystemTable::Cluster,
            RAFT_MEMBERSHIP_RECORD.into(),
            Some(raft_membership.into()),
        ));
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
