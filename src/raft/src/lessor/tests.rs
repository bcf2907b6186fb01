mod leader_changes;
mod model;

use super::*;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// A clock that the test advances, in milliseconds.
#[derive(Clone, Default)]
struct ManualClock(Arc<AtomicU64>);

impl ManualClock {
    fn advance(&self, secs: u64) {
        self.advance_ms(secs * 1000);
    }

    fn advance_ms(&self, millis: u64) {
        self.0.fetch_add(millis, Ordering::Relaxed);
    }
}

impl Clock for ManualClock {
    fn now(&self) -> Duration {
        Duration::from_millis(self.0.load(Ordering::Relaxed))
    }
}

fn leading(leases: &[StoredLease]) -> (Lessor, ManualClock) {
    let clock = ManualClock::default();
    let lessor = Lessor::new(Box::new(clock.clone()));
    lessor.lead(3, Duration::from_secs(1), || leases.to_vec());
    (lessor, clock)
}

#[test]
fn a_lease_expires_after_its_ttl_and_is_returned_once() {
    let (lessor, clock) = leading(&[]);
    lessor.granted(7, 5);
    clock.advance(4);
    assert_eq!(lessor.expired(10), None);
    assert_eq!(
        lessor.time_to_live(7),
        Ok(Some(TimeToLive {
            granted_secs: 5,
            remaining_secs: 1
        }))
    );
    clock.advance(1);
    assert_eq!(
        lessor.renew(7),
        Renewal::Expired,
        "too late, even before the scan saw it"
    );
    assert_eq!(lessor.expired(10), Some((3, vec![7])));
    assert_eq!(lessor.expired(10), None);
    lessor.retry(7);
    assert_eq!(lessor.expired(10), Some((3, vec![7])));
    lessor.revoked(7);
    assert_eq!(lessor.renew(7), Renewal::Unknown);
}

#[test]
fn renewal_gives_the_full_ttl_again() {
    let (lessor, clock) = leading(&[]);
    lessor.granted(7, 5);
    for _ in 0..10 {
        clock.advance(4);
        assert_eq!(lessor.renew(7), Renewal::Renewed { ttl_secs: 5, term: 3 });
        assert_eq!(lessor.expired(10), None);
    }
    clock.advance(5);
    assert_eq!(lessor.expired(10), Some((3, vec![7])));
}

/// A new leader gives a lease its remainder and the extension, no less and no more. etcd restarted the full TTL at each
/// change of the leader (etcd#9395, etcd#13294).
#[test]
fn a_new_leader_starts_from_what_was_replicated() {
    let (lessor, clock) = leading(&[
        StoredLease {
            id: 1,
            ttl_secs: 10,
            remaining_secs: None,
        },
        StoredLease {
            id: 2,
            ttl_secs: 1000,
            remaining_secs: Some(4),
        },
    ]);
    assert_eq!(lessor.by_deadline(), Some(vec![2, 1]));
    clock.advance(5);
    assert_eq!(lessor.expired(10), Some((3, vec![2])));
    clock.advance(5);
    assert_eq!(lessor.expired(10), None);
    clock.advance(1);
    assert_eq!(lessor.expired(10), Some((3, vec![1])));
}

/// Leases that expire together are returned in slices, because ending all at once would block apply (etcd#9360).
#[test]
fn expiry_comes_in_slices() {
    let (lessor, clock) = leading(&[]);
    (0..1000).for_each(|id| lessor.granted(id, 2));
    clock.advance(2);
    let mut seen = 0;
    while let Some((_, slice)) = lessor.expired(300) {
        assert!(slice.len() <= 300);
        seen += slice.len();
    }
    assert_eq!(seen, 1000);
}

#[test]
fn a_member_that_does_not_lead_keeps_nothing() {
    let (lessor, clock) = leading(&[]);
    lessor.granted(7, 5);
    lessor.follow();
    clock.advance(100);
    assert_eq!(
        (lessor.expired(10), lessor.renew(7), lessor.by_deadline()),
        (None, Renewal::NotLeader, None)
    );
    assert_eq!(
        lessor.time_to_live(7),
        Err(NotLeading),
        "which is not the same as no lease"
    );
}

