//! Limits the size of the responses to writes, because a small request can read the whole store many times over. The size
//! is estimated before the command runs, and a command whose response would be too large is refused. Members of 0.5.0
//! apply the same limits, so they must not change.
//!
//! All members must refuse the same commands. The estimate therefore depends on applied state alone: on lengths from
//! the index, never on the capacity of an allocation. It is never below the real size. It is above only in rare cases,
//! because the effects of earlier operations in the same transaction are bounded, not simulated.

use std::collections::BTreeMap;

use quorate_types::proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use quorate_types::proto::etcdserverpb::{self as pb};
use quorate_types::{Error as ApiError, KeyRange};

use super::APPLY_SLICE_KEYS;
use super::entry::Step;
use crate::mvcc::index::Resume;
use crate::mvcc::range_scan::{RangeOptions, RangeScan};
use crate::mvcc::version::Version;

/// Limit for one response: its keys, its values, and [`PAIR_BYTES`] for each pair.
const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// Limit for all responses of an entry. Each response may take a quarter of what the ones
/// before it have left. So large responses get less the more there are, and small ones always fit.
const ENTRY_RESPONSES_BYTES_MAX: usize = 4 * RESPONSE_BYTES_MAX;

/// Cost of a pair besides its key and value.
const PAIR_BYTES: usize = 128;

/// Memory left for the responses of one entry.
pub(super) struct ResponseBudget {
    left: usize,
}

impl Default for ResponseBudget {
    fn default() -> Self {
        Self {
            left: ENTRY_RESPONSES_BYTES_MAX,
        }
    }
}

impl ResponseBudget {
    /// The limit for the next command's response.
    pub fn next(&self) -> usize {
        self.left / 4
    }

    pub fn take(&mut self, bytes: usize) {
        self.left = self.left.saturating_sub(bytes);
    }
}

/// Earlier operations of a transaction, as far as they affect the responses of later ones, and the size of all
/// responses so far.
pub(super) struct EarlierOps<'r> {
    budget: usize,
    response_bytes: usize,
    deletes: Vec<KeyRange>,
    /// Upper bound for the number of keys that the first `uncounted` deletes remove.
    deleted: usize,
    uncounted: usize,
    /// Written keys, with the cost of a pair that has the written value.
    puts: BTreeMap<&'r [u8], usize>,
}

impl<'r> EarlierOps<'r> {
    pub fn new(budget: usize) -> Self {
        Self {
            budget,
            response_bytes: 0,
            deletes: Vec::new(),
            deleted: 0,
            uncounted: 0,
            puts: BTreeMap::new(),
        }
    }

    /// Size of all responses so far.
    pub fn response_bytes(&self) -> usize {
        self.response_bytes
    }

    pub fn deletes(&self, key: &[u8]) -> bool {
        self.deletes.iter().any(|range| range.contains(key))
    }

    fn charge(&mut self, bytes: usize) -> Result<(), ApiError> {
        self.response_bytes = self.response_bytes.saturating_add(bytes);
        if self.response_bytes > self.budget {
            return Err(ApiError::ResponseTooLarge);
        }
        Ok(())
    }

    /// Charges the pairs of `range` that the transaction itself has written.
    fn charge_puts(&mut self, range: &KeyRange) -> Result<(), ApiError> {
        let mut sum = 0usize;
        for (_, cost) in self.puts.range::<[u8], _>(range.bounds()) {
            sum = sum.saturating_add(*cost);
            if sum > self.budget {
                break;
            }
        }
        self.charge(sum)
    }
}

fn cost(key_len: usize, value_len: usize) -> usize {
    PAIR_BYTES + key_len + value_len
}

fn cost_of(key: &[u8], version: Version) -> usize {
    cost(key.len(), version.value_len as usize)
}

