//! The state that members exchange when they open a link, and with each ping. Both sides check it before any vote or
//! entry passes.
//!
//! This module gathers the evidence and acts. [`quorate_history`] decides.

use crate::bootstrap::{Identity, Prepared};
use crate::lineage::OwnLineage;
use parking_lot::Mutex;
use quorate_history::lineage::{self, Origin};
use quorate_history::link::{self, Decision};
use quorate_history::refusal::{self, Stop};
use quorate_history::{Boot, Incarnation, Relation, rollback};
use quorate_raft::Node;
use quorate_raft::divergence::OwnLog;
use quorate_raft::offline::last_entry;
use quorate_raft::peer::Reason;
use quorate_store::Store;
use quorate_types::MemberId;
use quorate_types::proto::quorate::peer::{LogId, MemberState, Refused, Witnessed};
use quorate_wal::{LogPos, Wal};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};
use tracing::{error, warn};

/// A peer counts as silent after this time without a response. Pings and retries come at least twice a second.
const SILENT_AFTER: Duration = Duration::from_secs(3);

/// A majority that starts has elected a leader after this many election timeouts.
const ELECTIONS: u32 = 3;

/// Why this member must stop, with the evidence.
pub enum Verdict {
    Removed(String),
    LostDisk(String),
    RolledBack(String),
    /// A majority serves another history. The text includes the advice.
    Diverged(String),
}

/// The last response of a peer.
#[derive(Clone, Debug)]
pub struct Contact {
    /// All zero from an earlier release.
    pub state: MemberState,
    /// Why there is no link; `None` if there is one.
    pub refusal: Option<Refused>,
    /// Since when `refusal` has had the same reason.
    since: Instant,
    at: Instant,
}

pub struct Handshake {
    pub lineage: OwnLineage,
    /// This member serves clients.
    pub serves: AtomicBool,
    /// This member will force a new cluster unless a quorum responds.
    pub may_force: AtomicBool,
    has_stepped_aside: AtomicBool,
    identity: Identity,
    previous_boot: u64,
    store: Store,
    wal: Wal,
    election: Duration,
    /// Weak, because the node owns the links that hold this.
    node: OnceLock<Weak<Node>>,
    contacts: Mutex<BTreeMap<u64, Contact>>,
    on_verdict: Box<dyn Fn(Verdict) + Send + Sync>,
}

impl Handshake {
    pub fn new(
        prepared: &Prepared,
        store: Store,
        wal: Wal,
        election: Duration,
        on_verdict: impl Fn(Verdict) + Send + Sync + 'static,
    ) -> Self {
        Self {
            lineage: OwnLineage::new(prepared.data_dir.root().to_owned(), &prepared.record, store.clone()),
            serves: AtomicBool::new(false),
            may_force: AtomicBool::new(false),
            has_stepped_aside: AtomicBool::new(false),
            identity: prepared.identity,
            previous_boot: prepared.previous_boot,
            store,
            wal,
            election,
            node: OnceLock::new(),
            contacts: Mutex::default(),
            on_verdict: Box::new(on_verdict),
        }
    }

    /// The links start before the node, because the node needs them.
    pub fn attach(&self, node: &Arc<Node>) {
        let _ = self.node.set(Arc::downgrade(node));
    }

    fn node(&self) -> Option<Arc<Node>> {
        self.node.get()?.upgrade()
    }

