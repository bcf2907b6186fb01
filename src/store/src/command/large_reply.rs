//! The response to a write, if its pairs are too large to be held in memory.
//!
//! Apply only notes where each operation finds its pairs. The caller then reads them as it reads a range, as fast as its
//! client takes them. So any number of such writes take little memory, and apply does not wait for their values.

use std::sync::Arc;

use quorate_types::proto::etcdserverpb::RangeRequest;

use super::Reply;
use crate::backend::RowId;
use crate::mvcc::open_reads::{OpenReads, Pin};

/// Pass it to [`crate::Store::read_pairs`]. Compaction keeps the pairs while it exists.
#[derive(Debug)]
pub struct LargeReply {
    /// The response without pairs. Its ranges also lack `count` and `more`.
    pub outline: Reply,
    /// One element for each put, delete and range of the outline, in their order. `None`: it shows no pairs.
    pub(crate) reads: Vec<Option<DeferredRead>>,
    /// Those of the state in which the write was applied.
    pub(crate) open_reads: Arc<OpenReads>,
}

/// The pairs of one operation.
#[derive(Debug)]
pub(crate) struct DeferredRead {
    pub request: RangeRequest,
    /// The last change that the operation has seen.
    pub last: RowId,
    /// The field that takes the pairs.
    pub tag: u8,
    pub pin: Pin,
}

impl LargeReply {
    /// Whether each operation names a single key, so that finding the pairs takes microseconds.
    pub fn is_quick(&self) -> bool {
        let mut reads = self.reads.iter().flatten();
        reads.all(|read| read.request.range_end.is_empty())
    }
}

/// The pairs are not known yet, so a reply equals only itself.
impl PartialEq for LargeReply {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
    }
}
