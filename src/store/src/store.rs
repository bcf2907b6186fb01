//! The read side of the state machine: one handle for ranges, history, images and the tables, and for the upkeep of the
//! file. [`open`] creates it together with the [`crate::Applier`]. [`crate::state`] has what both share.

mod browse;
mod contents;
mod defragment;
mod feed;
mod forecast;
mod history;
mod large_reply;
mod large_transaction;
mod limits;
mod memory_demand;
mod memory_reservation;
mod open;
mod range_piece;
mod range_result;
mod read;
mod restore;
mod room;
mod scrub;
mod snapshot;
mod usage;

use std::collections::BTreeSet;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_types::proto::etcdserverpb::{AlarmMember, Member};
use quorate_types::proto::quorate::Standby;
use quorate_types::proto::quorate::peer::{AppliedEpochs, NewestBatch};
use quorate_types::{ClusterId, LeaseId, Lineage, MemberId, Revision};

use crate::backend::{self, Applied, Durable, Format, Sizes, SyncedLog};
use crate::command::Principal;
use crate::error::Error;
use crate::state::hash_kv::HashKv;
use crate::state::receive_snapshot::Incoming;
use crate::state::{Options, Root, Shared};
use crate::tables::auth::Auth;
use crate::tables::auth::permissions::{Permissions, Reader};
use crate::tables::batch_dedup::Origin;
use crate::tables::leases::LeaseInfo;
use crate::tables::members::MemberStatus;
use crate::tables::v2::Tree;

pub use self::contents::{Contents, StoredVersion};
pub use self::feed::{FEED_PART_BYTES, Feed, FeedSink, FeedStart};
pub use self::forecast::{Forecast, Needs};
pub use self::large_transaction::{EventsPiece, WatchMessage};
pub use self::memory_demand::MemoryDemand;
pub use self::memory_reservation::Reservation;
pub use self::range_piece::{DetachedPiece, Piece};
pub use self::range_result::RangeResult;
pub use self::read::{PartialRange, ReadPace, Selection, TxnResult, VIEW_BYTES_MAX};
pub use self::restore::{RestoredLease, Restorer, SystemTables};
pub use self::room::HistorySize;
pub use self::snapshot::{Image, Pieces};

/// A handle for readers; cheap to clone. It shows only applied state. Each call sees one state, and a later call never
/// sees an older one.
#[derive(Clone)]
pub struct Store {
    pub(crate) root: Arc<Root>,
}

impl Store {
    #[cfg(any(test, feature = "testing"))]
    pub(crate) fn root(&self) -> &Arc<Root> {
        &self.root
    }

    fn shared(&self) -> Arc<Shared> {
        self.root.current.load_full()
    }

    pub fn revision(&self) -> Revision {
        Revision(self.root.current.load().revision())
    }

    /// The oldest revision that can still be read; −1 if the store was never compacted.
    pub fn compacted(&self) -> i64 {
        self.root.current.load().mvcc.read().compacted
    }

    /// Index of the last entry whose effects are readable; 0 before the first.
    pub fn applied_index(&self) -> u64 {
        self.root.current.load().applied_index()
    }

    /// How many keys exist at the newest revision.
    pub fn live_keys(&self) -> usize {
        self.root.current.load().mvcc.read().index.live_keys()
    }

    /// By ascending id.
    pub fn members(&self) -> Vec<Member> {
        self.root.current.load().tables.read().members.list()
    }

    pub fn member(&self, id: MemberId) -> Option<Member> {
        self.root.current.load().tables.read().members.get(id).cloned()
    }

    /// Whether the member exists and has no vote. Takes no lock, because every client request calls it.
    pub fn is_learner(&self, id: MemberId) -> bool {
        self.root.current.load().learners.load().contains(&id.0)
    }

    /// The incarnation of the data directory that the member last published itself from; None before the first time.
    pub fn incarnation(&self, id: MemberId) -> Option<u64> {
        self.root.current.load().tables.read().members.incarnation(id)
    }

    /// The lineage with which the cluster was founded or restored. A forced start does not change it.
    pub fn founding_lineage(&self) -> Option<Lineage> {
        self.root.current.load().tables.read().members.lineage()
    }

