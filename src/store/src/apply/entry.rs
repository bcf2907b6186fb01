//! Applies one entry. A [`Step`] holds the locks of index and tables, yields them to waiting readers between slices of
//! long commands, and collects the changes for the backend and the events for watchers.

mod deferred_reads;
mod kv;
mod limits;
mod standby;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use parking_lot::RwLockWriteGuard;
use quorate_types::proto::etcdserverpb::AlarmType;
use quorate_types::proto::quorate as wire;
use quorate_types::proto::quorate::Epoch;
use quorate_types::{Error as ApiError, KeyRange, MemberId, Revision};

use super::APPLY_SLICE_KEYS;
use super::deciding_values::DecidingValues;
use super::operations::Operations;
use super::response_limit::{EarlierOps, ResponseBudget};
use crate::backend::{Row, RowId, SystemWrite, View};
use crate::command::{Command, DeferredRead, Effect, Outcome, Principal, Reply};
use crate::error::Error;
use crate::event::{Event, EventBatch, LeaseEnd};
use crate::mvcc::tally::Write;
use crate::mvcc::version::Version;
use crate::planted;
use crate::state::{Mvcc, Shared};
use crate::tables::Tables;
use crate::tables::batch_dedup::Origin;
use crate::tables::limits::InForce;
use crate::tables::v2::Tree;
use crate::tables::v2::event::Change;

pub(super) struct Step<'s> {
    shared: &'s Shared,
    pub(super) mvcc: RwLockWriteGuard<'s, Mvcc>,
    pub(super) tables: RwLockWriteGuard<'s, Tables>,
    /// Locked by the first command that needs it.
    v2: Option<RwLockWriteGuard<'s, Tree>>,
    limits: Arc<InForce>,
    term: u64,
    /// The store's revision. The current transaction writes the next one.
    pub(super) revision: i64,
    rows: Vec<Row>,
    system: Vec<SystemWrite>,
    batches: Vec<Arc<EventBatch>>,
    ended_leases: Vec<LeaseEnd>,
    /// Events of the current transaction.
    events: Vec<Event>,
    /// A caller waits for the responses. If not, they are built without pairs, which saves the reads.
    has_waiter: bool,
    /// Memory left for responses. Counted even if no caller waits, because all members must refuse the same commands.
    pub(super) budget: ResponseBudget,
    /// Values to be filled into the responses later, see [`super::response_values`].
    fills: Vec<Option<RowId>>,
    /// The bytes of pairs in the responses that are built whole.
    whole_bytes: usize,
    /// Set while a command with a [large reply](crate::command::LargeReply) runs.
    deferred: Option<Vec<Option<DeferredRead>>>,
    /// The error in reading a value that the current command's response needs.
    unreadable: Option<Error>,
    unread: Option<Error>,
    compactions: Vec<Compaction>,
    deciding: DecidingValues,
    view: Option<View>,
    unpublished: Unpublished,
    pub(super) operations: Operations,
}

/// Changes that have no events, so that watchers have to read the history.
#[derive(Clone, Copy, Default)]
pub(super) struct Unpublished {
    pub v3: bool,
    pub v2: bool,
}

/// A compaction command that was applied.
pub(super) struct Compaction {
    pub revision: i64,
    pub previous: i64,
}

pub(super) struct EntryEffects {
    pub revision: i64,
    pub compacted: i64,
    pub rows: Vec<Row>,
    pub system: Vec<SystemWrite>,
    pub batches: Vec<Arc<EventBatch>>,
    pub ended_leases: Vec<LeaseEnd>,
    pub v2: Vec<Change>,
    pub fills: Vec<Option<RowId>>,
    /// The first error in reading a value that a response needs.
    pub unread: Option<Error>,
    pub compactions: Vec<Compaction>,
    pub unpublished: Unpublished,
    pub operations: Operations,
}

impl<'s> Step<'s> {
    pub fn new(shared: &'s Shared, term: u64, has_waiter: bool, deciding: DecidingValues) -> Self {
        let mvcc = shared.mvcc.write();
        let tables = shared.tables.write();
        Self {
            shared,
            mvcc,
            tables,
            v2: None,
            limits: shared.limits.load_full(),
            term,
            revision: shared.revision(),
            rows: Vec::new(),
            system: Vec::new(),
            batches: Vec::new(),
            ended_leases: Vec::new(),
            events: Vec::new(),
            has_waiter,
            budget: ResponseBudget::default(),
            fills: Vec::new(),
            whole_bytes: 0,
            deferred: None,
            unreadable: None,
            unread: None,
            compactions: Vec::new(),
            deciding,
            view: None,
            unpublished: Unpublished::default(),
            operations: Operations::default(),
        }
    }

