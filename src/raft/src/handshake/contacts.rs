//! What this member knows of its peers' processes.

use parking_lot::Mutex;
use quorate_history::Boot;
use quorate_types::proto::quorate::peer::{MemberState, Refused};
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::Instant;

/// A peer counts as silent after this time without a response. Pings and retries come at least twice a second.
pub const SILENT_AFTER: Duration = Duration::from_secs(3);

/// The last response of a peer.
#[derive(Clone, Debug)]
pub struct Contact {
    pub state: MemberState,
    /// Why there is no link; `None` if there is one.
    pub refusal: Option<Refused>,
    /// Since when `refusal` has had the same reason.
    since: Instant,
    at: Instant,
}

#[derive(Default)]
pub struct Contacts {
    responses: Mutex<BTreeMap<u64, Contact>>,
    reached: Mutex<BTreeMap<u64, Weak<Boot>>>,
    /// The feature level in each peer's last hello or welcome.
    pub levels: Mutex<BTreeMap<u64, u32>>,
    /// The last memory limit of each peer that has told one. It stays while the peer is down, which applies the log later.
    pub memory_limits: Mutex<BTreeMap<u64, u64>>,
}

impl Contacts {
    pub fn recent(&self) -> BTreeMap<u64, Contact> {
        let mut responses = self.responses.lock();
        responses.retain(|_, contact| contact.at.elapsed() < SILENT_AFTER);
        responses.clone()
    }

    /// Records a peer's response. Returns for how long it has had the same reason.
    pub fn record(&self, peer: u64, state: Option<&MemberState>, refusal: Option<Refused>) -> Duration {
        let state = state.cloned().unwrap_or_default();
        if state.memory_limit_bytes > 0 {
            self.memory_limits.lock().insert(peer, state.memory_limit_bytes);
        }
        let reason = |refusal: &Option<Refused>| refusal.as_ref().map(Refused::reason);
        let at = Instant::now();
        let mut responses = self.responses.lock();
        let unchanged = responses
            .get(&peer)
            .filter(|before| reason(&before.refusal) == reason(&refusal));
        let since = unchanged.map_or(at, |before| before.since);
        let contact = Contact {
            state,
            refusal,
            since,
            at,
        };
        responses.insert(peer, contact);
        at - since
    }

    /// Records the process that responds at a peer's URL. The record lasts while a connection holds the result.
    pub fn reach(&self, peer: u64, boot: Boot) -> Arc<Boot> {
        let mut reached = self.reached.lock();
        let known = reached.get(&peer).and_then(Weak::upgrade);
        let held = known.filter(|known| **known == boot).unwrap_or_else(|| Arc::new(boot));
        reached.insert(peer, Arc::downgrade(&held));
        held
    }

    pub fn reached(&self, peer: u64) -> Option<Boot> {
        Some(*self.reached.lock().get(&peer)?.upgrade()?)
    }
}
