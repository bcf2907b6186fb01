//! `quoratectl standby`: an exact import that keeps running, and its promotion.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, anyhow, bail, ensure};
use quorate_backup::format_time;
use quorate_import::{Cluster, Report};
use quorate_stream::plan::{NOT_ROOT, Plan};
use quorate_stream::{Error, Reporter, halt, is_transient, now_ms, promotion};
use quorate_types::proto::etcdserverpb::AlarmRequest;
use quorate_types::proto::quorate::Standby;
use quorate_types::proto::quorate::cutover::Phase;
use quorate_types::standby::CLOSED_ADVICE;
use quorate_types::{Backoff, ClusterId, Error as ApiError};

use crate::common::{Dialect, GlobalFlags, Output, UsageError, runtime};
use crate::progress::Console;
use crate::source_flags::{FENCE_OR_REHEARSE, SourceFlags};
use quorate_import::exact::{self, Attempt, Pair};
use quorate_runtime::command_signals::StopSignal;

/// How long a promotion waits for a cluster that is unavailable.
const PROMOTION_PATIENCE: Duration = Duration::from_secs(15);

const DIVERGED: &str = "the standby has stopped following. Its source may have another history, as after a restore, or refuses to be copied";

/// Keep a read-only copy of another cluster, and promote it
#[derive(Debug, clap::Args)]
pub struct Arguments {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    standby: GlobalFlags,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Copy the cluster at --from to the empty one at --endpoints, and follow it
    ///
    /// It runs until Ctrl-C or SIGTERM. The standby stays read-only, and the next run continues where this one ended.
    #[command(mut_arg("from", |flag| flag.required(true)))]
    Run(SourceFlags),
    /// Show how far the standby is behind its source
    Status,
    /// Let the standby accept writes and expire leases
    ///
    /// With --from, it first copies the last changes and compares both clusters, and needs --stop-writes or --rehearsal.
    /// Without it, the source may be gone, and the standby keeps what it has.
    Promote {
        #[command(flatten)]
        source: SourceFlags,
        /// Let the source refuse all further writes, by its alarm CORRUPT
        #[arg(long, requires = "from")]
        stop_writes: bool,
        /// Leave the source writable. The standby misses its later writes
        #[arg(long, requires = "from", conflicts_with = "stop_writes")]
        rehearsal: bool,
    },
}

impl Arguments {
    pub fn run(mut self, output: &mut Output) -> Result<()> {
        self.standby.fill(Dialect::Quoratectl)?;
        let standby = &self.standby;
        let runtime = runtime()?;
        let ended = runtime.block_on(async {
            match &self.command {
                Command::Run(source) => {
                    let from = source
                        .settings(standby)
                        .ok_or_else(|| UsageError("give --from".to_owned()))?;
                    follow(&from, standby, output).await
                }
                Command::Status => status(standby, output).await,
                Command::Promote {
                    source,
                    stop_writes,
                    rehearsal,
                } => match source.settings(standby) {
                    Some(_) if !stop_writes && !rehearsal => Err(UsageError(FENCE_OR_REHEARSE.to_owned()).into()),
                    Some(from) => promote(&from, standby, *stop_writes, output).await,
                    None => promote_alone(standby, output).await,
                },
            }
        });
        runtime.shutdown_background();
        ended
    }
}

async fn connect(from: &GlobalFlags, to: &GlobalFlags, patience: Duration) -> Result<Pair> {
    match Pair::connect(from, to, false, patience, Arc::new(Console::default())).await? {
        Attempt::Exact(pair) => Ok(pair),
        Attempt::Impossible(NOT_ROOT) => bail!(
            "{NOT_ROOT}. A standby has the users that it last copied, so if root's password has changed since, give the \
             former one with --user. {CLOSED_ADVICE}"
        ),
        Attempt::Impossible(reason) => bail!("a standby is not possible, because {reason}"),
    }
}

/// Waits for both clusters. Returns `None` if the standby is promoted while its source is away.
async fn connect_patiently(from: &GlobalFlags, to: &GlobalFlags) -> Result<Option<Pair>> {
    let mut backoff = Backoff::doubling(Duration::from_millis(200), Duration::from_secs(5));
    loop {
        let error = match connect(from, to, Duration::MAX).await {
            Ok(pair) => return Ok(Some(pair)),
            Err(error) => error,
        };
        match error.downcast_ref() {
            Some(Error::Source(status) | Error::Destination(status)) if is_transient(status) => {
                Console::default().note(&format!("{error:#}; retrying"));
            }
            _ => {
                // The first error tells more than one of this step.
                let _ = halt_if_refused(&error, from, to).await;
                return Err(error);
            }
        }
        let status = to.destination(Some(from), Duration::ZERO).await?.status().await;
        let standby = status.ok().and_then(|status| status.standby).unwrap_or_default();
        if standby.is_promoted && standby.source.is_some_and(|source| source.has_v3) {
            return Ok(None);
        }
        tokio::time::sleep(backoff.next_delay()).await;
    }
}

/// The source may have been restored, or have enabled authentication, while no command was following it.
async fn halt_if_refused(error: &anyhow::Error, from: &GlobalFlags, to: &GlobalFlags) -> Result<()> {
    let mut required = None;
    if !matches!(error.downcast_ref(), Some(Error::OtherSource)) {
        required = halt::required_users(&from.without_login().await?.quick_client().await?).await?;
        if required.is_none() {
            return Ok(());
        }
    }
    let destination = to.destination(Some(from), Duration::ZERO).await?;
    if halt::is_unattended(&destination).await? {
        halt::record(&destination, required, &Console::default()).await?;
    }
    Ok(())
}

