//! Compares the lessor with a simple model, under generated operations.

use super::*;
use proptest::prelude::*;
use proptest::test_runner::{RngAlgorithm, TestRng, TestRunner};
use std::collections::BTreeMap;

#[derive(Clone, Debug)]
enum Step {
    Grant(i64, i64),
    Revoke(i64),
    Renew(i64),
    Expire(usize),
    /// The revocation of the nth expired lease got no outcome.
    Retry(usize),
    Lead(u64),
    Follow,
    Wait(u64),
    Checkpoint,
    /// The nth pending remainder is applied (true), or its outcome is unknown.
    Settle(usize, bool),
}

const CHECKPOINT_MS: u64 = 2000;

fn step() -> impl Strategy<Value = Step> {
    let id = || 0..12i64;
    prop_oneof![
        4 => (id(), 1..6i64).prop_map(|(id, ttl)| Step::Grant(id, ttl)),
        2 => id().prop_map(Step::Revoke),
        4 => id().prop_map(Step::Renew),
        3 => (1..6usize).prop_map(Step::Expire),
        2 => (0..12usize).prop_map(Step::Retry),
        1 => (0..3u64).prop_map(Step::Lead),
        1 => Just(Step::Follow),
        4 => (0..2500u64).prop_map(Step::Wait),
        3 => Just(Step::Checkpoint),
        4 => (0..6usize, prop::bool::weighted(0.8)).prop_map(|(nth, applied)| Step::Settle(nth, applied)),
    ]
}

#[derive(Clone, Copy)]
struct ModelLease {
    ttl_secs: i64,
    at_ms: u64,
    expired: bool,
    log: CheckpointState,
    checkpoint_ms: Option<u64>,
}

/// The model: the leases in the store, and the deadlines that a leader should keep for them.
#[derive(Default)]
struct Model {
    /// Lease id to TTL and remainder, in seconds.
    stored: BTreeMap<i64, (i64, Option<i64>)>,
    /// Remainders that are proposed and have no outcome yet.
    in_flight: Vec<(u64, Remainder)>,
    term: u64,
    kept: Option<BTreeMap<i64, ModelLease>>,
    now_ms: u64,
}

impl Model {
    fn keep(&mut self, id: i64, (ttl_secs, left): (i64, Option<i64>), extend_secs: u64) {
        let at_ms = self.now_ms + 1000 * (extend_secs + left.unwrap_or(ttl_secs) as u64);
        let kept = ModelLease {
            ttl_secs,
            at_ms,
            expired: false,
            log: left.map_or(CheckpointState::Full, |_| CheckpointState::Remainder),
            checkpoint_ms: checkpoint_ms(self.now_ms, at_ms, ttl_secs),
        };
        if let Some(all) = &mut self.kept {
            all.insert(id, kept);
        }
    }

    fn renew(&mut self, id: i64) -> Renewal {
        let now_ms = self.now_ms;
        let term = self.term;
        let Some(all) = &mut self.kept else {
            return Renewal::NotLeader;
        };
        match all.get_mut(&id) {
            None => Renewal::Unknown,
            Some(lease) if lease.expired || lease.at_ms <= now_ms => Renewal::Expired,
            Some(lease) => {
                lease.at_ms = now_ms + 1000 * lease.ttl_secs as u64;
                lease.checkpoint_ms = checkpoint_ms(now_ms, lease.at_ms, lease.ttl_secs);
                match lease.log {
                    CheckpointState::Full => Renewal::Renewed {
                        ttl_secs: lease.ttl_secs,
                        term,
                    },
                    CheckpointState::Pending => Renewal::CheckpointPending,
                    CheckpointState::Remainder => {
                        lease.log = CheckpointState::Pending;
                        self.in_flight.push((term, Remainder { id, remaining_secs: 0 }));
                        Renewal::Reset { term }
                    }
                }
            }
        }
    }

    /// Checks that the lessor returned as many due leases as possible. It may choose which ones.
    fn expire(&mut self, max: usize, named: Option<(u64, Vec<i64>)>) {
        let due: Vec<_> = self
            .kept
            .iter()
            .flatten()
            .filter(|(_, lease)| !lease.expired && lease.at_ms <= self.now_ms)
            .map(|(id, _)| *id)
            .collect();
        let (term, named) = named.unwrap_or((self.term, Vec::new()));
        assert_eq!((term, named.len()), (self.term, due.len().min(max)));
        for id in named {
            assert!(due.contains(&id), "{id} is not due or was named before");
            let lease = self.kept.as_mut().and_then(|all| all.get_mut(&id));
            assert!(!std::mem::replace(&mut lease.unwrap().expired, true), "{id} twice");
        }
    }

    fn checkpoint(&mut self) -> Option<(u64, Vec<Remainder>)> {
        let now_ms = self.now_ms;
        let mut due = Vec::new();
        for (id, lease) in self.kept.as_mut()? {
            if lease.checkpoint_ms.is_none_or(|at| at > now_ms) {
                continue;
            }
            lease.checkpoint_ms = checkpoint_ms(now_ms, lease.at_ms, lease.ttl_secs);
            let remaining_secs = lease.at_ms.saturating_sub(now_ms).div_ceil(1000) as i64;
            if (1..lease.ttl_secs).contains(&remaining_secs) && !lease.expired && lease.log != CheckpointState::Pending
            {
                lease.log = CheckpointState::Pending;
                due.push(Remainder {
                    id: *id,
                    remaining_secs,
                });
            }
        }
        self.in_flight.extend(due.iter().map(|left| (self.term, *left)));
        (!due.is_empty()).then_some((self.term, due))
    }