/// A leader that is suspended and leads again in the same term remembers the revocations that it has proposed, because
/// they still take effect. Those of an earlier term do not.
#[test]
fn a_resumed_leader_remembers_revocations_in_flight() {
    let known = |id, ttl_secs| StoredLease {
        id,
        ttl_secs,
        remaining_secs: None,
    };
    let (lessor, clock) = leading(&[known(7, 5), known(8, 50)]);
    clock.advance(6);
    assert_eq!(lessor.expired(10), Some((3, vec![7])));
    lessor.suspend();
    assert_eq!(
        (lessor.renew(8), lessor.term(), lessor.is_due()),
        (Renewal::NotLeader, None, None)
    );
    clock.advance(60);
    let second = Duration::from_secs(1);
    lessor.lead(3, second, || vec![known(7, 5), known(8, 50)]);
    assert_eq!(lessor.renew(7), Renewal::Expired);
    let left = lessor.time_to_live(7).unwrap().unwrap();
    assert_eq!(left.remaining_secs, 0, "it has ended");
    assert_eq!(
        lessor.renew(8),
        Renewal::Renewed { ttl_secs: 50, term: 3 },
        "it could not be renewed meanwhile"
    );
    assert_eq!(lessor.expired(10), None, "named once");
    lessor.retry(7);
    assert_eq!(lessor.expired(10), Some((3, vec![7])));
    // In another term the revocation has no effect.
    lessor.suspend();
    lessor.lead(4, second, || vec![known(7, 5)]);
    assert_eq!(lessor.renew(7), Renewal::Renewed { ttl_secs: 5, term: 4 });
}

#[test]
fn the_longest_ttl_does_not_overflow() {
    let (lessor, clock) = leading(&[]);
    clock.advance(1 << 30);
    lessor.granted(1, i64::MAX);
    assert_eq!(lessor.expired(10), None);
    assert_eq!(
        lessor.renew(1),
        Renewal::Renewed {
            ttl_secs: i64::MAX,
            term: 3
        }
    );
}

/// Leases that are revoked long before their deadline must not occupy memory until then.
#[test]
fn revoked_leases_leave_no_memory_behind() {
    let (lessor, clock) = leading(&[]);
    let queued = || lessor.state.lock().as_ref().unwrap().queue.len();
    (0..10).for_each(|id| lessor.granted(id, 1000));
    for id in 10..20_000 {
        lessor.granted(id, 1_000_000);
        lessor.revoked(id);
        assert!(queued() <= 2 * 11 + QUEUE_SLACK, "{} entries for 10 leases", queued());
    }
    for _ in 0..20_000 {
        lessor.granted(3, 1000);
    }
    assert!(queued() <= 2 * 10 + QUEUE_SLACK, "{} entries for 10 leases", queued());
    clock.advance(1000);
    assert_eq!(lessor.expired(100).unwrap().1.len(), 10, "and none is lost with them");
}

/// The leases that a new leader finds must not all end at once, even if their owners don't renew them (etcd#9360).
#[test]
fn a_new_leader_spreads_the_deadlines_of_many_leases() {
    let lease = |id| StoredLease {
        id,
        ttl_secs: 10 + id % 2,
        remaining_secs: None,
    };
    let leases: Vec<_> = (0..3000).map(lease).collect();
    let (lessor, clock) = leading(&leases);
    let mut expired_ids = Vec::new();
    for step in 0..200 {
        if let Some((_, ids)) = lessor.expired(usize::MAX) {
            expired_ids.extend(ids.into_iter().map(|id| (step * 100, id)));
        }
        clock.advance_ms(100);
    }
    assert_eq!(expired_ids.len(), 3000);
    for (at, id) in &expired_ids {
        assert!(*at >= 1000 * (1 + 10 + id % 2), "lease {id} ended early, after {at} ms");
        let within = expired_ids
            .iter()
            .filter(|(other, _)| (*at..at + 1000).contains(other))
            .count();
        assert!(within <= SPREAD_PER_SEC, "{within} ends in the second from {at} ms on");
    }
    let (few, clock) = leading(&leases[..SPREAD_FROM - 1]);
    clock.advance(12);
    assert_eq!(few.expired(usize::MAX).unwrap().1.len(), SPREAD_FROM - 1);
}

const PERIOD: u64 = CHECKPOINT_PERIOD.as_secs();

/// Leases with the ids 1 to 3. The last one has a TTL of 1000 s and a remainder of 900 s.
fn with_long_ones() -> (Lessor, ManualClock) {
    let known = |id, ttl_secs, remaining_secs| StoredLease {
        id,
        ttl_secs,
        remaining_secs,
    };
    leading(&[
        known(1, PERIOD as i64, None),
        known(2, 1000, None),
        known(3, 1000, Some(900)),
    ])
}

