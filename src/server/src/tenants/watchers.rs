//! Counts the watchers and the open calls of each tenant at this member.

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_edge::rpc::Method;
use quorate_room::Ceiling;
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
/// The IDs that members choose have at least this many hexadecimal digits.
const LEASE_ID_DIGITS_MIN: usize = 12;

pub(super) struct Watchers {
    held: Mutex<HashMap<Identity, Held>>,
    /// For each tenant, whatever its limit of watchers is.
    bytes_max: Ceiling,
}

#[derive(Default)]
struct Held {
    watchers: u64,
    spare: u64,
    awaited: HashSet<Arc<[u8]>>,
    bytes: usize,
}

/// What a permit takes beside memory.
enum Place {
    /// One within the limit of watchers.
    Watcher,
    /// That of the successor of a key in a lock's queue. Each key has one, so each such place costs a write.
    Successor(Arc<[u8]>),
    /// For a watch that only looks like a successor's. This member may not have applied the key yet, the key may just
    /// have been deleted, or its last successor may not have left yet. There are as many as the limit.
    Spare,
}

/// Counts until it is dropped.
pub struct Permit {
    watchers: Arc<Watchers>,
    identity: Identity,
    place: Option<Place>,
    bytes: usize,
}

impl Watchers {
    pub fn new(plan: &Plan) -> Self {
        let watchers = Self {
            held: Mutex::default(),
            bytes_max: Ceiling::default(),
        };
        watchers.resize(plan);
        watchers
    }

    pub fn resize(&self, plan: &Plan) {
        self.bytes_max.set(plan.connection_bytes() / 3);
    }

    pub fn count_of(&self, identity: &Identity) -> u64 {
        self.held.lock().get(identity).map_or(0, |held| held.watchers)
    }
}

impl Tenant {
    /// For a call that stays open. Keepalives are exempt, so that a tenant at its limit keeps its leases.
    pub fn open_call(&self, member: &Member, method: Method) -> Result<Option<Permit>, Status> {
        let stays_open = method.is_long_lived() && method != Method::LeaseKeepAlive;
        stays_open.then(|| self.acquire(member, None, CALL_BYTES)).transpose()
    }

    pub(super) fn open_waiting_read(&self, member: &Member) -> Result<Permit, Status> {
        self.acquire(member, None, CALL_BYTES)
    }

    pub fn open_watcher(&self, member: &Member, watch: &WatchCreateRequest) -> Result<Permit, Status> {
        let mut bytes = WATCHER_BYTES + watch.key.len() + watch.range_end.len();
        let place = match lease_of_predecessor(watch) {
            Some(lease) if member.store.newest(&watch.key).is_some_and(|key| key.lease == lease) => {
                bytes += watch.key.len();
                Place::Successor(Arc::from(&watch.key[..]))
            }
            Some(_) => Place::Spare,
            None => Place::Watcher,
        };
        self.acquire(member, Some(place), bytes)
    }

    pub fn open_v2_wait(&self, member: &Member, path_bytes: usize) -> Result<Permit, Status> {
        self.acquire(member, Some(Place::Watcher), CALL_BYTES + path_bytes)
    }

    fn acquire(&self, member: &Member, wanted: Option<Place>, bytes: usize) -> Result<Permit, Status> {
        let watchers = &member.tenants.watchers;
        let mut all = watchers.held.lock();
        if all.get(&self.identity).map_or(0, |held| held.bytes) + bytes > watchers.bytes_max.get() {
            return Err(Status {
                message: "this user's watchers take its whole share of the member's memory: cancel some, or raise the memory limit".into(),
                ..Error::TooManyWatchers.into()
            });
        }
        // A new entry has room, so a refusal leaves no empty one behind.
        let held = all.entry(self.identity.clone()).or_default();
        let place = wanted
            .map(|wanted| held.take(wanted, self.limits.watchers))
            .transpose()?;
        held.bytes += bytes;
        Ok(Permit {
            watchers: watchers.clone(),
            identity: self.identity.clone(),
            place,
            bytes,
        })
    }
}

impl Held {
    /// Takes the wanted place, or else the next best one. A `limit` of 0 is none.
    fn take(&mut self, wanted: Place, limit: u64) -> Result<Place, Error> {
        let has_room = |count: u64| limit == 0 || count < limit;
        match wanted {
            Place::Successor(key) if !self.awaited.contains(&key) => {
                self.awaited.insert(key.clone());
                Ok(Place::Successor(key))
            }
            Place::Successor(_) | Place::Spare if has_room(self.spare) => {
                self.spare += 1;
                Ok(Place::Spare)
            }
            _ if has_room(self.watchers) => {
                self.watchers += 1;
                Ok(Place::Watcher)
            }
            _ => Err(Error::TooManyWatchers),
        }
    }
}

/// The lease that the key is named after, if etcd's client may be waiting for its turn in a lock or an election with this
/// watch. If that fails, a candidate leaves its key behind, and no other one can win.
fn lease_of_predecessor(watch: &WatchCreateRequest) -> Option<i64> {
    if !watch.range_end.is_empty() || watch.start_revision <= 0 {
        return None;
    }
    let name = watch.key.rsplit(|byte| *byte == b'/').next()?;
    let name = std::str::from_utf8(name)
        .ok()
        .filter(|name| name.len() >= LEASE_ID_DIGITS_MIN)?;
    i64::from_str_radix(name, 16).ok().filter(|lease| *lease > 0)
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut all = self.watchers.held.lock();
        let Some(held) = all.get_mut(&self.identity) else {
            return;
        };
        match &self.place {
            Some(Place::Watcher) => held.watchers -= 1,
            Some(Place::Spare) => held.spare -= 1,
            Some(Place::Successor(key)) => _ = held.awaited.remove(key),
            None => {}
        }
        held.bytes -= self.bytes;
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
