//! Limits the number of connections of all client and metrics ports together. Each connection holds a descriptor, and
//! without free descriptors the log and the store can't open their files.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_room::{Account, Ceiling, Charge};

use super::limits::{ListenLimits, network};

#[derive(Debug)]
pub(super) struct Slots {
    all: Account,
    per_address: Ceiling,
    addresses: Mutex<HashMap<IpAddr, usize>>,
}

impl Slots {
    pub(super) fn new(limits: &ListenLimits) -> Self {
        Self {
            all: Account::new(limits.connections_max),
            per_address: Ceiling::new(limits.connections_per_address),
            addresses: Mutex::new(HashMap::new()),
        }
    }

    pub(super) fn resize(&self, limits: &ListenLimits) {
        self.all.set_limit(limits.connections_max);
        self.per_address.set(limits.connections_per_address);
    }

    /// Takes a slot for a connection from `address`, and waits while all are taken. Unix sockets have no address and
    /// count only in the total. `None` when this address already has as many slots as it may: waiting for one of them
    /// would delay all connections behind this one.
    pub(super) async fn enter(self: &Arc<Self>, address: Option<IpAddr>) -> Option<Slot> {
        // Created before the wait, so that a caller who stops waiting returns what it already has.
        let mut slot = Slot {
            owner: Arc::clone(self),
            address: None,
            _of_all: None,
        };
        if let Some(address) = address.map(network) {
            let mut addresses = self.addresses.lock();
            let count = addresses.entry(address).or_insert(0);
            if *count >= self.per_address.get().max(1) {
                return None;
            }
            *count += 1;
            slot.address = Some(address);
        }
        slot._of_all = Some(self.all.wait(1).await);
        Some(slot)
    }
}

/// A slot. It is returned when this is dropped.
#[derive(Debug)]
pub(super) struct Slot {
    owner: Arc<Slots>,
    address: Option<IpAddr>,
    _of_all: Option<Charge>,
}

impl Drop for Slot {
    fn drop(&mut self) {
        let Some(address) = self.address else { return };
        let mut addresses = self.owner.addresses.lock();
        if let Some(count) = addresses.get_mut(&address) {
            *count -= 1;
            if *count == 0 {
                addresses.remove(&address);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    /// Limits that hold before a client is authenticated must not let one address starve the others.
    #[test]
    fn no_address_gets_all_slots() {
        let slots = Arc::new(Slots::new(&ListenLimits {
            connections_max: 3,
            connections_per_address: 2,
            ..ListenLimits::default()
        }));
        let enter = |raw: &str| slots.enter(Some(raw.parse().unwrap())).now_or_never();
        let first = enter("10.0.0.1").unwrap().unwrap();
        let second = enter("10.0.0.1").unwrap().unwrap();
        assert!(enter("10.0.0.1").unwrap().is_none(), "it has its share");
        let third = enter("10.0.0.2").unwrap().unwrap();
        assert!(enter("10.0.0.2").is_none(), "all are taken: waits");
        assert!(slots.enter(None).now_or_never().is_none());
        drop(first);
        drop(enter("::ffff:10.0.0.1").unwrap().unwrap());
        drop((second, third));
        assert!(slots.addresses.lock().is_empty());
    }
}
