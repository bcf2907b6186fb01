//! Members that repair corrupt files by themselves, in a cluster with default settings.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use quorate_kit::background::wait_for;
use quorate_kit::rpc::Bidi;
use quorate_kit::volume::Volume;
use quorate_kit::wait::until;
use quorate_kit::{Cluster, Node, http, requires};
use quorate_types::proto::etcdserverpb::watch_request::RequestUnion;
use quorate_types::proto::etcdserverpb::{
    CompactionRequest, CompactionResponse, RangeRequest, RangeResponse, WatchCreateRequest, WatchRequest, WatchResponse,
};
use tonic::{Code, Status};

use super::{members, others, query};
use crate::auto::{WAIT_TIMEOUT, wait_for_log};
use crate::mounts::{Tmpfs, fill_up};
use crate::support::{TestDir, WATCH, noise};

/// The start reads all keys, and no value.
const KEY: &str = "needle-in-a-haystack";
const VALUE: &str = "the value that will be corrupted";

const COPIED: &str = "took a copy of a peer's data";
const DISCARDED: &str = "discarded the corrupt store";

fn file(node: &Node, name: &str) -> PathBuf {
    node.config.data_dir().join("member").join(name)
}

/// Changes one bit wherever `text` is in the file, which may be in use.
fn flip(path: &Path, text: &str) {
    let places = until("the text to be in the file", WAIT_TIMEOUT, || {
        let bytes = fs::read(path).unwrap();
        let places = Vec::from_iter(memchr::memmem::find_iter(&bytes, text));
        (!places.is_empty()).then_some(places)
    });
    let file = File::options().write(true).open(path).unwrap();
    for at in places {
        file.write_all_at(&[text.as_bytes()[0] ^ 1], at as u64).unwrap();
    }
}

fn put(cluster: &Cluster, at: usize, key: &str, value: &str) -> i64 {
    let (client, key, value) = (cluster.client_of(&[at]), key.to_owned(), value.to_owned());
    let response = wait_for(async move { client.put(key, value).await });
    response.unwrap().header.unwrap().revision
}

fn get(node: &Node, key: &'static str) -> Result<String, Status> {
    let request = RangeRequest {
        key: key.into(),
        ..Default::default()
    };
    let response: RangeResponse = query(&node.rpc(), "/etcdserverpb.KV/Range", &request)?;
    Ok(String::from_utf8(response.kvs[0].value.to_vec()).unwrap())
}

/// Watches [`KEY`] with previous values.
fn watch(node: &Node, start_revision: i64) -> Bidi {
    let create = WatchCreateRequest {
        key: KEY.into(),
        start_revision,
        prev_kv: true,
        ..Default::default()
    };
    let (rpc, request_union) = (node.rpc(), Some(RequestUnion::CreateRequest(create)));
    wait_for(async move {
        let mut watch = rpc.bidi(WATCH, &WatchRequest { request_union }).await.unwrap();
        assert!(
            watch
                .next::<WatchResponse>(WAIT_TIMEOUT)
                .await
                .unwrap()
                .unwrap()
                .created
        );
        watch
    })
}

/// The long values keep later commits away from the page of [`VALUE`].
fn filled(size: usize) -> Cluster {
    fill(members(size).start())
}

fn fill(mut cluster: Cluster) -> Cluster {
    put(&cluster, 0, "before", &noise(20_000));
    put(&cluster, 0, KEY, VALUE);
    put(&cluster, 0, "neighbour", "intact");
    put(&cluster, 0, "after", &noise(20_000));
    cluster.wait_equal();
    cluster
}

/// Starts a member whose store has a flipped bit in `text`, and does not wait for it.
fn restart_corrupt(node: &mut Node, text: &str) {
    node.terminate();
    flip(&file(node, "store.redb"), text);
    node.relaunch();
}

fn wait_whole(node: &mut Node) {
    until("the value", WAIT_TIMEOUT, || {
        node.assert_alive();
        get(node, KEY).ok().map(|value| assert_eq!(value, VALUE))
    });
}

#[test]
fn a_member_that_cannot_open_its_store_takes_a_copy() {
    let mut cluster = filled(3);
    restart_corrupt(&mut cluster[1], KEY);
    wait_whole(&mut cluster[1]);
    cluster[1].terminate();
    fs::write(file(&cluster[1], "store.redb"), noise(100_000)).unwrap();
    cluster[1].relaunch();
    wait_whole(&mut cluster[1]);
    assert!(cluster[1].log().contains(COPIED));
    cluster.wait_equal();
}

