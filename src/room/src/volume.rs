//! How the store and the log share a volume.
//!
//! ```text
//! | log segments | the store's file: in use, free pages | reserve | available |
//! ```
//!
//! The reserve is a file that the store gives back in pieces when a write finds no space. While it is incomplete, the
//! member accepts only writes that fit into the free pages. Those writes may use half of the reserve. The other half is
//! for deletes, compactions and the log. A copy of the file may borrow most of it, and ends as soon as one of these needs space.
//!
//! Neither the log nor the reserve can use the file's free pages. So near a full volume, the store *trims* its file: it punches
//! holes for them. If that is not enough, it *repacks* the pages with gaps, and trims again. Unlike a copy, both need little room.

const MIB: u64 = 1 << 20;

/// The store's part of its volume, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Volume {
    /// What the store's file occupies.
    pub file: u64,
    /// The part of `file` that a defragmentation would keep.
    pub in_use: u64,
    /// `None` if the file system does not report it.
    pub available: Option<u64>,
    /// The present size of the reserve, and its whole size.
    pub reserved: u64,
    pub reserve: u64,
}

impl Volume {
    /// It includes the gaps within pages, which the store can't use.
    pub fn free_pages(self) -> u64 {
        self.file.saturating_sub(self.in_use)
    }

    /// The reserve is restored only whole, so what the log has given back lies beside it.
    pub fn spare(self) -> u64 {
        self.reserved + self.available.unwrap_or(0)
    }

    /// Whether the file should give its free pages back, because the reserve is not whole, or the log could add no segment.
    pub fn should_trim(self) -> bool {
        // The log's segments are larger on a larger volume.
        let segment = (self.file / 8).clamp(self.reserve / 4, self.reserve);
        self.available.is_some() && self.spare() < self.reserve + segment
    }

    /// Whether the store may grow.
    pub fn admits_growth(self) -> bool {
        // A small file never has as many free pages as the reserve, unless it is nearly empty.
        let free_pages_min = (self.file / 4).clamp(self.reserve / 4, self.reserve);
        // If the free pages turn out to be gaps, the writes take the reserve down to its half, and end there.
        self.reserved >= self.reserve || self.spare() >= self.reserve / 2 && self.free_pages() >= free_pages_min
    }

    /// The space beyond the reserve that new rows can count on. A quarter of a file may be gaps.
    pub fn room(self) -> u64 {
        let reusable = self.free_pages().saturating_sub(self.file / 4);
        self.available.unwrap_or(u64::MAX).saturating_add(reusable)
    }

    /// The size to which the reserve must shrink for a copy of the file. `None` if the copy can't fit.
    pub fn reserve_beside_copy(self) -> Option<u64> {
        let Some(available) = self.available else {
            return Some(self.reserve);
        };
        // Only a volume that is full already lends its reserve, because writes may have to wait meanwhile.
        let is_full = self.reserved < self.reserve;
        let kept = if is_full { self.reserve / 16 } else { self.reserve };
        let lendable = self.reserved.saturating_sub(kept);
        let lent = self.copy_bytes().saturating_sub(available);
        (lent <= lendable).then(|| self.reserved - lent)
    }

    fn copy_bytes(self) -> u64 {
        self.in_use + self.in_use / 16 + MIB / 2
    }

    /// Whether the volume is short of the space that a defragmentation would give back, and has room for one.
    pub fn should_shrink(self) -> bool {
        let is_short = self.reserved < self.reserve || self.available.is_some_and(|left| left < self.file / 4);
        let is_worth_a_copy = self.free_pages() >= (self.file / 4).max(4 * MIB);
        is_short && is_worth_a_copy && self.reserve_beside_copy().is_some()
    }

    /// How much one commit may write. It gets back the pages that it replaces only two commits later.
    pub fn commit_bytes_max(self) -> u64 {
        let of_free_space = |available: u64| (available + self.reserved) / 8 + self.free_pages() / 32;
        self.available.map_or(u64::MAX, of_free_space)
    }
}