    pub fn finish(mut self) -> EntryEffects {
        debug_assert!(self.events.is_empty(), "every command ends its transaction");
        let v2 = self.v2.as_mut().map_or_else(Vec::new, |v2| {
            v2.take_records(&mut self.system);
            self.shared.footprint.set_v2(v2);
            v2.take_changes()
        });
        self.shared.footprint.set_index(&self.mvcc.index);
        self.shared.footprint.set_tables(&self.tables);
        let live = self.mvcc.index.all_tombstones();
        self.shared.backend.keep_room_for(live.count, live.key_bytes);
        // The backend keeps the rows until its commit, and does not count unused room.
        self.rows.shrink_to_fit();
        EntryEffects {
            revision: self.revision,
            compacted: self.mvcc.compacted,
            rows: self.rows,
            system: self.system,
            batches: self.batches,
            ended_leases: self.ended_leases,
            v2,
            fills: self.fills,
            unread: self.unread,
            compactions: self.compactions,
            unpublished: self.unpublished,
            operations: self.operations,
        }
    }

    /// Called before the commands of a batch, with the time that the leader has stamped on it. Returns false if they
    /// must not run.
    pub fn begin(&mut self, origin: Origin, time: Option<i64>) -> bool {
        // The record of a member's batches is deleted with the member. So a late repetition could not be recognised,
        // and all batches of removed members are skipped.
        if self.tables.members.is_removed(MemberId(origin.member)) {
            return false;
        }
        let fresh = self.tables.origins.advance(origin);
        if fresh && let Some(time) = time {
            match self.tables.standby.source() {
                Some(source) if source.has_v2 => self.v2().set_clock(time),
                _ => self.v2().advance(time),
            }
        }
        fresh
    }

    /// Reserves a row and a revision for each command, which is what most commands need.
    pub fn reserve(&mut self, commands: usize) {
        self.rows.reserve_exact(commands);
        self.batches.reserve_exact(commands);
    }

    /// How far the present epoch has got.
    pub fn progress(&self) -> u64 {
        self.tables.origins.progress()
    }

    /// Begins an epoch if the entry is the first one of a member's start, or has removed a member.
    pub fn record_epoch(&mut self, index: u64, earlier_progress: u64) {
        let epoch = Epoch {
            id: self.tables.origins.epoch(),
            first_index: index,
            revision: self.shared.revision(),
            earlier_progress,
        };
        self.tables.ancestry.enter(epoch, &mut self.system);
    }

    fn v2(&mut self) -> &mut Tree {
        self.v2.get_or_insert_with(|| self.shared.v2.write())
    }

    /// Runs one command. An error is fatal; a refusal is an outcome.
    pub fn run(&mut self, principal: &Principal, command: Command) -> Result<Outcome, Error> {
        let fills = self.fills.len();
        let permitted = self.authorize(principal, &command);
        let executed = permitted.and_then(|()| self.execute(principal, command));
        let unreadable = self.unreadable.take();
        let result = match executed {
            Ok(_) if unreadable.is_some() => {
                self.fills.truncate(fills);
                self.unread = self.unread.take().or(unreadable);
                Err(ApiError::ResponseUnreadable)
            }
            Ok(outline) if self.deferred.is_some() => Ok(self.large_reply(outline)),
            Ok(reply) => Ok(reply),
            Err(Error::Refused(refusal)) => {
                debug_assert!(self.events.is_empty(), "what is refused has changed nothing");
                self.deferred = None;
                self.fills.truncate(fills);
                Err(refusal)
            }
            Err(fatal) => return Err(fatal),
        };
        self.seal();
        self.operations.end_group();
        Ok(Outcome {
            revision: Revision(self.revision),
            result,
        })
    }

