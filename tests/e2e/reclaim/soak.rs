//! Three members with default flags, 64 MiB of memory and volumes of 512 MiB get no care. Clients rewrite 50 MB all the time
//! and never compact, readers stall, and bits flip in the members' files.
//!
//! `QUORATE_SOAK_MINUTES` sets the duration, and `QUORATE_SEED` the flips. With `QUORATE_UNDER_TEST`, etcd gets the same.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use quorate_kit::volume::Volume;
use quorate_kit::{Client, MemoryGroup, Node, background, requires};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use tokio::time::{MissedTickBehavior, interval};

use super::*;
use crate::support::{TestDir, from_env};

const WRITERS: usize = 5;
const KEYS_OF_A_WRITER: usize = 1000;
const VALUE_BYTES: usize = 10_000;
/// Together, the writers put 2 MB a second.
const WRITE_INTERVAL: Duration = Duration::from_millis(25);
const STALL_INTERVAL_SECS: u64 = 20;
const FLIP_INTERVAL_SECS: u64 = 120;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(7);

#[derive(Default)]
struct Tally {
    writes: u64,
    errors: Vec<String>,
    acknowledged_at: Option<Instant>,
    longest_pause: Duration,
}

fn key(writer: usize, number: usize) -> String {
    format!("live/{writer}/{number:04}")
}

fn value(round: u64) -> String {
    format!("{round:010}{}", noise(VALUE_BYTES - 10))
}

