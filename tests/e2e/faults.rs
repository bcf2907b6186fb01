//! Faults of the environment: a full disk, and a log output that blocks or is closed.

use std::path::Path;
use std::time::{Duration, Instant};

use quorate_kit::background::handle;
use quorate_kit::cluster::LIMIT;
use quorate_kit::wait::{until, until_async};
use quorate_kit::{Cluster, Config, Node, Rpc, Stderr, latency, requires};
use quorate_types::proto::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse,
};
use tonic::Code;

use crate::mounts::{Tmpfs, fill_up};
use crate::quoratectl;
use crate::support::{COMPACT, DELETE, KEEP_HISTORY, TestDir, binary, config, get, noise, prefix, put, put_at};

/// On a full disk the node refuses only writes that need space. When there is space again, it accepts writes by itself
/// and still has all acknowledged data.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn disk_full_recovers_by_itself() {
    requires!(Mounts);
    let dir = TestDir::new();
    let _small = Tmpfs::mount(dir.path(), 320);
    fills_up_and_recovers(dir.path(), &dir.path().join("ballast")).await;
}

/// The volume has more than a tenth free, so only the room for tombstones makes it full.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_without_room_to_delete_its_keys_warns_and_refuses_writes() {
    const FREE_BYTES: u64 = 62 << 20;
    requires!(Mounts);
    let dir = TestDir::new();
    let _small = Tmpfs::mount(dir.path(), 580);
    let node = Node::start(Config::new(binary(), dir.path()));
    let rpc = node.rpc();
    for number in 0..900 {
        put_at(&rpc, format!("{number}{}", "k".repeat(100_000)), "").await;
    }
    let path = dir.path().join("ballast");
    let mut ballast = std::fs::File::create(&path).unwrap();
    let began = Instant::now();
    // The ballast also takes the space that a purge of the log frees meanwhile.
    let refusal = loop {
        assert!(began.elapsed() < LIMIT, "no refusal with a warning");
        let volume = rustix::fs::statvfs(dir.path()).unwrap();
        let excess = (volume.f_bavail * volume.f_frsize).saturating_sub(FREE_BYTES);
        std::io::Write::write_all(&mut ballast, &vec![0; excess as usize]).unwrap();
        match put(&rpc, "a", "1").await {
            Err(refusal) if node.log().contains("a volume is nearly full") => break refusal,
            _ => tokio::time::sleep(Duration::from_millis(100)).await,
        }
    };
    assert_eq!(refusal.code(), Code::ResourceExhausted, "{refusal}");

    drop(ballast);
    std::fs::remove_file(path).unwrap();
    until_async("a put succeeds", LIMIT, async || put(&rpc, "a", "1").await.ok()).await;
}

/// Btrfs writes changed blocks to free space, so even overwriting fails on a full disk, unless the file has the flag
/// `NOCOW`. The directory here asks for compression, with which `NOCOW` is refused, so the node must turn it off.
#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn disk_full_recovers_by_itself_with_copy_on_write() {
    use crate::mounts::Image;
    use rustix::fs::{IFlags, ioctl_getflags, ioctl_setflags};

    requires!(Mounts);
    let dir = TestDir::new();
    let image = TestDir::new();
    let Some(_small) = Image::mount("btrfs", &image.path().join("btrfs"), dir.path(), 400) else {
        return quorate_kit::tools::skip("this kernel has no btrfs");
    };
    let node = dir.path().join("node");
    std::fs::create_dir(&node).unwrap();
    ioctl_setflags(std::fs::File::open(&node).unwrap(), IFlags::COMPRESSED).unwrap();
    fills_up_and_recovers(&node, &dir.path().join("ballast")).await;
    let member = Config::new(binary(), &node).data_dir().join("member");
    for file in ["store.redb", "wal/0000000000000001.wal"] {
        let flags = ioctl_getflags(std::fs::File::open(member.join(file)).unwrap()).unwrap();
        assert!(flags.contains(IFlags::NOCOW), "{file}: {flags:?}");
    }
}

