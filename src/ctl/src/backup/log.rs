//! `quoratectl backup log`.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;

use anyhow::Result;
use quorate_backup::catalog::Depth;
use quorate_backup::encryption::Identities;
use quorate_backup::key_log::{self, Entry};
use quorate_backup::{Target, format_time};
use tokio::runtime::Runtime;

use super::{Keys, Location, choose};
use crate::common::Output;
use crate::inspect::shown;
use crate::progress::Console;

/// Show when the v3 keys below a prefix were written or deleted
///
/// To take a change back, give the revision before it to `backup undo`.
#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// Only keys that begin with this. An empty prefix means all keys
    prefix: OsString,
    #[command(flatten)]
    location: Location,
    #[command(flatten)]
    keys: Keys,
}

impl Arguments {
    pub fn run(self, runtime: &Runtime, output: &mut Output) -> Result<()> {
        let identities = Identities::read(&self.keys.identity)?;
        let family = self.location.open(runtime, Depth::All)?;
        let catalog = choose(&family, Target::Latest, None, output)?;
        let mut has_started = false;
        let mut print = |entry| match entry {
            Entry::Start(moment) => {
                let gap = if has_started { "after a gap, " } else { "" };
                output.line(format_args!("{gap}changes since {moment}"));
                has_started = true;
            }
            Entry::Change(change) => {
                let time = change.time_ms.map_or_else(|| "unknown".to_owned(), format_time);
                let verb = if change.is_deletion { "delete" } else { "put" };
                let key = shown(&change.key);
                output.line(format_args!("{time:24}  {}  {verb:6}  {key}", change.revision));
            }
        };
        let prefix = self.prefix.as_bytes();
        key_log::read(runtime, catalog, &identities, &Console::default(), prefix, &mut print)?;
        Ok(())
    }
}