/// The remainder of a long lease is noted every period, rounded up. Short leases and leases that are renewed often have
/// none.
#[test]
fn remainders_of_long_leases_are_checkpointed() {
    let (lessor, clock) = with_long_ones();
    let left = |id, remaining_secs| Remainder { id, remaining_secs };
    lessor.granted(4, 1000);
    clock.advance_ms(1000 * PERIOD - 1);
    assert_eq!(lessor.checkpoints(10), None);
    assert_eq!(
        lessor.renew(4),
        Renewal::Renewed {
            ttl_secs: 1000,
            term: 3
        }
    );
    clock.advance_ms(500);
    // The election has extended each lease by a second, and the remainder is rounded up.
    assert_eq!(lessor.checkpoints(10), Some((3, vec![left(2, 701), left(3, 601)])));
    assert_eq!(lessor.checkpoints(10), None, "each is named once");
    lessor.checkpoint_applied(3, 3, left(2, 701));
    lessor.checkpoint_applied(3, 3, left(3, 601));
    clock.advance_ms(1000 * PERIOD - 1);
    assert_eq!(lessor.checkpoints(10), Some((3, vec![left(4, 700)])));
    lessor.checkpoint_applied(3, 3, left(4, 700));
    clock.advance_ms(1);
    assert_eq!(lessor.checkpoints(1), Some((3, vec![left(2, 401)])), "in slices");
    assert_eq!(lessor.checkpoints(1), Some((3, vec![left(3, 301)])));
    [left(2, 401), left(3, 301)]
        .into_iter()
        .for_each(|left| lessor.checkpoint_applied(3, 3, left));
    clock.advance(PERIOD);
    let ids = |checkpointed: Option<(u64, Vec<Remainder>)>| {
        checkpointed.map(|(_, checkpointed)| checkpointed.iter().map(|left| left.id).collect())
    };
    assert_eq!(ids(lessor.checkpoints(10)), Some(vec![4, 2, 3]));
    clock.advance(PERIOD);
    assert_eq!(
        ids(lessor.checkpoints(10)),
        None,
        "one is on its way, the others are over"
    );
}

/// A lease with a remainder is renewed only when the log has reset the remainder. Without a remainder a renewal needs
/// no log entry.
#[test]
fn a_remainder_is_reset_before_a_renewal_counts() {
    let (lessor, clock) = with_long_ones();
    let left = |id, remaining_secs| Remainder { id, remaining_secs };
    assert_eq!(
        lessor.renew(2),
        Renewal::Renewed {
            ttl_secs: 1000,
            term: 3
        }
    );
    assert_eq!(lessor.renew(3), Renewal::Reset { term: 3 });
    assert_eq!(lessor.renew(3), Renewal::CheckpointPending, "once is enough");
    lessor.checkpoint_applied(2, 3, left(3, 0));
    assert_eq!(
        lessor.renew(3),
        Renewal::CheckpointPending,
        "of another term: it did nothing"
    );
    lessor.checkpoint_applied(3, 4, left(3, 0));
    assert_eq!(
        lessor.renew(3),
        Renewal::CheckpointPending,
        "in an entry of a later term: it did nothing"
    );
    lessor.checkpoint_applied(3, 3, left(3, 0));
    assert_eq!(
        lessor.renew(3),
        Renewal::Renewed {
            ttl_secs: 1000,
            term: 3
        }
    );
    clock.advance(PERIOD);
    assert_eq!(lessor.checkpoints(10).unwrap().1.len(), 2);
    assert_eq!(
        lessor.renew(3),
        Renewal::CheckpointPending,
        "a reset now might be applied in the wrong order"
    );
    lessor.checkpoint_failed(3, 3);
    assert_eq!(
        lessor.renew(3),
        Renewal::Reset { term: 3 },
        "the log may have a remainder"
    );
    lessor.checkpoint_failed(3, 3);
    assert_eq!(lessor.renew(3), Renewal::Reset { term: 3 });
}

/// Revoked leases must not occupy memory in the list of remainders either.
#[test]
fn revoked_leases_leave_the_checkpoint_queue() {
    let (lessor, _) = leading(&[]);
    for id in 0..20_000 {
        lessor.granted(id, 1000);
        lessor.revoked(id);
        let queued = lessor.state.lock().as_ref().unwrap().checkpoints.len();
        assert!(queued <= QUEUE_SLACK + 2, "{queued} entries for no lease");
    }
}

/// Leases are measured with the monotonic clock only, because a jump of the wall clock would end them early.
#[test]
fn clock_faults_never_expire_early() {
    let sources = [
        ("lessor.rs", include_str!("../lessor.rs")),
        ("node/leadership_check.rs", include_str!("../node/leadership_check.rs")),
        ("node/leases.rs", include_str!("../node/leases.rs")),
        ("node/lease_expiry.rs", include_str!("../node/lease_expiry.rs")),
        (
            "node/lease_checkpoints.rs",
            include_str!("../node/lease_checkpoints.rs"),
        ),
        ("node/leader_tracking.rs", include_str!("../node/leader_tracking.rs")),
    ];
    for (file, text) in sources {
        for clock in ["SystemTime", "UNIX_EPOCH", "chrono"] {
            assert!(!text.contains(clock), "{file} names {clock}");
        }
    }
    // If the monotonic clock stops, leases live longer. If it jumps ahead, only leases whose time is over expire.
    let (lessor, clock) = leading(&[]);
    lessor.granted(7, 5);
    assert_eq!((lessor.is_due(), lessor.expired(10)), (None, None));
    clock.advance_ms(4999);
    assert_eq!((lessor.is_due(), lessor.expired(10)), (None, None));
    clock.advance(1 << 30);
    assert_eq!((lessor.is_due(), lessor.expired(10)), (Some(3), Some((3, vec![7]))));
}
