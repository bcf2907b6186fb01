//! Serves clients and runs the member's background tasks, until an event terminates the process.

use super::start_frontend::Frontend;
use super::stop_signals::{Events, StopReason};
use super::{memory_limit, place_record, stop_wait, systemd, watch_hub};
use crate::integrity::repair::{self, Restart};
use crate::integrity::{periodic_check, quarantine, scrub};
use crate::member::Member;
use crate::{access, auto_compaction, defragment, quota, reclaim};
use quorate_config::{COMPACT_HASH_CHECK, Config};
use signal_hook::consts::SIGTERM;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::task::JoinSet;

pub(super) async fn serve(
    member: &Arc<Member>,
    config: &Config,
    frontend: &Frontend,
    events: &mut Events,
    copy: quarantine::PendingCopy,
) -> StopReason {
    let renew_place = tokio::select! {
        renew = place_record::begin(member.clone(), config) => renew,
        ended = events.next() => return ended,
    };
    frontend.state.ready(member.clone());
    member.handshake.serves.store(true, Ordering::Relaxed);
    frontend.gate.open();
    systemd::ready();

    // Dropping the set aborts the tasks.
    let mut tasks = JoinSet::new();
    tasks.spawn(renew_place);
    tasks.spawn(watch_hub::tick(
        member.hub.clone(),
        config.watch_progress_notify_interval,
    ));
    tasks.spawn(auto_compaction::run(member.clone(), config.auto_compaction));
    tasks.spawn(auto_compaction::report(member.clone()));
    tasks.spawn(access::background::run(member.clone()));
    tasks.spawn(crate::tenants::flags::replicate(member.clone()));
    tasks.spawn(crate::tenants::shares::keep_room(member.clone()));
    tasks.spawn(crate::warnings::run(member.clone(), config.clone()));
    tasks.spawn(crate::fence::announce(member.clone()));
    tasks.spawn(reclaim::run(member.clone()));
    tasks.spawn(defragment::when_needed(member.clone()));
    tasks.spawn(quota::disarm(member.clone(), config.auto_disarm_nospace));
    let hash_check = config
        .compact_hash_check_time
        .filter(|_| config.gates.is_on(COMPACT_HASH_CHECK));
    tasks.spawn(periodic_check::run(
        member.clone(),
        config.corrupt_check_time,
        hash_check,
    ));
    let reporter = events.reporter.clone();
    let restart = move || reporter.report(StopReason::Restart);
    tasks.spawn(scrub::run(member.clone()));
    tasks.spawn(repair::remember_peers(member.clone()));
    let reporter = events.reporter.clone();
    let repaired = repair::run(member.clone(), copy.clone());
    tasks.spawn(async move {
        reporter.report(match repaired.await {
            Restart::WithCopy => StopReason::Restart,
            Restart::WithoutStore(cause) => StopReason::StoreLost(cause),
        });
    });
    tasks.spawn(quarantine::run(member.clone(), config.data_dir.clone(), copy, restart));

    let ended = tokio::select! {
        ended = events.next() => ended,
        never = memory_limit::follow(member, config, frontend) => match never {},
    };
    match ended {
        StopReason::Signal(SIGTERM) => tokio::select! {
            () = stop_wait::wait(member, config.stop_wait) => StopReason::Signal(SIGTERM),
            ended = events.next() => ended,
        },
        ended => ended,
    }
}