/// A small log must still hold several of the largest batches beside the space that it keeps for deletes.
pub const LOG_BYTES_MIN: u64 = 16 * MIB;

/// The size of the log's segments on a volume of this size. The log keeps at least three: current, next and spare.
pub fn segment_bytes(volume_size: u64) -> u64 {
    1 << (volume_size / 32).clamp(LOG_BYTES_MIN, 64 * MIB).ilog2()
}

/// How much of the applied log a member keeps for followers that lag. The larger the store, the more a snapshot costs that
/// the log could have saved.
pub fn retained_log_bytes(store_bytes: u64, available: u64) -> u64 {
    let wanted = (store_bytes / 4).clamp(256 * MIB, 2048 * MIB);
    (available / 4).clamp(LOG_BYTES_MIN, wanted)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// All figures are MiB.
    fn volume(file: u64, in_use: u64, available: u64, reserved: u64) -> Volume {
        Volume {
            file: file * MIB,
            in_use: in_use * MIB,
            available: Some(available * MIB),
            reserved: reserved * MIB,
            reserve: 64 * MIB,
        }
    }

    #[test]
    fn a_full_volume_admits_writes_into_free_pages() {
        assert!(volume(200, 200, 0, 64).admits_growth());
        assert!(!volume(200, 190, 0, 60).admits_growth());
        assert!(volume(200, 100, 0, 60).admits_growth());
        assert!(!volume(200, 100, 0, 28).admits_growth());
        assert!(volume(200, 100, 16, 28).admits_growth());
        assert!(volume(120, 90, 0, 60).admits_growth() && !volume(120, 91, 0, 60).admits_growth());
        assert!(!volume(20, 5, 0, 60).admits_growth());
        assert_eq!(volume(200, 100, 10, 64).room(), 60 * MIB);
    }

    #[test]
    fn a_short_volume_takes_free_pages_back() {
        assert!(!volume(192, 64, 24, 64).should_trim());
        assert!(volume(192, 64, 1, 64).should_trim());
        assert!(volume(192, 64, 30, 28).should_trim());
        assert!(volume(8000, 4000, 63, 64).should_trim() && !volume(8000, 4000, 64, 64).should_trim());
    }

    #[test]
    fn a_copy_borrows_the_reserve_of_a_full_volume() {
        assert_eq!(volume(200, 16, 100, 64).reserve_beside_copy(), Some(64 * MIB));
        assert_eq!(volume(200, 16, 10, 64).reserve_beside_copy(), None);
        assert_eq!(volume(200, 16, 0, 60).reserve_beside_copy(), Some(42 * MIB + MIB / 2));
        assert_eq!(volume(200, 56, 0, 60).reserve_beside_copy(), None);
        assert_eq!(volume(200, 0, 0, 8).reserve_beside_copy(), Some(7 * MIB + MIB / 2));
    }

    #[test]
    fn a_file_shrinks_only_on_a_short_volume() {
        assert!(!volume(200, 16, 100, 64).should_shrink());
        assert!(volume(200, 16, 40, 64).should_shrink());
        assert!(volume(200, 16, 0, 60).should_shrink());
        assert!(!volume(200, 100, 0, 60).should_shrink(), "no room for the copy");
        assert!(!volume(20, 18, 0, 60).should_shrink(), "little to gain");
    }

    #[test]
    fn the_log_takes_a_small_part_of_a_small_volume() {
        let segments = [100, 512, 1500, 8192, u64::MAX / MIB].map(|size| segment_bytes(size * MIB) / MIB);
        assert_eq!(segments, [16, 16, 32, 64, 64]);
        let retained = [0, 200, 8192].map(|available| retained_log_bytes(0, available * MIB) / MIB);
        assert_eq!(retained, [16, 50, 256]);
    }
}
