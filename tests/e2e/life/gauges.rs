//! Memory, descriptors and files must level off under a steady load with faults.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, Instant};

use super::Life;
use crate::support::from_env;

/// The environment variable with the seconds for which the drill measures.
pub const DURATION: &str = "QUORATE_STEADY_SECS";
const MIB: u64 = 1 << 20;
const SAMPLES: u32 = 30;

/// What is measured, and by how much it may still grow besides a tenth. The log grows by whole segments.
const GAUGES: [(&str, u64); 4] = [
    ("anonymous bytes", 12 * MIB),
    ("descriptors", 16),
    ("bytes of the store", 16 * MIB),
    ("bytes of the data directory", 80 * MIB),
];

impl Life {
    /// The measured member is cut off but never restarted, because a restart would hide a leak.
    pub(super) fn level_off(&mut self) {
        const MEASURED: usize = 0;
        let duration = Duration::from_secs(from_env(DURATION, 0));
        self.main.faults.spared = Some(MEASURED);
        let began = Instant::now();
        let mut samples = Vec::new();
        for _ in 0..SAMPLES {
            self.pass(duration / SAMPLES);
            let node = &self.main.cluster[MEASURED];
            let dir = self.main.data_dir(MEASURED);
            let store = allocated(&dir.join("member/store.redb"));
            let sample = [node.anonymous_bytes(), node.descriptors(), store, allocated(&dir)];
            println!("{:.0?}: {sample:?}", began.elapsed());
            samples.push(sample);
        }
        let thirds: Vec<_> = samples.chunks(samples.len() / 3).collect();
        for (at, (name, slack)) in GAUGES.into_iter().enumerate() {
            let [before, after] =
                [thirds[1], thirds[2]].map(|part| part.iter().map(|sample| sample[at]).max().unwrap());
            println!("{name}: at most {before} in the middle third, {after} in the last");
            assert!(after <= before + before / 10 + slack, "{name} keep growing");
        }
    }
}

/// A file that is removed meanwhile counts as empty.
fn allocated(path: &Path) -> u64 {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| allocated(&entry.path())).sum(),
        Err(_) => fs::metadata(path).map_or(0, |stat| stat.blocks() * 512),
    }
}
