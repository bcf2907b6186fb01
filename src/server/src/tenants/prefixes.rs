//! Checks a tenant's write against its share before it is proposed. A write that fits now, but perhaps not after the
//! pending writes and the next commit, waits for them.
//!
//! The quotas of bytes and keys are checked by apply.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use arc_swap::Guard;
use quorate_store::command::{Command, Principal};
use quorate_store::mvcc::tally::{Delta, Tally};
use quorate_store::tables::leases::LEASE_BYTES;
use quorate_store::tables::limits::{InForce, Quota, Resource};
use quorate_types::proto::etcdserverpb::{PutRequest, TxnRequest, request_op::Request};
use quorate_types::refusal::{Limit, Refusal};
use quorate_types::{Error, Status};
use smallvec::SmallVec;
use tokio::time::{sleep, timeout};

use super::Merged;
use super::shares::{Room, Space};
use crate::member::Member;
use crate::reclaim::Demand;

const SLOTS: usize = 256;
const PENDING_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// How long a write waits for a compaction that may make room.
const GRACE: Duration = Duration::from_secs(1);

const LEASE_SHARE_EXCEEDED: &str =
    "this user's leases take its whole share of the member's memory: revoke some, or raise the memory limit";

pub(super) struct Prefixes {
    /// By the quota's ID. Quotas that share a slot only wait for each other.
    pending: Box<[Arc<Slot>]>,
    pub refusals: AtomicU64,
}

#[derive(Default)]
struct Slot {
    file_bytes: AtomicU64,
    memory_bytes: AtomicU64,
    /// Held by the oldest write that waits. Otherwise a client that writes in a loop would overtake it for ever.
    turn: tokio::sync::Mutex<()>,
}

/// One write below one prefix.
pub struct Pending(Arc<Slot>, Space);

/// What a write has reserved below all of its prefixes. It must be held until the write is applied or dropped.
pub type Reserved = SmallVec<Pending, 1>;

type Demands<'a> = SmallVec<(&'a Quota, Delta), 1>;

enum Obstacle {
    Full(Quota, Resource),
    /// With the quota's ID.
    PendingWrites(u32),
}

impl Prefixes {
    pub fn new() -> Self {
        Self {
            pending: (0..SLOTS).map(|_| Arc::default()).collect(),
            refusals: AtomicU64::new(0),
        }
    }

    fn slot(&self, id: u32) -> &Arc<Slot> {
        &self.pending[id as usize % SLOTS]
    }

    /// Also returns what was pending before.
    fn add_pending(&self, quota: &Quota, space: Space) -> (Pending, Space) {
        let slot = self.slot(quota.id);
        let before = Space {
            file: slot.file_bytes.fetch_add(space.file, Ordering::AcqRel),
            memory: slot.memory_bytes.fetch_add(space.memory, Ordering::AcqRel),
        };
        (Pending(slot.clone(), space), before)
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        self.0.file_bytes.fetch_sub(self.1.file, Ordering::AcqRel);
        self.0.memory_bytes.fetch_sub(self.1.memory, Ordering::AcqRel);
    }
}

impl Member {
    /// `None`: call [`Member::wait_for_share`].
    pub fn try_reserve_share(&self, principal: &Principal, command: &Command) -> Option<Reserved> {
        let merged = self.merged_limits();
        if self.awaits_flags(&merged, command) || self.has_too_many_leases(&merged.limits, principal, command) {
            return None;
        }
        self.reserve_share(&merged, command, false).ok()
    }

