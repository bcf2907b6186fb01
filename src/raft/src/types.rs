//! openraft's type parameters, chosen once.

use crate::batch::Batch;
use openraft::raft::responder::Responder;
use openraft::vote::leader_id_std::{CommittedLeaderId, LeaderId};
use openraft::{EmptyNode, OptionalSend, RaftTypeConfig};
use std::fmt;

pub use crate::batch::Membership;

/// openraft's type parameters for this project.
///
/// * `D` is an encoded batch of commands. `R` is empty, because responses don't pass through openraft: the member that
///   received a request responds to it when it applies the entry itself.
/// * Nodes have no addresses here. Addresses are in the replicated members table, so a new address is no change of
///   raft's membership.
/// * `leader_id_std` allows one leader per term, as etcd's clients and tests assume.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct TypeConfig;

impl RaftTypeConfig for TypeConfig {
    type D = Batch;
    type R = ();
    type NodeId = u64;
    type Node = EmptyNode;
    type Term = u64;
    type LeaderId = LeaderId<u64, u64>;
    type Vote = openraft::Vote<Self::LeaderId>;
    type Membership = Membership;
    type MembershipEdit = openraft::ChangeMembers<u64, EmptyNode>;
    type Payload = openraft::EntryPayload<Batch, Membership>;
    type Entry = openraft::Entry<CommittedLeaderId<u64>, Self::Payload>;
    type AsyncRuntime = crate::runtime::Runtime;
    type Responder<T>
        = FnResponder<T>
    where
        T: OptionalSend + 'static;
    type Batch<T>
        = openraft::impls::InlineBatch<T>
    where
        T: OptionalSend + 'static;
    type ErrorSource = openraft::impls::BoxedErrorSource;
}

pub type LogId = openraft::alias::LogIdOf<TypeConfig>;
pub type Vote = openraft::alias::VoteOf<TypeConfig>;
pub type Entry = openraft::alias::EntryOf<TypeConfig>;
pub type StoredMembership = openraft::alias::StoredMembershipOf<TypeConfig>;

/// A log id from its two parts.
pub fn log_id(term: u64, index: u64) -> LogId {
    LogId::new(CommittedLeaderId::new(term), index)
}

/// The log position of an openraft index. openraft counts entries from 0. etcd and our files count from 1, and 0 can
/// mean "none". All code outside openraft uses positions.
pub fn position(index: u64) -> u64 {
    index.saturating_add(1)
}

/// An id as the log stores it.
pub(crate) fn to_pos(id: LogId) -> quorate_wal::LogPos {
    quorate_wal::LogPos {
        term: id.leader_id.term,
        index: position(id.index),
    }
}

/// Calls a closure with the result of a write. For a batch only failures matter, because its responses come from apply.
pub struct FnResponder<T>(pub Box<dyn FnOnce(T) + Send>);

impl<T> fmt::Debug for FnResponder<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("FnResponder")
    }
}

impl<T: OptionalSend + 'static> Responder<TypeConfig, T> for FnResponder<T> {
    fn on_complete(self, result: T) {
        (self.0)(result);
    }
}
