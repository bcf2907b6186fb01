//! Members with default settings on volumes that are far smaller than their quota.

use quorate_kit::requires;
use quorate_types::proto::etcdserverpb::{DefragmentRequest, DefragmentResponse};

use super::*;
use crate::mounts::{Image, Tmpfs, fill_up};
use crate::support::TestDir;

fn reserve_mib(node: &Node) -> u64 {
    let reserve = node.config.data_dir().join("member/store.redb.reserve");
    std::fs::metadata(reserve).unwrap().len() >> 20
}

/// Whether the reserve is whole, and a segment of the log fits beside it.
fn has_room(node: &Node) -> bool {
    let volume = rustix::fs::statvfs(node.config.data_dir()).unwrap();
    reserve_mib(node) == 64 && volume.f_bavail * volume.f_frsize >= 16 << 20
}

#[test]
fn two_members_rewrite_more_than_their_small_volumes_hold() {
    requires!(Mounts);
    let dirs = [TestDir::new(), TestDir::new()];
    let _small = dirs.each_ref().map(|dir| Tmpfs::mount(dir.path(), 256));
    let data_dir = |dir: &TestDir| format!("--data-dir={}", dir.path().join("data").display());
    let options = Cluster::of(&binary()).members(2).flag("--memory-limit=128MiB");
    let options = options.flag_of(0, &data_dir(&dirs[0])).flag_of(1, &data_dir(&dirs[1]));
    let mut cluster = options.start();
    cluster.wait_leader();
    for number in 0..600 {
        let rpc = cluster[number % 2].rpc();
        wait_for(async move { put_at(&rpc, format!("{}", number % 20), noise(500_000)).await });
    }
    cluster.wait_equal();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_volume_takes_writes_again_after_a_delete_alone() {
    requires!(Mounts);
    let dir = TestDir::new();
    let _small = Tmpfs::mount(dir.path(), 160);
    let node = Node::start(Config::new(binary(), dir.path()).flag("--memory-limit=128MiB"));
    let rpc = node.rpc();
    fill(&rpc, 500_000).await;
    // Otherwise the copy could take what the log has just freed.
    fill_up(&dir.path().join("ballast"));
    delete_all(&rpc, "live/").await;
    until_async("a write", LIMIT, async || put(&rpc, "after", "1").await.ok()).await;
    until("the volume to get its space back", LIMIT, || {
        has_room(&node).then_some(())
    });
}

/// What stays is too large for a copy in the reserve, so the file must give its free pages back without one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_small_full_volume_takes_writes_again_after_a_partial_delete() {
    requires!(Mounts);
    let dir = TestDir::new();
    let _small = Tmpfs::mount(dir.path(), 256);
    let node = Node::start(Config::new(binary(), dir.path()).flag("--memory-limit=128MiB"));
    let rpc = node.rpc();
    for (prefix, keys) in [("gone", 100), ("kept", 140)] {
        for number in 0..keys {
            put_at(&rpc, format!("{prefix}/{number}"), noise(500_000)).await;
        }
    }
    // The ballast also takes the space that a purge of the log frees meanwhile.
    until_async("a refusal", LIMIT, async || {
        fill_up(&dir.path().join("ballast"));
        put(&rpc, "more", noise(500_000)).await.err()
    })
    .await;
    delete_all(&rpc, "gone/").await;
    until_async("a write", LIMIT, async || put(&rpc, "after", "1").await.ok()).await;
    until("the volume to get its space back", LIMIT, || {
        has_room(&node).then_some(())
    });
}

/// ext4 does not report the last free blocks, which only root may use.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_volume_takes_writes_again_after_a_small_delete() {
    requires!(Mounts, program("mkfs.ext4"));
    let [dir, output] = [TestDir::new(), TestDir::new()];
    let _small = Image::mount("ext4", &output.path().join("ext4"), dir.path(), 160).unwrap();
    let data_dir = format!("--data-dir={}", dir.path().join("data").display());
    let mut node = Node::start(Config::new(binary(), output.path()).flag(&data_dir));
    for number in 0..6 {
        put_at(&node.rpc(), format!("gone/{number}"), noise(150_000)).await;
    }
    node.terminate();
    // The volume lacks a third of what the delete frees, and the reserve far more.
    fill_up(&dir.path().join("ballast"));
    let reserve = dir.path().join("data/member/store.redb.reserve");
    let reserve = std::fs::File::options().write(true).open(reserve).unwrap();
    reserve.set_len(60 << 20).unwrap();
    std::fs::write(dir.path().join("more ballast"), noise(300_000)).unwrap();
    node.restart();
    let rpc = node.rpc();
    assert_eq!(put(&rpc, "before", "1").await.unwrap_err().message(), NO_SPACE);
    delete_all(&rpc, "gone/").await;
    until_async("a write", LIMIT, async || put(&rpc, "after", "1").await.ok()).await;
}

