//! The write side: applies committed raft entries in order. The result depends only on state and command: there is no
//! clock and no randomness, and a refusal follows from applied state alone. So all members reach the same state.
//!
//! * [`entry`] — applies one entry: runs its commands on keys and tables;
//! * [`txn`] — transactions: plan, check, execute;
//! * [`operations`] — counts the operations, for metrics;
//! * [`response_limit`] — limits the size of responses, before anything runs;
//! * [`deciding_values`] — reads the old values that commands depend on, before the locks are taken;
//! * [`response_values`] — reads the old values that responses need, after the locks are released;
//! * [`compaction_slices`] — removes compacted versions in slices between the entries; [`compacted_rows`] — the order
//!   of removal.
//!
//! Invariant: an entry's rows, records, revision and position are in one [`Change`], so a crash can't separate them.

mod compacted_rows;
mod compaction_lag;
mod compaction_slices;
mod deciding_values;
mod entry;
mod operations;
mod response_limit;
mod response_values;
mod txn;

use std::sync::Arc;
use std::thread::JoinHandle;

use bytes::Bytes;
use parking_lot::Mutex;

use self::compaction_slices::Walk;
use self::deciding_values::DecidingValues;
use self::entry::{Compaction, Step};
pub use self::operations::Operations;
pub use self::response_values::MissingValues;
use crate::backend::{self, Applied, Change, Durable, SystemTable, SystemWrite};
use crate::command::{Command, Commands, Outcome};
use crate::error::Error;
use crate::event::EventSink;
use crate::mvcc::SLICE_KEYS;
use crate::planted;
use crate::state::compaction_progress::Progress;
use crate::state::journal::Position;
use crate::state::load::{RAFT_MEMBERSHIP_RECORD, Restored};
use crate::state::receive_snapshot::Received;
use crate::state::{Root, Shared, hash_kv};
use crate::tables::batch_dedup::Origin;

/// The single writer. Its owner applies entries in order, each once. After an error it refuses further entries; the
/// process should exit, and replay the log at the next start.
pub struct Applier {
    writer: Arc<Mutex<Writer>>,
    worker: Option<JoinHandle<()>>,
}

/// How the apply of an entry has ended.
#[must_use]
pub enum ApplyEnd {
    Done,
    /// The effects can be read, but the outcomes are not complete before [`Applier::read_values`].
    LacksValues(MissingValues),
    /// The batch is a repeated one, too far behind newer batches of its member, or of a removed member. Only the
    /// position has advanced, and there are no outcomes.
    Skipped,
}

/// State for which apply and the compacting thread take turns.
pub(crate) struct Writer {
    root: Arc<Root>,
    shared: Arc<Shared>,
    sink: Box<dyn EventSink>,
    applied: Option<Applied>,
    membership: Option<Bytes>,
    walk: Option<Walk>,
    /// The memory of the state before the present compactions began. 0 at the start, so that a member that has
    /// run out of memory does not grow a little more with each restart.
    bytes_before_compaction: usize,
    deciding: DecidingValues,
    unread: Option<Error>,
    failed: bool,
    /// A snapshot that has replaced the file but is not loaded. Holding it keeps any other new file from replacing it.
    unloaded: Option<Received>,
}

impl Applier {
    pub(crate) fn new(root: Arc<Root>, restored: Restored, sink: Box<dyn EventSink>) -> Result<Self, Error> {
        let Restored {
            shared,
            applied,
            membership,
        } = restored;
        let background = root.options.load().background_compaction && root.on_work.is_none();
        let writer = Arc::new(Mutex::new(Writer {
            root,
            shared,
            sink,
            applied,
            membership,
            walk: None,
            bytes_before_compaction: 0,
            deciding: DecidingValues::default(),
            unread: None,
            failed: false,
            unloaded: None,
        }));
        let worker = if background {
            Some(compaction_slices::spawn(writer.clone())?)
        } else {
            None
        };
        Ok(Self { writer, worker })
    }

    /// The last entry whose effects are in the store. The log is replayed from the next one.
    pub fn applied(&self) -> Option<Applied> {
        self.writer.lock().applied
    }

    /// The raft membership that was last stored with [`Applier::apply_empty`].
    pub fn raft_membership(&self) -> Option<Bytes> {
        self.writer.lock().membership.clone()
    }

    /// Whether [`Applier::apply_at`] can apply these [quick](crate::command::is_quick) commands of up to 1 MiB next,
    /// without waiting for a read, a commit or compaction.
    pub fn is_ready(&self, commands: &[Command]) -> bool {
        let Some(mut writer) = self.writer.try_lock() else {
            return false;
        };
        let awaits_compaction = self.worker.is_some() && writer.is_ahead_of_compaction(0);
        let Writer { shared, deciding, .. } = &mut *writer;
        shared.backend.is_far_from_blocking() && !awaits_compaction && deciding.fetch_from_memory(shared, commands)
    }