    pub async fn wait_for_share(&self, principal: &Principal, command: &Command) -> Result<Reserved, Status> {
        let began = Instant::now();
        let mut has_caught_up = false;
        let mut turn = None;
        loop {
            let merged = Guard::into_inner(self.merged_limits());
            if self.has_too_many_leases(&merged.limits, principal, command) {
                return Err(Status {
                    message: LEASE_SHARE_EXCEEDED.into(),
                    ..Error::TooManyLeases.into()
                });
            }
            if self.awaits_flags(&merged, command) {
                if began.elapsed() > self.limits.request_timeout {
                    return Err(Error::Timeout.into());
                }
                sleep(PENDING_POLL_INTERVAL).await;
                continue;
            }
            match self.reserve_share(&merged, command, turn.is_some()) {
                Ok(pending) => return Ok(pending),
                Err(Obstacle::Full(quota, resource)) if has_caught_up => {
                    return Err(self.refuse(command, Some((&quota, resource))));
                }
                Err(Obstacle::Full(quota, _)) => {
                    turn = None;
                    self.wait_for_room(command, quota.id).await?;
                    has_caught_up = true;
                }
                Err(Obstacle::PendingWrites(_)) if began.elapsed() > self.limits.request_timeout => {
                    return Err(self.tenants.rates.refuse().because_of(Limit::Queue));
                }
                Err(Obstacle::PendingWrites(id)) if turn.is_none() => {
                    turn = Some(self.tenants.prefixes.slot(id).turn.lock().await)
                }
                Err(Obstacle::PendingWrites(_)) => {
                    self.store.commit_soon();
                    sleep(PENDING_POLL_INTERVAL).await;
                }
            }
        }
    }

    /// The client may just have made room through another member, or with a compaction that is still running.
    async fn wait_for_room(&self, command: &Command, quota: u32) -> Result<(), Status> {
        self.linearize().await?;
        let demand = Demand {
            file_bytes: command.encoded_len() as u64,
            memory_bytes: self.store.demand_max(command).growth as u64,
            prefix: Some(quota),
        };
        let fits = || {
            !matches!(
                self.reserve_share(&self.merged_limits(), command, true),
                Err(Obstacle::Full(..))
            )
        };
        self.make_room(demand, fits).await;
        // Only then, because each such wait makes the backend commit.
        if self.store.is_compacting() {
            let _ = timeout(GRACE, self.wait_for_compaction(self.store.compacted())).await;
        }
        Ok(())
    }

    /// The error for a command that apply has refused.
    pub fn quota_exceeded(&self, command: &Command) -> Status {
        let limits = self.store.limits_in_force();
        let full = self.demands(&limits, command).into_iter().find_map(|(quota, at_most)| {
            let delta = self.store.predict(&quota.prefix, command).unwrap_or(at_most);
            Some((quota, quota.exceeded_by(self.store.tally(&quota.prefix), delta)?))
        });
        self.refuse(command, full)
    }

    /// Whether apply would check the write against other quotas than this member's flags ask for. That lasts from a
    /// start with changed flags until [`super::flags`] has replicated them.
    fn awaits_flags(&self, merged: &Merged, command: &Command) -> bool {
        let has_quota = |limits| !self.demands(limits, command).is_empty();
        !merged.are_quotas_replicated && (has_quota(&merged.limits) || has_quota(&merged.replicated))
    }

    fn has_too_many_leases(&self, limits: &InForce, principal: &Principal, command: &Command) -> bool {
        let (Principal::User { name, .. }, Command::LeaseGrant(_)) = (principal, command) else {
            return false;
        };
        let share = self.room(false).share();
        limits.of_user(name).is_some() && self.store.leases_of(name) * LEASE_BYTES as u64 > share.memory
    }

    fn reserve_share(&self, merged: &Merged, command: &Command, has_turn: bool) -> Result<Reserved, Obstacle> {
        let mut reserved = Reserved::new();
        for (quota, at_most) in self.demands(&merged.limits, command) {
            let demand = Space::of_write(command, at_most);
            // In this order, a write that is applied meanwhile may count twice, but is never missed.
            let (own, mut pending) = self.tenants.prefixes.add_pending(quota, demand);
            // A write below two quotas of one slot must not wait for itself.
            for Pending(_, space) in reserved.iter().filter(|earlier| Arc::ptr_eq(&earlier.0, &own.0)) {
                pending.file -= space.file;
                pending.memory -= space.memory;
            }
            reserved.push(own);
            let room = self.room(matches!(command, Command::V2Write(_)));
            // If even the whole store fits into one share, no lock is needed.
            if demand
                .exceeds(room.used, pending, room.after_commit().share())
                .is_some()
            {
                let used = self.store.tally(&quota.prefix);
                let delta = self.store.predict(&quota.prefix, command).unwrap_or(at_most);
                let room = self.room_of(quota, used, room);
                check_share(quota, used, Space::of_write(command, delta), delta, pending, room)?;
                if !has_turn && !delta.halves() && self.tenants.prefixes.slot(quota.id).turn.try_lock().is_err() {
                    return Err(Obstacle::PendingWrites(quota.id));
                }
            }
        }
        Ok(reserved)
    }

