//! The state in memory that belongs to one backend file, shared by the applier and all readers.
//!
//! ```text
//!  Applier ─ the only writer ─┐            ┌─ Store, Store, Store …: readers
//!                             ▼            ▼
//!    mvcc: RwLock<index, compacted>   tables: RwLock<leases, members, …>
//!    backend: values by revision      revision, applied: published last
//! ```
//!
//! A reader takes the published revision and looks at nothing newer. So the writer may release the index lock in the
//! middle of a change, and need not hold it while it pushes rows to the backend: no reader sees what is not published.
//! The order of an apply is: index and tables, rows to the backend, revision, applied index, events.
//!
//! All of this belongs to one file and is one [`Shared`]. Installing a snapshot brings a new file and a new `Shared`,
//! and replaces the old one with a single pointer store. Reads that began before continue on the old index and file,
//! which are freed when the last of these reads ends.
//!
//! * [`load`] — loads the state of a file;
//! * [`new_file`] — the one file that may be written beside the current one;
//! * [`receive_snapshot`] — receives a snapshot into such a file; [`snapshot_index`] builds its index meanwhile;
//! * [`compare_rows`] — whether a snapshot contradicts the keys that it is to replace;
//! * [`journal`] — the changes of tables that feeds have yet to read;
//! * [`footprint`] — how much memory the state takes;
//! * [`hash_kv`] — hashes of compacted revisions, to compare members by; [`hash_rows`] — the same without a store;
//! * [`compaction_progress`] — how far the removal of compacted rows is, and who waits for it.

pub(crate) mod compaction_progress;
mod compare_rows;
pub(crate) mod footprint;
pub(crate) mod hash_kv;
pub(crate) mod hash_rows;
pub(crate) mod journal;
pub(crate) mod load;
pub(crate) mod new_file;
pub(crate) mod receive_snapshot;
mod snapshot_index;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU32, AtomicU64, Ordering};

use arc_swap::ArcSwap;
use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use quorate_room::Ceiling;
use quorate_types::proto::quorate::Ancestry;
use quorate_types::proto::quorate::peer::{AppliedEpochs, NewestBatch};

use crate::backend::disk::Location;
use crate::backend::{self, Applied, Backend, RowId, SyncedLog};
use crate::mvcc::index::Index;
use crate::mvcc::open_reads::OpenReads;
use crate::mvcc::value_cache::ValueCache;
use crate::simulation_hooks::OnWork;
use crate::tables::Tables;
use crate::tables::limits::InForce;
use crate::tables::v2::Tree;

use self::compaction_progress::Compaction;
use self::hash_kv::Hashes;
use self::journal::Journals;
use self::new_file::NewFileState;

#[derive(Clone)]
pub struct Options {
    pub backend: backend::Options,
    /// Memory for recently written or read values. Default 64 MiB.
    pub value_cache_bytes: usize,
    /// Memory that one sorted range may use. Default 64 MiB.
    pub range_bytes_max: usize,
    /// The response to a write with more bytes of pairs is a [`crate::command::LargeReply`]. Default: no limit.
    pub whole_response_bytes: usize,
    /// Memory for the events of the v2 API. Default: no limit.
    pub v2_history_bytes: usize,
    /// Memory for [`crate::Footprint::total`]. The store loads and applies more than that, so its owner has to refuse
    /// writes. But it does not load a snapshot that would exceed it together with the current state, and above it
    /// apply waits for compaction. Default: no limit.
    pub state_bytes: usize,
    /// Whether the store has a thread that removes compacted rows. If false, the owner calls
    /// [`crate::Applier::compact_step`].
    pub background_compaction: bool,
    /// The store only holds the place of a corrupt one. See [`crate::Store::is_stand_in`].
    pub is_stand_in: bool,
}

impl Options {
    /// For a tool that writes or copies a whole store, which larger caches and commits would not make faster. The new
    /// file stays in the page cache, because the tool or a member reads it next.
    pub fn for_tools() -> Self {
        let backend = backend::Options {
            cache_bytes: 4 << 20,
            commit_bytes: 2 << 20,
            cached_bytes: u64::MAX,
            ..backend::Options::default()
        };
        Self {
            backend,
            ..Self::default()
        }
    }

    /// Memory that the state and the running deletions may take together. It is more than `state_bytes`, so that a full
    /// member can delete.
    pub(crate) fn deletion_ceiling(&self) -> usize {
        self.state_bytes.saturating_add(self.state_bytes / 4)
    }
}

impl Default for Options {
    fn default() -> Self {
        Self {
            backend: backend::Options::default(),
            value_cache_bytes: 64 << 20,
            range_bytes_max: 64 << 20,
            whole_response_bytes: usize::MAX,
            v2_history_bytes: usize::MAX,
            state_bytes: usize::MAX,
            background_compaction: true,
            is_stand_in: false,
        }
    }
}

/// The keys with their versions, and the compacted revision.
pub(crate) struct Mvcc {
    pub index: Index,
    /// −1 if the store was never compacted.
    pub compacted: i64,
}