    /// Applies one entry: runs its commands in order and appends one outcome for each. When it returns, the effects can
    /// be read and the sink has the events. Any command that can be decoded can be applied, so an error here means that
    /// this member's disk failed, and is final.
    ///
    /// Returns false if the batch is [skipped](ApplyEnd::Skipped).
    ///
    /// `has_waiter`: a caller in this process waits for the responses. That is never so for entries of other members or
    /// from before this start. Their responses are built without key-value pairs, which saves the reads. State changes
    /// are the same.
    pub fn apply_once(
        &mut self,
        entry: Applied,
        origin: Origin,
        has_waiter: bool,
        commands: impl Into<Commands>,
        out: &mut Vec<Outcome>,
    ) -> Result<bool, Error> {
        match self.apply_at(None, entry, origin, has_waiter, commands, out)? {
            ApplyEnd::Done => Ok(true),
            ApplyEnd::LacksValues(missing) => self.read_values(missing, out).map(|()| true),
            ApplyEnd::Skipped => Ok(false),
        }
    }

    /// Like [`Applier::apply_once`], but reads no value from the file for a response. `time` is that of the v2 keys, if
    /// the leader has stamped it on the entry.
    pub fn apply_at(
        &mut self,
        time: Option<i64>,
        entry: Applied,
        origin: Origin,
        has_waiter: bool,
        commands: impl Into<Commands>,
        out: &mut Vec<Outcome>,
    ) -> Result<ApplyEnd, Error> {
        let commands = commands.into();
        let mut writer = self.writer.lock();
        // Without a compacting thread, the owner decides when to compact.
        if self.worker.is_some() {
            compaction_lag::wait_for_room(&mut writer, &commands);
        }
        writer.run(|writer| writer.apply(time, entry, origin, commands, has_waiter, out))
    }

    /// Completes the outcomes of the last entry with values from the file.
    pub fn read_values(&mut self, missing: MissingValues, out: &mut [Outcome]) -> Result<(), Error> {
        let unread = missing.fill(out);
        self.writer.lock().run(|writer| writer.record_unread(unread))
    }

    /// Applies an entry without an origin, so without a check for repetition.
    pub fn apply(
        &mut self,
        entry: Applied,
        commands: impl Into<Commands>,
        out: &mut Vec<Outcome>,
    ) -> Result<(), Error> {
        self.apply_once(entry, Origin::default(), true, commands, out)?;
        Ok(())
    }

    /// The reason why an outcome since the last call was [`quorate_types::Error::ResponseUnreadable`], if there was
    /// one.
    pub fn take_unread(&mut self) -> Option<Error> {
        self.writer.lock().unread.take()
    }

    /// Applies an entry without commands. If it carries raft's membership, stores that as opaque bytes, which are
    /// available again after a restart.
    pub fn apply_empty(&mut self, entry: Applied, raft_membership: Option<Bytes>) -> Result<(), Error> {
        self.writer
            .lock()
            .run(|writer| writer.apply_empty(entry, raft_membership))
    }

    /// Replaces the whole store by a received snapshot. When it returns, new readers see the snapshot and it survives
    /// power loss. Readers that began before continue on the old file. A snapshot that does not fit is refused and
    /// changes nothing. Any other error is final: after a restart the file is either the old one or the new one,
    /// complete.
    ///
    /// A snapshot that is [not loaded](Received::is_loaded) replaces only the file. Readers keep seeing the old state,
    /// no more entries can be applied, and the sink is notified that a restart is needed.
    pub fn install(&mut self, received: Received) -> Result<(), Error> {
        let mut writer = self.writer.lock();
        if !writer.failed {
            writer.admits(&received)?;
        }
        writer.run(|writer| writer.install(received))
    }

    /// Shuts down after committing everything that was applied. The file itself is closed with the last
    /// [`crate::Store`].
    pub fn close(self) -> Result<Durable, Error> {
        let shared = self.writer.lock().shared.clone();
        drop(self);
        Ok(shared.backend.flush()?)
    }

    /// Runs one slice of compaction, for a store without a compacting thread. It examines at most `keys_max` keys and
    /// removes at most as many versions. Returns false when there is nothing more to remove at the moment.
    pub fn compact_step(&mut self, keys_max: usize) -> Result<bool, Error> {
        Writer::compact_step(&self.writer, keys_max)
    }

