use super::*;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

/// Healthy voters from 1 to `size`, of which 1 leads.
fn healthy(size: u64) -> Facts {
    let up = Link {
        state: LinkState::Up,
        stalls: Stalls::default(),
    };
    let voter = |id| Voter {
        priority: 1,
        responds: true,
        is_leaving: false,
        log: LogSpeed::Prompt,
        applies: true,
        is_unfit: false,
        matched: 0,
        links: (1..=size)
            .filter(|other| *other != id)
            .map(|other| (other, up))
            .collect(),
    };
    Facts {
        leader: 1,
        trouble: None,
        stalls_follow_leader: false,
        voters: (1..=size).map(|id| (id, voter(id))).collect(),
    }
}

impl Facts {
    fn voter(&mut self, id: u64) -> &mut Voter {
        self.voters.get_mut(&id).unwrap()
    }

    fn set_link(&mut self, from: u64, to: u64, state: LinkState) {
        self.voter(from).links.get_mut(&to).unwrap().state = state;
    }

    fn stall(&mut self, id: u64, permille: u32, periods: u32) {
        for link in self.voter(id).links.values_mut() {
            link.stalls = Stalls { permille, periods };
        }
    }

    fn best(&self) -> Option<(u64, Reason)> {
        successors(self).first().map(|best| (best.target, best.reason))
    }
}

#[test]
fn the_member_between_two_sites_leads_whatever_its_priority() {
    let mut facts = healthy(3);
    facts.voter(1).priority = 2;
    facts.voter(3).priority = 0;
    assert_eq!(facts.best(), None);
    facts.set_link(1, 2, LinkState::Down);
    assert_eq!(facts.best(), Some((3, Reason::ServesMore)));
    facts.leader = 3;
    assert_eq!(facts.best(), None);
    facts.set_link(1, 2, LinkState::Recovering);
    assert_eq!(facts.best(), Some((1, Reason::HigherPriority)));
}

#[test]
fn a_member_that_returns_moves_no_leadership() {
    let mut facts = healthy(3);
    facts.voter(2).responds = false;
    facts.set_link(1, 2, LinkState::Down);
    facts.set_link(3, 2, LinkState::Recovering);
    assert_eq!(facts.best(), None);
}

#[test]
fn a_hanging_leader_stays_unless_a_quorum_can_vote() {
    let mut facts = healthy(3);
    facts.voter(1).log = LogSpeed::Hanging;
    assert_eq!(facts.best(), None, "its own clients are still served");
    facts.trouble = Some(Trouble::LogHangs);
    assert_eq!(facts.best(), Some((3, Reason::Trouble(Trouble::LogHangs))));
    facts.voter(2).log = LogSpeed::Hanging;
    assert_eq!(facts.best(), None);
}

#[test]
fn only_a_leader_that_blocks_all_hands_over_to_a_voter_that_does_not_apply() {
    let mut facts = healthy(5);
    for unreachable in [2, 5] {
        facts.set_link(1, unreachable, LinkState::Down);
        facts.voter(unreachable).responds = false;
    }
    facts.voter(3).applies = false;
    facts.voter(4).applies = false;
    assert_eq!(facts.best(), None, "it can commit");
    facts.voter(4).log = LogSpeed::Hanging;
    assert_eq!(facts.best(), Some((3, Reason::ServesMore)));
    facts.voter(4).responds = false;
    assert_eq!(facts.best(), None, "it falls silent, and the others elect a leader");
}

#[test]
fn a_slow_leader_stays_if_only_it_reaches_all() {
    let mut facts = healthy(3);
    facts.trouble = Some(Trouble::DiskTooSlow);
    assert_eq!(facts.best(), Some((3, Reason::Trouble(Trouble::DiskTooSlow))));
    facts.set_link(2, 3, LinkState::Down);
    assert_eq!(facts.best(), None);
}

