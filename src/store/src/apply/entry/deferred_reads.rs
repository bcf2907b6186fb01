//! Decides which responses are [large](crate::command::LargeReply), and notes where their pairs are.
//!
//! Only the member whose caller waits does this. It changes no state, so members may decide differently.

use std::sync::Arc;

use bytes::Bytes;
use quorate_types::proto::etcdserverpb::RangeRequest;

use super::Step;
use crate::backend::RowId;
use crate::command::{DeferredRead, LargeReply, Reply};

/// An entry builds at most so many of the largest whole responses, because all of them are in memory at once.
const WHOLE_RESPONSES_MAX: usize = 32;

impl Step<'_> {
    /// Called before a command runs, with the estimated size of its response's pairs.
    pub(in crate::apply) fn plan_response(&mut self, bytes: usize) {
        self.budget.take(bytes);
        if bytes == 0 || !self.has_waiter {
            return;
        }
        let bytes_max = self.shared.whole_response_bytes;
        if bytes <= bytes_max && (self.whole_bytes + bytes) / WHOLE_RESPONSES_MAX <= bytes_max {
            self.whole_bytes += bytes;
        } else {
            self.deferred = Some(Vec::new());
        }
    }

    /// Called before each operation. `wanted` names the pairs that it shows. Returns whether it must build them now.
    #[inline]
    pub(super) fn builds_pairs(&mut self, wanted: Option<impl FnOnce() -> RangeRequest>, tag: u8) -> bool {
        if self.deferred.is_none() {
            return self.has_waiter && wanted.is_some();
        }
        let read = wanted.map(|wanted| self.defer(wanted(), tag));
        self.deferred.get_or_insert_default().push(read);
        false
    }

    fn defer(&self, mut request: RangeRequest, tag: u8) -> DeferredRead {
        // Slices would keep the whole entry in memory.
        request.key = Bytes::copy_from_slice(&request.key);
        request.range_end = Bytes::copy_from_slice(&request.range_end);
        let next = self.next_row();
        let last = match next.sub.checked_sub(1) {
            _ if request.revision > 0 => RowId::last_of(request.revision),
            Some(sub) => RowId { sub, ..next },
            None => RowId::last_of(self.revision),
        };
        // Below the transaction's own revision, because a compaction at that revision removes what it has replaced.
        let pin = self.shared.reads.pin(last.main.min(self.revision));
        DeferredRead {
            request,
            last,
            tag,
            pin,
        }
    }

    pub(super) fn large_reply(&mut self, outline: Reply) -> Reply {
        Reply::Large(Arc::new(LargeReply {
            outline,
            reads: self.deferred.take().unwrap_or_default(),
            open_reads: self.shared.reads.clone(),
        }))
    }
}