async fn fills_up_and_recovers(dir: &Path, ballast: &Path) {
    let mut node = Node::start(Config::new(binary(), dir));
    let rpc = node.rpc();
    put_at(&rpc, "before", "1").await;
    let spared = put_at(&rpc, "spared", "1").await;
    fill_up(ballast);

    // The preallocated space of the log may hold some more writes.
    let mut acknowledged = 0u32;
    let refusal = loop {
        match put(&rpc, format!("full/{acknowledged}"), noise(200_000)).await {
            Ok(_) => acknowledged += 1,
            Err(status) => break status,
        }
        fill_up(ballast); // again, because the node may have freed some space
        // A count and not a time, because filling Btrfs takes seconds on a busy machine.
        assert!(acknowledged < 500, "the disk is full and {acknowledged} writes went on");
    };
    println!("{acknowledged} writes fitted, then {refusal}");
    node.assert_alive();
    assert_eq!(
        (refusal.code(), refusal.message()),
        (Code::ResourceExhausted, "etcdserver: mvcc: database space exceeded")
    );
    // Reads, and writes that free space, still succeed.
    for round in 0..5 {
        assert_eq!(get(&rpc, "before").await.unwrap().kvs.len(), 1, "reads go on");
        let delete = DeleteRangeRequest {
            key: if round == 0 { "spared".into() } else { "nothing".into() },
            ..DeleteRangeRequest::default()
        };
        let gone: DeleteRangeResponse = rpc.unary(DELETE, &delete).await.expect("deletes go on");
        assert_eq!(gone.deleted, i64::from(round == 0));
        fill_up(ballast);
    }
    let compact = CompactionRequest {
        revision: spared,
        physical: true,
    };
    let _: CompactionResponse = rpc.unary(COMPACT, &compact).await.expect("compaction goes on");
    assert!(get(&rpc, "spared").await.unwrap().kvs.is_empty());
    node.assert_alive();

    std::fs::remove_file(ballast).unwrap();
    let freed = Instant::now();
    while put(&rpc, "after", "1").await.is_err() {
        node.assert_alive();
        assert!(
            freed.elapsed() < Duration::from_secs(30),
            "no writes 30 s after there was room again"
        );
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    node.kill();
    node.restart();
    let rpc = node.rpc();
    for n in 0..acknowledged {
        assert_eq!(
            get(&rpc, format!("full/{n}")).await.unwrap().kvs.len(),
            1,
            "full/{n} was acknowledged"
        );
    }
    assert_eq!(get(&rpc, "after").await.unwrap().kvs.len(), 1);
    assert!(
        get(&rpc, "spared").await.unwrap().kvs.is_empty(),
        "deleted while the disk was full"
    );
}

/// Many large writes at the same time fill the disk. Each is acknowledged or refused, the process does not exit, and no
/// acknowledged write is lost.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_burst_at_the_end_of_the_disk_ends_nothing() {
    requires!(Mounts);
    const WRITES: usize = 50;
    const ROUNDS: usize = 4;
    let dir = TestDir::new();
    let small = Tmpfs::mount(dir.path(), 320);
    let ballast = dir.path().join("ballast");
    std::fs::write(&ballast, vec![0; 160 << 20]).unwrap();
    let mut node = Node::start(Config::new(binary(), dir.path()));
    let rpc = node.rpc();
    let mut acknowledged = Vec::new();
    let mut refused = 0;
    for round in 0..ROUNDS {
        let writes: Vec<_> = (0..WRITES)
            .map(|n| {
                let rpc = rpc.clone();
                let key = format!("burst/{round}/{n}");
                tokio::spawn(async move { (put(&rpc, key.clone(), noise(1 << 20)).await, key) })
            })
            .collect();
        for write in writes {
            let (done, key) = write.await.unwrap();
            match done {
                Ok(_) => acknowledged.push(key),
                Err(status) => {
                    assert_eq!(
                        (status.code(), status.message()),
                        (Code::ResourceExhausted, "etcdserver: mvcc: database space exceeded"),
                        "round {round}, {key}"
                    );
                    refused += 1;
                }
            }
        }
        node.assert_alive();
    }
    println!("{} writes fitted, {refused} were refused", acknowledged.len());
    assert!(
        !acknowledged.is_empty() && refused > 0,
        "the burst did not fill the disk"
    );
    std::fs::remove_file(&ballast).unwrap();
    until_async("writes to go on", Duration::from_secs(30), || async {
        put(&rpc, "after", "1").await.ok()
    })
    .await;
    node.kill();
    node.restart();
    let rpc = node.rpc();
    for key in &acknowledged {
        let got = get(&rpc, key.as_str()).await.unwrap();
        assert_eq!(got.kvs.len(), 1, "{key} was acknowledged");
    }
    node.assert_alive();
    drop(node);
    drop(small);
}

