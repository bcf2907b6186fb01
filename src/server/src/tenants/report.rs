//! How full each limit is, for the service `Inspect` and for the metrics.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use quorate_room::usage::{Resource, Usage};
use quorate_runtime::metrics::{Kind, Page, labels};
use quorate_store::tables::auth::permissions::Permissions;
use quorate_store::tables::limits::Quota;
use quorate_types::KeyRange;
use quorate_types::limits::OTHER_USERS;
use quorate_types::proto::inspectpb::{Limit, LimitsResponse, PrefixQuota, UserQuota};

use super::Identity;
use super::shares::{SHARE_OF_FREE, Space};
use crate::member::Member;
use crate::reclaim::Demand;

/// `viewer` is `None` for a caller that may see everything.
pub fn quotas(member: &Member, viewer: Option<&Permissions>) -> Vec<PrefixQuota> {
    let merged = member.merged_limits();
    let report = |quota: &Quota| {
        let used = member.store.tally(&quota.prefix);
        let has_v2 = member
            .store
            .v2(|tree| tree.tally(&quota.prefix))
            .is_some_and(|v2| v2.keys > 0);
        let room = member.room(has_v2);
        let share = room.share();
        let kept = member.room_of(quota, used, room).kept;
        let file_bytes = Space::of_prefix(used).file;
        PrefixQuota {
            prefix: quota.prefix.clone(),
            id: format!("{:08x}", quota.id),
            bytes: used.bytes,
            quota_bytes: quota.bytes,
            keys: used.keys,
            keys_max: quota.keys,
            history_bytes: file_bytes,
            history_quota_bytes: member.limits.quota_bytes.map_or(0, |_| {
                reachable(file_bytes, share.file, SHARE_OF_FREE.file).max(kept.file)
            }),
            memory_bytes: used.memory_bytes,
            memory_quota_bytes: reachable(used.memory_bytes, share.memory, SHARE_OF_FREE.memory).max(kept.memory),
        }
    };
    let visible = merged
        .limits
        .quotas
        .values()
        .filter(|quota| may_see(viewer, &quota.prefix));
    visible.map(report).collect()
}

impl Member {
    /// What the prefixes with a quota use of their shares of the file and of the memory.
    pub fn prefix_usages(&self, demand: Demand) -> impl Iterator<Item = Usage> {
        let usages = quotas(self, None).into_iter().flat_map(move |quota| {
            let history = self.store.history_size_below(&quota.prefix);
            let is_full = demand.prefix.is_some_and(|id| format!("{id:08x}") == quota.id);
            let demand = if is_full { demand } else { Demand::default() };
            let file = Usage {
                resource: Resource::Prefix,
                limit: quota.history_quota_bytes,
                used: quota.history_bytes,
                history: history.file_bytes,
                demand: demand.file_bytes,
            };
            let memory = Usage {
                resource: Resource::Prefix,
                limit: quota.memory_quota_bytes,
                used: quota.memory_bytes,
                history: history.memory_bytes,
                demand: demand.memory_bytes,
            };
            [file, memory]
        });
        usages.filter(|usage| usage.limit > 0)
    }
}

/// A share shrinks as its prefix grows. This is where the two meet.
fn reachable(used: u64, share: u64, of_free: u64) -> u64 {
    (share.saturating_add(of_free * used) / (1 + of_free)).max(1)
}

fn may_see(viewer: Option<&Permissions>, prefix: &[u8]) -> bool {
    viewer.is_none_or(|viewer| viewer.may_read(&KeyRange::prefix(prefix)))
}

pub fn limits(member: &Member, viewer: Option<&Permissions>) -> LimitsResponse {
    let is_visible = |limit: &Limit| match viewer {
        Some(viewer) if limit.is_user => limit.name == viewer.user || limit.name == OTHER_USERS,
        _ => may_see(viewer, &limit.name),
    };
    let limits = Vec::from_iter(member.limit_entries().into_iter().filter(is_visible));
    let names = BTreeSet::from_iter(
        limits
            .iter()
            .filter(|limit| limit.is_user)
            .map(|limit| limit.name.clone()),
    );
    let users = Vec::from_iter(names.into_iter().map(|name| {
        let limits = member
            .tenant(&name, None)
            .map(|tenant| tenant.limits)
            .unwrap_or_default();
        UserQuota {
            requests_per_second: limits.requests_per_second,
            leases: member.store.leases_of(&name),
            leases_max: limits.leases,
            watchers: member.tenants.watchers.count_of(&Identity::User(name.clone())),
            watchers_max: limits.watchers,
            name,
        }
    }));
    let quotas = quotas(member, viewer);
    let empty = quotas.iter().filter(|quota| quota.keys == 0);
    let empty = empty.map(|quota| {
        format!(
            "no key begins with the prefix {:?}",
            String::from_utf8_lossy(&quota.prefix)
        )
    });
    let backend_bytes = member.limits.quota_bytes.unwrap_or(u64::MAX);
    let unreachable = quotas.iter().filter(|quota| quota.quota_bytes > backend_bytes);
    let unreachable = unreachable.map(|quota| {
        let prefix = String::from_utf8_lossy(&quota.prefix);
        format!("the quota of the prefix {prefix:?} is larger than --quota-backend-bytes")
    });
    LimitsResponse {
        header: Some(member.header_now()),
        warnings: empty
            .chain(unreachable)
            .chain(users.iter().filter_map(|user| user_warning(member, user)))
            .collect(),
        limits,
        quotas,
        users,
    }
}

fn user_warning(member: &Member, user: &UserQuota) -> Option<String> {
    let name = String::from_utf8_lossy(&user.name);
    let has_logins = member.store.auth_revision().is_some();
    let has_v2_logins = member.store.v2_users_version() > 0;
    let can_log_in = member.store.auth(|auth| {
        has_logins && auth.user(&name).is_some() || has_v2_logins && auth.v2.get(&format!("users/{name}")).is_some()
    });
    if user.leases_max > 0 && !has_logins {
        Some(format!(
            "the leases of {name:?} are not limited, because authentication is disabled"
        ))
    } else if user.name == OTHER_USERS || can_log_in {
        None
    } else if has_logins {
        Some(format!("there is no user {name:?}"))
    } else {
        Some(format!(
            "authentication is disabled, so the limits of {name:?} apply only to a certificate with this common name"
        ))
    }
}

/// The label is the quota's ID and not its prefix, because `/metrics` needs no login.
pub fn write_metrics(member: &Member, page: &mut Page) {
    let mut samples = Vec::new();
    for quota in quotas(member, None) {
        for (resource, used, max) in quota.resources().into_iter().filter(|(.., max)| *max > 0) {
            samples.push((
                labels(&[("quota", &quota.id), ("resource", resource)]),
                used as f64 / max as f64,
            ));
        }
    }
    if !samples.is_empty() {
        let mut family = page.family(
            "quorate_prefix_quota_used_ratio",
            "How full the quota of a prefix is.",
            Kind::Gauge,
        );
        for (labels, ratio) in &samples {
            family.sample(labels, *ratio);
        }
    }
    page.single(
        "quorate_prefix_quota_refusals_total",
        "Writes that were refused because of the quota of a prefix.",
        Kind::Counter,
        member.tenants.prefixes.refusals.load(Ordering::Relaxed) as f64,
    );
    page.single(
        "quorate_rate_limited_requests_total",
        "Requests that were refused because of the rate limit of a user.",
        Kind::Counter,
        member.tenants.rates.refusals() as f64,
    );
}