/// Each removed row lies between rows that stay, so its removal rewrites two leaves.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_compaction_of_scattered_rows_ends_on_a_full_volume() {
    requires!(Mounts);
    let dir = TestDir::new();
    let _small = Tmpfs::mount(dir.path(), 400);
    let node = Node::start(Config::new(binary(), dir.path()).flag(KEEP_HISTORY));
    let rpc = node.rpc();
    let record = noise(3000);
    for batch in 0..480 {
        let pairs = |number| {
            let newest = (format!("newest/{number}"), batch.to_string());
            [(format!("record/{batch}/{number}"), record.clone()), newest]
        };
        put_all(&rpc, (0..64).flat_map(pairs)).await;
    }
    // The ballast also takes the space that a purge of the log frees meanwhile.
    until_async("a refusal", LIMIT, async || {
        fill_up(&dir.path().join("ballast"));
        put(&rpc, "more", noise(100_000)).await.err()
    })
    .await;
    let compact = CompactionRequest {
        revision: get(&rpc, "none").await.unwrap().header.unwrap().revision,
        physical: true,
    };
    rpc.unary::<CompactionResponse>(COMPACT, &compact).await.unwrap();
    assert!(!node.log().contains("reserve is used up"));
}

/// `cp` shares the blocks of the log with the copy, so overwriting them takes free space.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_with_shared_blocks_draws_on_the_reserve() {
    requires!(Mounts, program("mkfs.xfs"));
    let [dir, image] = [TestDir::new(), TestDir::new()];
    let Some(_small) = Image::mount("xfs", &image.path().join("xfs"), dir.path(), 320) else {
        return quorate_kit::tools::skip("this kernel has no XFS");
    };
    let mut node = Node::start(Config::new(binary(), dir.path()));
    let rpc = node.rpc();
    put_at(&rpc, "kept", "1").await;
    let mut copy = std::process::Command::new("cp");
    copy.args(["-a", "--reflink=always"])
        .arg(node.config.data_dir().join("member/wal"));
    assert!(copy.arg(dir.path().join("copy")).status().unwrap().success());
    fill_up(&dir.path().join("ballast"));
    fill(&rpc, 30_000).await;
    delete_all(&rpc, "live/").await;
    assert_eq!(get(&rpc, "kept").await.unwrap().kvs.len(), 1);
    node.assert_alive();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_defragmentation_draws_on_the_reserve_to_create_its_file() {
    requires!(Mounts, program("mkfs.xfs"));
    let [dir, image] = [TestDir::new(), TestDir::new()];
    let Some(_small) = Image::mount("xfs", &image.path().join("xfs"), dir.path(), 320) else {
        return quorate_kit::tools::skip("this kernel has no XFS");
    };
    let node = Node::start(Config::new(binary(), dir.path()));
    put_at(&node.rpc(), "kept", "1").await;
    let defragment = async || {
        let call = "/etcdserverpb.Maintenance/Defragment";
        node.rpc()
            .unary::<DefragmentResponse>(call, &DefragmentRequest {})
            .await
    };
    // It commits the store, so no commit draws on the reserve before the second one.
    defragment().await.unwrap();
    fill_up(&dir.path().join("ballast"));
    defragment().await.unwrap();
}

#[test]
fn a_member_starts_on_a_full_btrfs_volume() {
    requires!(Mounts, program("mkfs.btrfs"));
    let [dir, image] = [TestDir::new(), TestDir::new()];
    let Some(_small) = Image::mount("btrfs", &image.path().join("btrfs"), dir.path(), 320) else {
        return quorate_kit::tools::skip("this kernel has no btrfs");
    };
    // The member's output must not go to the full volume.
    let data_dir = format!("--data-dir={}", dir.path().join("data").display());
    let mut node = Node::start(Config::new(binary(), image.path()).flag(&data_dir));
    let rpc = node.rpc();
    wait_for(async move { put_at(&rpc, "kept", "1").await });
    node.terminate();
    fill_up(&dir.path().join("ballast"));
    node.restart();
    let rpc = node.rpc();
    assert_eq!(wait_for(async move { get(&rpc, "kept").await }).unwrap().kvs.len(), 1);
}
