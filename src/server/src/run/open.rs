//! The second step of the start: decides the member's ids, opens its data, and waits until the cluster has accepted it.

use super::asking::Asking;
use super::bind::Frontend;
use super::events::Ended;
use super::failure::Failure;
use super::opening::Opening;
use super::start::Starting;
use super::{again, forced, introduce, ports};
use crate::bootstrap::standing::Standing;
use crate::bootstrap::{self, Sources, auto};
use crate::config::{Config, INITIAL_CORRUPT_CHECK};
use crate::integrity::at_start;
use crate::member::Member;
use anyhow::Context;
use std::ops::ControlFlow;
use std::sync::Arc;
use tokio::runtime::Handle;

/// Returns the member when it may serve clients, or why the process ends instead.
pub(super) async fn open(
    config: &Config,
    frontend: &Frontend,
    starting: Starting,
    opening: Arc<Opening>,
) -> Result<ControlFlow<Ended, Arc<Member>>, Failure> {
    let Frontend { ports, state, .. } = frontend;
    let asking = Asking {
        runtime: Handle::current(),
        dialer: starting.dialer.clone(),
        state: state.clone(),
    };
    let settings = config.clone();
    if let Some(cause) = again::damage() {
        let wait = move |sources: &Sources<'_>| auto::damaged::wait(&settings, sources, &cause);
        asking.run(wait).await??;
        return Ok(ControlFlow::Break(Ended::Again));
    }
    let prepare = move |sources: &Sources<'_>| bootstrap::prepare(&settings, sources);
    let prepared = asking.run(prepare).await??;
    state.stands(Standing::starts(prepared.identity.cluster, prepared.identity.member));
    let was_here = prepared.start == bootstrap::Start::Restart;
    let was_forced = prepared.data_dir.is_forced();
    ports.serve(ports::bind_unix(config).map_err(anyhow::Error::from)?);
    let open = move || {
        let member = starting.open(&prepared)?;
        opening.done(&member, prepared.data_dir);
        Ok::<_, Failure>(member)
    };
    let member = tokio::task::spawn_blocking(open).await.context("start the member")??;
    // Serve peers before waiting for a leader, because the members may need this member's vote to elect one.
    ports.peers.ready(member.node.service());
    if was_here && config.gates.is_on(INITIAL_CORRUPT_CHECK) {
        at_start::check(&member).await?;
    }
    introduce::introduce(&member, config, state).await?;
    forced::remove_others(&member, config, was_forced).await?;
    Ok(ControlFlow::Continue(member))
}
