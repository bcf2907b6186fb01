//! Applies committed entries to the store, and notifies the node's [`Listeners`].

use super::Listeners;
use crate::batch;
use crate::lessor::{Lessor, Remainder, StoredLease};
use crate::log_store::LogStore;
use crate::snapshot::{decode_stored, encode_stored};
use crate::types::{Entry, LogId, Membership, StoredMembership, TypeConfig, log_id, position};
use openraft::EntryPayload;
use openraft::storage::{ApplyResponder, EntryResponder};
use quorate_store::command::{Command, Commands, Op, Outcome, Reply, is_quick};
use quorate_store::{Applied, Applier, ApplyEnd, MissingValues, Received, Store, without_file_reads};
use quorate_types::proto::quorate::LeaseRemainder;
use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::Instant;
use tracing::error;

/// A turn ends after about this many commands or bytes, which take a millisecond.
const TURN_COMMANDS: usize = 256;
const TURN_BYTES: usize = 1 << 20;

/// The thread that takes a turn.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Thread {
    /// It also sends the heartbeats, so it must not wait for the disk or work for long.
    Consensus,
    Blocking,
}

#[derive(PartialEq, Eq)]
pub(super) enum TurnEnd {
    QueueEmpty,
    BudgetUsed,
    /// The next entry, or the responses of the last one, need [`Thread::Blocking`].
    WouldBlock,
}

struct QueuedEntry {
    /// A [placeholder](LogStore::entries_stream) until its turn is near.
    entry: Entry,
    /// Kept if the entry changes threads after it has been decoded.
    commands: Option<Commands>,
    responder: Option<ApplyResponder<TypeConfig>>,
}

/// A batch that the store has applied, and whose listeners are not notified yet.
struct AppliedBatch {
    at: Applied,
    batch: batch::Batch,
    ops: Vec<Op>,
    leases: Vec<LeaseChange>,
    begun: Instant,
}

/// An entry whose responses need values from the file.
struct Unfinished {
    applied: AppliedBatch,
    missing: MissingValues,
    responder: Option<ApplyResponder<TypeConfig>>,
}

pub(super) struct EntryApplier {
    applier: Applier,
    store: Store,
    log: LogStore,
    listeners: Arc<Listeners>,
    queue: VecDeque<QueuedEntry>,
    outcomes: Vec<Outcome>,
    unfinished: Option<Unfinished>,
    /// A snapshot was installed that only the next start loads, or the store is a stand-in. Until then nothing is applied,
    /// and the applied position stays, so that no read takes the old state for the new one.
    awaits_restart: bool,
}

impl EntryApplier {
    pub fn new(applier: Applier, store: Store, log: LogStore, listeners: Arc<Listeners>) -> Self {
        Self {
            awaits_restart: store.is_stand_in(),
            applier,
            store,
            log,
            listeners,
            queue: VecDeque::new(),
            outcomes: Vec::new(),
            unfinished: None,
        }
    }

    pub fn applied_state(&self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let applied = self
            .applier
            .applied()
            .map(|applied| log_id(applied.term, applied.index - 1));
        let membership = decode_stored(self.applier.raft_membership())?;
        Ok((applied, membership))
    }

    pub fn install(&mut self, received: Received) -> io::Result<()> {
        self.awaits_restart = !received.is_loaded();
        self.applier.install(received).map_err(io::Error::other)
    }

    /// Queues the next committed entry, and returns the length of the queue.
    pub fn enqueue(&mut self, (entry, responder): EntryResponder<TypeConfig>) -> usize {
        self.queue.push_back(QueuedEntry {
            entry,
            commands: None,
            responder,
        });
        self.queue.len()
    }

    /// Applies the first entries of the queue.
    pub fn take_turn(&mut self, thread: Thread) -> io::Result<TurnEnd> {
        match thread {
            Thread::Consensus => without_file_reads(|| self.apply_some(thread)),
            Thread::Blocking => self.apply_some(thread),
        }
    }

