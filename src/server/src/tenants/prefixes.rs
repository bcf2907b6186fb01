//! Checks a tenant's write before it is proposed.
//!
//! A tenant within its quota could still fill the file with history, or the memory with small keys and leases. So of both
//! it gets a *share* that follows from what is free. One tenant thus leaves a third to the others, any number of them leave
//! something, and none is refused while the member has plenty. Apply can't decide this, because members differ in size.
//!
//! Bytes and keys are checked here only while a member of an earlier release keeps apply from doing it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use arc_swap::Guard;
use quorate_runtime::memory_plan::Plan;
use quorate_store::command::{Command, LIMITS_KNOWN, Principal};
use quorate_store::mvcc::tally::{Delta, Tally, VERSION_BYTES};
use quorate_store::tables::leases::LEASE_BYTES;
use quorate_store::tables::limits::{InForce, Quota, Resource};
use quorate_types::proto::etcdserverpb::{PutRequest, TxnRequest, request_op::Request};
use quorate_types::{Error, Status};
use smallvec::SmallVec;
use tokio::time::{sleep, timeout};
use tracing::warn;

use super::Merged;
use crate::member::Member;

/// How many times the free space a tenant may use. Half as much of the file, because a value may take twice its size there.
pub(super) const SHARE_OF_FREE: Space = Space { file: 1, memory: 2 };

/// Does not count as free, because the size of the file shows that overhead only after the next commit.
const FILE_RESERVE_BYTES: u64 = 4 << 20;

/// A pending byte adds one to the usage and takes up to two from the share, and may have its like at
/// each of five members. A write that fails only this cautious estimate waits for the pending ones.
const PENDING_WEIGHT: u64 = 3 * 5;
const SLOTS: usize = 256;
const PENDING_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// How long a write waits for a compaction that may make room, or for the replication of the flags after a start.
const GRACE: Duration = Duration::from_secs(1);

pub(super) struct Prefixes {
    /// By the quota's ID. Quotas that share a slot only wait for each other.
    pending: Box<[Arc<Slot>]>,
    state_bytes: u64,
    v2_bytes: u64,
    pub refusals: AtomicU64,
}

#[derive(Default)]
struct Slot {
    file_bytes: AtomicU64,
    memory_bytes: AtomicU64,
    /// Held by the oldest write that waits. Otherwise a client that writes in a loop would overtake it for ever.
    turn: tokio::sync::Mutex<()>,
}

/// An amount of the two resources of which a tenant gets a share.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Space {
    pub file: u64,
    pub memory: u64,
}

/// One write below one prefix.
pub struct Pending(Arc<Slot>, Space);

/// What a write has reserved below all of its prefixes. It must be held until the write is applied or dropped.
pub type Reserved = SmallVec<[Pending; 1]>;

type Demands<'a> = SmallVec<[(&'a Quota, Delta); 1]>;

enum Obstacle {
    Full(Quota, Resource),
    /// With the quota's ID.
    PendingWrites(u32),
}

