//! When members compress their stores, what that means for the quota, and the way back to the last release.

use std::fs::File;
use std::os::unix::fs::FileExt;

use quorate_kit::background::wait_for;
use quorate_kit::tools::{self, require};
use quorate_kit::{Binary, Cluster, Config, Node, cluster, requires, wait};

use crate::cluster::snapshots::write_until_purged;
use crate::mounts::Tmpfs;
use crate::support::{self, TestDir, binary, noise};
use crate::{concurrency, quoratectl};

const VALUE_BYTES: usize = 100_000;
const QUOTA: &str = "--quota-backend-bytes=16777216";
/// Their plain bytes are one and a half times that quota.
const VALUES_ABOVE_QUOTA: usize = 250;

fn format_of(node: &Node) -> u8 {
    let file = File::open(node.config.data_dir().join("member/store.redb")).unwrap();
    let mut format = [0];
    file.read_exact_at(&mut format, 16).unwrap();
    format[0]
}

fn formats(cluster: &Cluster) -> Vec<u8> {
    let members = cluster.members().into_iter();
    members.map(|member| format_of(&cluster[member])).collect()
}

fn wait_formats(cluster: &Cluster, expected: &[u8]) {
    wait::until(&format!("the formats {expected:?}"), cluster::LIMIT, || {
        // Only a commit raises the format.
        fill(&cluster[0], "tick", 1);
        (formats(cluster) == expected).then_some(())
    });
}

/// Writes values that shrink to a tenth.
fn fill(node: &Node, prefix: &'static str, count: usize) {
    fill_with(node, prefix, count, noise(VALUE_BYTES / 10).repeat(10));
}

fn fill_with(node: &Node, prefix: &'static str, count: usize, value: String) {
    let client = quorate_kit::client::Client::new(vec![node.rpc()]);
    wait_for(async move {
        for number in 0..count {
            client.put(format!("{prefix}/{number}"), value.clone()).await.unwrap();
        }
    });
}

fn downgrade(node: &Node, arguments: &[&str]) -> (bool, String) {
    let endpoint = format!("--endpoints={}", node.config.client_url());
    quoratectl::call_with_input(&[&["downgrade", &endpoint], arguments].concat(), "")
}

/// The steps of docs/operate/upgrading.md before the members go back to 0.4.0.
pub fn prepare_downgrade(cluster: &mut Cluster) {
    let (is_enabled, printed) = downgrade(&cluster[0], &["enable", "3.6"]);
    assert!(is_enabled, "{printed}");
    for member in cluster.running() {
        wait::until("the storage version 3.6.0", cluster::LIMIT, || {
            (cluster.status(member)?.storage_version == "3.6.0").then_some(())
        });
        assert_eq!(format_of(&cluster[member]), 1);
    }
}

fn replace(cluster: &mut Cluster, member: usize, release: &Binary) {
    cluster[member].terminate();
    cluster[member].config.binary = release.clone();
    cluster[member].restart();
    cluster.wait_leader();
}

#[test]
fn an_upgraded_cluster_compresses_once_all_members_can_and_goes_back() {
    let Some(old) = require(tools::LastRelease) else { return };
    let _permit = concurrency::shared();
    let mut cluster = Cluster::of(&old).members(3).election_ms(2000).start();
    fill(&cluster[0], "old", 200);
    replace(&mut cluster, 0, &binary());
    replace(&mut cluster, 1, &binary());
    fill(&cluster[0], "mixed", 20);
    // It opens its store only if that has kept its format.
    replace(&mut cluster, 0, &old);
    replace(&mut cluster, 0, &binary());
    assert_eq!(formats(&cluster), [1, 1, 1]);

    replace(&mut cluster, 2, &binary());
    wait_formats(&cluster, &[2, 2, 2]);
    fill(&cluster[0], "new", 20);
    cluster[2].terminate();
    cluster[2].config.binary = old.clone();
    cluster[2].relaunch();
    assert!(!cluster[2].wait_exit(cluster::LIMIT).success());
    assert!(cluster[2].log().contains("has format 2"), "{}", cluster[2].tail());
    cluster[2].config.binary = binary();
    cluster[2].restart();

    prepare_downgrade(&mut cluster);
    for member in 0..3 {
        replace(&mut cluster, member, &old);
        cluster.wait_equal();
    }
    let (is_cancelled, printed) = downgrade(&cluster[0], &["cancel"]);
    assert!(is_cancelled, "{printed}");
    let listed = wait_for({
        let client = cluster.client();
        async move { client.range(&support::prefix("new/")).await.unwrap() }
    });
    let expected = noise(VALUE_BYTES / 10).repeat(10);
    assert_eq!(listed.kvs.iter().filter(|pair| pair.value == expected).count(), 20);
}

