//! Takes over the data of a running cluster, for `quoratectl import` and `quoratectl standby`.
//!
//! * Into an empty cluster it makes an [`exact`] copy, with the package `quorate-stream`.
//! * Where that is impossible, it copies the current values, follows their changes, and compares both clusters at the
//!   end: `live` for the v3 API, with the [`key_copier`]; `v2` for the v2 API and from there to v3.
//! * Those two check the new cluster's `quotas` before they delete or write a key.
//! * All imports check the [`logins`] and their `omissions` first, end with the same `cutover`, and then check for omissions again.
//!
//! The caller provides each [`Cluster`], and prints the [`Report`].

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod cluster;
mod cutover;
pub mod exact;
pub mod key_copier;
mod live;
pub mod logins;
mod omissions;
mod quotas;
mod report;
mod v2;

use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use quorate_client::Status;
use quorate_stream::plan;
use quorate_types::proto::quorate::Bump;

pub use self::cluster::Cluster;
use self::exact::Attempt;
pub use self::report::Report;

/// How long an import waits for a cluster that is unavailable, unless it follows.
const PATIENCE: Duration = Duration::from_secs(120);

const EMPTY_SOURCE: &str = "the old cluster has no keys there, so --replace would only delete those of the new one: check \
    --from and --prefix, or delete them yourself";

/// What to copy, and how. Each field is the flag of `quoratectl import` with that name.
#[derive(Debug, Default)]
pub struct Options {
    pub v2: bool,
    pub v2_to_v3: bool,
    pub prefix: String,
    pub dest_prefix: Option<String>,
    pub dry_run: bool,
    pub replace: bool,
    pub partial: bool,
    pub follow: bool,
    pub stop_writes: bool,
}

/// Makes an exact copy if that is possible, and otherwise copies the current values.
pub async fn run<C: Cluster>(options: &Options, source: &C, destination: &C, output: &mut Report) -> Result<()> {
    let is_whole = |prefix: &str| prefix.is_empty() || options.v2 && v2::normalized(prefix).is_empty();
    let reason = if options.v2_to_v3 {
        "the v2 keys become v3 keys"
    } else if !is_whole(&options.prefix) || !is_whole(options.new_prefix()) {
        "a prefix is given"
    } else {
        match exact::import(options, source, destination, output).await? {
            Attempt::Exact(()) => return Ok(()),
            Attempt::Impossible(reason) => reason,
        }
    };
    if options.v2 || options.v2_to_v3 {
        v2::run(options, source, destination, reason, output).await
    } else {
        live::run(options, source, destination, reason, output).await
    }
}

impl Options {
    /// The end of a dry run. `present`: the number of keys that are in the way.
    fn preview(&self, present: i64, obstacle: Option<String>, output: &mut Report) {
        match obstacle {
            Some(obstacle) => output.warn(format_args!("the import would fail: {obstacle}")),
            None if present > 0 => output.line(format_args!("would first delete {present} keys of the new cluster")),
            None => {}
        }
        if self.follow {
            output.line("would follow the changes until Ctrl-C or SIGTERM");
        }
        if self.stop_writes {
            output.line("would raise the alarm CORRUPT in the old cluster");
        }
    }

    fn new_prefix(&self) -> &str {
        self.dest_prefix.as_deref().unwrap_or(&self.prefix)
    }
}

fn text(status: Status) -> anyhow::Error {
    anyhow!("{}", status.message())
}

fn occupied(count: impl std::fmt::Display) -> String {
    format!("the new cluster has {count} keys there already: give another --dest-prefix, or --replace to delete them")
}

/// Moves the new cluster past the old one's history, so that clients from there read again. Returns the reason if that
/// is impossible.
async fn bump(destination: &impl Cluster, bump: Bump) -> Result<Result<(), &'static str>> {
    let destination = destination.destination(None, PATIENCE).await?;
    if let Err(reason) = plan::inspect(&destination).await? {
        return Ok(Err(reason));
    }
    destination.bump(bump).await?;
    Ok(Ok(()))
}

/// The result of comparing two clusters.
#[derive(Debug, Default)]
struct Difference {
    equal: u64,
    /// Names of the first keys that are not the same in both.
    different: Vec<String>,
    count: u64,
}

impl Difference {
    fn add(&mut self, key: &[u8]) {
        const SHOWN: usize = 5;
        self.count += 1;
        if self.different.len() < SHOWN {
            self.different.push(key.escape_ascii().to_string());
        }
    }

    fn check(&self) -> Result<()> {
        if self.count > 0 {
            let more = if self.count > self.different.len() as u64 {
                ", ..."
            } else {
                ""
            };
            bail!(
                "{} keys differ between the clusters: {}{more}",
                self.count,
                self.different.join(", ")
            );
        }
        Ok(())
    }

    fn report(&self, output: &mut Report) -> Result<()> {
        self.check()?;
        output.line(format_args!("{} keys are equal in both clusters", self.equal));
        Ok(())
    }
}
