//! What compression means for the quota, and stores of format 1 beside the last release.

use std::fs::File;
use std::os::unix::fs::FileExt;

use quorate_kit::background::wait_for;
use quorate_kit::tools::{self, require};
use quorate_kit::{Binary, Cluster, Config, Node, cluster, wait};
use quorate_store::backend::disk::{FileLocation, Location};
use quorate_store::testing::rewrite_in_format_1;

use crate::cluster::snapshots::write_until_purged;
use crate::quoratectl;
use crate::support::{self, TestDir, binary, noise};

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

fn wait_format(node: &Node, expected: u8) {
    wait::until(&format!("format {expected}"), cluster::LIMIT, || {
        (format_of(node) == expected).then_some(())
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

/// It makes members of 0.5.0 rewrite their stores in format 1.
fn enable_downgrade(node: &Node) {
    let (is_enabled, printed) = downgrade(node, &["enable", "3.6"]);
    assert!(is_enabled, "{printed}");
}

fn replace(cluster: &mut Cluster, member: usize, release: &Binary) {
    cluster[member].terminate();
    cluster[member].config.binary = release.clone();
    cluster[member].restart();
    cluster.wait_leader();
}

fn hash(node: &Node) -> u64 {
    let endpoint = format!("--endpoints={}", node.config.client_url());
    let printed = quoratectl::ok(&["endpoint", "hashkv", "-w", "json", &endpoint]);
    let printed: serde_json::Value = serde_json::from_str(&printed).unwrap();
    printed[0]["HashKV"]["hash"].as_u64().unwrap()
}

#[test]
fn the_last_release_takes_back_a_store_that_was_raised() {
    let Some(old) = require(tools::LastRelease) else { return };
    let mut cluster = Cluster::of(&old).members(1).start();
    fill(&cluster[0], "old", 20);
    enable_downgrade(&cluster[0]);
    wait_format(&cluster[0], 1);
    let before = hash(&cluster[0]);

    replace(&mut cluster, 0, &binary());
    assert_eq!(hash(&cluster[0]), before);
    fill(&cluster[0], "new", 20);
    wait_format(&cluster[0], 2);
    let before = hash(&cluster[0]);

    replace(&mut cluster, 0, &old);
    // The rewrite checks its copy against the counters that it finds in the file.
    wait_format(&cluster[0], 1);
    assert_eq!(hash(&cluster[0]), before);
}

#[test]
fn snapshots_pass_to_and_from_a_member_of_the_last_release_in_format_1() {
    let Some(old) = require(tools::LastRelease) else { return };
    for [(sender, sender_format), (receiver, receiver_format)] in
        [[(old.clone(), 1), (binary(), 2)], [(binary(), 2), (old, 1)]]
    {
        let mut cluster = purging(&sender).members(1).election_ms(2000).start();
        enable_downgrade(&cluster[0]);
        wait_format(&cluster[0], sender_format);
        fill(&cluster[0], "values", 20);
        write_until_purged(&cluster, 0);
        let joined = cluster.add();
        cluster[joined].config.binary = receiver;
        cluster[joined].restart();
        cluster.wait_equal();
        wait_format(&cluster[joined], receiver_format);
        cluster.wait_equal();
    }
}

/// The pages of zeros are holes, so that file is much smaller than what the quota counts.
#[test]
fn an_upgraded_member_compresses_its_old_values_instead_of_raising_the_alarm() {
    for value in [noise(VALUE_BYTES / 10).repeat(10), "\0".repeat(VALUE_BYTES)] {
        let mut own = support::start();
        fill_with(&own.node, "large", VALUES_ABOVE_QUOTA, value);
        own.node.terminate();
        let file = FileLocation::new(&own.node.config.data_dir().join("member/store.redb"));
        rewrite_in_format_1(file.current().unwrap().unwrap()).unwrap();
        let data_dir = format!("--data-dir={}", own.node.config.data_dir().display());
        assert!(quoratectl::ok(&["check", &data_dir]).contains("store format: 1"));
        assert_eq!(format_of(&own.node), 1);

        own.node.config.extra.push(QUOTA.to_owned());
        own.node.restart();
        let endpoint = format!("--endpoints={}", own.node.config.client_url());
        wait::until("a write to succeed", cluster::LIMIT, || {
            let (is_written, _) = quoratectl::call_with_input(&["put", "after", "1", &endpoint], "");
            is_written.then_some(())
        });
        assert_eq!(quoratectl::ok(&["alarm", "list", &endpoint]).trim(), "");
    }
}

#[test]
fn an_upgraded_member_that_fails_to_compress_raises_the_alarm() {
    let mut own = support::start();
    // They don't shrink, so the alarm is due even if the copy begins before its obstacle is there.
    fill_with(&own.node, "large", 20, noise(VALUE_BYTES));
    own.node.terminate();
    let member = own.node.config.data_dir().join("member");
    let file = FileLocation::new(&member.join("store.redb"));
    rewrite_in_format_1(file.current().unwrap().unwrap()).unwrap();
    own.node.config.extra.push("--quota-backend-bytes=1Mi".to_owned());
    own.node.restart();
    let _ = std::fs::create_dir(member.join("store.redb.incoming"));
    let endpoint = format!("--endpoints={}", own.node.config.client_url());
    wait::until("the alarm", cluster::LIMIT, || {
        quoratectl::call_with_input(&["put", "after", "1", &endpoint], "");
        let alarms = quoratectl::ok(&["alarm", "list", &endpoint]);
        alarms.contains("NOSPACE").then_some(())
    });
}

#[test]
fn a_downgrade_and_migrate_leave_the_store_as_it_is() {
    let mut cluster = Cluster::of(&binary()).members(1).flag(QUOTA).start();
    fill(&cluster[0], "large", VALUES_ABOVE_QUOTA);
    enable_downgrade(&cluster[0]);
    assert_eq!(cluster.status(0).unwrap().storage_version, "3.6.0");
    cluster[0].terminate();
    let data_dir = cluster[0].config.data_dir();
    let store = || std::fs::read(data_dir.join("member/store.redb")).unwrap();
    let before = store();
    let flag = format!("--data-dir={}", data_dir.display());
    let printed = quoratectl::ok(&["migrate", &flag, "--target-version=3.6"]);
    assert!(
        printed.contains("needs no change") && printed.contains("0.4.0 or earlier, restore a snapshot"),
        "{printed}"
    );
    assert!(store() == before);
    assert_eq!(format_of(&cluster[0]), 2);
}

fn purging(release: &Binary) -> cluster::Options {
    Cluster::of(release)
        .flag("--snapshot-count=50")
        .flag("--snapshot-catchup-entries=10")
}

#[test]
fn data_that_fit_only_when_compressed_reach_a_new_member() {
    let mut cluster = purging(&binary()).members(1).flag(QUOTA).start();
    fill(&cluster[0], "large", VALUES_ABOVE_QUOTA);
    write_until_purged(&cluster, 0);
    let joined = cluster.grow();
    fill(&cluster[joined], "after", 1);
    cluster.wait_equal();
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
