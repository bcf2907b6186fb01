//! Selects the pairs that a range request returns, and their order. It works in slices over the index. Values are read
//! here only for a sort by value; otherwise they are read when the response is written.
//!
//! In key order, a large response is only counted and measured, and the index is read again while the response is sent.
//! A sort has to hold its candidates (keys, no values), at most about twice its limit.

use std::cmp::Ordering;

use bytes::Bytes;
use quorate_types::proto::etcdserverpb::RangeRequest;
use quorate_types::proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use quorate_types::{Error as ApiError, KeyRange};

use super::index::{Index, Resume};
use super::pair;
use super::version::Version;
use crate::backend::RowId;
use crate::error::Error;

/// A key-ordered response with more pairs, or more bytes of keys, is not held but read from the index again.
const HOLD_PAIRS_MAX: usize = 1000;
const HOLD_KEY_BYTES_MAX: usize = 256 << 10;
/// A sort drops surplus candidates only after at least this many new ones, because each time costs a pass over all.
const THIN_STEP_MIN: usize = 1000;

/// The checked options of a range request.
#[derive(Clone, Debug)]
pub struct RangeOptions {
    limit: Option<usize>,
    sort: Option<Sort>,
    count_only: bool,
    keys_only: bool,
    hide_lease: bool,
    mod_revisions: (i64, i64),
    create_revisions: (i64, i64),
    /// The field of the response that takes the pairs.
    pub(crate) tag: u8,
}

#[derive(Clone, Copy, Debug)]
struct Sort {
    by: SortTarget,
    descending: bool,
    /// etcd cuts an unordered response at the limit *before* it sorts by something else than the key.
    cut_first: bool,
}

impl RangeOptions {
    /// True if the request filters pairs by their revisions.
    pub fn is_filtered(request: &RangeRequest) -> bool {
        [
            request.min_mod_revision,
            request.max_mod_revision,
            request.min_create_revision,
            request.max_create_revision,
        ] != [0; 4]
    }

    pub fn of(request: &RangeRequest) -> Result<Self, ApiError> {
        let order = SortOrder::try_from(request.sort_order).map_err(|_| ApiError::InvalidSortOption)?;
        let by = SortTarget::try_from(request.sort_target).map_err(|_| ApiError::InvalidSortOption)?;
        let limit = usize::try_from(request.limit).ok().filter(|limit| *limit > 0);
        let filtered = RangeOptions::is_filtered(request);
        let sorted = by != SortTarget::Key || order == SortOrder::Descend;
        let sort = Sort {
            by,
            descending: order == SortOrder::Descend,
            cut_first: order == SortOrder::None && !filtered,
        };
        Ok(Self {
            limit,
            sort: sorted.then_some(sort),
            count_only: request.count_only,
            keys_only: request.keys_only,
            hide_lease: request.keys_only && by != SortTarget::Value,
            mod_revisions: (request.min_mod_revision, request.max_mod_revision),
            create_revisions: (request.min_create_revision, request.max_create_revision),
            tag: pair::KVS_TAG,
        })
    }

    pub fn keys_only(&self) -> bool {
        self.keys_only
    }

    pub fn admits(&self, version: &Version) -> bool {
        let within = |number: i64, (min, max): (i64, i64)| (min == 0 || number >= min) && (max == 0 || number <= max);
        within(version.main, self.mod_revisions) && within(version.create, self.create_revisions)
    }

    /// The version as the response shows it, without what the client did not request.
    pub fn shown(&self, mut version: Version) -> Version {
        if self.keys_only {
            version.value_len = 0;
        }
        if self.hide_lease {
            version.lease = 0;
        }
        version
    }

    fn limit(&self) -> usize {
        self.limit.unwrap_or(usize::MAX)
    }
}

/// One pair of a response. Its key is in [`Items`].
#[derive(Clone, Debug)]
pub struct Item {
    start: usize,
    len: usize,
    pub version: Version,
    /// Only filled for a sort by value.
    value: Bytes,
}

/// Pairs, with all keys in one buffer.
#[derive(Clone, Debug, Default)]
pub struct Items {
    keys: Vec<u8>,
    pub list: Vec<Item>,
    value_bytes: usize,
}

impl Items {
    pub fn push(&mut self, key: &[u8], version: Version) {
        self.list.push(Item {
            start: self.keys.len(),
            len: key.len(),
            version,
            value: Bytes::new(),
        });
        self.keys.extend_from_slice(key);
    }

    pub fn key(&self, item: &Item) -> &[u8] {
        &self.keys[item.start..item.start + item.len]
    }

    pub fn key_bytes(&self) -> usize {
        self.keys.len()
    }

    pub fn memory(&self) -> usize {
        self.keys.capacity() + self.list.capacity() * size_of::<Item>() + self.value_bytes
    }

    /// Removes the keys of dropped items from the buffer.
    fn repack(&mut self) {
        let mut keys = Vec::with_capacity(self.list.iter().map(|item| item.len).sum());
        for item in &mut self.list {
            let start = keys.len();
            keys.extend_from_slice(&self.keys[item.start..item.start + item.len]);
            item.start = start;
        }
        self.keys = keys;
        self.value_bytes = self.list.iter().map(|item| item.value.len()).sum();
    }
}

