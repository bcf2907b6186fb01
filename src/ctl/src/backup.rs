//! `quoratectl backup`: the commands of the package `quorate-backup`.
//!
//! * `run` — keeps a backup current, and serves its metrics;
//! * `restore` — makes a data directory; `undo` — puts a prefix back; `log` — tells when its keys have changed;
//! * `upkeep` — `list`, `verify` and `prune`.

mod log;
mod restore;
mod run;
mod undo;
mod upkeep;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use quorate_backup::Target;
use quorate_backup::catalog::{Catalog, Depth};
use quorate_backup::encryption::Identities;
use quorate_backup::family::Family;
use tokio::runtime::Runtime;

use crate::common::{Dialect, GlobalFlags, Output, UsageError, runtime};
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
    /// Read all objects, and name those that are missing or corrupt
    Verify {
        #[command(flatten)]
        location: Location,
        #[command(flatten)]
        keys: Keys,
    },
    Log(log::Arguments),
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
    time: Option<time_flags::Time>,
    /// The state at this revision
    #[arg(long, conflicts_with = "time", value_parser = clap::value_parser!(i64).range(1..))]
    revision: Option<i64>,
}

impl MomentFlags {
    fn target(&self) -> Target {
        let time = self.time.map(|time| Target::Time(time.unix_ms));
        let target = time.or(self.revision.map(Target::Revision));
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
            Command::List(location) => upkeep::list(&runtime, &location.open(&runtime, Depth::All)?, is_json, output),
            Command::Verify { location, keys } => {
                let identities = Identities::read(&keys.identity)?;
                upkeep::verify(&runtime, &location.open(&runtime, Depth::All)?, &identities, output)
            }
            Command::Log(arguments) => arguments.run(&runtime, output),
            Command::Restore(arguments) => arguments.run(&runtime, output),
            Command::Undo(arguments) => arguments.run(&runtime, &self.cluster, output),
            Command::Prune {
                location,
                retention,
                dry_run,
            } => upkeep::prune(
                &runtime,
                &location.open(&runtime, Depth::All)?,
                retention,
                dry_run,
                output,
            ),
        }
    }
}

impl Location {
    fn open(&self, runtime: &Runtime, depth: Depth) -> Result<Family> {
        Ok(runtime.block_on(Family::open(&self.location, depth, Arc::new(Console::default())))?)
    }

    fn open_for(&self, runtime: &Runtime, target: Target) -> Result<Family> {
        self.open(
            runtime,
            if target == Target::Latest {
                Depth::Newest
            } else {
                Depth::Bases
            },
        )
    }
}

/// Chooses a lineage, and names it if there are others.
fn choose<'a>(family: &'a Family, target: Target, preferred: Option<&str>, output: &mut Output) -> Result<&'a Catalog> {
    let catalog = family.choose(target, preferred)?;
    if family.has_several() {
        output.line(format_args!("using the lineage {}", family.describe(catalog)));
        if let Some(warning) = family.left_behind(catalog).filter(|_| target == Target::Latest) {
            output.warn(warning);
        }
    }
    Ok(catalog)
}
