//! Imports that cannot keep the revisions.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate_client::StatusExt;
use quorate_kit::{Binary, Node, requires, wait};
use quorate_types::Error;
use quorate_types::proto::etcdserverpb::request_op::Request;
use quorate_types::proto::etcdserverpb::{LeaseRevokeRequest, LeaseTimeToLiveRequest};
use rustix::process::Signal;

use super::history::{Db, delete, put, txn};
use super::proxy::Proxy;
use super::standby::restore_etcd;
use super::{TIMEOUT, Tool, assert_has, config, fails, ok, start, url};
use crate::support::TestDir;

#[test]
fn a_prefix_keeps_its_order_and_leases_and_watchers_are_told() {
    requires!(Etcd37);
    let dir = TestDir::new();
    let old_node = Node::start(config(&dir, Binary::oracle()));
    let new_node = start(&dir);
    let old = Db::of(&old_node);
    let new = Db::of(&new_node);
    new.put("/own", "1", 0);
    let holder = old.grant(600);
    let waiter = old.grant(600);
    for (key, lease) in [
        ("/app/z", 0),
        ("/app/lock/holder", holder),
        ("/app/lock/a-waiter", waiter),
        ("/app/b", 0),
    ] {
        old.put(key, "1", lease);
    }
    old.put("/app/z", "changed", 0);
    let line = format!(
        "import --from={} --endpoints={} --prefix=/app/ --stop-writes",
        url(&old_node),
        url(&new_node)
    );
    let mut import = Tool::spawn(dir.path(), &format!("{line} --follow"));
    import.wait_for("following");
    let last = old.put("/app/ending", "1", old.grant(2));
    assert_has(
        &import.stop(),
        &[
            "keys are equal",
            "not exact, because a prefix is given",
            "marked its history as compacted",
        ],
    );
    assert!(old.try_send(delete("/app/z", "")).unwrap_err().is(Error::Corrupt));
    assert!(new.events(last + 1, last + 1).unwrap_err().is(Error::Compacted));

    let mut keys = wait::until("the short lease to expire", TIMEOUT, || {
        Some(new.keys(0)).filter(|keys| keys.len() == 5)
    });
    keys.sort_by_key(|kv| kv.create_revision);
    let order: Vec<_> = keys
        .iter()
        .map(|kv| (std::str::from_utf8(&kv.key).unwrap(), kv.lease))
        .collect();
    assert_eq!(
        order,
        [
            ("/own", 0),
            ("/app/z", 0),
            ("/app/lock/holder", holder),
            ("/app/lock/a-waiter", waiter),
            ("/app/b", 0)
        ]
    );
    assert!(
        keys[1].create_revision > last && keys.is_sorted_by(|one, next| one.create_revision < next.create_revision)
    );

    let line = line.replace("--prefix=/app/", "--prefix=/app/lock/");
    let state = new.state();
    for flags in ["", "--replace"] {
        assert_has(&ok(&dir, &format!("{line} {flags}")), &["nothing was copied"]);
    }
    assert_eq!(new.state(), state);

    new.put("/app/lock/after-the-cutover", "1", 0);
    assert_has(&fails(&dir, &format!("{line} --replace")), &["nothing was changed"]);
    new.send(delete("/app/lock/after-the-cutover", ""));

    ok(&dir, &format!("alarm disarm --endpoints={}", url(&old_node)));
    old.put("/app/lock/holder", "1", 0);
    ok(&dir, &format!("{line} --replace"));
    assert!(
        new.keys(0).iter().all(|kv| kv.lease != holder),
        "the value is the same, but the lease is not"
    );
}