    /// The ids of all removed members.
    pub fn removed_members(&self) -> Vec<u64> {
        self.root.current.load().tables.read().members.removed()
    }

    /// Everything known about a member id, read under one lock.
    pub fn member_status(&self, id: MemberId) -> MemberStatus {
        self.root.current.load().tables.read().members.member_status(id)
    }

    /// The members, and the removed members whose ids are in `counted`: everyone that raft may still have to reach.
    pub fn members_and_leaving(&self, counted: &BTreeSet<u64>) -> Vec<Member> {
        self.root.current.load().tables.read().members.with_leaving(counted)
    }

    /// The feature level of the commands that the log may have.
    pub fn level(&self) -> u32 {
        self.root.current.load().level.load(Ordering::Acquire)
    }

    /// The feature level that a member has published.
    pub fn member_level(&self, id: MemberId) -> u32 {
        self.root.current.load().tables.read().members.level_of(id)
    }

    /// The version to which the cluster is being downgraded, as in `3.6`.
    pub fn downgrade_target(&self) -> Option<String> {
        let shared = self.root.current.load();
        let tables = shared.tables.read();
        tables.members.downgrade_target().map(str::to_owned)
    }

    /// The revision of users and roles; `None` while authentication is disabled. Takes no lock, because every client
    /// request calls it.
    pub fn auth_revision(&self) -> Option<NonZeroU64> {
        NonZeroU64::new(self.root.current.load().auth.load(Ordering::Acquire))
    }

    /// The version of the users of the v2 API; 0 while v2 authentication is disabled.
    pub fn v2_users_version(&self) -> u64 {
        self.root.current.load().v2_users.load(Ordering::Acquire)
    }

    /// Reads users and roles, whether they count or not. `read` should be short.
    pub fn auth<T>(&self, read: impl FnOnce(&Auth) -> T) -> T {
        read(&self.root.current.load().tables.read().auth)
    }

    /// The permissions of a user; `None` if there is no such user.
    pub fn user_permissions(&self, user: &[u8]) -> Option<Arc<Permissions>> {
        self.auth(|auth| auth.user_permissions(user))
    }

    pub fn reader(&self, principal: &Principal) -> Reader {
        self.root.current.load().tables.read().reader(principal)
    }

    /// Reads the keys of the v2 API. Writes wait meanwhile, so `read` should be short.
    pub fn v2<T>(&self, read: impl FnOnce(&Tree) -> T) -> T {
        read(&self.root.current.load().v2.read())
    }

    /// Whether a member with this id was removed. Its id is never used again.
    pub fn is_removed(&self, id: MemberId) -> bool {
        self.root.current.load().tables.read().members.is_removed(id)
    }

