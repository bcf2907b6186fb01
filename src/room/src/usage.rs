//! How much of a limit old revisions may take.
//!
//! The measure is the room that the live data leave, and not the limit. So a store that is mostly live keeps some history
//! too, and is not compacted after each write. With a quota of 100 MB:
//!
//! | live data | a compaction is due at | slow reads end at |
//! |--:|--:|--:|
//! | 20 MB | 80 MB in use | 98.4 MB |
//! | 92 MB | 98 MB | 99 MB |

/// A limit, and what counts towards it. All figures are bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Usage {
    pub resource: Resource,
    pub limit: u64,
    pub used: u64,
    /// The part of `used` that a compaction up to the present would free.
    pub history: u64,
    /// What a waiting write needs.
    pub demand: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resource {
    Quota,
    Memory,
    Volume,
    /// The share of a prefix with a quota.
    Prefix,
}

impl Resource {
    pub fn name(self) -> &'static str {
        match self {
            Self::Quota => "backend quota",
            Self::Memory => "memory quota",
            Self::Volume => "volume",
            Self::Prefix => "share of a prefix",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Pressure {
    /// There is room, or a compaction would not make any.
    Low,
    /// A compaction is due.
    High,
    /// Writes are about to wait, so slow reads must give way too.
    Critical,
}

/// Less history than this part of a limit is not worth the watches that a compaction may cancel.
const GAIN_DIVISOR: u64 = 128;
/// A tiny store keeps its history on a volume that another program has nearly filled, until writes wait for the space.
const VOLUME_GAIN_MIN: u64 = 4 << 20;
/// With more than this part of a limit free, no write is about to wait. One large delete makes much history at once, and a
/// backup must get the time to read it.
const MARGIN_DIVISOR: u64 = 64;
/// The same for a volume, where the log may take a whole segment at any time.
const VOLUME_MARGIN: u64 = 128 << 20;

impl Usage {
    pub fn free(self) -> u64 {
        self.limit.saturating_sub(self.used)
    }

    pub fn pressure(self) -> Pressure {
        // A write that would not fit without any history costs none.
        if self.demand > 0
            && self.demand >= self.free()
            && self.used.saturating_sub(self.history) + self.demand < self.limit
        {
            return Pressure::Critical;
        }
        // Eighths of the room. A volume must also hold a second file, for a defragmentation or a peer's snapshot.
        let (high, critical, gain_min, margin) = match self.resource {
            Resource::Volume => (3, 5, VOLUME_GAIN_MIN, VOLUME_MARGIN),
            Resource::Quota | Resource::Memory | Resource::Prefix => (6, 7, 1, self.limit / MARGIN_DIVISOR),
        };
        let eighth = self.history.saturating_add(self.free()) / 8;
        if self.history < gain_min.max(self.limit / GAIN_DIVISOR) || self.history <= high * eighth {
            Pressure::Low
        } else if self.history <= critical * eighth || self.free() > margin {
            Pressure::High
        } else {
            Pressure::Critical
        }
    }
}

/// The `NOSPACE` alarm holds until the write that raised it would fit, and a hundredth of the quota is free. A write of more than
/// half of the quota stops no others. `refused_bytes` is `None` after a restart.
pub fn bytes_to_end_alarm(quota: u64, refused_bytes: Option<u64>) -> u64 {
    /// More than the largest request by default.
    const WRITE_BYTES: u64 = 2 << 20;
    let needed = refused_bytes.unwrap_or(WRITE_BYTES.min(quota / 10));
    needed.clamp(quota / 100, quota / 2)
}

/// Whether the `NOSPACE` alarm holds.
pub fn is_exhausted(used: u64, quota: u64, refused_bytes: Option<u64>) -> bool {
    quota.saturating_sub(used) <= bytes_to_end_alarm(quota, refused_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1_000_000;

    fn pressure(resource: Resource, live: u64, history: u64) -> Pressure {
        let usage = Usage {
            resource,
            limit: 100 * MB,
            used: live + history,
            history,
            demand: 0,
        };
        usage.pressure()
    }

    #[test]
    fn history_may_take_most_of_what_live_data_leave() {
        for (live, history, expected) in [
            (20 * MB, 60 * MB, Pressure::Low),
            (20 * MB, 61 * MB, Pressure::High),
            (20 * MB, 78 * MB, Pressure::High),
            (20 * MB, 79 * MB, Pressure::Critical),
            (92 * MB, 6 * MB, Pressure::Low),
            (92 * MB, 7 * MB, Pressure::High),
            (120 * MB, MB, Pressure::Critical),
            (100 * MB, MB / 2, Pressure::Low),
        ] {
            assert_eq!(pressure(Resource::Quota, live, history), expected, "{live} {history}");
        }
    }

    #[test]
    fn a_waiting_write_gets_the_history_only_if_that_makes_room() {
        let with = |demand| Usage {
            resource: Resource::Quota,
            limit: 1000,
            used: 990,
            history: 5,
            demand,
        };
        let pressures = [9, 12, 15].map(|demand| with(demand).pressure());
        assert_eq!(pressures, [Pressure::Low, Pressure::Critical, Pressure::Low]);
    }

    #[test]
    fn a_volume_keeps_room_for_a_second_file() {
        assert_eq!(pressure(Resource::Volume, 20 * MB, 30 * MB), Pressure::Low);
        assert_eq!(pressure(Resource::Volume, 20 * MB, 31 * MB), Pressure::High);
        assert_eq!(pressure(Resource::Volume, 97 * MB, 3 * MB), Pressure::Low);
    }

    #[test]
    fn the_alarm_ends_when_the_refused_write_fits() {
        for (refused, last_exhausted) in [(Some(1), 990), (Some(200), 800), (Some(5000), 500), (None, 900)] {
            assert!(is_exhausted(last_exhausted, 1000, refused), "{refused:?}");
            assert!(!is_exhausted(last_exhausted - 1, 1000, refused), "{refused:?}");
        }
    }
}
