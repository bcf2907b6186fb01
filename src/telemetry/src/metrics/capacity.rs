//! Metrics of what the member may use, so that an alert needs no exporter on its host: its volumes and its memory.

use parking_lot::Mutex;
use quorate_runtime::memory_plan::{self, Limit};
use quorate_runtime::metrics::{Kind, Page, Source, labels};
use std::path::PathBuf;

use quorate_config::Config;

pub struct Capacity {
    /// Each with the value of its label.
    directories: Vec<(&'static str, PathBuf)>,
    memory: Mutex<Limit>,
}

impl Capacity {
    pub fn new(config: &Config, memory: Limit) -> Self {
        let mut directories = vec![("data", config.data_dir.clone())];
        directories.extend(config.wal_dir.clone().map(|path| ("wal", path)));
        let memory = Mutex::new(memory);
        Self { directories, memory }
    }

    pub fn set_memory(&self, limit: Limit) {
        *self.memory.lock() = limit;
    }

    fn write_volumes(&self, page: &mut Page) {
        // A volume whose size is unknown is left out, because zero would mean that it is full.
        let volumes = self.directories.iter().filter_map(|(directory, path)| {
            let volume = rustix::fs::statvfs(path).ok().filter(|volume| volume.f_blocks > 0)?;
            Some((labels(&[("directory", directory)]), volume))
        });
        let volumes: Vec<_> = volumes.collect();
        if volumes.is_empty() {
            return;
        }
        let mut sizes = page.family(
            "quorate_volume_size_bytes",
            "Size of the file system that has the directory.",
            Kind::Gauge,
        );
        for (labels, volume) in &volumes {
            sizes.sample(labels, volume.f_blocks as f64 * volume.f_frsize as f64);
        }
        let mut available = page.family(
            "quorate_volume_available_bytes",
            "Free space of that file system, without the reserve for root.",
            Kind::Gauge,
        );
        for (labels, volume) in &volumes {
            available.sample(labels, volume.f_bavail as f64 * volume.f_frsize as f64);
        }
    }
}

impl Source for Capacity {
    fn write(&self, page: &mut Page) {
        self.write_volumes(page);
        let memory = *self.memory.lock();
        if memory.source != memory_plan::Source::Unknown {
            page.single(
                "quorate_memory_limit_bytes",
                "Memory that the process may use.",
                Kind::Gauge,
                memory.bytes as f64,
            );
        }
    }
}
