//! Turns a standby into the cluster that clients use.
//!
//! ```text
//!   while clients write:  catch up ─► compare hashes and users ─► catch up
//!   while they wait:      fence ─► last changes and remaining times ─► compare ─► promote
//! ```
//!
//! A hash reads the whole database. So the second comparison includes one only if the first was quick. Otherwise the
//! last revisions are covered by the stream, which allows no gap.

use std::time::Duration;

use anyhow::anyhow;
use quorate_client::StatusExt;
use quorate_types::Error as ApiError;
use quorate_types::proto::quorate::{ReplicationStatus, ReplicationStatusRequest, Standby};
use tokio::time::{Instant, sleep_until, timeout};

use crate::destination::Destination;
use crate::replicator::Replicator;
use crate::verify::{Comparison, Hash};
use crate::{Error, fence, verify};

/// The longest hash that clients wait for.
const QUICK_HASH: Duration = Duration::from_millis(300);
/// A compaction or a change of users can spoil a comparison.
const COMPARISONS_MAX: usize = 3;
/// The standby has caught up when it reaches the source's revision within this time, or after this many attempts.
const CAUGHT_UP: Duration = Duration::from_millis(300);
const CATCH_UPS_MAX: usize = 10;
/// Without a fence, the source must not change for this long.
const QUIET_TIME: Duration = Duration::from_millis(600);
/// How long a cutover without a fence waits for that.
const QUIET_TIMEOUT: Duration = Duration::from_secs(20);
/// How long clients wait behind the fence before the cutover gives up.
const FENCE_TIMEOUT: Duration = Duration::from_secs(60);

/// What was found equal.
#[derive(Debug, Default)]
pub struct Summary {
    pub standby: Standby,
    /// `None` for the v2 keys of a Quorate source, which are not listed.
    pub keys: Option<u64>,
    pub leases: usize,
    /// Leases that keys name although the source does not have them.
    pub missing_leases: usize,
    /// Of the source.
    pub users: usize,
    /// The last revision whose hash was compared.
    pub hashed_revision: Option<i64>,
    /// The keys of that revision were compared instead, because the source hashes rows that are not part of its history.
    pub has_compared_keys: bool,
    /// From the fence to the promotion.
    pub pause: Option<Duration>,
    is_hash_slow: bool,
}

/// Replicates until `start` ends, and then cuts over. After an error the standby stays one, and the source accepts
/// writes unless the error says otherwise.
pub async fn run(
    replicator: &Replicator<'_>,
    start: impl Future<Output = Result<(), Error>>,
    with_fence: bool,
) -> Result<Summary, Error> {
    let prepared = replicator.during(async {
        start.await?;
        prepare(replicator).await
    });
    let mut summary = prepared.await?;
    let fenced_at = Instant::now();
    if with_fence {
        finish_behind_fence(replicator, &mut summary).await?;
    } else {
        finish_when_quiet(replicator, &mut summary).await?;
    }
    let writer = replicator.progress().status.standby.unwrap_or_default().writer;
    // The fence stays after an error, because the promotion may have happened.
    let promoted = replicator.destination.promote(writer).await;
    let promoted = promoted.map_err(|error| anyhow!("{error}. Run this command again to finish the cutover"))?;
    summary.standby = promoted.standby.unwrap_or_default();
    summary.pause = with_fence.then(|| fenced_at.elapsed());
    Ok(summary)
}

/// Promotes a standby as it is, without its source. Returns its state, and whether it was still a standby.
pub async fn promote_alone(destination: &Destination) -> Result<(Standby, bool), Error> {
    let status = destination.status().await?;
    let standby = status.standby.ok_or_else(|| anyhow!("this cluster is not a standby"))?;
    if standby.is_promoted {
        return Ok((standby, false));
    }
    if !standby.is_complete {
        return Err(Error::Other(anyhow!(
            "the standby has only a part of its source's data, because a base was being loaded: let `quoratectl standby \
             run` finish, or restore a backup"
        )));
    }
    let promoted = destination.promote(standby.writer).await?;
    Ok((promoted.standby.unwrap_or_default(), true))
}

async fn prepare(replicator: &Replicator<'_>) -> Result<Summary, Error> {
    let mut summary = Summary::default();
    replicator.wait_for(|progress| progress.checkpoints > 0).await;
    if !replicator.scope.has_v3 {
        return Ok(summary);
    }
    replicator.source.recheck_passwords();
    // The first of them may have begun before the call.
    let rechecked = replicator.progress().checkpoints + 2;
    replicator.reporter.note("comparing the clusters");
    for _ in 0..COMPARISONS_MAX {
        let begun = Instant::now();
        let hash = verify::hash(replicator.source.client()?, 0)
            .await
            .map_err(Error::Source)?;
        summary.is_hash_slow = begun.elapsed() > QUICK_HASH / 2;
        let has_it =
            |status: &ReplicationStatus| status.revision >= hash.revision && status.compacted.max(1) >= hash.compacted;
        replicator
            .wait_for(|progress| is_complete(&progress.status) && has_it(&progress.status))
            .await;
        let begun = Instant::now();
        if compare_history(replicator, hash, &mut summary).await? {
            summary.is_hash_slow |= begun.elapsed() > QUICK_HASH / 2;
            break;
        }
    }
    summary.users = compare_users(replicator).await?;
    if summary.users > 0 {
        replicator.wait_for(|progress| progress.checkpoints >= rechecked).await;
    }
    for _ in 0..CATCH_UPS_MAX {
        let (newest, _) = replicator.source.position().await?;
        let begun = Instant::now();
        replicator
            .wait_for(|progress| is_complete(&progress.status) && progress.status.revision >= newest)
            .await;
        if begun.elapsed() < CAUGHT_UP {
            break;
        }
    }
    Ok(summary)
}