    fn apply_some(&mut self, thread: Thread) -> io::Result<TurnEnd> {
        let mut turn_commands = 0;
        let mut turn_bytes = 0;
        loop {
            if self.unfinished.is_some() && thread == Thread::Consensus {
                return Ok(TurnEnd::WouldBlock);
            }
            self.finish_responses()?;
            let Some(next) = self.queue.front() else {
                return Ok(TurnEnd::QueueEmpty);
            };
            if turn_commands >= TURN_COMMANDS || turn_bytes >= TURN_BYTES {
                return Ok(TurnEnd::BudgetUsed);
            }
            if next.is_placeholder() {
                if thread == Thread::Consensus && !self.log.is_cached(next.entry.log_id.index) {
                    return Ok(TurnEnd::WouldBlock);
                }
                self.load_piece()?;
            }
            let next = &mut self.queue[0];
            if let (EntryPayload::Normal(batch), None) = (&next.entry.payload, &next.commands) {
                let commands = batch.commands().map_err(|error| invalid(next.at(), &error))?;
                turn_commands += commands.len();
                turn_bytes += batch.len();
                next.commands = Some(commands);
            }
            let commands = next.commands.as_deref().unwrap_or_default();
            if thread == Thread::Consensus && !(next.is_quick() && self.applier.is_ready(commands)) {
                return Ok(TurnEnd::WouldBlock);
            }
            if let Some(next) = self.queue.pop_front() {
                self.apply(next)?;
            }
        }
    }

    fn finish_responses(&mut self) -> io::Result<()> {
        let Some(unfinished) = self.unfinished.take() else {
            return Ok(());
        };
        let read = self.applier.read_values(unfinished.missing, &mut self.outcomes);
        read.map_err(io::Error::other)?;
        self.notify(unfinished.applied);
        respond(unfinished.responder);
        Ok(())
    }

    /// Replaces the first placeholders of the queue by their entries. Later entries of the log may not be committed.
    fn load_piece(&mut self) -> io::Result<()> {
        let start = self.queue[0].entry.log_id.index;
        let piece = self.log.read_piece(start..start + self.queue.len() as u64)?;
        for (queued, loaded) in self.queue.iter_mut().zip(piece) {
            let id = queued.entry.log_id;
            if loaded.log_id != id {
                let why = format!("the log no longer has the committed entry {id}");
                return Err(io::Error::other(why));
            }
            queued.entry = loaded;
        }
        Ok(())
    }

    fn apply(&mut self, queued: QueuedEntry) -> io::Result<()> {
        let at = queued.at();
        let id = queued.entry.log_id;
        match queued.entry.payload {
            _ if self.awaits_restart => {}
            EntryPayload::Normal(batch) => {
                let commands = queued.commands.unwrap_or_default();
                return self.apply_batch(at, batch, commands, queued.responder);
            }
            EntryPayload::Membership(membership) => self.apply_membership(at, id, membership)?,
            EntryPayload::Blank => self.apply_blank(at)?,
        }
        respond(queued.responder);
        Ok(())
    }

    fn apply_blank(&mut self, at: Applied) -> io::Result<()> {
        self.applier.apply_empty(at, None).map_err(io::Error::other)?;
        self.listeners.applied.send_replace(at.index);
        Ok(())
    }

    fn apply_batch(
        &mut self,
        at: Applied,
        batch: batch::Batch,
        commands: Commands,
        responder: Option<ApplyResponder<TypeConfig>>,
    ) -> io::Result<()> {
        let stamp = batch.stamp();
        if batch.needs_time() && stamp.is_none_or(|stamp| stamp.term != at.term) {
            // The leader has changed twice between stamp and append. This is so rare that the callers may get an error.
            self.apply_blank(at)?;
            self.listeners.proposer.already_applied(batch.origin());
            respond(responder);
            return Ok(());
        }
        if let Some(stamp) = stamp {
            self.listeners.v2_clock.applied(stamp.time);
        }
        let leases = commands.iter().map(LeaseChange::of).collect::<Vec<_>>();
        let ops = commands.iter().map(Op::of).collect::<Vec<_>>();
        self.outcomes.clear();
        let begun = Instant::now();
        self.listeners.proposer.apply_clock.start(begun);
        let origin = batch.origin();
        let has_callers = self.listeners.proposer.has_callers(origin);
        let end = self
            .applier
            .apply_at(
                stamp.map(|stamp| stamp.time),
                at,
                origin,
                has_callers,
                commands,
                &mut self.outcomes,
            )
            .map_err(io::Error::other)?;
        self.log.applied(at.index);
        let applied = AppliedBatch {
            at,
            batch,
            ops,
            leases,
            begun,
        };
        match end {
            ApplyEnd::Done => self.notify(applied),
            ApplyEnd::LacksValues(missing) => {
                self.unfinished = Some(Unfinished {
                    applied,
                    missing,
                    responder,
                });
                return Ok(());
            }
            ApplyEnd::Skipped => {
                self.listeners.proposer.apply_clock.stop(Instant::now());
                self.listeners.applied.send_replace(at.index);
                self.listeners.proposer.already_applied(origin);
            }
        }
        respond(responder);
        Ok(())
    }

