//! The members that a quorum has confirmed, together with the reports of their pods.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use quorate_types::{ClusterId, MemberId};

use super::Action;
use crate::facts::{Alarm, LeaderPriority, Member, MemberState, Membership, Ordinal, Phase, Serving, Slot, World};

/// A member may be this many log entries behind the leader and count as caught up. The members are queried at slightly
/// different times, so under load they never name the same entry.
const LAG_MAX: u64 = 5_000;

/// The state of the cluster, which limits the possible actions.
pub(super) enum State<'a> {
    /// The user wants no members for now.
    ScaledToZero,
    /// No quorum has confirmed the members.
    NoQuorum,
    /// See [`Membership::Denied`].
    Denied(&'a str),
    /// The members that respond belong to another cluster than the one that this StatefulSet has founded.
    OtherCluster {
        ours: ClusterId,
        theirs: ClusterId,
    },
    /// These groups of pods serve as separate clusters.
    Split(&'a [Vec<Ordinal>]),
    Running(Cluster<'a>),
}

/// A cluster with a quorum.
pub(super) struct Cluster<'a> {
    pub world: &'a World,
    pub id: ClusterId,
    pub members: &'a [Member],
    pub leader: Option<MemberId>,
}

/// Proof that a member can't go on with its data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DataFault {
    /// It runs without data, and has served with other ones.
    LostDisk,
    /// Its volume is lost for good, and it does not serve.
    LostVolume,
    /// It can't read its data.
    Unreadable,
    /// Its data differ from the majority's. It can take a copy, and remains the same member.
    Differs,
}

impl<'a> State<'a> {
    pub fn of(world: &'a World) -> Self {
        if world.desired() == 0 {
            return Self::ScaledToZero;
        }
        if let Membership::Split(groups) = &world.table {
            return Self::Split(groups);
        }
        if let Membership::Denied(error) = &world.table {
            return Self::Denied(error);
        }
        let Membership::Confirmed { cluster: id, members } = &world.table else {
            return Self::NoQuorum;
        };
        match world.records.cluster {
            Some(ours) if ours != *id => Self::OtherCluster { ours, theirs: *id },
            _ => Self::Running(Cluster::new(world, *id, members)),
        }
    }
}

/// How many of `voters` are a quorum.
pub(super) fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

impl<'a> Cluster<'a> {
    fn new(world: &'a World, id: ClusterId, members: &'a [Member]) -> Self {
        let mut cluster = Self {
            world,
            id,
            members,
            leader: None,
        };
        let mut named: BTreeMap<MemberId, usize> = BTreeMap::new();
        let states = cluster.voters().filter_map(|voter| cluster.serving(voter));
        for leader in states.filter_map(|serving| serving.leader) {
            *named.entry(leader).or_default() += 1;
        }
        // During an election, members name different leaders for a moment.
        let needed = majority(cluster.voters().count());
        cluster.leader = named
            .into_iter()
            .find(|(_, by)| *by >= needed)
            .map(|(leader, _)| leader);
        cluster
    }

