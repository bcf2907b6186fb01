//! The inexact import over the v3 API: the current values, in the order of their creation.
//!
//! ```text
//! bump ─► copy all keys as of one revision ─► follow the changes ─► cutover: compare, leases, fence, last changes
//!                                             └ with --follow, until Ctrl-C
//! ```
//!
//! Keys get their leases in the cutover, because no client renews them in the new cluster until then.

mod changes;
mod comparison;
mod creation_order;
mod leases;
mod preflight;
mod quotas;

use anyhow::{Context, Result, bail};
use quorate_client::Client;
use quorate_stream::Error;
use quorate_stream::cutover::Transfer;
use quorate_stream::fence::Alarm;
use quorate_stream::plan::{self, SAME_CLUSTER};
use quorate_stream::source::leases::Expiry;
use quorate_types::proto::etcdserverpb::*;
use quorate_types::proto::quorate::Bump;

use self::changes::{ChangeStream, newest};
use self::comparison::compare_with_leases;
use self::preflight::Preflight;
use super::cutover::{Cutover, HANDED_OVER, Outcome};
use super::{Options, PATIENCE, bump, logins, omissions, text};
use crate::key_copier::Copier;
use crate::{Cluster, Report};

/// The new cluster's revision becomes this much higher than the old one's, which may still grow during the import.
const BUMP: i64 = 1_000_000_000;
/// Servers accept 128 operations in a transaction by default, and one of them is the marker.
const OPS_MAX: usize = 127;

/// `reason`: why the import cannot be exact.
pub async fn run<C: Cluster>(
    options: &Options,
    source: &C,
    destination: &C,
    reason: &str,
    output: &mut Report,
) -> Result<()> {
    let reporter = output.reporter.clone();
    let mut copy = Copier {
        from: source.patient_client("old").await?,
        to: destination.patient_client("new").await?,
        prefix: options.prefix.clone().into_bytes(),
        new_prefix: options.new_prefix().to_owned().into_bytes(),
        ops_max: OPS_MAX,
        retry_timeout: PATIENCE,
        claim: None,
    };
    reject_same_cluster(&copy, options.stop_writes).await?;
    let preflight = Preflight::take(&copy, options).await?;
    reporter.note(&format!(
        "warning: the import is not exact, because {reason}. It keeps the values, the order of creation and the leases. Not \
         copied: revisions, versions and history, users and roles, and v2 keys (see --v2). The new cluster's own history \
         will be compacted"
    ));
    if options.stop_writes {
        preflight::may_raise_alarms(&copy.from).await?;
    }
    if logins::would_be_open(&copy).await? {
        bail!(logins::WOULD_BE_OPEN);
    }
    let check = omissions::Check::first(options, source, destination, Default::default(), false, &*reporter).await?;
    let mut lineage = 0;
    if options.stop_writes {
        let status = plan::inspect(&destination.destination(None, PATIENCE).await?).await?;
        lineage = status.map_or(0, |status| status.lineage);
    }
    let clients = source.client_per_endpoint().await?;
    let alarm = Alarm::for_destination(clients, preflight.claim.origin.new_cluster, lineage);
    let mut cutover = Cutover::of_v3(alarm, options.stop_writes, &*reporter).await?;
    if options.stop_writes && !cutover.rivals().await?.is_empty() {
        bail!(HANDED_OVER);
    }
    if options.dry_run {
        output.line(format_args!(
            "would copy {} keys of revision {}",
            preflight.old_keys, preflight.claim.old_revision
        ));
        options.preview(preflight.new_keys, preflight.obstacle(&copy, options).await?, output);
        return Ok(());
    }
    let is_fenced = match cutover.fence() {
        // It guards a deletion, so a failed request must not count as "no".
        Some(alarm) => alarm.is_any_raised().await.map_err(Error::Source)?,
        None => cutover.has_other_fence().await,
    };
    // An import that is to follow must wait for its operator before it raises a fence.
    let has_to_follow = options.follow && (options.stop_writes || options.replace) && !is_fenced;
    if !has_to_follow && preflight.is_done(&copy, options).await? {
        if !preflight.is_bumped() {
            output
                .warn("the new cluster's revisions do not continue the old one's: restart all clients when they move");
        }
        if options.stop_writes {
            let mut copied = Copied {
                copy: &copy,
                revision: 0,
                expiry: Expiry::default(),
            };
            let outcome = cutover.run(&mut copied, &*reporter).await?;
            outcome.report(copied.expiry, output);
            check.after_cutover(source, destination).await?;
        } else if !is_fenced {
            Outcome::Writable.report(Expiry::default(), output);
        }
        output.line(format_args!("{} keys are equal in both clusters", preflight.old_keys));
        output.line("nothing was copied");
        return Ok(());
    }
    if options.stop_writes && is_fenced && preflight.has_own_values(&copy).await? {
        bail!(
            "the old cluster is fenced already, and the new one has values there that the old one lacks. Clients may have \
             written them since the cutover, so nothing was changed. To lose them, run this with --replace and \
             --rehearsal"
        );
    }
    let revision = preflight.claim.old_revision.saturating_add(BUMP);
    copy.claim = Some(preflight.clear_destination(&copy, options, &*reporter).await?.into());
    // Before the first key, so that no new revision equals one that a client remembers.
    match bump(destination, Bump { revision, v2_index: 0 }).await? {
            Ok(()) => output.line(format_args!(
                "moved the new cluster past revision {revision} and marked its history as compacted, so that watchers read again"
            )),
            Err(why) => output.warn(format_args!(
                "the revision could not be moved past the old cluster's, because {why}: restart all clients"
            )),
        }
    let revision = creation_order::copy(&copy, output).await.context("copy the keys")?;
    reporter.note(&format!("copied the keys of revision {revision}"));
    let mut stream = ChangeStream::new(&copy, revision, options.stop_writes, &*reporter).await?;
    if options.follow {
        stream.follow(cutover.wait_for_operator(&*reporter)).await?;
        check.before_cutover(source, destination).await?;
    }
    let outcome = cutover.run(&mut stream, &*reporter).await?;
    stream.found.report(output)?;
    outcome.report(stream.expiry, output);
    if options.stop_writes {
        check.after_cutover(source, destination).await?;
    }
    Ok(())
}

