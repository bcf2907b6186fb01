//! Merges the checkpoints of a stream.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_types::proto::quorate::{Changes, Checkpoint, Lease, LeaseTable, Table, TableRecord};

/// Appends `next`. If `changes` has a checkpoint, `next` must have one too.
pub fn append(changes: &mut Changes, next: Changes) {
    changes.rows.extend(next.rows);
    let Some(mut new) = next.checkpoint else { return };
    if let Some(old) = changes.checkpoint.take() {
        if new.users.is_none() {
            new.users_version = old.users_version;
        }
        new.leases = match (old.leases, new.leases) {
            (Some(mut old), Some(new)) if !new.is_whole => {
                old.leases.extend(new.leases);
                Some(old)
            }
            (old, new) => new.or(old),
        };
        new.users = overlay(old.users, new.users);
        new.v2_users = overlay(old.v2_users, new.v2_users);
        new.v2_keys = overlay(old.v2_keys, new.v2_keys);
    }
    changes.checkpoint = Some(new);
}

fn overlay(old: Option<Table>, new: Option<Table>) -> Option<Table> {
    match (old, new) {
        (Some(mut old), Some(new)) if !new.is_whole => {
            old.records.extend(new.records);
            Some(old)
        }
        (old, new) => new.or(old),
    }
}

/// The current records of one table.
#[derive(Debug, Default)]
pub struct Records(BTreeMap<Bytes, Bytes>);

impl Records {
    pub fn apply(&mut self, table: &Table) {
        if table.is_whole {
            self.0.clear();
        }
        for TableRecord { name, value } in &table.records {
            match value {
                // Copies, because slices would keep their whole message in memory.
                Some(value) => self
                    .0
                    .insert(Bytes::copy_from_slice(name), Bytes::copy_from_slice(value)),
                None => self.0.remove(name),
            };
        }
    }

    pub fn whole(&self) -> Table {
        let record = |(name, value): (&Bytes, &Bytes)| TableRecord {
            name: name.clone(),
            value: Some(value.clone()),
        };
        Table {
            is_whole: true,
            records: self.0.iter().map(record).collect(),
        }
    }
}

/// All state besides the v3 keys, as of the last checkpoint.
#[derive(Debug, Default)]
pub struct Tables {
    pub leases: BTreeMap<i64, Lease>,
    pub users: Records,
    pub v2_users: Records,
    pub v2_keys: Records,
}

impl Tables {
    pub fn apply(&mut self, checkpoint: &Checkpoint) {
        if let Some(LeaseTable { is_whole, leases }) = &checkpoint.leases {
            if *is_whole {
                self.leases.clear();
            }
            for lease in leases {
                if lease.is_revoked {
                    self.leases.remove(&lease.id)
                } else {
                    self.leases.insert(lease.id, *lease)
                };
            }
        }
        for (records, table) in [
            (&mut self.users, &checkpoint.users),
            (&mut self.v2_users, &checkpoint.v2_users),
            (&mut self.v2_keys, &checkpoint.v2_keys),
        ] {
            table.iter().for_each(|table| records.apply(table));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merged_checkpoints_give_the_same_state_as_single_ones() {
        let checkpoint = |is_whole, records: &[(&'static str, Option<&'static str>)]| {
            let record = |(name, value): &(&'static str, Option<&'static str>)| TableRecord {
                name: (*name).into(),
                value: value.map(Bytes::from),
            };
            let records = records.iter().map(record).collect();
            Checkpoint {
                v2_keys: Some(Table { is_whole, records }),
                ..Checkpoint::default()
            }
        };
        let all = [
            checkpoint(false, &[("a", Some("1"))]),
            checkpoint(true, &[("b", Some("2")), ("c", Some("3"))]),
            Checkpoint::default(),
            checkpoint(false, &[("b", None), ("c", Some("4"))]),
        ];
        let mut single = Tables::default();
        let mut merged = Tables::default();
        let mut changes = Changes::default();
        merged.apply(&checkpoint(true, &[("old", Some("0"))]));
        for checkpoint in all {
            single.apply(&checkpoint);
            let rows = Vec::new();
            let checkpoint = Some(checkpoint);
            append(&mut changes, Changes { rows, checkpoint });
        }
        merged.apply(&changes.checkpoint.unwrap());
        assert_eq!(
            Some(single.v2_keys.whole()),
            checkpoint(true, &[("c", Some("4"))]).v2_keys
        );
        assert_eq!(merged.v2_keys.whole(), single.v2_keys.whole());
    }
}
