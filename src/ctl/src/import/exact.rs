//! The exact import, and the parts that `quoratectl standby` shares with it.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use quorate_client::StatusExt;
use quorate_stream::cutover::{self, Summary};
use quorate_stream::destination::Destination;
use quorate_stream::plan::{self, Plan};
use quorate_stream::replicator::Replicator;
use quorate_stream::source::Source;
use quorate_stream::{Error, Reporter, fence, is_denied};
use quorate_types::proto::etcdserverpb::RangeRequest;
use quorate_types::proto::quorate::StandbySource;

use super::live::text;
use super::{LiveFlags, PATIENCE, v2};
use crate::common::{GlobalFlags, Output};
use crate::progress::Console;
use crate::signals::StopSignal;
use crate::source_flags;
use crate::v2::has_v2_data;

const REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// The probe for v2 data must not hold up a finished import.
const V2_PROBE_TIMEOUT: Duration = Duration::from_secs(1);

const OUTDATED: &str = "the old cluster has changed since the cutover, and the new one has keys there already. Import \
    into an empty cluster, or overwrite the keys of this one with `import --replace`";

/// Two clusters, of which one is a standby of the other or can become one.
pub struct Pair {
    pub source: Source,
    pub destination: Destination,
    pub plan: Plan,
    pub console: Arc<Console>,
    patience: Duration,
}

impl Pair {
    /// The inner error is the reason why no exact copy is possible.
    pub async fn connect(
        from: &GlobalFlags,
        to: &GlobalFlags,
        only_v2: bool,
        patience: Duration,
    ) -> Result<Result<Self, &'static str>> {
        let destination = source_flags::destination(to, Some(from), patience).await?;
        let status = match plan::inspect(&destination).await? {
            Ok(status) => status,
            Err(reason) => return Ok(Err(reason)),
        };
        let console = Arc::new(Console::default());
        let source = match source_flags::source(from, console.clone()).await? {
            Ok(source) if source.is_quorate() || !only_v2 => source,
            _ if only_v2 => v2::source(from, to, console.clone()).await?,
            Err(status) if is_denied(&status) && !status.is(quorate_types::Error::AuthFailed) => {
                return Ok(Err(
                    "--from-user is not root in the old cluster, so it gets no snapshot",
                ));
            }
            other => other.map_err(text).context("read the old cluster")?,
        };
        Ok(match plan::decide(&source, &destination, &status, only_v2).await? {
            Plan::Inexact(reason) => Err(reason),
            plan => Ok(Self {
                source,
                destination,
                plan,
                console,
                patience,
            }),
        })
    }

    pub fn replicator(&self, scope: StandbySource) -> Replicator<'_> {
        Replicator::new(&self.source, &self.destination, scope, self.patience, &*self.console)
    }

    /// Cuts over as soon as the standby has caught up, or with `follow` after a signal.
    pub async fn finish(&self, follow: bool, stop_writes: bool, output: &mut Output) -> Result<()> {
        let scope = match self.plan {
            Plan::Exact(scope) => scope,
            Plan::Outdated | Plan::Inexact(_) => bail!(OUTDATED),
            Plan::Done(revision) => {
                if stop_writes {
                    let client = self.source.client()?;
                    fence::raise(client)
                        .await
                        .map_err(text)
                        .context("stop writes to the old cluster")?;
                    if self.source.position().await?.0 != revision {
                        fence::lift(client)
                            .await
                            .map_err(text)
                            .context("disarm the alarm of the old cluster")?;
                        bail!(OUTDATED);
                    }
                }
                output.line("the new cluster has all data of the old one already, so nothing was copied");
                return Ok(());
            }
        };
        let replicator = self.replicator(scope);
        let (interrupt, interrupted) = tokio::sync::oneshot::channel::<StopSignal>();
        let start = async {
            if follow {
                replicator.wait_for(|progress| progress.checkpoints > 0).await;
                let mut stop = StopSignal::new().map_err(anyhow::Error::new)?;
                self.console.note("following the changes. Ctrl-C or SIGTERM finishes");
                report_until(&replicator, stop.received()).await;
                let _ = interrupt.send(stop);
            }
            Ok::<_, Error>(())
        };
        let second_signal = async {
            match interrupted.await {
                Ok(mut stop) => stop.received().await,
                Err(_) => std::future::pending().await,
            }
        };
        let summary = tokio::select! {
            summary = cutover::run(&replicator, start, stop_writes) => summary?,
            () = second_signal => bail!(
                "interrupted during the cutover: run this command again to finish it. If the old cluster refuses writes, \
                 `etcdctl alarm disarm` there allows them again"
            ),
        };
        report(&summary, scope, output);
        Ok(())
    }
}

