//! `--force-new-cluster`: one surviving member goes on alone, because the majority of the others is lost for good.
//!
//! Before raft starts, the log gets a membership with only this member ([`make_alone`](quorate_raft::log_store::make_alone)).
//! After its election, this module removes the others from the members table. If one of them comes back, it is refused
//! and ends. The flag takes effect only once, because a restart must not remove the members that were added since.

use crate::config::Config;
use crate::member::Member;
use anyhow::Context;
use quorate_datadir::DataDir;
use quorate_store::command::Command;
use quorate_types::proto::quorate::{MemberPromote, MemberRemove};
use std::sync::Arc;
use tracing::warn;

/// Called when this member leads, before clients are served.
pub(super) async fn remove_others(member: &Arc<Member>, config: &Config, is_forced: bool) -> anyhow::Result<()> {
    if !config.force_new_cluster {
        return Ok(());
    }
    if is_forced {
        warn!(
            "--force-new-cluster has no effect, because it has already taken effect for this data directory; leave it out"
        );
        return Ok(());
    }
    let own = member.id.0;
    if member.is_learner() {
        let promote = MemberPromote { id: own, strict: false };
        apply(member, Command::MemberPromote(promote)).await?;
    }
    for other in member.store.members().into_iter().filter(|other| other.id != own) {
        let remove = MemberRemove {
            id: other.id,
            strict: false,
        };
        apply(member, Command::MemberRemove(remove)).await?;
        warn!(
            "member-id" = format_args!("{:x}", other.id),
            name = other.name,
            "removed a lost member"
        );
    }
    DataDir::mark_forced(&config.data_dir)?;
    Ok(())
}

async fn apply(member: &Arc<Member>, command: Command) -> anyhow::Result<()> {
    let outcome = member
        .propose_own(&command)
        .await
        .map_err(|error| anyhow::anyhow!(error.message));
    let outcome = outcome.context("force a new cluster")?;
    outcome
        .result
        .map(drop)
        .map_err(|error| anyhow::anyhow!("{}", error.text()))
}
