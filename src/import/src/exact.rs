//! The exact import, and the parts that `quoratectl standby` shares with it.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use quorate_client::v2::keys::{Presence, presence};
use quorate_client::{Client, StatusExt};
use quorate_stream::cutover::Transfer;
use quorate_stream::destination::Destination;
use quorate_stream::fence::Alarm;
use quorate_stream::format_time;
use quorate_stream::plan::{self, Finished, ImportedKeys, Plan};
use quorate_stream::promotion::{Evidence, Promotion, Summary};
use quorate_stream::replicator::Replicator;
use quorate_stream::source::Source;
use quorate_stream::source::leases::{self, Expiry};
use quorate_stream::source::users::requires_logins;
use quorate_stream::{Error, Reporter, fence, is_denied};
use quorate_types::proto::etcdserverpb::RangeRequest;
use quorate_types::proto::quorate::StandbySource;

use super::cutover::{Cutover, HANDED_OVER, Outcome};
use super::{Options, PATIENCE, logins, omissions, v2};
use crate::{Cluster, Report};

const REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// The probe for v2 data must not hold up the import.
const V2_PROBE_TIMEOUT: Duration = Duration::from_secs(1);

const OUTDATED: &str = "the old cluster has changed since the cutover, and the new one has keys there already. Import \
    into an empty cluster, or overwrite the keys of this one with `import --replace`. Either way, what clients have \
    written here is lost";

const REHEARSED: &str = "keys or leases of the new cluster have changed since its import, so it no longer has the old \
    one's data. To start over, import into an empty cluster. To overwrite this one, disarm any alarm of the old cluster, \
    and run `import --replace`";

pub enum Attempt<T> {
    Exact(T),
    /// No exact copy is possible, for this reason. Nothing was changed.
    Impossible(&'static str),
}

/// Two clusters, of which one is a standby of the other or can become one.
pub struct Pair {
    pub source: Source,
    pub destination: Destination,
    pub plan: Plan,
    pub reporter: Arc<dyn Reporter>,
    patience: Duration,
}

impl Pair {
    pub async fn connect<C: Cluster>(
        from: &C,
        to: &C,
        only_v2: bool,
        patience: Duration,
        reporter: Arc<dyn Reporter>,
    ) -> Result<Attempt<Self>> {
        let destination = to.destination(Some(from), patience).await?;
        let status = match plan::inspect(&destination).await? {
            Ok(status) => status,
            Err(reason) => return Ok(Attempt::Impossible(reason)),
        };
        let source = match Source::connect(from.client_per_endpoint().await?, reporter.clone()).await {
            Ok(source) if source.is_quorate() || !only_v2 => source,
            _ if only_v2 => v2::source(from, to, reporter.clone()).await?,
            Err(status) if is_denied(&status) && !status.is(quorate_types::Error::AuthFailed) => {
                return Ok(Attempt::Impossible(
                    "--from-user is not root in the old cluster, so it gets no snapshot",
                ));
            }
            other => other.map_err(Error::Source).context("read the old cluster")?,
        };
        let plan = plan::decide(&source, &destination, &status, only_v2).await?;
        match plan {
            Plan::Exact(scope) if scope.has_v3 => {
                logins::check_access_stays(source.client()?, &status, from, to).await?
            }
            Plan::Exact(_) if !source.is_quorate() && logins::v2_requires_logins(from, "").await? => {
                ensure!(logins::v2_requires_logins(to, "").await?, logins::WOULD_BE_OPEN);
            }
            _ => {}
        }
        Ok(match plan {
            Plan::Inexact(reason) => Attempt::Impossible(reason),
            plan => Attempt::Exact(Self {
                source,
                destination,
                plan,
                reporter,
                patience,
            }),
        })
    }

    pub fn replicator(&self, scope: StandbySource) -> Replicator<'_> {
        Replicator::new(&self.source, &self.destination, scope, self.patience, &*self.reporter)
    }

    /// Promotes the standby. Returns what it lacks then.
    pub async fn promote<C: Cluster>(
        &self,
        stop_writes: bool,
        from: &C,
        to: &C,
        output: &mut Report,
    ) -> Result<Vec<String>> {
        let (Plan::Exact(scope) | Plan::Done(Finished { scope, .. })) = self.plan else {
            bail!(OUTDATED);
        };
        let copied = self.copied(scope).await?;
        let options = Options {
            stop_writes,
            ..Options::default()
        };
        self.finish(&options, from, async { Ok(()) }, output).await?;
        let omissions = omissions::list(from, to, copied).await;
        omissions.context("the standby is promoted, but run this command again")
    }

