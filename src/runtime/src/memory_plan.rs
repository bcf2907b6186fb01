//! How much memory the process may use, and the share of each component.
//!
//! ```text
//! --memory-limit, else ┐
//! control groups, v1, v2 ├─► Limit ─► Plan: what each cache may keep, and each queue may hold before callers wait
//! the machine's memory ┘
//! ```
//!
//! The kernel kills a process that exceeds its limit, so every component that grows under load gets a share of the
//! limit. Caches, which fill up under any load, take at most 15 % of it. Even if all shares are in use at once, at
//! least 40 % of the limit remains for the stored state, connections, the allocator's reserve and the page cache. (Both
//! figures hold from 64 MiB on. They leave out the recent watch events, which take up to a sixty-fourth.)

use std::fmt;

use quorate_os::machine;
pub use quorate_os::process::anonymous_bytes;

const MIB: u64 = 1 << 20;

const STATE_BYTES_MIN: u64 = 4 * MIB;

/// The memory that the process may use, and where that limit comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limit {
    pub bytes: u64,
    pub source: Source,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// `--memory-limit`
    Setting,
    /// The lowest limit of the control groups that contain the process.
    ControlGroup,
    /// The machine's physical memory.
    Machine,
    /// No limit was found. The plan is that of a large machine.
    Unknown,
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Source::Setting => "setting",
            Source::ControlGroup => "control group",
            Source::Machine => "machine",
            Source::Unknown => "unknown",
        })
    }
}

impl Limit {
    /// Returns `setting` if there is one, else the lower of the control groups' limit and the machine's memory.
    pub fn find(setting: Option<u64>) -> Self {
        Self::lower_of(machine::cgroup_memory_bytes(), machine::memory_bytes()).unless_set(setting)
    }

    pub fn unless_set(self, setting: Option<u64>) -> Self {
        let source = Source::Setting;
        setting.map_or(self, |bytes| Self { bytes, source })
    }

    pub fn lower_of(cgroup: Option<u64>, machine: Option<u64>) -> Self {
        match (cgroup, machine) {
            // In version 1, "no limit" is a number larger than any machine's memory.
            (Some(bytes), machine) if machine.is_none_or(|machine| bytes < machine) => Self {
                bytes,
                source: Source::ControlGroup,
            },
            (_, Some(bytes)) => Self {
                bytes,
                source: Source::Machine,
            },
            (_, None) => Self {
                bytes: u64::MAX,
                source: Source::Unknown,
            },
        }
    }
}

/// How much memory each component may use, in bytes. Each has a maximum, above which measurements showed no benefit.
/// With less memory, all shares shrink in proportion, down to a minimum.
///
/// Caches fill up in normal operation. Queues and responses stay small while disk, peers and clients keep up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Plan {
    pub limit: Limit,
    /// Stored state that stays in memory: the index of the v3 keys, leases, users, roles and v2 keys. Writes that would
    /// exceed it are refused. It has no maximum.
    pub state: usize,
    /// The part of `state` that the v2 keys may take.
    pub v2_keys: usize,
    /// The last events of the v2 API. It has no maximum, because their number is limited.
    pub v2_history: usize,
    /// Cache of values that were recently written or read. An eighth of it is for what hashes know of the values.
    pub values: usize,
    /// Page cache of the store's file.
    pub pages: usize,
    /// Cache of the newest watch events, for watchers that are only a little behind.
    pub recent_events: usize,
    /// The part of the store's file that a cold member reads into the kernel's page cache. The kernel evicts it when
    /// the process needs the memory, so it is no share.
    pub warm: usize,
    /// The store commits at once when this many bytes of changes are queued.
    pub commit: usize,
    /// Changes that are not yet committed to the store's file. At this limit the apply of further entries waits, and so
    /// do the writes behind them. The entries that a leader has not synced may take half as much.
    pub pending: usize,
    /// Cache of the newest log entries.
    pub log: usize,
    /// Size of the pieces in which entries are read from the log. The appends in flight to a follower have at most the
    /// size of 16 pieces.
    pub entries: usize,
    /// Writes that have arrived and have no response yet. At this limit, further writes wait before they are proposed.
    pub writes: usize,
    /// Bodies of requests, from their first byte to their response.
    pub requests: usize,
    /// Responses that are being built.
    pub responses: usize,
    /// Watch events queued for all clients together. The watch hub's own input queue has the same limit.
    pub events: usize,
    /// Large watch events that are queued or being sent. They are counted at twice their size, and overlap with `events`.
    pub large_events: usize,
    /// The stored values that one write may keep with `ignore_value`. This is a point of refusal, and no share.
    pub kept_values: usize,
    /// Pieces of lists that are read before their clients want them.
    pub read_ahead: usize,
    /// Number of threads that read uncached values, not bytes. A disk reaches its rate only with many reads in flight.
    pub readers: usize,
    /// Number of connections with one request each, not bytes.
    pub connections: usize,
}

