//! The write side: applies committed raft entries in order. The result depends only on state and command: there is no
//! clock and no randomness, and a refusal follows from applied state alone. So all members reach the same state.
//!
//! * [`step`] — applies one entry: runs its commands on keys and tables;
//! * [`txn`] — transactions: plan, check, execute;
//! * [`size`] — limits the size of answers, before anything runs;
//! * [`fill`] — reads the old values that answers need, after the locks are released;
//! * [`compaction`] — removes compacted versions in slices between the entries; [`removal`] — in which order.
//!
//! Invariant: an entry's rows, records, revision and position are in one [`Change`], so a crash can't separate them.

pub(crate) mod compaction;
mod fill;
mod removal;
mod size;
mod step;
mod txn;

use std::sync::Arc;
use std::thread::JoinHandle;

use bytes::Bytes;
use parking_lot::Mutex;

use self::compaction::Walk;
use self::step::{Compaction, Step};
use crate::backend::{self, Applied, Change, Durable, SystemTable, SystemWrite};
use crate::command::{Commands, Outcome};
use crate::error::Error;
use crate::event::EventSink;
use crate::mvcc::SLICE_KEYS;
#[cfg(feature = "planted")]
use crate::planted::{self, Bug};
use crate::state::compaction::Progress;
use crate::state::incoming::Received;
use crate::state::restored::{RAFT_MEMBERSHIP_RECORD, Restored};
use crate::state::{Root, Shared};
use crate::tables::origins::Origin;

/// The single writer. Its owner applies entries in order, each once. After an error it refuses further entries; the
/// process should exit, and replay the log at the next start.
pub struct Applier {
    writer: Arc<Mutex<Writer>>,
    worker: Option<JoinHandle<()>>,
}

