//! A copy that cannot follow its source keeps what it has, says so, and can be promoted.

mod omissions;

use quorate_client::StatusExt;
use quorate_kit::tools::{self, require};
use quorate_kit::{Binary, Cluster, Node, http, requires};
use quorate_types::Error;
use quorate_types::proto::etcdserverpb::RangeRequest;
use quorate_types::proto::mvccpb::KeyValue;
use quorate_types::proto::quorate::replicate::Step;
use quorate_types::proto::quorate::{FollowRequest, Logins, Replicate};

use super::history::{Db, Generator, delete, put};
use super::standby::restore_etcd;
use super::{Tool, assert_has, config, fails, member_flags, ok, start, url};
use crate::support::{TestDir, binary, noise};
use crate::v2_root;

struct Clusters {
    old: Db,
    new: Db,
    source: Node,
    standby: Node,
    dir: TestDir,
}

impl Clusters {
    fn start(source: Binary, standby_flag: &str) -> Self {
        let dir = TestDir::new();
        // With the default token of a restore, the restored cluster has the same id.
        let source = config(&dir, source).flag("--initial-cluster-token=etcd-cluster");
        let source = Node::start(source.flag("--bcrypt-cost=4"));
        let standby = Node::start(config(&dir, binary()).flag(standby_flag));
        Self {
            old: Db::of(&source),
            new: Db::of(&standby),
            source,
            standby,
            dir,
        }
    }

    fn of(source: Binary) -> Self {
        Self::start(source, "--bcrypt-cost=4")
    }

    fn line(&self, command: &str) -> String {
        format!(
            "{command} --from={} --endpoints={}",
            url(&self.source),
            url(&self.standby)
        )
    }

    fn follow(&self, command: &str) -> Tool {
        let mut run = Tool::spawn(self.dir.path(), &self.line(command));
        run.wait_for("following");
        run
    }

    fn fails(&self, command: &str) -> String {
        fails(&self.dir, &self.line(command))
    }

    fn at_source(&self, command: &str) {
        ok(&self.dir, &format!("{command} --endpoints={}", url(&self.source)));
    }

    fn at_standby(&self, command: &str) -> String {
        ok(&self.dir, &format!("{command} --endpoints={}", url(&self.standby)))
    }

    /// Gives the standby's root the password `own`.
    fn unlock(&mut self) {
        let file = self.dir.path().join("password");
        std::fs::write(&file, "own").unwrap();
        let flag = format!("--root-password-file={}", file.display());
        self.standby.kill();
        self.standby = Node::start(self.standby.config.clone().flag("--require-auth").flag(&flag));
    }

    /// Nobody without a login may write to the standby, open it or promote it.
    #[track_caller]
    fn assert_refuses_steps(&self) {
        let logins = Logins {
            only_v2: false,
            root_password: Some(Default::default()),
        };
        for step in [Step::Logins(logins), Step::Promote(Default::default())] {
            let step = Some(step);
            let refused = self.new.try_send(Replicate { writer: 0, step }).unwrap_err();
            assert!(refused.is(Error::UserEmpty), "{refused}");
        }
        let promote = format!("standby promote --endpoints={}", url(&self.standby));
        assert_has(&fails(&self.dir, &promote), &["--root-password-file"]);
    }

    #[track_caller]
    fn assert_is_not_ready(&self, cause: &str) {
        let probe = http::get(self.standby.address(), "/readyz").unwrap().text();
        assert_has(&probe, &["this standby is stale, because", cause]);
    }

    #[track_caller]
    fn assert_requires_logins(&self) {
        let read = self.new.try_send(RangeRequest::single("kept"));
        assert!(read.unwrap_err().is(Error::UserEmpty));
        assert!(
            self.new
                .follow(FollowRequest::default())
                .unwrap_err()
                .is(Error::UserEmpty)
        );
        self.assert_is_not_ready("requires a login");
    }
}

