//! Constructors for the common forms of the key-value requests. All other fields keep their defaults.

use bytes::Bytes;

use crate::key_range::prefix_end;
use crate::proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use crate::proto::etcdserverpb::request_op::Request;
use crate::proto::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, WatchCreateRequest,
};

macro_rules! key_ranges {
    ($($request:ty),*) => { $(
        impl $request {
            pub fn single(key: impl Into<Bytes>) -> Self {
                Self::range(key, Bytes::new())
            }

            /// The prefix must not be empty, because servers refuse an empty key.
            pub fn prefix(prefix: impl AsRef<[u8]>) -> Self {
                Self::range(prefix.as_ref().to_vec(), prefix_end(prefix.as_ref()))
            }

            pub fn range(key: impl Into<Bytes>, range_end: impl Into<Bytes>) -> Self {
                Self {
                    key: key.into(),
                    range_end: range_end.into(),
                    ..Self::default()
                }
            }
        }
    )* };
}

key_ranges!(RangeRequest, DeleteRangeRequest, WatchCreateRequest);

impl RangeRequest {
    pub fn count_only(mut self) -> Self {
        self.count_only = true;
        self
    }
}

impl PutRequest {
    /// `lease` is 0 for a key without a lease.
    pub fn new(key: impl Into<Bytes>, value: impl Into<Bytes>, lease: i64) -> Self {
        Self {
            key: key.into(),
            value: value.into(),
            lease,
            ..Self::default()
        }
    }
}

impl Compare {
    /// Whether the key was created at `revision`, which is 0 for a missing key.
    pub fn created_at(key: impl Into<Bytes>, revision: i64) -> Self {
        Self {
            key: key.into(),
            result: CompareResult::Equal as i32,
            target: CompareTarget::Create as i32,
            target_union: Some(TargetUnion::CreateRevision(revision)),
            ..Self::default()
        }
    }

    /// Compares the revision of the key's last change, which is 0 for a missing key.
    pub fn modified(key: impl Into<Bytes>, result: CompareResult, revision: i64) -> Self {
        Self {
            key: key.into(),
            result: result as i32,
            target: CompareTarget::Mod as i32,
            target_union: Some(TargetUnion::ModRevision(revision)),
            ..Self::default()
        }
    }
}

macro_rules! operations {
    ($($request:ty: $variant:ident),*) => { $(
        impl From<$request> for RequestOp {
            fn from(request: $request) -> Self {
                let request = Some(Request::$variant(request));
                Self { request }
            }
        }
    )* };
}

operations!(RangeRequest: RequestRange, PutRequest: RequestPut, DeleteRangeRequest: RequestDeleteRange);
