//! The second step of the start: decides the member's ids, opens its data, and waits until the cluster has accepted it.

use super::bootstrap_client::BootstrapClient;
use super::failure::Failure;
use super::pending_open::Opening;
use super::start_consensus::Starting;
use super::start_frontend::Frontend;
use super::stop_signals::StopReason;
use super::{force_new_cluster, ports, publish, reexec, require_auth};
use crate::api::ops::node_state::State;
use crate::integrity::quarantine::PendingCopy;
use crate::integrity::{initial_check, repair, scrub};
use crate::member::Member;
use anyhow::Context;
use quorate_cluster::bootstrap::startup_status::{Stage, StartupStatus};
use quorate_cluster::bootstrap::{self, Sources, auto, conversion};
use quorate_config::{Config, INITIAL_CORRUPT_CHECK};
use quorate_datadir::convert::EtcdDirectory;
use quorate_datadir::new_history;
use quorate_raft::handshake::Contact;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::runtime::Handle;
use tracing::info;

/// Returns the member when it may serve clients, or why the process exits instead.
pub(super) async fn open(
    config: &Config,
    frontend: &Frontend,
    starting: Starting,
    opening: Arc<Opening>,
    copy: &PendingCopy,
) -> Result<ControlFlow<StopReason, Arc<Member>>, Failure> {
    let Frontend { ports, state, .. } = frontend;
    let client = BootstrapClient {
        runtime: Handle::current(),
        dialer: starting.dialer.clone(),
        state: state.clone(),
    };
    let settings = config.clone();
    force_new_cluster::rearm(config)?;
    if let Some(cause) = reexec::corruption() {
        let wait = move |sources: &Sources<'_>| auto::corrupt_data::wait(&settings, sources, &cause);
        client.run(wait).await??;
        return Ok(ControlFlow::Break(StopReason::Restart));
    }
    if !config.is_suspended {
        let settings = config.clone();
        let state = state.clone();
        if EtcdDirectory::exists(&config.data_dir, config.wal_dir.as_deref()) {
            ask_for_time(&state);
        }
        let publish = move |status| {
            super::systemd::extend_start_timeout();
            state.publish_conversion(status);
        };
        let resources = conversion::resources(config, &starting.plan);
        let convert = move |sources: &Sources<'_>| conversion::run(&settings, resources, sources, &publish);
        client.clone().run(convert).await?.map_err(Failure::Conversion)?;
    }
    let prepare = move |sources: &Sources<'_>| bootstrap::prepare(&settings, sources);
    let prepared = client.run(prepare).await??;
    state.publish_startup_status(StartupStatus::starting(
        prepared.identity.cluster,
        prepared.identity.member,
    ));
    let was_here = prepared.start == bootstrap::Start::Restart;
    ports.peers.opening();
    ports.serve(ports::bind_unix(config).map_err(anyhow::Error::from)?);
    let open = move || {
        let member = starting.open(&prepared)?;
        opening.done(&member, prepared.data_dir);
        Ok::<_, Failure>(member)
    };
    let member = tokio::task::spawn_blocking(open).await.context("start the member")??;
    if let Some(cause) = reexec::lost_store() {
        replace_store(&member, frontend, copy, cause).await;
        return Ok(ControlFlow::Break(StopReason::Restart));
    }
    state.started(member.clone());
    if state.is_converted() && member.store.incarnation(member.id).is_none() {
        ask_for_time(state);
    }
    let joined = tokio::select! {
        joined = join(&member, config, frontend, was_here) => joined?,
        never = answer_while_waiting(&member, frontend, was_here) => match never {},
        never = scrub::scrub_log(&member) => match never {},
    };
    if joined.is_continue() {
        force_new_cluster::use_up(config);
        begin_history(&member).await?;
        if let Some(audit) = member.activity.audit() {
            audit.started(member.handshake.lineage.get(), &member.store, config.enable_v2);
        }
        require_auth::enable(&member, config).await?;
        member.users.hold.end_if_needless(&member.store);
    }
    Ok(joined.map_continue(|()| member))
}