/// The keys of an earlier import.
struct Copied<'a> {
    copy: &'a Copier,
    /// That of the old cluster before the last comparison.
    revision: i64,
    expiry: Expiry,
}

impl Transfer for Copied<'_> {
    async fn prepare(&mut self) -> Result<(), Error> {
        self.revision = newest(self.copy).await?;
        let (found, ids) = compare_with_leases(self.copy).await?;
        found.check()?;
        let expiry = Expiry::of_copies(&self.copy.to, ids)
            .await
            .map_err(Error::Destination)?;
        self.expiry = expiry.context("a lease has expired in the new cluster: import again with --replace")?;
        Ok(())
    }

    async fn position(&mut self) -> Result<u64, Error> {
        Ok(newest(self.copy).await?.unsigned_abs())
    }

    async fn copy_rest(&mut self) -> Result<bool, Error> {
        if newest(self.copy).await? != self.revision {
            self.prepare().await?;
        }
        Ok(true)
    }
}

async fn delete_key(copy: &Copier, key: bytes::Bytes) -> Result<()> {
    let success = vec![DeleteRangeRequest::single(key).into()];
    copy.send_with_retries(TxnRequest {
        success,
        ..Default::default()
    })
    .await
    .map(drop)
    .map_err(text)
}

/// Refuses to copy keys to a place where they are copied again, or to fence the destination.
async fn reject_same_cluster(copy: &Copier, with_fence: bool) -> Result<()> {
    if !with_fence && !copy.new_prefix.starts_with(&copy.prefix) && !copy.prefix.starts_with(&copy.new_prefix) {
        return Ok(());
    }
    let cluster = async |client: &Client| {
        let request = MemberListRequest { linearizable: false };
        let response = client.send(request).await.map_err(text)?;
        anyhow::Ok(response.header.unwrap_or_default().cluster_id)
    };
    let old = cluster(&copy.from).await.context("ask the old cluster")?;
    let new = cluster(&copy.to).await.context("ask the new cluster")?;
    if old == new && shares_leases(copy).await.context("compare the clusters")? {
        bail!(SAME_CLUSTER)
    } else {
        Ok(())
    }
}

/// Whether both are one cluster. Those that were founded with the same peer URLs, such as the default ones, have the
/// same id, so only a lease shows it.
async fn shares_leases(copy: &Copier) -> Result<bool> {
    let grant = LeaseGrantRequest { ttl: 60, id: 0 };
    let id = copy.to.send(grant).await.map_err(text)?.id;
    let found = copy.from.send(LeaseTimeToLiveRequest { id, keys: false }).await;
    copy.to.send(LeaseRevokeRequest { id }).await.map_err(text)?;
    Ok(found.map_err(text)?.ttl > 0)
}
