//! Names the likely cause of a slow request. This is a pure function of the request's steps and the evidence.
//!
//! The longest step decides, unless the member lacked CPU time, which makes every step long. The steps of consensus
//! count together, because a write waits in the queue for whatever holds up the writes before it. There the suspect
//! that explains the most time is blamed: this member's disk, the leader, or the slowest member that the quorum needs.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use super::request::label;
use super::steps::{Step, Steps, Time};

/// A member that waits for a CPU for this share of the time is starved.
pub const STARVED_PERCENT: u32 = 50;
/// A write may wait for a sync or a round trip in the queue, then for the one in progress, and then for its own.
const WAITS_PER_WRITE: u32 = 3;
/// During a sync of this length, a member may use up its memory for entries. It then gets and applies no more.
const BACKLOG_SYNC: Duration = Duration::from_secs(5);
/// A suspect must explain this fraction of the time in consensus.
const SUSPECT_DIVISOR: u32 = 4;

const CONSENSUS: [Step; 5] = [Step::Queue, Step::Forwarding, Step::Sync, Step::Quorum, Step::Apply];

label! {
    CauseKind {
        Disk = "disk",
        Link = "link",
        Cpu = "cpu",
        Leader = "leader",
        Client = "client",
        Limit = "limit",
        Overload = "overload",
        /// The request asks for much.
        Work = "work",
        Unknown = "unknown",
    }
}

/// What the request itself shows.
#[derive(Clone, Copy, Default)]
pub struct Facts {
    pub took: Duration,
    pub steps: Steps,
    pub is_read: bool,
    /// The name of an administrative request.
    pub task: Option<&'static str>,
    pub response_bytes: usize,
}

#[derive(Debug, Default)]
pub struct Roster {
    pub own: u64,
    pub is_learner: bool,
    pub other_voters: Vec<u64>,
    pub names: BTreeMap<u64, String>,
}

/// What this member knows about the time of the request.
#[derive(Default)]
pub struct Evidence {
    pub roster: Arc<Roster>,
    pub leader: Option<u64>,
    pub leader_age: Option<Duration>,
    /// How long this process did not run.
    pub stall: Duration,
    pub cpu_wait_percent: u32,
    pub sync_total: Duration,
    pub sync_longest: Duration,
    pub commit_longest: Duration,
    /// In the long applies of this member.
    pub apply_total: Duration,
    /// The other voters.
    pub peers: Vec<Peer>,
}

#[derive(Clone, Copy, Default)]
pub struct Peer {
    pub id: u64,
    pub is_silent: bool,
    pub round_trip: Duration,
    pub sync: Duration,
    pub stall: Duration,
    pub cpu_wait_percent: u32,
}

/// The numbers are members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reason {
    Sync(u64, Duration),
    Commit(Duration),
    Link(u64, Duration),
    Silent(u64),
    Starved(u64, Duration),
    NoLeader(Duration),
    NewLeader(Duration),
    /// Nothing explains why this step was long.
    Step(Step, Duration),
}

/// A reason, and how much of the latency it could explain.
type Suspect = (Duration, Reason);

pub struct Cause {
    reason: Reason,
    facts: Facts,
    roster: Arc<Roster>,
}

impl Cause {
    pub fn of(facts: &Facts, evidence: &Evidence) -> Self {
        Self {
            reason: blame(facts, evidence),
            facts: *facts,
            roster: evidence.roster.clone(),
        }
    }

    pub fn kind(&self) -> CauseKind {
        match self.reason {
            Reason::Sync(..) | Reason::Commit(_) => CauseKind::Disk,
            Reason::Link(..) | Reason::Silent(_) => CauseKind::Link,
            Reason::Starved(..) => CauseKind::Cpu,
            Reason::NoLeader(_) | Reason::NewLeader(_) => CauseKind::Leader,
            Reason::Step(Step::Arrival | Step::Send, _) => CauseKind::Client,
            Reason::Step(Step::Limit, _) => CauseKind::Limit,
            Reason::Step(Step::Memory | Step::Queue | Step::Resume, _) => CauseKind::Overload,
            Reason::Step(Step::Password | Step::Checks | Step::Apply | Step::Read, _) => CauseKind::Work,
            Reason::Step(Step::Forwarding | Step::Sync | Step::Quorum, _) => CauseKind::Unknown,
        }
    }

    fn name(&self, member: u64) -> String {
        match self.roster.names.get(&member) {
            Some(name) if !name.is_empty() => name.clone(),
            _ if member == self.roster.own => "this member".to_owned(),
            _ => format!("{member:x}"),
        }
    }
}

