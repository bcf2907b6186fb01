//! Reads past changes for watchers: by revision, whole transactions at a time.

use std::ops::ControlFlow;

use bytes::Bytes;
use quorate_types::proto::mvccpb::KeyValue;
use quorate_types::{Error as ApiError, KeyRange, Revision};

use super::{Shared, Store};
use crate::backend::{RowId, View};
use crate::command::Principal;
use crate::error::Error;
use crate::event::{Event, EventBatch, EventKind};
use crate::mvcc::pair;
use crate::mvcc::version::Version;
use crate::state::Mvcc;
use crate::tables::auth::permissions::Reader;
use crate::tables::auth::ranges::Ranges;
use crate::watch::{History, HistoryError, Peeked, ReadLimits, Replay, replayed_bytes};

/// Rows that one call scans at most if they don't match, so that a long history of other keys doesn't block the caller.
const SCAN_ROWS_MAX: usize = 20_000;
/// Keys whose previous versions are looked up before the index lock is released.
const LOOKUPS_PER_LOCK: usize = 256;

/// A past change, before its value and its previous version are looked up.
struct Found {
    row: RowId,
    key: Bytes,
    /// None for a deletion.
    put: Option<Version>,
}

/// The changes that one read has found, complete up to `through`.
struct Slice {
    found: Vec<Found>,
    through: i64,
    /// See [`Replay::unread_events`].
    unread_events: usize,
}

impl Store {
    /// Changes of keys in `range` from revision `from` on: at most `batches_max` transactions and about `bytes_max` of
    /// keys and values, but at least one transaction if there is any. Returns [`ApiError::Compacted`] if `from` is
    /// below the compacted revision. The changes made at the compacted revision itself are still there, deletions
    /// included.
    pub fn history(
        &self,
        range: &KeyRange,
        from: Revision,
        batches_max: usize,
        bytes_max: usize,
    ) -> Result<Replay, Error> {
        let limits = ReadLimits {
            batches_max,
            bytes_max,
            transaction_bytes_max: usize::MAX,
        };
        self.history_of_range(range, from, limits)
    }

    fn history_of_range(&self, range: &KeyRange, from: Revision, limits: ReadLimits) -> Result<Replay, Error> {
        let single = range.is_single().then_some(&range.start);
        self.history_of(single, &|key| range.contains(key), from, limits)
    }

    /// `single` is the only key that is wanted, if there is just one.
    fn history_of(
        &self,
        single: Option<&Bytes>,
        is_wanted: &impl Fn(&[u8]) -> bool,
        from: Revision,
        limits: ReadLimits,
    ) -> Result<Replay, Error> {
        let shared = self.shared();
        let (view, newest, own) = {
            let mvcc = shared.mvcc.read();
            let newest = shared.revision();
            if from.0 < mvcc.compacted || shared.is_partial(newest) {
                return Err(ApiError::Compacted.into());
            }
            // The index has all versions of a single key, so there is no need to scan the rows of other keys.
            let own = single.map(|key| {
                let versions = mvcc.index.versions_from(key, from.0);
                take(key, versions, newest, limits.batches_max, limits.bytes_max)
            });
            // Take the View under the lock. A later compaction could remove rows that this call needs.
            (shared.backend.view()?, newest, own)
        };
        if from.0 > newest {
            return Ok(Replay {
                batches: Vec::new(),
                through: Revision(from.0 - 1),
                unread_events: 0,
            });
        }
        let slice = match own {
            Some((found, through)) => Slice {
                found,
                through,
                unread_events: 0,
            },
            None => scan(&view, is_wanted, from, newest, limits)?,
        };
        Ok(Replay {
            batches: shared.complete(&view, slice.found)?,
            through: Revision(slice.through),
            unread_events: slice.unread_events,
        })
    }
}

impl Shared {
    fn peek(&self, key: &[u8], version: Version) -> Peeked {
        match self.value_in_memory(version.row()) {
            Some(value) => Peeked::Known(Some(pair::key_value(Bytes::copy_from_slice(key), &version, value))),
            None => Peeked::Stored {
                value_len: version.value_len as usize,
            },
        }
    }