    #[cfg(any(test, feature = "testing"))]
    pub(crate) fn writer(&self) -> &Arc<Mutex<Writer>> {
        &self.writer
    }
}

impl Drop for Applier {
    fn drop(&mut self) {
        let shared = self.writer.lock().shared.clone();
        shared.compaction.stop();
        if let Some(worker) = self.worker.take() {
            // A panic of the thread has been reported by the panic hook; there is nothing to add.
            let _ = worker.join();
        }
        shared.compaction.fail_all(&backend::Error::Closed.into());
    }
}

impl Writer {
    /// After an error half of an entry may be in memory, so no other entry may be applied.
    fn run<T>(&mut self, what: impl FnOnce(&mut Self) -> Result<T, Error>) -> Result<T, Error> {
        if self.failed {
            return Err(Error::Poisoned);
        }
        let result = what(self);
        self.failed = result.is_err();
        if let Err(Error::Backend(error)) = &result {
            self.shared.backend.apply_failed(error);
        }
        result
    }

    /// See [`Applier::compact_step`].
    pub(crate) fn compact_step(this: &Mutex<Self>, keys_max: usize) -> Result<bool, Error> {
        let shared = this.lock().shared.clone();
        while shared.hash_step() {}
        let mut writer = this.lock();
        let progress = writer.run(|writer| writer.compact_slice(keys_max))?;
        let shared = writer.shared.clone();
        drop(writer);
        shared.compaction.notify_waiters(&shared);
        Ok(progress == Progress::More)
    }

    fn follows(&self, entry: Applied) -> Result<(), Error> {
        match self.applied {
            _ if self.unloaded.is_some() => Err(backend::Error::Replaced.into()),
            Some(applied) if entry.index <= applied.index => Err(Error::OutOfOrder {
                index: entry.index,
                applied: applied.index,
            }),
            _ => Ok(()),
        }
    }

    fn apply(
        &mut self,
        time: Option<i64>,
        entry: Applied,
        origin: Origin,
        commands: Commands,
        has_waiter: bool,
        out: &mut Vec<Outcome>,
    ) -> Result<ApplyEnd, Error> {
        self.follows(entry)?;
        let shared = self.shared.clone();
        let first = out.len();
        let users_before = shared.users();
        let mut deciding = std::mem::take(&mut self.deciding);
        deciding.fetch_from_file(&shared, &commands);
        let mut step = Step::new(&shared, entry.term, has_waiter, deciding);
        let earlier_progress = step.progress();
        let fresh = step.begin(origin, time) || planted!(ExecutedTwice);
        if fresh {
            step.reserve(commands.len());
            for (principal, command) in commands {
                out.push(step.run(&principal, command)?);
            }
        }
        step.record_epoch(entry.index, earlier_progress);
        let progress = step.progress();
        let done = step.finish();
        if done.system.iter().any(|(table, ..)| *table == SystemTable::Member) {
            let learners = shared.tables.read().members.learners();
            shared.learners.store(Arc::new(learners));
        }
        if planted!(AppliedOutsideCommit) {
            self.push_without_revision(entry, Vec::new(), Vec::new())?;
        }
        // Held across the push, so that a new feed finds this entry either in the backend or in its journal.
        let mut journals = shared.journals.lock();
        let position = Position {
            applied_index: entry.index,
            progress,
            revision: done.revision,
            compacted: done.compacted,
        };
        let copied = journals.records_to_copy(&done.system);
        shared.backend.push(Change {
            applied: entry,
            revision: done.revision,
            compacted: done.compacted,
            rows: done.rows,
            removed: Vec::new(),
            system: done.system,
            origin: fresh
                .then(|| shared.tables.read().origins.passed(origin.member))
                .flatten(),
        })?;
        journals.append(position, &copied);
        drop(journals);
        self.applied = Some(entry);
        if shared.users() != users_before {
            // Before anything new can be read, so that no watcher gets what its user may not see by now.
            self.sink.auth_changed();
        }
        // Readers see the new revision only now, when its rows are in the backend.
        shared.publish(done.revision, entry.index);
        self.sink.executed(done.operations);
        if !done.ended_leases.is_empty() {
            self.sink.leases_ended(&done.ended_leases, &done.batches);
        }
        if done.unpublished.v3 {
            shared.publish_partial_after();
            self.sink.replaced();
        } else if !done.batches.is_empty() {
            self.sink.publish(done.batches);
        }
        if done.unpublished.v2 {
            self.sink.replaced_v2();
        }
        if !done.v2.is_empty() {
            self.sink.publish_v2(done.v2);
        }
        if !done.compactions.is_empty() {
            for Compaction { revision, previous } in done.compactions {
                // Nothing has been removed for this compaction yet, because removing needs the writer's lock, which is
                // held here.
                if hash_kv::is_due(revision, previous, shared.backend.in_use_bytes()) {
                    shared.hashes.schedule(revision, previous, shared.reads.pin(previous));
                }
            }
            shared.compaction.begin();
        }
        self.record_unread(done.unread)?;
        match response_values::fill_from_memory(&shared, out, first, done.fills)? {
            Some(missing) => Ok(ApplyEnd::LacksValues(missing)),
            None if fresh => Ok(ApplyEnd::Done),
            None => Ok(ApplyEnd::Skipped),
        }
    }