    fn notify(&mut self, applied: AppliedBatch) {
        let AppliedBatch {
            at,
            batch,
            ops,
            leases,
            begun,
        } = applied;
        let ended = Instant::now();
        self.listeners.proposer.apply_clock.stop(ended);
        let unreadable = |outcome: &Outcome| outcome.result == Err(quorate_types::Error::ResponseUnreadable);
        if self.outcomes.iter().any(unreadable)
            && let Some(error) = self.applier.take_unread()
        {
            error!(index = at.index, %error, "a value that a response needs can't be read");
        }
        self.listeners.observer.applied(&ops, &self.outcomes, ended - begun);
        self.listeners.observer.applied_batch(&batch, ended - begun);
        for (change, outcome) in leases.into_iter().zip(&self.outcomes) {
            change.notify(&self.listeners.lessor, at.term, outcome);
            if matches!(outcome.result, Ok(Reply::Promoted)) {
                self.listeners.lessor.promoted(|| StoredLease::expiring_in(&self.store));
            }
        }
        // Publish the position before the callers get their outcomes, because a caller may then ask for the applied
        // position.
        self.listeners.applied.send_replace(at.index);
        if ops.iter().any(|op| matches!(op, Op::Membership | Op::MemberPublish)) {
            self.listeners.members_changed.send_replace(());
        }
        self.listeners
            .proposer
            .applied(batch.origin(), self.outcomes.drain(..), ended);
    }

    fn apply_membership(&mut self, at: Applied, id: LogId, membership: Membership) -> io::Result<()> {
        let stored = StoredMembership::new(Some(id), membership);
        self.applier
            .apply_empty(at, Some(encode_stored(&stored)))
            .map_err(io::Error::other)?;
        self.listeners.membership.send_replace(stored.membership().clone());
        self.listeners.applied.send_replace(at.index);
        Ok(())
    }
}

impl QueuedEntry {
    fn at(&self) -> Applied {
        Applied {
            index: position(self.entry.log_id.index),
            term: self.entry.log_id.leader_id.term,
        }
    }

    fn is_placeholder(&self) -> bool {
        matches!(&self.entry.payload, EntryPayload::Normal(batch) if batch.is_placeholder())
    }

    fn is_quick(&self) -> bool {
        let (EntryPayload::Normal(batch), Some(commands)) = (&self.entry.payload, &self.commands) else {
            return true;
        };
        // A batch without commands advances the clock of the v2 keys, and any number of them may expire.
        (1..=TURN_COMMANDS).contains(&commands.len()) && batch.len() <= TURN_BYTES && commands.iter().all(is_quick)
    }
}

/// The effect of a command on leases. Noted before the apply, which consumes the command.
enum LeaseChange {
    None,
    Grant,
    Revoke { id: i64 },
    Checkpoint { term: u64, remainders: Vec<Remainder> },
}

impl LeaseChange {
    fn of(command: &Command) -> Self {
        match command {
            Command::LeaseGrant(_) => Self::Grant,
            Command::LeaseRevoke(revoke) => Self::Revoke { id: revoke.id },
            Command::LeaseCheckpoint(checkpoint) => {
                let remainder = |left: &LeaseRemainder| Remainder {
                    id: left.id,
                    remaining_secs: left.remaining_secs,
                };
                Self::Checkpoint {
                    term: checkpoint.term,
                    remainders: checkpoint.remainders.iter().map(remainder).collect(),
                }
            }
            _ => Self::None,
        }
    }

    fn notify(self, lessor: &Lessor, entry_term: u64, outcome: &Outcome) {
        match (self, &outcome.result) {
            (Self::Grant, Ok(Reply::LeaseGrant { id, ttl_secs })) => lessor.granted(*id, *ttl_secs),
            // A revocation from another term than its entry's has no effect. Its reply is `Done`, which does not match
            // here.
            (Self::Revoke { id }, Ok(Reply::LeaseRevoke)) => lessor.revoked(id),
            (Self::Checkpoint { term, remainders }, Ok(_)) => {
                remainders
                    .into_iter()
                    .for_each(|checkpointed| lessor.checkpoint_applied(term, entry_term, checkpointed));
            }
            _ => {}
        }
    }
}

fn respond(responder: Option<ApplyResponder<TypeConfig>>) {
    if let Some(responder) = responder {
        responder.send(());
    }
}

fn invalid(at: Applied, error: &batch::Error) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!("entry {} can't be applied: {error}", at.index),
    )
}
