//! `quoratectl template`: renders configuration files from keys, as confd does.
//!
//! ```text
//! read the keys ─► render ─► differs from the file? ─► write beside it ─► check ─► rename ─► reload
//!       ▲                                                                                    │
//!       └────────────────────────── a key has changed ◄──────────────────────────────────────┘
//! ```
//!
//! * [`confdir`] — confd's TOML files; [`resource`] — updates one file; [`shell`] — check and reload commands;
//! * [`selection`] — which keys a template sees; [`source`] — reads and watches them in both APIs;
//! * [`functions`] — what templates can call, with [`datetime`] and [`path`]; [`non_utf8`] — values that are not UTF-8.

mod builtins;
mod confdir;
mod datetime;
mod functions;
mod non_utf8;
mod path;
mod resource;
mod selection;
mod shell;
mod source;
mod syntax;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use tokio::sync::mpsc;
use tokio::time::Instant;

use self::resource::Resource;
use self::selection::Selection;
use self::source::{Api, Source};
use crate::common::{Dialect, GlobalFlags, UsageError, runtime};
use crate::progress::note;

/// Changes that come together are rendered together.
const DEBOUNCE: Duration = Duration::from_millis(100);
/// The pause after a failure, for example while no member can be reached.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// Render configuration files from keys, as confd does
///
/// Templates are those of Go and confd:
///   upstream app { {{range getvs "/app/servers/*"}} server {{.}}; {{end}} }
///
/// For one file:
///   quoratectl template --src=nginx.tmpl --dest=/etc/nginx/nginx.conf \
///     --keys=/app --check='nginx -t -c {{.src}}' --reload='nginx -s reload'
///
/// For the folder of confd, with conf.d/*.toml and templates/:
///   quoratectl template --confdir=/etc/confd
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub struct Arguments {
    /// Folder with conf.d and templates, as for confd
    #[arg(long, value_name = "FOLDER", conflicts_with_all = ["src", "dest"])]
    confdir: Option<PathBuf>,
    /// The template
    #[arg(long, value_name = "FILE", requires = "dest")]
    src: Option<PathBuf>,
    /// The file that is made from it
    #[arg(long, value_name = "FILE", requires = "src")]
    dest: Option<PathBuf>,
    /// Prefixes of the keys that the template uses, separated by commas
    #[arg(long, default_value = "/", value_delimiter = ',', value_name = "LIST")]
    keys: Vec<String>,
    /// The prefix of all keys, which templates leave out. It overrides those in conf.d
    #[arg(long, default_value = "", hide_default_value = true, value_name = "TEXT")]
    prefix: String,
    /// Read the keys of one API only. By default both are read, and v3 wins
    #[arg(long)]
    api: Option<Api>,
    /// The file's permissions, in octal
    #[arg(long, value_name = "MODE")]
    mode: Option<String>,
    /// Run by the shell before the file is replaced. {{.src}} is the new one. If it fails, the old file stays
    #[arg(long, value_name = "COMMAND")]
    check: Option<String>,
    /// Run by the shell after the file was replaced. If it fails, it is retried
    #[arg(long, value_name = "COMMAND")]
    reload: Option<String>,
    /// Render once, and exit
    #[arg(long, alias = "onetime")]
    once: bool,
    /// Also render at this interval, for templates that use DNS or files
    #[arg(long, value_name = "SECONDS", value_parser = clap::value_parser!(u32).range(1..))]
    interval: Option<u32>,
    /// Only say which files would change
    #[arg(long, alias = "noop")]
    dry_run: bool,
    /// Run no check and reload commands
    #[arg(long)]
    sync_only: bool,
    #[command(flatten)]
    global: GlobalFlags,
}

impl Arguments {
    pub fn run(mut self) -> Result<()> {
        self.global.fill(Dialect::Quoratectl)?;
        let mut resources = match self.confdir.clone() {
            Some(dir) => confdir::load(&dir, &mut self)?,
            None => vec![self.resource()?],
        };
        if self.sync_only {
            for resource in &mut resources {
                resource.check = None;
                resource.reload = None;
            }
        }
        runtime()?.block_on(async {
            let source = Arc::new(Source::connect(&self.global, self.api).await?);
            if self.once {
                self.render_once(&resources, &source).await
            } else {
                self.follow(&resources, &source).await
            }
        })
    }

    fn resource(&self) -> Result<Resource> {
        let (Some(src), Some(dest)) = (&self.src, &self.dest) else {
            return Err(UsageError("give --src and --dest, or --confdir".to_owned()).into());
        };
        Ok(Resource {
            src: src.clone(),
            dest: dest.clone(),
            keys: self
                .keys
                .iter()
                .map(|key| key.trim())
                // A comma at the end must not select all keys.
                .filter(|key| !key.is_empty() || self.keys.len() == 1)
                .map(|key| Selection::of_flag(&self.prefix, key))
                .collect(),
            mode: resource::parse_mode(self.mode.as_deref().unwrap_or_default())?,
            check: self.check.clone(),
            reload: self.reload.clone(),
            uid: None,
            gid: None,
        })
    }

    async fn render_once(&self, resources: &[Resource], source: &Source) -> Result<()> {
        match self.refresh_each(resources, 0..resources.len(), source).await.len() {
            0 => Ok(()),
            failed => bail!("{failed} of {} files could not be brought up to date", resources.len()),
        }
    }

    /// Renders each file now, and whenever its keys change.
    async fn follow(&self, resources: &[Resource], source: &Arc<Source>) -> Result<()> {
        let (sender, mut changes) = mpsc::channel(64);
        let _watches = source.watch(resources, &sender);
        let interval = Duration::from_secs(self.interval.unwrap_or(u32::MAX).into());
        let mut next_round = Instant::now();
        let mut due = BTreeSet::new();
        loop {
            if next_round <= Instant::now() {
                due.extend(0..resources.len());
                next_round = Instant::now() + interval;
            }
            // A failure is retried, because its cause may lie outside the keys.
            due = self.refresh_each(resources, due, source).await;
            let deadline = if due.is_empty() {
                next_round
            } else {
                next_round.min(Instant::now() + RETRY_DELAY)
            };
            if let Ok(index) = tokio::time::timeout_at(deadline, changes.recv()).await {
                due.extend(index);
                tokio::time::sleep(DEBOUNCE).await;
                due.extend(std::iter::from_fn(|| changes.try_recv().ok()));
            }
        }
    }

    /// Reports the resources that failed, and returns their indexes.
    async fn refresh_each(
        &self,
        resources: &[Resource],
        indexes: impl IntoIterator<Item = usize>,
        source: &Source,
    ) -> BTreeSet<usize> {
        let mut failed = BTreeSet::new();
        for index in indexes {
            if let Err(error) = self.refresh(&resources[index], source).await {
                let text = format!("{}: {error:#}", resources[index].dest.display());
                note(format_args!("{}", Dialect::Quoratectl.error(&text)));
                failed.insert(index);
            }
        }
        failed
    }

    async fn refresh(&self, resource: &Resource, source: &Source) -> Result<()> {
        let values = source.read(&resource.keys).await.context("read the keys")?;
        let resource = resource.clone();
        let dry_run = self.dry_run;
        // Connections must go on responding to pings while a slow command runs.
        tokio::task::spawn_blocking(move || resource.update(values, dry_run)).await?
    }
}