    /// The quotas below which a command may write, each with an upper bound of its growth.
    fn demands<'a>(&self, limits: &'a InForce, command: &Command) -> Demands<'a> {
        let mut demands = Demands::new();
        let mut add = |put: &PutRequest| {
            for quota in limits.quotas.matching(&put.key) {
                let kept = put.ignore_value.then(|| self.store.newest(&put.key)).flatten();
                let value_len = kept.map_or(put.value.len(), |kept| kept.value_len as usize);
                let added = Tally::of_pair(put.key.len(), value_len, put.lease);
                match demands.iter_mut().find(|(known, _)| std::ptr::eq(*known, quota)) {
                    Some((_, delta)) => delta.added += added,
                    None => demands.push((
                        quota,
                        Delta {
                            added,
                            ..Delta::default()
                        },
                    )),
                }
            }
        };
        match command {
            _ if limits.quotas.is_empty() => {}
            Command::Put(put) => add(put),
            Command::Txn(txn) => each_put(txn, &mut add),
            Command::V2Write(write) => self.store.v2(|tree| {
                for quota in limits.quotas.matching(&tree.target(write)) {
                    demands.push((quota, tree.delta(&quota.prefix, write)));
                }
            }),
            _ => {}
        }
        demands
    }

    /// `full` is `None` if the prefix has room again by now.
    fn refuse(&self, command: &Command, full: Option<(&Quota, Resource)>) -> Status {
        self.tenants.prefixes.refusals.fetch_add(1, Ordering::Relaxed);
        let cause = full.map_or_else(
            || Error::QuotaExceeded.to_string(),
            |(quota, resource)| cause(quota, resource),
        );
        let status = match command {
            Command::V2Write(_) => Status {
                message: format!("{}: {cause}", Error::NoSpace).into(),
                ..Error::V2NoSpace.into()
            },
            // etcd's clients recognise this error by its exact text.
            _ => Error::NoSpace.into(),
        };
        status.because_of(Refusal {
            limit: match full {
                Some((_, Resource::History)) => Limit::PrefixHistory,
                Some((_, Resource::Memory)) => Limit::PrefixMemory,
                Some((_, Resource::Bytes | Resource::Keys)) | None => Limit::PrefixQuota,
            },
            subject: full.map(|(quota, _)| String::from_utf8_lossy(&quota.prefix).into_owned()),
            cause: Some(cause),
        })
    }
}

fn check_share(
    quota: &Quota,
    used: Tally,
    demand: Space,
    delta: Delta,
    pending: Space,
    room: Room,
) -> Result<(), Obstacle> {
    let used = Space::of_prefix(used);
    if let Some(resource) = demand.exceeds(used, Space::default(), room.share_for(delta, used)) {
        return Err(Obstacle::Full(quota.clone(), resource));
    }
    demand
        .exceeds(used, pending, room.after_commit().share_for(delta, used))
        .map_or(Ok(()), |_| Err(Obstacle::PendingWrites(quota.id)))
}

fn each_put(txn: &TxnRequest, each: &mut impl FnMut(&PutRequest)) {
    for op in txn.success.iter().chain(&txn.failure) {
        match &op.request {
            Some(Request::RequestPut(put)) => each(put),
            Some(Request::RequestTxn(nested)) => each_put(nested, each),
            _ => {}
        }
    }
}

fn cause(quota: &Quota, resource: Resource) -> String {
    let prefix = String::from_utf8_lossy(&quota.prefix);
    match resource {
        Resource::Bytes => format!("the prefix {prefix} has a quota of {} bytes", quota.bytes),
        Resource::Keys => format!("the prefix {prefix} has a quota of {} keys", quota.keys),
        Resource::History => {
            format!("the keys and the history of the prefix {prefix} take its whole share of --quota-backend-bytes")
        }
        Resource::Memory => format!("the keys of the prefix {prefix} take its whole share of the member's memory"),
    }
}