    async fn copied(&self, scope: StandbySource) -> Result<omissions::Copied> {
        Ok(omissions::Copied {
            v2: gets_v2(self, scope),
            users: !scope.has_v3 || gets_users(self).await?,
        })
    }

    /// Cuts over as soon as the standby has caught up, or with `follow` after a signal and `check`.
    async fn finish(
        &self,
        options: &Options,
        from: &impl Cluster,
        check: impl Future<Output = Result<()>>,
        output: &mut Report,
    ) -> Result<()> {
        let Options {
            follow, stop_writes, ..
        } = *options;
        let scope = match self.plan {
            Plan::Exact(scope) => scope,
            Plan::Outdated | Plan::Inexact(_) => bail!(OUTDATED),
            Plan::Done(finished) if follow && stop_writes && !finished.is_fenced => bail!(
                "an earlier import has ended, so the new cluster cannot follow any more. Import into an empty cluster, or leave \
                 --follow out to stop the old one's writes at once"
            ),
            Plan::Done(finished) => return self.confirm(finished, from, stop_writes, output).await,
        };
        if let Some(time_ms) = self.source.standby_time_ms().await? {
            let state = format!(
                "the old cluster is a standby itself, with its source's writes up to {}",
                format_time(time_ms)
            );
            ensure!(
                !stop_writes,
                "{state}. Its alarm would stop no client: promote it first, or import it with --rehearsal"
            );
            self.reporter.note(&format!("warning: {state}"));
        }
        let mut cutover = if scope.has_v3 {
            Cutover::of_v3(
                Alarm::new(from.client_per_endpoint().await?),
                stop_writes,
                &*self.reporter,
            )
            .await?
        } else {
            Cutover::of_v2()
        };
        let rivals = cutover.rivals().await?;
        // The fence of an interrupted cutover to this standby is in its record, and will be lifted.
        let recorded = self
            .destination
            .status()
            .await?
            .standby
            .and_then(|standby| standby.cutover);
        ensure!(
            rivals.iter().all(|id| *id == recorded.unwrap_or_default().fence),
            HANDED_OVER
        );
        let replicator = self.replicator(scope);
        if follow {
            let operator = async {
                replicator.wait_for(|progress| progress.checkpoints > 0).await;
                cutover.wait_for_operator(&*self.reporter).await
            };
            tokio::select! {
                error = follow_with_reports(&replicator) => return Err(error.into()),
                begun = operator => begun?,
            }
            // The first check may be days old.
            check.await?;
        }
        let mut promotion = Promotion::new(&replicator, cutover.fence().map(|alarm| alarm.id));
        promotion.is_partial = options.partial;
        let outcome = tokio::select! {
            never = promotion.send_heartbeats() => match never {},
            outcome = cutover.run(&mut promotion, &*self.reporter) => outcome?,
        };
        report(&promotion.summary, scope, stop_writes, output);
        outcome.report(promotion.summary.expiry, output);
        Ok(())
    }

    async fn confirm(
        &self,
        finished: Finished,
        from: &impl Cluster,
        stop_writes: bool,
        output: &mut Report,
    ) -> Result<()> {
        if stop_writes && !finished.is_fenced {
            ensure!(finished.keys != ImportedKeys::Changed, REHEARSED);
            let ids = leases::list(self.source.client()?).await.map_err(Error::Source)?;
            let read_expiry = async |client: &Client| Expiry::of_copies(client, ids.clone()).await;
            let expiry = self.destination.with_client(read_expiry).await?.context(REHEARSED)?;
            let cutover = Cutover::of_v3(Alarm::new(from.client_per_endpoint().await?), true, &*self.reporter).await?;
            let outcome = cutover
                .run(&mut Copied(&self.source, finished.revision), &*self.reporter)
                .await?;
            outcome.report(expiry, output);
        } else if !finished.is_fenced {
            Outcome::Writable.report(Expiry::default(), output);
        }
        output.line(format_args!("{}, so nothing was copied", state_of(finished)));
        Ok(())
    }
}