#[test]
fn a_standby_keeps_the_writes_that_a_restored_and_compacted_etcd_has_lost() {
    requires!(Etcd37);
    for later in ["other", "lost"] {
        let mut clusters = Clusters::of(Binary::oracle());
        clusters.old.put("kept", "1", 0);
        clusters.at_source("snapshot save file");
        clusters.old.put("lost", "only copy", 0);
        let copied = clusters.old.keys(0);
        clusters.follow("standby run");
        restore_etcd(&clusters.dir, &mut clusters.source, "");
        (0..4).for_each(|_| _ = clusters.old.put(later, "1", 0));
        clusters.old.compact();
        for command in ["standby run", "standby promote --stop-writes"] {
            assert_has(
                &clusters.fails(command),
                &["newest write, of revision 3", "standby promote"],
            );
        }
        clusters.assert_is_not_ready("another history");
        clusters.at_standby("standby promote");
        assert_eq!(clusters.new.keys(0), copied);
    }
}

#[test]
fn a_standby_keeps_the_users_that_a_restored_etcd_has_lost() {
    requires!(Etcd37);
    let mut clusters = Clusters::of(Binary::oracle());
    clusters.at_source("user add first:pw");
    clusters.at_source("snapshot save file");
    clusters.at_source("user add lost:pw");
    clusters.follow("standby run");
    restore_etcd(&clusters.dir, &mut clusters.source, "");
    assert_has(&clusters.fails("standby run"), &["older users"]);
    assert_eq!(clusters.new.state().users.len(), 2);
}

#[test]
fn an_import_keeps_the_v2_keys_that_etcd_has_lost() {
    requires!(Etcd34);
    let mut clusters = Clusters::of(Binary::etcd34());
    clusters.old.v2("PUT", "/lost", "value=1");
    let copied = clusters.old.v2_keys();
    let import = clusters.follow("import --v2 --follow");
    clusters.source.kill();
    clusters.source.wipe();
    clusters.source.restart();
    assert_has(&import.ends(false), &["the source has another history"]);
    (0..5).for_each(|_| _ = clusters.old.v2("PUT", "/later", "value=1"));
    assert_has(&clusters.fails("import --v2"), &["deleted or lost the newest v2 keys"]);
    assert_eq!(clusters.new.v2_keys(), copied);
}

#[test]
fn the_standby_of_a_restored_quorate_is_not_ready() {
    for is_running in [true, false] {
        let mut clusters = Clusters::of(binary());
        clusters.at_source("snapshot save file");
        clusters.old.put("lost", "only copy", 0);
        let copied = clusters.old.keys(0);
        let run = clusters.follow("standby run");
        let run = is_running.then_some(run);
        clusters.source.kill();
        clusters.source.wipe();
        let flags = member_flags(&clusters.source.config);
        ok(&clusters.dir, &format!("snapshot restore file {flags}"));
        clusters.source.restart();
        let printed = run.map_or_else(|| clusters.fails("standby run"), |run| run.ends(false));
        assert_has(&printed, &["was restored"]);
        clusters.assert_is_not_ready("another history");
        clusters.at_standby("standby promote");
        assert_eq!(clusters.new.keys(0), copied);
    }
}

#[test]
fn a_command_with_a_wrong_source_leaves_a_current_standby_alone() {
    let clusters = Clusters::of(binary());
    let _run = clusters.follow("standby run");
    let other = start(&clusters.dir);
    for line in ["user add root:pw", "user grant-role root root", "auth enable"] {
        ok(&clusters.dir, &format!("{line} --endpoints={}", url(&other)));
    }
    let line = format!(
        "standby run --from={} --endpoints={}",
        url(&other),
        url(&clusters.standby)
    );
    fails(&clusters.dir, &line);
    clusters.new.wait_for_revision(clusters.old.put("key", "1", 0));
}

