//! `quoratectl backup`: the commands of the package `quorate-backup`.
//!
//! * `run` — keeps a backup current, and serves its metrics;
//! * `restore` — makes a data directory; `undo` — puts a prefix back.

mod restore;
mod run;
mod undo;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, bail};
use quorate_backup::catalog::{Catalog, Range};
use quorate_backup::encryption::Identities;
use quorate_backup::replay::Target;
use quorate_backup::store::Store;
use quorate_backup::{Moment, format_time, lineages, prune, verify};
use serde_json::json;
use tokio::runtime::Runtime;

use crate::common::{Dialect, GlobalFlags, Output, UsageError, runtime, size};
use crate::progress::Console;
use crate::time_flags;

/// Back up continuously, and restore any moment
///
///   quoratectl backup run /var/backups/kv
///   quoratectl backup restore /var/backups/kv --time=10m --data-dir=restored
///
/// LOCATION is a directory, or s3://BUCKET/PREFIX, gs://… or az://…. A bucket's
/// credentials come from the environment, such as AWS_ACCESS_KEY_ID.
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub struct Arguments {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    cluster: GlobalFlags,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    Run(run::Arguments),
    /// Show the moments that can be restored
    List(Location),
    /// Read all objects, and name those that are missing or damaged
    Verify {
        #[command(flatten)]
        location: Location,
        #[command(flatten)]
        keys: Keys,
    },
    Restore(Box<restore::Arguments>),
    Undo(undo::Arguments),
    /// Delete what is needed only for older moments. The newest base always stays
    Prune {
        #[command(flatten)]
        location: Location,
        /// How far back moments stay restorable, such as 7d
        #[arg(long, value_name = "TIME", value_parser = time_flags::duration)]
        retention: Duration,
        /// Only say what would be deleted
        #[arg(long)]
        dry_run: bool,
    },
}

#[derive(Debug, clap::Args)]
struct Location {
    /// A directory, or the URL of a prefix in a bucket
    #[arg(default_value = "quorate.backup")]
    location: String,
}

#[derive(Debug, clap::Args)]
struct Keys {
    /// A file with secret keys of age, for an encrypted backup. May be repeated
    #[arg(long, value_name = "FILE")]
    identity: Vec<PathBuf>,
}

#[derive(Debug, clap::Args)]
struct MomentFlags {
    /// The state at this time, such as 2026-01-31T08:15:00Z, or so long ago, such as 10m
    #[arg(long, value_name = "TIME", value_parser = time_flags::time)]
    time: Option<i64>,
    /// The state at this revision
    #[arg(long, conflicts_with = "time", value_parser = clap::value_parser!(i64).range(1..))]
    revision: Option<i64>,
}

impl MomentFlags {
    fn target(&self) -> Target {
        let target = self.time.map(Target::Time).or(self.revision.map(Target::Revision));
        target.unwrap_or(Target::Latest)
    }
}

impl Arguments {
    pub fn run(mut self, output: &mut Output) -> Result<()> {
        let is_json = match (self.cluster.write_out.as_deref(), &self.command) {
            (None | Some("simple"), _) => false,
            (Some("json"), Command::List(_)) => true,
            _ => return Err(UsageError("--write-out can only be json, and only for `backup list`".to_owned()).into()),
        };
        self.cluster.fill(Dialect::Quoratectl)?;
        let runtime = runtime()?;
        match self.command {
            Command::Run(arguments) => runtime.block_on(arguments.run(&self.cluster, output)),
            Command::List(location) => {
                runtime.block_on(list(&location.open(&runtime, Target::Latest)?, is_json, output))
            }
            Command::Verify { location, keys } => verify(
                &runtime,
                &location.open(&runtime, Target::Latest)?,
                &Identities::read(&keys.identity)?,
                output,
            ),
            Command::Restore(arguments) => arguments.run(&runtime, output),
            Command::Undo(arguments) => arguments.run(&runtime, &self.cluster, output),
            Command::Prune {
                location,
                retention,
                dry_run,
            } => runtime.block_on(prune(
                &location.open(&runtime, Target::Latest)?,
                retention,
                dry_run,
                output,
            )),
        }
    }
}

impl Location {
    fn open(&self, runtime: &Runtime, target: Target) -> Result<Store> {
        runtime.block_on(lineages::open(&self.location, target, &Console::default()))
    }
}

async fn list(store: &Store, is_json: bool, output: &mut Output) -> Result<()> {
    let catalog = Catalog::read(store).await?;
    let ranges = catalog.ranges().await?;
    let problems = catalog.missing_objects();
    if is_json {
        let moment = |moment: Moment| json!({ "time": format_time(moment.time_ms), "revision": moment.revision });
        let ranges = ranges
            .iter()
            .map(|range| json!({ "from": moment(range.from), "to": moment(range.to) }));
        output.line(json!({
            "clusterId": catalog.cluster_id(),
            "encrypted": catalog.is_encrypted(),
            "bytes": catalog.bytes(),
            "segments": catalog.segment_count(),
            "bases": catalog.bases.iter().map(|base| moment(base.moment)).collect::<Vec<_>>(),
            "restorable": ranges.collect::<Vec<_>>(),
            "problems": problems,
        }));
    } else {
        output.line(format_args!(
            "backup of cluster {}: {} bases, {} segments, {}, {}",
            catalog.cluster_id(),
            catalog.bases.len(),
            catalog.segment_count(),
            size(catalog.bytes()),
            if catalog.is_encrypted() {
                "encrypted"
            } else {
                "not encrypted"
            }
        ));
        print_ranges(&ranges, output);
    }
    match (problems.is_empty(), ranges.last()) {
        (true, _) => Ok(()),
        (false, Some(range)) => bail!("{}. The last good moment is {}", problems.join("; "), range.to),
        (false, None) => bail!("{}. The backup has no good moment", problems.join("; ")),
    }
}

fn print_ranges(ranges: &[Range], output: &mut Output) {
    for (nth, range) in ranges.iter().enumerate() {
        let gap = if nth > 0 { "after a gap, " } else { "" };
        output.line(format_args!("{gap}restorable from {} to {}", range.from, range.to));
    }
    if ranges.is_empty() {
        output.line("nothing is restorable");
    }
}

fn verify(runtime: &Runtime, store: &Store, identities: &Identities, output: &mut Output) -> Result<()> {
    let catalog = runtime.block_on(Catalog::read(store))?;
    let can_decrypt = !catalog.is_encrypted() || !identities.is_empty();
    verify::verify(
        runtime,
        &catalog,
        can_decrypt.then_some(identities),
        &Console::default(),
    )?;
    output.line(format_args!(
        "{} bases and {} segments are intact",
        catalog.bases.len(),
        catalog.segment_count()
    ));
    print_ranges(&runtime.block_on(catalog.ranges())?, output);
    if !can_decrypt {
        output.warn("only the checksums were checked. --identity also proves that your key decrypts the backup");
    }
    Ok(())
}

async fn prune(store: &Store, retention: Duration, dry_run: bool, output: &mut Output) -> Result<()> {
    let catalog = Catalog::read(store).await?;
    let obsolete = prune::find(&catalog, time_flags::ms_ago(retention))?;
    if !dry_run {
        prune::delete(&catalog, &obsolete).await?;
    }
    let verb = if dry_run { "would delete" } else { "deleted" };
    output.line(format_args!(
        "{verb} {} bases and {} segments, {}",
        obsolete.bases,
        obsolete.segments,
        size(obsolete.bytes)
    ));
    if !dry_run {
        print_ranges(&Catalog::read(store).await?.ranges().await?, output);
    }
    Ok(())
}