    /// Settles a proposed remainder. An applied one takes effect only if the proposal is of the present term.
    fn settle(&mut self, nth: usize, applied: bool, lessor: &Lessor) {
        if nth >= self.in_flight.len() {
            return;
        }
        let (term, left) = self.in_flight.remove(nth);
        if applied {
            lessor.checkpoint_applied(term, self.term, left);
        } else {
            lessor.checkpoint_failed(term, left.id);
        }
        if term != self.term {
            return;
        }
        let remains = (left.remaining_secs > 0).then_some(left.remaining_secs);
        if let Some(stored) = self.stored.get_mut(&left.id).filter(|_| applied) {
            stored.1 = remains;
        }
        if let Some(lease) = self.kept.as_mut().and_then(|all| all.get_mut(&left.id)) {
            lease.log = match (applied, remains) {
                (true, None) => CheckpointState::Full,
                _ => CheckpointState::Remainder,
            };
        }
    }

    fn compare(&self, lessor: &Lessor) {
        let Some(all) = &self.kept else {
            assert_eq!((lessor.by_deadline(), lessor.time_to_live(1)), (None, Err(NotLeading)));
            return;
        };
        let mut ids: Vec<_> = all.iter().map(|(id, lease)| (lease.at_ms, *id)).collect();
        ids.sort_unstable();
        let ids = ids.into_iter().map(|(_, id)| id).collect();
        assert_eq!(lessor.by_deadline(), Some(ids));
        for id in 0..12 {
            let left = all.get(&id).map(|lease| TimeToLive {
                granted_secs: lease.ttl_secs,
                remaining_secs: (lease.at_ms.saturating_sub(self.now_ms) / 1000) as i64,
            });
            assert_eq!(lessor.time_to_live(id), Ok(left));
        }
        let queued = |leading: &LeaderState| leading.queue.len().max(leading.checkpoints.len());
        let queued = lessor.state.lock().as_ref().map_or(0, queued);
        assert!(queued <= 2 * all.len() + QUEUE_SLACK);
    }
}

fn checkpoint_ms(now_ms: u64, at_ms: u64, ttl_secs: i64) -> Option<u64> {
    let next = now_ms + CHECKPOINT_MS;
    (1000 * ttl_secs as u64 > CHECKPOINT_MS && at_ms > next).then_some(next)
}

fn run(steps: Vec<Step>) {
    let clock = ManualClock::default();
    let lessor = Lessor::with_checkpoints(Box::new(clock.clone()), Duration::from_millis(CHECKPOINT_MS));
    let mut model = Model::default();
    for step in steps {
        match step {
            Step::Grant(id, ttl_secs) => {
                model.stored.insert(id, (ttl_secs, None));
                model.keep(id, (ttl_secs, None), 0);
                lessor.granted(id, ttl_secs);
            }
            Step::Revoke(id) => {
                model.stored.remove(&id);
                if let Some(all) = &mut model.kept {
                    all.remove(&id);
                }
                lessor.revoked(id);
            }
            Step::Renew(id) => assert_eq!(lessor.renew(id), model.renew(id)),
            Step::Expire(max) => model.expire(max, lessor.expired(max)),
            Step::Retry(nth) => {
                let mut expired = model.kept.iter_mut().flatten().filter(|(_, lease)| lease.expired);
                if let Some((id, lease)) = expired.nth(nth) {
                    lease.expired = false;
                    lessor.retry(*id);
                }
            }
            Step::Lead(extend_secs) => {
                model.term += 1;
                model.kept = Some(BTreeMap::new());
                let stored: Vec<_> = model.stored.iter().map(|(id, stored)| (*id, *stored)).collect();
                stored
                    .iter()
                    .for_each(|(id, stored)| model.keep(*id, *stored, extend_secs));
                let known = |(id, (ttl_secs, remaining_secs))| StoredLease {
                    id,
                    ttl_secs,
                    remaining_secs,
                };
                let extend = Duration::from_secs(extend_secs);
                lessor.lead(model.term, extend, || stored.into_iter().map(known).collect());
            }
            Step::Checkpoint => {
                let mut named = lessor.checkpoints(usize::MAX);
                if let Some((_, named)) = &mut named {
                    named.sort_unstable_by_key(|left| left.id);
                }
                assert_eq!(named, model.checkpoint());
            }
            Step::Settle(nth, applied) => model.settle(nth, applied, &lessor),
            Step::Follow => {
                model.kept = None;
                lessor.follow();
            }
            Step::Wait(millis) => {
                model.now_ms += millis;
                clock.advance_ms(millis);
            }
        }
        model.compare(&lessor);
    }
}

/// Runs the same cases every time. `PROPTEST_CASES` sets their number, and `QUORATE_SEED` selects others.
#[test]
fn the_lessor_agrees_with_the_model() {
    let config = ProptestConfig {
        failure_persistence: None,
        ..ProptestConfig::default()
    };
    let mut seed = [7; 32];
    if let Ok(given) = std::env::var("QUORATE_SEED") {
        seed[..8].copy_from_slice(&given.parse::<u64>().unwrap().to_le_bytes());
    }
    let mut runner = TestRunner::new_with_rng(config, TestRng::from_seed(RngAlgorithm::ChaCha, &seed));
    let ran = runner.run(&proptest::collection::vec(step(), 0..120), |steps| {
        run(steps);
        Ok(())
    });
    ran.unwrap_or_else(|failure| panic!("{failure}"));
}