#[test]
fn a_standby_enables_authentication_with_the_users_that_it_has() {
    let clusters = Clusters::of(binary());
    clusters.old.put("kept", "1", 0);
    clusters.at_source("user add root:pw");
    let run = clusters.follow("standby run");
    clusters.at_source("user grant-role root root");
    clusters.at_source("auth enable");
    assert_has(&run.ends(false), &["the standby requires a login now"]);
    clusters.assert_requires_logins();
    fails(
        &clusters.dir,
        &format!("standby promote --endpoints={}", url(&clusters.standby)),
    );
    clusters.at_standby("standby promote --user=root:pw");
    assert!(clusters.new.try_send(RangeRequest::single("kept")).is_err());
    assert_eq!(Db::login(&clusters.standby, "root", "pw").keys(0).len(), 1);
}

#[test]
fn a_standby_that_has_missed_root_serves_nobody_until_a_member_sets_its_password() {
    requires!(Etcd37);
    for (source, is_promoted) in [(Binary::oracle(), false), (binary(), false), (binary(), true)] {
        let mut clusters = Clusters::of(source);
        clusters.old.put("kept", "1", 0);
        clusters.follow("standby run");
        for line in ["user add root:pw", "user grant-role root root", "auth enable"] {
            clusters.at_source(line);
        }
        clusters.fails("standby run");
        clusters.standby.kill();
        clusters.standby.relaunch();
        clusters.standby.wait_ready();
        clusters.assert_requires_logins();
        clusters.assert_refuses_steps();
        assert_has(
            &clusters.fails("standby run --from-user=root:pw"),
            &["--root-password-file"],
        );
        clusters.unlock();
        if is_promoted {
            clusters.at_standby("standby promote --user=root:own");
            assert!(clusters.new.try_send(RangeRequest::single("kept")).is_err());
            assert_eq!(Db::login(&clusters.standby, "root", "own").keys(0).len(), 1);
        } else {
            clusters.follow("standby run --from-user=root:pw --user=root:own");
            assert_eq!(Db::login(&clusters.standby, "root", "pw").keys(0).len(), 1);
            let status = format!("standby status --endpoints={}", url(&clusters.standby));
            assert_has(&fails(&clusters.dir, &status), &["user name is empty"]);
        }
    }
}

#[test]
fn a_standby_enables_authentication_during_a_base() {
    for (has_root, is_promoted) in [(true, true), (false, true), (false, false)] {
        let mut clusters = Clusters::start(binary(), "--quota-backend-bytes=1000000");
        let revision = clusters.old.put("kept", "1", 0);
        if has_root {
            clusters.at_source("user add root:pw");
        }
        clusters.follow("standby run");
        (0..8).for_each(|nth| _ = clusters.old.put(&format!("large/{nth}"), &noise(600_000), 0));
        clusters.old.compact();
        assert_has(&clusters.fails("standby run"), &["--quota-backend-bytes"]);
        let read = RangeRequest {
            revision,
            ..RangeRequest::single("kept")
        };
        assert_eq!(clusters.new.send(read.clone()).kvs.len(), 1);
        if !has_root {
            clusters.at_source("user add root:pw");
        }
        clusters.at_source("user grant-role root root");
        clusters.at_source("auth enable");
        assert_has(&clusters.fails("standby run"), &["the standby requires a login now"]);
        assert!(clusters.new.try_send(read).unwrap_err().is(Error::UserEmpty));
        let password = if has_root { "pw" } else { "own" };
        if !has_root {
            clusters.unlock();
        }
        if is_promoted {
            clusters.at_standby(&format!("standby promote --user=root:{password}"));
        } else {
            clusters.standby.kill();
            clusters.standby = Node::start(clusters.standby.config.clone().flag("--quota-backend-bytes=-1"));
            clusters.follow(&format!("standby run --from-user=root:pw --user=root:{password}"));
        }
        assert!(clusters.new.try_send(RangeRequest::single("kept")).is_err());
        let keys = Db::login(&clusters.standby, "root", if is_promoted { password } else { "pw" }).keys(0);
        assert_eq!(keys.len(), if is_promoted { 1 } else { 9 });
    }
}