/// Memory of an idle connection that has served a call, measured with etcd's Go client. Nearly all of it is HTTP/2
/// buffers.
const CONNECTION_BYTES: u64 = 36 << 10;

impl Plan {
    pub fn new(limit: Limit) -> Self {
        // `1/part` of the limit, but at least `least_mib` and at most `most_mib`.
        let share = |part: u64, least_mib: u64, most_mib: u64| {
            let bytes = (limit.bytes / part).clamp(least_mib * MIB, most_mib * MIB);
            usize::try_from(bytes).unwrap_or(usize::MAX)
        };
        // Half, because the allocator needs up to half as much again for an index that grows in random order.
        let state = (limit.bytes.saturating_sub(20 * MIB) / 2).max(STATE_BYTES_MIN);
        let state = usize::try_from(state).unwrap_or(usize::MAX / 2);
        // A limit is meant for this process, but other programs need the machine's memory too.
        let cache = |part, least_mib, most_shared_mib, most_mib| match limit.source {
            Source::Setting | Source::ControlGroup => share(part, least_mib, most_mib),
            Source::Machine | Source::Unknown => share(part, least_mib, most_shared_mib),
        };
        Self {
            limit,
            state,
            v2_keys: state / 3 * 2,
            v2_history: share(16, 2, u64::MAX / MIB),
            // It grows only while clients read, and so stays small where nobody gains from it.
            values: share(32, 2, 1024),
            // A cache costs a multiple of its size, because each thread that has filled it keeps a part in its own heap.
            pages: cache(256, 2, 4, 128).max(share(32, 2, 4)),
            recent_events: cache(512, 1, 1, 64),
            warm: usize::try_from(limit.bytes / 2).unwrap_or(usize::MAX),
            // redb buffers writes in half of the page cache. Changes beyond that are written early and read again
            // within the same commit.
            commit: share(128, 1, 2),
            pending: share(16, 4, 256),
            log: MIB as usize,
            entries: usize::try_from((limit.bytes / 1024).clamp(MIB / 16, MIB)).unwrap_or(usize::MAX),
            writes: share(16, 4, 256),
            requests: share(16, 4, 256),
            responses: share(8, 8, 256),
            events: share(16, 4, 64),
            large_events: share(8, 8, u64::MAX / MIB),
            kept_values: share(4, 4, u64::MAX / MIB),
            read_ahead: usize::try_from((limit.bytes / 256).clamp(MIB / 4, 16 * MIB)).unwrap_or(usize::MAX),
            // Each thread keeps about 1 MiB in its own heap.
            readers: (limit.bytes / (32 * MIB)).clamp(4, 16) as usize,
            // Idle connections may take three quarters of the memory, because a member may have many clients and little
            // else.
            connections: usize::try_from((limit.bytes / 4 * 3).saturating_sub(8 * MIB) / CONNECTION_BYTES)
                .unwrap_or(usize::MAX)
                .max(200),
        }
    }

    /// The plan for a new limit of a process that has started with this one. redb can't resize the cache of an open file,
    /// so the state gives up what that cache has too much.
    pub fn resized(&self, limit: Limit) -> Self {
        let new = Self::new(limit);
        let excess = self.pages.saturating_sub(new.pages);
        let state = new.state.saturating_sub(excess).max(STATE_BYTES_MIN as usize);
        Self {
            state,
            v2_keys: state / 3 * 2,
            pages: self.pages,
            commit: self.commit,
            readers: self.readers,
            ..new
        }
    }

    /// Memory for connections and their open requests.
    pub fn connection_bytes(&self) -> usize {
        self.connections.saturating_mul(CONNECTION_BYTES as usize)
    }
}

#[cfg(test)]
mod tests;
