//! Lets voters stop one after another, so that those that stay keep the quorum.
//!
//! A stopping voter asks the leader again and again, and goes on serving until it may leave. A leader that has to stop
//! itself transfers leadership first, and then asks like the others. If all voters are stopping, it leaves last, because a
//! new leader would not know which of them have left.

use super::{Node, Parts};
use crate::peer::{Answer, Lane, Request};
use parking_lot::Mutex;
use quorate_store::command::LEAVES_GRANTED;
use quorate_types::proto::quorate::peer::{LeaveAnswer, LeaveAsk, leave_answer::State};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// A voter that has not asked for this long has stopped, or has changed its mind.
const ASKING: Duration = Duration::from_secs(2);

/// A voter with a leave that is connected after this time did not stop, or is back.
const LEAVING: Duration = Duration::from_secs(5);

/// A voter that has left and is not back after this time has failed to start, and no longer counts as stopping.
const LEFT: Duration = Duration::from_secs(60);

/// A new leader does not know which leaves the one before it has granted. After this time, those voters have stopped.
const SETTLED: Duration = Duration::from_secs(2);

/// How long a leader waits for another voter to take over.
const HAND_OVER: Duration = Duration::from_secs(1);

/// The voters that have asked for leave, as this member knows while it leads.
#[derive(Default)]
pub(crate) struct Leaves(Mutex<BTreeMap<u64, Leave>>);

#[derive(Clone, Copy)]
struct Leave {
    asked: Instant,
    is_granted: bool,
}

/// Whether `member` may leave.
#[derive(Debug, Default)]
struct Standing {
    voters: BTreeSet<u64>,
    /// Voters that the leader reaches, itself included.
    connected: BTreeSet<u64>,
    /// Voters that have asked for leave, granted or not, and those that have left.
    asking: BTreeSet<u64>,
    granted: BTreeSet<u64>,
}

impl Standing {
    fn may_leave(&self, member: u64) -> bool {
        if !self.voters.contains(&member) {
            return true;
        }
        let here: BTreeSet<u64> = self.voters.intersection(&self.connected).copied().collect();
        let stays = here
            .iter()
            .filter(|id| **id != member && !self.granted.contains(id))
            .count();
        // If all are stopping, none has to wait for the others. One that has failed is not stopping: it may come back,
        // and then needs the others.
        let stops = |id: &u64| *id == member || self.asking.contains(id);
        stays > self.voters.len() / 2 || self.voters.iter().all(stops)
    }
}

impl Node {
    /// Whether this member may stop without costing the cluster its quorum. The caller asks again until it may.
    pub async fn may_leave(&self) -> bool {
        let parts = &self.parts;
        let own = parts.identity.member;
        let Some(leader) = self.leader() else { return false };
        if leader == own {
            if parts.decide_leave(own) == State::Wait {
                return false;
            }
            let staying: Vec<u64> = parts.staying().into_iter().collect();
            if !staying.is_empty() {
                parts.leave_lead_to(&staying).await;
            }
            // A member that leads now is asked next time.
            return staying.is_empty() && parts.leads_alone();
        }
        if !parts.levels.has_reported(leader, LEAVES_GRANTED) {
            return true;
        }
        let asked = parts.network.call(leader, Lane::Control, Request::Leave(LeaveAsk {}));
        matches!(asked.await, Ok(Ok(Answer::Leave(answer))) if answer.state() == State::Granted)
    }
}

impl Parts {
    /// Decides on the request of a voter that wants to stop.
    pub(crate) fn leave_of(&self, member: u64) -> LeaveAnswer {
        let state = match self.leads() {
            true => self.decide_leave(member),
            false => State::NotLeader,
        };
        LeaveAnswer { state: state as i32 }
    }

