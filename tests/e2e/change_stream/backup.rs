//! A restored backup equals the original.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorate_client::StatusExt;
use quorate_kit::{Cluster, Node, http, ports, wait};
use quorate_types::Error;
use quorate_types::proto::etcdserverpb::LeaseRevokeRequest;
use quorate_types::proto::etcdserverpb::request_op::Request;
use serde_json::Value;

use super::history::{Db, Generator, delete, put, txn};
use super::{TIMEOUT, Tool, assert_has, config, fails, member_flags, ok, start, url};
use crate::support::{TestDir, binary};

pub const RUN: &str = "backup run --interval=200ms";

/// The last moment that can be restored, as a revision and a time.
pub fn restorable(list: &str) -> Option<(i64, String)> {
    let list: Value = serde_json::from_str(list).unwrap();
    let to = &list["restorable"].as_array()?.last()?["to"];
    Some((to["revision"].as_i64()?, to["time"].as_str()?.to_owned()))
}

/// Waits until the backup has all that was written. Returns a time at which the cluster had its present state.
pub fn wait_for_backup(dir: &TestDir) -> String {
    let now_ms = || SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as i64;
    let written = quorate_backup::format_time(now_ms() + 1);
    wait::until("the backup to catch up", TIMEOUT, || {
        std::thread::sleep(Duration::from_millis(100));
        restorable(&ok(dir, "backup list -w json"))
            .map(|(_, time)| time)
            .filter(|time| *time > written)
    })
}

pub fn restore(dir: &TestDir, flags: &str) -> Node {
    let config = config(dir, binary());
    ok(dir, &format!("backup restore {flags} {}", member_flags(&config)));
    Node::start(config)
}

#[test]
fn generated_histories_are_restored_at_random_moments() {
    let dir = TestDir::new();
    let mut node = start(&dir);
    let db = Db::of(&node);
    let mut history = Generator::new();
    history.write(&db, 40);
    let line = format!("{RUN} --base-interval=3s --endpoints={}", url(&node));
    let mut run = Tool::spawn(dir.path(), &line);
    run.wait_for("stored a base");
    let mut moments = Vec::new();
    let mut revisions = Vec::new();
    for round in 0..6 {
        match round % 3 {
            1 => {
                drop(run);
                history.write(&db, 20);
                run = Tool::spawn(dir.path(), &line);
            }
            2 => {
                node.kill();
                node.restart();
            }
            _ => {}
        }
        wait_for_backup(&dir);
        let first = db.revision();
        history.write(&db, 40);
        let revision = first + history.below((db.revision() - first) as usize) as i64;
        revisions.push((revision, db.keys(revision)));
        // At once, so that it would overtake a backup that did not hold it back.
        db.compact();
        history.write(&db, 10);
        history.write_v2(&db, 20);
        history.add_user(&db);
        moments.push((wait_for_backup(&dir), db.state(), db.v2_keys(), db.hash()));
    }
    history.write(&db, 10);
    run.stop();
    assert_eq!(ok(&dir, "backup verify").matches("restorable from").count(), 1);

    for (time, state, v2_keys, hash) in moments {
        let node = restore(&dir, &format!("--time={time} --bump-revision=0"));
        let copy = Db::of(&node);
        assert_eq!(
            (copy.state(), copy.v2_keys(), copy.hash()),
            (state, v2_keys, hash),
            "{time}"
        );
    }
    for (revision, keys) in revisions {
        let node = restore(&dir, &format!("--revision={revision} --bump-revision=0"));
        let state = Db::of(&node).state();
        assert!(
            keys.iter()
                .all(|kv| kv.lease == 0 || state.leases[&kv.lease].1.contains(&kv.key))
        );
        assert_eq!((state.revision, state.keys), (revision, keys));
    }

    assert_has(&ok(&dir, "backup prune --retention=0s --dry-run"), &["would delete"]);
    assert!(!ok(&dir, "backup prune --retention=0s").contains("deleted 0 bases"));
    assert_has(&ok(&dir, "backup verify"), &["1 bases"]);
    assert_has(
        &fails(&dir, "backup restore --revision=2"),
        &["does not reach revision 2"],
    );
    let mut cluster = Cluster::of(&binary()).members(3).prepare();
    for member in 0..3 {
        ok(
            &dir,
            &format!("backup restore {}", member_flags(&cluster[member].config)),
        );
    }
    cluster.start_all();
    let copy = Db::of(&cluster[2]);
    let mut state = db.state();
    assert!(copy.events(state.revision + 1, 0).unwrap_err().is(Error::Compacted));
    state.revision = copy.revision();
    assert_eq!((copy.state(), copy.v2_keys()), (state, db.v2_keys()));
    let replaces = super::backup_lineages::replaces_last_lineage(&dir);
    let printed = ok(
        &dir,
        &format!("{RUN} {replaces} --once --endpoints={}", cluster.endpoints()),
    );
    assert_has(&printed, &["this cluster's lineage is in"]);
}

