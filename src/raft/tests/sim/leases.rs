//! Lease clients. Each grants a lease, attaches a key, renews the lease for a while at any member, and then revokes it
//! or lets it end.

use crate::clients::CallResult;
use crate::machine::ELECTION;
use crate::world::World;
use bytes::Bytes;
use quorate_store::command::{Command, Reply};
use quorate_types::proto::etcdserverpb::PutRequest;
use quorate_types::proto::quorate::{LeaseGrant, LeaseRevoke};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Lease clocks are wrong by at most this many thousandths.
pub const DRIFT: u32 = 20;

/// After the last lease was abandoned, all leases must be revoked within their TTL and this time.
pub const SLACK: Duration = Duration::from_millis(4 * ELECTION.as_millis() as u64 + 2000);

/// A client's record of its lease.
pub struct Lease {
    pub id: i64,
    pub ttl: Duration,
    /// The key, if it is certainly attached.
    pub key: Option<Bytes>,
    /// When the last successful renewal was sent.
    pub renewed: Instant,
    /// When a revocation was sent. It may have taken effect since.
    pub revoked: Option<Instant>,
}

pub fn key_of(id: i64) -> Bytes {
    format!("lease/{id}").into()
}

/// Handles one lease after the other.
pub async fn run(world: Arc<World>, number: i64) {
    let mut count = 0;
    while !world.is_over() {
        count += 1;
        one(&world, number * 1000 + count).await;
        sleep(world.clients.millis(10..500)).await;
    }
}

async fn one(world: &Arc<World>, id: i64) {
    let random = &world.clients;
    let trace = &world.env.trace;
    let ttl_secs = 1 + random.below(3) as i64;
    let time_limit = ELECTION * 4;
    let called = Instant::now();
    let grant = Command::LeaseGrant(LeaseGrant { id, ttl_secs });
    match world.command(world.some_member(), time_limit, grant).await {
        CallResult::Done(Ok((_, Ok(Reply::LeaseGrant { .. })))) => {}
        _ => return,
    }
    trace.note(format_args!("lease {id} granted for {ttl_secs} s"));
    let mut lease = Lease {
        id,
        ttl: Duration::from_secs(ttl_secs as u64),
        key: None,
        renewed: called,
        revoked: None,
    };
    let put = Command::Put(PutRequest {
        key: key_of(id),
        lease: id,
        ..Default::default()
    });
    let attached = world.command(world.some_member(), time_limit, put).await;
    if matches!(attached, CallResult::Done(Ok((_, Ok(_))))) {
        lease.key = Some(key_of(id));
    }
    let renewals = random.below(world.plan.renewals);
    for _ in 0..renewals {
        sleep(random.millis(50..600)).await;
        let called = Instant::now();
        let through = world.some_member();
        let renewed = world
            .call(
                through,
                ELECTION * (1 + random.below(3) as u32),
                move |_, node| async move { node.renew(id).await },
            )
            .await;
        match renewed {
            CallResult::Done(Ok(Some(granted))) => {
                if granted != ttl_secs {
                    trace.fail(format_args!("lease {id} of {ttl_secs} s is renewed for {granted}"));
                }
                trace.note(format_args!(
                    "lease {id} renewed through {through:?} in {:?}",
                    called.elapsed()
                ));
                lease.renewed = called;
            }
            // The lease has expired. `verify_leases` checks later whether its key was deleted too early.
            CallResult::Done(Ok(None)) => {
                trace.note(format_args!(
                    "lease {id} is gone, says {through:?} after {:?}",
                    called.elapsed()
                ));
                let early = lease.renewed + least(lease.ttl);
                if Instant::now() < early {
                    trace.fail(format_args!(
                        "lease {id} is reported as gone {:?} too early",
                        early - Instant::now()
                    ));
                }
                break;
            }
            _ => {}
        }
    }
    if random.chance(30) {
        lease.revoked = Some(Instant::now());
        let revoke = Command::LeaseRevoke(LeaseRevoke { id, expired_in_term: 0 });
        if let CallResult::Done(Ok((_, Ok(_)))) = world.command(world.some_member(), time_limit, revoke).await {
            let renewed = world
                .call(world.some_member(), time_limit, move |_, node| async move {
                    node.renew(id).await
                })
                .await;
            if let CallResult::Done(Ok(Some(_))) = renewed {
                trace.fail(format_args!("lease {id} is renewed after it was revoked"));
            }
        }
    }
    world.leases.lock().push(lease);
}

/// The shortest time that a lease with this TTL may live: the TTL by the fastest clock.
pub fn least(ttl: Duration) -> Duration {
    ttl * 1000 / (1000 + DRIFT)
}

impl World {
    /// Checks that no lease expired early and that every lease has expired.
    pub fn verify_leases(&self) -> Result<(), String> {
        for lease in self.leases.lock().iter() {
            let Some(key) = &lease.key else { continue };
            let deleted = self.env.recorder.deleted(key);
            let Some(deleted) = deleted else {
                return Err(format!("lease {} should have ended, but has a key", lease.id));
            };
            let before_revoke = lease.revoked.is_none_or(|revoked| deleted < revoked);
            let early = lease.renewed + least(lease.ttl);
            if before_revoke && deleted < early {
                return Err(format!("lease {} has ended {:?} early", lease.id, early - deleted));
            }
        }
        Ok(())
    }
}
