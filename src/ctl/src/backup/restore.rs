//! `quoratectl backup restore`.

use std::cell::{Cell, OnceCell};
use std::path::PathBuf;

use anyhow::{Context, Result, anyhow};
use quorate_backup::catalog::Catalog;
use quorate_backup::encryption::Identities;
use quorate_backup::replay::{Replay, with_older_bases};
use quorate_datadir::restore::{self, Input, StreamInput, StreamPosition};
use quorate_types::proto::quorate::{Checkpoint, Row};
use tokio::runtime::Runtime;

use super::{Keys, Location, MomentFlags};
use crate::common::Output;
use crate::new_member::{NewMember, report};
use crate::progress::Console;

/// Make the data directory of one member of a new cluster
///
/// It restores the latest state, or that of --time or --revision. Run it for each member, with its own name and URL,
/// the same --initial-cluster and the same moment.
#[derive(Debug, clap::Args)]
pub struct Arguments {
    #[command(flatten)]
    location: Location,
    #[command(flatten)]
    moment: MomentFlags,
    #[command(flatten)]
    keys: Keys,
    /// Increase the revision and the v2 index by this number, and mark the history as compacted, so that clients read
    /// again. 0 keeps both
    #[arg(long, default_value_t = 1_000_000_000, value_name = "NUMBER")]
    bump_revision: u64,
    /// Where to make the data directory. By default NAME.etcd
    #[arg(long, value_name = "FOLDER")]
    data_dir: Option<PathBuf>,
    /// The --wal-dir with which the member will be started. It must not exist yet
    #[arg(long, value_name = "FOLDER")]
    wal_dir: Option<PathBuf>,
    #[command(flatten)]
    member: NewMember,
}

impl Arguments {
    pub fn run(self, runtime: &Runtime, output: &mut Output) -> Result<()> {
        let target = self.moment.target();
        let store = self.location.open(runtime, target)?;
        let identities = Identities::read(&self.keys.identity)?;
        let catalog = runtime.block_on(Catalog::read(&store))?;
        let console = Console::default();
        let open = || Replay::open(runtime, &catalog, &identities, &console, target);
        let (stream, restored) = with_older_bases(&catalog, target, &console, || {
            let stream = LazyReplay {
                open: &open,
                replay: OnceCell::new(),
                has_failed: Cell::new(false),
            };
            let input = Input::Stream {
                stream: &stream,
                bump_revision: self.bump_revision,
            };
            let data_dir = self.data_dir.clone();
            let wal_dir = self.wal_dir.clone();
            let restored = restore::restore(&self.member.clone().settings(input, data_dir, wal_dir));
            let restored =
                restored.map_err(|error| match stream.replay.get().filter(|_| !stream.has_failed.get()) {
                    Some(replay) => anyhow!("{error:#}. The last good moment is {}", replay.moment),
                    None => error,
                })?;
            Ok((stream, restored))
        })?;
        let replay = stream.replay()?;
        replay.warnings.iter().for_each(|warning| output.warn(warning));
        output.line(format_args!("the restored state is that of {}", replay.moment));
        output.moment = Some(replay.moment);
        report("restored", &restored, output);
        Ok(())
    }
}

/// Downloads nothing before the flags and the data directory have been checked.
struct LazyReplay<'a, 'b> {
    open: &'b dyn Fn() -> Result<Replay<'a>>,
    replay: OnceCell<Replay<'a>>,
    /// The replay has returned an error, which names the last good moment already.
    has_failed: Cell<bool>,
}

impl<'a> LazyReplay<'a, '_> {
    fn replay(&self) -> Result<&Replay<'a>> {
        self.replay.get().context("the backup was not opened")
    }
}

impl StreamInput for LazyReplay<'_, '_> {
    fn open(&self) -> Result<StreamPosition> {
        let opened = (self.open)()?;
        let replay = self.replay.get_or_init(|| opened);
        Ok(StreamPosition {
            revision: replay.moment.revision,
            compacted: replay.moment.compacted,
            fingerprint: replay.fingerprint(),
        })
    }

    fn read(&self, compacted: i64, each: &mut dyn FnMut(Row) -> Result<()>) -> Result<Checkpoint> {
        self.replay()?
            .read(compacted, each)
            .inspect_err(|_| self.has_failed.set(true))
    }
}