    fn decide_leave(&self, member: u64) -> State {
        let mut leaves = self.leaves.0.lock();
        let connected = self.connected();
        leaves.retain(|id, leave| {
            let counts_for = match (leave.is_granted, connected.contains(id)) {
                (false, _) => ASKING,
                (true, true) => LEAVING,
                (true, false) => LEFT,
            };
            leave.asked.elapsed() < counts_for
        });
        let asked = Instant::now();
        let leave = leaves.entry(member).or_insert(Leave {
            asked,
            is_granted: false,
        });
        leave.asked = asked;
        let was_granted = leave.is_granted;
        let standing = self.standing(&leaves);
        let is_settled = self.view.elected.lock().is_some_and(|at| at.elapsed() >= SETTLED);
        let is_granted = was_granted || (is_settled || standing.voters.len() == 1) && standing.may_leave(member);
        leaves.insert(member, Leave { asked, is_granted });
        if is_granted { State::Granted } else { State::Wait }
    }

    fn standing(&self, leaves: &BTreeMap<u64, Leave>) -> Standing {
        let granted = leaves.iter().filter(|(_, leave)| leave.is_granted);
        Standing {
            voters: self.voters(),
            connected: self.connected(),
            asking: leaves.keys().copied().collect(),
            granted: granted.map(|(id, _)| *id).collect(),
        }
    }

    /// Connected voters that have not asked for leave.
    fn staying(&self) -> BTreeSet<u64> {
        let Standing {
            voters,
            connected,
            asking,
            ..
        } = self.standing(&self.leaves.0.lock());
        let here = voters.intersection(&connected).copied();
        here.filter(|id| !asking.contains(id)).collect()
    }

    /// The members that this one reaches, itself included.
    fn connected(&self) -> BTreeSet<u64> {
        let mut connected = self.network.connected(Duration::ZERO);
        connected.insert(self.identity.member);
        connected
    }

    /// Whether no other voter is connected any more.
    fn leads_alone(&self) -> bool {
        self.voters()
            .intersection(&self.connected())
            .eq([&self.identity.member])
    }

    /// Transfers leadership to one of these voters, if one takes over in time.
    async fn leave_lead_to(&self, staying: &[u64]) {
        let _ = tokio::time::timeout(HAND_OVER, self.transfer_to_one_of(staying)).await;
        self.proposer.hold(false);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn standing(voters: u64, connected: &[u64], asking: &[u64], granted: &[u64]) -> Standing {
        let set = |ids: &[u64]| ids.iter().copied().collect();
        Standing {
            voters: (1..=voters).collect(),
            connected: set(connected),
            asking: set(asking),
            granted: set(granted),
        }
    }

    #[test]
    fn a_quorum_stays() {
        assert!(standing(3, &[1, 2, 3], &[3], &[]).may_leave(3));
        assert!(
            !standing(3, &[1, 2, 3], &[2, 3], &[3]).may_leave(2),
            "one has a leave already"
        );
        assert!(!standing(3, &[1, 2], &[2], &[]).may_leave(2), "one is down");
        assert!(!standing(2, &[1, 2], &[2], &[]).may_leave(2), "both are needed");
        assert!(standing(5, &[1, 2, 3, 4, 5], &[4, 5], &[5]).may_leave(4));
        assert!(!standing(5, &[1, 2, 3, 4, 5], &[3, 4, 5], &[4, 5]).may_leave(3));
    }

    #[test]
    fn none_waits_if_all_stop_or_if_it_does_not_count() {
        assert!(standing(1, &[1], &[1], &[]).may_leave(1));
        assert!(standing(3, &[1, 2, 3], &[1, 2, 3], &[3]).may_leave(2));
        assert!(
            standing(3, &[1, 2], &[1, 2, 3], &[3]).may_leave(1),
            "the third has left"
        );
        assert!(!standing(3, &[1, 2], &[1, 2], &[]).may_leave(1), "the third has failed");
        assert!(standing(3, &[1, 2, 3], &[4], &[]).may_leave(4), "a learner");
    }
}
