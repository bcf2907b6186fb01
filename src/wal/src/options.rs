//! Options for opening a log, and the result of its recovery.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::format::{SEGMENT_BYTES_MAX, SEGMENT_BYTES_MIN};
use crate::segment::SegmentId;
use crate::{Error, LogPos};

/// Receives measurements of each batch, for metrics. Called on the writer thread, so it must return quickly.
pub trait Observer: Send + Sync {
    /// `bytes` were written in `write` and synced in `sync`. Both times are zero in a log without threads.
    fn batch(&self, bytes: u64, write: Duration, sync: Duration) {
        let _ = (bytes, write, sync);
    }

    /// One write to a segment and its sync took [`SLOW_SYNC`] or longer.
    fn slow_sync(&self, segment: &Path, took: Duration) {
        let _ = (segment, took);
    }
}

/// Syncs that take this long are reported, because every write waits for them. etcd warns at the same duration.
pub const SLOW_SYNC: Duration = Duration::from_secs(1);

/// Ignores all measurements.
impl Observer for () {}

#[derive(Clone)]
pub struct Options {
    /// Directory of the segments; created (0700) if missing. It must hold one log and nothing else.
    pub dir: PathBuf,
    /// Largest size of a segment, unless an entry needs more. The first segment has 4 MiB and each further one twice
    /// the size of the one before it. So a new, idle log takes 12 MiB (the current segment and the next one), and a
    /// busy log soon has few, large segments. Default 64 MiB.
    pub segment_bytes: u64,
    /// Purged segments kept for reuse, besides the prepared next segment. Further ones are deleted. Default 1.
    pub spare_segments: usize,
    /// Payload bytes of recent entries cached in memory for readers. Entries that are not written yet are always in
    /// memory, even beyond this limit. Default 8 MiB.
    pub cache_bytes: usize,
    /// Identifies the member whose log this is: a number that no other member ever has. It is in every segment's
    /// header, and a log with another owner is refused with [`Error::Owner`]. 0 accepts any owner. Default 0.
    pub owner: u64,
    /// The last position that the backend has made durable. A log that ends before it has lost acknowledged entries and
    /// is refused.
    pub applied: Option<LogPos>,
    /// If set, an entry with a corrupt payload is accepted if it is purged, or its index is at most this one. A read of it fails.
    /// Default: `None`, which refuses all corruption.
    pub dispensable_upto: Option<u64>,
    /// Prepare segments on a helper thread. If false, the writer thread prepares them between batches; tests use this,
    /// because then the same operations always lead to the same order of disk calls. Default true.
    pub prepare_ahead: bool,
    pub observer: Arc<dyn Observer>,
    /// Frees so many bytes of the volume, and returns false if it can't. A write to a segment needs space only if its blocks
    /// are shared, as after a `cp` on XFS or a snapshot on btrfs. Default: frees nothing.
    pub make_room: Arc<dyn Fn(u64) -> bool + Send + Sync>,
    /// Called once, on the writer thread, when a write or sync has failed. From then on the log acknowledges nothing,
    /// so the process should end. The waiting callers get their errors after this call.
    pub on_fatal: Arc<dyn Fn(&Error) + Send + Sync>,
}

impl Options {
    pub fn new(dir: impl Into<PathBuf>) -> Self {
        Self {
            dir: dir.into(),
            segment_bytes: 64 << 20,
            spare_segments: 1,
            cache_bytes: 8 << 20,
            owner: 0,
            applied: None,
            dispensable_upto: None,
            prepare_ahead: true,
            observer: Arc::new(()),
            make_room: Arc::new(|_| false),
            on_fatal: Arc::new(|_| {}),
        }
    }

    pub(crate) fn validate(&self) -> Result<(), Error> {
        if !(SEGMENT_BYTES_MIN..=SEGMENT_BYTES_MAX).contains(&self.segment_bytes) {
            return Err(Error::Options {
                option: "segment_bytes",
                problem: format!(
                    "{} is not between {SEGMENT_BYTES_MIN} and {SEGMENT_BYTES_MAX}",
                    self.segment_bytes
                ),
            });
        }
        Ok(())
    }
}

/// The state that [`crate::Wal::open`] recovered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovered {
    /// The last saved vote.
    pub vote: Option<Bytes>,
    /// The committed position: at least every one that was saved before the last acknowledged operation.
    pub committed: Option<LogPos>,
    /// All entries up to this position, inclusive, are purged.
    pub purged: Option<LogPos>,
    /// The last entry, or `purged` if the log has no entries.
    pub last: Option<LogPos>,
    /// The log was closed with [`close`](crate::Wal::close).
    pub clean_stop: bool,
    /// Set if an incomplete batch at the end was cut off. It had never been acknowledged.
    pub torn: Option<Torn>,
}

/// Where and why the end of the log was cut, for a log message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Torn {
    pub segment: SegmentId,
    pub offset: u64,
    pub what: String,
}
