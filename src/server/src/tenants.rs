//! Keeps one tenant from stopping the others. A tenant is a user or a prefix that has a limit.
//!
//! ```text
//! request ─► rates, watchers ─► prefixes: share of file and memory ─► log ─► apply: bytes, keys, leases
//!            └────── each member by itself, from its own resources ──┘       └─ all members alike
//! ```
//!
//! * `requests` — what a request costs, and whether it frees something; `rates` — what each user has spent;
//! * [`watchers`] — the watchers and open calls of each user;
//! * `prefixes` — the checks before a write is proposed; [`shares`] — what a prefix gets of file and memory;
//! * [`flags`] — replicates `--prefix-quotas`; [`report`] — how full each limit is.

pub mod flags;
mod prefixes;
mod rates;
pub mod report;
mod requests;
pub mod shares;
pub mod watchers;

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use arc_swap::{ArcSwap, Guard};
use bytes::Bytes;
use foldhash::HashMap;
use parking_lot::Mutex;
use quorate_edge::listen::limits::network;
use quorate_runtime::memory_plan::Plan;
use quorate_store::tables::limits::{InForce, UserLimits};
use quorate_types::MemberId;
use quorate_types::limits::member_of;
use quorate_types::proto::inspectpb::Limit;

use self::prefixes::Prefixes;
use self::rates::Rates;
use self::shares::Kept;
use self::watchers::Watchers;
use crate::member::Member;
use crate::request_limits::RequestLimits;

pub struct Tenants {
    flags: Vec<Limit>,
    merged: ArcSwap<Merged>,
    rates: Rates,
    watchers: Arc<Watchers>,
    prefixes: Prefixes,
    /// By the quota's ID; see [`shares`].
    kept: Mutex<HashMap<u32, Kept>>,
}

/// The replicated limits together with this member's flags.
#[derive(Default)]
struct Merged {
    limits: InForce,
    /// What apply enforces.
    replicated: Arc<InForce>,
    are_quotas_replicated: bool,
}

/// A caller that has a limit.
pub struct Tenant {
    identity: Identity,
    limits: UserLimits,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Identity {
    User(Bytes),
    Nameless(Option<IpAddr>),
}

impl Tenants {
    pub fn new(member: MemberId, settings: &RequestLimits, plan: &Plan) -> Self {
        Self {
            flags: flags::limits(member, settings),
            merged: ArcSwap::default(),
            rates: Rates::new(),
            watchers: Arc::new(Watchers::new(plan)),
            prefixes: Prefixes::new(),
            kept: Mutex::default(),
        }
    }

    pub fn resize(&self, plan: &Plan) {
        self.watchers.resize(plan);
    }
}

impl Member {
    pub fn tenant(&self, name: &[u8], address: Option<SocketAddr>) -> Option<Tenant> {
        let limits = self.merged_limits().limits.of_user(name)?;
        let identity = match name {
            [] => Identity::Nameless(address.map(|address| network(address.ip()))),
            _ => Identity::User(Bytes::copy_from_slice(name)),
        };
        Some(Tenant { identity, limits })
    }

    fn merged_limits(&self) -> Guard<Arc<Merged>> {
        // Read before the entries, so that a change between the two makes the next call merge again.
        let replicated = self.store.limits_in_force();
        let cached = self.tenants.merged.load();
        if Arc::ptr_eq(&cached.replicated, &replicated) {
            return cached;
        }
        Guard::from_inner(self.merge_limits(Guard::into_inner(replicated)))
    }

    #[cold]
    fn merge_limits(&self, replicated: Arc<InForce>) -> Arc<Merged> {
        let limits = InForce::of(self.limit_entries().iter());
        let merged = Arc::new(Merged {
            are_quotas_replicated: limits.quotas == replicated.quotas,
            replicated,
            limits,
        });
        self.tenants.merged.store(merged.clone());
        merged
    }

    /// The present flags take the place of those that this member has replicated earlier.
    fn limit_entries(&self) -> Vec<Limit> {
        let stored = self.store.limits();
        let foreign = stored.iter().filter(|limit| member_of(&limit.owner) != Some(self.id.0));
        foreign.chain(&self.tenants.flags).cloned().collect()
    }
}