#[test]
fn a_member_of_the_last_release_joins_by_a_snapshot_and_the_others_follow_its_format() {
    let Some(old) = require(tools::LastRelease) else { return };
    let _permit = concurrency::shared();
    let mut cluster = purging().members(1).election_ms(2000).start();
    fill(&cluster[0], "new", 20);
    write_until_purged(&cluster, 0);
    assert_eq!(formats(&cluster), [2]);
    let joined = cluster.add();
    cluster[joined].config.binary = old;
    cluster[joined].restart();
    wait_formats(&cluster, &[1, 1]);
    cluster.wait_equal();
}

#[test]
fn a_member_of_the_last_release_makes_no_other_one_exceed_its_quota() {
    let Some(old) = require(tools::LastRelease) else { return };
    let _permit = concurrency::shared();
    let mut cluster = Cluster::of(&binary()).members(1).flag(QUOTA).start();
    fill(&cluster[0], "large", VALUES_ABOVE_QUOTA);
    wait::until("the commit of all values", cluster::LIMIT, || {
        let (is_accepted, _) = downgrade(&cluster[0], &["validate", "3.6"]);
        (!is_accepted).then_some(())
    });
    let learner = cluster.add_learner();
    cluster[learner].config.binary = old;
    cluster[learner].relaunch();
    wait::until("the refusal to rewrite", cluster::LIMIT, || {
        cluster[0].log().contains("the store stays in format 2").then_some(())
    });
    fill(&cluster[0], "after", 1);
    assert_eq!(format_of(&cluster[0]), 2);
}

#[test]
fn an_upgraded_member_compresses_its_old_values_instead_of_raising_the_alarm() {
    requires!(Etcd34);
    let Some(old) = require(tools::LastRelease) else { return };
    let _permit = concurrency::shared();
    let mut cluster = Cluster::of(&old).members(1).start();
    fill(&cluster[0], "large", VALUES_ABOVE_QUOTA);
    cluster[0].config.extra.push(QUOTA.to_owned());
    replace(&mut cluster, 0, &binary());
    wait::until("a write to succeed", cluster::LIMIT, || {
        cluster[0].etcdctl().call(&["put", "after", "1"]).ok.then_some(())
    });
    assert_eq!(cluster[0].etcdctl().ok(&["alarm", "list"]), "");
}

/// Their pages are holes, so the file is much smaller than what the quota counts.
#[test]
fn an_upgraded_member_compresses_old_values_of_zeros() {
    requires!(Etcd34);
    let Some(old) = require(tools::LastRelease) else { return };
    let _permit = concurrency::shared();
    let mut cluster = Cluster::of(&old).members(1).start();
    fill_with(&cluster[0], "zeros", VALUES_ABOVE_QUOTA, "\0".repeat(VALUE_BYTES));
    cluster[0].config.extra.push(QUOTA.to_owned());
    replace(&mut cluster, 0, &binary());
    wait::until("a write to succeed", cluster::LIMIT, || {
        cluster[0].etcdctl().call(&["put", "after", "1"]).ok.then_some(())
    });
    assert_eq!(cluster[0].etcdctl().ok(&["alarm", "list"]), "");
}

#[test]
fn migrate_prepares_a_killed_member_for_the_last_release() {
    requires!(Etcd34);
    let Some(old) = require(tools::LastRelease) else { return };
    let mut own = support::start();
    fill(&own.node, "committed", 20);
    wait::until("format 2", cluster::LIMIT, || (format_of(&own.node) == 2).then_some(()));
    fill(&own.node, "logged", 2);
    let hash = |node: &Node| node.etcdctl().json(&["endpoint", "hashkv"])[0]["HashKV"]["hash"].take();
    let before = hash(&own.node);
    own.node.kill();
    let data_dir = format!("--data-dir={}", own.node.config.data_dir().display());
    for expected in ["rewrote the store", "up-to-date"] {
        let printed = quoratectl::ok(&["migrate", &data_dir, "--target-version=3.6"]);
        assert!(printed.contains(expected), "{printed}");
    }
    own.node.config.binary = old;
    own.node.restart();
    assert_eq!(hash(&own.node), before);
}