/// Takes part in consensus until a peer has sent a copy. No client gets a response from the store's stand-in.
async fn replace_store(member: &Member, frontend: &Frontend, copy: &PendingCopy, cause: String) {
    let Frontend { ports, state, .. } = frontend;
    state.publish_startup_status(StartupStatus {
        reasons: vec![
            cause,
            "this member votes, and waits for a peer's copy of the data".to_owned(),
        ],
        ..StartupStatus::starting(member.cluster, member.id)
    });
    ask_for_time(state);
    ports.peers.ready(member.node.service(), member.handshake.clone());
    // Otherwise the liveness probe would get no response while the copy takes, and a restart would begin it anew.
    frontend.gate.open_for_probes();
    repair::take_copy(member, copy).await;
}

/// After a restore, a forced start or a repair, waits until the cluster has jumped past the numbers of the lost history.
async fn begin_history(member: &Member) -> anyhow::Result<()> {
    let Some(last) = new_history::marked(&member.data_dir)? else {
        return Ok(());
    };
    let now_ms = || jiff::Timestamp::now().as_millisecond();
    let serves = |peer: &Contact| peer.refusal.is_none() && peer.state.serving;
    let peer_serves = || member.handshake.contacts().values().any(serves);
    let begun = member.node.begin_history(last, now_ms, peer_serves).await;
    begun.context("raise the revision for the new history")?;
    new_history::clear(&member.data_dir)
}

/// A conversion and a transfer of its result begin anew at each start. A supervisor that restarts a slow member would
/// therefore never let them end.
fn ask_for_time(state: &State) {
    super::systemd::extend_start_timeout();
    state.allow_startup_probe();
}

/// Waits until the member is part of a cluster with a quorum: its own, or one that it has forced.
async fn join(
    member: &Arc<Member>,
    config: &Config,
    frontend: &Frontend,
    was_here: bool,
) -> anyhow::Result<ControlFlow<StopReason>> {
    let Frontend { ports, state, .. } = frontend;
    let serve_peers = || ports.peers.ready(member.node.service(), member.handshake.clone());
    if member.handshake.lineage.history().forcing {
        let introduced = publish::publish(member, config, state).await?;
        if introduced.is_continue() {
            force_new_cluster::finish(member, config).await?;
            serve_peers();
        }
        return Ok(introduced);
    }
    let may_force = was_here && force_new_cluster::may_act(member, config);
    member.handshake.may_force.store(may_force, Ordering::Relaxed);
    // Serve peers before waiting for a leader, because the members may need this member's vote to elect one.
    serve_peers();
    member.handshake.listen_for_peers().await;
    if config.force_new_cluster
        && was_here
        && let Some(ended) = force_new_cluster::begin(member, config).await?
    {
        return Ok(ControlFlow::Break(ended));
    }
    if was_here && config.gates.is_on(INITIAL_CORRUPT_CHECK) {
        initial_check::check(member).await?;
    }
    publish::publish(member, config, state).await
}

/// Keeps clients from waiting for a member that itself waits for its cluster or for an operator.
pub(super) async fn answer_without_data(config: &Config, frontend: &Frontend) -> ! {
    loop {
        tokio::time::sleep(config.election_timeout * 3).await;
        if frontend.state.stage() != Stage::Starting {
            frontend.gate.open_for_probes();
        }
    }
}

/// Keeps clients from waiting for a start that takes long.
///
/// The client ports open for gRPC only if the quorum is lost, so that an operator gets the status and a snapshot. They stay
/// closed while another member serves, because clients use only the endpoints that accept their connections.
async fn answer_while_waiting(member: &Member, frontend: &Frontend, was_here: bool) -> ! {
    loop {
        tokio::time::sleep(member.limits.election_timeout * 3 / 2).await;
        if member.handshake.contacts().values().any(|peer| peer.state.serving) {
            frontend.gate.open_for_probes();
        } else if was_here && member.node.has_lost_quorum() {
            info!("no quorum responds; until one does, clients get only the status, the member list and snapshots");
            frontend.gate.open_for_grpc();
            std::future::pending::<()>().await;
        } else if member.node.outage().is_some() {
            frontend.gate.open_for_probes();
        }
    }
}