    pub fn voters(&self) -> impl Iterator<Item = &'a Member> + Clone {
        self.members.iter().filter(|member| !member.is_learner)
    }

    pub fn at(&self, ordinal: Ordinal) -> Option<&'a Member> {
        self.members.iter().find(|member| member.ordinal == Some(ordinal))
    }

    /// Members whose pod the user wants, and their pods.
    pub fn desired(&self) -> impl Iterator<Item = (&'a Member, Ordinal, &'a Slot)> {
        let desired = Ordinal(self.world.desired());
        let slots = self.world.slots.iter().filter(move |(ordinal, _)| **ordinal < desired);
        slots.filter_map(|(ordinal, slot)| Some((self.at(*ordinal)?, *ordinal, slot)))
    }

    pub fn slot(&self, member: &Member) -> Option<&'a Slot> {
        self.world.slots.get(&member.ordinal?)
    }

    /// The member's report, if its pod serves as this member.
    fn serving(&self, member: &Member) -> Option<&'a Serving> {
        match &self.slot(member)?.member_state {
            MemberState::Serving(serving) if serving.member == member.id => Some(serving),
            _ => None,
        }
    }

    /// Whether the member follows the leader and can sync, so that it counts for the quorum. A pod that is being deleted also does:
    /// its member serves until the others can do without it.
    pub fn votes(&self, member: &Member) -> bool {
        let follows = |serving: &Serving| serving.leader.is_some() && serving.leader == self.leader;
        let serving = self.serving(member);
        serving.is_some_and(|serving| follows(serving) && !serving.disk_hangs)
    }

    /// Whether the member serves its data, which are those of the majority.
    fn has_consistent_data(&self, member: &Member) -> bool {
        self.serving(member).is_some_and(|serving| !serving.differs)
    }

    /// Whether the member serves, has caught up and stays.
    pub fn is_steady(&self, member: &Member) -> bool {
        let applied = |member: &Member| self.serving(member).map(|serving| serving.applied);
        let leader = self.members.iter().find(|other| Some(other.id) == self.leader);
        let (Some(own), Some(leaders)) = (applied(member), leader.and_then(applied)) else {
            return false;
        };
        let pod = self.slot(member).and_then(|slot| slot.pod.as_ref());
        self.votes(member)
            && self.has_consistent_data(member)
            && own + LAG_MAX >= leaders
            && pod.is_some_and(|pod| pod.phase == Phase::Running)
    }

    /// Whether all members are steady voters whose claims stay.
    pub fn are_all_steady(&self) -> bool {
        self.members
            .iter()
            .all(|member| !member.is_learner && self.is_lasting(member))
    }

    /// Whether some voter has all data on a volume that stays.
    pub fn has_lasting_copy(&self) -> bool {
        self.voters().any(|voter| self.is_lasting(voter))
    }

    fn is_lasting(&self, member: &Member) -> bool {
        self.is_steady(member) && !self.is_claim_deleted(member)
    }

    /// Whether the member refuses writes for lack of room.
    pub fn is_full(&self, member: &Member) -> bool {
        [Alarm::NoSpace(member.id), Alarm::Full(member.id)]
            .iter()
            .any(|alarm| self.world.alarms.contains(alarm))
    }

    /// Whether the others are a quorum once this member is removed, and one of them has the right data.
    pub fn may_remove(&self, member: &Member) -> bool {
        let others = self.voters().filter(|voter| voter.id != member.id);
        let mut voting = others.clone().filter(|voter| self.votes(voter));
        let has_quorum = voting.clone().count() >= majority(others.count());
        member.is_learner || has_quorum && voting.any(|voter| self.has_consistent_data(voter))
    }

    /// Whether the others are a quorum without this member, even after the loss of those whose claims are being deleted.
    pub fn may_scale_down(&self, member: &Member) -> bool {
        let others = self.voters().filter(|voter| voter.id != member.id);
        let lasting = others
            .clone()
            .filter(|voter| self.votes(voter) && !self.is_claim_deleted(voter));
        self.may_remove(member) && (member.is_learner || lasting.count() >= majority(others.count()))
    }

    /// Whether the member's data last only as long as its pod.
    pub fn is_claim_deleted(&self, member: &Member) -> bool {
        self.slot(member).is_some_and(Slot::is_claim_deleted)
    }

    /// Whether the other voters that count are a quorum while this member restarts. If the user wants no more than two
    /// members, a restart costs a pause in any case.
    pub fn may_restart(&self, member: &Member, counts: impl Fn(&Self, &Member) -> bool) -> bool {
        let others = self.voters().filter(|voter| voter.id != member.id);
        let left = others.filter(|voter| counts(self, voter)).count();
        let voters = self.voters().count();
        let is_small = voters <= 2 && self.world.desired() <= 2;
        member.is_learner || is_small || left >= majority(voters)
    }

    /// Whether the voters that serve are a quorum even if one more voter is added and does not come.
    pub fn may_add(&self) -> bool {
        let serving = self.voters().filter(|voter| self.votes(voter)).count();
        let voters = self.voters().count();
        voters == 1 || serving >= majority(voters + 1)
    }

    /// Proof that the member needs other data. A missing response is none, and neither is a pod that does not run.
    pub fn data_fault(&self, member: &Member) -> Option<DataFault> {
        let slot = self.slot(member)?;
        match &slot.member_state {
            MemberState::Waiting { lost_disk: true } => Some(DataFault::LostDisk),
            MemberState::Corrupt => Some(DataFault::Unreadable),
            // The member looks at the alarm and compares its data first. If the alarm were disarmed before that, it
            // would go on with wrong data.
            MemberState::Serving(serving) => {
                let is_named = self.world.alarms.contains(&Alarm::Corrupt(member.id));
                (serving.differs && is_named).then_some(DataFault::Differs)
            }
            _ => {
                let is_lost = slot.claim.as_ref().is_some_and(|claim| claim.is_lost);
                is_lost.then_some(DataFault::LostVolume)
            }
        }
    }

    /// The next step towards `action`, which stops or removes the leader. `None` while no other voter could take over.
    ///
    /// Leadership moves first, unless the leader has a higher priority than its successor. It would then take leadership
    /// back, maybe each time before the next round sees the move. It hands over by itself as it stops or is removed.
    pub fn hand_over(&self, leader: &Member, is_preferred: impl Fn(&Slot) -> bool, action: Action) -> Option<Action> {
        let successor = self.successor(is_preferred)?;
        if self.priority(leader) > self.priority(successor) {
            return Some(action);
        }
        Some(Action::MoveLeader {
            from: leader.id,
            to: successor.id,
        })
    }

    /// The voter with the highest priority among those that may lead: they stay, and have a pod that the user wants.
    fn successor(&self, is_preferred: impl Fn(&Slot) -> bool) -> Option<&'a Member> {
        let may_lead = |(member, _, slot): &(&Member, Ordinal, &Slot)| {
            !member.is_learner && Some(member.id) != self.leader && self.is_steady(member) && is_preferred(slot)
        };
        let candidates = self.desired().filter(may_lead).map(|(member, ..)| member);
        candidates.min_by_key(|member| Reverse(self.priority(member)))
    }

    fn priority(&self, member: &Member) -> LeaderPriority {
        let pod = self.slot(member).and_then(|slot| slot.pod.as_ref());
        pod.map(|pod| pod.leader_priority).unwrap_or_default()
    }
}
