//! Who should lead. [`successors`] is a pure function of what the leader knows, and every handover except that of
//! `move-leader` goes to a member that it has named.
//!
//! A leader serves the clients of the voters that it has links to. It hands over only to a voter that can win the
//! election, and that serves more clients, or the same ones better. So no reason undoes what another has done.

pub use quorate_types::proto::quorate::peer::surveyed_link::State as LinkState;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// Stalls in this many periods are no passing hiccup.
const LASTING_PERIODS: u32 = 5;

/// Stalls in this many periods keep a voter from taking over by its priority. That is fewer than make a leader hand over,
/// so that leadership does not move back and forth.
const DOUBTFUL_PERIODS: u32 = 2;

/// A member counts as slower than another if it stalls this many times as long.
const SLOWER_FACTOR: u32 = 4;

/// What the leader knows.
#[derive(Clone, Debug)]
pub struct Facts {
    pub leader: u64,
    pub trouble: Option<Trouble>,
    /// The leader has taken over from one that stalled, and began to stall at once. Then the load is the cause, and it
    /// would follow the leadership again.
    pub stalls_follow_leader: bool,
    /// With the leader.
    pub voters: BTreeMap<u64, Voter>,
}

/// Why the leader will soon serve no client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Trouble {
    /// It stops, is removed, or is quarantined.
    Leaving,
    LogHangs,
    /// Apply is far behind the commits. The leader needs it for leases and for the clock of the v2 keys.
    ApplyLags,
    /// Its memory for unsynced entries or pending rows is used up.
    DiskTooSlow,
    /// Its log is about to refuse the writes of all members.
    DiskFull,
}