/// With more memory, the queued changes could exceed the store's reserve.
const LITTLE_MEMORY: &str = "--memory-limit=256MiB";

/// Fills the disk with keys below `0/` and `1/` in turn. Returns their value and their number.
async fn fill_with_keys(rpc: &Rpc) -> (String, usize) {
    let value = noise(500_000);
    let mut written = 0;
    while put(rpc, format!("{}/{written}", written % 2), value.clone())
        .await
        .is_ok()
    {
        written += 1;
    }
    (value, written)
}

async fn delete_and_compact(rpc: &Rpc, keys: &str) {
    let keys = prefix(keys);
    let delete = DeleteRangeRequest {
        key: keys.key,
        range_end: keys.range_end,
        ..DeleteRangeRequest::default()
    };
    let deleted: DeleteRangeResponse = rpc.unary(DELETE, &delete).await.unwrap();
    let compact = CompactionRequest {
        revision: deleted.header.unwrap().revision,
        physical: true,
    };
    let _: CompactionResponse = rpc.unary(COMPACT, &compact).await.unwrap();
}

/// The runbook's way out of a volume that the store of a sole member has filled.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_copy_of_a_stopped_member_borrows_the_reserve() {
    requires!(Mounts);
    let dir = TestDir::new();
    let config = Config::new(binary(), dir.path()).flag(LITTLE_MEMORY).flag(KEEP_HISTORY);
    let volume = config.data_dir();
    std::fs::create_dir(&volume).unwrap();
    let _small = Tmpfs::mount(&volume, 320);
    let mut node = Node::start(config);
    put_at(&node.rpc(), "kept", "value").await;
    let (value, _) = fill_with_keys(&node.rpc()).await;
    let data_dir = format!("--data-dir={}", volume.display());
    let reserve = volume.join("member/store.redb.reserve");
    let reserve_bytes = || std::fs::metadata(&reserve).unwrap().len();

    node.terminate();
    // The log may have given a segment back, into which a copy would fit.
    fill_up(&volume.join("ballast"));
    let before = reserve_bytes();
    let refusal = quoratectl::fails(&["defrag", &data_dir]);
    assert_eq!(refusal.matches("nothing was changed").count(), 1, "{refusal}");
    assert!(
        // The store may have grown by some pages when it was opened.
        before > 1 << 20 && reserve_bytes() >= before - (1 << 20),
        "{} of {before}",
        reserve_bytes()
    );

    node.restart();
    delete_and_compact(&node.rpc(), "0/").await;
    delete_and_compact(&node.rpc(), "1/").await;
    node.terminate();
    fill_up(&volume.join("more ballast"));
    quoratectl::ok(&["defrag", &data_dir]);
    node.restart();
    put_at(&node.rpc(), "after", value).await;
    assert_eq!(get(&node.rpc(), "kept").await.unwrap().kvs[0].value, "value");
}

/// The runbook's way out for a cluster. Half of the data stay, so no copy fits.
#[test]
fn members_that_have_filled_their_disks_are_replaced_in_turn() {
    requires!(Mounts);
    let dirs = [TestDir::new(), TestDir::new(), TestDir::new()];
    let _small = dirs.each_ref().map(|dir| Tmpfs::mount(dir.path(), 320));
    let data_dir = |member: usize| dirs[member % 3].path().join("data");
    let mut options = Cluster::of(&binary()).members(3).flag(LITTLE_MEMORY).flag(KEEP_HISTORY);
    for member in 0..6 {
        options = options.flag_of(member, &format!("--data-dir={}", data_dir(member).display()));
    }
    let mut cluster = options.start();
    let rpc = cluster[0].rpc();
    let (value, written) = handle().block_on(fill_with_keys(&rpc));
    handle().block_on(delete_and_compact(&rpc, "0/"));

    for member in 0..3 {
        cluster.remove(member);
        cluster[member].kill();
        std::fs::remove_dir_all(data_dir(member)).unwrap();
        cluster.grow();
        cluster.wait_equal();
    }
    let rpc = cluster[5].rpc();
    handle().block_on(put_at(&rpc, "after", value.clone()));
    for number in (1..written).step_by(2) {
        let found = handle().block_on(get(&rpc, format!("1/{number}"))).unwrap();
        assert!(found.kvs[0].value == value, "{number}");
    }
}