#[test]
fn a_standby_closes_its_v2_keys_when_its_source_does() {
    for has_root in [true, false] {
        let mut clusters = Clusters::of(binary());
        let guest_status = |node: &Node| http::get(node.address(), "/v2/keys/kept").unwrap().status;
        clusters.old.put("kept", "1", 0);
        clusters.old.v2("PUT", "/kept", "value=1");
        if has_root {
            v2_root::add(&clusters.source, "root", "pw");
        }
        let run = clusters.follow("standby run");
        let run = has_root.then_some(run);
        if !has_root {
            v2_root::add(&clusters.source, "root", "pw");
        }
        v2_root::enable(&clusters.source);
        let printed = run.map_or_else(|| clusters.fails("standby run"), |run| run.ends(false));
        assert_has(&printed, &["the standby requires a login now"]);
        assert_eq!(guest_status(&clusters.standby), 401);
        clusters.assert_is_not_ready("requires a login");
        clusters.assert_refuses_steps();
        if has_root {
            clusters.follow("standby run --from-user=root:pw");
        } else {
            clusters.unlock();
            clusters.follow("standby run --from-user=root:pw --user=root:own");
        }
        // As in the source, guests may still read, and the v3 keys need no login.
        assert_eq!(guest_status(&clusters.standby), 200);
        assert_eq!(clusters.new.keys(0).len(), 1);
        clusters.assert_refuses_steps();
        let promote = "standby promote --stop-writes --from-user=root:pw";
        ok(&clusters.dir, &clusters.line(promote));
    }
}

#[test]
fn a_standby_with_a_password_follows_when_its_source_enables_v2_authentication() {
    let clusters = Clusters::of(binary());
    let _run = clusters.follow("standby run --from-user=root:pw");
    v2_root::add(&clusters.source, "root", "pw");
    v2_root::enable(&clusters.source);
    for _ in 0..2 {
        clusters.new.wait_for_revision(clusters.old.put("key", "1", 0));
    }
    clusters.assert_refuses_steps();
}

#[test]
fn a_standby_with_a_member_of_the_last_release_is_not_locked() {
    let Some(release) = require(tools::LastRelease) else {
        return;
    };
    let dir = TestDir::new();
    let source = start(&dir);
    let mut standby = Cluster::of(&binary()).members(3).start();
    standby[2].terminate();
    standby[2].config.binary = release;
    standby[2].restart();
    let run = |member: usize| {
        format!(
            "standby run --from={} --endpoints={}",
            url(&source),
            url(&standby[member])
        )
    };
    let revision = Db::of(&source).put("kept", "1", 0);
    Tool::spawn(dir.path(), &run(0)).wait_for("following");
    for line in ["user add root:pw", "user grant-role root root", "auth enable"] {
        ok(&dir, &format!("{line} --endpoints={}", url(&source)));
    }
    for member in [0, 2] {
        assert_has(&fails(&dir, &run(member)), &["still serves its keys without a login"]);
    }
    ok(&dir, &format!("standby promote --endpoints={}", url(&standby[0])));
    assert_eq!(Db::of(&standby[2]).keys(0)[0].mod_revision, revision);
}

#[test]
fn a_standby_closes_after_a_rolling_upgrade_from_the_last_release() {
    let Some(release) = require(tools::LastRelease) else {
        return;
    };
    let dir = TestDir::new();
    let source = start(&dir);
    let mut standby = Cluster::of(&release).members(3).start();
    for member in 0..3 {
        standby[member].terminate();
        standby[member].config.binary = binary();
        standby[member].restart();
    }
    let run = format!("standby run --from={} --endpoints={}", url(&source), url(&standby[2]));
    Tool::spawn(dir.path(), &run).wait_for("following");
    for line in ["user add root:pw", "user grant-role root root", "auth enable"] {
        ok(&dir, &format!("{line} --endpoints={}", url(&source)));
    }
    assert_has(&fails(&dir, &run), &["requires a login now"]);
}

