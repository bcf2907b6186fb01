//! openraft's state machine over [`quorate_store`].
//!
//! A batch's commands are applied in order. Then this member responds to the callers that wait for them here, from its
//! own apply, so that a later read on the same endpoint does not go back in time.
//!
//! A committed entry is durable on a quorum, so apply does not wait for this member's own sync. The store's commit does.

use crate::batch;
use crate::lessor::{Lessor, Monotonic, Remainder, StoredLease};
use crate::log_space::LogSpace;
use crate::log_store::LogStore;
use crate::observer::Observer;
use crate::peer::transfers::Transfers;
use crate::proposer::{Proposer, ProposerId, QUEUED_BYTES};
use crate::runtime::{blocking, watch};
use crate::snapshot::{
    SnapshotBuilder, SnapshotData, copy, decode_stored, durable_snapshot, encode_stored, meta_of, snapshot_of,
    spawn_blocking,
};
use crate::sole_voter::SoleVoter;
use crate::types::{Entry, LogId, Membership, StoredMembership, TypeConfig, log_id, position};
use crate::v2_clock::V2Clock;
use futures_util::{Stream, StreamExt, TryStreamExt};
use openraft::alias::{SnapshotMetaOf, SnapshotOf};
use openraft::storage::{EntryResponder, RaftLogStorage, RaftStateMachine};
use openraft::{EntryPayload, LogIdOptionExt, OptionalSend, RaftLogReader};
use quorate_store::command::{Command, Commands, Op, Outcome, Reply, is_quick};
use quorate_store::{Applied, Applier, Store};
use quorate_types::proto::quorate::LeaseRemainder;
use std::collections::VecDeque;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Instant;
use tracing::error;

/// Apply lets the other tasks of its thread run after about this many commands or bytes, which take a millisecond.
const TURN_COMMANDS: usize = 256;
const TURN_BYTES: usize = 1 << 20;

/// The parts of the node that apply notifies.
pub struct Listeners {
    pub proposer: Arc<Proposer>,
    pub lessor: Arc<Lessor>,
    pub v2_clock: Arc<V2Clock>,
    pub sole_voter: Arc<SoleVoter>,
    pub observer: Arc<dyn Observer>,
    /// Position of the last entry that was applied.
    pub applied: watch::Sender<u64>,
    /// The last membership that was applied.
    pub membership: watch::Sender<Membership>,
    /// Notified when the members table changes.
    pub members_changed: watch::Sender<()>,
}

impl Listeners {
    /// Listeners without effect, for tests of storage, and a channel that reports the applied position.
    pub fn detached() -> (Self, watch::Receiver<u64>) {
        let (applied, position) = watch::channel(0);
        let v2_clock = Arc::new(V2Clock::new(Arc::new(Monotonic::default())));
        let listeners = Self {
            proposer: Arc::new(Proposer::new(
                ProposerId::default(),
                LogSpace::unlimited(),
                Arc::default(),
                v2_clock.clone(),
                QUEUED_BYTES,
            )),
            lessor: Arc::new(Lessor::new(Box::new(Monotonic::default()))),
            v2_clock,
            sole_voter: Arc::default(),
            observer: Arc::new(()),
            applied,
            membership: watch::Sender::new(Membership::default()),
            members_changed: watch::Sender::new(()),
        };
        (listeners, position)
    }
}

pub struct StateMachine {
    applier: Applier,
    store: Store,
    log: LogStore,
    listeners: Listeners,
    transfers: Transfers,
    outcomes: Vec<Outcome>,
    /// A snapshot was installed that only the next start loads. Until then nothing is applied, and the applied position
    /// stays, so that no read takes the old state for the new one.
    awaits_restart: bool,
}

impl StateMachine {
    pub fn new(applier: Applier, store: Store, log: LogStore, listeners: Listeners) -> Self {
        Self {
            log,
            applier,
            store,
            listeners,
            transfers: Transfers::default(),
            outcomes: Vec::new(),
            awaits_restart: false,
        }
    }

    /// The transfers of this state machine's snapshots.
    pub(crate) fn transfers(&self) -> Transfers {
        self.transfers.clone()
    }

    /// Applies the committed entries that the store lacks. openraft would do that too, but it reads 64 entries at a
    /// time, whatever their size.
    pub(crate) async fn replay(&mut self) -> io::Result<()> {
        let mut log = self.log.clone();
        let (applied, stored) = self.applied_state().await?;
        self.listeners.membership.send_replace(stored.membership().clone());
        let start = applied.next_index();
        let end = log.read_committed().await?.next_index();
        if start >= end {
            return Ok(());
        }
        let entries = log.entries_stream(start..end).await;
        self.apply(pin!(entries.map_ok(|entry| (entry, None)))).await
    }

    /// Replaces a [placeholder](LogStore::entries_stream) by its entry. Reads ahead at most the `following` entries of
    /// the same call, because later ones may not be committed.
    fn load(&self, entry: Entry, following: usize, read_ahead: &mut VecDeque<Entry>) -> io::Result<Entry> {
        if !matches!(&entry.payload, EntryPayload::Normal(batch) if batch.is_placeholder()) {
            read_ahead.pop_front();
            return Ok(entry);
        }
        let id = entry.log_id;
        if read_ahead.is_empty() {
            let end = id.index + 1 + following as u64;
            *read_ahead = self.log.read_piece(id.index..end)?.into();
        }
        let loaded = read_ahead.pop_front().filter(|loaded| loaded.log_id == id);
        loaded.ok_or_else(|| io::Error::other(format!("the log no longer has the committed entry {id}")))
    }

