//! Counts operations on v2 keys, for `/v2/stats/store` and for etcd 3.4's `etcd_debugging_store_*` metrics. Writes are
//! counted when this member applies them, as etcd does.

use std::fmt::Write;
use std::sync::atomic::{AtomicU64, Ordering};

use quorate_runtime::metrics::{self, Page, Registry, Source, labels};
use quorate_types::proto::quorate::v2_write::Kind;

use super::v2_requests::KeyRequests;

#[derive(Debug, Default)]
struct Pair {
    succeeded: AtomicU64,
    failed: AtomicU64,
}

impl Pair {
    fn count(&self, ok: bool) {
        if ok { &self.succeeded } else { &self.failed }.fetch_add(1, Ordering::Relaxed);
    }

    fn get(&self) -> (u64, u64) {
        (
            self.succeeded.load(Ordering::Relaxed),
            self.failed.load(Ordering::Relaxed),
        )
    }
}

#[derive(Debug)]
pub struct KeyCounts {
    pub requests: KeyRequests,
    gets: Pair,
    recursive_gets: Pair,
    sets: Pair,
    deletes: Pair,
    updates: Pair,
    creates: Pair,
    swaps: Pair,
    compared_deletes: Pair,
    expired: AtomicU64,
    waits: AtomicU64,
}

impl KeyCounts {
    pub fn new(registry: &Registry) -> prometheus::Result<Self> {
        Ok(Self {
            requests: KeyRequests::new(registry)?,
            gets: Pair::default(),
            recursive_gets: Pair::default(),
            sets: Pair::default(),
            deletes: Pair::default(),
            updates: Pair::default(),
            creates: Pair::default(),
            swaps: Pair::default(),
            compared_deletes: Pair::default(),
            expired: AtomicU64::new(0),
            waits: AtomicU64::new(0),
        })
    }

    pub fn read(&self, recursive: bool, ok: bool) {
        if recursive { &self.recursive_gets } else { &self.gets }.count(ok);
    }

    pub fn wait_requested(&self) {
        self.waits.fetch_add(1, Ordering::Relaxed);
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
        let plain = self.gets.get();
        let recursive = self.recursive_gets.get();
        for (name, (ok, failed)) in [
            ("gets", (plain.0 + recursive.0, plain.1 + recursive.1)),
            ("sets", self.sets.get()),
            ("delete", self.deletes.get()),
            ("update", self.updates.get()),
            ("create", self.creates.get()),
            ("compareAndSwap", self.swaps.get()),
            ("compareAndDelete", self.compared_deletes.get()),
        ] {
            let _ = write!(text, r#""{name}Success":{ok},"{name}Fail":{failed},"#);
        }
        let expired = self.expired.load(Ordering::Relaxed);
        let _ = write!(text, r#""expireCount":{expired},"watchers":{watchers}}}"#);
        text
    }
}

impl Source for KeyCounts {
    fn write(&self, page: &mut Page) {
        write_actions(
            page,
            "etcd_debugging_store_reads_total",
            "Reads of v2 keys, including those that failed.",
            &[("get", &self.gets), ("getRecursive", &self.recursive_gets)],
        );
        write_actions(
            page,
            "etcd_debugging_store_writes_total",
            "Writes to v2 keys that were applied, including those that failed.",
            &[
                ("compareAndDelete", &self.compared_deletes),
                ("compareAndSwap", &self.swaps),
                ("create", &self.creates),
                ("delete", &self.deletes),
                ("set", &self.sets),
                ("update", &self.updates),
            ],
        );
        let mut counter = |name, help: &str, count: &AtomicU64| {
            page.single(name, help, metrics::Kind::Counter, count.load(Ordering::Relaxed) as f64);
        };
        counter(
            "etcd_debugging_store_expires_total",
            "v2 keys that expired.",
            &self.expired,
        );
        counter(
            "etcd_debugging_store_watch_requests_total",
            "v2 watch requests.",
            &self.waits,
        );
    }
}

/// As in etcd, an action has no sample before it first happens.
fn write_actions(page: &mut Page, name: &'static str, help: &str, actions: &[(&str, &Pair)]) {
    let mut family = page.family(name, help, metrics::Kind::Counter);
    for (action, pair) in actions {
        let (ok, failed) = pair.get();
        if ok + failed > 0 {
            family.sample(&labels(&[("action", action)]), (ok + failed) as f64);
        }
    }
}