/// The intact member can't lead, because it lacks the last write, which only the logs of the other two have.
#[test]
fn two_corrupt_members_keep_their_logs_and_copy_a_follower() {
    let mut cluster = filled(3);
    cluster[0].terminate();
    cluster.wait_leader_without(&[0]);
    put(&cluster, 1, "last", "acknowledged");
    for corrupt in [1, 2] {
        cluster[corrupt].terminate();
    }
    for corrupt in [1, 2] {
        flip(&file(&cluster[corrupt], "store.redb"), KEY);
        cluster[corrupt].relaunch();
    }
    cluster[0].relaunch();
    for member in 0..3 {
        wait_whole(&mut cluster[member]);
        assert_eq!(get(&cluster[member], "last").unwrap(), "acknowledged");
    }
}

/// The only peer sends no copy, because it has lost a value too.
#[test]
fn a_member_without_a_store_votes_and_keeps_its_file() {
    let mut cluster = filled(2);
    cluster[0].terminate();
    restart_corrupt(&mut cluster[1], KEY);
    flip(&file(&cluster[0], "store.redb"), VALUE);
    wait_for_log(&cluster[1], "it starts again with its log");
    let corrupt = fs::read(file(&cluster[1], "store.redb")).unwrap();
    cluster[0].restart();
    let revision = put(&cluster, 0, KEY, VALUE);
    assert!(get(&cluster[1], "neighbour").is_err());
    let probes = ["/livez", "/readyz"].map(|probe| http::get(cluster[1].address(), probe).unwrap().status);
    assert_eq!(probes, [200, 503]);
    assert!(fs::read(file(&cluster[1], "store.redb")).unwrap() == corrupt);

    compact(&cluster[0], revision);
    wait_whole(&mut cluster[1]);
}

fn compact(node: &Node, revision: i64) {
    let request = CompactionRequest {
        revision,
        physical: true,
    };
    let _: CompactionResponse = query(&node.rpc(), "/etcdserverpb.KV/Compact", &request).unwrap();
}

/// No client reads the corrupt bytes, and the caches have the right ones.
#[test]
fn the_scrub_finds_corruption_in_a_leaders_store_and_in_a_log() {
    let mut cluster = filled(3);
    let leader = cluster.wait_leader();
    let follower = others(&cluster, leader)[0];
    let segment = file(&cluster[follower], "wal/0000000000000001.wal");
    flip(&file(&cluster[leader], "store.redb"), VALUE);
    flip(&segment, VALUE);
    // A pass may have ended just before.
    until("both repairs", 2 * WAIT_TIMEOUT, || {
        (cluster[leader].log().contains(COPIED) && !segment.exists()).then_some(())
    });
    assert!(cluster[leader].log().contains("transferring leadership"));
    wait_whole(&mut cluster[leader]);
    cluster[follower].kill();
    cluster[follower].relaunch();
    wait_whole(&mut cluster[follower]);
}

#[test]
fn a_member_starts_with_a_corrupt_entry_that_it_has_applied_and_leads_a_follower_that_lacks_it() {
    let mut cluster = members(3).start();
    cluster[2].terminate();
    cluster.wait_leader_without(&[2]);
    put(&cluster, 0, KEY, VALUE);
    put(&cluster, 0, "later", "1");
    cluster[0].terminate();
    cluster[1].kill();
    let segment = file(&cluster[0], "wal/0000000000000001.wal");
    flip(&segment, VALUE);
    for member in [0, 2] {
        cluster[member].relaunch();
    }
    for member in [0, 2] {
        wait_whole(&mut cluster[member]);
    }
    assert!(cluster[0].log().contains("a segment of the log is corrupt"));
}

/// At a start, raft reads some entries to find the ends of the terms.
#[test]
fn a_member_starts_whichever_applied_entries_are_corrupt() {
    let mut cluster = members(1).start();
    for term in 1..=3 {
        for _ in 0..5 {
            put(&cluster, 0, KEY, VALUE);
        }
        cluster[0].terminate();
        if term == 3 {
            flip(&file(&cluster[0], "wal/0000000000000001.wal"), VALUE);
        }
        cluster[0].restart();
    }
    assert_eq!(get(&cluster[0], KEY).unwrap(), VALUE);
}