async fn follow(from: &GlobalFlags, to: &GlobalFlags, output: &mut Output) -> Result<()> {
    const PROMOTED: &str = "the standby has been promoted, so nothing is copied any more";
    let pair = connect_patiently(from, to).await?;
    let Some(
        pair @ &Pair {
            plan: Plan::Exact(scope),
            ..
        },
    ) = pair.as_ref()
    else {
        output.line(PROMOTED);
        return Ok(());
    };
    exact::warn_of_omissions(pair, scope, from).await?;
    let mut stop = StopSignal::new()?;
    let replicator = pair.replicator(scope);
    let announce = async {
        replicator.wait_for(|progress| progress.checkpoints > 0).await;
        pair.reporter
            .note("following the changes. Ctrl-C or SIGTERM stops, and leaves the standby read-only");
        std::future::pending().await
    };
    let followed = tokio::select! {
        error = exact::follow_with_reports(&replicator) => Err(error),
        () = stop.received() => Ok(()),
        never = announce => never,
    };
    match followed {
        Ok(()) => output.line(format_args!(
            "stopped at revision {}",
            replicator.progress().status.revision
        )),
        Err(error) if error.is_refusal(ApiError::NotStandby) => output.line(PROMOTED),
        Err(error) => return Err(error.into()),
    }
    Ok(())
}

async fn status(settings: &GlobalFlags, output: &mut Output) -> Result<()> {
    let destination = settings.destination(None, Duration::ZERO).await?;
    let Some(standby) = destination.status().await?.standby else {
        bail!(ApiError::NotStandby.text());
    };
    let source = ClusterId(standby.source.unwrap_or_default().cluster_id);
    match (standby.is_promoted, standby.is_complete) {
        (true, _) => output.line(format_args!(
            "promoted at revision {}; it was a standby of cluster {source}",
            standby.revision
        )),
        (false, false) if standby.revision > 0 => output.line(format_args!(
            "standby of cluster {source}: loading a base. A promotion would return to {}",
            position(&standby)
        )),
        (false, false) => output.line(format_args!(
            "standby of cluster {source}: loading a base, and cannot be promoted yet"
        )),
        (false, true) => output.line(format_args!("standby of cluster {source}: {}", position(&standby))),
    }
    if standby.is_promoted {
        return Ok(());
    }
    if standby.is_closed() {
        output.warn("the source requires a login now: run `quoratectl standby run` with --from-user");
    } else if standby.has_diverged {
        output.warn(DIVERGED);
    }
    let cutover = standby.cutover.unwrap_or_default();
    match cutover.phase() {
        Phase::Ended => {}
        Phase::Switching | Phase::Aborting if cutover.fence != 0 => output.warn(
            "a cutover has begun, and the source may refuse writes. If its command has ended, run it again to finish, or \
             `quoratectl standby run` to go back",
        ),
        _ => output.line("a cutover has begun, and has not fenced the source"),
    }
    Ok(())
}

fn position(standby: &Standby) -> String {
    let lag_secs = now_ms().saturating_sub(standby.time_ms).max(0) as f64 / 1000.0;
    let time = format_time(standby.time_ms);
    format!(
        "revision {}, with all writes up to {time} ({lag_secs:.1} s ago)",
        standby.revision
    )
}

async fn promote(from: &GlobalFlags, to: &GlobalFlags, stop_writes: bool, output: &mut Output) -> Result<()> {
    let destination = to.destination(Some(from), PROMOTION_PATIENCE).await?;
    if destination.status().await?.standby.is_none() {
        bail!(ApiError::NotStandby.text());
    }
    let pair = connect(from, to, PROMOTION_PATIENCE).await;
    let pair = pair.map_err(|error| anyhow!("{error:#}. If the source is gone, leave --from out"))?;
    let mut report = Report::new(pair.reporter.clone());
    let omissions = pair.promote(stop_writes, from, to, &mut report).await;
    output.add(report);
    let omissions = omissions?;
    // They can follow only now, because a standby accepts no other writes.
    ensure!(
        omissions.is_empty(),
        "the standby is promoted, but lacks {}. Keep the source running until then",
        omissions.join("; ")
    );
    Ok(())
}

async fn promote_alone(settings: &GlobalFlags, output: &mut Output) -> Result<()> {
    let destination = settings.destination(None, PROMOTION_PATIENCE).await?;
    let (standby, was_standby) = promotion::promote_alone(&destination).await?;
    output.has_cut_over = true;
    let listed = settings.client().await?.send(AlarmRequest::default()).await;
    for alarm in listed.iter().flat_map(|listed| &listed.alarms) {
        let name = alarm.alarm().as_str_name();
        output.warn(format_args!(
            "the cluster refuses writes because of its alarm {name}: mend the cause, and run `quoratectl alarm disarm`"
        ));
    }
    if !was_standby {
        output.line(format_args!(
            "the standby was promoted already, at revision {}",
            standby.revision
        ));
        return Ok(());
    }
    output.line(format_args!("promoted at {}", position(&standby)));
    if standby.has_diverged {
        output.warn(DIVERGED);
    }
    output.warn("later writes of the source are not here, so keep it stopped");
    Ok(())
}
