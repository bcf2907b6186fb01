//! openraft's state machine over [`quorate_store`].
//!
//! A batch's commands are applied in order. Then this member responds to the callers that wait for them here, from its
//! own apply, so that a later read on the same endpoint does not go back in time.
//!
//! A committed entry is durable on a quorum, so apply does not wait for this member's own sync. The store's commit does.

mod entry_applier;

use crate::lessor::{Lessor, Monotonic};
use crate::log_space::LogSpace;
use crate::log_store::LogStore;
use crate::observer::Observer;
use crate::peer::transfers::Transfers;
use crate::proposer::{Proposer, ProposerId, QUEUED_BYTES};
use crate::runtime::{blocking, blocking_io, watch};
use crate::snapshot::{SnapshotBuilder, SnapshotData, copy, durable_snapshot, meta_of, snapshot_of};
use crate::sole_voter::SoleVoter;
use crate::types::{LogId, Membership, StoredMembership, TypeConfig};
use crate::v2_clock::V2Clock;
use entry_applier::{EntryApplier, Thread, TurnEnd};
use futures_util::{Stream, StreamExt, TryStreamExt};
use openraft::alias::{SnapshotMetaOf, SnapshotOf};
use openraft::storage::{EntryResponder, RaftLogStorage, RaftStateMachine};
use openraft::{LogIdOptionExt, OptionalSend, RaftLogReader};
use parking_lot::Mutex;
use quorate_store::{Applier, Store};
use std::io;
use std::pin::pin;
use std::sync::Arc;

/// Entries that wait in the [`EntryApplier`] at most.
const QUEUED_ENTRIES_MAX: usize = 1024;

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
    /// Shared with the thread that takes a slow turn. Nothing waits for the lock, because apply awaits that thread.
    applier: Arc<Mutex<EntryApplier>>,
    store: Store,
    log: LogStore,
    listeners: Arc<Listeners>,
    transfers: Transfers,
}

impl StateMachine {
    pub fn new(applier: Applier, store: Store, log: LogStore, listeners: Listeners) -> Self {
        let listeners = Arc::new(listeners);
        let applier = EntryApplier::new(applier, store.clone(), log.clone(), listeners.clone());
        Self {
            applier: Arc::new(Mutex::new(applier)),
            store,
            log,
            listeners,
            transfers: Transfers::default(),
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

    /// Applies the queued entries in turns, between which the other tasks of consensus run.
    async fn apply_queued(&self) -> io::Result<()> {
        loop {
            let mut end = self.applier.lock().take_turn(Thread::Consensus)?;
            if end == TurnEnd::WouldBlock {
                let applier = self.applier.clone();
                end = blocking_io(move || applier.lock().take_turn(Thread::Blocking)).await?;
            }
            if end == TurnEnd::QueueEmpty {
                return Ok(());
            }
            tokio::task::yield_now().await;
        }
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        self.applier.lock().applied_state()
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        while let Some(next) = entries.next().await {
            #[cfg(feature = "testing")]
            if let Some(delay) = self.listeners.observer.apply_delay() {
                self.apply_queued().await?;
                // This also stops openraft's prefetch, so that a short simulation fills openraft's queue.
                crate::runtime::Process::block_on(delay).await;
            }
            let queued = self.applier.lock().enqueue(next?);
            if queued == QUEUED_ENTRIES_MAX {
                self.apply_queued().await?;
            }
        }
        self.apply_queued().await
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
                blocking_io(move || copy(&store, &image)).await?
            }
        };
        let found = meta_of(Some(received.applied()), received.raft_membership())?;
        if found != *meta {
            return Err(io::Error::other(format!(
                "the snapshot should be {meta}, but is {found}"
            )));
        }
        let index = received.applied().index;
        let is_loaded = received.is_loaded();
        blocking(|| self.applier.lock().install(received))?;
        if !is_loaded {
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
        let interrupted = self.transfers.interrupted_image();
        let store = self.store.clone();
        // It reads the membership from the file.
        let describe = move || interrupted.map_or_else(|| durable_snapshot(&store), snapshot_of);
        let snapshot = blocking_io(describe).await?;
        Ok(snapshot.meta.last_log_id.is_some().then_some(snapshot))
    }
}
