//! The steps of the handshake on one connection.
//!
//! ```text
//!   requester                              responder
//!   greeting_for ────────── hello ───────► admit
//!   welcomed, or refused ◄─ welcome ────── state_with
//!                ────────── request ─────► check_request
//!   CheckedLink::pong ◄──── pong ───────── state_with
//! ```

use super::Handshake;
use crate::node::feature_level;
use crate::node::peer_requests::{Service, refusal};
use crate::peer::{Reason, Response};
use quorate_history::lineage::{self, Origin};
use quorate_history::place::{self, Place};
use quorate_history::{Boot, Relation};
use quorate_store::planted;
use quorate_types::proto::quorate::peer::{Hello, MemberState, Pong, Refused, Welcome};
use quorate_types::{Lineage, MemberId};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The health in an earlier pong of a connection is ignored. After a reset, the peer is still opening its own connections,
/// so it would always report its link as down.
const SETTLE_TIME: Duration = Duration::from_millis(400);

/// How requests get to their responder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// The requester has dialled the responder's peer URL.
    Dialled,
    /// The responder has opened the connection, so it may be anywhere.
    Reverse,
}

/// Proves that a connection has passed the handshake. Keep it as long as the connection lasts.
pub struct CheckedLink {
    handshake: Arc<Handshake>,
    peer: u64,
    opened: Instant,
    _reached: Option<Arc<Boot>>,
}

impl CheckedLink {
    /// Checks the peer again, because its lineage may have been unknown at the hello. An error ends the connection.
    pub fn pong(&self, pong: &Pong, state: Option<&MemberState>) -> Result<(), Refused> {
        self.handshake.check(self.peer, state)?;
        self.handshake.contacts.record(self.peer, state, None);
        if let (Some(node), Some(health)) = (self.handshake.node(), &pong.health)
            && self.opened.elapsed() >= SETTLE_TIME
        {
            node.record_health(self.peer, (**health).clone());
        }
        Ok(())
    }
}

/// The lineage in a peer's hello, until this member has one to compare it with. If the hello has none, only pongs
/// compare the lineages.
#[derive(Default)]
pub struct UncheckedLineage(Option<Lineage>);

impl UncheckedLineage {
    pub fn of(hello: Option<&MemberState>) -> Self {
        Self(hello.and_then(|state| Origin::of(state).lineage))
    }
}

impl Handshake {
    /// Checks each request on an admitted link. A founder admits any peer of its base while it has no lineage, and that
    /// peer would learn of the difference only from its next pong. An error ends the connection.
    pub fn check_request(&self, peer: u64, unchecked: &mut UncheckedLineage) -> Result<(), Refused> {
        let Some(theirs) = unchecked.0.filter(|_| !planted!(LateLineageIgnored)) else {
            return Ok(());
        };
        let Some(ours) = self.lineage.get() else {
            return Ok(());
        };
        match lineage::compare(Origin::with_lineage(ours.0), Origin::with_lineage(theirs.0)) {
            Relation::Forked(proof) => return Err(self.other_lineage(MemberId(peer), proof)),
            Relation::Same | Relation::Behind | Relation::Unknown(_) => unchecked.0 = None,
        }
        Ok(())
    }

    /// Returns the welcome for a peer that may open a link.
    pub fn admit(
        &self,
        service: &Service,
        hello: &Hello,
        state: Option<&MemberState>,
        route: Route,
    ) -> Result<Response, Refused> {
        if let Err(refused) = service.admit(hello) {
            // Another lineage is the better reason, because the members table says nothing about its members.
            match refused.reason() {
                Reason::OtherProtocol | Reason::OtherCluster | Reason::OlderVersion => {}
                Reason::WrongMember => self.check_misdirected(hello.from, state)?,
                _ => self.check(hello.from, state)?,
            }
            return Err(refused);
        }
        if place::is_second_process(Boot(hello.boot), self.contacts.reached(hello.from)) {
            let sender = MemberId(hello.from);
            let text = format!("another process responds at the peer URL of member {sender}, or has only just ended");
            return Err(refusal(Reason::Copy, text));
        }
        if route == Route::Dialled {
            self.confirm_place();
        }
        self.check(hello.from, state)?;
        self.contacts.levels.lock().insert(hello.from, hello.level);
        Ok(service.welcome())
    }

    /// A peer's feature level at its last link with this process.
    pub fn level_of(&self, peer: u64) -> Option<u32> {
        self.contacts.levels.lock().get(&peer).copied()
    }

    /// Whether a member had a lower feature level at its last link with this process. The members table can't tell,
    /// because it lacks what others have published while this member ran release 0.5.0.
    pub fn has_peer_below(&self, level: u32) -> bool {
        let is_below = |(peer, own): (&u64, &u32)| *own < level && self.store.member(MemberId(*peer)).is_some();
        self.contacts.levels.lock().iter().any(is_below)
    }

    /// The state that goes with a response, if the protocol has one there.
    pub fn state_with(&self, peer: u64, response: &Response) -> Option<Box<MemberState>> {
        match response {
            Response::Welcome(_) => Some(self.greeting_for(peer)),
            Response::Pong(_) => Some(self.state_for(peer)),
            Response::Refused(refused) if refused.reason() != Reason::Malformed => Some(self.state_for(peer)),
            _ => None,
        }
    }

    /// Checks a peer that has admitted this member.
    pub fn welcomed(
        self: &Arc<Self>,
        peer: u64,
        welcome: &Welcome,
        state: Option<&MemberState>,
        route: Route,
    ) -> Result<CheckedLink, Refused> {
        let checked = feature_level::check_peer(&self.store, peer, welcome.level)
            .and_then(|()| self.check_moved())
            .and_then(|()| self.check(peer, state))
            .and_then(|()| self.check_incarnation(peer, welcome));
        if let Err(refused) = checked {
            if matches!(refused.reason(), Reason::Diverged | Reason::Copy) {
                // Often only one of the two members can tell, so its finding counts like the peer's.
                self.refused(peer, state, &refused);
            } else {
                // It has no reason code, because the refusal is this member's and proves nothing against it.
                let own = refusal(Reason::Unspecified, &refused.text);
                self.contacts.record(peer, state, Some(own));
            }
            return Err(refused);
        }
        self.contacts.levels.lock().insert(peer, welcome.level);
        self.contacts.record(peer, state, None);
        if let Some(last) = state.and_then(|state| state.last) {
            self.forgotten.lock().record_peer(peer, (last.term, last.index));
        }
        let reached = welcome.now.filter(|_| route == Route::Dialled);
        Ok(CheckedLink {
            handshake: self.clone(),
            peer,
            opened: Instant::now(),
            _reached: reached.map(|now| self.contacts.reach(peer, Boot(now.boot))),
        })
    }

    /// This comes before the other evidence, because a copy is older than its original, and must not stop for that.
    fn check_moved(&self) -> Result<(), Refused> {
        if self.place() == Place::Moved {
            let text = "this member has another machine or other files, and waits until a peer has dialled it";
            return Err(refusal(Reason::Copy, text));
        }
        Ok(())
    }

    fn check_incarnation(&self, peer: u64, welcome: &Welcome) -> Result<(), Refused> {
        // A member whose directory was wiped has lost votes and entries, but would respond as if it had them.
        let published = self.store.incarnation(MemberId(peer));
        if !self.seen.accepts(published, peer, welcome.incarnation) && !planted!(WipedCounted) {
            let text = "it restarted with another data directory and lost what it had acknowledged: remove the member \
                        and add it again";
            return Err(refusal(Reason::OtherIncarnation, text));
        }
        Ok(())
    }
}