/// State for which apply and the compacting thread take turns.
pub(crate) struct Writer {
    root: Arc<Root>,
    shared: Arc<Shared>,
    sink: Box<dyn EventSink>,
    applied: Option<Applied>,
    membership: Option<Bytes>,
    walk: Option<Walk>,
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
        let background = root.options.background_compaction && root.on_work.is_none();
        let writer = Arc::new(Mutex::new(Writer {
            root,
            shared,
            sink,
            applied,
            membership,
            walk: None,
            unread: None,
            failed: false,
            unloaded: None,
        }));
        let worker = match background {
            true => Some(compaction::spawn(writer.clone())?),
            false => None,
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

    /// Applies one entry: runs its commands in order and appends one outcome for each. When it returns, the effects can
    /// be read and the sink has the events. Any command that can be decoded can be applied, so an error here means that
    /// this member's disk failed, and is final.
    ///
    /// Returns false if the batch is a repeated one, too far behind newer batches of its member, or of a removed
    /// member. Then only the position advances, and there are no outcomes.
    ///
    /// `has_waiter`: a caller in this process waits for the answers. That is never so for entries of other members or
    /// from before this start. Their answers are built without key-value pairs, which saves the reads. State changes
    /// are the same.
    pub fn apply_once(
        &mut self,
        entry: Applied,
        origin: Origin,
        has_waiter: bool,
        commands: impl Into<Commands>,
        out: &mut Vec<Outcome>,
    ) -> Result<bool, Error> {
        self.apply_at(None, entry, origin, has_waiter, commands, out)
    }

    /// Like [`Applier::apply_once`], for an entry on which the leader has stamped the time of the v2 keys.
    pub fn apply_at(
        &mut self,
        time: Option<i64>,
        entry: Applied,
        origin: Origin,
        has_waiter: bool,
        commands: impl Into<Commands>,
        out: &mut Vec<Outcome>,
    ) -> Result<bool, Error> {
        let commands = commands.into();
        self.writer
            .lock()
            .run(|writer| writer.apply(time, entry, origin, commands, has_waiter, out))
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

    /// The reason why an outcome since the last call was [`quorate_types::Error::AnswerUnreadable`], if there was one.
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
    /// A snapshot that is [not loaded](Received::is_loaded) replaces only the file. Readers keep seeing the old state, no
    /// more entries can be applied, and the sink is asked for a restart.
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
        shared.compaction.answer(&shared);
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
        answers: bool,
        out: &mut Vec<Outcome>,
    ) -> Result<bool, Error> {
        self.follows(entry)?;
        let shared = self.shared.clone();
        let first = out.len();
        let users_before = shared.users();
        let mut step = Step::new(&shared, entry.term, answers);
        let fresh = step.begin(origin, time);
        #[cfg(feature = "planted")]
        let fresh = fresh || planted::is(Bug::ExecutedTwice);
        if fresh {
            for (principal, command) in commands {
                out.push(step.run(&principal, command)?);
            }
        }
        let done = step.finish();
        if done.system.iter().any(|(table, ..)| *table == SystemTable::Member) {
            let learners = shared.tables.read().members.learners();
            shared.learners.store(Arc::new(learners));
        }
        #[cfg(feature = "planted")]
        if planted::is(Bug::AppliedOutsideCommit) {
            self.push_without_revision(entry, Vec::new(), Vec::new())?;
        }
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
        self.applied = Some(entry);
        if shared.users() != users_before {
            // Before anything new can be read, so that no watcher gets what its user may not see by now.
            self.sink.auth_changed();
        }
        // Readers see the new revision only now, when its rows are in the backend.
        shared.publish(done.revision, entry.index);
        if !done.batches.is_empty() {
            self.sink.publish(done.batches);
        }
        if !done.v2.is_empty() {
            self.sink.publish_v2(done.v2);
        }
        if !done.compactions.is_empty() {
            for Compaction { revision, previous } in done.compactions {
                // Nothing has been removed for this compaction yet, because removing needs the writer's lock, which is
                // held here.
                shared.hashes.owe(revision, previous, shared.reads.pin(previous));
            }
            shared.compaction.begin();
        }
        let unread = fill::fill(&shared, &mut out[first..], &done.fills);
        match done.unread.or(unread) {
            // The file as a whole failed, not just one stored value: this member can't continue.
            Some(error) if !error.is_damage() => Err(error),
            damaged => {
                self.unread = damaged.or_else(|| self.unread.take());
                Ok(fresh)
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
            self.root.place.adopt()?;
            self.unloaded = Some(received);
            self.sink.needs_restart();
            return Ok(());
        }
        let Restored {
            shared,
            applied,
            membership,
        } = received.take_place()?;
        let old = std::mem::replace(&mut self.shared, shared);
        self.applied = applied;
        self.membership = membership;
        self.walk = None;
        let wanted = self.shared.mvcc.read().compacted >= 0;
        // Replaced before the old file is retired: a caller that gets `Replaced` from the old one then finds the new
        // one.
        self.root.current.store(self.shared.clone());
        self.shared.compaction.restart(wanted);
        old.backend.retire();
        #[cfg(feature = "planted")]
        if planted::is(Bug::InstallWithoutResync) {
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
pub(crate) mod tests {
    use quorate_types::Error as Answer;
    use quorate_types::proto::etcdserverpb::request_op::Request;
    use quorate_types::proto::etcdserverpb::{self as pb};

    use super::*;
    use crate::backend::RowId;
    use crate::command::{Command, Reply};
    use crate::state::Options;
    use crate::store::Store;

    pub struct Node {
        pub store: Store,
        pub applier: Applier,
        index: u64,
        _folder: tempfile::TempDir,
    }

    impl Node {
        pub fn new() -> Self {
            let folder = tempfile::tempdir().unwrap();
            let mut options = Options {
                background_compaction: false,
                // Without a cache, so that values are read from the file.
                value_cache_bytes: 0,
                ..Options::default()
            };
            options.backend.reserve_bytes = 0;
            let (store, applier) = Store::open(&folder.path().join("store"), options, Box::new(())).unwrap();
            Self {
                store,
                applier,
                index: 0,
                _folder: folder,
            }
        }

        pub fn next(&mut self) -> Applied {
            self.index += 1;
            Applied {
                index: self.index,
                term: 1,
            }
        }

        pub fn apply(&mut self, commands: Vec<Command>) -> Vec<Outcome> {
            let entry = self.next();
            let mut outcomes = Vec::new();
            self.applier.apply(entry, commands, &mut outcomes).unwrap();
            outcomes
        }
    }

    pub fn put(key: impl Into<Bytes>, value: impl Into<Bytes>) -> Command {
        Command::Put(pb::PutRequest {
            key: key.into(),
            value: value.into(),
            ..Default::default()
        })
    }

    fn op(request: Request) -> pb::RequestOp {
        pb::RequestOp { request: Some(request) }
    }

    /// A damaged value stops neither the node nor the command whose answer would contain it. If no caller waits for the
    /// answer, the value is not even read. Other answers are complete.
    #[test]
    fn a_value_that_cannot_be_read_costs_one_answer() {
        let put_prev = |key: &'static str| {
            Command::Put(pb::PutRequest {
                key: key.into(),
                value: "new".into(),
                prev_kv: true,
                ..Default::default()
            })
        };
        let sorted_by_value = || {
            Command::Txn(pb::TxnRequest {
                success: vec![
                    op(Request::RequestPut(pb::PutRequest {
                        key: "written".into(),
                        ..Default::default()
                    })),
                    op(Request::RequestRange(pb::RangeRequest {
                        key: "good".into(),
                        range_end: "h".into(),
                        ..Default::default()
                    })),
                    op(Request::RequestRange(pb::RangeRequest {
                        key: "a".into(),
                        range_end: "z".into(),
                        sort_target: 4,
                        sort_order: 1,
                        ..Default::default()
                    })),
                ],
                ..Default::default()
            })
        };
        let mut node = Node::new();
        node.apply(vec![put("bad", "1"), put("good", "2")]);
        let entry = node.next();
        // Removes the row without the index, as if the file were damaged.
        let lost = RowId { main: 2, sub: 0 };
        node.applier
            .writer
            .lock()
            .push_without_revision(entry, vec![lost], Vec::new())
            .unwrap();
        node.store.flush().unwrap();

        let outcomes = node.apply(vec![sorted_by_value(), put_prev("bad"), put_prev("good")]);
        assert_eq!(outcomes[0].result, Err(Answer::AnswerUnreadable));
        assert_eq!(outcomes[1].result, Err(Answer::AnswerUnreadable));
        let Ok(Reply::Put(pb::PutResponse {
            prev_kv: Some(prev), ..
        })) = &outcomes[2].result
        else {
            panic!("{outcomes:?}")
        };
        assert_eq!(prev.value, "2");
        assert_eq!(
            outcomes.iter().map(|outcome| outcome.revision.0).collect::<Vec<_>>(),
            [4, 5, 6]
        );
        assert!(node.applier.take_unread().is_some(), "the reason must be reported");
        assert!(node.applier.take_unread().is_none());
        assert_eq!(node.store.live_keys(), 3);

        let mut node = Node::new();
        node.apply(vec![put("bad", "1"), put("good", "2")]);
        let entry = node.next();
        node.applier
            .writer
            .lock()
            .push_without_revision(entry, vec![lost], Vec::new())
            .unwrap();
        node.store.flush().unwrap();
        let entry = node.next();
        let mut outcomes = Vec::new();
        let commands = vec![sorted_by_value(), put_prev("bad"), put_prev("good")];
        let nobody = Origin::default();
        node.applier
            .apply_once(entry, nobody, false, commands, &mut outcomes)
            .unwrap();
        assert!(outcomes.iter().all(|outcome| outcome.result.is_ok()));
        assert_eq!(node.store.revision().0, 6);
    }

    /// A slice of compaction is bounded by keys and by versions for any history, so that entries are applied in
    /// between. Entries applied meanwhile don't keep compaction from finishing. In kine, SQLite compactions stalled
    /// writes for seconds (k3s#13720) and fell behind by 20 GB (k3s#10619).
    #[test]
    fn compaction_keeps_up_without_stalls() {
        const SLICE: usize = 100;
        let mut node = Node::new();
        let shared = node.applier.writer.lock().shared.clone();
        let versions = || -> usize {
            let index = &shared.mvcc.read().index;
            index.dump().iter().map(|(_, versions)| versions.len()).sum()
        };
        let hot: Vec<Command> = (0..5000).map(|number: u32| put("hot", number.to_string())).collect();
        let wide = |value: &'static str| (0..1000).map(move |number: u32| put(format!("wide{number}"), value));
        node.apply(hot);
        node.apply(wide("old").collect());
        node.apply(wide("new").collect());
        node.apply(vec![Command::Compact(pb::CompactionRequest {
            revision: node.store.revision().0,
            physical: false,
        })]);
        let (all, kept) = (versions(), 1001);
        let mut slices = 0;
        loop {
            let before = versions();
            let more = node.applier.compact_step(SLICE).unwrap();
            let removed = before - versions();
            assert!(removed <= SLICE, "{removed} versions in one slice");
            slices += 1;
            if !more {
                break;
            }
            node.apply(vec![put("hot", "meanwhile")]);
        }
        assert_eq!(versions(), kept + slices - 1, "every compacted version is removed");
        // Each row is removed from the index first and from the file later. The index examines whole leaves.
        let enough = 2 * (all - kept).div_ceil(SLICE) + 2 * 1001 / SLICE;
        assert!(slices <= enough, "{slices} slices, {enough} would do");
    }
}