fn blame(facts: &Facts, evidence: &Evidence) -> Reason {
    let steps = &facts.steps;
    let others = Step::ALL.into_iter().filter(|step| !CONSENSUS.contains(step));
    let (longest_other, other_time) = longest(steps, others);
    let (explained, reason) = if steps.sum(&CONSENSUS) >= other_time {
        blame_in_consensus(facts, evidence)
    } else if longest_other == Step::Limit {
        (other_time, Reason::Step(longest_other, other_time))
    } else {
        (Duration::ZERO, Reason::Step(longest_other, other_time))
    };
    let starved = starvation(evidence.stall, evidence.cpu_wait_percent, facts.took);
    // A member that is stopped for long sees slow syncs and a new leader, too.
    let was_stopped = evidence.stall >= facts.took / 2;
    // The time of a sync is measured without the waits for a CPU, whereas `starved` is only an estimate.
    let is_disk = matches!(reason, Reason::Sync(..)) && explained >= facts.took / 2;
    if was_stopped || starved >= facts.took / 2 && starved >= explained && !is_disk {
        return Reason::Starved(evidence.roster.own, starved);
    }
    reason
}

fn longest(steps: &Steps, among: impl IntoIterator<Item = Step>) -> (Step, Duration) {
    let timed = among.into_iter().map(|step| (step, steps.get(step)));
    timed
        .max_by_key(|(_, took)| *took)
        .unwrap_or((Step::Checks, Duration::ZERO))
}

/// For how much of a period a member had no CPU.
fn starvation(stall: Duration, wait_percent: u32, period: Duration) -> Duration {
    let waited = if wait_percent >= STARVED_PERCENT {
        period * wait_percent / 100
    } else {
        Duration::ZERO
    };
    stall.min(period).max(waited)
}

fn blame_in_consensus(facts: &Facts, evidence: &Evidence) -> Suspect {
    let steps = &facts.steps;
    let total = steps.sum(&CONSENSUS);
    let mut remote = steps.sum(&[Step::Queue, Step::Forwarding, Step::Quorum]);
    if facts.is_read {
        // A read that waits for apply may wait for the leader to send the entries.
        remote += steps.get(Step::Apply);
    }
    if remote >= total / 2 {
        match (evidence.leader, evidence.leader_age) {
            (None, _) => return (remote, Reason::NoLeader(remote)),
            (_, Some(age)) if facts.took.saturating_sub(age) >= total / 2 => {
                return (remote, Reason::NewLeader(facts.took - age));
            }
            _ => {}
        }
    }
    let own = evidence.roster.own;
    let behind_sync = if evidence.sync_longest >= BACKLOG_SYNC {
        total
    } else if facts.is_read {
        steps.get(Step::Apply)
    } else {
        steps.sum(&[Step::Queue, Step::Sync])
    };
    let own_sync = (
        evidence.sync_total.min(behind_sync),
        Reason::Sync(own, evidence.sync_longest),
    );
    let apply = steps.get(Step::Apply);
    let own_commit = (
        evidence.commit_longest.min(apply),
        Reason::Commit(evidence.commit_longest),
    );
    // The thread that applies also takes the responses of the peers, so a long apply holds them up.
    let held_up = evidence.apply_total.saturating_sub(apply).min(remote);
    let own_apply = (held_up, Reason::Step(Step::Apply, evidence.apply_total));
    let peers = needed_peers(facts, evidence, remote).map(|(explained, reason)| (explained.min(remote), reason));
    // Of equal suspects the last one is taken, and this member's own figures are the most recent.
    let suspects = peers.chain([own_apply, own_commit, own_sync]);
    let (step, took) = longest(steps, CONSENSUS);
    let unexplained = (Duration::ZERO, Reason::Step(step, took));
    suspects
        .max_by_key(|(explained, _)| *explained)
        .filter(|(explained, _)| !explained.is_zero() && *explained >= total / SUSPECT_DIVISOR)
        .unwrap_or(unexplained)
}

