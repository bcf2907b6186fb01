//! Refuses a write before it is proposed if the state would no longer fit into this member's memory.
//!
//! Apply can't refuse it, because members have different limits. A committed entry that exceeds the limit would kill
//! the member at every start. No alarm is raised, so writes succeed again as soon as there is room.

use std::sync::atomic::{AtomicU64, Ordering};

use quorate_room::{Account, Ceiling};
use quorate_runtime::memory_plan::{self, Plan};
use quorate_runtime::metrics::{Kind, Page, labels};
use quorate_store::command::Command;
use quorate_store::{MemoryDemand, Reservation, Store};
use quorate_types::refusal::{Limit, Refusal};
use quorate_types::{Code, Error, Status};

/// An upper bound up to this size is reserved as it is, which saves a look at the keys.
const ROUGH_BYTES: usize = 8 << 10;

/// A deletion up to this size is accepted on a state of any size, because nothing else can shrink the state.
const SMALL_DELETION_BYTES: usize = 2 << 20;

pub struct MemoryQuota {
    /// What the commands that are admitted and not applied will add to the state. Its limit is the quota.
    growth: Account,
    /// What they need to delete keys. It has no limit of its own.
    deletion: Account,
    v2_bytes: Ceiling,
    /// See [`Plan::kept_values`].
    kept_bytes: Ceiling,
    refusals: AtomicU64,
}

/// The limit that a command would exceed.
#[derive(Clone, Copy)]
pub enum Full {
    State,
    V2Keys,
    Deletion,
    /// With the limit.
    KeptValues(usize),
}

impl MemoryQuota {
    pub fn new(plan: &Plan) -> Self {
        Self {
            growth: Account::new(plan.state),
            deletion: Account::new(usize::MAX),
            v2_bytes: Ceiling::new(plan.v2_keys),
            kept_bytes: Ceiling::new(plan.kept_values),
            refusals: AtomicU64::new(0),
        }
    }

    pub fn resize(&self, plan: &Plan) {
        self.growth.set_limit(plan.state);
        self.v2_bytes.set(plan.v2_keys);
        self.kept_bytes.set(plan.kept_values);
    }

    pub fn state_bytes(&self) -> usize {
        self.growth.limit()
    }

    pub fn v2_bytes(&self) -> usize {
        self.v2_bytes.get()
    }

    /// Memory for the changes that one change stream has yet to send.
    pub fn journal_bytes(&self) -> usize {
        (self.state_bytes() / 8).clamp(4 << 20, 64 << 20)
    }

    pub fn reserve(&self, store: &Store, command: &Command) -> Result<Reservation, Full> {
        let rough = store.demand_max(command);
        if rough.kept == 0
            && rough.growth + rough.deletion <= ROUGH_BYTES
            && let Ok(reservation) = self.take(store, command, rough)
        {
            return Ok(reservation);
        }
        self.take(store, command, store.demand(command, store.deletion_ceiling()))
    }

    fn take(&self, store: &Store, command: &Command, demand: MemoryDemand) -> Result<Reservation, Full> {
        if demand.kept > self.kept_bytes.get() {
            return Err(Full::KeptValues(self.kept_bytes.get()));
        }
        // In this order, a command that is applied meanwhile may count twice, but is never missed.
        let charge = |account: &Account, bytes| (bytes > 0).then(|| account.force(bytes));
        let growth = charge(&self.growth, demand.growth);
        let deletion = charge(&self.deletion, demand.deletion);
        let growing = self.growth.used();
        let deleting = self.deletion.used();
        let used = store.footprint();
        let total = used.total() + growing;
        let is_v2 = matches!(command, Command::V2Write(_));
        if demand.growth > 0 && (total > self.state_bytes() || is_v2 && used.v2_keys + growing > self.v2_bytes()) {
            return Err(if is_v2 { Full::V2Keys } else { Full::State });
        }
        // Tombstones grow the index until a compaction removes them.
        if demand.deletion > 0
            && total + deleting > store.deletion_ceiling()
            && deleting + store.tombstone_bytes() > SMALL_DELETION_BYTES
        {
            return Err(Full::Deletion);
        }
        Ok(Reservation::new(growth, deletion, demand.kept))
    }

    /// Every member loads the values that a command keeps, and none can refuse that.
    pub fn check_kept(kept_bytes: usize, peer_memory_bytes: Option<u64>) -> Result<(), Full> {
        let plan = |bytes| Plan::new(memory_plan::Limit::lower_of(Some(bytes), None));
        match peer_memory_bytes.map(|bytes| plan(bytes).kept_values) {
            Some(limit) if kept_bytes > limit => Err(Full::KeptValues(limit)),
            _ => Ok(()),
        }
    }

    pub fn refuse(&self, store: &Store, full: Full) -> Status {
        self.refusals.fetch_add(1, Ordering::Relaxed);
        let used = store.footprint();
        let status = match full {
            // etcd's clients recognise this error by its exact text.
            Full::State => Error::NoSpace.into(),
            Full::V2Keys => Status {
                message: format!(
                    "{} (they use {} of {} bytes, all stored state uses {} of {}); delete keys or raise the \
                     member's memory limit",
                    Error::V2NoSpace,
                    used.v2_keys,
                    self.v2_bytes(),
                    used.total(),
                    self.state_bytes(),
                )
                .into(),
                ..Error::V2NoSpace.into()
            },
            Full::Deletion => Status::new(
                Code::ResourceExhausted,
                "etcdserver: not enough memory to delete these keys at once; delete smaller ranges and \
                 compact between them, or raise the member's memory limit",
            ),
            Full::KeptValues(limit) => Status::new(
                Code::ResourceExhausted,
                format!(
                    "etcdserver: ignore_value needs more than {limit} bytes of stored values; change fewer \
                     keys at once, or raise the lowest memory limit among the members"
                ),
            ),
        };
        // Deleting keys would not help this request.
        if matches!(full, Full::KeptValues(_)) {
            return status.because_of(Limit::ResponseSize);
        }
        let cause = format!(
            "the state takes {} of {} bytes: index {}, leases {}, users {}, v2 keys {} of {}",
            used.total(),
            self.state_bytes(),
            used.index,
            used.leases,
            used.auth,
            used.v2_keys,
            self.v2_bytes(),
        );
        status.because_of(Refusal {
            cause: Some(cause),
            ..Limit::MemoryQuota.into()
        })
    }

    pub fn write_metrics(&self, store: &Store, page: &mut Page) {
        let mut gauges = |name, help, parts: &[(&str, usize)]| {
            let mut family = page.family(name, help, Kind::Gauge);
            for (part, bytes) in parts {
                family.sample(&labels(&[("part", part)]), *bytes as f64);
            }
        };
        let used = store.footprint();
        gauges(
            "quorate_state_memory_bytes",
            "Memory that the stored state takes. The total leaves out the v2 history.",
            &[
                ("total", used.total()),
                ("index", used.index),
                ("leases", used.leases),
                ("auth", used.auth),
                ("v2_keys", used.v2_keys),
                ("v2_history", used.v2_history),
            ],
        );
        gauges(
            "quorate_state_memory_quota_bytes",
            "Memory that the stored state may take.",
            &[("total", self.state_bytes()), ("v2_keys", self.v2_bytes())],
        );
        page.single(
            "quorate_state_memory_refusals_total",
            "Writes that the memory quota refused.",
            Kind::Counter,
            self.refusals.load(Ordering::Relaxed) as f64,
        );
    }
}