    fn has_leader(&self) -> bool {
        self.node().is_some_and(|node| node.leader().is_some())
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
    pub fn state_for(&self, peer: u64) -> Box<MemberState> {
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
    pub fn check(&self, peer: u64, theirs: Option<&MemberState>) -> Result<(), Refused> {
        let nothing = MemberState::default();
        let theirs = theirs.unwrap_or(&nothing);
        let own = self.identity.member;
        let peer = MemberId(peer);
        let decision = link::decide(&self.link_facts(peer, theirs), theirs);
        if let Decision::RolledBack(proof) = decision {
            (self.on_verdict)(Verdict::RolledBack(proof.to_string()));
        }
        // The texts name no entry, because release 0.4.0 counts a refusal as lasting only while its text stays the same.
        let (reason, text) = match decision {
            Decision::Link => return Ok(()),
            Decision::OtherLineage(proof) => (
                Reason::OtherLineage,
                format!(
                    "members {own} and {peer} are of different lineages, because {proof}: decide which data count, and \
                     replace the other member with an empty one"
                ),
            ),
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
        let reason = reason.into();
        Err(Refused { reason, text })
    }

    fn link_facts(&self, peer: MemberId, theirs: &MemberState) -> link::Facts {
        let own = self.identity.member;
        let applied_index = self.store.applied_index();
        let status = self.store.member_status(peer);
        link::Facts {
            peer,
            origin: self.lineage.origin(),
            has_left_peer: self.lineage.has_left(peer),
            progress: self.progress(),
            applied_index,
            knows_peer: status.is_member || status.is_removed,
            has_served: self.serves.load(Ordering::Relaxed),
            has_leader: self.has_leader(),
            is_sole_voter: self.node().is_some_and(|node| node.is_quorum(|id| id == own.0)),
            logs: self.log().compare(own, peer, theirs),
        }
    }

    /// Looks for a rollback in the entries that this member has caught up with, because peers of an earlier release
    /// tell it nothing. Returns true after the verdict.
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
            incarnation: Incarnation(self.identity.incarnation),
            previous_boot: Boot(self.previous_boot),
            boot: Boot(self.identity.boot),
            next_sequence: self.node().map_or(u64::MAX, |node| node.proposer().next_sequence()),
            last_index: self.last_entry().index,
        }
    }

    /// The peers that have responded lately.
    pub fn contacts(&self) -> BTreeMap<u64, Contact> {
        let mut contacts = self.contacts.lock();
        contacts.retain(|_, contact| contact.at.elapsed() < SILENT_AFTER);
        contacts.clone()
    }

    /// Records a peer's response. Returns for how long it has had the same reason.
    pub fn record(&self, peer: u64, state: Option<&MemberState>, refusal: Option<Refused>) -> Duration {
        let state = state.cloned().unwrap_or_default();
        let reason = |refusal: &Option<Refused>| refusal.as_ref().map(Refused::reason);
        let at = Instant::now();
        let mut contacts = self.contacts.lock();
        let unchanged = contacts
            .get(&peer)
            .filter(|before| reason(&before.refusal) == reason(&refusal));
        let since = unchanged.map_or(at, |before| before.since);
        contacts.insert(
            peer,
            Contact {
                state,
                refusal,
                since,
                at,
            },
        );
        at - since
    }

    /// Records that a peer refuses this member, and acts on it if the refusal is proven.
    pub fn refused(&self, peer: u64, state: Option<&MemberState>, refused: &Refused) {
        let lasts = self.record(peer, state, Some(refused.clone()));
        // The link retries, so the refusal comes again when the node runs.
        let Some(node) = self.node() else { return };
        let text = refused.text.clone();
        match refusal::decide(refused.reason(), self.refusal_facts(&node, peer, state, lasts)) {
            Some(Stop::Removed) => (self.on_verdict)(Verdict::Removed(text)),
            Some(Stop::LostDisk) => (self.on_verdict)(Verdict::LostDisk(text)),
            Some(Stop::StepAside) => self.step_aside(&text),
            None => {}
        }
    }

    fn refusal_facts(&self, node: &Node, peer: u64, state: Option<&MemberState>, lasts: Duration) -> refusal::Facts {
        let Identity {
            member, incarnation, ..
        } = self.identity;
        let history = self.lineage.history();
        let standing = self.store.member_status(member);
        let contacts = self.contacts();
        let refuses = |id| {
            let reason = contacts
                .get(&id)
                .and_then(|contact| contact.refusal.as_ref())
                .map(Refused::reason);
            matches!(reason, Some(Reason::Removed | Reason::OtherIncarnation))
        };
        let shares_history = |state: &MemberState| {
            let knows_directory = state.witnessed.is_some_and(|known| known.incarnation == incarnation);
            knows_directory
                || lineage::compare(self.lineage.origin(), Origin::with_lineage(state.lineage)) == Relation::Same
        };
        refusal::Facts {
            has_data: history.is_restored() || history.lineage.is_some() || standing.incarnation == Some(incarnation),
            is_restored: history.is_restored(),
            has_applied_removal: standing.is_removed,
            has_leader: node.leader().is_some(),
            is_peer_serving: state.is_some_and(|state| state.serving),
            has_other_leader: node.leader().is_some_and(|leader| leader != peer),
            is_outvoted: !node.is_quorum(|id| !refuses(id)),
            persists: lasts > self.election * ELECTIONS,
            shares_history: state.map(shares_history),
        }
    }

    /// Takes a new lineage and stops, because a majority serves from older copies. The evidence fades when those members restart,
    /// and their leader would then overwrite the writes that only this member has.
    pub fn step_aside(&self, evidence: &str) {
        if self.has_stepped_aside.swap(true, Ordering::Relaxed) {
            return;
        }
        error!(
            evidence,
            "a majority of the members serves from older copies of their data"
        );
        let members = self.store.members().into_iter().map(|member| member.id);
        if let Err(error) = self
            .lineage
            .fork(members.filter(|id| *id != self.identity.member.0), false)
        {
            warn!(%error, "could not record the new lineage");
        }
        let own = self.identity.member;
        (self.on_verdict)(Verdict::Diverged(format!(
            "this member has writes that the other members have lost, and can't join them. To continue without these \
             writes, run `quoratectl member remove {own}`, empty this member's data directory and add it again. To \
             keep them, stop the other members and start this one with --force-new-cluster"
        )));
    }
}