#[derive(Clone, Debug)]
pub struct Voter {
    pub priority: u32,
    /// It responds to the leader's heartbeats.
    pub responds: bool,
    pub is_leaving: bool,
    pub log: LogSpeed,
    /// It applies the committed entries in time.
    pub applies: bool,
    /// It is quarantined, or its store is full or can't keep up.
    pub is_unfit: bool,
    /// The last entry that it has synced.
    pub matched: u64,
    /// Those that it has measured.
    pub links: BTreeMap<u64, Link>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LogSpeed {
    /// The member can neither vote nor follow a new leader.
    Hanging,
    Slow,
    Prompt,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Link {
    pub state: LinkState,
    pub stalls: Stalls,
}

/// Responses that came much later than the link's round trip, because an end had no CPU or a packet was lost.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Stalls {
    /// Their share of the time, in thousandths.
    pub permille: u32,
    /// In how many of the last election timeouts there were some.
    pub periods: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Handover {
    pub target: u64,
    pub reason: Reason,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    Trouble(Trouble),
    ServesMore,
    StallsLess,
    HigherPriority,
}

/// The voters that should lead instead of the leader, the best one first.
pub fn successors(facts: &Facts) -> Vec<Handover> {
    let handover = |target: &u64| {
        let reason = facts.reason_for(*target)?;
        Some(Handover {
            target: *target,
            reason,
        })
    };
    let mut successors: Vec<Handover> = facts.voters.keys().filter_map(handover).collect();
    successors.sort_by_cached_key(|handover| Reverse(facts.merit(*handover)));
    successors
}

impl Facts {
    fn reason_for(&self, target: u64) -> Option<Reason> {
        let leader = self.voters.get(&self.leader)?;
        let voter = &self.voters[&target];
        let served_then = self.served_by(target);
        if target == self.leader || !voter.responds || voter.is_leaving || served_then.is_empty() {
            return None;
        }
        if let Some(trouble) = self.trouble.filter(|trouble| self.escapes(*trouble, target)) {
            return Some(Reason::Trouble(trouble));
        }
        let served_now = self.served_by(self.leader);
        // If the quorum of its heartbeats needs a hanging log, the leader commits nothing and yet prevents an election.
        // Then any successor is better, because even one that does not apply can pass the leadership on.
        let blocks_all = served_now.is_empty() && self.is_quorum(|_, other| other.responds);
        let may_lead = voter.is_sound() || blocks_all;
        if may_lead && served_then != served_now && self.reach(&served_then) > self.reach(&served_now) {
            return Some(Reason::ServesMore);
        }
        if !voter.is_sound() || !served_then.is_superset(&served_now) {
            return None;
        }
        if !self.stalls_follow_leader && self.is_slower(self.leader, target, LASTING_PERIODS) {
            return Some(Reason::StallsLess);
        }
        let is_as_good = voter.log == LogSpeed::Prompt && !self.is_slower(target, self.leader, DOUBTFUL_PERIODS);
        (is_as_good && voter.priority > leader.priority).then_some(Reason::HigherPriority)
    }

    /// Whether the clients are better off with `target` than with a leader in this trouble.
    fn escapes(&self, trouble: Trouble, target: u64) -> bool {
        let voter = &self.voters[&target];
        match trouble {
            Trouble::Leaving | Trouble::LogHangs => true,
            Trouble::ApplyLags => voter.is_sound(),
            // A slow leader paces the writes. Without that, all slow members would fall behind.
            Trouble::DiskTooSlow => {
                let served = self.served_by(self.leader);
                voter.keeps_up()
                    && self.is_quorum(|id, other| id != self.leader && other.keeps_up())
                    && served.iter().all(|id| self.are_linked(target, *id))
            }
            // A full leader refuses all writes, so any majority with space is better off without it. If there is none,
            // the refusals keep the full members from running out of log.
            Trouble::DiskFull => {
                let has_space =
                    |id, other: &Voter| id != self.leader && other.is_sound() && self.are_linked(target, id);
                voter.is_sound() && self.is_quorum(|id, other| other.responds && has_space(id, other))
            }
        }
    }

    /// Greater is better.
    fn merit(&self, handover: Handover) -> impl Ord + use<> {
        let Handover { target, reason } = handover;
        let voter = &self.voters[&target];
        // The longest log takes over soonest. Other handovers have time, and need a choice that does not change.
        let matched = matches!(reason, Reason::Trouble(_)).then_some(voter.matched);
        let served = self.reach(&self.served_by(target));
        let stalls_more = |other: &u64| *other != self.leader && self.is_slower(target, *other, LASTING_PERIODS);
        (
            voter.is_sound(),
            served,
            !self.voters.keys().any(stalls_more),
            voter.log,
            voter.priority,
            matched,
            target,
        )
    }

    /// The voters whose clients succeed if `leader` leads. Empty if it could not commit, or could not be elected.
    fn served_by(&self, leader: u64) -> BTreeSet<u64> {
        let is_new = leader != self.leader;
        let syncs = |voter: &Voter| voter.log != LogSpeed::Hanging;
        let has_quorum = self.is_quorum(|id, voter| self.are_linked(leader, id) && syncs(voter));
        if !has_quorum || is_new && !syncs(&self.voters[&leader]) {
            return BTreeSet::new();
        }
        // A member with a hanging log serves from memory, but only until the leader changes.
        let follows = |voter: &Voter| syncs(voter) || !is_new && voter.applies;
        let served = self
            .voters
            .iter()
            .filter(|(id, voter)| self.are_linked(leader, **id) && follows(voter));
        served.map(|(id, _)| *id).collect()
    }

    /// Orders sets of served voters. Among equally many, those that belong to a connected majority go first, because
    /// their clients are promised service.
    fn reach(&self, served: &BTreeSet<u64>) -> (usize, usize) {
        let syncing = self.voters.iter().filter(|(_, voter)| voter.log != LogSpeed::Hanging);
        let syncing: Vec<u64> = syncing.map(|(id, _)| *id).collect();
        let in_majority =
            |id: &&u64| syncing.contains(id) && self.is_connected_with(**id, &syncing, self.voters.len() / 2);
        (served.len(), served.iter().filter(in_majority).count())
    }

    /// Whether `member` and `count` of the `others` all have links to each other.
    fn is_connected_with(&self, member: u64, others: &[u64], count: usize) -> bool {
        let is_neighbour = |id: &u64| *id != member && self.are_linked(member, *id) && self.are_linked(*id, member);
        let neighbours: Vec<u64> = others.iter().copied().filter(is_neighbour).collect();
        let completes = |at: usize| self.is_connected_with(neighbours[at], &neighbours[at + 1..], count - 1);
        count == 0 || neighbours.len() >= count && (0..neighbours.len()).any(completes)
    }

    fn are_linked(&self, one: u64, other: u64) -> bool {
        if one == other {
            return true;
        }
        match self.link(one, other).map(|link| link.state) {
            Some(LinkState::Up) => true,
            Some(LinkState::Down) => false,
            // A member that returns connects to its peers one after the other, and the leader may be the last.
            Some(LinkState::Recovering) => [one, other].contains(&self.leader) || self.are_linked(self.leader, other),
            None => self.voters[&one].responds && self.voters[&other].responds,
        }
    }

    /// The worse of what the two ends have measured.
    fn link(&self, one: u64, other: u64) -> Option<Link> {
        let measured = |(from, to): (u64, u64)| self.voters.get(&from)?.links.get(&to).copied();
        let both = [(one, other), (other, one)].into_iter().filter_map(measured);
        both.reduce(|forth, back| Link {
            state: forth.state.min(back.state),
            stalls: Stalls {
                permille: forth.stalls.permille.max(back.stalls.permille),
                periods: forth.stalls.periods.max(back.stalls.periods),
            },
        })
    }

    /// The stalls of the worst link that `member` needs for a quorum. `None` if too few are measured.
    fn stalls(&self, member: u64) -> Option<Stalls> {
        let links = self.voters.keys().filter_map(|other| self.link(member, *other));
        let working = links.filter(|link| link.state != LinkState::Down);
        let mut stalls: Vec<Stalls> = working.map(|link| link.stalls).collect();
        stalls.sort_unstable();
        let followers_needed = self.voters.len() / 2;
        stalls.get(followers_needed.checked_sub(1)?).copied()
    }

    pub fn keeps_stalling(&self, member: u64) -> bool {
        self.stalls(member).is_some_and(Stalls::are_lasting)
    }

    fn is_slower(&self, one: u64, other: u64, periods_min: u32) -> bool {
        let (Some(one), Some(other)) = (self.stalls(one), self.stalls(other)) else {
            return false;
        };
        one.periods >= periods_min && one.permille > other.permille.saturating_mul(SLOWER_FACTOR)
    }

    fn is_quorum(&self, counts: impl Fn(u64, &Voter) -> bool) -> bool {
        let counted = self.voters.iter().filter(|(id, voter)| counts(**id, voter));
        counted.count() > self.voters.len() / 2
    }
}

impl Voter {
    fn is_sound(&self) -> bool {
        self.applies && !self.is_unfit
    }

    pub(crate) fn keeps_up(&self) -> bool {
        self.responds && self.is_sound() && self.log == LogSpeed::Prompt
    }
}

impl Stalls {
    pub fn are_lasting(self) -> bool {
        self.periods >= LASTING_PERIODS
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Trouble(Trouble::Leaving) => "this leader is leaving",
            Self::Trouble(Trouble::LogHangs) => "this member's disk hangs",
            Self::Trouble(Trouble::ApplyLags) => "this member applies the entries too slowly",
            Self::Trouble(Trouble::DiskTooSlow) => "this member's disk can't keep up with the writes",
            Self::Trouble(Trouble::DiskFull) => "this member's disk is full",
            Self::ServesMore => "another voter reaches more members than this leader",
            Self::StallsLess => "this leader is short of CPU or loses packets",
            Self::HigherPriority => "a voter with a higher priority has caught up",
        })
    }
}

#[cfg(test)]
mod tests;