/// Rewrites its keys in rounds. Before each write, it checks that the key has the last acknowledged value or a later one.
async fn write(client: Client, writer: usize, tally: Arc<Mutex<Tally>>, is_over: Arc<AtomicBool>) {
    let mut ticks = interval(WRITE_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut acknowledged = [None; KEYS_OF_A_WRITER];
    for round in 0.. {
        let is_last = is_over.load(Ordering::Relaxed);
        for (number, last) in acknowledged.iter_mut().enumerate() {
            let key = key(writer, number);
            match (*last, client.get(key.clone()).await) {
                (None, _) => {}
                (Some(last), Ok(found)) => {
                    let is_from = |round| found.kvs.first().is_some_and(|pair| pair.value == value(round));
                    assert!((last..round).any(is_from), "{key} has lost the write of round {last}");
                }
                (Some(_), Err(error)) if is_last => panic!("{key} can't be read at the end: {error}"),
                (Some(_), Err(error)) => tally.lock().unwrap().errors.push(format!("get: {}", error.message())),
            }
            if is_over.load(Ordering::Relaxed) {
                continue;
            }
            ticks.tick().await;
            let written = client.put(key, value(round)).await;
            let mut tally = tally.lock().unwrap();
            if let Err(error) = written {
                tally.errors.push(format!("put: {}", error.message()));
                continue;
            }
            *last = Some(round);
            tally.writes += 1;
            let pause = tally.acknowledged_at.replace(Instant::now()).map(|at| at.elapsed());
            tally.longest_pause = tally.longest_pause.max(pause.unwrap_or_default());
        }
        if is_last {
            return;
        }
    }
}

/// Starts a list, a watch and a snapshot, and reads none of them. They last until the result is dropped.
fn stall_readers(node: &Node) -> impl Send + use<> {
    let list = prefix("live/");
    let create = WatchCreateRequest {
        key: list.key.clone(),
        range_end: list.range_end.clone(),
        prev_kv: true,
        ..WatchCreateRequest::default()
    };
    let request_union = Some(RequestUnion::CreateRequest(create));
    let calls = [
        (RANGE, list.encode_to_vec()),
        (WATCH, WatchRequest { request_union }.encode_to_vec()),
        ("/etcdserverpb.Maintenance/Snapshot", Vec::new()),
    ];
    let windows = Windows {
        stream: 20_000,
        connection: 65_535,
    };
    let address = node.address();
    // A member that restarts for a repair may refuse them.
    wait_for(async move {
        let mut raw = Raw::connect(address, windows).await.ok()?;
        let mut open = Vec::new();
        for (path, request) in calls {
            open.push(raw.start(path, frame(&request), path != WATCH).await.ok()?);
        }
        Some((raw, open))
    })
}

/// Flips a random bit in the store or the log. Returns where.
fn flip_a_bit(data: &Path, rng: &mut StdRng) -> Option<String> {
    let is_data = |path: &PathBuf| {
        let name = path.file_name().unwrap().to_string_lossy();
        name == "store.redb" || name == "db" || name.ends_with(".wal")
    };
    let folders = ["member", "member/wal", "member/snap"].map(|folder| fs::read_dir(data.join(folder)));
    let entries = folders.into_iter().flatten().flatten().flatten();
    let files = Vec::from_iter(entries.map(|entry| entry.path()).filter(is_data));
    let blocks = |path: &PathBuf| path.metadata().map_or(0, |file| file.blocks());
    let path = files.choose_weighted(rng, blocks).ok()?;
    let file = File::options().read(true).write(true).open(path).ok()?;
    let at = rng.random_range(0..file.metadata().ok()?.len().max(1));
    let mut byte = [0];
    file.read_exact_at(&mut byte, at).ok()?;
    // A zero may be part of a hole or of unused space.
    (byte != [0]).then_some(())?;
    file.write_all_at(&[byte[0] ^ (1 << rng.random_range(0..8))], at).ok()?;
    Some(format!("byte {at} of {}", path.display()))
}

#[test]
#[ignore = "takes minutes, and needs the release build"]
fn a_cluster_with_default_flags_needs_no_care() {
    requires!(Mounts, MemoryLimit(64 << 20));
    let secs = 60 * from_env("QUORATE_SOAK_MINUTES", 5);
    let mut rng = StdRng::seed_from_u64(from_env("QUORATE_SEED", 1));
    let dirs = [(); 3].map(|()| TestDir::new());
    let volumes = dirs
        .each_ref()
        .map(|dir| Volume::create(dir.path(), 512 << 20).unwrap());
    let groups = [(); 3].map(|()| MemoryGroup::with_limit(64 << 20).unwrap());
    let mut cluster = Cluster::of(&binary()).members(3).prepare();
    for member in 0..3 {
        let config = &mut cluster[member].config;
        config.keeps_defaults = true;
        config.wrapper = groups[member].wrapper();
        config.extra = vec![format!("--data-dir={}/data", volumes[member].path.display())];
    }
    cluster.start_all();

    let tally = Arc::new(Mutex::new(Tally::default()));
    let is_over = Arc::new(AtomicBool::new(false));
    let start_writer = |writer| write(cluster.client(), writer, tally.clone(), is_over.clone());
    let writers = Vec::from_iter((0..WRITERS).map(|writer| background::handle().spawn(start_writer(writer))));
    let mut stalled = VecDeque::new();
    for second in 1..=secs {
        std::thread::sleep(Duration::from_secs(1));
        for member in 0..3 {
            assert!(cluster[member].is_running(), "m{member} has exited after {second} s");
        }
        let pause = tally.lock().unwrap().acknowledged_at.map(|at| at.elapsed());
        assert!(pause < Some(REQUEST_TIMEOUT), "writes have stopped after {second} s");
        assert!(
            !writers.iter().any(|writer| writer.is_finished()),
            "a writer has failed"
        );
        let member = rng.random_range(0..3);
        if second % STALL_INTERVAL_SECS == 0 {
            stalled.push_front(stall_readers(&cluster[member]));
            stalled.truncate(15);
        }
        if second % FLIP_INTERVAL_SECS == FLIP_INTERVAL_SECS / 2 {
            let data = volumes[member].path.join("data");
            let place = until("a byte in use", LIMIT, || flip_a_bit(&data, &mut rng));
            println!("{second} s: flipped a bit of m{member} in {place}");
        }
    }
    is_over.store(true, Ordering::Relaxed);
    writers.into_iter().for_each(|writer| wait_for(writer).unwrap());
    cluster.wait_equal();

    let tally = tally.lock().unwrap();
    let logs = Vec::from_iter((0..3).map(|member| cluster[member].log())).concat();
    for event in [
        "compacted old revisions",
        "ended a slow read",
        "took a copy of a peer's data",
        "a segment of the log is corrupt",
    ] {
        println!("{} times: {event}", logs.matches(event).count());
    }
    println!(
        "{} writes, longest pause {:.1?}, errors {:?}",
        tally.writes, tally.longest_pause, tally.errors
    );
    assert!(tally.longest_pause < REQUEST_TIMEOUT);
    assert!(!tally.errors.iter().any(|error| error.contains(NO_SPACE)));
}
