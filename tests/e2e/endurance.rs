//! Load on the v3 API, the v2 API and the gateway, with one fault in each round. Every round's histories are checked.
//! At the end, memory, descriptors and files must have levelled off.
//!
//! `QUORATE_ENDURANCE_SECS` sets the duration, and `benches/endurance` runs an hour. Member 0 is paused and cut off but
//! never restarted, because a restart would hide a leak.

mod churn;
mod counter;

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use quorate_kit::{Cluster, Load, Node, requires};

use crate::concurrency;
use crate::support::{binary, from_env};
use churn::Churn;
use counter::{Api, Counter};

const ROUNDS_MIN: usize = 6;
const ROUND_MAX: Duration = Duration::from_secs(20);
const MIB: u64 = 1 << 20;

/// What is measured after each round, and by how much it may still grow besides a tenth. The log grows by whole
/// segments.
const GAUGES: [(&str, u64); 4] = [
    ("anonymous bytes", 12 * MIB),
    ("descriptors", 16),
    ("bytes of the store", 16 * MIB),
    ("bytes of the data directory", 80 * MIB),
];

#[test]
fn resources_level_off_under_faults() {
    requires!(Procfs);
    let _permit = concurrency::shared();
    let duration = Duration::from_secs(from_env("QUORATE_ENDURANCE_SECS", 6));
    let round = (duration / ROUNDS_MIN as u32).min(ROUND_MAX);
    let mut cluster = Cluster::of(&binary())
        .members(3)
        .with_peer_tls()
        .with_links()
        .flag("--enable-v2=true")
        .start();
    let began = Instant::now();
    let mut samples = Vec::new();
    while samples.len() < ROUNDS_MIN || began.elapsed() < duration {
        let load = Load::on(&cluster)
            .kubernetes()
            .clients(6)
            .watchers(3)
            .thinking(Duration::from_millis(40))
            .start();
        let counters = [Api::V2, Api::Gateway].map(|api| Counter::start(&cluster, api));
        let churn = Churn::start(&cluster);
        sleep(round / 2);
        fault(&mut cluster, samples.len(), (round / 4).min(Duration::from_secs(3)));
        sleep(round / 4);
        let record = load.finish();
        record.check();
        let [v2, gateway] = counters.map(Counter::check);
        let churned = churn.finish();
        cluster.wait_equal();
        let sample = measure(&cluster[0]);
        let seconds = began.elapsed().as_secs();
        let v3 = record.responded();
        println!("{seconds} s: checked {v3} v3, {v2} v2, {gateway} gateway; churned {churned}; {sample:?}");
        samples.push(sample);
    }
    let [middle, last] = [1, 2].map(|third| &samples[samples.len() * third / 3..samples.len() * (third + 1) / 3]);
    for (at, (name, slack)) in GAUGES.into_iter().enumerate() {
        let [before, after] = [middle, last].map(|part| part.iter().map(|sample| sample[at]).max().unwrap());
        println!("{name}: at most {before} in the middle third, {after} in the last");
        assert!(after <= before + before / 10 + slack, "{name} keep growing");
    }
}

/// Causes the round's fault, ends it after `length`, and waits until the cluster has a leader again.
fn fault(cluster: &mut Cluster, round: usize, length: Duration) {
    let leader = cluster.wait_leader();
    let restarted = if leader == 0 { 1 + round % 2 } else { leader };
    match round % 6 {
        0 => cluster[restarted].kill(),
        1 => cluster[leader].pause(),
        2 => cluster.links().isolate(leader),
        3 => drop(cluster[restarted].terminate()),
        4 => cluster.links().mute(leader),
        _ => cluster.links().reset(0, restarted),
    }
    sleep(length);
    cluster.links().heal_all();
    if cluster[leader].is_paused() {
        cluster[leader].resume();
    }
    cluster.start_all();
    cluster.wait_leader();
}

/// The values of [`GAUGES`].
fn measure(node: &Node) -> [u64; 4] {
    let descriptors = fs::read_dir(format!("/proc/{}/fd", node.pid().as_raw_nonzero()));
    let dir = node.config.data_dir();
    [
        node.anonymous_bytes(),
        descriptors.unwrap().count() as u64,
        allocated(&dir.join("member/store.redb")),
        allocated(&dir),
    ]
}

/// A file that is removed meanwhile counts as empty.
fn allocated(path: &Path) -> u64 {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| allocated(&entry.path())).sum(),
        Err(_) => fs::metadata(path).map_or(0, |stat| stat.blocks() * 512),
    }
}
