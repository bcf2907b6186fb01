//! The names of a backup's objects, and their headers.

use std::fmt;

use quorate_types::proto::quorate::Checkpoint;
use serde::{Deserialize, Serialize};

pub const FORMAT: u32 = 1;

pub const MANIFEST: &str = "manifest";
pub const HEAD: &str = "head";
pub const DIVERGED: &str = "diverged";
pub const SEGMENTS: &str = "segments";
pub const BASES: &str = "bases";
pub const BASE_DATA: &str = "base-data";

pub fn segment_name(number: u64) -> String {
    format!("{SEGMENTS}/{number:012}")
}

pub fn base_name(first_segment: u64) -> String {
    format!("{BASES}/{first_segment:012}")
}

/// A consistent state of the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Moment {
    pub applied_index: u64,
    pub revision: i64,
    pub compacted: i64,
    pub time_ms: i64,
}

impl Moment {
    pub(crate) fn of(checkpoint: &Checkpoint) -> Self {
        Self {
            applied_index: checkpoint.applied_index,
            revision: checkpoint.revision,
            compacted: checkpoint.compacted,
            time_ms: checkpoint.time_ms,
        }
    }

    pub(crate) fn later(self, other: Self) -> Self {
        std::cmp::max_by_key(self, other, |moment| (moment.applied_index, moment.time_ms))
    }
}

impl fmt::Display for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (revision {})", format_time(self.time_ms), self.revision)
    }
}

/// RFC 3339, in UTC.
pub fn format_time(time_ms: i64) -> String {
    format!("{:.3}", jiff::Timestamp::from_millisecond(time_ms).unwrap_or_default())
}

/// Written once.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Manifest {
    pub format: u32,
    /// Random. All other objects repeat it.
    pub id: String,
    pub cluster_id: String,
    pub lineage: String,
    pub is_encrypted: bool,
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
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct BaseData {
    pub id: String,
    pub name: String,
}