#[test]
fn a_full_leader_stays_unless_a_quorum_has_space() {
    let mut facts = healthy(3);
    facts.trouble = Some(Trouble::DiskFull);
    assert_eq!(facts.best(), Some((3, Reason::Trouble(Trouble::DiskFull))));
    facts.voter(2).is_unfit = true;
    assert_eq!(facts.best(), None);
    facts.voter(2).is_unfit = false;
    facts.voter(2).responds = false;
    assert_eq!(facts.best(), None);
}

#[test]
fn a_full_leader_hands_over_although_only_it_reaches_all() {
    let mut facts = healthy(5);
    facts.trouble = Some(Trouble::DiskFull);
    for other in 2..=4 {
        facts.set_link(other, 5, LinkState::Down);
    }
    assert_eq!(facts.best(), Some((4, Reason::Trouble(Trouble::DiskFull))));
}

#[test]
fn a_priority_does_not_cut_off_the_clients_of_a_hanging_follower() {
    let mut facts = healthy(3);
    facts.voter(2).priority = 2;
    facts.voter(3).log = LogSpeed::Hanging;
    assert_eq!(facts.best(), None);
    facts.voter(3).applies = false;
    assert_eq!(facts.best(), Some((2, Reason::HigherPriority)));
}

#[test]
fn a_leader_hands_over_for_stalls_only_if_they_last_and_are_its_own() {
    let mut facts = healthy(5);
    facts.stall(1, 200, LASTING_PERIODS - 1);
    assert_eq!(facts.best(), None);
    facts.stall(1, 200, LASTING_PERIODS);
    facts.stall(5, 200, LASTING_PERIODS);
    assert_eq!(facts.best(), Some((4, Reason::StallsLess)));
    facts.stalls_follow_leader = true;
    assert_eq!(facts.best(), None);
    facts.stalls_follow_leader = false;
    (2..=4).for_each(|id| facts.stall(id, 60, LASTING_PERIODS));
    assert_eq!(facts.best(), None, "all are slow");
}

#[test]
fn a_leaving_leader_prefers_reach_to_priority() {
    let mut facts = healthy(5);
    facts.trouble = Some(Trouble::Leaving);
    facts.voter(2).priority = 2;
    facts.voter(3).is_leaving = true;
    facts.voter(5).is_unfit = true;
    facts.set_link(2, 5, LinkState::Down);
    let targets: Vec<u64> = successors(&facts).iter().map(|handover| handover.target).collect();
    assert_eq!(targets, [4, 2, 5]);
}

#[test]
fn only_much_longer_stalls_outweigh_the_priority_of_a_successor() {
    let mut facts = healthy(5);
    facts.trouble = Some(Trouble::Leaving);
    facts.voter(2).priority = 2;
    (3..=5).for_each(|id| facts.stall(id, 40, LASTING_PERIODS - 1));
    facts.stall(2, 50, LASTING_PERIODS);
    assert_eq!(facts.best().unwrap().0, 2);
    facts.stall(2, 200, LASTING_PERIODS);
    assert_eq!(facts.best().unwrap().0, 5);
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn leadership_comes_to_rest(
        voters in prop::collection::vec((0..3u32, any::<bool>()), 3..=5),
        cuts in prop::collection::vec((1..=5u64, 1..=5u64), 0..6),
    ) {
        let size = voters.len() as u64;
        let mut facts = healthy(size);
        for (id, (priority, stalls)) in (1..).zip(voters) {
            facts.voter(id).priority = priority;
            if stalls {
                facts.stall(id, 300, LASTING_PERIODS);
            }
        }
        for (from, to) in cuts.into_iter().filter(|(from, to)| from != to && *from.max(to) <= size) {
            facts.set_link(from, to, LinkState::Down);
        }
        let mut leaders = BTreeSet::from([facts.leader]);
        while let Some((target, reason)) = facts.best() {
            prop_assert!(leaders.insert(target), "back to {target}: {reason}");
            facts.leader = target;
        }
    }
}
