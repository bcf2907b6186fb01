//! Leases as replicated through the log: granted TTL, remaining time, attached keys. Only the leader keeps time;
//! nothing here expires by itself.
//!
//! Attachments are not stored. At a start they are rebuilt from the newest version of each key.

pub(crate) mod attachments;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use quorate_types::proto::quorate::{self as wire, LeaseTable};
use quorate_types::{Error as ApiError, LeaseId};

use self::attachments::Attachments;
use super::auth::permissions::Permissions;
use crate::backend::{SystemTable, SystemWrite};
use crate::lease_ttl::TTL_SECS_MAX;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lease {
    ttl_secs: i64,
    remaining_secs: Option<i64>,
    keys: BTreeSet<Box<[u8]>>,
    /// The user who was granted it, if that is known.
    owner: Option<Arc<[u8]>>,
    checked: Checked,
}

/// The user who was last found to have permission to write all keys of a lease, and the auth revision. It only saves
/// looking at each key with every put, so it makes no difference between two leases.
#[derive(Clone, Debug, Default)]
struct Checked(Option<(Bytes, u64)>);

impl PartialEq for Checked {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Checked {}

/// The replicated state of one lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseInfo {
    pub id: LeaseId,
    pub ttl_secs: i64,
    /// The remaining time that a leader has last stored, if any. A new leader starts from it, so a renewal must clear
    /// it before it is acknowledged.
    pub remaining_secs: Option<i64>,
    /// Number of attached keys.
    pub keys: usize,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Leases {
    by_id: BTreeMap<i64, Lease>,
    attachments: Attachments,
    /// The number of leases of each owner.
    counts: BTreeMap<Arc<[u8]>, u64>,
}

/// The memory of a lease: its entry here, its deadline at the leader, and its checkpoint.
pub const LEASE_BYTES: usize = 256;

impl Leases {
    /// The memory of all leases and attachments.
    pub fn bytes(&self) -> usize {
        self.len() * LEASE_BYTES + self.attachments.bytes()
    }

    pub fn get(&self, id: LeaseId) -> Option<LeaseInfo> {
        self.by_id.get(&id.0).map(|lease| info(id.0, lease))
    }

    pub fn exists(&self, id: i64) -> bool {
        self.by_id.contains_key(&id)
    }