#[test]
fn a_promotion_says_whether_it_stops_the_source() {
    let clusters = Clusters::of(binary());
    clusters.follow("standby run");
    assert_has(&clusters.fails("standby promote"), &["--stop-writes", "--rehearsal"]);
    assert!(
        clusters
            .new
            .try_send(put("key", "1", 0))
            .unwrap_err()
            .is(Error::Standby)
    );
    ok(&clusters.dir, &clusters.line("standby promote --rehearsal"));
    for db in [&clusters.old, &clusters.new] {
        db.put("key", "1", 0);
    }
}

#[test]
fn a_promotion_fails_until_the_standby_has_the_users() {
    let clusters = Clusters::of(binary());
    clusters.at_source("user add app:pw");
    for line in ["user add root:pw", "user grant-role root root", "auth enable"] {
        clusters.at_standby(line);
    }
    clusters.follow("standby run --user=root:pw");
    let promote = "standby promote --stop-writes --user=root:pw";
    assert_has(&clusters.fails(promote), &["is promoted, but lacks users such as app"]);
    clusters.at_standby("user add app:pw --user=root:pw");
    ok(&clusters.dir, &clusters.line(promote));
}

#[test]
fn a_newer_base_needs_no_more_quota_than_the_source() {
    let clusters = Clusters::start(binary(), "--quota-backend-bytes=4000000");
    for _ in 0..2 {
        (0..28).for_each(|nth| _ = clusters.old.put(&format!("large/{nth}"), &noise(100_000), 0));
        clusters.old.compact();
        clusters.follow("standby run");
    }
    assert_eq!(clusters.new.state(), clusters.old.state());
}

/// The source lives close to its quota, and compacts only after these writes.
#[test]
fn old_revisions_and_deletions_need_no_more_quota_than_at_the_source() {
    let clusters = Clusters::start(binary(), "--quota-backend-bytes=1000000");
    (0..40).for_each(|nth| _ = clusters.old.put(&format!("/{nth:020000}"), "", 0));
    clusters.follow("standby run");
    clusters.old.send(delete("/", "0"));
    (0..3).for_each(|_| _ = clusters.old.put("status", &noise(100_000), 0));
    clusters.follow("standby run");
    assert_eq!(clusters.new.state(), clusters.old.state());
}

#[test]
fn a_promotion_during_a_newer_base_returns_to_the_former_keys() {
    let clusters = Clusters::start(binary(), "--quota-backend-bytes=1000000");
    let mut history = Generator::new();
    history.write(&clusters.old, 60);
    (0..80).for_each(|nth| _ = clusters.old.put(&format!("/many/{nth}"), "1", 0));
    let copied = clusters.old.state();
    clusters.follow("standby run");
    history.write(&clusters.old, 60);
    clusters.old.send(delete("/many/3", "/many/6"));
    (0..8).for_each(|nth| _ = clusters.old.put(&format!("/large/{nth}"), &noise(600_000), 0));
    clusters.old.compact();
    assert_has(&clusters.fails("standby run"), &["--quota-backend-bytes"]);
    assert_has(&clusters.at_standby("standby status"), &["A promotion would return to"]);
    clusters.at_standby("standby promote");
    let without_revision = |keys: Vec<KeyValue>| {
        let keys = keys.into_iter().map(|kv| KeyValue { mod_revision: 0, ..kv });
        keys.collect::<Vec<_>>()
    };
    let state = clusters.new.state();
    assert_eq!(without_revision(state.keys), without_revision(copied.keys));
    assert!(
        copied
            .leases
            .iter()
            .all(|(id, lease)| state.leases.get(id) == Some(lease))
    );
    clusters.new.put("writable", "1", 0);
}
