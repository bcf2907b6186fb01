//! The changes that wait for the next segment.

use quorate_stream::Reporter;
use quorate_types::proto::quorate::{Changes, Checkpoint};

use super::continuity;
use crate::catalog::Catalog;
use crate::headers::{Jump, Manifest, Moment};
use crate::{Error, Result, clock, object};

/// A buffer of this size is uploaded at once, before compression.
const SEGMENT_BYTES: usize = 8 << 20;

/// The next segment.
#[derive(Default)]
pub struct Buffer {
    pub number: u64,
    pub chain: u64,
    frames: Vec<u8>,
    /// Of the last row or checkpoint. 0 until a new chain's stream has begun.
    pub revision: i64,
    /// The hash of the last row of that revision, if the chain has it.
    pub last_row: Option<u32>,
    /// The last checkpoint.
    pub moment: Moment,
    /// No segment has `moment` yet. It has only a later time than the one before.
    has_heartbeat: bool,
    /// Upload it without waiting for the interval.
    is_urgent: bool,
    pub is_last: bool,
    /// The current stream has sent a checkpoint.
    pub is_following: bool,
    /// A base that begins in an earlier segment does not count.
    pub base_from: u64,
}

impl Buffer {
    /// Continues the last chain if its last segment is intact.
    pub async fn resume(catalog: &Catalog, reporter: &dyn Reporter) -> Result<Self> {
        let last = catalog.last_segment();
        let new_chain = Self {
            number: last + 1,
            chain: last + 1,
            moment: catalog.end,
            ..Self::default()
        };
        if last == 0 {
            return Ok(new_chain);
        }
        match catalog.segment(last).await {
            Ok((segment, _)) => Ok(Self {
                chain: segment.chain,
                revision: segment.revision,
                last_row: match segment.last_row {
                    None if segment.moment.epoch == 0 => continuity::find_last_row(catalog, segment.revision).await?,
                    known => known,
                },
                moment: catalog.end_of(&segment),
                has_heartbeat: segment.revision == segment.moment.revision,
                ..new_chain
            }),
            Err(Error::Corrupt(error) | Error::Offline(error)) => {
                reporter.note(&format!("error: {error}. Beginning a new chain with a new base"));
                Ok(new_chain)
            }
            Err(error) => Err(error),
        }
    }

    /// Also records a jump of the cluster's clock in the manifest.
    pub fn push(&mut self, changes: &Changes, manifest: &mut Manifest) {
        let moment = changes.checkpoint.as_ref().map(Moment::of);
        let jump = moment.and_then(|moment| Jump::between(self.moment, moment, self.number));
        if let Some(jump) = jump {
            clock::record(&mut manifest.clock_jumps, jump);
        }
        self.is_urgent |= self.revision == 0;
        if self.revision > 0 && jump.is_none() && is_heartbeat(changes, self.moment) {
            // An idle cluster makes no segments, only a newer head.
            self.has_heartbeat = true;
        } else {
            self.flush_heartbeat();
            object::append_frame(&mut self.frames, changes);
        }
        if let Some(row) = changes.rows.last() {
            self.revision = row.revision;
            self.last_row = Some(continuity::hash(row, manifest.is_encrypted));
        }
        if let Some(moment) = moment {
            self.last_row.take_if(|_| moment.revision != self.revision);
            self.revision = moment.revision;
            self.moment = moment;
            self.is_following = true;
        }
    }

    pub fn is_empty(&self) -> bool {
        self.frames.is_empty()
    }

    pub fn is_full(&self) -> bool {
        self.frames.len() >= SEGMENT_BYTES
    }

    pub fn is_due(&self) -> bool {
        self.is_last || self.is_urgent || self.is_full()
    }

    pub fn demand_base(&mut self) {
        self.base_from = self.number;
    }

    /// Returns the frames, and begins the next segment if there are any.
    pub fn take(&mut self) -> Vec<u8> {
        if !self.frames.is_empty() {
            self.flush_heartbeat();
            self.number += 1;
        }
        self.is_urgent = false;
        std::mem::take(&mut self.frames)
    }

    /// Makes the next upload due, even if it is only a head.
    pub fn hurry(&mut self) {
        self.is_urgent = true;
    }

    /// Makes this segment due, even if the cluster has not changed.
    pub fn close(&mut self) {
        self.has_heartbeat |= self.frames.is_empty();
        self.flush_heartbeat();
        self.is_urgent = true;
    }

    /// Records until when the last state has lasted, so that a restore can tell idle time from an outage.
    fn flush_heartbeat(&mut self) {
        if std::mem::take(&mut self.has_heartbeat) {
            let checkpoint = Some(Checkpoint {
                applied_index: self.moment.applied_index,
                revision: self.moment.revision,
                compacted: self.moment.compacted,
                time_ms: self.moment.time_ms,
                epoch: self.moment.epoch,
                keys: self.moment.keys,
                ..Checkpoint::default()
            });
            object::append_frame(
                &mut self.frames,
                &Changes {
                    rows: Vec::new(),
                    checkpoint,
                },
            );
        }
    }
}

/// Whether the changes only say that the state of `moment` has lasted.
fn is_heartbeat(changes: &Changes, moment: Moment) -> bool {
    let is_unchanged = |checkpoint: &Checkpoint| {
        let tables = [&checkpoint.users, &checkpoint.v2_users, &checkpoint.v2_keys];
        (checkpoint.revision, checkpoint.compacted) == (moment.revision, moment.compacted)
            && checkpoint.leases.is_none()
            && tables.iter().all(|table| table.is_none())
    };
    changes.rows.is_empty() && changes.checkpoint.as_ref().is_some_and(is_unchanged)
}
