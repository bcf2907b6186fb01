//! The prefix for which the statistics count a request: one that holds all keys that the request can touch.
//!
//! A user sees the rows of what it may read. If a range counted for its first key, that row would show the size of keys
//! that the user may not read.

use quorate_edge::rpc::Method;

use super::wire::{field, fields};

/// Deeper transactions count for all keys.
const DEPTH_MAX: usize = 4;
/// The names below it are the tokens of the discovery service, which are secrets.
const REGISTRY: &[u8] = b"/_etcd/registry/";

/// `None` if the request concerns only `first_key`.
pub fn of_request<'a>(method: Method, request: &[u8], first_key: &'a [u8]) -> Option<&'a [u8]> {
    let mut scope = None;
    let mut include = |key: &[u8], range_end: &[u8]| {
        if key != first_key || !range_end.is_empty() {
            scope = Some(common(scope.unwrap_or(first_key), of_range(key, range_end)));
        }
    };
    match method {
        Method::KvRange | Method::KvRangeStream | Method::KvDeleteRange => include(first_key, bytes(request, 2)),
        Method::KvTxn => visit_ranges(request, DEPTH_MAX, &mut include),
        _ => {}
    }
    scope
}

/// A prefix of all keys in the range.
pub fn of_range<'a>(key: &'a [u8], range_end: &[u8]) -> &'a [u8] {
    let shared = common(key, range_end).len();
    match (&key[shared..], &range_end[shared..]) {
        _ if range_end.is_empty() => key,
        _ if range_end == b"\0" => &[],
        ([next, ..], [last]) if next.checked_add(1) == Some(*last) => &key[..=shared],
        _ => &key[..shared],
    }
}

pub fn common<'a>(a: &'a [u8], b: &[u8]) -> &'a [u8] {
    &a[..a.iter().zip(b).take_while(|(a, b)| a == b).count()]
}

/// The numbers are those of the fields of `TxnRequest`, `Compare` and `RequestOp`.
fn visit_ranges(txn: &[u8], depth_left: usize, visit: &mut impl FnMut(&[u8], &[u8])) {
    for (number, part) in fields(txn) {
        if number == 1 {
            visit(bytes(part, 3), bytes(part, 64));
            continue;
        }
        match fields(part).next() {
            Some((1 | 3, range)) => visit(bytes(range, 1), bytes(range, 2)),
            Some((2, put)) => visit(bytes(put, 1), b""),
            Some((4, nested)) if depth_left > 0 => visit_ranges(nested, depth_left - 1, visit),
            _ => visit(b"", b"\0"),
        }
    }
}

fn bytes(message: &[u8], number: u32) -> &[u8] {
    field(message, number).unwrap_or_default()
}

/// A key as statistics and logs may show it.
pub fn without_token(key: &[u8]) -> &[u8] {
    if key.starts_with(REGISTRY) { REGISTRY } else { key }
}
