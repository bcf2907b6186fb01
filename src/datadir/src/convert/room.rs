//! Whether a member's disk, quota and memory hold the converted data.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use quorate_store::Needs;
use serde::{Deserialize, Serialize};

use super::layout;
use crate::dir::Paths;

const MIB: u64 = 1 << 20;
/// A member accepts writes only with two segments of its log, of 64 MiB each.
const LOG_BYTES: u64 = 130 * MIB;
/// The same with the reserve of its store, of 64 MiB.
pub(super) const SPARE_BYTES: u64 = 200 * MIB;

/// What the converted data take, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Demand {
    /// Of the disk, with all that the member needs beside its store.
    pub disk: u64,
    /// Of the backend quota.
    pub store: u64,
    /// Of the memory quota, and of its part for v2 keys.
    pub state: u64,
    pub v2_keys: u64,
}

impl From<Needs> for Demand {
    fn from(needs: Needs) -> Self {
        Self {
            // The file also has the pages that its last commits have replaced.
            disk: needs.in_use + needs.in_use / 32 + needs.tombstones + SPARE_BYTES,
            store: needs.in_use,
            state: needs.state,
            v2_keys: needs.v2_keys,
        }
    }
}

impl Demand {
    /// With what etcd may add between a rehearsal and the switch: 3 % of data, and a segment of its log.
    pub fn with_growth(self) -> Self {
        let grown = |bytes: u64| bytes + bytes * 3 / 100;
        Self {
            // etcd's own file grows too.
            disk: self.disk + self.store * 6 / 100 + 64 * MIB,
            store: grown(self.store),
            state: grown(self.state),
            v2_keys: grown(self.v2_keys),
        }
    }
}

/// What a member's settings allow, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limits {
    pub quota: Option<u64>,
    /// The memory limit, and the parts of it that [`Demand::state`] and [`Demand::v2_keys`] may take.
    pub memory: u64,
    pub state: u64,
    pub v2_keys: u64,
}

/// The free space of a member's volumes, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Space {
    /// `None` if the file system does not report it. Then only the writes can tell.
    pub free: Option<u64>,
    /// Set if the log is on another file system.
    pub free_for_log: Option<u64>,
}

impl Space {
    pub fn of(root: &Path, wal_dir: Option<&Path>) -> Self {
        let paths = layout::normalized(&Paths::new(root, wal_dir));
        let device = |path: &Path| path.metadata().map(|found| found.dev()).ok();
        let is_log_apart = !paths.wal.starts_with(&paths.member) && device(&paths.wal) != device(&paths.root);
        Self {
            free: quorate_os::fs::free_bytes(&paths.root),
            free_for_log: quorate_os::fs::free_bytes(&paths.wal).filter(|_| is_log_apart),
        }
    }

    /// `needed` includes the log.
    pub(super) fn shortages(&self, needed: u64) -> Vec<String> {
        let mut shortages = Vec::new();
        let needed = self.needed_beside_data(needed);
        if let Some(free) = self.free.filter(|free| *free < needed) {
            shortages.push(format!(
                "the conversion needs {} beside the old files, and the data directory's volume has {} MiB: free space, \
                 enlarge the volume, or compact and defragment first",
                mib(needed),
                free / MIB
            ));
        }
        if let Some(free) = self.free_for_log.filter(|free| *free < LOG_BYTES) {
            shortages.push(format!(
                "the new log needs {} beside the old one, and the volume of --wal-dir has {} MiB: free space there",
                mib(LOG_BYTES),
                free / MIB
            ));
        }
        shortages
    }

    /// The part of `needed` that the data directory's volume must have.
    pub fn needed_beside_data(&self, needed: u64) -> u64 {
        needed.saturating_sub(self.free_for_log.map_or(0, |_| LOG_BYTES))
    }
}

/// What a member has for the converted data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Room {
    pub limits: Limits,
    pub space: Space,
}

impl Room {
    /// Why a member could not take these data, or would refuse writes with them. Each text ends with a remedy.
    pub fn shortages(&self, demand: Demand) -> Vec<String> {
        let mut shortages = self.space.shortages(demand.disk);
        let Limits {
            quota,
            memory,
            state,
            v2_keys,
        } = self.limits;
        if let Some(quota) = quota.filter(|quota| demand.store >= *quota) {
            shortages.push(format!(
                "the converted data need {}, and the backend quota is {}, so the cluster would refuse writes: compact \
                 etcd's history, or set --quota-backend-bytes={} on all members",
                mib(demand.store),
                mib(quota),
                with_headroom(demand.store)
            ));
        }
        let excess = (demand.state as f64 / state as f64).max(demand.v2_keys as f64 / v2_keys as f64);
        if excess >= 1.0 {
            shortages.push(format!(
                "the keys' index, the leases and the v2 keys need {} of memory, which is too much for the memory limit of \
                 {}, so the member would refuse writes: compact etcd's history, or raise that limit to {}",
                mib(demand.state),
                mib(memory),
                mib(with_headroom((memory as f64 * excess) as u64))
            ));
        }
        shortages
    }
}

/// A quarter more, for new revisions and for the pages that commits copy.
pub fn with_headroom(bytes: u64) -> u64 {
    (bytes + bytes / 4).next_multiple_of(MIB)
}

/// Rounds up.
pub fn mib(bytes: u64) -> String {
    format!("{} MiB", bytes.div_ceil(MIB))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROOM: Room = Room {
        limits: Limits {
            quota: Some(100 * MIB),
            memory: 64 * MIB,
            state: 22 * MIB,
            v2_keys: 14 * MIB,
        },
        space: Space {
            free: Some(300 * MIB),
            free_for_log: None,
        },
    };

    fn demand(in_use: u64, state: u64, v2_keys: u64) -> Demand {
        let [in_use, state, v2_keys] = [in_use, state, v2_keys].map(|mib| mib * MIB);
        Needs {
            in_use,
            tombstones: 0,
            state,
            v2_keys,
        }
        .into()
    }

    #[test]
    fn every_shortage_is_named_with_what_would_do() {
        assert_eq!(ROOM.shortages(demand(96, 21, 13)), [""; 0]);
        let [space, quota, memory] = &ROOM.shortages(demand(128, 44, 0))[..] else {
            panic!("three shortages");
        };
        assert!(space.contains("needs 332 MiB"), "{space}");
        assert!(quota.contains("--quota-backend-bytes=167772160"), "{quota}");
        assert!(memory.contains("raise that limit to 160 MiB"), "{memory}");
        assert_eq!(ROOM.shortages(demand(20, 15, 15)).len(), 1, "v2 keys have a part only");
    }

    #[test]
    fn a_log_on_another_volume_needs_its_space_there() {
        let room = |free: u64, free_for_log: u64| Room {
            space: Space {
                free: Some(free * MIB),
                free_for_log: Some(free_for_log * MIB),
            },
            ..ROOM
        };
        assert_eq!(room(104, 130).shortages(demand(32, 1, 0)), [""; 0]);
        assert!(room(104, 129).shortages(demand(32, 1, 0))[0].contains("--wal-dir"));
    }
}
