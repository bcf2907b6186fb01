//! Reads an image row by row, for files of other formats.

use std::ops::ControlFlow;

use bytes::Bytes;
use quorate_types::proto::etcdserverpb::{AlarmMember, Member};
use quorate_types::proto::quorate::Ancestor;

use super::Image;
use super::restore::auth_parts;
use crate::backend::{MetaRow, RowId, SystemTable};
use crate::error::Error;
use crate::mvcc::pair;
use crate::mvcc::version::Version;
use crate::tables::Tables;
use crate::tables::auth::v2 as v2_users;
use crate::tables::leases::LeaseInfo;
use crate::tables::v2::records::is_event;
use crate::yielding::Yielding;

/// One version of a key, or the tombstone that ends a generation.
#[derive(Debug)]
pub struct StoredVersion<'a> {
    pub main: i64,
    pub sub: u32,
    pub tombstone: bool,
    key: &'a [u8],
    version: Version,
}

impl<'a> StoredVersion<'a> {
    fn of(row: &MetaRow<'a>) -> Self {
        Self {
            main: row.id.main,
            sub: row.id.sub,
            tombstone: row.tombstone,
            key: row.key,
            // etcd stores nothing but the key for a deletion.
            version: if row.tombstone {
                Version::tombstone(RowId::ZERO)
            } else {
                Version::of(row)
            },
        }
    }

    /// Length of the encoded `KeyValue`.
    pub fn encoded_len(&self) -> usize {
        pair::message_len(self.key.len(), &self.version)
    }

    /// Appends the encoded `KeyValue`.
    pub fn encode(&self, value: &[u8], out: &mut Vec<u8>) {
        pair::put_message(out, self.key, &self.version, value);
    }
}

/// The replicated state beside the keys.
#[derive(Clone, Debug)]
pub struct Contents {
    pub members: Vec<Member>,
    /// Ids of removed members.
    pub removed: Vec<u64>,
    pub leases: Vec<LeaseInfo>,
    pub alarms: Vec<AlarmMember>,
    /// See [`super::SystemTables::auth`].
    pub auth: Vec<(Bytes, Bytes, Bytes)>,
    /// The ancestors of a cluster that is restored from this image.
    pub ancestors: Vec<Ancestor>,
}

impl Image {
    /// Calls `each` with all versions, ascending, until it breaks. With `values` false, the values are empty and their
    /// pages are not read. Blocks.
    pub fn each_version(
        &self,
        values: bool,
        mut each: impl FnMut(&StoredVersion<'_>, &[u8]) -> ControlFlow<()>,
    ) -> Result<(), Error> {
        let mut yielding = Yielding::default();
        self.image.each_version(values, |row, value| {
            yielding.pass(value.len());
            each(&StoredVersion::of(row), value)
        })?;
        Ok(())
    }

    /// Calls `each` with the stored records of the v2 keys, by ascending name. There are none before the first write.
    pub fn each_v2_record(&self, each: &mut dyn FnMut(&[u8], &[u8])) -> Result<(), Error> {
        // The record of the clock exists without a write, too. It sorts last.
        let mut is_used = false;
        Ok(self.image.scan_system(SystemTable::V2, &mut |name, value| {
            is_used |= is_event(name);
            if is_used {
                each(name, value);
            }
        })?)
    }

    /// Calls `each` with the users and roles of the v2 API, by ascending name.
    pub fn each_v2_user_record(&self, each: &mut dyn FnMut(&[u8], &[u8])) -> Result<(), Error> {
        Ok(self.image.scan_system(SystemTable::Secret, &mut |name, value| {
            if let Some(name) = v2_users::name_of(name) {
                each(name, value);
            }
        })?)
    }

    pub fn contents(&self) -> Result<Contents, Error> {
        let tables = Tables::restore(|table, each| self.image.scan_system(table, each))?;
        let mut auth = Vec::new();
        self.image.scan_system(SystemTable::Auth, &mut |name, value| {
            let (bucket, key) = auth_parts(name);
            auth.push((bucket, key, Bytes::copy_from_slice(value)));
        })?;
        let mut ancestors = tables.full_ancestry().ancestors;
        if let Some(parent) = ancestors.last_mut() {
            parent.revision = self.revision();
        }
        Ok(Contents {
            ancestors,
            members: tables.members.list(),
            removed: tables.members.removed(),
            leases: tables.leases.iter().collect(),
            alarms: tables.alarms.list(),
            auth,
        })
    }
}
