//! The state that members exchange when they open a link, and with each ping. Both sides check it before any vote or
//! entry passes.
//!
//! This module gathers the evidence and acts, and [`quorate_history`] decides. It does no I/O on the network, so the
//! simulation runs it too.
//!
//! * `greetings` — the steps of both sides of a connection; `refusals` — what a peer's refusal does to this member;
//! * `contacts` — the last response of each peer; `own_lineage` — this member's lineage;
//! * `own_place` — whether this process is the member.

mod contacts;
mod greetings;
mod own_lineage;
mod own_place;
mod refusals;

pub use self::contacts::Contact;
use self::contacts::Contacts;
pub use self::greetings::{CheckedLink, Route, UncheckedLineage};
pub use self::own_lineage::{IdentityFile, OwnLineage};
use crate::Node;
use crate::divergence::OwnLog;
use crate::node::peer_requests::refusal;
use crate::offline::last_entry;
use crate::peer::Reason;
use crate::peer::incarnations::SeenIncarnations;
use parking_lot::Mutex;
use quorate_history::copied_files::Forgotten;
use quorate_history::link::{self, Decision};
use quorate_history::place::Place;
use quorate_history::{Boot, Incarnation, Proof, Relation, rollback};
use quorate_store::Store;
use quorate_types::proto::quorate::peer::{LogId, MemberState, Refused, Witnessed};
use quorate_types::{Lineage, MemberId};
use quorate_wal::{LogPos, Wal};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::SetOnce;
use tracing::warn;

/// Why this member must stop, with the evidence.
pub enum Verdict {
    Removed(String),
    LostDisk(String),
    RolledBack(String),
    /// A majority serves another history. The text includes the advice.
    Diverged(String),
}

/// This start of this member.
#[derive(Clone, Copy, Debug)]
pub struct Identity {
    pub member: MemberId,
    pub incarnation: Incarnation,
    pub previous_boot: Boot,
    pub boot: Boot,
    /// Its files are not those of its last start, but were copied into place.
    pub has_copied_files: bool,
}

pub struct Handshake {
    pub lineage: OwnLineage,
    /// Shared with the node.
    pub seen: SeenIncarnations,
    /// Shared with the node.
    pub forgotten: Arc<Mutex<Forgotten>>,
    /// This member serves clients.
    pub serves: AtomicBool,
    /// This member will force a new cluster unless a quorum responds.
    pub may_force: AtomicBool,
    /// The memory that this member may use, for its peers.
    pub memory_limit_bytes: AtomicU64,
    has_stepped_aside: AtomicBool,
    identity: Identity,
    place: Mutex<Place>,
    store: Store,
    wal: Wal,
    election: Duration,
    /// Weak, because the node owns the links that hold this.
    node: SetOnce<Weak<Node>>,
    contacts: Contacts,
    on_verdict: Box<dyn Fn(Verdict) + Send + Sync>,
}

impl Handshake {
    pub fn new(
        identity: Identity,
        lineage: OwnLineage,
        place: Place,
        store: Store,
        wal: Wal,
        election: Duration,
        on_verdict: impl Fn(Verdict) + Send + Sync + 'static,
    ) -> Self {
        Self {
            lineage,
            seen: SeenIncarnations::default(),
            forgotten: Arc::new(Mutex::new(Forgotten::at_start(identity.has_copied_files))),
            serves: AtomicBool::new(false),
            may_force: AtomicBool::new(false),
            memory_limit_bytes: AtomicU64::new(0),
            has_stepped_aside: AtomicBool::new(false),
            identity,
            place: Mutex::new(place),
            store,
            wal,
            election,
            node: SetOnce::new(),
            contacts: Contacts::default(),
            on_verdict: Box::new(on_verdict),
        }
    }

    /// The links start before the node, because the node needs them.
    pub fn attach(&self, node: &Arc<Node>) {
        let _ = self.node.set(Arc::downgrade(node));
    }