#[test]
fn keys_get_their_leases_before_the_fence_and_late_changes_behind_it() {
    requires!(Etcd37);
    let dir = TestDir::new();
    let old_node = Node::start(config(&dir, Binary::oracle()));
    let new_node = start(&dir);
    let old = Db::of(&old_node);
    let new = Db::of(&new_node);
    let [lasting, revoked, locking] = [600, 600, 30].map(|ttl| old.grant(ttl));
    let events = (0..100).map(|key| Request::RequestPut(put(&format!("/app/events/{key}"), "1", lasting)));
    old.send(txn(events));
    old.put("/app/of-revoked", "1", revoked);
    old.put("/app/of-locking", "1", locking);
    // The shortest lease must outlast the wait below, in both clusters.
    let short = old.grant(3);
    old.put("/app/short", "1", short);

    let [is_reached, may_go_on] = [(); 2].map(|()| Arc::new(AtomicBool::new(false)));
    let flags = (is_reached.clone(), may_go_on.clone());
    let proxy = Proxy::bind();
    let line = format!(
        "import --from={} --endpoints={} --prefix=/app/ --stop-writes",
        proxy.address(),
        url(&new_node)
    );
    proxy.serve(old_node.address(), move |request| {
        // The message has the action, an id of ten bytes at most, and the kind CORRUPT.
        let raises = |bytes: &[u8]| bytes.windows(2).take(12).any(|kind| kind == b"\x18\x02");
        if (0..request.len()).any(|at| request[at..].strip_prefix(b"\x08\x01\x10").is_some_and(raises)) {
            flags.0.store(true, Ordering::Relaxed);
            wait::until("the late changes", TIMEOUT, || {
                flags.1.load(Ordering::Relaxed).then_some(())
            });
        }
    });
    let renewal = old.keep_alive(short);
    let import = Tool::spawn(dir.path(), &line);
    wait::until("the fence", TIMEOUT, || {
        is_reached.load(Ordering::Relaxed).then_some(())
    });
    let before_fence = new.revision();
    assert!(
        new.keys(0)
            .iter()
            .all(|kv| kv.lease != 0 || kv.key.starts_with(b"quoratectl/"))
    );
    old.send(LeaseRevokeRequest { id: revoked });
    old.put(&format!("/app/lock/{locking:x}"), "", locking);
    old.put("/app/events/0", "2", lasting);
    std::thread::sleep(Duration::from_secs(4));
    may_go_on.store(true, Ordering::Relaxed);
    import.ends(true);

    let pairs = |db: &Db| Vec::from_iter(db.keys(0).into_iter().map(|kv| (kv.key, kv.value, kv.lease)));
    assert_eq!(pairs(&new), pairs(&old));
    drop(renewal);
    let late = new.keys(0).into_iter().filter(|kv| kv.mod_revision > before_fence);
    assert_eq!(
        late.count(),
        3,
        "the changed key, the lock, and the other key of its lease"
    );
    let granted = |id| new.send(LeaseTimeToLiveRequest { id, keys: false }).granted_ttl;
    assert_eq!([lasting, revoked, locking].map(granted), [600, 0, 60]);
}

#[test]
fn a_restore_of_the_source_fails_the_cutover_and_a_new_run_copies_the_restored_keys() {
    requires!(Etcd37);
    for (signal, message) in [(Signal::TERM, "differ between the clusters"), (Signal::QUIT, "aborted")] {
        let dir = TestDir::new();
        // With etcdutl's default token, the restored cluster has the same id.
        let mut source = Node::start(config(&dir, Binary::oracle()).flag("--initial-cluster-token=etcd-cluster"));
        let destination = start(&dir);
        let old = Db::of(&source);
        let new = Db::of(&destination);
        old.put("/app/changed", "before", 0);
        ok(&dir, &format!("snapshot save file --endpoints={}", url(&source)));
        old.put("/app/changed", "undone", 0);
        old.put("/app/created", "undone", 0);
        let line = format!(
            "import --from={} --endpoints={} --prefix=/app/ --stop-writes",
            url(&source),
            url(&destination)
        );
        let mut import = Tool::spawn(dir.path(), &format!("{line} --follow"));
        import.wait_for("following");
        // So the command never sees the source behind the copy.
        import.signal(Signal::STOP);
        restore_etcd(&dir, &mut source, "");
        (0..3).for_each(|_| _ = old.put("/app/later", "1", 0));
        import.signal(Signal::CONT);
        import.signal(signal);
        assert_has(&import.ends(false), &[message]);

        ok(&dir, &line);
        let rows = |db: &Db| Vec::from_iter(db.keys(0).into_iter().map(|kv| (kv.key, kv.value)));
        assert_eq!(rows(&new), rows(&old));
    }
}
