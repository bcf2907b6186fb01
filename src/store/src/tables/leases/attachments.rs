//! The memory that keys with a lease count in the memory quota.
//!
//! An expiry can't be refused, so each key reserves what its deletion needs. Part of that is free again when the entry is
//! committed. A leader revokes at most 500 leases at a time, so small leases share that part. Otherwise ten million events
//! of Kubernetes would reserve 1.6 GB that no expiry uses.

/// What a deletion needs only until its commit.
const TRANSIENT_BYTES: usize = 160;
/// So many keys of each lease share the reserve. kube-apiserver attaches no more.
const SHARING_KEYS_PER_LEASE: usize = 1000;
/// The shared reserve has room for the deletion of so many keys.
const SHARED_RESERVE_KEYS: usize = 1_000_000;

/// The most that an attached key counts.
pub(crate) fn attachment_bytes(key: &[u8]) -> usize {
    96 + TRANSIENT_BYTES + key.len()
}

/// What a key has certainly reserved, if one request deletes it after `earlier` other attached keys.
pub(crate) fn reserved_bytes(key: &[u8], earlier: usize) -> usize {
    if earlier < SHARED_RESERVE_KEYS {
        attachment_bytes(key)
    } else {
        attachment_bytes(key) - TRANSIENT_BYTES
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Attachments {
    /// The sum of [`attachment_bytes`].
    bytes: usize,
    sharing_keys: usize,
}

impl Attachments {
    /// `others` is the number of other keys of its lease.
    pub fn add(&mut self, key: &[u8], others: usize) {
        self.bytes += attachment_bytes(key);
        self.sharing_keys += usize::from(others < SHARING_KEYS_PER_LEASE);
    }

    pub fn remove(&mut self, key: &[u8], others: usize) {
        self.bytes -= attachment_bytes(key);
        self.sharing_keys -= usize::from(others < SHARING_KEYS_PER_LEASE);
    }

    pub fn bytes(&self) -> usize {
        self.bytes - self.sharing_keys.saturating_sub(SHARED_RESERVE_KEYS) * TRANSIENT_BYTES
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &[u8] = &[b'k'; 62];

    fn attached(leases: usize, keys: usize) -> Attachments {
        let mut attachments = Attachments::default();
        for _ in 0..leases {
            (0..keys).for_each(|others| attachments.add(KEY, others));
        }
        attachments
    }

    #[test]
    fn only_many_small_leases_share_the_reserve() {
        assert_eq!(attached(1000, 1000).bytes(), 318_000_000);
        assert_eq!(attached(1, 3_000_000).bytes(), 3 * 318_000_000);
        let mut events = attached(3000, 1000);
        assert_eq!(events.bytes(), 318_000_000 + 2 * 158_000_000);
        let paid: usize = (0..3_000_000).map(|earlier| reserved_bytes(KEY, earlier)).sum();
        assert_eq!(paid, events.bytes());
        for _ in 0..2000 {
            (0..1000).for_each(|others| events.remove(KEY, others));
        }
        assert_eq!(events, attached(1000, 1000));
    }
}