/// A snapshot would not fit on a follower that is as full.
#[test]
fn a_leader_with_a_full_store_keeps_the_entries_that_a_follower_lacks() {
    requires!(Mounts);
    let [volume, wal] = [TestDir::new(), TestDir::new()];
    let _small = Tmpfs::mount(volume.path(), 100);
    let mut cluster = Cluster::of(&binary())
        .members(3)
        .flag_of(0, &format!("--data-dir={}", volume.path().join("data").display()))
        .flag_of(0, &format!("--wal-dir={}", wal.path().join("wal").display()))
        .flag_of(0, "--leader-priority=2")
        .start();
    until("m0 to lead", LIMIT, || (cluster.leader() == Some(0)).then_some(()));
    cluster.wait_equal();
    cluster[2].terminate();
    fill_up(&volume.path().join("ballast"));
    let write = |rpc: &Rpc| handle().block_on(put(rpc, "key", noise(50_000)));
    let [full, other] = [cluster[0].rpc(), cluster[1].rpc()];
    until("m0 to be full", LIMIT, || write(&full).err());
    // For several commits of the store, and looks at the log.
    for _ in 0..30 {
        write(&other).unwrap();
        std::thread::sleep(Duration::from_millis(100));
    }
    cluster[2].restart();
    cluster.wait_equal();
    assert!(!cluster[0].log().contains("database snapshot"), "{}", cluster[0].log());
}

#[test]
fn a_leader_with_a_full_disk_hands_over_and_lags_until_it_has_space() {
    requires!(Mounts);
    let dir = TestDir::new();
    let _small = Tmpfs::mount(dir.path(), 500);
    let mut cluster = Cluster::of(&binary())
        .members(3)
        .flag_of(0, &format!("--data-dir={}", dir.path().join("data").display()))
        .flag_of(0, "--leader-priority=2")
        .start();
    until("m0 to lead", LIMIT, || (cluster.leader() == Some(0)).then_some(()));
    fill_up(&dir.path().join("ballast"));
    let rpc = cluster[1].rpc();
    // The full member uses up its reserve, and then its log.
    let has_paused = (0..400).any(|number| {
        until("a write at a member with space", LIMIT, || {
            handle().block_on(put(&rpc, format!("{number}"), noise(500_000))).ok()
        });
        cluster[0]
            .log()
            .contains("the log has no room for the leader's entries")
    });
    assert!(has_paused, "{}", cluster[0].tail());
    std::fs::remove_file(dir.path().join("ballast")).unwrap();
    cluster.wait_equal();
    assert_eq!(cluster.running().len(), 3);
    assert!(
        cluster[0]
            .log()
            .contains("this member's disk is full; transferring leadership")
    );
}

