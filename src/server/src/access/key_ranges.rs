//! The key ranges that a request reads and writes. etcd has missed some of them: those of nested transactions
//! (CVE-2026-33343), and the previous pairs and leases of puts in transactions (CVE-2026-44283).

use bytes::Bytes;
use quorate_store::Store;
use quorate_store::tables::auth::permissions::Permissions;
use quorate_types::proto::etcdserverpb::{self as pb, request_op::Request as Op};
use quorate_types::{KeyRange, LeaseId};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    Read,
    Write,
}

impl Access {
    pub(super) fn is_permitted(self, permissions: &Permissions, key: &[u8]) -> bool {
        match self {
            Self::Read => permissions.may_read_key(key),
            Self::Write => permissions.may_write_key(key),
        }
    }
}

/// The permission to read or write all keys of a range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RangePermission {
    pub access: Access,
    pub range: KeyRange,
}

impl RangePermission {
    pub fn is_held(&self, permissions: &Permissions) -> bool {
        match self.access {
            Access::Read => permissions.may_read(&self.range),
            Access::Write => permissions.may_write(&self.range),
        }
    }
}

/// Appends the permissions that a request needs.
pub trait Keys {
    fn append_permissions(&self, permissions: &mut Vec<RangePermission>);
}

/// The leases and their keys. Revoking a lease deletes its keys, so a request that names a lease touches them.
pub trait Leases {
    /// Whether `test` holds for each key of the lease.
    fn all_keys(&self, lease: LeaseId, test: impl Fn(&[u8]) -> bool) -> bool;
}

impl Leases for Store {
    fn all_keys(&self, lease: LeaseId, test: impl Fn(&[u8]) -> bool) -> bool {
        self.all_lease_keys(lease, test)
    }
}

/// The keys that were read for the request's one lease.
impl Leases for Vec<Bytes> {
    fn all_keys(&self, _: LeaseId, test: impl Fn(&[u8]) -> bool) -> bool {
        self.iter().all(|key| test(key))
    }
}

fn range(access: Access, key: &Bytes, range_end: &Bytes) -> RangePermission {
    RangePermission {
        access,
        range: KeyRange::new(key.clone(), range_end.clone()),
    }
}

impl Keys for pb::RangeRequest {
    fn append_permissions(&self, permissions: &mut Vec<RangePermission>) {
        permissions.push(range(Access::Read, &self.key, &self.range_end));
    }
}

/// The store checks the other keys of the put's lease when it applies the put, because only then are they known. It
/// caches the result, so many puts with one lease cost one pass over its keys.
impl Keys for pb::PutRequest {
    fn append_permissions(&self, permissions: &mut Vec<RangePermission>) {
        permissions.push(range(Access::Write, &self.key, &Bytes::new()));
        if self.prev_kv {
            permissions.push(range(Access::Read, &self.key, &Bytes::new()));
        }
    }
}

impl Keys for pb::DeleteRangeRequest {
    fn append_permissions(&self, permissions: &mut Vec<RangePermission>) {
        permissions.push(range(Access::Write, &self.key, &self.range_end));
        if self.prev_kv {
            permissions.push(range(Access::Read, &self.key, &self.range_end));
        }
    }
}

/// Both branches count, because the comparisons are decided only when the transaction is applied.
impl Keys for pb::TxnRequest {
    fn append_permissions(&self, permissions: &mut Vec<RangePermission>) {
        for compare in &self.compare {
            permissions.push(range(Access::Read, &compare.key, &compare.range_end));
        }
        for op in self.success.iter().chain(&self.failure) {
            match &op.request {
                Some(Op::RequestRange(request)) => request.append_permissions(permissions),
                Some(Op::RequestPut(request)) => request.append_permissions(permissions),
                Some(Op::RequestDeleteRange(request)) => request.append_permissions(permissions),
                Some(Op::RequestTxn(request)) => request.append_permissions(permissions),
                None => {}
            }
        }
    }
}