    /// A link waits for this, because the store lacks the last applied writes until the node has replayed the log.
    pub async fn attached(&self) {
        self.node.wait().await;
    }

    /// The peers that have responded lately.
    pub fn contacts(&self) -> BTreeMap<u64, Contact> {
        self.contacts.recent()
    }

    /// The lowest memory limit that another member has told this process.
    pub fn lowest_peer_memory(&self) -> Option<u64> {
        let mut limits = self.contacts.memory_limits.lock().clone();
        limits.retain(|peer, _| self.store.member(MemberId(*peer)).is_some());
        limits.into_values().min()
    }

    /// Records the lineage. A member that has none takes that of its leader, or of a peer that serves. Other peers may have
    /// been left behind by a forced start. Blocks.
    pub fn settle_lineage(&self) {
        let leader = self.node().and_then(|node| node.leader());
        let of_peers = self.contacts().into_iter().find_map(|(id, peer)| {
            let is_current = leader == Some(id) || peer.state.serving && self.store.member(MemberId(id)).is_some();
            (is_current && peer.refusal.is_none() && peer.state.lineage != 0).then_some(peer.state.lineage)
        });
        if let Err(error) = self.lineage.settle(of_peers.map(Lineage)) {
            warn!(%error, "could not record the lineage; the next start tries again");
        }
    }

    fn node(&self) -> Option<Arc<Node>> {
        self.node.get()?.upgrade()
    }

    fn has_leader(&self) -> bool {
        self.node().is_some_and(|node| node.leader().is_some())
    }

    fn is_sole_voter(&self) -> bool {
        let own = self.identity.member.0;
        self.node().is_some_and(|node| node.is_quorum(|id| id == own))
    }

    fn is_serving(&self) -> bool {
        self.serves.load(Ordering::Relaxed) && self.has_leader()
    }

    pub fn last_entry(&self) -> LogPos {
        last_entry(&self.wal, &self.store)
    }