/// Prints the standby's position from time to time.
pub async fn report_until(replicator: &Replicator<'_>, stop: impl Future<Output = ()>) {
    let report = async {
        loop {
            tokio::time::sleep(REPORT_INTERVAL).await;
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
        () = stop => {}
        never = report => never,
    }
}

/// Returns the reason if the import cannot be exact. Then nothing was changed.
pub(super) async fn import(
    live: &LiveFlags,
    from: &GlobalFlags,
    to: &GlobalFlags,
    output: &mut Output,
) -> Result<Option<&'static str>> {
    let patience = if live.follow { Duration::MAX } else { PATIENCE };
    let pair = match Pair::connect(from, to, live.v2, patience).await? {
        Ok(pair) => pair,
        Err(reason) => return Ok(Some(reason)),
    };
    match (live.dry_run, &pair.plan) {
        (_, Plan::Outdated) if live.replace => return Ok(Some("the new cluster has data of an earlier import")),
        (_, Plan::Outdated) => bail!(OUTDATED),
        (false, _) => pair.finish(live.follow, live.stop_writes, output).await?,
        (true, Plan::Exact(_)) => {
            preview(&pair.source, live.v2, output).await?;
            live.preview(0, None, output);
        }
        (true, _) => output.line("would copy nothing, because the new cluster has all data of the old one already"),
    }
    if let Plan::Exact(scope) = pair.plan {
        warn_of_omissions(&pair.source, scope, from, output).await;
    }
    Ok(None)
}

async fn preview(source: &Source, only_v2: bool, output: &mut Output) -> Result<()> {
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

pub async fn warn_of_omissions(source: &Source, scope: StandbySource, from: &GlobalFlags, output: &mut Output) {
    if !scope.has_v3 && !source.is_quorate() {
        output.warn(v2::UNREADABLE);
    }
    if !scope.has_v2
        && tokio::time::timeout(V2_PROBE_TIMEOUT, has_v2_data(from))
            .await
            .is_ok_and(|has| has.is_some())
    {
        output.warn("not copied: the old cluster's v2 keys. Run the import again with --v2");
    }
}

fn report(summary: &Summary, scope: StandbySource, output: &mut Output) {
    let Summary {
        standby, leases, users, ..
    } = summary;
    if let Some(keys) = summary.keys {
        output.line(format_args!("{keys} keys are equal in both clusters"));
    }
    if let Some(hashed) = summary.hashed_revision {
        output.line(if summary.has_compared_keys {
format!(
                "all keys are equal at revision {hashed}, with their revisions and leases. The hashes differ, as they do \
                 after `etcdutl snapshot restore --bump-revision`, so the older versions were not compared"
            )
} else {
format!("the hashes of the history are equal up to revision {hashed}")
});
        if hashed < standby.revision {
            output.line(format_args!(
                "the {} later revisions were copied without a gap",
                standby.revision - hashed
            ));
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
    output.line(format_args!(
        "the new cluster accepts writes now{at}: point the clients at it, and stop the old one"
    ));
    match summary.pause {
        Some(pause) => {
            output.line(format_args!("writes paused for {:.2} s", pause.as_secs_f64()));
            output.line(
                "to go back before clients have written here, run `etcdctl alarm disarm` in the old cluster. Later, \
                 restore a `snapshot save` of the new one",
            );
        }
        None => output.warn("the old cluster still accepts writes, and they are no longer copied"),
    }
}