    /// Refuses commands whose principal no longer has permission for them, and those that a standby or an alarm forbids.
    /// The module `access` of `quorate-server` decides which permissions a request needs.
    fn authorize(&mut self, principal: &Principal, command: &Command) -> Result<(), Error> {
        self.tables.authorize(principal, command)?;
        if self.tables.standby.forbids(command) {
            return Err(ApiError::Standby.into());
        }
        let alarms = &self.tables.alarms;
        let corrupt = alarms.any(AlarmType::Corrupt);
        let no_space = alarms.any(AlarmType::Nospace);
        if !corrupt && !no_space {
            return Ok(());
        }
        match Effect::of(command) {
            Effect::Grows | Effect::Frees if corrupt => Err(ApiError::Corrupt.into()),
            Effect::Grows if no_space => Err(ApiError::NoSpace.into()),
            Effect::Grows | Effect::Frees | Effect::Administers => Ok(()),
        }
    }

    fn execute(&mut self, principal: &Principal, command: Command) -> Result<Reply, Error> {
        match command {
            Command::Put(request) => {
                self.check_put(&request)?;
                self.check_quotas(&[Write::Put(&request)])?;
                if request.prev_kv {
                    let mut ahead = EarlierOps::new(self.budget.next());
                    self.charge_put(&request, &mut ahead)?;
                    self.plan_response(ahead.response_bytes());
                }
                Ok(Reply::Put(self.put(&request)?))
            }
            Command::DeleteRange(request) => {
                if request.prev_kv {
                    let mut ahead = EarlierOps::new(self.budget.next());
                    self.charge_delete(&request, &mut ahead)?;
                    self.plan_response(ahead.response_bytes());
                }
                Ok(Reply::DeleteRange(self.delete_range(&request)))
            }
            Command::Txn(request) => Ok(Reply::Txn(self.txn(&request)?)),
            Command::Compact(request) => self.compact(request.revision),
            Command::LeaseGrant(grant) => {
                let id = grant.id;
                let ttl_secs = grant.ttl_secs;
                self.grant(principal, grant)?;
                Ok(Reply::LeaseGrant { id, ttl_secs })
            }
            Command::LeaseRevoke(revoke) => self.revoke(revoke.id, revoke.expired_in_term),
            Command::LeaseCheckpoint(checkpoint) => {
                if checkpoint.term == self.term {
                    for wire::LeaseRemainder { id, remaining_secs } in checkpoint.remainders {
                        self.tables.leases.checkpoint(id, remaining_secs, &mut self.system);
                    }
                }
                Ok(Reply::Done)
            }
            Command::MemberAdd(add) => {
                self.tables.members.add(add, &mut self.system)?;
                Ok(self.members())
            }
            Command::MemberUpdate(update) => {
                self.tables.members.update(update, &mut self.system)?;
                Ok(self.members())
            }
            Command::MemberPromote(promote) => {
                self.tables.members.promote(promote, &mut self.system)?;
                Ok(self.members())
            }
            Command::MemberRemove(remove) => {
                let id = remove.id;
                self.tables.members.remove(remove, &mut self.system)?;
                self.tables.origins.forget(id, &mut self.system);
                Ok(self.members())
            }
            Command::MemberPublish(publish) => {
                self.tables.members.publish(publish, &mut self.system)?;
                Ok(self.members())
            }
            Command::ClusterInit(init) => {
                self.tables.members.init(init, &mut self.system);
                self.publish_level();
                Ok(Reply::Done)
            }
            Command::AlarmSet(set) => {
                let alarm = self.tables.alarms.set(set, &mut self.system);
                let is_fenced = self.tables.alarms.has_fence();
                self.shared.is_fenced.store(is_fenced, Ordering::Release);
                Ok(Reply::Alarm(alarm))
            }
            Command::LevelRaise(raise) => {
                self.tables.members.raise_level(raise.level, &mut self.system);
                self.publish_level();
                Ok(Reply::Done)
            }
            Command::Downgrade(downgrade) => {
                self.tables.members.downgrade(downgrade.target, &mut self.system);
                Ok(Reply::Done)
            }
            Command::Replicate(replicate) => self.replicate(replicate),
            Command::V2Write(write) => {
                self.check_v2_quotas(&write)?;
                Ok(Reply::V2(write.kind(), self.v2().run(&write)))
            }
            Command::SetLimits(request) => {
                self.tables.limits.run(request, &mut self.system)?;
                self.publish_limits();
                Ok(Reply::Done)
            }
            Command::AuthWrite(write) => {
                if let Some(change) = write.change {
                    let Tables { auth, auth_bytes, .. } = &mut *self.tables;
                    auth.run_counted(&change, &mut self.system, auth_bytes)?;
                    self.publish_auth();
                }
                Ok(Reply::Done)
            }
        }
    }