fn state_of(finished: Finished) -> &'static str {
    match finished.keys {
        ImportedKeys::Unchanged | ImportedKeys::Extended => "the new cluster has all data of the old one already",
        ImportedKeys::Changed => "the import has ended already, and only the new cluster has changed since",
    }
}

/// A source that an earlier import has copied up to this revision, and has not fenced.
struct Copied<'a>(&'a Source, i64);

impl Transfer for Copied<'_> {
    async fn prepare(&mut self) -> Result<(), Error> {
        Ok(())
    }

    async fn position(&mut self) -> Result<u64, Error> {
        Ok(self.0.position().await?.0.unsigned_abs())
    }

    async fn copy_rest(&mut self) -> Result<bool, Error> {
        if self.position().await? != self.1.unsigned_abs() {
            return Err(anyhow!(OUTDATED).into());
        }
        Ok(true)
    }
}

/// Replicates, and prints the standby's position from time to time.
pub async fn follow_with_reports(replicator: &Replicator<'_>) -> Error {
    let report = async {
        loop {
            tokio::time::sleep(REPORT_INTERVAL).await;
            if let Some(failure) = replicator.destination.failure() {
                replicator
                    .reporter
                    .note(&format!("the destination: {failure}; retrying"));
                if let Ok(source) = replicator.source.client()
                    && fence::is_any_raised(source).await.unwrap_or(false)
                {
                    replicator.reporter.note(
                        "the source is fenced. If the standby is lost or was not promoted, run `etcdctl alarm disarm` in the source",
                    );
                }
            }
            let status = replicator.progress().status;
            let Some(standby) = status.standby.filter(|standby| standby.is_complete) else {
                continue;
            };
            let lag_secs = quorate_stream::now_ms().saturating_sub(standby.time_ms).max(0) as f64 / 1000.0;
            replicator.reporter.note(&if replicator.scope.has_v3 {
                format!("at revision {}, {lag_secs:.1} s behind", status.revision)
            } else {
                format!("at v2 index {}, {lag_secs:.1} s behind", status.v2_index)
            });
        }
    };
    tokio::select! {
        Err(error) = replicator.follow() => error,
        never = report => never,
    }
}

pub(super) async fn import<C: Cluster>(
    options: &Options,
    from: &C,
    to: &C,
    output: &mut Report,
) -> Result<Attempt<()>> {
    let patience = if options.follow { Duration::MAX } else { PATIENCE };
    let pair = match Pair::connect(from, to, options.v2, patience, output.reporter.clone()).await? {
        Attempt::Exact(pair) => pair,
        Attempt::Impossible(reason) => return Ok(Attempt::Impossible(reason)),
    };
    let scope = match pair.plan {
        Plan::Exact(scope) | Plan::Done(Finished { scope, .. }) => scope,
        Plan::Outdated if options.replace => {
            return Ok(Attempt::Impossible("the new cluster has data of an earlier import"));
        }
        Plan::Outdated | Plan::Inexact(_) => bail!(OUTDATED),
    };
    // After a rehearsal, the old cluster may have got data that no copy includes. A fence stops all but etcd's v2 writes.
    let has_taken_over = matches!(pair.plan, Plan::Done(done) if done.is_fenced);
    let mut copied = pair.copied(scope).await?;
    copied.users |= has_taken_over;
    let check = omissions::Check::first(options, from, to, copied, has_taken_over, &*pair.reporter).await?;
    warn_of_omissions(&pair, scope, from).await?;
    match (options.dry_run, &pair.plan) {
        (_, Plan::Done(done)) if options.replace && !done.is_fenced && done.keys != ImportedKeys::Unchanged => {
            return Ok(Attempt::Impossible("the new cluster has data of an earlier import"));
        }
        // Behind a fence, those changes are probably the only copy of what clients have written since the cutover.
        (_, Plan::Done(done)) if options.replace && done.keys == ImportedKeys::Changed => bail!(REHEARSED),
        (false, _) => {
            pair.finish(options, from, check.before_cutover(from, to), output)
                .await?;
            if options.stop_writes && !has_taken_over {
                check.after_cutover(from, to).await?;
            }
        }
        (true, Plan::Done(done)) => output.line(format_args!("would copy nothing, because {}", state_of(*done))),
        (true, _) => {
            preview(&pair.source, options.v2, output).await?;
            options.preview(0, None, output);
        }
    }
    Ok(Attempt::Exact(()))
}

