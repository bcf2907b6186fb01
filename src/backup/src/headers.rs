//! The names of a backup's objects, and their headers.

use std::fmt;

use quorate_stream::format_time;
use quorate_types::proto::quorate::Checkpoint;
use serde::{Deserialize, Serialize};

pub const FORMAT: u32 = 1;

pub const MANIFEST: &str = "manifest";
pub const HEAD: &str = "head";
pub const DIVERGED: &str = "diverged";
pub const PROBE: &str = "probe";
pub const SEGMENTS: &str = "segments";
pub const BASES: &str = "bases";
pub const BASE_DATA: &str = "base-data";

pub fn segment_name(number: u64) -> String {
    format!("{SEGMENTS}/{number:012}")
}

pub fn base_name(first_segment: u64) -> String {
    format!("{BASES}/{first_segment:012}")
}

/// Also the name of the lineage's directory.
pub fn lineage_name(cluster_id: u64, lineage: u64) -> String {
    format!("{cluster_id:x}-{lineage:x}")
}

pub fn parse_lineage_name(name: &str) -> Option<(u64, u64)> {
    let (cluster_id, lineage) = name.split_once('-')?;
    // Otherwise a user's directory such as `2026-01` or `db-1` would count. A random id has more digits.
    let cluster_id = u64::from_str_radix(cluster_id, 16)
        .ok()
        .filter(|id| *id > u64::from(u32::MAX))?;
    Some((cluster_id, u64::from_str_radix(lineage, 16).ok()?))
}

/// A consistent state of the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Moment {
    pub applied_index: u64,
    pub revision: i64,
    pub compacted: i64,
    pub time_ms: i64,
    /// See `Checkpoint::epoch`.
    #[serde(default)]
    pub epoch: u64,
    /// See `Checkpoint::progress`.
    #[serde(default)]
    pub progress: u64,
    /// The number of v3 keys.
    pub keys: Option<u64>,
}

impl Moment {
    pub(crate) fn of(checkpoint: &Checkpoint) -> Self {
        Self {
            applied_index: checkpoint.applied_index,
            revision: checkpoint.revision,
            compacted: checkpoint.compacted,
            time_ms: checkpoint.time_ms,
            epoch: checkpoint.epoch,
            progress: checkpoint.progress,
            keys: checkpoint.keys,
        }
    }

    pub(crate) fn stamp(&self) -> Stamp {
        Stamp {
            index: self.applied_index,
            time_ms: self.time_ms,
        }
    }

    pub(crate) fn later(self, other: Self) -> Self {
        std::cmp::max_by_key(self, other, Self::stamp)
    }
}

impl fmt::Display for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (revision {})", format_time(self.time_ms), self.revision)
    }
}

/// The head and each base have a copy, so that a backup outlives this object.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Manifest {
    pub format: u32,
    /// Random. All other objects repeat it.
    pub id: String,
    pub cluster_id: String,
    pub lineage: String,
    pub is_encrypted: bool,
    /// Oldest first.
    #[serde(default)]
    pub ancestors: Vec<Ancestor>,
    /// The other backups at the location when this one began. `None` before release 0.4.
    pub predecessors: Option<Vec<Predecessor>>,
    #[serde(default)]
    pub clock_jumps: Vec<Jump>,
    /// The host and port of each peer URL when the last writer started. Empty before release 0.6.
    #[serde(default)]
    pub peers: Vec<String>,
}

impl Manifest {
    pub fn name(&self) -> String {
        format!("{}-{}", self.cluster_id, self.lineage)
    }

    /// The end of a chain, unless its base is newer. Their times decide only if the clock was never set back.
    pub fn later(&self, base: Moment, end: Moment) -> Moment {
        if end.applied_index == base.applied_index && self.clock_jumps.iter().any(Jump::is_backward) {
            end
        } else {
            base.later(end)
        }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Ancestor {
    pub name: String,
    /// The last revision that its child has taken over. 0: unknown.
    pub revision: i64,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Predecessor {
    pub id: String,
    pub end: Stamp,
}

/// A position in the log, with a reading of the cluster's clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Stamp {
    pub index: u64,
    pub time_ms: i64,
}

/// Two consecutive checkpoints whose times are far apart, or run backwards.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Jump {
    pub before: Stamp,
    pub after: Stamp,
    /// Of the first one.
    pub revision: i64,
    /// It has the second one.
    pub segment: u64,
}

impl Jump {
    pub fn is_backward(&self) -> bool {
        self.after.time_ms < self.before.time_ms
    }
}

/// Replaced after each interval. It shows that the last segments are missing, and that a writer is alive.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Head {
    pub id: String,
    pub last_segment: u64,
    /// Later than that segment's if the cluster has not changed since.
    pub moment: Moment,
    /// Changes with each write.
    pub nonce: u32,
    /// 0: the writer has stopped.
    pub interval_ms: u64,
    pub manifest: Option<Manifest>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Segment {
    pub id: String,
    pub number: u64,
    /// The number of the first segment since the last gap.
    pub chain: u64,
    /// Of the last row. Rows may follow the last checkpoint.
    pub revision: i64,
    /// The last checkpoint of the chain up to here.
    pub moment: Moment,
    /// A hash of the last row of `revision`.
    pub last_row: Option<u32>,
    /// A hash of the public keys.
    #[serde(default)]
    pub recipients: String,
}

/// Describes a base. It is written after the data, so a base without it is unfinished.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Base {
    pub id: String,
    pub chain: u64,
    /// This segment and the later ones of the chain have all changes since the base.
    pub first_segment: u64,
    pub moment: Moment,
    /// The name of the object with the data.
    pub data: String,
    pub bytes: u64,
    /// The object whose corruption has made this base necessary.
    pub corrupt: Option<String>,
    pub(crate) manifest: Option<Manifest>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct BaseData {
    pub id: String,
    pub name: String,
}