    /// None until the cluster's first command is applied.
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.root.current.load().tables.read().members.cluster_id()
    }

    /// The newest applied batch of a member, as (boot, sequence). None if no batch of it was applied, or if it was
    /// removed.
    pub fn origin(&self, member: u64) -> Option<(u64, u64)> {
        self.root.current.load().tables.read().origins.get(member)
    }

    /// Like [`Store::origin`], with the applied index for which it holds.
    pub fn newest_batch(&self, member: u64) -> Option<NewestBatch> {
        self.root.current.load().newest_batch(member)
    }

    pub fn applied_epochs(&self) -> AppliedEpochs {
        self.root.current.load().applied_epochs()
    }

    /// The epoch that this store would be in after these batches, and how far that would have got.
    pub fn epoch_after(&self, batches: &[Origin]) -> (u64, u64) {
        let mut origins = self.root.current.load().tables.read().origins.clone();
        for batch in batches {
            origins.advance(*batch);
        }
        (origins.epoch(), origins.progress())
    }

    /// Whether the batch was applied, or can never be applied because a newer batch of its member was.
    pub fn has_passed(&self, origin: Origin) -> bool {
        self.root.current.load().tables.read().origins.has_passed(origin)
    }

    /// `None` if the cluster has never been a standby.
    pub fn standby(&self) -> Option<Standby> {
        self.root.current.load().tables.read().standby.record()
    }

    /// Whether the v3 keys and leases are a copy of another cluster's, so that they neither change nor expire here.
    pub fn is_v3_standby(&self) -> bool {
        let shared = self.root.current.load();
        // Saves the lock in all clusters that have never been a standby.
        shared.was_standby.load(Ordering::Acquire)
            && shared
                .tables
                .read()
                .standby
                .source()
                .is_some_and(|source| source.has_v3)
    }

    /// Whether a cutover has stopped this cluster, so that another one can take over.
    pub fn is_fenced(&self) -> bool {
        self.root.current.load().is_fenced.load(Ordering::Acquire)
    }

    pub fn has_leases(&self) -> bool {
        !self.root.current.load().tables.read().leases.is_empty()
    }

    pub fn lease_count(&self) -> usize {
        self.root.current.load().tables.read().leases.len()
    }

    /// By member, then kind.
    pub fn alarms(&self) -> Vec<AlarmMember> {
        self.root.current.load().tables.read().alarms.list()
    }

    /// Whether a member has raised this alarm by itself, so that a member may disarm it too.
    pub fn is_automatic(&self, alarm: &AlarmMember) -> Option<bool> {
        self.root.current.load().tables.read().alarms.is_automatic(alarm)
    }

    pub fn lease(&self, id: LeaseId) -> Option<LeaseInfo> {
        self.root.current.load().tables.read().leases.get(id)
    }

    /// By ascending id.
    pub fn leases(&self) -> Vec<LeaseInfo> {
        self.root.current.load().tables.read().leases.iter().collect()
    }

    /// Attached keys in byte order; none if the lease does not exist.
    pub fn lease_keys(&self, id: LeaseId) -> Vec<bytes::Bytes> {
        let shared = self.shared();
        let tables = shared.tables.read();
        tables.leases.keys(id).map(bytes::Bytes::copy_from_slice).collect()
    }

    /// Whether `test` holds for each attached key. Writes wait meanwhile, so `test` should be short.
    pub fn all_lease_keys(&self, id: LeaseId, test: impl FnMut(&[u8]) -> bool) -> bool {
        self.shared().tables.read().leases.keys(id).all(test)
    }

    /// How many reads hold back compaction.
    pub fn open_reads(&self) -> usize {
        self.root.current.load().reads.count()
    }

    /// Bytes that the file will need for everything applied so far. Cheap enough to call for every request.
    ///
    /// The v2 history does not count, because only v2 writes can shrink it, and a full quota refuses those.
    pub fn quota_used_bytes(&self) -> u64 {
        let shared = self.root.current.load();
        let v2_history = shared.footprint.v2_history_stored() as u64;
        shared.backend.in_use_bytes().saturating_sub(v2_history)
    }

    /// Like [`Store::quota_used_bytes`], as of the last commit. Queued values count in full there, although compression
    /// or a compaction may leave little of them.
    pub fn quota_committed_bytes(&self) -> u64 {
        let shared = self.root.current.load();
        let v2_history = shared.footprint.v2_history_stored() as u64;
        shared.backend.committed_bytes().saturating_sub(v2_history)
    }

    /// Whether [`Store::quota_used_bytes`] is about to fall, because the file still has rows that compaction removes.
    /// That includes rows that an open read still needs.
    pub fn is_freeing_space(&self) -> bool {
        let shared = self.root.current.load();
        // In this order, because the compacting thread queues its removals before it becomes idle.
        shared.compaction.has_work() || shared.backend.has_queued_removals()
    }

    /// Lets the running compactions remove their rows without hashing them first, which reads the whole file.
    pub fn skip_compaction_hashes(&self) {
        self.root.current.load().hashes.cancel();
    }

    /// Like [`Store::flush`], without waiting.
    pub fn commit_soon(&self) {
        self.root.current.load().backend.commit_soon();
    }

    /// What [`Store::quota_used_bytes`] leaves out.
    pub fn v2_history_file_bytes(&self) -> u64 {
        self.root.current.load().footprint.v2_history_stored() as u64
    }

    pub fn sizes(&self) -> Sizes {
        self.root.current.load().backend.sizes()
    }

    /// The format of the file as of the last commit.
    pub fn format(&self) -> Format {
        self.root.current.load().backend.format()
    }

    /// See [`backend::Backend::can_compress`].
    pub fn can_compress(&self) -> bool {
        self.root.current.load().backend.can_compress()
    }

    /// The disk is short of space. The caller should refuse requests that make the store grow.
    pub fn is_full(&self) -> bool {
        let shared = self.root.current.load();
        !shared.backend.admits_growth()
    }

    /// The bytes of the disk that the store keeps free, so that it can delete all keys.
    pub fn room_for_tombstones(&self) -> u64 {
        self.shared().backend.room_bytes()
    }

    /// The share of their memory that changes take which are applied and not committed. At 100, apply waits.
    pub fn pending_percent(&self) -> usize {
        self.root.current.load().backend.pending_percent()
    }

    /// How long the commit in progress has taken so far. Zero without one, and while it waits for free space.
    pub fn commit_pending_for(&self) -> Duration {
        self.root.current.load().backend.commit_pending_for()
    }

    /// Tells the store how far the member's log is durable. The file gets no later entry.
    pub fn set_synced_log(&self, log: SyncedLog) {
        let mut known = self.root.synced_log.lock();
        *known = log;
        self.root.current.load().backend.set_synced_log(log);
    }

    /// Blocks until everything applied before the call is durable in the log and in the file.
    pub fn flush(&self) -> Result<Durable, Error> {
        loop {
            match self.shared().backend.flush() {
                // A snapshot replaced this file meanwhile. The new file is durable and holds what was queued here, so
                // use it.
                Err(backend::Error::Replaced) => {}
                result => return Ok(result?),
            }
        }
    }

    /// The last durable entry, and the entry up to which the log may be purged.
    pub fn durable(&self) -> Durable {
        self.root.current.load().backend.durable()
    }

    /// The snapshot that this file was created from, if any. Until a newer entry is durable, the log may end before
    /// this snapshot without being corrupt, because the node may have crashed before it reset the log.
    pub fn installed(&self) -> Option<Applied> {
        self.shared().installed
    }

    /// The error after which the backend makes nothing durable any more, if it has failed.
    pub fn failure(&self) -> Option<Arc<backend::Error>> {
        self.root.current.load().backend.failure()
    }

    /// Calls `done` once the removal of everything that compaction up to `revision` took is durable, or at once if it
    /// is already. `done` runs on the compacting thread, so it must return quickly.
    pub fn on_compacted(&self, revision: i64, done: impl FnOnce(Result<(), Error>) + Send + 'static) {
        self.root.current.load().compaction.wait_for(revision, Box::new(done));
    }

    /// Hashes the data at `revision`, where 0 means the newest, to compare members by. For a recently compacted
    /// revision this returns the hash that the compaction computed. It may read the whole store, so call it where
    /// blocking for long is allowed.
    pub fn hash_kv(&self, revision: i64) -> Result<HashKv, Error> {
        self.shared().hash_kv(revision)
    }

    /// Like [`Store::hash_kv`], but always of what the store holds now. Members that have compacted at the same
    /// revision then agree, whether they remember the hash of that compaction or not.
    pub fn hash_now(&self, revision: i64) -> Result<HashKv, Error> {
        self.shared().hash_now(revision)
    }

    /// The hashes that the last compactions computed, newest first. Kept in memory only.
    pub fn compaction_hashes(&self) -> Vec<HashKv> {
        self.shared().compaction_hashes()
    }

    /// Starts to receive an image, one at a time. It needs disk space for a second file. Does not wait: if a
    /// defragmentation is running, this fails and signals the defragmentation to abort, so a later call succeeds.
    pub fn receive(&self) -> Result<Incoming, Error> {
        Incoming::begin(&self.root)
    }

    /// Changes the sizes of the memory in the options. The cache of the file's pages keeps its size. Waits for apply.
    pub fn resize(&self, change: impl FnOnce(&mut Options)) {
        let mut options = Options::clone(&self.root.options.load());
        change(&mut options);
        self.root.options.store(Arc::new(options.clone()));
        self.shared().resize(&options);
    }

    /// Memory used by the index and by the value cache.
    pub fn memory(&self) -> Memory {
        let shared = self.shared();
        Memory {
            index_bytes: shared.mvcc.read().index.heap_bytes(),
            value_bytes: shared.values.bytes(),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Memory {
    pub index_bytes: usize,
    pub value_bytes: usize,
}
