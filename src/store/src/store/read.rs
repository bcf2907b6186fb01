//! Ranges, read-only transactions, and the previous pairs of watch events.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::RwLockReadGuard;
use quorate_types::proto::etcdserverpb::request_op::Request;
use quorate_types::proto::etcdserverpb::{self as pb};
use quorate_types::proto::mvccpb::KeyValue;
use quorate_types::{Error as ApiError, Revision};

use super::Store;
use super::range_result::{Hold, RangeResult};
use crate::backend::View;
use crate::command::DeferredRead;
use crate::error::Error;
use crate::mvcc::SLICE_KEYS;
use crate::mvcc::compare::CompareCheck;
use crate::mvcc::pair;
use crate::mvcc::range_scan::{RangeOptions, RangeScan};
use crate::mvcc::version::Version;
use crate::state::{Mvcc, Shared};
use crate::validate;

/// Results up to this size may hold a View if the caller reads them [at once](ReadPace::Immediate).
pub const VIEW_BYTES_MAX: usize = 32 << 10;

/// The pace at which the caller will read the response. A View may be held only for a short time, because rows written
/// meanwhile stay in memory until it is dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadPace {
    /// Immediately, if the response is no larger than [`VIEW_BYTES_MAX`].
    Immediate,
    /// At the speed of a client, whatever its size.
    Streamed,
}

/// A range read after its first slice of keys.
pub enum Selection {
    Done(RangeResult),
    /// There are more keys to visit, or the result must be sorted.
    Rest(PartialRange),
}

impl Selection {
    pub fn finish(self) -> Result<RangeResult, Error> {
        match self {
            Selection::Done(response) => Ok(response),
            Selection::Rest(rest) => rest.finish(),
        }
    }
}

/// A range read that has not visited all keys yet. While it exists, compaction keeps everything from its revision on.
pub struct PartialRange {
    shared: Arc<Shared>,
    revision: i64,
    scan: RangeScan,
    /// All keys of the range were visited.
    seen: bool,
    hold: Hold,
}

/// The response to a read-only transaction: the branch taken and the responses of its ranges, all read at one revision.
pub struct TxnResult {
    pub revision: Revision,
    pub succeeded: bool,
    /// Comparisons that were evaluated. The first one that fails is the last.
    pub compared: usize,
    pub ranges: Vec<RangeResult>,
}

impl Store {
    /// Reads a range at the requested revision, or at the newest. The caller has checked the request's key.
    pub fn range(&self, request: &pb::RangeRequest) -> Result<RangeResult, Error> {
        self.select(request, ReadPace::Immediate)?.finish()
    }

    /// Starts to read a range and visits at most one slice of keys, so it is fast for any request.
    pub fn select(&self, request: &pb::RangeRequest, taken: ReadPace) -> Result<Selection, Error> {
        let shared = self.shared();
        let mvcc = shared.mvcc.read();
        let revision = shared.revision();
        let at = match Revision::from_range(request.revision) {
            None => revision,
            Some(requested) => validate::readable(requested.0, revision, mvcc.compacted)?,
        };
        // The standby's writer names the newest revision, because it continues a base from those keys.
        if shared.is_partial(at) && request.revision != revision {
            return Err(ApiError::StandbyIncomplete.into());
        }
        let begun = shared.begin(mvcc, request, revision, at, taken)?;
        Ok(if begun.seen {
            Selection::Done(begun.finish()?)
        } else {
            Selection::Rest(begun)
        })
    }

    /// Runs a transaction that changes nothing (see [`crate::validate::is_read_only`]). Reads everything at one
    /// revision. All ranges together may use the memory of one range.
    pub fn read_txn(&self, request: &pb::TxnRequest) -> Result<TxnResult, Error> {
        let shared = self.shared();
        let (revision, pin) = {
            // Pin under the index lock. Compaction looks for pins under that lock too, so it can't miss this one.
            let _mvcc = shared.mvcc.read();
            let revision = shared.revision();
            if shared.is_partial(revision) {
                return Err(ApiError::StandbyIncomplete.into());
            }
            (revision, shared.reads.pin(revision))
        };
        let mut succeeded = true;
        let mut compared = 0;
        for compare in &request.compare {
            compared += 1;
            if !shared.holds(compare, revision)? {
                succeeded = false;
                break;
            }
        }
        let ops = if succeeded { &request.success } else { &request.failure };
        let mut ranges = Vec::with_capacity(ops.len());
        let budget = shared.range_bytes_max.get();
        let mut left = budget;
        for op in ops {
            let Some(Request::RequestRange(range)) = &op.request else {
                return Err(ApiError::KeyNotFound.into());
            };
            // Check each range before it is read, in the order that writing transactions use, so that the errors are
            // equal.
            RangeOptions::of(range)?;
            let mvcc = shared.mvcc.read();
            let at = validate::txn_revision(range.revision, revision, mvcc.compacted)?;
            // `Streamed`, because many small responses may be large together.
            let begun = shared.begin(mvcc, range, revision, at.unwrap_or(revision), ReadPace::Streamed)?;
            let over = |error| match error {
                Error::Memory { .. } => Error::Memory { budget },
                other => other,
            };
            let response = begun.finish_within(left).map_err(over)?;
            left = left.checked_sub(response.memory()).ok_or(Error::Memory { budget })?;
            ranges.push(response);
        }
        drop(pin);
        Ok(TxnResult {
            revision: Revision(revision),
            succeeded,
            compared,
            ranges,
        })
    }

