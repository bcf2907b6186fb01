//! The key ranges that a request reads and writes. etcd has missed some of them: those of nested transactions
//! (CVE-2026-33343), and the previous pairs and leases of puts in transactions (CVE-2026-44283).

use bytes::Bytes;
use quorate_store::Store;
use quorate_store::tables::auth::rights::Rights;
use quorate_types::proto::etcdserverpb::{self as pb, request_op::Request as Op};
use quorate_types::{KeyRange, LeaseId};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    Read,
    Write,
}

impl Access {
    pub(super) fn is_permitted(self, rights: &Rights, key: &[u8]) -> bool {
        match self {
            Self::Read => rights.may_read_key(key),
            Self::Write => rights.may_write_key(key),
        }
    }
}

/// The right to read or write all keys of a range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Right {
    pub access: Access,
    pub range: KeyRange,
}

impl Right {
    pub fn is_held(&self, rights: &Rights) -> bool {
        match self.access {
            Access::Read => rights.may_read(&self.range),
            Access::Write => rights.may_write(&self.range),
        }
    }
}

/// Appends the rights that a request needs.
pub trait Keys {
    fn rights(&self, rights: &mut Vec<Right>);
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

fn range(access: Access, key: &Bytes, range_end: &Bytes) -> Right {
    Right {
        access,
        range: KeyRange::new(key.clone(), range_end.clone()),
    }
}

impl Keys for pb::RangeRequest {
    fn rights(&self, rights: &mut Vec<Right>) {
        rights.push(range(Access::Read, &self.key, &self.range_end));
    }
}

/// The store checks the other keys of the put's lease when it applies the put, because only then are they known. It
/// caches the result, so many puts with one lease cost one pass over its keys.
impl Keys for pb::PutRequest {
    fn rights(&self, rights: &mut Vec<Right>) {
        rights.push(range(Access::Write, &self.key, &Bytes::new()));
        if self.prev_kv {
            rights.push(range(Access::Read, &self.key, &Bytes::new()));
        }
    }
}

impl Keys for pb::DeleteRangeRequest {
    fn rights(&self, rights: &mut Vec<Right>) {
        rights.push(range(Access::Write, &self.key, &self.range_end));
        if self.prev_kv {
            rights.push(range(Access::Read, &self.key, &self.range_end));
        }
    }
}

/// Both branches count, because the comparisons are decided only when the transaction is applied.
impl Keys for pb::TxnRequest {
    fn rights(&self, rights: &mut Vec<Right>) {
        for compare in &self.compare {
            rights.push(range(Access::Read, &compare.key, &compare.range_end));
        }
        for op in self.success.iter().chain(&self.failure) {
            match &op.request {
                Some(Op::RequestRange(request)) => request.rights(rights),
                Some(Op::RequestPut(request)) => request.rights(rights),
                Some(Op::RequestDeleteRange(request)) => request.rights(rights),
                Some(Op::RequestTxn(request)) => request.rights(rights),
                None => {}
            }
        }
    }
}

/// An empty key means the lowest one here.
impl Keys for pb::WatchCreateRequest {
    fn rights(&self, rights: &mut Vec<Right>) {
        let lowest = Bytes::from_static(b"\0");
        let key = if self.key.is_empty() { &lowest } else { &self.key };
        rights.push(range(Access::Read, key, &self.range_end));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Access::{Read, Write};

    fn rights(request: &impl Keys) -> Vec<(Access, KeyRange)> {
        let mut rights = Vec::new();
        request.rights(&mut rights);
        rights.into_iter().map(|right| (right.access, right.range)).collect()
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
        pb::RangeRequest {
            key: key.into(),
            range_end: end.into(),
            ..Default::default()
        }
    }

    fn op(request: Op) -> pb::RequestOp {
        pb::RequestOp { request: Some(request) }
    }

    #[test]
    fn reads_need_their_whole_range() {
        assert_eq!(rights(&get("a", "")), [(Read, one("a"))]);
        assert_eq!(rights(&get("a", "c")), [(Read, span("a", "c"))]);
        assert_eq!(rights(&get("a", "\0")), [(Read, span("a", "\0"))]);
    }

    #[test]
    fn previous_pairs_are_reads() {
        assert_eq!(rights(&put("a", 0, false)), [(Write, one("a"))]);
        assert_eq!(rights(&put("a", 0, true)), [(Write, one("a")), (Read, one("a"))]);
        assert_eq!(rights(&delete("a", "c", false)), [(Write, span("a", "c"))]);
        assert_eq!(
            rights(&delete("a", "c", true)),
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
        assert_eq!(rights(&watch("a", "c")), [(Read, span("a", "c"))]);
        assert_eq!(rights(&watch("", "\0")), [(Read, span("\0", "\0"))]);
        assert_eq!(rights(&watch("", "")), [(Read, one("\0"))]);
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
            assert_eq!(rights(&txn), expected, "{depth}");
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