impl Prefixes {
    pub fn new(plan: &Plan) -> Self {
        Self {
            pending: (0..SLOTS).map(|_| Arc::default()).collect(),
            state_bytes: plan.state as u64,
            v2_bytes: plan.v2_keys as u64,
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

impl Space {
    /// Each v3 put stays in file and index until a compaction. A v2 write replaces its node, and leaves an event.
    fn of(command: &Command, Delta { added, freed }: Delta) -> Self {
        match command {
            Command::V2Write(_) => Self {
                file: added.history_bytes,
                memory: added.memory_bytes.saturating_sub(freed.memory_bytes),
            },
            _ => Self {
                file: added.bytes + added.keys * VERSION_BYTES,
                memory: added.memory_bytes,
            },
        }
    }

    /// The resource of which this demand needs more than the share has left.
    fn exceeds(self, used: Self, pending: Self, share: Self) -> Option<Resource> {
        if self.file > 0 && used.file + self.file + PENDING_WEIGHT * pending.file > share.file {
            return Some(Resource::History);
        }
        let memory = used.memory + self.memory + PENDING_WEIGHT * pending.memory;
        (self.memory > 0 && memory > share.memory).then_some(Resource::Memory)
    }
}

impl Member {
    /// `None`: call [`Member::wait_for_share`].
    pub fn try_reserve_share(&self, principal: &Principal, command: &Command) -> Option<Reserved> {
        let Some(merged) = self.merged_limits() else {
            return Some(Reserved::new());
        };
        if self.awaits_flags(&merged, command) || self.has_too_many_leases(&merged.limits, principal, command) {
            return None;
        }
        self.reserve_share(&merged, command, false).ok()
    }

    pub async fn wait_for_share(&self, principal: &Principal, command: &Command) -> Result<Reserved, Status> {
        let began = Instant::now();
        let mut has_caught_up = false;
        let mut turn = None;
        while let Some(merged) = self.merged_limits().map(Guard::into_inner) {
            if self.has_too_many_leases(&merged.limits, principal, command) {
                return Err(Error::TooManyLeases.into());
            }
            if self.awaits_flags(&merged, command) && began.elapsed() < GRACE {
                sleep(PENDING_POLL_INTERVAL).await;
                continue;
            }
            match self.reserve_share(&merged, command, turn.is_some()) {
                Ok(pending) => return Ok(pending),
                Err(Obstacle::Full(quota, resource)) if has_caught_up => {
                    return Err(self.refuse(command, Some((&quota, resource))));
                }
                Err(Obstacle::Full(..)) => {
                    turn = None;
                    self.wait_for_room().await?;
                    has_caught_up = true;
                }
                Err(Obstacle::PendingWrites(_)) if began.elapsed() > self.limits.request_timeout => {
                    return Err(self.tenants.rates.refuse());
                }
                Err(Obstacle::PendingWrites(id)) if turn.is_none() => {
                    turn = Some(self.tenants.prefixes.slot(id).turn.lock().await)
                }
                Err(Obstacle::PendingWrites(_)) => sleep(PENDING_POLL_INTERVAL).await,
            }
        }
        Ok(Reserved::new())
    }

    /// The client may just have made room through another member, or with a compaction that is still running.
    async fn wait_for_room(&self) -> Result<(), Status> {
        self.linearize().await?;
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

    /// What the whole member uses, and what one tenant may use.
    pub(super) fn usage_and_share(&self, is_v2: bool) -> (Space, Space) {
        let prefixes = &self.tenants.prefixes;
        let footprint = self.store.footprint();
        // The quota of the backend leaves out the v2 events, but the volume has to hold them.
        let v2_events = if is_v2 { self.store.v2_history_file_bytes() } else { 0 };
        let used = Space {
            file: self.store.quota_used_bytes() + v2_events,
            memory: footprint.total() as u64,
        };
        let file_bytes = self.limits.quota_bytes.unwrap_or(u64::MAX);
        let free_file = file_bytes.saturating_sub(used.file + FILE_RESERVE_BYTES.min(file_bytes / 4));
        let mut free_memory = prefixes.state_bytes.saturating_sub(used.memory);
        if is_v2 {
            free_memory = free_memory.min(prefixes.v2_bytes.saturating_sub(footprint.v2_keys as u64));
        }
        let share = Space {
            file: free_file.saturating_mul(SHARE_OF_FREE.file),
            memory: free_memory.saturating_mul(SHARE_OF_FREE.memory),
        };
        (used, share)
    }

    fn awaits_flags(&self, merged: &Merged, command: &Command) -> bool {
        !merged.are_quotas_replicated
            && matches!(command, Command::Put(_) | Command::Txn(_) | Command::V2Write(_))
            && self.node.can_reach_level(LIMITS_KNOWN)
    }

    fn has_too_many_leases(&self, limits: &InForce, principal: &Principal, command: &Command) -> bool {
        let (Principal::User { name, .. }, Command::LeaseGrant(_)) = (principal, command) else {
            return false;
        };
        let (_, share) = self.usage_and_share(false);
        limits.of_user(name).is_some() && self.store.leases_of(name) * LEASE_BYTES as u64 > share.memory
    }

    fn reserve_share(&self, merged: &Merged, command: &Command, has_turn: bool) -> Result<Reserved, Obstacle> {
        let mut reserved = Reserved::new();
        for (quota, at_most) in self.demands(&merged.limits, command) {
            let demand = Space::of(command, at_most);
            // In this order, a write that is applied meanwhile may count twice, but is never missed.
            let (own, mut pending) = self.tenants.prefixes.add_pending(quota, demand);
            // A write below two quotas of one slot must not wait for itself.
            for Pending(_, space) in reserved.iter().filter(|earlier| Arc::ptr_eq(&earlier.0, &own.0)) {
                pending.file -= space.file;
                pending.memory -= space.memory;
            }
            reserved.push(own);
            let (all, share) = self.usage_and_share(matches!(command, Command::V2Write(_)));
            // If even the whole store fits into one share, no lock is needed.
            if !merged.are_quotas_replicated || demand.exceeds(all, pending, share).is_some() {
                let used = self.store.tally(&quota.prefix);
                let delta = self.store.predict(&quota.prefix, command).unwrap_or(at_most);
                if !merged.are_quotas_replicated {
                    check_quota(quota, used, delta, pending)?;
                }
                check_share(quota, used, Space::of(command, delta), pending, widened(share, delta))?;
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
        let cause = full.map_or_else(
            || Error::QuotaExceeded.to_string(),
            |(quota, resource)| cause(quota, resource),
        );
        // Ever more rarely, because a client may retry in a loop.
        let refusals = self.tenants.prefixes.refusals.fetch_add(1, Ordering::Relaxed) + 1;
        if refusals.is_power_of_two() {
            warn!(cause, refusals, "refused a write because of the quota of its prefix");
        }
        match command {
            Command::V2Write(_) => Status {
                message: format!("{}: {cause}", Error::NoSpace).into(),
                ..Error::V2NoSpace.into()
            },
            // etcd's clients recognise this error by its exact text.
            _ => Error::NoSpace.into(),
        }
    }
}

/// A write that shrinks its prefix adds history, too, and a value can shrink by one byte a million times. So such a write
/// gets a larger share. One that halves what it replaces needs none, because all of those together are no larger than
/// the live keys.
fn widened(share: Space, delta: Delta) -> Space {
    match delta {
        _ if delta.halves() => Space {
            file: u64::MAX,
            memory: u64::MAX,
        },
        _ if delta.shrinks() => Space {
            file: share.file.saturating_mul(2),
            memory: share.memory.saturating_mul(2),
        },
        _ => share,
    }
}

fn check_share(quota: &Quota, used: Tally, demand: Space, pending: Space, share: Space) -> Result<(), Obstacle> {
    let used = Space {
        file: used.history_bytes,
        memory: used.memory_bytes,
    };
    if let Some(resource) = demand.exceeds(used, Space::default(), share) {
        return Err(Obstacle::Full(quota.clone(), resource));
    }
    demand
        .exceeds(used, pending, share)
        .map_or(Ok(()), |_| Err(Obstacle::PendingWrites(quota.id)))
}

fn check_quota(quota: &Quota, mut used: Tally, delta: Delta, pending: Space) -> Result<(), Obstacle> {
    if let Some(resource) = quota.exceeded_by(used, delta) {
        return Err(Obstacle::Full(quota.clone(), resource));
    }
    used.bytes += pending.file + pending.memory;
    quota
        .exceeded_by(used, delta)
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
            format!("the history of the prefix {prefix} takes its whole share of --quota-backend-bytes")
        }
        Resource::Memory => format!("the keys of the prefix {prefix} take its whole share of the member's memory"),
    }
}