    pub fn iter(&self) -> impl Iterator<Item = LeaseInfo> + '_ {
        self.by_id.iter().map(|(id, lease)| info(*id, lease))
    }

    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// The attached keys, in byte order.
    pub fn keys(&self, id: LeaseId) -> impl Iterator<Item = &[u8]> + '_ {
        let lease = self.by_id.get(&id.0);
        lease.into_iter().flat_map(|lease| lease.keys.iter().map(|key| &**key))
    }

    pub fn grant(&mut self, id: i64, ttl_secs: i64, system: &mut Vec<SystemWrite>) -> Result<(), ApiError> {
        self.grant_to(b"", id, ttl_secs, system)
    }

    pub fn count_of(&self, owner: &[u8]) -> u64 {
        self.counts.get(owner).copied().unwrap_or(0)
    }

    /// Counts one more lease of a user. All of them share one copy of the name.
    fn add_owner(&mut self, name: &[u8]) -> Option<Arc<[u8]>> {
        if name.is_empty() {
            return None;
        }
        let entry = self.counts.entry(name.into());
        let owner = entry.key().clone();
        *entry.or_default() += 1;
        Some(owner)
    }

    /// An empty `owner`: unknown.
    pub fn grant_to(
        &mut self,
        owner: &[u8],
        id: i64,
        ttl_secs: i64,
        system: &mut Vec<SystemWrite>,
    ) -> Result<(), ApiError> {
        // In all requests, id 0 means "no lease".
        if id == 0 {
            return Err(ApiError::LeaseNotFound);
        }
        if ttl_secs > TTL_SECS_MAX {
            return Err(ApiError::LeaseTtlTooLarge);
        }
        if self.exists(id) {
            return Err(ApiError::LeaseExists);
        }
        let lease = Lease {
            ttl_secs,
            remaining_secs: None,
            owner: self.add_owner(owner),
            keys: BTreeSet::new(),
            checked: Checked::default(),
        };
        system.push(stored(id, &lease));
        self.by_id.insert(id, lease);
        Ok(())
    }

    /// Whether the user may write all keys of a lease. `None` stands for a member, which may. Call this before each
    /// command that attaches a key: what is remembered of one user would not hold for the key of another one.
    pub fn is_writable(&mut self, id: LeaseId, by: Option<&Permissions>) -> bool {
        let Some(lease) = self.by_id.get_mut(&id.0) else {
            return true;
        };
        let checked = lease.checked.0.take();
        let Some(permissions) = by else { return true };
        let is_known =
            checked.is_some_and(|(user, revision)| user == permissions.user && revision == permissions.auth_revision);
        let may = is_known || lease.keys.iter().all(|key| permissions.may_write_key(key));
        if may {
            lease.checked.0 = Some((permissions.user.clone(), permissions.auth_revision));
        }
        may
    }

    /// Removes the lease and returns its keys. The caller must delete them.
    pub fn revoke(&mut self, id: i64, system: &mut Vec<SystemWrite>) -> Option<BTreeSet<Box<[u8]>>> {
        let lease = self.by_id.remove(&id)?;
        system.push((SystemTable::Lease, key(id), None));
        for (others, key) in lease.keys.iter().enumerate() {
            self.attachments.remove(key, others);
        }
        if let Some(owner) = lease.owner {
            match self.count_of(&owner) {
                ..=1 => self.counts.remove(&owner),
                count => self.counts.insert(owner, count - 1),
            };
        }
        Some(lease.keys)
    }

    /// Stores the remaining time of a lease. 0 clears it: the full TTL applies, as after a renewal.
    pub fn checkpoint(&mut self, id: i64, remaining_secs: i64, system: &mut Vec<SystemWrite>) {
        if let Some(lease) = self.by_id.get_mut(&id) {
            lease.remaining_secs = (remaining_secs > 0).then_some(remaining_secs);
            system.push(stored(id, lease));
        }
    }

    /// Takes over the leases of a standby's source. A lease stays while it has keys, because a source's list of leases
    /// may be older than its keys.
    pub fn replicate(&mut self, table: &LeaseTable, may_exceed_ttl: bool, system: &mut Vec<SystemWrite>) {
        let mut revoked: BTreeSet<i64> = self.by_id.keys().copied().take_while(|_| table.is_whole).collect();
        for lease in table.leases.iter().filter(|lease| lease.id != 0) {
            if lease.is_revoked {
                revoked.insert(lease.id);
            } else {
                revoked.remove(&lease.id);
                self.set(lease, may_exceed_ttl, system);
            }
        }
        for id in revoked {
            if self.by_id.get(&id).is_some_and(|lease| lease.keys.is_empty()) {
                self.revoke(id, system);
            }
        }
    }

    fn set(&mut self, new: &wire::Lease, may_exceed_ttl: bool, system: &mut Vec<SystemWrite>) {
        let ttl_secs = new.ttl_secs.clamp(1, TTL_SECS_MAX);
        let limit = if may_exceed_ttl { TTL_SECS_MAX } else { ttl_secs };
        let remaining_secs = Some(new.remaining_secs).filter(|left| (1..limit).contains(left) && *left != ttl_secs);
        let lease = self.by_id.entry(new.id).or_insert_with(|| Lease {
            ttl_secs: 0,
            owner: None,
            remaining_secs: None,
            keys: BTreeSet::new(),
            checked: Checked::default(),
        });
        if (lease.ttl_secs, lease.remaining_secs) != (ttl_secs, remaining_secs) {
            lease.ttl_secs = ttl_secs;
            lease.remaining_secs = remaining_secs;
            system.push(stored(new.id, lease));
        }
    }

    /// Moves `key` from one lease to another; 0 means no lease.
    pub fn move_key(&mut self, key: &[u8], from: i64, to: i64) {
        if from == to {
            return;
        }
        if let Some(lease) = self.by_id.get_mut(&from)
            && lease.keys.remove(key)
        {
            self.attachments.remove(key, lease.keys.len());
        }
        self.attach(key, to);
    }

    pub fn attach(&mut self, key: &[u8], id: i64) {
        if let Some(lease) = self.by_id.get_mut(&id)
            && lease.keys.insert(key.into())
        {
            self.attachments.add(key, lease.keys.len() - 1);
        }
    }

    /// Restores a stored record. Returns false if it can't be decoded.
    pub fn restore(&mut self, key: &[u8], value: &[u8]) -> bool {
        let (Ok(key), Some((ttl, rest))) = (key.try_into(), value.split_first_chunk()) else {
            return false;
        };
        let Some((remaining, owner)) = rest.split_first_chunk() else {
            return false;
        };
        let remaining = i64::from_le_bytes(*remaining);
        let lease = Lease {
            ttl_secs: i64::from_le_bytes(*ttl),
            remaining_secs: (remaining > 0).then_some(remaining),
            owner: self.add_owner(owner),
            keys: BTreeSet::new(),
            checked: Checked::default(),
        };
        self.by_id.insert(i64::from_be_bytes(key), lease);
        true
    }
}

/// A stored record, or its deletion, as the change stream carries it.
pub(crate) fn change_of(name: &[u8], value: Option<&[u8]>) -> Option<wire::Lease> {
    let mut lease = wire::Lease {
        id: i64::from_be_bytes(name.try_into().ok()?),
        is_revoked: value.is_none(),
        ..Default::default()
    };
    if let Some(value) = value {
        let (ttl_secs, remaining_secs) = value.split_first_chunk()?;
        lease.ttl_secs = i64::from_le_bytes(*ttl_secs);
        lease.remaining_secs = i64::from_le_bytes(*remaining_secs.first_chunk()?);
    }
    Some(lease)
}

fn info(id: i64, lease: &Lease) -> LeaseInfo {
    LeaseInfo {
        id: LeaseId(id),
        ttl_secs: lease.ttl_secs,
        remaining_secs: lease.remaining_secs,
        keys: lease.keys.len(),
    }
}

fn key(id: i64) -> Bytes {
    Bytes::copy_from_slice(&id.to_be_bytes())
}

/// `id (8, big-endian) → ttl_secs (8) | remaining_secs (8, 0: none) | owner`
fn stored(id: i64, lease: &Lease) -> SystemWrite {
    let numbers = [lease.ttl_secs, lease.remaining_secs.unwrap_or(0)];
    let mut value: Vec<u8> = numbers.iter().flat_map(|number| number.to_le_bytes()).collect();
    value.extend_from_slice(lease.owner.as_deref().unwrap_or_default());
    (SystemTable::Lease, key(id), Some(value.into()))
}
