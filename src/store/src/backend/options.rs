//! Settings of the backend: commit interval, cache size and disk reserve.

use std::sync::Arc;
use std::time::Duration;

use super::observer::Observer;

#[derive(Clone)]
pub struct Options {
    /// The longest time that a change waits for the next commit. Default 30 s. A commit costs a dozen operations of the
    /// device however small it is, and only the next start gains from it.
    pub commit_interval: Duration,
    /// A commit starts as soon as this much is queued, of which records count an eighth. Default 8 MiB. redb buffers
    /// writes in half of its cache: pages that do not fit are written early, and read again for their checksums within
    /// the same commit. From 8 GiB in use on, a commit has this much for each 4 GiB.
    pub commit_bytes: usize,
    /// [`Backend::push`] blocks while this much is not durable. Default 256 MiB. Admission control should refuse writes
    /// long before.
    pub pending_bytes_max: usize,
    /// Size of redb's page cache. Default 32 MiB.
    pub cache_bytes: usize,
    /// Memory for what hashes need to know of the rows. Default 8 MiB.
    pub digest_bytes: usize,
    /// How much of a file is read into the kernel's page cache when the store begins to use it. Default: nothing.
    pub warm_bytes: u64,
    /// How much of a new file is written through the page cache, so that nobody has to read it back. Default: nothing.
    pub cached_bytes: u64,
    /// Space kept allocated beside the file, to be used when the disk is full. Default 64 MiB.
    pub reserve_bytes: u64,
    /// Read the whole file when it is opened, and refuse it if any of its pages is corrupt. Default false: pages are
    /// checked when they are read.
    pub check_all: bool,
    pub observer: Arc<dyn Observer>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            commit_interval: Duration::from_secs(30),
            commit_bytes: 8 << 20,
            pending_bytes_max: 256 << 20,
            cache_bytes: 32 << 20,
            digest_bytes: 8 << 20,
            warm_bytes: 0,
            cached_bytes: 0,
            reserve_bytes: 64 << 20,
            check_all: false,
            observer: Arc::new(()),
        }
    }
}