#[test]
fn a_corrupt_member_turns_clients_away_and_makes_room_for_its_copy() {
    requires!(Mounts);
    // The log is elsewhere, because a purge would make room.
    let [dir, log] = [TestDir::new(), TestDir::new()];
    let _small = Tmpfs::mount(dir.path(), 200);
    let data = dir.path().join("data");
    let options = members(3).flag_of(2, &format!("--data-dir={}", data.display()));
    let options = options.flag_of(2, &format!("--wal-dir={}/wal", log.path().display()));
    let mut cluster = fill(options.start());
    for number in 0..24 {
        put(&cluster, 0, &format!("large/{number}"), &noise(1_000_000));
    }
    cluster.wait_equal();
    cluster[2].terminate();
    let ballast = dir.path().join("ballast");
    fill_up(&ballast);
    let ballast = File::options().write(true).open(ballast).unwrap();
    ballast.set_len(ballast.metadata().unwrap().len() - (18 << 20)).unwrap();
    flip(&data.join("member/store.redb"), VALUE);
    // Without a second intact member, it must keep its file.
    cluster[1].terminate();
    cluster[2].restart();
    until("a read to be turned away", WAIT_TIMEOUT, || {
        (get(&cluster[2], KEY).unwrap_err().message() == "there is no connection available").then_some(())
    });
    assert_eq!(http::get(cluster[2].address(), "/readyz").unwrap().status, 503);
    wait_for_log(&cluster[2], "failed to receive a snapshot");
    assert!(!cluster[2].log().contains(DISCARDED));

    cluster[1].restart();
    wait_for_log(&cluster[2], DISCARDED);
    wait_whole(&mut cluster[2]);
}

/// The bits flip in the image below the file system, so the page cache keeps the right bytes until the volume is gone.
#[test]
fn a_sole_member_rewrites_what_is_corrupt_only_on_the_device() {
    requires!(Mounts);
    let dir = TestDir::new();
    let volume = Volume::create(dir.path(), 160 << 20).unwrap();
    let data = volume.path.join("data");
    let mut cluster = fill(members(1).flag(&format!("--data-dir={}", data.display())).start());
    // A restart commits the store.
    cluster[0].terminate();
    cluster[0].restart();
    flip(&dir.path().join("volume.img"), VALUE);
    let segment = data.join("member/wal/0000000000000001.wal");
    until("both repairs", 4 * WAIT_TIMEOUT, || {
        (cluster[0].log().contains("finished defragment") && !segment.exists()).then_some(())
    });
    cluster[0].terminate();
    let store = File::open(data.join("member/store.redb")).unwrap();
    quorate_os::fs::evict_from_cache(&store).unwrap();
    cluster[0].restart();
    assert_eq!(get(&cluster[0], KEY).unwrap(), VALUE);
}

#[test]
fn a_sole_member_names_a_lost_value_and_serves_the_others() {
    let mut cluster = filled(1);
    restart_corrupt(&mut cluster[0], VALUE);
    cluster[0].wait_ready();
    assert_eq!(get(&cluster[0], KEY).unwrap_err().code(), Code::DataLoss);
    assert_eq!(get(&cluster[0], "neighbour").unwrap(), "intact");
    wait_for_log(&cluster[0], &format!("the current value of \\\"{KEY}\\\""));

    let status = crate::quoratectl::fails(&["status", &format!("--endpoints={}", cluster.endpoints())]);
    assert!(status.contains("corrupt"), "{status}");
    let mut from_start = watch(&cluster[0], 1);
    let mut live = watch(&cluster[0], 0);
    let revision = put(&cluster, 0, KEY, VALUE);
    wait_for(async move {
        let cancelled: WatchResponse = from_start.next(WAIT_TIMEOUT).await.unwrap().unwrap();
        assert!(cancelled.compact_revision >= revision, "{cancelled:?}");
        let without_prev: WatchResponse = live.next(WAIT_TIMEOUT).await.unwrap().unwrap();
        assert_eq!(without_prev.compact_revision, revision + 1, "{without_prev:?}");
    });

    compact(&cluster[0], revision);
    wait_for_log(&cluster[0], "this member's store is whole again");
    wait_whole(&mut cluster[0]);
}

#[test]
fn a_flipped_bit_in_the_number_of_starts_is_no_rollback() {
    let mut cluster = filled(3);
    // The next number is random, so one start could pass by chance.
    for _ in 0..4 {
        cluster[1].terminate();
        let boot = file(&cluster[1], "boot");
        let text = fs::read_to_string(&boot).unwrap();
        let newest = text.split(['\n', '\0']).max().unwrap();
        flip(&boot, newest);
        cluster[1].restart();
    }
    wait_whole(&mut cluster[1]);
}