fn is_complete(status: &ReplicationStatus) -> bool {
    status.standby.is_some_and(|standby| standby.is_complete)
}

/// Returns false if the hashes cannot be compared.
async fn compare_history(replicator: &Replicator<'_>, hash: Hash, summary: &mut Summary) -> Result<bool, Error> {
    let source = replicator.source.client()?;
    let destination = replicator.destination.client().await?;
    match verify::history(source, destination, hash).await? {
        Comparison::Spoiled => Ok(false),
        Comparison::Different(own) => Err(Error::Other(anyhow!(
            "the clusters differ at revision {}: the source's hash is {}, the destination's {own}. The destination is still \
             read-only. Start it with empty data directories, and import again",
            hash.revision,
            hash.value,
        ))),
        equal => {
            summary.hashed_revision = Some(hash.revision);
            summary.has_compared_keys = equal == Comparison::EqualKeys;
            Ok(true)
        }
    }
}

async fn compare_users(replicator: &Replicator<'_>) -> Result<usize, Error> {
    for _ in 0..COMPARISONS_MAX {
        let are_copied = replicator
            .destination
            .status()
            .await?
            .standby
            .is_some_and(|standby| standby.has_source_users);
        let source = replicator.source.client()?;
        let destination = replicator.destination.client().await?;
        if let Some(count) = verify::users(source, destination, are_copied).await? {
            return Ok(count);
        }
        let later = replicator.progress().checkpoints + 2;
        replicator.wait_for(|progress| progress.checkpoints >= later).await;
    }
    Err(anyhow!("the users or roles of the clusters differ: stop changing them, and run this command again").into())
}

async fn finish_behind_fence(replicator: &Replicator<'_>, summary: &mut Summary) -> Result<(), Error> {
    // The first hash may take any time.
    let limit = summary.hashed_revision.map_or(Duration::MAX, |_| FENCE_TIMEOUT);
    let finish = async {
        fence::raise(replicator.source.client()?).await.map_err(Error::Source)?;
        replicator.reporter.note(fence::ANNOUNCEMENT);
        let failure = match timeout(limit, finish(replicator, summary)).await {
            Ok(Ok(true)) => return Ok(()),
            Ok(Err(error)) => return Err(error),
            Ok(Ok(false)) => anyhow!("the old cluster has changed in spite of its alarm"),
            Err(_) => anyhow!("the last changes were not copied within {} s", limit.as_secs()),
        };
        Err(failure.into())
    };
    let Err(error) = finish.await else { return Ok(()) };
    // Another command may be cutting over, or may have promoted the standby. It relies on the fence.
    let is_taken_over = matches!(&error, Error::Destination(status)
        if status.is(ApiError::StandbyTakenOver) || status.is(ApiError::NotStandby));
    let status = replicator.destination.send_once(ReplicationStatusRequest {}).await;
    let is_promoted = status.is_ok_and(|status| status.standby.is_some_and(|standby| standby.is_promoted));
    Err(Error::Other(
        if !is_taken_over && !is_promoted && fence::lift(replicator.source.client()?).await.is_ok() {
            anyhow!("{error}. The old cluster accepts writes again")
        } else {
            anyhow!("{error}. The old cluster may still refuse writes: see `etcdctl alarm list` there")
        },
    ))
}

async fn finish_when_quiet(replicator: &Replicator<'_>, summary: &mut Summary) -> Result<(), Error> {
    let position = async || {
        let (revision, v2_index) = replicator.source.position().await?;
        let scope = replicator.scope;
        Ok::<_, Error>((scope.has_v3.then_some(revision), scope.has_v2.then_some(v2_index)))
    };
    let deadline = Instant::now() + QUIET_TIMEOUT;
    while Instant::now() < deadline {
        let before = position().await?;
        let quiet_until = Instant::now() + QUIET_TIME;
        let are_equal = finish(replicator, summary).await?;
        sleep_until(quiet_until).await;
        if are_equal && position().await? == before {
            return Ok(());
        }
    }
    let remedy = if replicator.scope.has_v3 {
        "stop its clients or add --stop-writes"
    } else {
        "stop its clients"
    };
    Err(Error::Other(anyhow!(
        "the old cluster keeps changing, so the new one is still read-only: {remedy}, and run this command again"
    )))
}

/// Copies the last changes. Returns false if the source has changed meanwhile.
async fn finish(replicator: &Replicator<'_>, summary: &mut Summary) -> Result<bool, Error> {
    let status = replicator.copy_last_changes().await?;
    if let Some(api) = replicator.source.v2_api() {
        summary.keys = verify::v2_keys(api).await?;
        return Ok(summary.keys.is_some());
    }
    if !replicator.scope.has_v3 {
        return Ok(true);
    }
    let source = replicator.source.client()?;
    let destination = replicator.destination.client().await?;
    if summary.hashed_revision.is_none() || !summary.is_hash_slow {
        let hash = verify::hash(source, 0).await.map_err(Error::Source)?;
        if hash.revision != status.revision || !compare_history(replicator, hash, summary).await? {
            return Ok(false);
        }
    }
    let (leases, keys, (newest, _)) = tokio::try_join!(
        verify::leases(source, destination),
        verify::keys(destination),
        replicator.source.position()
    )?;
    (summary.leases, summary.missing_leases) = leases.unwrap_or_default();
    summary.keys = Some(keys);
    Ok(leases.is_some() && newest == status.revision)
}