    /// Adds the values and the revisions of the previous versions.
    fn complete(&self, view: &View, found: Vec<Found>) -> Result<Vec<EventBatch>, Error> {
        let mut prevs = Vec::with_capacity(found.len());
        for some in found.chunks(LOOKUPS_PER_LOCK) {
            let mvcc = self.mvcc.read();
            // The index may still have versions that compaction is about to remove. Hide them, so that the response
            // doesn't depend on how far the removal has come.
            let kept = |key: &[u8], prev: &Version| {
                prev.main >= mvcc.compacted || mvcc.index.get(key, mvcc.compacted).as_ref() == Some(prev)
            };
            prevs.extend(some.iter().map(|found| {
                let prev = match found.put {
                    Some(put) if put.create == put.main => None,
                    _ => mvcc.index.before_revision(&found.key, found.row.main),
                };
                prev.filter(|prev| kept(&found.key, prev))
                    .map(|prev| Revision(prev.main))
            }));
        }
        let puts = found.iter().filter(|found| found.put.is_some());
        let cached: Vec<_> = puts.map(|found| (found.row, self.values.get(found.row))).collect();
        let missing = cached.iter().filter(|(_, value)| value.is_none());
        let ids: Vec<RowId> = missing.map(|(id, _)| *id).collect();
        let mut read = Vec::with_capacity(ids.len());
        // These stay out of the cache, because most are superseded.
        view.values(&ids, |_, value| read.push(Bytes::copy_from_slice(value)))?;
        let mut read = read.into_iter();
        let mut values = cached
            .into_iter()
            .filter_map(|(_, value)| value.or_else(|| read.next()));
        let mut batches: Vec<EventBatch> = Vec::new();
        for (Found { row, key, put }, prev) in found.into_iter().zip(prevs) {
            let kind = match put {
                Some(version) => EventKind::Put {
                    create_revision: Revision(version.create),
                    version: version.version,
                    lease: version.lease,
                    value: values.next().unwrap_or_default(),
                },
                None => EventKind::Delete,
            };
            let event = Event { kind, key, prev };
            match batches.last_mut().filter(|batch| batch.revision.0 == row.main) {
                Some(batch) => batch.events.push(event),
                None => batches.push(EventBatch {
                    revision: Revision(row.main),
                    events: vec![event],
                }),
            }
        }
        Ok(batches)
    }
}

impl History for Store {
    fn revision(&self) -> Revision {
        Store::revision(self)
    }

    fn compacted(&self) -> i64 {
        // A standby's newer base has tombstones that stand for compacted changes, and tells its compaction only at its end.
        let shared = self.root.current.load();
        let mvcc = shared.mvcc.read();
        let newest = shared.revision();
        if shared.is_partial(newest) {
            newest + 1
        } else {
            mvcc.compacted
        }
    }

    fn read(&self, range: &KeyRange, from: Revision, limits: ReadLimits) -> Result<Replay, HistoryError> {
        let failed = |error| self.history_error(error);
        self.history_of_range(range, from, limits).map_err(failed)
    }

    fn read_ranges(&self, ranges: Vec<KeyRange>, from: Revision, limits: ReadLimits) -> Result<Replay, HistoryError> {
        let keys = Ranges::union(ranges);
        let replay = self.history_of(None, &|key| keys.contains(key), from, limits);
        replay.map_err(|error| self.history_error(error))
    }

    fn pair_at(&self, key: &[u8], mod_revision: Revision) -> Result<Option<KeyValue>, HistoryError> {
        let failed = |error| self.history_error(error);
        Store::pair_at(self, key, mod_revision).map_err(failed)
    }

    fn pairs_at(&self, wanted: &[(&[u8], Revision)]) -> Result<Vec<Option<KeyValue>>, HistoryError> {
        let failed = |error| self.history_error(error);
        self.pairs(wanted).map_err(failed)
    }

    fn peek_pairs(&self, wanted: &[(&[u8], Revision)]) -> Vec<Peeked> {
        let shared = self.shared();
        let mut peeked = Vec::with_capacity(wanted.len());
        for some in wanted.chunks(LOOKUPS_PER_LOCK) {
            let versions = kept_versions(&shared.mvcc.read(), some);
            for ((key, _), version) in some.iter().zip(versions) {
                peeked.push(version.map_or(Peeked::Known(None), |version| shared.peek(key, version)));
            }
        }
        peeked
    }

    fn reader(&self, principal: &Principal) -> Reader {
        Store::reader(self, principal)
    }
}

impl Store {
    /// Like [`Store::pair_at`] for many previous pairs, with one lock and one View per [`LOOKUPS_PER_LOCK`] pairs.
    fn pairs(&self, wanted: &[(&[u8], Revision)]) -> Result<Vec<Option<KeyValue>>, Error> {
        let shared = self.shared();
        let mut pairs = Vec::with_capacity(wanted.len());
        for some in wanted.chunks(LOOKUPS_PER_LOCK) {
            let mvcc = shared.mvcc.read();
            let versions = kept_versions(&mvcc, some);
            let view = shared.backend.view()?;
            drop(mvcc);
            for ((key, _), version) in some.iter().zip(versions) {
                let Some(version) = version else {
                    pairs.push(None);
                    continue;
                };
                pairs.push(match shared.value(Some(&view), &mut None, version) {
                    Err(error) if self.is_lost_for_good(&error) => None,
                    value => Some(pair::key_value(Bytes::copy_from_slice(key), &version, value?)),
                });
                shared.values.supersede(version.row());
            }
        }
        Ok(pairs)
    }

    fn history_error(&self, error: Error) -> HistoryError {
        match error {
            Error::Refused(ApiError::Compacted) => HistoryError::Compacted {
                at: History::compacted(self).max(1),
            },
            lost if self.is_lost_for_good(&lost) => HistoryError::Compacted {
                at: self.revision().0 + 1,
            },
            other => HistoryError::Failed(other.to_string()),
        }
    }
}