#[test]
fn a_gap_is_reported_and_a_new_base_is_taken() {
    let dir = TestDir::new();
    let node = start(&dir);
    let db = Db::of(&node);
    let mut history = Generator::new();
    let metrics = std::net::SocketAddr::from(([127, 0, 0, 1], ports::free()));
    let line = format!("{RUN} --endpoints={} --listen-metrics={metrics}", url(&node));
    let mut run = Tool::spawn(dir.path(), &line);
    run.wait_for("stored a base");
    history.write(&db, 20);
    run.stop();
    let before = db.state();
    history.write(&db, 20);
    db.compact();
    let mut run = Tool::spawn(dir.path(), &line);
    run.wait_for("stored a base");
    history.write(&db, 20);
    wait_for_backup(&dir);
    let revision = format!("quorate_backup_last_restorable_revision {}\n", db.revision());
    let page = wait::until("the metrics", TIMEOUT, || {
        Some(http::get(metrics, "/metrics").unwrap().text()).filter(|page| page.contains(&revision))
    });
    assert_has(&page, &["quorate_backup_gaps_total 1\n"]);
    let words = include_str!("../../../deploy/backup.rules.yml").split(|c: char| !c.is_ascii_lowercase() && c != '_');
    assert_has(
        &page,
        &words
            .filter(|word| word.starts_with("quorate_backup_"))
            .collect::<Vec<_>>(),
    );
    assert_has(&run.stop(), &[&format!("has a gap after revision {}", before.revision)]);
    assert_has(&ok(&dir, "backup verify"), &["after a gap, restorable"]);
    let printed = fails(&dir, &format!("backup restore --revision={}", before.revision + 2));
    assert_has(
        &printed,
        &["does not reach", &format!("(revision {})", before.revision)],
    );
    let earlier = restore(&dir, &format!("--revision={} --bump-revision=0", before.revision));
    assert_eq!(Db::of(&earlier).state(), before);
    assert_eq!(Db::of(&restore(&dir, "--bump-revision=0")).state(), db.state());
}

#[test]
fn an_undo_puts_one_prefix_back() {
    let dir = TestDir::new();
    let node = start(&dir);
    let db = Db::of(&node);
    let endpoints = format!("--endpoints={}", url(&node));
    let mut run = Tool::spawn(dir.path(), &format!("{RUN} {endpoints}"));
    run.wait_for("stored a base");
    let living = db.grant(600);
    let ending = db.grant(600);
    for (key, lease) in [
        ("/app/changed", 0),
        ("/app/deleted", 0),
        ("/app/expired", ending),
        ("/app/leader", living),
        ("/app/same", 0),
        ("/other", 0),
    ] {
        db.put(key, "old", lease);
    }
    let revision = db.revision();
    for key in ["/app/changed", "/app/created", "/other"] {
        db.put(key, "new", 0);
    }
    db.send(delete("/app/deleted", ""));
    db.send(delete("/app/leader", ""));
    db.send(LeaseRevokeRequest { id: ending });
    run.stop();
    let line = format!("backup undo --prefix=/app/ --revision={revision} {endpoints}");
    let before = db.state();
    let difference = "overwrite /app/changed\ndelete    /app/created\ncreate    /app/deleted\nskip      /app/expired\n";
    assert_has(
        &ok(&dir, &format!("{line} --dry-run")),
        &[difference, "would put 3 keys back"],
    );
    assert_eq!(db.state(), before);
    let other = start(&dir);
    let elsewhere = line.replace(&url(&node), &url(&other));
    assert_has(&fails(&dir, &elsewhere), &["the backup is of cluster", "--force"]);
    assert_eq!(Db::of(&other).revision(), 1);
    assert_has(&ok(&dir, &format!("{elsewhere} --force")), &["put 3 keys back"]);
    assert_has(&ok(&dir, &line), &[difference, "their leases have ended"]);
    // Its holder has released it.
    assert_has(&ok(&dir, &line), &["skip      /app/leader", "put 0 keys back"]);
    assert_has(&ok(&dir, &format!("{line} --force")), &["put 1 keys back"]);
    let keys: Vec<_> = db.keys(0).into_iter().map(|kv| (kv.key, kv.value, kv.lease)).collect();
    let expected = [
        ("/app/changed", "old", 0),
        ("/app/deleted", "old", 0),
        ("/app/leader", "old", living),
        ("/app/same", "old", 0),
        ("/other", "new", 0),
    ];
    assert_eq!(
        keys,
        expected.map(|(key, value, lease)| (key.into(), value.into(), lease))
    );
}

