//! Lists the most lagging watchers.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use bytes::Bytes;
use quorate_types::RangeEnd;
use quorate_types::proto::inspectpb as pb;

use super::super::report::ReportRequest;
use super::{Dispatcher, State};

const KEY_BYTES_MAX: usize = 200;

impl Dispatcher {
    pub(super) fn list_watchers(&self, request: &ReportRequest) {
        let mut worst = BinaryHeap::new();
        for stream in self.streams.iter().flatten() {
            if request.user.as_ref().is_some_and(|user| *user != stream.client.user) {
                continue;
            }
            let queued = stream.outbox.bytes();
            for at in stream.ids.values().flatten() {
                let behind = self.watchers.get(*at).filter(|watcher| watcher.state != State::Synced);
                let lag = behind.map_or(0, |watcher| (self.dispatched.0 + 1 - watcher.next.0).max(0));
                worst.push(Reverse((lag, queued, *at)));
                if worst.len() > request.limit {
                    worst.pop();
                }
            }
        }
        let described = worst
            .into_sorted_vec()
            .into_iter()
            .filter_map(|Reverse((lag, queued, at))| {
                let watcher = self.watchers.get(at)?;
                let client = &self.streams.get(watcher.stream as usize)?.as_ref()?.client;
                let range = &self.index.group(watcher.membership.group)?.range;
                let cut = |key: &Bytes| key.slice(..key.len().min(KEY_BYTES_MAX));
                Some(pb::Watcher {
                    key: cut(&range.start),
                    range_end: match &range.end {
                        RangeEnd::Single => Bytes::new(),
                        RangeEnd::Infinity => Bytes::from_static(b"\0"),
                        RangeEnd::Before(end) => cut(end),
                    },
                    user: client.user.clone(),
                    address: client.address.map(|address| address.to_string()).unwrap_or_default(),
                    lag_revisions: lag,
                    queued_bytes: queued as u64,
                    member: String::new(),
                })
            });
        // The caller may have given up.
        let _ = request.reply.try_send(described.collect());
    }
}
