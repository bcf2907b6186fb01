//! `quoratectl snapshot`: what a snapshot contains, and a data directory made from it. `etcdctl snapshot save` takes
//! snapshots.

use std::io::Read;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use quorate_datadir::restore::{self, Input, Settings};
use quorate_etcdfile::snapshot::{HashError, Status, check_hash};
use serde_json::json;

use crate::common::table::render_table;
use crate::common::{Output, UsageError, size};
use crate::new_member::{NewMember, report};

#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// Output of status: simple, json, fields or table
    #[arg(short, long, global = true, default_value = "simple", value_name = "FORMAT")]
    write_out: Format,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Check a snapshot, and show its hash, revision, number of keys and size
    Status { file: PathBuf },
    /// Make the data directory of one member of a new cluster
    ///
    /// Run it for each member, with its own name and URL and the same --initial-cluster. Snapshots of etcd and of
    /// Quorate can be restored.
    Restore(Box<Restore>),
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub enum Format {
    Simple,
    Json,
    Fields,
    Table,
}

#[derive(Debug, clap::Args)]
pub struct Restore {
    file: PathBuf,
    #[command(flatten)]
    member: NewMember,
    /// Where to make the data directory. By default NAME.etcd
    #[arg(long, value_name = "FOLDER")]
    data_dir: Option<PathBuf>,
    /// The --wal-dir with which the member will be started. It must not exist yet
    #[arg(long, value_name = "FOLDER")]
    wal_dir: Option<PathBuf>,
    /// Accept a file without a hash, such as one copied from a data directory
    #[arg(long)]
    skip_hash_check: bool,
    /// The cluster's first start raises the revision, so that clients read their keys again. 0 prevents that, and keeps
    /// the old revisions readable. A number above a billion is the least increase
    #[arg(long, value_name = "NUMBER")]
    bump_revision: Option<u64>,
    /// Mark all revisions as compacted, so that watchers start anew. Goes with --bump-revision
    #[arg(long)]
    mark_compacted: bool,
    /// Accepted because etcdutl has it, without effect
    #[arg(long, hide = true)]
    initial_memory_map_size: Option<u64>,
}

impl Arguments {
    pub fn run(self, output: &mut Output) -> Result<()> {
        self.command.run(self.write_out, output)
    }
}

impl Command {
    pub fn run(self, format: Format, output: &mut Output) -> Result<()> {
        match self {
            Command::Status { file } => {
                find(&file)?;
                let status = Status::read(&file)?;
                verify(&file, output)?;
                output.line(format_status(&status, format));
                Ok(())
            }
            Command::Restore(flags) => flags.run(output),
        }
    }
}

impl Restore {
    fn run(self, output: &mut Output) -> Result<()> {
        let bump_revision = self.bump_revision.unwrap_or(0);
        if (bump_revision > 0) != self.mark_compacted {
            let text = "--mark-compacted required if --revision-bump > 0";
            return Err(UsageError(text.to_owned()).into());
        }
        find(&self.file)?;
        let input = Input::Snapshot {
            file: self.file,
            skip_hash_check: self.skip_hash_check,
            bump_revision,
        };
        let restored = restore::restore(&Settings {
            keeps_revisions: self.bump_revision == Some(0),
            ..self.member.settings(input, self.data_dir, self.wal_dir)
        })?;
        report("restored", &restored, output);
        Ok(())
    }
}

/// Only the hash at the end of the file shows a changed key or value, because pages have no checksums.
fn verify(file: &Path, output: &mut Output) -> Result<()> {
    let name = file.display();
    match check_hash(file) {
        Ok(()) => {}
        // A database from a data directory consists of whole pages.
        Err(HashError::Missing) if std::fs::metadata(file)?.len().is_multiple_of(512) => output.warn(format_args!(
            "{name} has no SHA-256 at its end, so its keys and values are unchecked, and a restore needs --skip-hash-check"
        )),
        Err(HashError::Missing | HashError::Different { .. }) => {
            bail!("snapshot file integrity check failed: {name} does not match the sha256 at its end. Use another backup")
        }
        Err(error @ (HashError::Io(_) | HashError::OtherFormat(_))) => return Err(error).context(format!("read {name}")),
    }
    Ok(())
}

/// The errors of a reader don't name the file. etcd's runbooks restore `member/snap/db` as a last resort, so a part of
/// a data directory gets the command that does that here.
fn find(file: &Path) -> Result<()> {
    let name = file.display();
    let found = std::fs::metadata(file).with_context(|| format!("open {name}"))?;
    let what = match found {
        _ if found.is_dir() => "a directory",
        _ if found.is_file() && is_store_file(file) => "the store file of a Quorate member",
        _ => return Ok(()),
    };
    let data_dir = file.ancestors().find(|dir| dir.join("member").is_dir());
    let data_dir = data_dir.map_or(Path::new("DATA_DIR"), |dir| {
        if dir.as_os_str().is_empty() {
            Path::new(".")
        } else {
            dir
        }
    });
    bail!(
        "{name} is {what}, and not a snapshot. To restore from the files of a stopped member, run `quoratectl import \
         --data-dir={} --to=NEW_DIR`. That needs the whole data directory, because the newest writes are in its log",
        data_dir.display()
    )
}

/// Goes by the magic in `src/store/FORMAT.md`, because a copy may have any name.
fn is_store_file(file: &Path) -> bool {
    let mut magic = [0; 16];
    let read = std::fs::File::open(file).and_then(|mut file| file.read_exact(&mut magic));
    read.is_ok() && magic == *b"quorate backend\n"
}

fn format_status(status: &Status, format: Format) -> String {
    let Status {
        hash,
        revision,
        keys,
        bytes,
        version,
    } = status;
    let size = size(*bytes);
    let cells = [
        format!("{hash:x}"),
        revision.to_string(),
        keys.to_string(),
        size,
        version.clone(),
    ];
    match format {
        Format::Simple => cells.join(", "),
        Format::Json => json!({
            "hash": hash, "revision": revision, "totalKey": keys, "totalSize": bytes, "version": version,
        })
        .to_string(),
        Format::Fields => format!(
            "\"Hash\" : {hash}\n\"Revision\" : {revision}\n\"Keys\" : {keys}\n\"Size\" : {bytes}\n\"Version\" : {version}"
        ),
        Format::Table => table(&["HASH", "REVISION", "TOTAL KEYS", "TOTAL SIZE", "VERSION"], &cells),
    }
}

pub fn table(heads: &[&str], cells: &[String]) -> String {
    render_table(heads, &[cells.to_vec()]).trim_end().to_owned()
}