async fn preview(source: &Source, only_v2: bool, output: &mut Report) -> Result<()> {
    if only_v2 {
        output.line(format_args!(
            "would copy the v2 keys of index {} with their indexes",
            source.position().await?.1
        ));
        return Ok(());
    }
    let request = RangeRequest::range("\0", "\0").count_only();
    let response = source
        .client()?
        .send(request)
        .await
        .map_err(|status| anyhow!(Error::Source(status)))?;
    output.line(format_args!(
        "would copy {} keys of revision {} exactly: with their history, the leases and the users",
        response.count,
        response.header.unwrap_or_default().revision
    ));
    Ok(())
}

/// Whether this copy has the source's v2 data.
fn gets_v2(pair: &Pair, scope: StandbySource) -> bool {
    scope.has_v2 && (!scope.has_v3 || pair.source.is_quorate())
}

/// The source's users replace the destination's, unless only the destination requires logins.
async fn gets_users(pair: &Pair) -> Result<bool> {
    let is_closed = logins::v3_requires_logins(pair.source.client()?).await?;
    Ok(is_closed || !pair.destination.with_client(requires_logins).await?)
}

pub async fn warn_of_omissions(pair: &Pair, scope: StandbySource, from: &impl Cluster) -> Result<()> {
    if !scope.has_v3 && !pair.source.is_quorate() {
        pair.reporter.note(&format!("warning: {}", v2::UNREADABLE));
    }
    if leaves_v2_keys(pair, scope, from).await? {
        pair.reporter
            .note("warning: not copied: the old cluster's v2 keys. Run the import again with --v2");
    }
    Ok(())
}

/// Whether the source shows v2 keys that neither this copy nor an earlier one brings. A "no" proves nothing.
async fn leaves_v2_keys(pair: &Pair, scope: StandbySource, from: &impl Cluster) -> Result<bool> {
    let earlier = plan::copied_v2_index(&pair.destination.status().await?, pair.source.cluster_id);
    let has_v2 = gets_v2(pair, scope) || earlier.is_some();
    let may_have_v2 = async {
        match from.v2_client().await {
            Ok(client) => presence(&client).await != Presence::NotFound,
            Err(_) => false,
        }
    };
    Ok(!has_v2 && tokio::time::timeout(V2_PROBE_TIMEOUT, may_have_v2).await == Ok(true))
}

fn report(summary: &Summary, scope: StandbySource, stop_writes: bool, output: &mut Report) {
    let Summary {
        standby, leases, users, ..
    } = summary;
    if let Some(keys) = summary.keys {
        output.line(format_args!("{keys} keys are equal in both clusters"));
    }
    if let Some(evidence) = summary.evidence {
        match evidence {
            Evidence::Keys => {
                output.line("all keys are equal with their revisions and leases; no hash covers the older versions")
            }
            Evidence::Hashes(hashed) => {
                output.line(format_args!(
                    "the hashes of the history are equal up to revision {hashed}"
                ));
                if hashed < standby.revision {
                    output.line(format_args!(
                        "the {} later revisions were copied without a gap",
                        standby.revision - hashed
                    ));
                }
            }
        }
        if standby.has_source_users || *users == 0 {
            output.line(format_args!("{leases} leases and {users} users are equal"));
        } else {
            output.line(format_args!("{leases} leases are equal"));
            output.warn(format_args!(
                "not copied: {users} users, because authentication is enabled in the new cluster and not in the old one"
            ));
        }
    }
    if summary.missing_leases > 0 {
        output.warn(format_args!(
            "keys name {} leases that the old cluster does not have. The new one has created them, so those keys will expire",
            summary.missing_leases
        ));
    }
    if scope.has_v2 && standby.v2_index > 0 {
        output.line(format_args!("copied the v2 keys up to index {}", standby.v2_index));
    }
    let at = if scope.has_v3 {
        format!(", from revision {}", standby.revision + 1)
    } else {
        String::new()
    };
    let is_rehearsal = scope.has_v3 && !stop_writes;
    let next = if is_rehearsal {
        ""
    } else {
        ": point the clients at it, and stop the old one"
    };
    output.line(format_args!("the new cluster accepts writes now{at}{next}"));
}