impl Keys for quorate_types::proto::inspectpb::HistoryRequest {
    fn append_permissions(&self, permissions: &mut Vec<RangePermission>) {
        permissions.push(range(Access::Read, &self.key, &Bytes::new()));
    }
}

/// An empty key means the lowest one here.
impl Keys for pb::WatchCreateRequest {
    fn append_permissions(&self, permissions: &mut Vec<RangePermission>) {
        let lowest = Bytes::from_static(b"\0");
        let key = if self.key.is_empty() { &lowest } else { &self.key };
        permissions.push(range(Access::Read, key, &self.range_end));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Access::{Read, Write};

    fn required(request: &impl Keys) -> Vec<(Access, KeyRange)> {
        let mut permissions = Vec::new();
        request.append_permissions(&mut permissions);
        permissions
            .into_iter()
            .map(|permission| (permission.access, permission.range))
            .collect()
    }

    fn one(key: &'static str) -> KeyRange {
        KeyRange::single(key.into())
    }

    fn span(key: &'static str, end: &'static str) -> KeyRange {
        KeyRange::new(key.into(), end.into())
    }

    fn put(key: &'static str, lease: i64, prev_kv: bool) -> pb::PutRequest {
        pb::PutRequest {
            key: key.into(),
            lease,
            prev_kv,
            ..Default::default()
        }
    }

    fn delete(key: &'static str, end: &'static str, prev_kv: bool) -> pb::DeleteRangeRequest {
        pb::DeleteRangeRequest {
            key: key.into(),
            range_end: end.into(),
            prev_kv,
        }
    }

    fn get(key: &'static str, end: &'static str) -> pb::RangeRequest {
        pb::RangeRequest::range(key, end)
    }

    fn op(request: Op) -> pb::RequestOp {
        pb::RequestOp { request: Some(request) }
    }

    #[test]
    fn reads_need_their_whole_range() {
        assert_eq!(required(&get("a", "")), [(Read, one("a"))]);
        assert_eq!(required(&get("a", "c")), [(Read, span("a", "c"))]);
        assert_eq!(required(&get("a", "\0")), [(Read, span("a", "\0"))]);
    }

    #[test]
    fn previous_pairs_are_reads() {
        assert_eq!(required(&put("a", 0, false)), [(Write, one("a"))]);
        assert_eq!(required(&put("a", 0, true)), [(Write, one("a")), (Read, one("a"))]);
        assert_eq!(required(&delete("a", "c", false)), [(Write, span("a", "c"))]);
        assert_eq!(
            required(&delete("a", "c", true)),
            [(Write, span("a", "c")), (Read, span("a", "c"))]
        );
    }

    #[test]
    fn a_watch_reads_its_range() {
        let watch = |key: &'static str, end: &'static str| pb::WatchCreateRequest {
            key: key.into(),
            range_end: end.into(),
            ..Default::default()
        };
        assert_eq!(required(&watch("a", "c")), [(Read, span("a", "c"))]);
        assert_eq!(required(&watch("", "\0")), [(Read, span("\0", "\0"))]);
        assert_eq!(required(&watch("", "")), [(Read, one("\0"))]);
    }

    #[test]
    fn transactions_need_all_that_they_could_do_at_every_depth() {
        let mut txn = pb::TxnRequest {
            compare: vec![pb::Compare {
                key: "compared".into(),
                range_end: "d".into(),
                ..Default::default()
            }],
            success: vec![op(Op::RequestPut(put("put", 7, true))), pb::RequestOp::default()],
            failure: vec![
                op(Op::RequestRange(get("a", "b"))),
                op(Op::RequestDeleteRange(delete("x", "", false))),
            ],
        };
        let expected = [
            (Read, span("compared", "d")),
            (Write, one("put")),
            (Read, one("put")),
            (Read, span("a", "b")),
            (Write, one("x")),
        ];
        for depth in 0..100 {
            assert_eq!(required(&txn), expected, "{depth}");
            let nested = op(Op::RequestTxn(txn));
            txn = pb::TxnRequest::default();
            if depth % 2 == 0 {
                txn.success.push(nested);
            } else {
                txn.failure.push(nested);
            }
        }
    }
}