#[test]
fn a_downgrade_needs_room_for_further_writes() {
    let own = support::start_with(|config| config.flag(QUOTA));
    // Without compression they take 94 % of the quota.
    fill(&own.node, "large", 152);
    wait::until("the refusal", cluster::LIMIT, || {
        let (_, printed) = downgrade(&own.node, &["validate", "3.6"]);
        printed.contains("a tenth of its quota").then_some(())
    });
}

#[test]
fn a_downgrade_needs_disk_space_for_the_plain_values() {
    requires!(Mounts);
    let dir = TestDir::new();
    let config = Config::new(binary(), dir.path());
    let data_dir = config.data_dir();
    std::fs::create_dir_all(&data_dir).unwrap();
    let _disk = Tmpfs::mount(&data_dir, 280);
    let node = Node::start(config);
    fill(&node, "large", 200);
    let (is_accepted, printed) = downgrade(&node, &["validate", "3.6"]);
    assert!(is_accepted, "{printed}");

    let ballast = File::create(data_dir.join("ballast")).unwrap();
    wait::until("the refusal", cluster::LIMIT, || {
        // The member may free log segments meanwhile.
        let excess = quorate_os::fs::free_bytes(&data_dir).unwrap().saturating_sub(10 << 20);
        let end = ballast.metadata().unwrap().len();
        let _ = ballast.write_all_at(&vec![1; excess as usize], end);
        let (is_accepted, printed) = downgrade(&node, &["validate", "3.6"]);
        (!is_accepted && printed.contains("enlarge the disk")).then_some(())
    });
}

fn purging() -> cluster::Options {
    Cluster::of(&binary())
        .flag("--snapshot-count=50")
        .flag("--snapshot-catchup-entries=10")
}

#[test]
fn data_that_fit_only_when_compressed_reach_a_new_member_and_refuse_a_downgrade() {
    let _permit = concurrency::shared();
    let mut cluster = purging().members(1).flag(QUOTA).start();
    fill(&cluster[0], "large", VALUES_ABOVE_QUOTA);
    write_until_purged(&cluster, 0);
    let joined = cluster.grow();
    fill(&cluster[joined], "after", 1);
    assert_eq!(formats(&cluster), [2, 2]);
    cluster.wait_equal();
    for action in ["validate", "enable"] {
        let (is_accepted, printed) = downgrade(&cluster[0], &[action, "3.6"]);
        assert!(!is_accepted && printed.contains("--quota-backend-bytes"), "{printed}");
    }
    assert!(!cluster.status(0).unwrap().downgrade_info.unwrap().enabled);
}

#[test]
fn data_that_fit_only_when_compressed_are_restored_and_etcd_learns_their_size() {
    let own = support::start_with(|config| config.flag(QUOTA));
    fill(&own.node, "large", VALUES_ABOVE_QUOTA);
    let snapshot = own.dir.path().join("snapshot.db").display().to_string();
    let endpoint = format!("--endpoints={}", own.node.config.client_url());
    quoratectl::ok(&["snapshot", "save", &snapshot, &endpoint]);

    let dir = TestDir::new();
    let config = Config::new(binary(), dir.path()).flag(QUOTA);
    let data_dir = format!("--data-dir={}", config.data_dir().display());
    quoratectl::ok(&[
        "snapshot",
        "restore",
        &snapshot,
        &data_dir,
        &format!("--name={}", config.name),
        &format!("--initial-cluster={}={}", config.name, config.peer_url()),
        &format!("--initial-advertise-peer-urls={}", config.peer_url()),
    ]);
    let mut restored = Node::start(config);
    fill(&restored, "after", 1);
    restored.terminate();
    assert!(quoratectl::ok(&["check", &data_dir]).contains("store format: 2"));

    let printed = quoratectl::ok(&["to-etcd", &data_dir]);
    let (_, rest) = printed.split_once("--quota-backend-bytes=").expect(&printed);
    let quota: usize = rest.split(' ').next().unwrap().parse().unwrap();
    let plain = VALUES_ABOVE_QUOTA * VALUE_BYTES;
    assert!((plain..2 * plain).contains(&quota), "{printed}");
}