/// The leader, and the slowest of the fastest voters that make a quorum. Other slow members delay no request.
fn needed_peers(facts: &Facts, evidence: &Evidence, remote: Duration) -> impl Iterator<Item = Suspect> {
    let leads = evidence.leader == Some(evidence.roster.own);
    let is_starved = evidence.cpu_wait_percent >= STARVED_PERCENT;
    let suspect = |peer: &Peer| -> Suspect {
        // A follower needs no link to the other followers.
        let uses_link = leads || evidence.leader == Some(peer.id);
        if peer.is_silent {
            return (Duration::MAX, Reason::Silent(peer.id));
        }
        let starved = starvation(peer.stall, peer.cpu_wait_percent, remote);
        let mut worst = (starved, Reason::Starved(peer.id, starved));
        if !facts.is_read && peer.sync * WAITS_PER_WRITE > worst.0 {
            worst = (peer.sync * WAITS_PER_WRITE, Reason::Sync(peer.id, peer.sync));
        }
        let is_link_measured = !is_starved && starved < remote / 2;
        if uses_link && is_link_measured && peer.round_trip * WAITS_PER_WRITE > worst.0 {
            worst = (
                peer.round_trip * WAITS_PER_WRITE,
                Reason::Link(peer.id, peer.round_trip),
            );
        }
        worst
    };
    let mut by_delay: Vec<_> = evidence.peers.iter().map(suspect).collect();
    by_delay.sort_by_key(|(delay, _)| *delay);
    let own_votes = usize::from(!evidence.roster.is_learner);
    let quorum = (evidence.peers.len() + own_votes) / 2 + 1;
    // A write that has not waited for this member's slow disk was committed by the others alone.
    let is_overtaken = !facts.is_read && facts.steps.get(Step::Sync).is_zero() && !evidence.sync_longest.is_zero();
    let needed = if is_overtaken { quorum } else { quorum - own_votes };
    let last_needed = needed.checked_sub(1).and_then(|last| by_delay.get(last)).copied();
    // The followers commit an entry without the leader's disk.
    let leader = evidence.peers.iter().find(|peer| evidence.leader == Some(peer.id));
    let leader = leader.map(|leader| {
        let sync = Duration::ZERO;
        suspect(&Peer { sync, ..*leader })
    });
    last_needed.into_iter().chain(leader)
}

impl fmt::Display for Cause {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let own = self.name(self.roster.own);
        let bytes = self.facts.response_bytes;
        match self.reason {
            Reason::Sync(member, took) => write!(out, "the disk of {} took {}", self.name(member), Time(took)),
            Reason::Commit(took) => write!(out, "the disk of {own} took {} for the store's file", Time(took)),
            Reason::Link(peer, took) => {
                let peer = self.name(peer);
                write!(
                    out,
                    "the link between {own} and {peer} took {} for a round trip",
                    Time(took)
                )
            }
            Reason::Silent(peer) => write!(out, "{} does not respond to {own}", self.name(peer)),
            Reason::Starved(member, time) => write!(out, "{} waited {} for a CPU", self.name(member), Time(time)),
            Reason::NoLeader(time) => write!(out, "{own} has no leader, and waited {} for one", Time(time)),
            Reason::NewLeader(time) => write!(out, "{own} waited {} for a new leader", Time(time)),
            Reason::Step(step, took) => {
                let took = Time(took);
                match (step, self.facts.task) {
                    (Step::Arrival, _) => write!(
                        out,
                        "the request took {took} to arrive: the client sent it slowly, or {own} had no memory for it"
                    ),
                    (Step::Password, _) => write!(out, "the password took {took} to hash"),
                    (Step::Limit, _) => write!(out, "a limit of the user or the prefix delayed the request by {took}"),
                    (Step::Memory, _) => write!(out, "the write waited {took} for the memory that other writes hold"),
                    (Step::Checks, _) => write!(out, "{own} took {took} to check the request"),
                    (Step::Queue, _) => write!(out, "the write waited {took} behind other writes"),
                    (Step::Forwarding, _) => write!(out, "the leader took {took} to send the write back to {own}"),
                    (Step::Sync, _) => write!(out, "the write waited {took} for the log of {own}"),
                    (Step::Quorum, _) => write!(out, "{own} took {took} to hear from a quorum"),
                    (Step::Apply, _) if self.facts.is_read => write!(out, "{own} took {took} to apply earlier writes"),
                    (Step::Apply, _) => write!(out, "{own} took {took} to apply this write and earlier ones"),
                    (Step::Read, Some(task)) => write!(out, "{own} took {took} for {task} itself"),
                    (Step::Read, None) => write!(out, "{own} took {took} to read the keys for {bytes} bytes"),
                    (Step::Resume, _) => write!(out, "{own} was busy with other requests for {took}"),
                    (Step::Send, _) => write!(out, "the client took {took} to read the response of {bytes} bytes"),
                }
            }
        }
    }
}

#[cfg(test)]
mod tests;