/// A range read that is collecting its pairs.
pub struct RangeScan {
    pub shape: RangeOptions,
    pub range: KeyRange,
    pub at: i64,
    /// The last change of revision `at` that the read sees.
    last_sub: u32,
    from: Resume,
    may_spill: bool,
    /// The response is in key order and too large to hold, so `items` stays empty.
    pub spilled: bool,
    pub items: Items,
    /// How many items [`RangeScan::settle`] has processed.
    valued: usize,
    /// Keys in the range.
    pub count: i64,
    /// Keys that pass the filters.
    admitted: usize,
    /// Encoded size of the response's `kvs`.
    pub encoded_len: usize,
}

impl RangeScan {
    /// `may_spill`: the caller can read the index again for a large response.
    pub fn new(request: &RangeRequest, at: i64, may_spill: bool) -> Result<Self, ApiError> {
        let mut shape = RangeOptions::of(request)?;
        let range = KeyRange::new(request.key.clone(), request.range_end.clone());
        if range.is_single() {
            // A single pair needs no sort.
            shape.sort = None;
        }
        Ok(Self {
            shape,
            range,
            at,
            last_sub: u32::MAX,
            from: Resume::Start,
            may_spill,
            spilled: false,
            items: Items::default(),
            valued: 0,
            count: 0,
            admitted: 0,
            encoded_len: 0,
        })
    }

    /// A scan for the response to a write, which sees the changes up to `last`. Nobody can refuse such a response any
    /// more, so it holds pairs only for a sort.
    pub fn of_write(request: &RangeRequest, last: RowId, tag: u8) -> Result<Self, ApiError> {
        let mut scan = Self::new(request, last.main, true)?;
        scan.last_sub = last.sub;
        scan.shape.tag = tag;
        scan.spilled = !scan.range.is_single() && !scan.wants_settling();
        Ok(scan)
    }

    pub fn last_row(&self) -> RowId {
        RowId {
            main: self.at,
            sub: self.last_sub,
        }
    }

    /// Visits up to `visits` more keys. True if there are no more.
    pub fn step(&mut self, index: &Index, visits: usize) -> bool {
        if self.range.is_single() {
            let key = self.range.start.clone();
            if let Some(version) = index.get_upto(&key, self.last_row()) {
                self.take(&key, version);
            }
            return true;
        }
        let range = self.range.clone();
        let last = self.last_row();
        let mut next = Some(std::mem::replace(&mut self.from, Resume::Start));
        if let Some(from) = next.take_if(|_| !self.only_counts()) {
            next = index.scan_upto(&range, &from, last, visits, |key, version| {
                self.take(key, version);
                !self.only_counts()
            });
        }
        if let Some(from) = next.take_if(|_| self.only_counts()) {
            let count;
            (count, next) = index.count_upto(&range, &from, last, visits);
            self.count += count as i64;
        }
        next.map(|next| self.from = next).is_none()
    }

    /// Whether further keys change nothing but the count.
    fn only_counts(&self) -> bool {
        let is_cut = self.shape.sort.is_none_or(|sort| sort.cut_first);
        self.shape.count_only || is_cut && self.more()
    }

    fn take(&mut self, key: &[u8], version: Version) {
        self.count += 1;
        if self.shape.count_only || !self.shape.admits(&version) {
            return;
        }
        self.admitted += 1;
        if self.shape.sort.is_some() {
            // Also the first pair beyond the limit: etcd reads that too, and cuts to the limit only after the sort.
            self.items.push(key, version);
            return;
        }
        if self.admitted > self.shape.limit() {
            return;
        }
        self.encoded_len += pair::kvs_len(key.len(), &self.shape.shown(version));
        if self.spilled {
            return;
        }
        self.items.push(key, version);
        let large = self.items.list.len() > HOLD_PAIRS_MAX || self.items.key_bytes() > HOLD_KEY_BYTES_MAX;
        if large && self.may_spill {
            self.spilled = true;
            self.items = Items::default();
        }
    }

    /// Whether the caller must call [`RangeScan::settle`] after each slice.
    pub fn wants_settling(&self) -> bool {
        self.shape.sort.is_some()
    }