/// All state that belongs to one backend file.
pub(crate) struct Shared {
    pub mvcc: RwLock<Mvcc>,
    /// Lock order: a thread that needs both locks takes `mvcc` first.
    pub tables: RwLock<Tables>,
    /// The keys of the v2 API. The last lock in the order.
    pub v2: RwLock<Tree>,
    pub backend: Backend,
    pub values: ValueCache,
    pub reads: Arc<OpenReads>,
    pub hashes: Hashes,
    pub journals: Mutex<Journals>,
    pub footprint: footprint::Gauges,
    /// The learners in `tables`, readable without the lock, because every client request checks them.
    pub learners: ArcSwap<Vec<u64>>,
    /// The feature level in `tables`, for the same reason.
    pub level: AtomicU32,
    /// Whether the cluster has ever been a standby, for the same reason.
    pub was_standby: AtomicBool,
    /// Whether an alarm in `tables` is a fence, for the same reason.
    pub is_fenced: AtomicBool,
    /// The auth revision while authentication is enabled, else 0, for the same reason.
    pub auth: AtomicU64,
    /// The version of the v2 users while v2 authentication is enabled, else 0, for the same reason.
    pub v2_users: AtomicU64,
    /// The limits in `tables`, for the same reason.
    pub limits: ArcSwap<InForce>,
    /// See [`crate::tables::standby::StandbyState::partial_after`]. Every read checks it.
    pub partial_after: AtomicI64,
    /// Counts the parts of a standby's newer bases. Their rows are no gap-free changes, so each ends all feeds.
    pub reloaded_parts: AtomicU64,
    /// The compacting thread and its waiters. They stay the same when a snapshot replaces the file.
    pub compaction: Arc<Compaction>,
    pub range_bytes_max: Ceiling,
    pub whole_response_bytes: usize,
    pub installed: Option<Applied>,
    revision: AtomicI64,
    applied_index: AtomicU64,
}

impl Shared {
    /// See [`crate::Store::resize`].
    pub fn resize(&self, options: &Options) {
        self.values.resize(options.value_cache_bytes);
        self.backend.digests().resize(options.backend.digest_bytes);
        self.range_bytes_max.set(options.range_bytes_max);
        self.backend.limit_pending(options.backend.pending_bytes_max);
        self.v2.write().limit_history(options.v2_history_bytes);
    }

    /// The users and roles by which this member authorizes requests, of v3 and v2.
    pub fn users(&self) -> (u64, u64) {
        (self.auth.load(Ordering::Acquire), self.v2_users.load(Ordering::Acquire))
    }

    /// Whether the state at this revision is a part of a standby's newer base.
    pub fn is_partial(&self, revision: i64) -> bool {
        revision > self.partial_after.load(Ordering::Acquire)
    }

    /// Call it after [`Shared::publish`].
    pub fn publish_partial_after(&self) {
        // Under the index lock, because a reader checks the revision that it has taken under that lock.
        let revision = self.tables.read().standby.partial_after();
        let _mvcc = self.mvcc.write();
        self.partial_after.store(revision, Ordering::Release);
    }

    /// A value from the cache or from the pending rows.
    pub fn value_in_memory(&self, id: RowId) -> Option<Bytes> {
        self.values.get(id).or_else(|| self.backend.pending_value(id))
    }

    pub fn revision(&self) -> i64 {
        self.revision.load(Ordering::Acquire)
    }

    /// Index of the last entry whose effects are readable; 0 before the first.
    pub fn applied_index(&self) -> u64 {
        self.applied_index.load(Ordering::Acquire)
    }

    pub fn newest_batch(&self, member: u64) -> Option<NewestBatch> {
        let applied_min = self.applied_index();
        let (boot, sequence) = self.tables.read().origins.get(member)?;
        // Apply records a batch before it publishes the index of its entry.
        let applied_max = self.applied_index() + 1;
        Some(NewestBatch {
            boot,
            sequence,
            applied_min,
            applied_max,
        })
    }

    pub fn applied_epochs(&self) -> AppliedEpochs {
        // Read first, because apply records an epoch before it publishes the index and the revision of its entry.
        let applied_index = self.applied_index();
        let revision = self.revision();
        let tables = self.tables.read();
        let epochs = tables.ancestry.get().epochs.clone();
        // Apply may yield between the batch that begins an epoch and its record.
        let is_recorded = epochs.last().is_some_and(|last| last.id == tables.origins.epoch());
        let ancestry = Ancestry {
            ancestors: Vec::new(),
            epochs,
        };
        AppliedEpochs {
            applied_index,
            ancestry: Some(ancestry),
            revision,
            progress: if is_recorded { tables.origins.progress() } else { 0 },
        }
    }

    /// Makes what was applied visible to readers.
    pub fn publish(&self, revision: i64, applied_index: u64) {
        // `Release`, because a reader that sees the new revision must also see the index and rows written before.
        self.revision.store(revision, Ordering::Release);
        self.applied_index.store(applied_index, Ordering::Release);
    }
}

/// Makes index and tree count exactly the prefixes that have a quota.
pub(crate) fn track_quotas(limits: &InForce, index: &mut Index, v2: &mut Tree) {
    let has_quota = |prefix: &[u8]| limits.quotas.get(prefix).is_some();
    index.retain_tracked(has_quota);
    v2.retain_tracked(has_quota);
    for quota in limits.quotas.values() {
        index.track(&quota.prefix);
        v2.track(&quota.prefix);
    }
}

/// The state that stays the same when a snapshot replaces the file.
pub(crate) struct Root {
    pub current: ArcSwap<Shared>,
    pub location: Arc<dyn Location>,
    /// See [`crate::Store::resize`].
    pub options: ArcSwap<Options>,
    /// Set for a store without threads, which calls this when it has work.
    pub on_work: Option<OnWork>,
    pub new_file: NewFileState,
    /// Locked while it is passed to a backend, so that a new file misses no update.
    pub synced_log: Mutex<SyncedLog>,
}
