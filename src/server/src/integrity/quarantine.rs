//! Quarantines this member when the CORRUPT alarm names it, and repairs it from the leader.
//!
//! It compares itself with the others. If it differs from the majority, it records that in its data directory and
//! restarts, which closes all streams that have read the wrong data. From then on it takes part in consensus, and
//! responds to requests about the cluster, but serves no keys, leases or watches.
//!
//! The operator starts the repair by disarming the alarm. Then the member takes a copy of the leader's data and starts
//! with it.
//!
//! An operator may also raise the alarm by hand. A member that does not differ continues serving.

use super::majority::Verdict;
use super::{Comparison, compare, others};
use crate::member::Member;
use parking_lot::Mutex;
use quorate_datadir::DataDir;
use quorate_raft::node::resync::Resync;
use quorate_store::Received;
use quorate_types::Backoff;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;
use tracing::{error, info, warn};

/// How often the member checks whether the alarm names it.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Pause after a comparison or a copy that failed. It doubles up to the second value, because all members read all of
/// their data for a comparison.
const BACKOFF: Backoff = Backoff::doubling(Duration::from_secs(5), Duration::from_secs(300));

/// How long a member that leads waits for another one to take over.
pub(super) const LEADER_TRANSFER_TIMEOUT: Duration = Duration::from_secs(1);

/// A copy of a peer's data that this process leaves for the next start.
#[derive(Clone, Default)]
pub struct PendingCopy(Arc<Mutex<Option<Box<Received>>>>);

impl PendingCopy {
    pub(super) fn set(&self, copy: Box<Received>) {
        *self.0.lock() = Some(copy);
    }

    /// Lets the next start open the copy, if there is one. Called when the store is closed. `log_first`: the first
    /// entry that the log still has.
    pub fn finish(&self, data_dir: &Path, log_first: u64) -> anyhow::Result<()> {
        let Some(copy) = self.0.lock().take() else {
            return Ok(());
        };
        // On a full disk, a purge may have removed entries that the copy lacks.
        anyhow::ensure!(
            log_first <= copy.applied().index + 1,
            "the log no longer has the entries after it"
        );
        copy.leave_for_next_start()?;
        // In this order, because a crash between the two costs only another copy.
        Ok(DataDir::clear_quarantine(data_dir)?)
    }
}

/// Watches over this member until it has to restart; then calls `restart`.
pub async fn run(member: Arc<Member>, data_dir: PathBuf, pending: PendingCopy, restart: impl Fn()) {
    // An alarm that does not concern this member's data is looked at once.
    let mut is_cleared = false;
    let mut backoff = BACKOFF;
    loop {
        sleep(POLL_INTERVAL).await;
        let is_named = member.is_named_corrupt();
        is_cleared &= is_named;
        let done = match (member.node.is_quarantined(), is_named) {
            (false, true) if !is_cleared => match differs(&member).await {
                Ok(true) => quarantine(&member, &data_dir),
                Ok(false) => {
                    info!("the CORRUPT alarm names this member, but its data equal the others'; it goes on serving");
                    is_cleared = true;
                    Ok(false)
                }
                Err(error) => Err(error.context("compare this member's data with the others'")),
            },
            (true, false) => copy_from_leader(&member, &data_dir, &pending).await,
            _ => Ok(false),
        };
        match done {
            Ok(true) => return restart(),
            Ok(false) => backoff.reset(),
            Err(error) => {
                let error = format!("{error:#}");
                if member.node.is_quarantined() {
                    warn!(error, "this member is quarantined; trying again");
                } else {
                    warn!(
                        error,
                        "the CORRUPT alarm names this member, and it still serves; trying again"
                    );
                }
                sleep(backoff.next_delay()).await;
            }
        }
    }
}

/// Whether this member's data certainly differ from those of the majority. If there are only two members, the alarm was
/// raised by an operator, who has decided which of them is wrong.
async fn differs(member: &Arc<Member>) -> anyhow::Result<bool> {
    let others = others(member);
    if others.is_empty() {
        return Ok(false);
    }
    let Comparison {
        verdict, peers_checked, ..
    } = compare(member).await?;
    match verdict {
        Verdict::Differ(members) => Ok(members.contains(&member.id.0)),
        Verdict::Unclear => {
            anyhow::ensure!(others.len() == 1, "no majority of the members agrees");
            Ok(true)
        }
        Verdict::Same => {
            let equal = peers_checked + 1;
            let all = others.len() + 1;
            anyhow::ensure!(
                equal > all / 2,
                "too few other members respond, or they have just compacted"
            );
            Ok(false)
        }
    }
}

/// The leader. If that is this member, another one takes over first.
async fn another_leader(member: &Member) -> anyhow::Result<u64> {
    if member.node.leader() == Some(member.id.0) {
        member.node.step_down(LEADER_TRANSFER_TIMEOUT).await;
    }
    let leader = member.node.leader().filter(|leader| *leader != member.id.0);
    leader.ok_or_else(|| anyhow::anyhow!("no other member leads"))
}

fn quarantine(member: &Member, data_dir: &Path) -> anyhow::Result<bool> {
    DataDir::mark_quarantined(data_dir)?;
    member.node.quarantine();
    error!(
        "local-member-id" = %member.id,
        "this member's data differ from the others'; it serves none until it has a copy of the leader's, which it takes \
         when the CORRUPT alarm is disarmed"
    );
    Ok(true)
}

async fn copy_from_leader(member: &Arc<Member>, data_dir: &Path, pending: &PendingCopy) -> anyhow::Result<bool> {
    another_leader(member).await?;
    info!("the CORRUPT alarm is disarmed; taking a copy of the leader's data");
    match member.node.resync().await? {
        Resync::Ready(copy) => pending.set(copy),
        Resync::Installed => DataDir::clear_quarantine(data_dir)?,
    }
    info!("took a copy of the leader's data; starting again with it");
    Ok(true)
}