impl Step<'_> {
    pub(super) fn charge_put<'r>(&self, put: &'r pb::PutRequest, ahead: &mut EarlierOps<'r>) -> Result<(), ApiError> {
        let key: &[u8] = &put.key;
        let own = ahead.puts.get(key).copied().unwrap_or(0);
        let old = if put.prev_kv || put.ignore_value {
            self.mvcc.index.newest(key).map_or(0, |old| cost_of(key, old))
        } else {
            0
        };
        if put.prev_kv {
            ahead.charge(old.max(own))?;
        }
        let new = if put.ignore_value {
            old
        } else {
            cost(key.len(), put.value.len())
        };
        ahead.puts.insert(key, own.max(new));
        Ok(())
    }

    pub(super) fn charge_delete(
        &mut self,
        delete: &pb::DeleteRangeRequest,
        ahead: &mut EarlierOps<'_>,
    ) -> Result<(), ApiError> {
        let range = KeyRange::new(delete.key.clone(), delete.range_end.clone());
        if delete.prev_kv {
            ahead.charge_puts(&range)?;
            let mut sum = 0usize;
            let budget = ahead.budget;
            self.each_newest(&range, |key, version| {
                sum = sum.saturating_add(cost_of(key, version));
                sum <= budget
            });
            ahead.charge(sum)?;
        }
        ahead.deletes.push(range);
        Ok(())
    }

    pub(super) fn charge_range(
        &mut self,
        request: &pb::RangeRequest,
        ahead: &mut EarlierOps<'_>,
    ) -> Result<(), ApiError> {
        if request.count_only {
            return Ok(());
        }
        let shape = RangeOptions::of(request)?;
        let range = KeyRange::new(request.key.clone(), request.range_end.clone());
        let newest = request.revision <= 0;
        let at = if newest { self.revision } else { request.revision };
        if newest {
            ahead.charge_puts(&range)?;
        }
        if range.is_single() {
            let pair = self.mvcc.index.get(&range.start, at).filter(|pair| shape.admits(pair));
            return ahead.charge(pair.map_or(0, |pair| cost_of(&range.start, shape.shown(pair))));
        }
        let mut wide = request.clone();
        if request.sort_target == SortTarget::Value as i32 {
            // Sorting by value needs the values of all pairs in memory, even if the response shows few of them.
            wide.limit = 0;
            wide.keys_only = false;
            wide.sort_target = SortTarget::Key as i32;
            wide.sort_order = SortOrder::None as i32;
        } else if request.limit <= 0 {
            // All pairs have the same size in any order, and a sort would hold their keys on every member.
            wide.sort_target = SortTarget::Key as i32;
            wide.sort_order = SortOrder::None as i32;
        } else if newest {
            // Each key that an earlier operation deletes or moves may let another key come within the limit.
            let filtered = RangeOptions::is_filtered(request);
            let moved = if filtered || request.sort_target != SortTarget::Key as i32 {
                ahead.puts.len()
            } else {
                0
            };
            // One more, because a range that is cut before it is sorted examines one pair more than it returns.
            let more = match moved.saturating_add(self.deleted(ahead)) {
                0 => 0,
                changed => i64::try_from(changed).unwrap_or(i64::MAX).saturating_add(1),
            };
            wide.limit = request.limit.saturating_add(more);
        }
        let size = self.scanned(&wide, at, ahead.budget - ahead.response_bytes)?;
        ahead.charge(size)
    }

    /// The cost of the pairs of a range. Stops early when it exceeds `budget`.
    fn scanned(&mut self, request: &pb::RangeRequest, at: i64, budget: usize) -> Result<usize, ApiError> {
        let mut scan = RangeScan::new(request, at, true)?;
        let so_far = |scan: &RangeScan| scan.encoded_len + scan.len_returned().saturating_mul(PAIR_BYTES);
        loop {
            let all = scan.step(&self.mvcc.index, APPLY_SLICE_KEYS);
            let candidates = scan.wants_settling().then(|| {
                // Never sorted by value here, so no value is needed.
                let _ = scan.settle(&mut |_| Ok(bytes::Bytes::new()), usize::MAX);
                scan.items.key_bytes() + scan.items.list.len() * PAIR_BYTES
            });
            // A sort holds all its candidates in memory, even if it returns few of them.
            let size = candidates.unwrap_or_else(|| so_far(&scan));
            if size > budget {
                return Ok(size);
            }
            if all {
                scan.finish();
                return Ok(so_far(&scan));
            }
            self.yield_locks();
        }
    }

    /// Upper bound for the number of keys that the earlier operations delete.
    fn deleted(&mut self, ahead: &mut EarlierOps<'_>) -> usize {
        for range in &ahead.deletes[ahead.uncounted..] {
            let mut keys = 0;
            self.each_newest(range, |_, _| {
                keys += 1;
                true
            });
            ahead.deleted += keys;
        }
        ahead.uncounted = ahead.deletes.len();
        ahead.deleted
    }

    /// Calls `each` with the pairs of a range as of before the command, until it returns false.
    fn each_newest(&mut self, range: &KeyRange, mut each: impl FnMut(&[u8], Version) -> bool) {
        if range.is_single() {
            if let Some(version) = self.mvcc.index.newest(&range.start) {
                each(&range.start, version);
            }
            return;
        }
        let mut from = Resume::Start;
        loop {
            let mut enough = false;
            let next = self
                .mvcc
                .index
                .scan(range, &from, self.revision, APPLY_SLICE_KEYS, |key, version| {
                    enough = !each(key, version);
                    !enough
                });
            match next {
                Some(next) if !enough => from = next,
                _ => return,
            }
            self.yield_locks();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use bytes::Bytes;
    use proptest::prelude::*;
    use quorate_types::proto::etcdserverpb::request_op::Request;
    use quorate_types::proto::etcdserverpb::response_op::Response;
    use quorate_types::proto::mvccpb::KeyValue;

    use super::*;
    use crate::apply::tests::{Node, put};
    use crate::backend::RowId;
    use crate::command::{Command, Principal, Reply};

    fn key() -> impl Strategy<Value = Bytes> {
        prop::sample::select(&["a", "b", "c", "d", "e"][..]).prop_map(Bytes::from)
    }

    fn end() -> impl Strategy<Value = Bytes> {
        prop_oneof![1 => Just(Bytes::new()), 2 => Just(Bytes::from_static(b"\0")), 1 => key()]
    }

    fn value() -> impl Strategy<Value = Bytes> {
        prop::sample::select(&[0usize, 1, 40, 5000][..]).prop_map(|len| vec![b'v'; len].into())
    }

    fn op() -> BoxedStrategy<Request> {
        let revision = prop_oneof![4 => Just(0i64), 1 => 1..8i64];
        let filters = prop_oneof![2 => Just((0, 0)), 1 => (0..12i64, 0..12i64)];
        let range = (key(), end(), 0..4i64, revision, (0..3i32, 0..5i32), filters, 0..8u8);
        let range = range.prop_map(|(key, range_end, limit, revision, sort, filters, flags)| {
            Request::RequestRange(pb::RangeRequest {
                key,
                range_end,
                limit,
                revision,
                sort_order: sort.0,
                sort_target: sort.1,
                keys_only: flags == 0,
                count_only: flags == 1,
                min_mod_revision: filters.0,
                max_mod_revision: filters.1,
                ..Default::default()
            })
        });
        let put = (key(), value(), any::<bool>(), 0..5u8).prop_map(|(key, value, prev_kv, keep)| {
            let ignore_value = keep == 0;
            Request::RequestPut(pb::PutRequest {
                key,
                value: if ignore_value { Bytes::new() } else { value },
                prev_kv,
                ignore_value,
                ..Default::default()
            })
        });
        let delete = (key(), end(), any::<bool>()).prop_map(|(key, range_end, prev_kv)| {
            Request::RequestDeleteRange(pb::DeleteRangeRequest {
                key,
                range_end,
                prev_kv,
            })
        });
        prop_oneof![3 => range, 2 => put, 1 => delete].boxed()
    }

    fn txn(ops: Vec<Request>) -> pb::TxnRequest {
        pb::TxnRequest {
            success: ops.into_iter().map(|op| pb::RequestOp { request: Some(op) }).collect(),
            ..Default::default()
        }
    }

    fn each_pair(txn: &pb::TxnResponse, each: &mut impl FnMut(&KeyValue)) {
        for op in &txn.responses {
            match op.response.as_ref().unwrap() {
                Response::ResponseRange(range) => range.kvs.iter().for_each(&mut *each),
                Response::ResponsePut(put) => put.prev_kv.iter().for_each(&mut *each),
                Response::ResponseDeleteRange(delete) => delete.prev_kvs.iter().for_each(&mut *each),
                Response::ResponseTxn(nested) => each_pair(nested, each),
            }
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(128))]
        /// The responses of a transaction never take more memory than was estimated before it ran, whatever its
        /// operations do.
        #[test]
        fn no_response_is_larger_than_its_estimate(
            before in prop::collection::vec((key(), value()), 0..8),
            mut ops in prop::collection::vec(op(), 1..8),
            nested in prop::collection::vec(op(), 0..3),
            at in any::<prop::sample::Index>(),
        ) {
            let mut node = Node::new();
            for (key, value) in before {
                node.apply(vec![put(key, value)]);
            }
            ops.insert(at.index(ops.len() + 1), Request::RequestTxn(txn(nested)));
            let shared = node.applier.writer.lock().shared.clone();
            let mut step = Step::new(&shared, 1, true, Default::default());
            let outcome = step.run(&Principal::Unnamed, Command::Txn(txn(ops))).unwrap();
            let estimate = ENTRY_RESPONSES_BYTES_MAX - step.budget.left;
            let lens: HashMap<RowId, usize> = step
                .mvcc
                .index
                .dump()
                .into_iter()
                .flat_map(|(_, versions)| versions)
                .map(|version| (version.row(), version.value_len as usize))
                .collect();
            let done = step.finish();
            if let Ok(Reply::Txn(reply)) = outcome.result {
                let mut holds = 0;
                each_pair(&reply, &mut |pair| holds += PAIR_BYTES + pair.key.len());
                holds += done.fills.iter().flatten().map(|row| lens[row]).sum::<usize>();
                prop_assert!(holds <= estimate, "{} bytes, said to be {}", holds, estimate);
            }
        }
    }
}
