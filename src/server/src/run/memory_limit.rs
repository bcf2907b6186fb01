//! Gives each component its share of the memory limit, and follows a limit that changes, as in a pod that is resized.

use super::connection_limits::{message_bytes_max, sized_limits};
use super::start_frontend::Frontend;
use super::{reclaim_memory, watch_hub};
use crate::member::Member;
use quorate_config::Config;
use quorate_raft::handshake::Handshake;
use quorate_raft::proposer::QUEUED_BYTES;
use quorate_runtime::memory_plan::{Limit, Plan, Source};
use std::convert::Infallible;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tracing::info;

/// The kernel announces no change of a control group's limit.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub(super) fn first_plan(config: &Config) -> Plan {
    let plan = Plan::new(find(config));
    announce(&plan);
    plan
}

fn find(config: &Config) -> Limit {
    Limit::find(config.memory_limit.map(|limit| limit.0))
}

fn announce(plan: &Plan) {
    reclaim_memory::set_limit(plan.limit);
    info!(
        limit_bytes = plan.limit.bytes,
        limit_of = %plan.limit.source,
        state_bytes = plan.state,
        v2_keys_bytes = plan.v2_keys,
        values_bytes = plan.values,
        pages_bytes = plan.pages,
        writes_bytes = plan.writes,
        answers_bytes = plan.responses,
        "planned memory"
    );
}

pub(super) async fn follow(member: &Member, config: &Config, frontend: &Frontend) -> Infallible {
    let mut planned = frontend.first_plan.limit;
    let mut last = planned;
    loop {
        let limit = find(config);
        // A failed read, as without a free descriptor, looks like a higher limit or like none.
        let is_repeated = std::mem::replace(&mut last, limit) == limit;
        let is_credible = is_repeated || limit.bytes < planned.bytes;
        if limit != planned && is_credible && limit.source != Source::Unknown {
            planned = limit;
            let plan = frontend.first_plan.resized(limit);
            resize(member, config, frontend, plan).await;
            announce(&plan);
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

async fn resize(member: &Member, config: &Config, frontend: &Frontend, plan: Plan) {
    member.resize(&plan);
    tell_peers(&member.handshake, &plan);
    member.hub.resize(&watch_hub::options(message_bytes_max(config), &plan));
    let node = &member.node;
    node.resize(queued_bytes(&plan), unsynced_bytes(&plan), plan.entries);
    frontend.ports.server.resize(&sized_limits(config, &plan));
    frontend.waiters.limit_backlog(v2_backlog_bytes(&plan));
    let store = member.store.clone();
    // It fails only if the runtime stops.
    let _ = tokio::task::spawn_blocking(move || store.resize(|options| size_store(options, &plan))).await;
    frontend.capacity.set_memory(plan.limit);
}

pub(super) fn tell_peers(handshake: &Handshake, plan: &Plan) {
    handshake.memory_limit_bytes.store(plan.limit.bytes, Ordering::Relaxed);
}

pub(super) fn size_store(store: &mut quorate_store::Options, plan: &Plan) {
    store.backend.cache_bytes = plan.pages;
    store.backend.warm_bytes = plan.warm as u64;
    store.backend.cached_bytes = plan.warm as u64;
    store.backend.digest_bytes = plan.values / 8;
    store.backend.commit_bytes = plan.commit;
    store.backend.pending_bytes_max = plan.pending;
    store.state_bytes = plan.state;
    store.v2_history_bytes = plan.v2_history;
    store.value_cache_bytes = plan.values - store.backend.digest_bytes;
    store.range_bytes_max = quorate_store::Options::default().range_bytes_max.min(plan.responses);
}

/// Up to twice the budget of pending writes, because callers that give up return their share while their commands are
/// still queued.
pub(super) fn queued_bytes(plan: &Plan) -> usize {
    QUEUED_BYTES.min(plan.writes * 2)
}

pub(super) fn unsynced_bytes(plan: &Plan) -> usize {
    plan.pending / 2
}

pub(super) fn v2_backlog_bytes(plan: &Plan) -> usize {
    plan.v2_history.saturating_mul(2)
}