#[test]
fn an_undo_fits_lowered_limits() {
    for flag in ["--max-txn-ops=8", "--max-request-bytes=50000"] {
        let dir = TestDir::new();
        let node = Node::start(config(&dir, binary()).flag(flag));
        let db = Db::of(&node);
        let endpoints = format!("--endpoints={}", url(&node));
        for number in 0..70 {
            db.put(&format!("/app/{number}"), &"v".repeat(10_000), 0);
        }
        let revision = db.revision();
        ok(&dir, &format!("{RUN} --once {endpoints}"));
        db.send(delete("/app/", "/app0"));
        let undo = format!("backup undo --prefix=/app/ --revision={revision} {endpoints}");
        assert_has(&ok(&dir, &undo), &["put 70 keys back"]);
        assert_eq!(db.keys(0).len(), 70);
    }
}

#[test]
fn an_undo_names_a_value_that_is_too_large_and_puts_the_others_back() {
    let dir = TestDir::new();
    let node = Node::start(config(&dir, binary()).flag("--max-request-bytes=50000"));
    let db = Db::of(&node);
    let endpoints = format!("--endpoints={}", url(&node));
    // It fits into a put, but not into a transaction, which names the key twice.
    let large = format!("/app/b{}", "-".repeat(1000));
    db.put(&large, &"v".repeat(48_500), 0);
    db.put("/app/a", "1", 0);
    let revision = db.put("/app/c", "1", 0);
    ok(&dir, &format!("{RUN} --once {endpoints}"));
    db.send(delete("/app/", "/app0"));
    let undo = format!("backup undo --prefix=/app/ --revision={revision} {endpoints}");
    assert_has(
        &fails(&dir, &undo),
        &["skipped 1 keys, such as /app/b-", "--max-request-bytes"],
    );
    assert_eq!(db.keys(0).len(), 2);
}

#[test]
fn an_undo_leaves_locks_alone_and_finishes_beside_a_busy_key() {
    let dir = TestDir::new();
    let node = start(&dir);
    let db = Db::of(&node);
    let endpoints = format!("--endpoints={}", url(&node));
    let [former, holder] = [db.grant(600), db.grant(600)];
    let lock = |lease: i64| format!("/app/lock/{lease:x}");
    db.put(&lock(former), "", former);
    for batch in 0..8 {
        db.send(txn((0..100).map(|nth| {
            Request::RequestPut(put(&format!("/app/lost/{batch}/{nth}"), "v", 0))
        })));
    }
    let revision = db.put("/app/tick", "old", 0);
    ok(&dir, &format!("{RUN} --once {endpoints}"));
    db.send(delete("/app/l", "/app/m"));
    db.put(&lock(holder), "", holder);
    let mut undo = Tool::spawn(
        dir.path(),
        &format!("backup undo --prefix=/app/ --revision={revision} {endpoints}"),
    );
    while undo.child.try_wait().unwrap().is_none() {
        db.put("/app/tick", "new", 0);
    }
    assert_has(&undo.ends(true), &["skipped 2 keys", "running clients hold them"]);
    let leases: Vec<_> = db.keys(0).iter().map(|kv| kv.lease).collect();
    assert_eq!(leases, [vec![holder], vec![0; 801]].concat());
}

#[test]
fn the_status_names_an_outage_before_the_dial_timeout() {
    let dir = TestDir::new();
    let mut node = start(&dir);
    let address = std::net::SocketAddr::from(([127, 0, 0, 1], ports::free()));
    let line = format!(
        "{RUN} --endpoints={} --listen-metrics={address} --dial-timeout=10m",
        url(&node)
    );
    let mut run = Tool::spawn(dir.path(), &line);
    run.wait_for("stored a base");
    let wait_for_status = |text: &str| {
        wait::until(text, TIMEOUT, || {
            Some(http::get(address, "/status").unwrap().text()).filter(|status| status.contains(text))
        })
    };
    wait_for_status(r#""revision":1"#);
    node.kill();
    wait_for_status("refused");
    node.restart();
    wait_for_status(r#""error":null"#);
}

#[test]
fn a_restore_reports_no_later_time_than_the_requested_one() {
    let dir = TestDir::new();
    let node = start(&dir);
    let mut run = Tool::spawn(dir.path(), &format!("{RUN} --endpoints={}", url(&node)));
    run.wait_for("stored a base");
    let time = wait_for_backup(&dir);
    wait_for_backup(&dir);
    assert_has(
        &ok(&dir, &format!("backup restore --time={time}")),
        &[&format!("is that of {time}")],
    );
}

#[test]
fn a_backup_behind_one_address_leaves_a_member_that_is_cut_off() {
    let dir = TestDir::new();
    let mut cluster = Cluster::of(&binary()).members(3).with_links().start();
    let leader = cluster.wait_leader();
    let follower = (leader + 1) % 3;
    let service = super::proxy::Proxy::bind();
    service.clone().serve(cluster[follower].address(), |_| {});
    let mut run = Tool::spawn(dir.path(), &format!("{RUN} --endpoints=http://{}", service.address()));
    run.wait_for("stored a base");
    cluster.links().isolate(follower);
    service.prefer(cluster[leader].address());
    Generator::new().write(&Db::of(&cluster[leader]), 5);
    wait_for_backup(&dir);
    run.stop();
}
