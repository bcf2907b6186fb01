//! A command's connection to its source ends, and the next one may lead to another history.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Once};
use std::time::Duration;

use quorate_kit::{Binary, Node, requires};
use quorate_types::proto::etcdserverpb::{RangeRequest, WatchCreateRequest};
use quorate_types::proto::quorate::{ReplicationStatusRequest, StandbySource};

use super::cutover::FENCED;
use super::history::Db;
use super::proxy::{Proxy, has};
use super::standby::copy_data;
use super::{Tool, assert_has, config, start, url};
use crate::support::TestDir;

/// An etcd behind a proxy, and an empty cluster.
struct Clusters {
    source: Node,
    /// A copy of the source from before its only key and lease.
    older: Node,
    destination: Node,
    proxy: Proxy,
    dir: TestDir,
}

impl Clusters {
    fn start() -> Self {
        let dir = TestDir::new();
        let mut source = Node::start(config(&dir, Binary::oracle()));
        let older = config(&dir, Binary::oracle());
        copy_data(&mut source, &older.data_dir());
        Db::of(&source).put("/app/key", "1", 0);
        Db::of(&source).grant(600);
        Self {
            source,
            older: Node::start(older),
            destination: start(&dir),
            proxy: Proxy::bind(),
            dir,
        }
    }

    fn with_standby() -> Self {
        let clusters = Self::start();
        let line = format!(
            "standby run --from={} --endpoints={}",
            url(&clusters.source),
            url(&clusters.destination)
        );
        Tool::spawn(clusters.dir.path(), &line).wait_for("following");
        clusters
    }

    /// Calls `on_request` before each request to the source, with what the command has printed.
    fn run(&self, command: &str, on_request: impl Fn(&Proxy, &[u8], &str) + Send + Sync + 'static) -> Tool {
        let line = format!(
            "{command} --from={} --endpoints={}",
            self.proxy.address(),
            url(&self.destination)
        );
        let tool = Tool::spawn(self.dir.path(), &line);
        let log = tool.log.clone();
        let proxy = self.proxy.clone();
        let on_request = Arc::new(on_request);
        self.proxy.clone().serve(self.source.address(), move |request| {
            on_request(&proxy, request, &fs::read_to_string(&log).unwrap_or_default());
        });
        tool
    }
}

/// The first page of a standby's comparison of the keys.
fn is_comparison(request: &[u8]) -> bool {
    let page = RangeRequest {
        limit: 32,
        ..RangeRequest::range("\0", "\0")
    };
    has(request, &page)
}

fn compact_past_the_standby(source: &Db) {
    for _ in 0..3 {
        source.put("/app/later", "1", 0);
    }
    source.compact();
}

#[test]
fn a_new_base_begins_although_reading_the_standby_always_outlasts_the_connection() {
    requires!(Etcd37);
    let clusters = Clusters::with_standby();
    let old = Db::of(&clusters.source);
    compact_past_the_standby(&old);
    // Only `Begin` has the source's id, and the command reads the standby right after it.
    let source_id = StandbySource {
        cluster_id: old.send(RangeRequest::range("\0", "\0")).header.unwrap().cluster_id,
        ..Default::default()
    };
    let to_source = clusters.proxy.clone();
    let to_standby = Proxy::bind();
    let line = format!(
        "standby run --from={} --endpoints={}",
        to_source.address(),
        to_standby.address()
    );
    to_source.clone().serve(clusters.source.address(), |_| {});
    to_standby.serve(clusters.destination.address(), move |request| {
        if has(request, &source_id) {
            to_source.close_connections();
        }
    });
    Tool::spawn(clusters.dir.path(), &line).wait_for("following");
    assert_eq!(Db::of(&clusters.destination).state(), old.state());
}

#[test]
fn a_connection_that_a_proxy_has_rotated_is_compared_before_the_fence() {
    requires!(Etcd37);
    let clusters = Clusters::with_standby();
    let (report, comparisons) = std::sync::mpsc::channel();
    let rotation = Once::new();
    let promotion = clusters.run("standby promote --stop-writes", move |proxy, request, printed| {
        if is_comparison(request) && rotation.is_completed() {
            let _ = report.send(printed.contains(FENCED));
        }
        if printed.contains("comparing the clusters") {
            rotation.call_once(|| proxy.rotate_connections());
        }
    });
    let printed = promotion.ends(true);
    assert!(!printed.contains("retrying"), "the stream has ended: {printed}");
    let were_fenced = Vec::from_iter(comparisons.try_iter());
    assert!(
        !were_fenced.is_empty() && !were_fenced.contains(&true),
        "{were_fenced:?}"
    );
}

#[test]
fn polling_does_not_pass_on_another_history_after_the_watch_has_ended_with_a_gap() {
    requires!(Etcd37);
    let clusters = Clusters::with_standby();
    let old = Db::of(&clusters.source);
    let copied = old.state();
    let watch = WatchCreateRequest {
        key: "\0".into(),
        range_end: "\0".into(),
        start_revision: copied.revision + 1,
        ..Default::default()
    };
    let poll = RangeRequest {
        key: "\0".into(),
        count_only: true,
        ..Default::default()
    };
    let older = clusters.older.address();
    let is_watching = AtomicBool::new(false);
    let run = clusters.run("standby run", move |proxy, request, _| {
        if has(request, &watch) {
            compact_past_the_standby(&old);
            is_watching.store(true, Ordering::Relaxed);
        } else if has(request, &poll) && is_watching.swap(false, Ordering::Relaxed) {
            // etcd looks for compacted watchers ten times a second, and the command does not show that it has been told.
            std::thread::sleep(Duration::from_secs(1));
            proxy.redirect(older);
        }
    });
    assert_has(&run.ends(false), &["the source has another history"]);
    assert_eq!(Db::of(&clusters.destination).state(), copied);
}

#[test]
fn the_standby_records_a_rollback_during_the_comparison() {
    requires!(Etcd37);
    let clusters = Clusters::with_standby();
    let older = clusters.older.address();
    let run = clusters.run("standby run", move |proxy, request, _| {
        if is_comparison(request) {
            proxy.redirect(older);
        }
    });
    assert_has(&run.ends(false), &["the clusters differ at revision 2"]);
    let status = Db::of(&clusters.destination).send(ReplicationStatusRequest {});
    assert!(status.standby.unwrap().has_diverged);
}

#[test]
fn an_inexact_import_compares_again_after_a_reconnection_behind_the_fence() {
    requires!(Etcd37);
    let clusters = Clusters::start();
    Db::of(&clusters.older).put("/app/key", "of another history", 0);
    let older = clusters.older.address();
    let import = clusters.run("import --prefix=/app/ --stop-writes", move |proxy, _, printed| {
        if printed.contains(FENCED) {
            proxy.redirect(older);
        }
    });
    assert_has(&import.ends(false), &["1 keys differ between the clusters"]);
}
