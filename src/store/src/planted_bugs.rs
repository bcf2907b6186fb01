//! Deliberate bugs, one at a time, to verify that the simulations find them. Behind a feature that only tests switch
//! on.

use std::cell::Cell;

thread_local! {
    static PLANTED: Cell<Option<Bug>> = const { Cell::new(None) };
}

/// Mistakes that an implementation could contain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// The log reports an append as durable before it is.
    AckBeforeSync,
    /// A vote is sent before it is durable.
    VoteBeforeSync,
    /// The backend commits an entry before it is durable in this member's log.
    CommitAheadOfLog,
    /// A batch that is in the log twice is executed twice.
    ExecutedTwice,
    /// A read shares a barrier whose message was sent before the read began.
    BarrierJoinedLate,
    /// A leader returns a read index without confirming that it still leads.
    ReadIndexUnconfirmed,
    /// A leader counts the reply of a member that has voted for another candidate since as a confirmation of its
    /// leadership.
    OtherVoteCounted,
    /// A leader whose first followers don't respond relies on openraft's ReadIndex, which counts acknowledgements of
    /// appends from before the read.
    OldAckCounted,
    /// A leader revokes expired leases without confirming that it still leads, and an expiry that an earlier leader
    /// proposed is executed. Either check alone protects renewed leases, so this bug removes both.
    StaleLeaseRevoke,
    /// A member that has no leader starts an election without a pre-vote.
    NoPreVote,
    /// A member that has lost its data directory may connect and vote.
    WipedCounted,
    /// A watcher whose next revision was compacted continues after the gap instead of being cancelled.
    EventDroppedAtCompaction,
    /// Watchers are not notified that a snapshot has skipped revisions.
    InstallWithoutResync,
    /// The applied index and the effects of an entry are committed separately.
    AppliedOutsideCommit,
    /// After a restart the store has a lower revision than before.
    LowerRevisionAfterCrash,
    /// A leader renews leases without confirming that it still leads.
    LeaseRenewedByDeposed,
    /// A range deletion deletes only the first key.
    RangeCutShort,
    /// A removed member can't connect, although its vote is still needed.
    RemovedCutOff,
    /// A batch is proposed although its callers have given up long ago.
    OldBatchTaken,
    /// A member founds a cluster with the word of a quorum instead of that of every founder.
    FoundedByQuorum,
    /// A member takes a response of DNS that names too few members for the list of founders.
    FoundedFromPartialResponse,
    /// A member founds a cluster although it expects an existing one.
    ExpectedIdIgnored,
}

/// Plants a bug on the current thread, or removes it.
pub fn plant(bug: Option<Bug>) {
    PLANTED.set(bug);
}

pub fn is(bug: Bug) -> bool {
    PLANTED.get() == Some(bug)
}