#[test]
fn a_leader_refuses_writes_that_would_end_its_full_followers() {
    requires!(Mounts);
    let dirs = [TestDir::new(), TestDir::new()];
    let _small = dirs.each_ref().map(|dir| Tmpfs::mount(dir.path(), 100));
    let data_dir = |dir: &TestDir| format!("--data-dir={}", dir.path().join("data").display());
    let mut cluster = Cluster::of(&binary())
        .members(3)
        .flag_of(0, "--leader-priority=2")
        .flag_of(1, &data_dir(&dirs[0]))
        .flag_of(2, &data_dir(&dirs[1]))
        .start();
    until("m0 to lead", LIMIT, || (cluster.leader() == Some(0)).then_some(()));
    let ballasts = dirs.each_ref().map(|dir| dir.path().join("ballast"));
    ballasts.iter().for_each(|ballast| fill_up(ballast));
    let rpc = cluster[0].rpc();
    let write = |number: usize| {
        // The leader probes its followers twice a second, and their logs must last until then.
        std::thread::sleep(Duration::from_millis(50));
        handle().block_on(put(&rpc, format!("{number}"), noise(50_000)))
    };
    let refusal = (0..1000).find_map(|number| write(number).err()).unwrap();
    assert_eq!(refusal.message(), "etcdserver: mvcc: database space exceeded");
    until("the leader to report it", LIMIT, || {
        let report = quorate_kit::http::get(cluster[0].address(), "/quorate/member").unwrap();
        report.text().contains("isFull").then_some(())
    });
    let delete = DeleteRangeRequest::single("0");
    let deleted: DeleteRangeResponse = handle().block_on(rpc.unary(DELETE, &delete)).unwrap();
    assert_eq!(deleted.deleted, 1);
    ballasts
        .iter()
        .for_each(|ballast| std::fs::remove_file(ballast).unwrap());
    until("writes to go on", LIMIT, || write(0).ok());
    cluster.wait_equal();
    assert_eq!(cluster.running().len(), 3);
}

/// A log output that blocks delays neither reads nor writes (etcd#22214), and one that is closed does not end the
/// process.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blocked_log_sink_does_not_block_reads() {
    let (mut config, _dir) = config();
    config.stderr = Stderr::UnreadPipe;
    config.extra.push("--log-level=debug".to_owned());
    if config.binary.is_34() {
        config.extra.push("--log-outputs=stderr".to_owned());
    }
    let mut node = Node::start(config);
    let rpc = node.rpc();
    put_at(&rpc, "a", "1").await;
    node.fill_log_pipe();
    serve_for_a_while(&mut node, "with a blocked log output").await;
    node.close_log_pipe();
    serve_for_a_while(&mut node, "with a closed log output").await;
    let (_, took) = node.terminate();
    latency::record("shutdown with a closed log output", took, Duration::from_millis(1_500));
}

/// Sends requests that make the server log something, and asserts that each is served within 3 s.
async fn serve_for_a_while(node: &mut Node, when: &str) {
    let address = node.address();
    for round in 0..30 {
        let rpc = node.rpc();
        let asked = async {
            let revision = put_at(&rpc, "a", round.to_string()).await;
            assert_eq!(get(&rpc, "a").await.unwrap().kvs.len(), 1);
            let _: CompactionResponse = rpc
                .unary(
                    COMPACT,
                    &CompactionRequest {
                        revision,
                        physical: false,
                    },
                )
                .await
                .unwrap();
        };
        let responded = tokio::time::timeout(Duration::from_secs(3), asked).await;
        assert!(responded.is_ok(), "no response within 3 s {when}, round {round}");
        // The server refuses this request, which it logs too.
        let _ = quorate_kit::http::request(address, "GARBAGE", "/", &[], b"");
    }
    let health = quorate_kit::http::get(address, "/health").map(|response| response.status);
    assert_eq!(health.unwrap(), 200, "{when}");
    node.assert_alive();
}

/// A node that is killed while the disk is full starts again on the full disk and serves reads.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_start_on_a_full_disk_serves() {
    requires!(Mounts);
    let dir = TestDir::new();
    let small = Tmpfs::mount(dir.path(), 160);
    let log = TestDir::new();
    let mut config = Config::new(binary(), log.path());
    config
        .extra
        .push(format!("--data-dir={}", dir.path().join("data").display()));
    let mut node = Node::start(config);
    let rpc = node.rpc();
    put_at(&rpc, "a", "1").await;
    let writes: Vec<_> = (0..200)
        .map(|n| {
            let rpc = rpc.clone();
            tokio::spawn(async move { put(&rpc, format!("burst/{n}"), noise(1 << 20)).await.is_ok() })
        })
        .collect();
    for write in writes {
        write.await.unwrap();
    }
    fill_up(&dir.path().join("ballast"));
    node.kill();
    node.relaunch();
    until_async("the node to serve", Duration::from_secs(20), || async {
        get(&node.rpc(), "a").await.is_ok().then_some(())
    })
    .await;
    drop(node);
    drop(small);
}
