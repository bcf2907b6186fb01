//! Applies the operations on keys: put, delete and range.

use bytes::{BufMut, Bytes, BytesMut};
use quorate_types::proto::etcdserverpb::{self as pb};
use quorate_types::proto::mvccpb::KeyValue;
use quorate_types::{Error as ApiError, KeyRange, Revision};

use super::Step;
use crate::apply::APPLY_SLICE_KEYS;
use crate::backend::{Row, RowId};
use crate::error::Error;
use crate::event::{Event, EventKind};
use crate::mvcc::index::{NewVersion, Resume};
use crate::mvcc::pair;
use crate::mvcc::range_scan::RangeScan;
use crate::mvcc::version::Version;
use crate::planted;

impl Step<'_> {
    pub(super) fn next_row(&self) -> RowId {
        RowId {
            main: self.own_revision(),
            sub: u32::try_from(self.events.len()).unwrap_or(u32::MAX),
        }
    }

    /// Checks whether a put may run.
    pub(in crate::apply) fn check_put(&mut self, request: &pb::PutRequest) -> Result<(), ApiError> {
        if request.lease != 0 && !self.tables.leases.exists(request.lease) {
            return Err(ApiError::LeaseNotFound);
        }
        self.count_lookup(request);
        if (request.ignore_value || request.ignore_lease) && self.mvcc.index.newest(&request.key).is_none() {
            return Err(ApiError::KeyNotFound);
        }
        Ok(())
    }

    /// Counts the range with which etcd looks up the pair that a put replaces.
    pub(in crate::apply) fn count_lookup(&mut self, request: &pb::PutRequest) {
        if request.prev_kv || request.ignore_value || request.ignore_lease {
            self.operations.range();
        }
    }

    /// Writes a pair. The value of the response's `prev_kv` is filled in later.
    pub(in crate::apply) fn put(&mut self, request: &pb::PutRequest) -> Result<pb::PutResponse, Error> {
        self.operations.put();
        let replaced = || pb::RangeRequest::single(request.key.clone());
        let shows_prev = self.builds_pairs(request.prev_kv.then_some(replaced), pair::KVS_TAG);
        let id = self.next_row();
        let (key, value) = if request.ignore_value {
            let old = self.mvcc.index.newest(&request.key);
            let value = old.map(|old| self.value(old)).transpose()?.unwrap_or_default();
            (Bytes::copy_from_slice(&request.key), value)
        } else {
            // One allocation holds key and value. The row, the event and the value cache share it.
            let mut both = BytesMut::with_capacity(request.key.len() + request.value.len());
            both.put_slice(&request.key);
            both.put_slice(&request.value);
            let both = both.freeze();
            (both.slice(..request.key.len()), both.slice(request.key.len()..))
        };
        let new = NewVersion {
            id,
            value_len: u32::try_from(value.len()).unwrap_or(u32::MAX),
            lease: (!request.ignore_lease).then_some(request.lease),
        };
        let (version, old) = self.mvcc.index.put(&key, new);
        let old_lease = old.map_or(0, |old| old.lease);
        self.tables.leases.move_key(&key, old_lease, version.lease);
        if let Some(old) = old {
            self.shared.values.supersede(old.row());
        }
        let shared_bytes = if request.ignore_value { 0 } else { key.len() };
        self.shared.values.insert(id, value.clone(), shared_bytes);
        self.rows.push(Row {
            id,
            key: key.clone(),
            create: version.create,
            version: version.version,
            lease: version.lease,
            tombstone: false,
            value: value.clone(),
        });
        let prev_kv = old
            .filter(|_| shows_prev)
            .map(|old| self.pair_without_value(key.clone(), old));
        let prev = old.and_then(|old| self.replaced(&key, Revision(old.main)));
        if self.events.is_empty() {
            // Most transactions change one key. Exactly one slot is reserved, because slow watchers may keep the events
            // for long.
            self.events.reserve_exact(1);
        }
        self.events.push(Event {
            kind: EventKind::Put {
                create_revision: Revision(version.create),
                version: version.version,
                lease: version.lease,
                value,
            },
            key,
            prev: if version.create == id.main { None } else { prev },
        });
        Ok(pb::PutResponse { header: None, prev_kv })
    }

    /// The previous pair for an event: the one from before this transaction, even if the transaction itself has written
    /// the key since.
    pub(super) fn replaced(&self, key: &[u8], old: Revision) -> Option<Revision> {
        let own = self.revision + 1;
        if old.0 < own {
            return Some(old);
        }
        self.mvcc
            .index
            .before_revision(key, own)
            .map(|before| Revision(before.main))
    }

    pub(in crate::apply) fn delete_range(&mut self, request: &pb::DeleteRangeRequest) -> pb::DeleteRangeResponse {
        let range = KeyRange::new(request.key.clone(), request.range_end.clone());
        let range = if planted!(RangeCutShort) {
            KeyRange::new(request.key.clone(), Bytes::new())
        } else {
            range
        };
        if request.prev_kv {
            self.operations.range();
        }
        self.operations.delete();
        let before = self.events.len();
        let deleted = || pb::RangeRequest {
            key: request.key.clone(),
            range_end: request.range_end.clone(),
            ..Default::default()
        };
        let shows_prev = self.builds_pairs(request.prev_kv.then_some(deleted), pair::PREV_KVS_TAG);
        let prev_kvs = self.delete(&range, shows_prev);
        pb::DeleteRangeResponse {
            header: None,
            deleted: (self.events.len() - before) as i64,
            prev_kvs,
        }
    }

    /// Deletes all keys of the range. Returns the deleted pairs if `want_prev` is set; their values are filled in
    /// later.
    pub(super) fn delete(&mut self, range: &KeyRange, want_prev: bool) -> Vec<KeyValue> {
        let mut prev_kvs = Vec::new();
        let first = self.events.len();
        let mut id = self.next_row();
        let mut from = Resume::Start;
        loop {
            let Self {
                shared,
                mvcc,
                tables,
                rows,
                events,
                fills,
                ..
            } = self;
            let next = mvcc
                .index
                .delete(range, &from, &mut id, APPLY_SLICE_KEYS, |key, old, id| {
                    let key = Bytes::copy_from_slice(key);
                    tables.leases.move_key(&key, old.lease, 0);
                    shared.values.supersede(old.row());
                    rows.push(Row {
                        id,
                        key: key.clone(),
                        create: 0,
                        version: 0,
                        lease: 0,
                        tombstone: true,
                        value: Bytes::new(),
                    });
                    if want_prev {
                        fills.push(Some(old.row()));
                        prev_kvs.push(pair::key_value(key.clone(), &old, Bytes::new()));
                    }
                    if events.is_empty() {
                        events.reserve_exact(1);
                    }
                    events.push(Event {
                        kind: EventKind::Delete,
                        key,
                        prev: Some(Revision(old.main)),
                    });
                });
            let Some(next) = next else { break };
            from = next;
            self.yield_locks();
        }
        self.fix_previous_revisions(first);
        prev_kvs
    }

    /// Corrects events from `first` on whose previous pair was written by this transaction itself.
    fn fix_previous_revisions(&mut self, first: usize) {
        let own = Revision(self.revision + 1);
        let mut events = std::mem::take(&mut self.events);
        for event in events.iter_mut().skip(first).filter(|event| event.prev == Some(own)) {
            event.prev = self.replaced(&event.key, own);
        }
        self.events = events;
    }

    /// Runs a range inside a transaction. It sees the operations before it, unless it requests an older revision.
    pub(in crate::apply) fn range(&mut self, request: &pb::RangeRequest) -> Result<pb::RangeResponse, Error> {
        if !self.has_waiter {
            return Ok(pb::RangeResponse::default());
        }
        self.operations.range();
        if !self.builds_pairs(Some(|| request.clone()), pair::KVS_TAG) {
            return Ok(pb::RangeResponse::default());
        }
        let at = if request.revision > 0 {
            request.revision
        } else {
            self.own_revision()
        };
        let mut scan = RangeScan::new(request, at, false)?;
        loop {
            let all = scan.step(&self.mvcc.index, APPLY_SLICE_KEYS);
            if scan.wants_settling() {
                // No limit here, because the size of the response was checked before the transaction ran.
                let settled = scan.settle(&mut |version| self.value(version), usize::MAX);
                if let Err(error) = settled {
                    // The transaction still takes effect, as it does on members that can read the value.
                    self.unreadable.get_or_insert(error);
                    return Ok(pb::RangeResponse::default());
                }
            }
            if all {
                break;
            }
            self.yield_locks();
        }
        scan.finish();
        let mut kvs = Vec::with_capacity(scan.items.list.len());
        for item in &scan.items.list {
            let key = Bytes::copy_from_slice(scan.items.key(item));
            self.fills.push((!scan.shape.keys_only()).then(|| item.version.row()));
            kvs.push(pair::key_value(key, &scan.shape.shown(item.version), Bytes::new()));
        }
        Ok(pb::RangeResponse {
            header: None,
            kvs,
            more: scan.more(),
            count: scan.count,
        })
    }

    fn pair_without_value(&mut self, key: Bytes, version: Version) -> KeyValue {
        self.fills.push(Some(version.row()));
        pair::key_value(key, &version, Bytes::new())
    }
}
