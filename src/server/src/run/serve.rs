//! Serves clients and runs the member's background tasks, until an event ends the process.

use super::bind::Frontend;
use super::events::{Ended, Events};
use super::{hub, leave, notify};
use crate::config::{COMPACT_HASH_CHECK, Config};
use crate::integrity::{doubt, rounds};
use crate::member::Member;
use crate::{access, compactor, defragment, quota};
use signal_hook::consts::SIGTERM;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::task::JoinSet;

pub(super) async fn serve(
    member: &Arc<Member>,
    config: &Config,
    frontend: &Frontend,
    events: &mut Events,
    copy: doubt::Left,
) -> Ended {
    frontend.state.ready(member.clone());
    member.handshake.serves.store(true, Ordering::Relaxed);
    frontend.gate.open();
    notify::ready();

    // Dropping the set aborts the tasks.
    let mut tasks = JoinSet::new();
    tasks.spawn(hub::tick(member.hub.clone(), config.watch_progress_notify_interval));
    tasks.spawn(compactor::run(member.clone(), config.auto_compaction));
    tasks.spawn(compactor::report(member.clone()));
    tasks.spawn(access::background::run(member.clone()));
    tasks.spawn(defragment::below_quota(member.clone()));
    if config.auto_disarm_nospace {
        tasks.spawn(quota::disarm_when_there_is_room(member.clone()));
    }
    let hash_check = config
        .compact_hash_check_time
        .filter(|_| config.gates.is_on(COMPACT_HASH_CHECK));
    tasks.spawn(rounds::run(member.clone(), config.corrupt_check_time, hash_check));
    let reporter = events.reporter.clone();
    let restart = move || reporter.report(Ended::Again);
    tasks.spawn(doubt::run(member.clone(), config.data_dir.clone(), copy, restart));

    match events.next().await {
        Ended::Signal(SIGTERM) => tokio::select! {
            () = leave::wait(member, config.stop_wait) => Ended::Signal(SIGTERM),
            ended = events.next() => ended,
        },
        ended => ended,
    }
}
