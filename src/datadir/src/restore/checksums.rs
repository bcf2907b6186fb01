//! Checksums of etcd's data that are equal on all healthy members, whichever version they run.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};

use anyhow::Result;
use bytes::Bytes;
use prost::Message;
use quorate_etcdfile::schema;
use quorate_history::etcd::Content;
use quorate_store::RestoredLease;
use quorate_store::backend::Row;
use quorate_types::proto::authpb::{Role, User};

/// The checksum of the existing keys at each revision of a database. Unlike etcd's own hash, it leaves old versions out,
/// because members stop at different points of a compaction.
#[derive(Default)]
pub struct KeyChecksums {
    /// Ascending, from the compacted revision on.
    by_revision: Vec<(i64, u32)>,
    newest: i64,
}

impl KeyChecksums {
    /// `None` if the revision is compacted, or not reached.
    pub fn at(&self, revision: i64) -> Option<u32> {
        let reached = self.by_revision.partition_point(|(at, _)| *at <= revision);
        let (_, checksum) = self.by_revision[..reached].last()?;
        (revision <= self.newest).then_some(*checksum)
    }
}

/// Takes a database's rows in their order.
pub struct KeySummer {
    checksums: KeyChecksums,
    sum: u32,
    /// Each key's part of the sum, by a hash of its name.
    parts: HashMap<u64, u32>,
    hasher: RandomState,
}

impl KeySummer {
    pub fn new(compacted: i64) -> Self {
        let by_revision = vec![(compacted, 0)];
        Self {
            checksums: KeyChecksums { by_revision, newest: 0 },
            sum: 0,
            parts: HashMap::new(),
            hasher: RandomState::new(),
        }
    }

    pub fn add(&mut self, row: &Row) {
        let revision = row.id.main;
        let name = self.hasher.hash_one(&row.key);
        let replaced = self.parts.remove(&name).unwrap_or(0);
        self.sum = self.sum.wrapping_sub(replaced);
        if !row.tombstone {
            let numbers = [revision, row.create, row.version, row.lease].map(i64::to_be_bytes);
            let part = checksum(&[&row.key, numbers.as_flattened(), &row.value]);
            self.parts.insert(name, part);
            self.sum = self.sum.wrapping_add(part);
        }
        match self.checksums.by_revision.last_mut() {
            Some((last, checksum)) if *last >= revision => *checksum = self.sum,
            _ => self.checksums.by_revision.push((revision, self.sum)),
        }
    }

    /// `newest`: the revision of the database.
    pub fn finish(mut self, newest: i64) -> KeyChecksums {
        self.checksums.newest = newest;
        self.checksums.by_revision.shrink_to_fit();
        self.checksums
    }
}

/// Each record is a bucket, a key and a value. Passwords are left out, because each member of etcd 3.4 salts its own hash.
pub fn of_users(records: &[(Bytes, Bytes, Bytes)]) -> Result<Content> {
    let mut content = Content::default();
    for (bucket, name, value) in records {
        content.is_auth_enabled |= schema::is_auth_on(bucket, name, value);
        let grants: Vec<Vec<u8>> = match (&bucket[..], &name[..]) {
            (b"authUsers", _) => User::decode(&value[..])?.roles.into_iter().map(Vec::from).collect(),
            (b"authRoles", _) => {
                let permissions = Role::decode(&value[..])?.key_permission;
                permissions.iter().map(Message::encode_to_vec).collect()
            }
            (_, b"authRevision") => {
                content.auth_revision = value.first_chunk().map_or(0, |number| u64::from_be_bytes(*number));
                continue;
            }
            _ => continue,
        };
        let parts = grants.iter().map(|grant| checksum(&[bucket, name, grant]));
        content.users = parts
            .chain([checksum(&[bucket, name])])
            .fold(content.users, u32::wrapping_add);
    }
    Ok(content)
}

/// TTLs are left out, because each member raises a short one to its own minimum.
pub fn of_leases(leases: &[RestoredLease]) -> u32 {
    let parts = leases.iter().map(|lease| checksum(&[&lease.id.to_be_bytes()]));
    parts.fold(0, u32::wrapping_add)
}

/// CRCs are linear, so the same damage in two rows could cancel out in a sum. The last step mixes the bits.
fn checksum(fields: &[&[u8]]) -> u32 {
    const ODD: u32 = 0x9e37_79b9;
    let crc = fields.iter().fold(0, |crc, field| crc32c::crc32c_append(crc, field));
    let product = crc.wrapping_mul(ODD);
    product ^ (product >> 16)
}

#[cfg(test)]
mod tests {
    use quorate_store::backend::RowId;

    use super::*;

    /// Each row is a revision, a key and a value. An empty value is a tombstone.
    fn checksums(compacted: i64, rows: &[(i64, &'static str, &'static str)]) -> [Option<u32>; 4] {
        let mut summer = KeySummer::new(compacted);
        for &(main, key, value) in rows {
            summer.add(&Row {
                id: RowId { main, sub: 0 },
                key: key.into(),
                create: 0,
                version: 0,
                lease: 0,
                tombstone: value.is_empty(),
                value: value.into(),
            });
        }
        let checksums = summer.finish(6);
        [4, 5, 6, 7].map(|revision| checksums.at(revision))
    }

    const ROWS: [(i64, &str, &str); 5] = [(2, "a", "1"), (3, "b", "1"), (4, "b", ""), (5, "a", "2"), (6, "c", "1")];

    #[test]
    fn no_stage_of_a_compaction_changes_a_later_checksum() {
        let [Some(_), at_five @ Some(_), at_six @ Some(_), None] = checksums(-1, &ROWS) else {
            panic!("exactly the stored revisions have a checksum");
        };
        for removed in 0..=3 {
            assert_eq!(checksums(5, &ROWS[removed..]), [None, at_five, at_six, None]);
        }
    }

    #[test]
    fn another_value_changes_the_checksums_while_it_exists() {
        let mut rows = ROWS;
        rows[0].2 = "other";
        assert_ne!(checksums(-1, &rows)[0], checksums(-1, &ROWS)[0]);
        assert_eq!(checksums(-1, &rows)[1..], checksums(-1, &ROWS)[1..]);
    }
}