    /// Runs one step of apply. It stays on the thread of consensus if it is `quick` and the store will not make it wait.
    fn run<T>(&mut self, quick: bool, step: impl FnOnce(&mut Self) -> T) -> T {
        if quick && self.applier.is_ready() {
            step(self)
        } else {
            blocking(|| step(self))
        }
    }

    fn apply_blank(&mut self, at: Applied) -> io::Result<()> {
        self.applier.apply_empty(at, None).map_err(io::Error::other)?;
        self.listeners.applied.send_replace(at.index);
        Ok(())
    }

    fn apply_batch(&mut self, at: Applied, batch: &batch::Batch, commands: Commands) -> io::Result<()> {
        let stamp = batch.stamp();
        if batch.needs_time() && stamp.is_none_or(|stamp| stamp.term != at.term) {
            // The leader has changed twice between stamp and append. This is so rare that the callers may get an error.
            self.apply_blank(at)?;
            self.listeners.proposer.already_applied(batch.origin());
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
        let fresh = self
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
        let ended = Instant::now();
        self.listeners.proposer.apply_clock.stop(ended);
        if !fresh {
            self.listeners.applied.send_replace(at.index);
            self.listeners.proposer.already_applied(origin);
            return Ok(());
        }
        let unreadable = |outcome: &Outcome| outcome.result == Err(quorate_types::Error::ResponseUnreadable);
        if self.outcomes.iter().any(unreadable)
            && let Some(error) = self.applier.take_unread()
        {
            error!(index = at.index, %error, "a value that a response needs can't be read");
        }
        self.listeners.observer.applied(&ops, &self.outcomes, ended - begun);
        self.listeners.observer.applied_batch(batch, ended - begun);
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
        self.listeners.proposer.applied(origin, self.outcomes.drain(..), ended);
        Ok(())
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

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        let applied = self
            .applier
            .applied()
            .map(|applied| log_id(applied.term, applied.index - 1));
        let membership = decode_stored(self.applier.raft_membership())?;
        Ok((applied, membership))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        let mut turn_commands = 0;
        let mut turn_bytes = 0;
        let mut read_ahead = VecDeque::new();
        while let Some(next) = entries.next().await {
            let (entry, responder) = next?;
            #[cfg(feature = "testing")]
            if let Some(delay) = self.listeners.observer.apply_delay() {
                crate::runtime::Process::block_on(delay).await;
            }
            let entry = self.load(entry, entries.size_hint().0, &mut read_ahead)?;
            let at = Applied {
                index: position(entry.log_id.index),
                term: entry.log_id.leader_id.term,
            };
            match entry.payload {
                _ if self.awaits_restart => {}
                EntryPayload::Normal(batch) => {
                    let commands = batch.commands().map_err(|error| invalid(at, &error))?;
                    turn_commands += commands.len();
                    turn_bytes += batch.len();
                    // A batch without commands advances the clock of the v2 keys, and any number of them may expire.
                    let quick = (1..=TURN_COMMANDS).contains(&commands.len())
                        && batch.len() <= TURN_BYTES
                        && commands.iter().all(is_quick);
                    self.run(quick, |machine| machine.apply_batch(at, &batch, commands))?;
                }
                EntryPayload::Membership(membership) => {
                    self.run(true, |machine| machine.apply_membership(at, entry.log_id, membership))?;
                }
                EntryPayload::Blank => self.run(true, |machine| machine.apply_blank(at))?,
            }
            if let Some(responder) = responder {
                responder.send(());
            }
            // A member that catches up finds each entry ready, and would never wait.
            if turn_commands >= TURN_COMMANDS || turn_bytes >= TURN_BYTES {
                turn_commands = 0;
                turn_bytes = 0;
                tokio::task::yield_now().await;
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder {
            store: self.store.clone(),
        }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMetaOf<TypeConfig>,
        snapshot: SnapshotData,
    ) -> Result<(), io::Error> {
        // A member that needs a snapshot may lack writes that others have acknowledged: no reads without a barrier.
        self.listeners.sole_voter.invalidate();
        let received = match snapshot {
            SnapshotData::Received(received) => *received,
            SnapshotData::Image(image) => {
                let store = self.store.clone();
                spawn_blocking(move || copy(&store, &image)).await?
            }
        };
        let found = meta_of(Some(received.applied()), received.raft_membership())?;
        if found != *meta {
            return Err(io::Error::other(format!(
                "the snapshot should be {meta}, but is {found}"
            )));
        }
        let index = received.applied().index;
        self.awaits_restart = !received.is_loaded();
        blocking(|| self.applier.install(received)).map_err(io::Error::other)?;
        if self.awaits_restart {
            // No error, because the leader would send another snapshot.
            return Ok(());
        }
        let membership = meta.last_membership.membership().clone();
        self.listeners.membership.send_replace(membership);
        self.listeners.applied.send_replace(index);
        self.listeners.members_changed.send_replace(());
        self.listeners
            .proposer
            .snapshot_installed(|origin| self.store.has_passed(origin));
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<SnapshotOf<TypeConfig, SnapshotData>>, io::Error> {
        let snapshot = match self.transfers.interrupted_image() {
            Some(image) => snapshot_of(image)?,
            None => durable_snapshot(&self.store)?,
        };
        Ok(snapshot.meta.last_log_id.is_some().then_some(snapshot))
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

fn invalid(at: Applied, error: &batch::Error) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!("entry {} can't be applied: {error}", at.index),
    )
}
