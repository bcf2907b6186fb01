//! Counts the watchers and the open calls of each tenant at this member.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_edge::rpc::Method;
use quorate_runtime::memory_plan::Plan;
use quorate_store::watch::Response;
use quorate_types::proto::etcdserverpb::WatchCreateRequest;
use quorate_types::{Error, Status};

use super::{Identity, Tenant};
use crate::member::Member;

/// The memory of an open call that has a connection of its own.
const CALL_BYTES: usize = 36 << 10;
/// The memory of a watcher on a stream, without its keys.
const WATCHER_BYTES: usize = 1 << 10;

pub(super) struct Watchers {
    held: Mutex<HashMap<Identity, Amount>>,
    /// For each tenant, whatever its limit of watchers is.
    bytes_max: usize,
}

#[derive(Clone, Copy, Default)]
struct Amount {
    watchers: u64,
    bytes: usize,
}

/// Counts until it is dropped.
pub struct Permit {
    watchers: Arc<Watchers>,
    identity: Identity,
    amount: Amount,
}

impl Watchers {
    pub fn new(plan: &Plan) -> Self {
        Self {
            held: Mutex::default(),
            bytes_max: plan.connection_bytes() / 3,
        }
    }

    pub fn count_of(&self, identity: &Identity) -> u64 {
        self.held.lock().get(identity).map_or(0, |held| held.watchers)
    }
}

impl Tenant {
    /// For a call that stays open. Keepalives are exempt, so that a tenant at its limit keeps its leases.
    pub fn open_call(&self, member: &Member, method: Method) -> Result<Option<Permit>, Status> {
        let stays_open = method.is_long_lived() && method != Method::LeaseKeepAlive;
        stays_open.then(|| self.acquire(member, 0, CALL_BYTES)).transpose()
    }

    pub fn open_watcher(&self, member: &Member, watch: &WatchCreateRequest) -> Result<Permit, Status> {
        let count = u64::from(!awaits_predecessor(watch));
        self.acquire(member, count, WATCHER_BYTES + watch.key.len() + watch.range_end.len())
    }

    pub fn open_v2_wait(&self, member: &Member, path_bytes: usize) -> Result<Permit, Status> {
        self.acquire(member, 1, CALL_BYTES + path_bytes)
    }

    fn acquire(&self, member: &Member, count: u64, bytes: usize) -> Result<Permit, Status> {
        let watchers = &member.tenants.watchers;
        let mut all = watchers.held.lock();
        let mut held = all.get(&self.identity).copied().unwrap_or_default();
        held.watchers += count;
        held.bytes += bytes;
        if count > 0 && (1..held.watchers).contains(&self.limits.watchers) {
            return Err(Error::TooManyWatchers.into());
        }
        if held.bytes > watchers.bytes_max {
            return Err(Status {
                message: "this user's watchers take its whole share of the member's memory: cancel some, or raise the memory limit".into(),
                ..Error::TooManyWatchers.into()
            });
        }
        all.insert(self.identity.clone(), held);
        Ok(Permit {
            watchers: watchers.clone(),
            identity: self.identity.clone(),
            amount: Amount { watchers: count, bytes },
        })
    }
}

/// The watch with which etcd's client waits for its turn in a lock or an election. If that fails, a candidate leaves its
/// key behind, and no other one can win. The name decides, because this member may not have applied the key yet.
fn awaits_predecessor(watch: &WatchCreateRequest) -> bool {
    const LEASE_ID_DIGITS: std::ops::RangeInclusive<usize> = 12..=16;
    let name = watch.key.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
    let is_lease_id = LEASE_ID_DIGITS.contains(&name.len()) && name.iter().all(u8::is_ascii_hexdigit);
    is_lease_id && watch.range_end.is_empty() && watch.start_revision > 0
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut all = self.watchers.held.lock();
        let Some(held) = all.get_mut(&self.identity) else {
            return;
        };
        held.watchers -= self.amount.watchers;
        held.bytes -= self.amount.bytes;
        if held.bytes == 0 {
            all.remove(&self.identity);
        }
    }
}

/// The permits of one watch stream. The hub chooses a watcher's ID, and responds to create requests in their order.
#[derive(Default)]
pub struct StreamPermits {
    requests: u64,
    responses: u64,
    /// With the number of the create request.
    creating: VecDeque<(u64, Permit)>,
    created: HashMap<i64, Permit>,
}

impl StreamPermits {
    /// Call it for each create request, also for a refused one.
    pub fn request(&mut self, permit: Option<Permit>) {
        self.requests += 1;
        self.creating.extend(permit.map(|permit| (self.requests, permit)));
    }

    pub fn observe(&mut self, response: &Response) {
        if response.created {
            self.responses += 1;
            let own = self.creating.pop_front_if(|(number, _)| *number == self.responses);
            if let Some((_, permit)) = own.filter(|_| !response.canceled) {
                self.created.insert(response.watch_id, permit);
            }
        } else if response.canceled {
            self.cancel(response.watch_id);
        }
    }

    pub fn cancel(&mut self, watch_id: i64) {
        self.created.remove(&watch_id);
    }
}
