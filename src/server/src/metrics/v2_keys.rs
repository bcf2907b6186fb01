//! Counts operations on v2 keys for `/v2/stats/store`. Writes are counted when this member applies them, as etcd does.

use std::fmt::Write;
use std::sync::atomic::{AtomicU64, Ordering};

use quorate_types::proto::quorate::v2_write::Kind;

#[derive(Debug, Default)]
struct Pair {
    succeeded: AtomicU64,
    failed: AtomicU64,
}

impl Pair {
    fn count(&self, ok: bool) {
        if ok { &self.succeeded } else { &self.failed }.fetch_add(1, Ordering::Relaxed);
    }
}

#[derive(Debug, Default)]
pub struct KeyCounts {
    gets: Pair,
    sets: Pair,
    deletes: Pair,
    updates: Pair,
    creates: Pair,
    swaps: Pair,
    compared_deletes: Pair,
    expired: AtomicU64,
}

impl KeyCounts {
    pub fn read(&self, ok: bool) {
        self.gets.count(ok);
    }

    pub fn written(&self, kind: Kind, ok: bool) {
        let pair = match kind {
            Kind::Set => &self.sets,
            Kind::Create | Kind::CreateInOrder => &self.creates,
            Kind::Update => &self.updates,
            Kind::CompareAndSwap => &self.swaps,
            Kind::Delete => &self.deletes,
            Kind::CompareAndDelete => &self.compared_deletes,
        };
        pair.count(ok);
    }

    pub fn expired(&self, keys: usize) {
        self.expired.fetch_add(keys as u64, Ordering::Relaxed);
    }

    /// The body of `/v2/stats/store`.
    pub fn json(&self, watchers: usize) -> String {
        let mut text = String::from("{");
        for (name, pair) in [
            ("gets", &self.gets),
            ("sets", &self.sets),
            ("delete", &self.deletes),
            ("update", &self.updates),
            ("create", &self.creates),
            ("compareAndSwap", &self.swaps),
            ("compareAndDelete", &self.compared_deletes),
        ] {
            let ok = pair.succeeded.load(Ordering::Relaxed);
            let failed = pair.failed.load(Ordering::Relaxed);
            let _ = write!(text, r#""{name}Success":{ok},"{name}Fail":{failed},"#);
        }
        let expired = self.expired.load(Ordering::Relaxed);
        let _ = write!(text, r#""expireCount":{expired},"watchers":{watchers}}}"#);
        text
    }
}