/// The versions that were written at exactly these revisions, unless they are compacted.
fn kept_versions(mvcc: &Mvcc, wanted: &[(&[u8], Revision)]) -> Vec<Option<Version>> {
    let kept = |key: &[u8], version: &Version| {
        version.main >= mvcc.compacted || mvcc.index.get(key, mvcc.compacted).as_ref() == Some(version)
    };
    let written = |(key, at): &(&[u8], Revision)| {
        let version = mvcc.index.get(key, at.0).filter(|version| version.main == at.0);
        version.filter(|version| kept(key, version))
    };
    wanted.iter().map(written).collect()
}

fn found(key: Bytes, version: Version) -> Found {
    Found {
        row: version.row(),
        key,
        put: version.live(),
    }
}

/// Counts transactions and bytes, and ends a slice only between transactions.
struct Budget {
    batches_max: usize,
    bytes_max: usize,
    batches: usize,
    bytes: usize,
    last: i64,
}

impl Budget {
    /// False if this change starts a transaction that no longer fits into the slice.
    fn admits(&mut self, main: i64, key_len: usize, value_len: u64) -> bool {
        if main != self.last {
            let full = self.batches >= self.batches_max.max(1) || self.bytes >= self.bytes_max;
            if full && self.batches > 0 {
                return false;
            }
            self.batches += 1;
            self.last = main;
        }
        let value_len = usize::try_from(value_len).unwrap_or(usize::MAX);
        self.bytes = self.bytes.saturating_add(key_len).saturating_add(value_len);
        true
    }
}

fn budget(batches_max: usize, bytes_max: usize) -> Budget {
    Budget {
        batches_max,
        bytes_max,
        batches: 0,
        bytes: 0,
        last: -1,
    }
}

/// Takes one slice of a key's versions, and returns the revision up to which it is complete. Stops reading at the end
/// of the slice, because a key may have a million more versions.
fn take(
    key: &Bytes,
    versions: impl Iterator<Item = Version>,
    newest: i64,
    batches_max: usize,
    bytes_max: usize,
) -> (Vec<Found>, i64) {
    let mut budget = budget(batches_max, bytes_max);
    let mut slice = Vec::new();
    for version in versions.take_while(|version| version.main <= newest) {
        if !budget.admits(version.main, key.len(), version.value_len.into()) {
            return (slice, version.main - 1);
        }
        slice.push(found(key.clone(), version));
    }
    (slice, newest)
}

fn scan(
    view: &View,
    is_wanted: &impl Fn(&[u8]) -> bool,
    from: Revision,
    newest: i64,
    limits: ReadLimits,
) -> Result<Slice, Error> {
    let mut budget = budget(limits.batches_max, limits.bytes_max);
    let mut rows = Vec::new();
    let mut through = newest;
    let mut unread_events = 0;
    let mut seen = 0;
    let mut last = from.0;
    // Where the last transaction begins in `rows`, and its memory so far.
    let mut begin = 0;
    let mut transaction_bytes = 0usize;
    let first = RowId { main: from.0, sub: 0 };
    view.scan_rows(first, |row| {
        if row.id.main > through {
            return ControlFlow::Break(());
        }
        seen += 1;
        let full = seen > SCAN_ROWS_MAX && row.id.main != last;
        let wanted = !full && is_wanted(row.key);
        if full || (wanted && !budget.admits(row.id.main, row.key.len(), row.value_len)) {
            through = row.id.main - 1;
            return ControlFlow::Break(());
        }
        if row.id.main != last {
            last = row.id.main;
            begin = rows.len();
            transaction_bytes = 0;
        }
        if !wanted {
            return ControlFlow::Continue(());
        }
        let version = Version::of(&row);
        let bytes = replayed_bytes(row.key.len() + version.value_len as usize);
        transaction_bytes = transaction_bytes.saturating_add(bytes);
        if transaction_bytes <= limits.transaction_bytes_max {
            rows.push(found(Bytes::copy_from_slice(row.key), version));
        } else if last == from.0 {
            unread_events += rows.len() + 1;
            rows.clear();
            through = last;
        } else {
            // The next read begins with this transaction.
            rows.truncate(begin);
            through = last - 1;
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    })?;
    Ok(Slice {
        found: rows,
        through,
        unread_events,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slice_looks_at_no_more_than_it_takes() {
        let version = |main| Version {
            main,
            sub: 0,
            value_len: 10,
            create: 2,
            version: main - 1,
            lease: 0,
        };
        let key = Bytes::from_static(b"hot");
        let mut looked = 0;
        let versions = (2..1_000_000).map(version).inspect(|_| looked += 1);
        let (slice, through) = take(&key, versions, 2_000_000, 5, usize::MAX);
        assert_eq!((slice.len(), through, looked), (5, 6, 6));
        let mut looked = 0;
        let versions = (2..1_000_000).map(version).inspect(|_| looked += 1);
        let (slice, through) = take(&key, versions, 2_000_000, usize::MAX, 100);
        assert_eq!((slice.len(), through, looked), (8, 9, 9));
        let (slice, through) = take(&key, (2..10).map(version), 7, usize::MAX, usize::MAX);
        assert_eq!((slice.len(), through), (6, 7));
    }
}
