//! The limits of prefixes and users. Each entry has an *owner*: an administrator, a `QuorateUser`, or a member's flags.
//!
//! ```text
//!   SystemTable::Auth      auth/quorateLimits   LimitTable   so that snapshots, backups and standbys carry them
//!   SystemTable::Cluster   limit-flags          LimitTable   those of the flags, which stay with these members
//! ```

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;
use quorate_types::Error as ApiError;
use quorate_types::limits::{self, RECORD};
use quorate_types::proto::inspectpb::{Limit, SetLimitsRequest};
use quorate_types::proto::quorate::LimitTable;

use crate::backend::{SystemTable, SystemWrite};
use crate::mvcc::tally::{Delta, Tally};
use crate::prefix_map::PrefixMap;

pub(crate) const FLAGS_RECORD: &[u8] = b"limit-flags";

/// Each change rewrites the whole record, and each prefix has metrics.
const DECLARED_MAX: usize = 2000;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Limits {
    declared: LimitTable,
    flags: LimitTable,
}

impl Limits {
    pub fn iter(&self) -> impl Iterator<Item = &Limit> + Clone {
        self.declared.limits.iter().chain(&self.flags.limits)
    }

    pub(crate) fn run(&mut self, request: SetLimitsRequest, system: &mut Vec<SystemWrite>) -> Result<(), ApiError> {
        let is_flags = limits::member_of(&request.owner).is_some();
        let old = if is_flags { &self.flags } else { &self.declared };
        let mut entries = old.limits.clone();
        if !request.owner.is_empty() {
            entries.retain(|entry| entry.owner != request.owner);
        }
        for mut new in request.limits {
            new.owner = request.owner.clone();
            // A slice would keep the whole log entry in memory.
            new.name = Bytes::copy_from_slice(&new.name);
            let at = entries.iter().position(|entry| identity(entry) == identity(&new));
            let replaced = at.map(|at| entries.remove(at)).unwrap_or_default();
            if !request.delete {
                entries.push(combine(&new, &replaced, Option::or));
            }
        }
        entries.sort_by(|left, right| identity(left).cmp(&identity(right)));
        let table = LimitTable { limits: entries };
        if is_flags {
            system.push((
                SystemTable::Cluster,
                FLAGS_RECORD.into(),
                Some(table.encode_to_vec().into()),
            ));
            self.flags = table;
        } else if table.limits.len() > DECLARED_MAX {
            return Err(ApiError::TooManyLimits);
        } else {
            self.replace(table, system);
        }
        Ok(())
    }

    /// Replaces all limits except those of the flags.
    pub(crate) fn replace(&mut self, table: LimitTable, system: &mut Vec<SystemWrite>) {
        if table != self.declared {
            // An empty record stays, because a standby keeps its own limits if its source has no record.
            system.push((SystemTable::Auth, RECORD.into(), Some(table.encode_to_vec().into())));
            self.declared = table;
        }
    }

    /// Restores a stored record. Returns false if it can't be decoded.
    pub(crate) fn restore(&mut self, name: &[u8], value: &[u8]) -> bool {
        let table = if name == RECORD {
            &mut self.declared
        } else {
            &mut self.flags
        };
        table.merge(value).is_ok()
    }
}

fn identity(limit: &Limit) -> (bool, &[u8], &str) {
    (limit.is_user, &limit.name, &limit.owner)
}

fn combine(first: &Limit, second: &Limit, pick: fn(Option<u64>, Option<u64>) -> Option<u64>) -> Limit {
    Limit {
        bytes: pick(first.bytes, second.bytes),
        keys: pick(first.keys, second.keys),
        requests_per_second: pick(first.requests_per_second, second.requests_per_second),
        leases: pick(first.leases, second.leases),
        watchers: pick(first.watchers, second.watchers),
        ..first.clone()
    }
}

/// 0 means no limit, so it is the largest.
fn stricter(first: Option<u64>, second: Option<u64>) -> Option<u64> {
    first
        .into_iter()
        .chain(second)
        .min_by_key(|limit| (*limit == 0, *limit))
}

/// The limits that apply. An administrator's figure overrides the others, and among those the strictest counts.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct InForce {
    pub quotas: PrefixMap<Quota>,
    users: BTreeMap<Bytes, UserLimits>,
    other_users: UserLimits,
}

/// 0: no limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Quota {
    pub prefix: Bytes,
    /// Stands for the prefix in metrics.
    pub id: u32,
    pub bytes: u64,
    pub keys: u64,
}

/// 0: no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UserLimits {
    pub requests_per_second: u64,
    pub leases: u64,
    pub watchers: u64,
}

/// What a prefix can run out of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resource {
    Bytes,
    Keys,
    History,
    Memory,
}

impl InForce {
    pub fn of<'a>(entries: impl Iterator<Item = &'a Limit> + Clone) -> Self {
        let mut merged = BTreeMap::<(bool, &[u8]), Limit>::new();
        for entry in entries.clone().filter(|entry| !entry.owner.is_empty()) {
            let limit = merged.entry((entry.is_user, &entry.name)).or_default();
            *limit = combine(entry, limit, stricter);
        }
        for entry in entries.filter(|entry| entry.owner.is_empty()) {
            let limit = merged.entry((entry.is_user, &entry.name)).or_default();
            *limit = combine(entry, limit, Option::or);
        }
        let others = merged.get(&(true, limits::OTHER_USERS)).cloned().unwrap_or_default();
        let mut in_force = Self::default();
        for limit in merged.into_values() {
            if limit.is_user {
                let limit = combine(&limit, &others, Option::or);
                let of_user = UserLimits {
                    requests_per_second: limit.requests_per_second(),
                    leases: limit.leases(),
                    watchers: limit.watchers(),
                };
                if limit.name == limits::OTHER_USERS {
                    in_force.other_users = of_user;
                } else {
                    in_force.users.insert(limit.name, of_user);
                }
            } else if limit.bytes() > 0 || limit.keys() > 0 {
                let quota = Quota {
                    prefix: limit.name.clone(),
                    id: crc32c::crc32c(&limit.name),
                    bytes: limit.bytes(),
                    keys: limit.keys(),
                };
                in_force.quotas.insert(&limit.name, quota);
            }
        }
        in_force
    }

    /// `None` if the user has no limit at all.
    pub fn of_user(&self, name: &[u8]) -> Option<UserLimits> {
        let found = self.users.get(name).unwrap_or(&self.other_users);
        (*found != UserLimits::default()).then_some(*found)
    }
}

impl Quota {
    /// A figure that does not grow is never refused, so a prefix above a lowered quota can still shrink.
    pub fn exceeded_by(&self, used: Tally, Delta { added, freed }: Delta) -> Option<Resource> {
        let exceeds =
            |max: u64, used: u64, added: u64, freed: u64| max > 0 && added > freed && used + added - freed > max;
        if exceeds(self.bytes, used.bytes, added.bytes, freed.bytes) {
            return Some(Resource::Bytes);
        }
        exceeds(self.keys, used.keys, added.keys, freed.keys).then_some(Resource::Keys)
    }
}
