//! Chooses the size of a connection's packets, so that a link works although it loses large ones, as with a wrong MTU.
//!
//! TCP repeats a lost packet at the same size, so such a connection stalls for good. A member can't tell that from other
//! causes of a stall. It therefore opens the next connection with smaller packets, which costs little if it was wrong.
//! The size applies to both directions, because TCP announces it to the other end.
//!
//! ```text
//!   Full ── a stall ──► Reduced ── a stall ──► Smallest ── a stall, so the size was not the cause ──► Full
//! ```

use parking_lot::Mutex;
use quorate_types::Url;
use std::collections::HashMap;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum PacketSize {
    /// The kernel chooses it.
    #[default]
    Full,
    /// Passes the usual tunnels, and every path of IPv6.
    Reduced,
    /// Fits the 576 bytes that every host of IPv4 accepts.
    Smallest,
}

impl PacketSize {
    /// The value of `TCP_MAXSEG`.
    pub fn segment_bytes_max(self) -> Option<u32> {
        match self {
            Self::Full => None,
            Self::Reduced => Some(1200),
            Self::Smallest => Some(536),
        }
    }

    fn after_stall(self) -> Self {
        match self {
            Self::Full => Self::Reduced,
            Self::Reduced => Self::Smallest,
            Self::Smallest => Self::Full,
        }
    }
}

/// The size for the next connection to each peer URL. The lanes and the snapshots learn it from each other.
#[derive(Default)]
pub(super) struct PacketSizes(Mutex<HashMap<String, PacketSize>>);

impl PacketSizes {
    pub fn of(&self, url: &Url) -> PacketSize {
        self.0.lock().get(&url.to_string()).copied().unwrap_or_default()
    }

    /// Records that a connection with packets of this size has stalled.
    pub fn stalled(&self, url: &Url, used: PacketSize) {
        let mut sizes = self.0.lock();
        let size = sizes.entry(url.to_string()).or_default();
        // Otherwise another connection has reported this stall already.
        if *size == used {
            *size = used.after_stall();
        }
    }

    /// Records that not even the small packets which open a connection have passed. That explains the last stall.
    pub fn unreachable(&self, url: &Url) {
        self.0.lock().remove(&url.to_string());
    }
}

#[cfg(test)]
mod tests {
    use super::PacketSize::{Full, Reduced, Smallest};
    use super::*;

    #[test]
    fn each_stall_takes_one_step_however_many_connections_report_it() {
        let url = Url::parse("http://b:2380").unwrap();
        let sizes = PacketSizes::default();
        for (used, next) in [(Full, Reduced), (Reduced, Smallest), (Smallest, Full), (Full, Reduced)] {
            sizes.stalled(&url, used);
            sizes.stalled(&url, used);
            assert_eq!(sizes.of(&url), next);
        }
        assert_eq!(sizes.of(&Url::parse("http://c:2380").unwrap()), Full);
        sizes.unreachable(&url);
        assert_eq!(sizes.of(&url), Full);
    }
}
