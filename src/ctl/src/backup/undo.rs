//! `quoratectl backup undo`.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;

use anyhow::{Result, bail};
use quorate_backup::catalog::Catalog;
use quorate_backup::encryption::Identities;
use quorate_backup::replay::{Replay, with_older_bases};
use quorate_backup::undo::{Action, Past};
use tokio::runtime::Runtime;

use super::{Keys, Location, MomentFlags};
use crate::common::{GlobalFlags, Output};
use crate::key_copier::range_of;
use crate::progress::Console;
use crate::source_flags;

/// Put the v3 keys below a prefix of a serving cluster back as they were
///
/// It creates, overwrites and deletes keys with ordinary writes, so watchers see the changes.
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("when").args(["time", "revision"]).required(true))]
#[command(override_usage = "quoratectl backup undo --prefix=PREFIX <--time|--revision> [LOCATION]")]
pub struct Arguments {
    #[command(flatten)]
    location: Location,
    /// Only keys that begin with this. An empty prefix means all keys
    #[arg(long)]
    prefix: OsString,
    #[command(flatten)]
    moment: MomentFlags,
    #[command(flatten)]
    keys: Keys,
    /// Only show the difference
    #[arg(long)]
    dry_run: bool,
    /// Write even if the backup is of another cluster, or has only an earlier state than --time
    #[arg(long)]
    force: bool,
}

impl Arguments {
    pub fn run(self, runtime: &Runtime, cluster: &GlobalFlags, output: &mut Output) -> Result<()> {
        let client = runtime.block_on(source_flags::client(cluster, "serving"))?;
        let store = self.location.open(runtime, self.moment.target())?;
        let identities = Identities::read(&self.keys.identity)?;
        let catalog = runtime.block_on(Catalog::read(&store))?;
        let console = Console::default();
        let target = self.moment.target();
        let (replay, past) = with_older_bases(&catalog, target, &console, || {
            let replay = Replay::open(runtime, &catalog, &identities, &console, target)?;
            let (start, end) = range_of(self.prefix.as_bytes());
            let past = Past::read(&replay, (start.into(), end.into()))?;
            Ok((replay, past))
        })?;
        let (differences, cluster_id) = runtime.block_on(past.compare(&client))?;
        // The v3 keys of a revision are always exact.
        let mut doubts = self.moment.time.map_or(Vec::new(), |_| replay.warnings.clone());
        if format!("{cluster_id:x}") != catalog.cluster_id() {
            let backed_up = catalog.cluster_id();
            doubts.push(format!(
                "the backup is of cluster {backed_up}, and --endpoints lead to {cluster_id:x}"
            ));
        }
        if !(doubts.is_empty() || self.dry_run || self.force) {
            bail!(
                "{}. Nothing was written: check with --dry-run, and add --force",
                doubts.join("; ")
            );
        }
        doubts.iter().for_each(|doubt| output.warn(doubt));
        if !self.dry_run {
            runtime.block_on(past.write(&client, &differences))?;
        }
        for difference in &differences {
            let verb = match difference.action {
                Action::Create => "create",
                Action::Overwrite => "overwrite",
                Action::Delete => "delete",
                Action::Skip => "skip",
            };
            output.line(format_args!("{verb:9} {}", difference.key.escape_ascii()));
        }
        let skipped = differences
            .iter()
            .filter(|difference| difference.action == Action::Skip)
            .count();
        let verb = if self.dry_run { "would put" } else { "put" };
        output.line(format_args!(
            "{verb} {} keys back to {}",
            differences.len() - skipped,
            replay.moment
        ));
        if skipped > 0 {
            output.warn(format_args!("skipped {skipped} keys, because their leases have ended"));
        }
        Ok(())
    }
}
