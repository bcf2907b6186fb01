//! What is known about corruption in one file. A file that replaces it begins without any.

use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

/// Stored bytes that differ from those written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    pub what: String,
    /// Only the reads of some values fail. Otherwise the backend ends as soon as it needs these bytes.
    pub is_confined: bool,
}

impl Damage {
    /// Keeps the first finding in `known`, unless this one is worse.
    pub(super) fn add_to(self, known: &mut Option<Self>) {
        if known
            .as_ref()
            .is_none_or(|known| known.is_confined && !self.is_confined)
        {
            *known = Some(self);
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct KnownDamage {
    worst: Mutex<Option<Damage>>,
    /// No copy is expected, so the corrupt values are lost for good.
    pub is_final: AtomicBool,
}

impl KnownDamage {
    pub fn get(&self) -> Option<Damage> {
        self.worst.lock().clone()
    }

    pub fn note(&self, damage: Damage) {
        damage.add_to(&mut self.worst.lock());
    }

    pub fn forget(&self) {
        *self.worst.lock() = None;
        self.is_final.store(false, Ordering::Relaxed);
    }
}