    /// Users, roles and limits that were imported count from a certain level on.
    fn publish_level(&mut self) {
        self.publish_limits();
        self.shared.level.store(self.tables.members.level(), Ordering::Release);
        self.publish_auth();
    }

    fn publish_auth(&self) {
        let auth = &self.tables.auth;
        self.shared.auth.store(self.tables.auth_in_force(), Ordering::Release);
        self.shared.v2_users.store(auth.v2.in_force(), Ordering::Release);
    }

    fn members(&self) -> Reply {
        Reply::Members(self.tables.members.list())
    }

    /// Takes effect at once: reads below `revision` fail from now on. The versions are removed later, in the
    /// background.
    fn compact(&mut self, revision: i64) -> Result<Reply, Error> {
        if revision <= self.mvcc.compacted {
            return Err(ApiError::Compacted.into());
        }
        if revision > self.revision {
            return Err(ApiError::FutureRevision.into());
        }
        self.compactions.push(Compaction {
            revision,
            previous: self.mvcc.compacted,
        });
        self.mvcc.compacted = revision;
        Ok(Reply::Compact)
    }

    /// Deletes the lease and its attached keys, in byte order and in one revision. An expiry that was proposed in
    /// another term does nothing, because that leader may have missed a renewal.
    fn revoke(&mut self, id: i64, expired_in_term: u64) -> Result<Reply, Error> {
        if expired_in_term != 0 && expired_in_term != self.term && !planted!(StaleLeaseRevoke) {
            return Ok(Reply::Done);
        }
        let keys = self.tables.leases.revoke(id, &mut self.system);
        let keys = keys.ok_or(ApiError::LeaseNotFound)?;
        // Growing step by step would need twice the memory.
        self.rows.reserve(keys.len());
        self.events.reserve_exact(keys.len());
        for (nth, key) in keys.into_iter().enumerate() {
            self.operations.delete();
            self.delete(&KeyRange::single(key.into_vec().into()), false);
            if (nth + 1) % APPLY_SLICE_KEYS == 0 {
                self.yield_locks();
            }
        }
        self.ended_leases.push(LeaseEnd {
            id,
            is_expiry: expired_in_term != 0,
            revision: (!self.events.is_empty()).then_some(Revision(self.own_revision())),
        });
        Ok(Reply::LeaseRevoke)
    }

    /// The revision shown in headers inside a transaction.
    pub(super) fn revision_so_far(&self) -> i64 {
        self.revision + i64::from(!self.events.is_empty())
    }

    /// The revision that the current transaction writes, and at which it reads its own writes.
    fn own_revision(&self) -> i64 {
        self.revision + 1
    }

    /// Reads a value at once, while the locks are held: for a value that decides how the command continues.
    pub(super) fn value(&mut self, version: Version) -> Result<Bytes, Error> {
        if let Some(value) = self.deciding.get(version.row()) {
            return Ok(value);
        }
        let Self { shared, rows, view, .. } = self;
        value_now(shared, rows, view, version)
    }

    /// Yields the locks to waiting readers. They see nothing of this entry, because its revision is not published yet.
    pub(super) fn yield_locks(&mut self) {
        RwLockWriteGuard::bump(&mut self.mvcc);
        RwLockWriteGuard::bump(&mut self.tables);
    }

    /// Ends the transaction. If it changed anything, the changes become a new revision.
    fn seal(&mut self) {
        if self.events.is_empty() {
            return;
        }
        self.revision = self.own_revision();
        let mut events = std::mem::take(&mut self.events);
        events.shrink_to_fit();
        self.batches.push(Arc::new(EventBatch {
            revision: Revision(self.revision),
            events,
        }));
    }
}

/// Looks in this entry's own rows first, which the backend does not have yet, then where readers look.
fn value_now(shared: &Shared, rows: &[Row], view: &mut Option<View>, version: Version) -> Result<Bytes, Error> {
    if let Ok(at) = rows.binary_search_by_key(&version.row(), |row| row.id) {
        return Ok(rows[at].value.clone());
    }
    shared.value(None, view, version)
}