    /// Records why a value that a response needs could not be read.
    fn record_unread(&mut self, unread: Option<Error>) -> Result<(), Error> {
        match unread {
            // The file as a whole failed, not just one stored value: this member can't continue.
            Some(error) if !error.is_corruption() => Err(error),
            corrupt => {
                self.unread = corrupt.or_else(|| self.unread.take());
                Ok(())
            }
        }
    }

    fn apply_empty(&mut self, entry: Applied, raft_membership: Option<Bytes>) -> Result<(), Error> {
        self.follows(entry)?;
        let record = |membership: &Bytes| -> SystemWrite {
            (
                SystemTable::Cluster,
                RAFT_MEMBERSHIP_RECORD.into(),
                Some(Bytes::copy_from_slice(membership).into()),
            )
        };
        let system = raft_membership.iter().map(record).collect();
        self.push_without_revision(entry, Vec::new(), system)?;
        self.shared.journals.lock().pass(entry.index);
        self.applied = Some(entry);
        self.membership = raft_membership.or_else(|| self.membership.take());
        self.shared.publish(self.shared.revision(), entry.index);
        Ok(())
    }

    fn admits(&self, received: &Received) -> Result<(), Error> {
        let image = received.applied();
        if !received.is_of(&self.root) {
            return Err(Error::OtherStore);
        }
        if let Some(applied) = self.applied.filter(|applied| image.index <= applied.index) {
            return Err(Error::NotNewer {
                image: image.index,
                applied: applied.index,
            });
        }
        let cluster = |shared: &Shared| shared.tables.read().members.cluster_id();
        match (cluster(received.shared()), cluster(&self.shared)) {
            (Some(image), Some(own)) if image != own => Err(Error::OtherCluster { image, own }),
            _ if received.revision() < self.shared.revision() => Err(Error::Backwards {
                image: received.revision(),
                own: self.shared.revision(),
            }),
            _ => Ok(()),
        }
    }

    fn install(&mut self, received: Received) -> Result<(), Error> {
        if !received.is_loaded() {
            self.root.location.adopt()?;
            self.unloaded = Some(received);
            self.sink.needs_restart();
            return Ok(());
        }
        let Restored {
            shared,
            applied,
            membership,
        } = received.replace_current()?;
        let old = std::mem::replace(&mut self.shared, shared);
        self.applied = applied;
        self.membership = membership;
        self.walk = None;
        self.deciding = DecidingValues::default();
        let wanted = self.shared.mvcc.read().compacted >= 0;
        // Replaced before the old file is retired: a caller that gets `Replaced` from the old one then finds the new
        // one.
        let synced_log = self.root.synced_log.lock();
        self.shared.backend.set_synced_log(*synced_log);
        self.root.current.store(self.shared.clone());
        drop(synced_log);
        // The options may have changed since the snapshot was loaded.
        self.shared.resize(&self.root.options.load());
        self.shared.compaction.restart(wanted);
        old.backend.retire();
        if planted!(InstallWithoutResync) {
            return Ok(());
        }
        if old.users() != self.shared.users() {
            self.sink.auth_changed();
        }
        self.sink.replaced();
        Ok(())
    }

    /// Pushes a change that does not advance the revision.
    fn push_without_revision(
        &self,
        applied: Applied,
        removed: Vec<backend::RowId>,
        system: Vec<SystemWrite>,
    ) -> Result<(), Error> {
        let compacted = self.shared.mvcc.read().compacted;
        let change = Change {
            applied,
            revision: self.shared.revision(),
            compacted,
            rows: Vec::new(),
            removed,
            system,
            origin: None,
        };
        Ok(self.shared.backend.push(change)?)
    }
}

/// Keys that are deleted or read while an entry is applied, before waiting readers get the lock.
const APPLY_SLICE_KEYS: usize = SLICE_KEYS;

#[cfg(test)]
pub(crate) mod tests;
