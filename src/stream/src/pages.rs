//! Reads a range of keys at one revision, in pages of a few MiB.

use bytes::Bytes;
use quorate_types::proto::etcdserverpb::{RangeRequest, RangeResponse};

/// Values may have 1.5 MiB each.
const FIRST_KEYS: i64 = 32;
const KEYS_MAX: i64 = 2048;
/// For pages without values.
pub(crate) const NAMES_MAX: i64 = 20_000;
const PAGE_BYTES: usize = 2 << 20;

/// `revision` 0: the newest at the first page.
pub fn first(key: Bytes, range_end: Bytes, revision: i64) -> RangeRequest {
    RangeRequest {
        key,
        range_end,
        revision,
        limit: FIRST_KEYS,
        ..Default::default()
    }
}

pub fn next(request: RangeRequest, page: &RangeResponse) -> Option<RangeRequest> {
    let last = page.kvs.last().filter(|_| page.more)?;
    Some(RangeRequest {
        key: [&last.key[..], b"\0"].concat().into(),
        limit: next_limit(request.limit, page),
        revision: match request.revision {
            0 => page.header.unwrap_or_default().revision,
            revision => revision,
        },
        ..request
    })
}

pub(crate) fn next_limit(limit: i64, page: &RangeResponse) -> i64 {
    let bytes: usize = page.kvs.iter().map(|kv| kv.key.len() + kv.value.len()).sum();
    let limit = if bytes < PAGE_BYTES { limit * 2 } else { limit / 2 };
    limit.clamp(1, KEYS_MAX)
}