    fn log(&self) -> OwnLog<'_> {
        OwnLog {
            wal: &self.wal,
            store: &self.store,
        }
    }

    /// The state that this member sends to a peer.
    fn state_for(&self, peer: u64) -> Box<MemberState> {
        let LogPos { term, index } = self.last_entry();
        Box::new(MemberState {
            lineage: self.lineage.get().unwrap_or_default().0,
            base: self.lineage.history().base.unwrap_or(0),
            opening: false,
            serving: self.is_serving(),
            may_force: self.may_force.load(Ordering::Relaxed),
            last: Some(LogId { term, index }),
            witnessed: self.witnessed(peer),
            committed: None,
            newest: None,
            of_sender: self.store.newest_batch(self.identity.member.0),
            of_receiver: self.store.newest_batch(peer),
            epochs: None,
            is_unconfirmed: self.is_unconfirmed(),
            memory_limit_bytes: self.memory_limit_bytes.load(Ordering::Relaxed),
        })
    }

    /// The state for a hello or a welcome. Pongs have less, because an entry may be large and on disk, and the epochs are many.
    pub fn greeting_for(&self, peer: u64) -> Box<MemberState> {
        let mut state = self.state_for(peer);
        state.committed = Some(self.log().committed_fingerprint());
        state.newest = Some(self.log().newest_fingerprint());
        state.epochs = Some(self.store.applied_epochs());
        state
    }

    fn witnessed(&self, member: u64) -> Option<Witnessed> {
        let (boot, sequence) = self.store.origin(member).unwrap_or_default();
        Some(Witnessed {
            incarnation: self.store.incarnation(MemberId(member))?,
            boot,
            sequence,
            index: self.node().map_or(0, |node| node.acknowledged_by(member)),
        })
    }

    /// Checks the state that a peer of the same cluster id has sent with a hello, a welcome or a pong.
    fn check(&self, peer: u64, theirs: Option<&MemberState>) -> Result<(), Refused> {
        let nothing = MemberState::default();
        let theirs = theirs.unwrap_or(&nothing);
        self.decide(&self.link_facts(MemberId(peer), theirs), theirs)
    }

    /// Checks a hello that was meant for another member. A member that catches up still dials removed members, and their
    /// successors often have the same peer URLs. So what the state says about its receiver does not count.
    fn check_misdirected(&self, peer: u64, theirs: Option<&MemberState>) -> Result<(), Refused> {
        let theirs = MemberState {
            witnessed: None,
            of_receiver: None,
            ..theirs.cloned().unwrap_or_default()
        };
        let facts = link::Facts {
            is_taken_for_other: true,
            ..self.link_facts(MemberId(peer), &theirs)
        };
        self.decide(&facts, &theirs)
    }

    fn decide(&self, facts: &link::Facts, theirs: &MemberState) -> Result<(), Refused> {
        let (own, peer) = (self.identity.member, facts.peer);
        let decision = link::decide(facts, theirs);
        if let Decision::RolledBack(proof) = decision {
            (self.on_verdict)(Verdict::RolledBack(proof.to_string()));
        }
        // The texts name no entry, because both members log a refusal again whenever its text changes.
        let (reason, text) = match decision {
            Decision::Link => return Ok(()),
            Decision::MayBeCopy => (Reason::Unspecified, self.advice_for_copy()),
            Decision::OtherLineage(proof) => return Err(self.other_lineage(peer, proof)),
            Decision::Diverged(_) => (
                Reason::Diverged,
                format!(
                    "the logs of members {own} and {peer} contradict each other, because older copies of data directories \
                     were put back. If that leaves no quorum, start the member whose data count with --force-new-cluster"
                ),
            ),
            Decision::RolledBack(_) | Decision::RolledBackWithMajority => (
                Reason::RolledBack,
                format!(
                    "the data directory of member {own} was rolled back to an older copy. If that leaves no quorum, start \
                     the member with the newest data with --force-new-cluster"
                ),
            ),
        };
        Err(refusal(reason, text))
    }

    fn other_lineage(&self, peer: MemberId, proof: Proof) -> Refused {
        let own = self.identity.member;
        let text = format!(
            "members {own} and {peer} are of different lineages, because {proof}: decide which data count, and replace \
             the other member with an empty one"
        );
        refusal(Reason::OtherLineage, text)
    }

    fn link_facts(&self, peer: MemberId, theirs: &MemberState) -> link::Facts {
        let own = self.identity.member;
        let applied_index = self.store.applied_index();
        let status = self.store.member_status(peer);
        link::Facts {
            peer,
            place: self.place(),
            origin: self.lineage.origin(),
            has_left_peer: self.lineage.has_left(peer),
            has_founded_empty: self.lineage.has_founded_empty(),
            progress: self.progress(),
            applied_index,
            knows_peer: status.is_member || status.is_removed,
            is_taken_for_other: false,
            has_served: self.serves.load(Ordering::Relaxed),
            has_leader: self.has_leader(),
            is_sole_voter: self.is_sole_voter(),
            logs: self.log().compare(own, peer, theirs),
        }
    }

    /// Looks for a rollback in the entries that this member has caught up with. Its peers may not have applied them
    /// yet at the hello, and its own first batch would erase the evidence. Returns true after the verdict.
    pub fn finds_rollback_in_log(&self) -> bool {
        // Read first, because the progress must include every batch that is witnessed.
        let witnessed = self.witnessed(self.identity.member.0);
        let Relation::Forked(proof) = rollback::compare(self.progress(), witnessed) else {
            return false;
        };
        (self.on_verdict)(Verdict::RolledBack(proof.to_string()));
        true
    }

    fn progress(&self) -> rollback::Progress {
        rollback::Progress {
            incarnation: self.identity.incarnation,
            previous_boot: self.identity.previous_boot,
            boot: self.identity.boot,
            next_sequence: self.node().map_or(u64::MAX, |node| node.proposer().next_sequence()),
            last_index: self.last_entry().index,
        }
    }
}
