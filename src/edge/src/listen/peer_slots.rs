//! The slots of the peer ports. No connection to another port can take one.
//!
//! Any program can connect to a peer port, such as a client with a wrong URL. So a new connection never waits for
//! a slot. It displaces another one, and the connections of members go last.

use std::cmp::Reverse;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

use super::limits::network;

#[derive(Debug)]
pub(super) struct PeerSlots {
    free: Arc<Semaphore>,
    /// The oldest first.
    claims: Mutex<Vec<Arc<Claim>>>,
}

/// The claim of a connection to its slot.
#[derive(Debug, Default)]
pub struct Claim {
    address: Option<IpAddr>,
    is_of_member: AtomicBool,
    displaced: Notify,
}

impl Claim {
    /// Records that a member uses the connection.
    pub fn confirm(&self) {
        self.is_of_member.store(true, Ordering::Relaxed);
    }

    /// Returns when the connection must close.
    pub(super) async fn displaced(&self) {
        self.displaced.notified().await;
    }

    fn is_confirmed(&self) -> bool {
        self.is_of_member.load(Ordering::Relaxed)
    }
}

impl PeerSlots {
    pub(super) fn new(slots: usize) -> Self {
        Self {
            free: Arc::new(Semaphore::new(slots)),
            claims: Mutex::default(),
        }
    }

    /// Takes a slot. If all are taken, it waits only until the displaced connection has closed.
    pub(super) async fn enter(self: &Arc<Self>, address: Option<IpAddr>) -> PeerSlot {
        if self.free.available_permits() == 0 {
            self.displace_one();
        }
        // The semaphore is never closed.
        let _permit = Arc::clone(&self.free).acquire_owned().await.ok();
        let claim = Arc::new(Claim {
            address: address.map(network),
            ..Claim::default()
        });
        self.claims.lock().push(Arc::clone(&claim));
        PeerSlot {
            owner: Arc::clone(self),
            claim,
            _permit,
        }
    }

    /// Chooses the oldest connection of the address that has most. So a busy host displaces its own connections, and not
    /// that of a member which is still in its handshake.
    fn displace_one(&self) {
        let mut claims = self.claims.lock();
        let rank = |at: &usize| {
            let claim = &claims[*at];
            let is_alike =
                |other: &&Arc<Claim>| other.address == claim.address && other.is_confirmed() == claim.is_confirmed();
            (claim.is_confirmed(), Reverse(claims.iter().filter(is_alike).count()))
        };
        if let Some(at) = (0..claims.len()).min_by_key(rank) {
            claims.remove(at).displaced.notify_one();
        }
    }
}

/// A slot. It is returned when this is dropped.
#[derive(Debug)]
pub(super) struct PeerSlot {
    owner: Arc<PeerSlots>,
    pub(super) claim: Arc<Claim>,
    _permit: Option<OwnedSemaphorePermit>,
}

impl Drop for PeerSlot {
    fn drop(&mut self) {
        let mut claims = self.owner.claims.lock();
        claims.retain(|claim| !Arc::ptr_eq(claim, &self.claim));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[test]
    fn the_busiest_address_loses_its_oldest_connection_and_members_go_last() {
        let slots = Arc::new(PeerSlots::new(4));
        let enter = |raw: &str| slots.enter(Some(raw.parse().unwrap())).now_or_never();
        let taken = ["10.0.0.1", "10.0.0.2", "10.0.0.1", "10.0.0.1"].map(|address| enter(address).unwrap());
        taken[0].claim.confirm();
        for expected in [2, 1, 3, 0] {
            assert!(enter("10.0.0.3").is_none(), "it waits for the descriptor");
            let is_displaced = |slot: &PeerSlot| slot.claim.displaced().now_or_never().is_some();
            assert_eq!(taken.iter().position(is_displaced), Some(expected));
        }
    }
}