    /// The pair of `key` that was written at `mod_revision`, for events that show the pair they replaced. None if
    /// compaction took it, or if there is no such version.
    pub fn pair_at(&self, key: &[u8], mod_revision: Revision) -> Result<Option<KeyValue>, Error> {
        let shared = self.shared();
        let mvcc = shared.mvcc.read();
        let written = mvcc.index.written(key, mod_revision.0);
        // Decide by the compacted revision, not by whether the removal has already reached this version.
        let kept = |version: &Version| {
            version.main >= mvcc.compacted || mvcc.index.get(key, mvcc.compacted).as_ref() == Some(version)
        };
        let Some(version) = written.filter(kept) else {
            return Ok(None);
        };
        let view = shared.backend.view()?;
        drop(mvcc);
        let value = shared.value(Some(&view), &mut None, version)?;
        Ok(Some(pair::key_value(Bytes::copy_from_slice(key), &version, value)))
    }
}

impl Shared {
    /// Reads the first slice of keys at revision `at`, which the caller has checked under the lock `mvcc`. A sorted
    /// range reads nothing yet, because it must keep to a memory budget. A small response that is complete holds a
    /// View. Any other response pins its revision against compaction and takes Views when it reads.
    fn begin(
        self: &Arc<Self>,
        mvcc: RwLockReadGuard<'_, Mvcc>,
        request: &pb::RangeRequest,
        revision: i64,
        at: i64,
        taken: ReadPace,
    ) -> Result<PartialRange, Error> {
        let mut scan = RangeScan::new(request, at, true)?;
        let seen = !scan.wants_settling() && scan.step(&mvcc.index, SLICE_KEYS);
        let hold = if seen && !scan.reads_later() {
            Hold::Nothing
        } else if seen && taken == ReadPace::Immediate && !scan.spilled && scan.encoded_len <= VIEW_BYTES_MAX {
            // A View taken under the index lock has all rows that the index knows.
            Hold::View(self.backend.view()?)
        } else {
            Hold::Pin {
                _held: self.reads.pin(at),
            }
        };
        drop(mvcc);
        Ok(PartialRange {
            shared: self.clone(),
            revision,
            scan,
            seen,
            hold,
        })
    }

    pub(super) fn read_deferred(self: &Arc<Self>, read: &DeferredRead) -> Result<RangeResult, Error> {
        let begun = PartialRange {
            shared: self.clone(),
            revision: read.last.main,
            scan: RangeScan::of_write(&read.request, read.last, read.tag)?,
            seen: false,
            hold: Hold::Pin {
                _held: read.pin.clone(),
            },
        };
        // Twice what a read gets. A sort was measured before the write, and its range may have grown since.
        begun.finish_within(self.range_bytes_max.get().saturating_mul(2))
    }

    fn holds(&self, compare: &pb::Compare, at: i64) -> Result<bool, Error> {
        let mut comparison = CompareCheck::new(compare);
        let mut fresh = None;
        loop {
            comparison.step(&self.mvcc.read().index, at, SLICE_KEYS);
            if let Some(verdict) = comparison.verdict(|version| self.value(None, &mut fresh, version))? {
                return Ok(verdict);
            }
        }
    }

    /// Returns a value from the cache, from `view`, or from a new View, which is kept in `fresh` for the next call.
    pub(crate) fn value(
        &self,
        view: Option<&View>,
        fresh: &mut Option<View>,
        version: Version,
    ) -> Result<Bytes, Error> {
        if let Some(value) = self.values.get(version.row()) {
            return Ok(value);
        }
        let view = match (view, &mut *fresh) {
            (Some(view), _) => view,
            (None, Some(fresh)) => fresh,
            (None, none) => none.insert(self.backend.view()?),
        };
        let value = view.value(version.row())?;
        self.values.offer(version.row(), &value);
        Ok(value)
    }
}

impl PartialRange {
    /// Visits the remaining keys in slices, and sorts if requested.
    pub fn finish(self) -> Result<RangeResult, Error> {
        let budget = self.shared.range_bytes_max.get();
        self.finish_within(budget)
    }

    fn finish_within(mut self, budget: usize) -> Result<RangeResult, Error> {
        self.complete(budget)?;
        let Self {
            shared,
            revision,
            scan,
            seen: _,
            hold,
        } = self;
        let hold = if scan.reads_later() { hold } else { Hold::Nothing };
        Ok(RangeResult::new(shared, Revision(revision), scan, hold))
    }

    fn complete(&mut self, budget: usize) -> Result<(), Error> {
        while !self.seen {
            self.seen = self.scan.step(&self.shared.mvcc.read().index, SLICE_KEYS);
            if self.scan.wants_settling() {
                self.settle(budget)?;
            }
        }
        self.scan.finish();
        Ok(())
    }

    fn settle(&mut self, budget: usize) -> Result<(), Error> {
        let mut fresh = None;
        let shared = &self.shared;
        let mut value = |version: Version| shared.value(None, &mut fresh, version);
        self.scan.settle(&mut value, budget)
    }
}