    /// Call this after each slice. Loads the values for a sort by value, and drops candidates that can't be in the
    /// result.
    pub fn settle(
        &mut self,
        value: &mut dyn FnMut(Version) -> Result<Bytes, Error>,
        budget: usize,
    ) -> Result<(), Error> {
        let Some(sort) = self.shape.sort else { return Ok(()) };
        let over = Error::Memory { budget };
        while sort.by == SortTarget::Value && self.valued < self.items.list.len() {
            let item = &mut self.items.list[self.valued];
            item.value = value(item.version)?;
            self.items.value_bytes += item.value.len();
            self.valued += 1;
            // Check the budget after each value, not after each slice, because values may be large.
            if self.items.memory() > budget {
                // Dropping candidates costs a pass over all, so do it only if a good part of them can be dropped.
                let limit = self
                    .shape
                    .limit
                    .filter(|limit| !sort.cut_first && self.valued > limit.saturating_add(limit / 8));
                match limit {
                    Some(limit) => self.thin(sort, limit),
                    None => return Err(over),
                }
                if self.items.memory() > budget {
                    return Err(over);
                }
            }
        }
        self.valued = self.items.list.len();
        if let Some(limit) = self.shape.limit
            && !sort.cut_first
            && self.items.list.len() >= limit.saturating_add(limit.max(THIN_STEP_MIN))
        {
            self.thin(sort, limit);
        }
        if self.items.memory() > budget {
            return Err(over);
        }
        Ok(())
    }

    /// Keeps the best `limit` of the candidates that were settled.
    fn thin(&mut self, sort: Sort, limit: usize) {
        let mut list = std::mem::take(&mut self.items.list);
        list[..self.valued].select_nth_unstable_by(limit, |a, b| self.order(sort, a, b));
        list.drain(limit..self.valued);
        self.items.list = list;
        self.items.repack();
        self.valued = limit;
    }

    /// Equal values are ordered by key, so that all members give the same response.
    fn order(&self, sort: Sort, a: &Item, b: &Item) -> Ordering {
        let by_key = || self.items.key(a).cmp(self.items.key(b));
        let by_target = match sort.by {
            SortTarget::Key => by_key(),
            SortTarget::Version => a.version.version.cmp(&b.version.version),
            SortTarget::Create => a.version.create.cmp(&b.version.create),
            SortTarget::Mod => a.version.main.cmp(&b.version.main),
            SortTarget::Value => a.value.cmp(&b.value),
        };
        let by_target = if sort.descending {
            by_target.reverse()
        } else {
            by_target
        };
        by_target.then_with(by_key)
    }

    /// Call this after the last slice and its `settle`. Sorts the result and cuts it to the limit.
    pub fn finish(&mut self) {
        let Some(sort) = self.shape.sort else { return };
        let mut list = std::mem::take(&mut self.items.list);
        list.sort_unstable_by(|a, b| self.order(sort, a, b));
        list.truncate(self.shape.limit());
        list.iter_mut().for_each(|item| item.value = Bytes::new());
        self.encoded_len = list
            .iter()
            .map(|item| pair::kvs_len(item.len, &self.shape.shown(item.version)))
            .sum();
        list.shrink_to_fit();
        self.items.list = list;
        self.items.repack();
    }

    /// Whether the index or values must be read when the response is written.
    pub fn reads_later(&self) -> bool {
        self.spilled || (!self.shape.keys_only && self.len_returned() > 0)
    }

    /// How many pairs the response has.
    pub fn len_returned(&self) -> usize {
        self.admitted.min(self.shape.limit())
    }

    /// Whether the limit cut off any pairs.
    pub fn more(&self) -> bool {
        self.admitted > self.shape.limit()
    }
}

#[cfg(test)]
mod tests {
    use super::super::index::NewVersion;
    use super::*;

    /// The budget is checked for each value, so a sort exceeds it by one value at most, not by a whole slice.
    #[test]
    fn a_sort_by_value_stops_at_its_budget() {
        const VALUE: usize = 100 << 10;
        const BUDGET: usize = 1 << 20;
        let mut index = Index::default();
        for main in 0..1000 {
            let new = NewVersion {
                id: RowId { main, sub: 0 },
                value_len: VALUE as u32,
                lease: None,
            };
            index.put(format!("{main:04}").as_bytes(), new);
        }
        let sort = |limit| {
            let request = RangeRequest {
                key: Bytes::from_static(b"\0"),
                range_end: Bytes::from_static(b"\0"),
                sort_order: SortOrder::Descend as i32,
                sort_target: SortTarget::Value as i32,
                limit,
                ..Default::default()
            };
            let mut scan = RangeScan::new(&request, 1000, true).unwrap();
            assert!(scan.step(&index, 1001));
            let mut loaded = 0;
            let mut value = |version: Version| {
                loaded += VALUE;
                Ok(Bytes::from(vec![(version.main % 251) as u8; VALUE]))
            };
            let settled = scan.settle(&mut value, BUDGET);
            let first = settled.map(|()| {
                scan.finish();
                let list = &scan.items.list;
                list.iter().map(|item| item.version.main % 251).collect::<Vec<_>>()
            });
            (first, loaded)
        };
        let (all, loaded) = sort(0);
        assert!(matches!(all, Err(Error::Memory { budget: BUDGET })));
        assert!(loaded <= BUDGET + VALUE, "{loaded} bytes loaded");
        let (too_many, _) = sort(20);
        assert!(matches!(too_many, Err(Error::Memory { .. })));
        // Candidates that can't be among the first three are dropped, so the budget is enough.
        let (first, loaded) = sort(3);
        assert_eq!((first.unwrap(), loaded), (vec![250; 3], 1000 * VALUE));
    }
}
