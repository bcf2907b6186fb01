//! Loads the state of a file: the index from the rows without their values, leases and members from their records.

use std::collections::BTreeMap;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU32, AtomicU64};
use std::sync::mpsc::sync_channel;
use std::thread;

use arc_swap::ArcSwap;
use bytes::Bytes;
use parking_lot::RwLock;

use super::compaction_progress::Compaction;
use super::footprint::Gauges;
use super::hash_kv::Hashes;
use super::{Mvcc, Options, Shared};
use crate::backend::{self, Applied, Backend, Recovered, SystemTable, View};
use crate::error::Error;
use crate::mvcc::index::Index;
use crate::mvcc::index_builder::IndexBuilder;
use crate::mvcc::open_reads::OpenReads;
use crate::mvcc::value_cache::ValueCache;
use crate::planted;
use crate::tables::Tables;
use crate::tables::leases::LEASE_BYTES;
use crate::tables::leases::attachments::Attachments;
use crate::tables::v2::Tree;

/// Name of the record in which raft's membership is stored.
pub(crate) const RAFT_MEMBERSHIP_RECORD: &[u8] = b"raft-membership";

/// The tables that clients can fill.
const LARGE_TABLES: [SystemTable; 3] = [SystemTable::Lease, SystemTable::Auth, SystemTable::Secret];

/// The state of a file, loaded into memory.
pub(crate) struct Restored {
    pub shared: Arc<Shared>,
    pub applied: Option<Applied>,
    pub membership: Option<Bytes>,
}

impl Restored {
    pub fn of(opened: (Backend, Recovered), options: &Options, compaction: Arc<Compaction>) -> Result<Self, Error> {
        let index = restore_index(&opened.0.view()?, options)?;
        Self::with(opened, Some(index), options, compaction)
    }

    /// Like [`Restored::of`], with an index that was already built from the rows of the file. Without an index,
    /// it loads only what describes the cluster: no keys, leases or users.
    pub fn with(
        (backend, recovered): (Backend, Recovered),
        index: Option<Index>,
        options: &Options,
        compaction: Arc<Compaction>,
    ) -> Result<Self, Error> {
        let view = backend.view()?;
        let mut tables = Tables::restore(|table, each| {
            if index.is_none() && LARGE_TABLES.contains(&table) {
                Ok(())
            } else {
                view.scan_system(table, each)
            }
        })?;
        let (mut index, mut v2) = match index {
            Some(index) => (index, Tree::restore(&view, options.v2_history_bytes)?),
            None => Default::default(),
        };
        index.each_newest(|key, newest| tables.leases.attach(key, newest.lease));
        let limits = tables.limits_in_force();
        super::track_quotas(&limits, &mut index, &mut v2);
        let level = AtomicU32::new(tables.members.level());
        let was_standby = AtomicBool::new(tables.standby.record().is_some());
        let is_fenced = AtomicBool::new(tables.alarms.has_fence() && !planted!(FenceForgotten));
        let auth = AtomicU64::new(tables.auth_in_force());
        let partial_after = AtomicI64::new(tables.standby.partial_after());
        let v2_users = AtomicU64::new(tables.auth.v2.in_force());
        let membership = view.system(SystemTable::Cluster, RAFT_MEMBERSHIP_RECORD)?;
        drop(view);
        // Nothing was ever committed to a file whose revision is 0. Then `applied` is None, not an entry with index 0.
        let fresh = recovered.revision == 0;
        let revision = recovered.revision.max(1);
        let revision = if planted!(LowerRevisionAfterCrash) {
            (revision - 1).max(1)
        } else {
            revision
        };
        let compacted = if fresh { -1 } else { recovered.compacted };
        let applied = (!fresh).then_some(recovered.applied);
        let learners = ArcSwap::from_pointee(tables.members.learners());
        let live = index.all_tombstones();
        backend.keep_room_for(live.count, live.key_bytes);
        let shared = Arc::new(Shared {
            footprint: Gauges::of(&index, &tables, &v2),
            mvcc: RwLock::new(Mvcc { index, compacted }),
            tables: RwLock::new(tables),
            v2: RwLock::new(v2),
            backend,
            values: ValueCache::new(options.value_cache_bytes),
            reads: Arc::new(OpenReads::default()),
            hashes: Hashes::default(),
            journals: Default::default(),
            learners,
            level,
            was_standby,
            is_fenced,
            auth,
            v2_users,
            limits: ArcSwap::from_pointee(limits),
            partial_after,
            reloaded_parts: AtomicU64::new(0),
            compaction,
            range_bytes_max: quorate_room::Ceiling::new(options.range_bytes_max),
            whole_response_bytes: options.whole_response_bytes,
            installed: recovered.installed,
            revision: AtomicI64::new(revision),
            applied_index: AtomicU64::new(applied.map_or(0, |applied| applied.index)),
        });
        Ok(Self {
            shared,
            applied,
            membership,
        })
    }

    /// Whether a compaction may have left rows that are still to be removed.
    pub fn is_compacted(&self) -> bool {
        self.shared.mvcc.read().compacted >= 0
    }
}

/// Roughly the memory that the state of a file will take, of which only the index is loaded yet.
pub(super) fn expected_bytes(view: &View, index: &Index) -> Result<usize, Error> {
    let mut bytes = index.heap_bytes() + Tree::stored_bytes(view)?;
    for table in LARGE_TABLES {
        view.scan_system(table, |name, value| bytes += LEASE_BYTES + name.len() + value.len())?;
    }
    Ok(bytes + attached_bytes(index))
}

/// The memory that the keys with a lease count beside the index.
pub(crate) fn attached_bytes(index: &Index) -> usize {
    let mut attachments = Attachments::default();
    let mut keys_by_lease = BTreeMap::new();
    index.each_newest(|key, newest| {
        if newest.lease != 0 {
            let keys = keys_by_lease.entry(newest.lease).or_default();
            attachments.add(key, *keys);
            *keys += 1;
        }
    });
    attachments.bytes()
}

/// One thread reads the rows, which mostly waits for the disk, while another sorts them.
fn restore_index(view: &View, options: &Options) -> Result<Index, Error> {
    let mut index = IndexBuilder::new(options.state_bytes);
    let mut batch = index.new_batch();
    let (sender, batches) = sync_channel(1);
    thread::scope(|scope| {
        let sort = move || {
            batches.into_iter().for_each(|batch| index.add_batch(batch));
            index
        };
        let sorter = thread::Builder::new().name("index".into()).spawn_scoped(scope, sort);
        let sorter = sorter.map_err(|source| backend::Error::Disk {
            doing: "start a thread",
            source: Arc::new(source),
        })?;
        // Sending fails only if the sorter has panicked, which `join` reports.
        let scanned = view.scan_meta(|row| {
            if let Some(full) = batch.add(&row) {
                let _ = sender.send(full);
            }
        });
        let _ = sender.send(batch);
        drop(sender);
        let index = sorter.join().unwrap_or_else(|panic| resume_unwind(panic));
        scanned?;
        Ok(index.finish())
    })
}
