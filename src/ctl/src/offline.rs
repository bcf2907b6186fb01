//! Commands for the data directory of a stopped member.

use std::path::PathBuf;

use anyhow::{Result, bail};
use clap::Args;
use quorate_datadir::offline::{self, Fault, Location};
use quorate_datadir::{convert, restore};
use quorate_types::go;
use serde_json::json;

use crate::common::{Output, UsageError, size};
use crate::snapshot::{Format, table};

/// How often `repair` looks for what a change has revealed: once for each kind of change, and once more.
const ROUNDS: usize = 8;

const ETCD_DEFAULT_QUOTA_BYTES: u64 = 2 << 30;

#[derive(Debug, Args)]
struct DirFlags {
    /// The member's --data-dir
    #[arg(long, default_value = "default.etcd", value_name = "FOLDER")]
    data_dir: PathBuf,
    /// The member's --wal-dir, if it has one
    #[arg(long, value_name = "FOLDER")]
    wal_dir: Option<PathBuf>,
}

impl DirFlags {
    fn location(&self) -> Location {
        Location {
            data_dir: self.data_dir.clone(),
            wal_dir: self.wal_dir.clone(),
        }
    }
}

/// Read all data of a stopped member, and say what is corrupt
///
/// It changes nothing. `check perf` and `check datascale` ask a running cluster instead.
#[derive(Debug, Args)]
pub struct Check {
    #[command(flatten)]
    dirs: DirFlags,
}

/// Repair the data directory of a stopped member
///
/// Without --accept-loss it makes only changes that lose no write. It keeps every file that it replaces.
#[derive(Debug, Args)]
pub struct Repair {
    #[command(flatten)]
    dirs: DirFlags,
    /// Only say what would be done
    #[arg(long)]
    dry_run: bool,
    /// Also make changes that lose writes
    #[arg(long)]
    accept_loss: bool,
}

/// Turn the data directory of a stopped member into one of etcd
///
/// Stop the clients and all members, and run it on each member. etcd then starts with the same ids and the present data.
/// The files of Quorate are kept beside the new ones.
#[derive(Debug, Args)]
pub struct ToEtcd {
    #[command(flatten)]
    dirs: DirFlags,
    /// Make this member the only one of its cluster, if the others are lost for good
    #[arg(long)]
    force_new_cluster: bool,
    /// Only check that the conversion succeeds. Do that on all members before you convert one
    #[arg(long)]
    dry_run: bool,
}

/// Give the free space of a stopped member's store back to the disk
#[derive(Debug, Args)]
pub struct Defrag {
    #[command(flatten)]
    dirs: DirFlags,
}

/// Compute the hash of all keys, by which members are compared
#[derive(Debug, Args)]
pub struct HashKv {
    /// A snapshot, a database of etcd, or the data directory of a stopped member
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// The last revision that counts
    #[arg(long, default_value_t = 0)]
    rev: i64,
}

/// Accept etcdutl's migrate, and change nothing
///
/// Quorate 0.5.0 reads the same format as this release. To go back to etcd itself, use to-etcd.
#[derive(Debug, Args)]
pub struct Migrate {
    #[command(flatten)]
    dirs: DirFlags,
    /// The version, as 3.6
    #[arg(long, value_name = "VERSION")]
    target_version: String,
    /// Accepted because etcdutl has it, without effect
    #[arg(long, hide = true)]
    force: bool,
}

impl ToEtcd {
    pub fn run(self, output: &mut Output) -> Result<()> {
        let reverted = convert::to_etcd(&self.dirs.location(), self.force_new_cluster, self.dry_run)?;
        let data_dir = self.dirs.data_dir.display();
        let Some(reverted) = reverted else {
            output.line(format_args!("{data_dir} has etcd's format already"));
            return Ok(());
        };
        output.line(match &reverted.kept {
            Some(kept) => format!(
                "{data_dir} is now a data directory of etcd. The files of Quorate are in {}",
                kept.display()
            ),
            None => format!("{data_dir} can be converted, and is still a data directory of Quorate"),
        });
        let is_converted = reverted.kept.is_some();
        let written = match reverted.way {
            convert::Way::Original if is_converted => {
                output.line("it has etcd's own files again, because the new cluster had given it nothing newer");
                return Ok(());
            }
            convert::Way::Resumed | convert::Way::Original => return Ok(()),
            convert::Way::Exported(written) => written,
        };
        output.line(format_args!(
            "member {} of cluster {}, at revision {}",
            written.member, written.cluster, written.revision
        ));
        let quota = convert::room::with_headroom(written.database_bytes);
        let need = format!(
            "etcd's database has {} bytes, so etcd needs --quota-backend-bytes={quota} or more",
            written.database_bytes
        );
        if quota > ETCD_DEFAULT_QUOTA_BYTES {
            output.warn(need);
        } else {
            output.line(need);
        }
        if is_converted && written.members > 1 {
            output.line(format_args!(
                "run this on each of the {} members, and then start etcd on them",
                written.members
            ));
        }
        if written.has_v2_data {
            output.warn("only etcd 3.4 and 3.5 serve the v2 keys and users. etcd 3.6 does not start with them");
        }
        Ok(())
    }
}

impl Check {
    pub fn run(self, output: &mut Output) -> Result<()> {
        let found = offline::examine(&self.dirs.location())?;
        for (name, value) in &found.facts {
            output.line(format_args!("{name}: {value}"));
        }
        if found.faults.is_empty() {
            output.line("all data can be read, and fit together");
            return Ok(());
        }
        print_faults(&found.faults, output);
        let repairable = found.faults.iter().any(|fault| fault.fix.is_some());
        let hint = if repairable {
            ": `quoratectl repair --dry-run` says what can be done"
        } else {
            ""
        };
        bail!("{} has faults{hint}", self.dirs.data_dir.display())
    }
}

fn print_faults(faults: &[Fault], output: &mut Output) {
    for Fault { what, remedy, fix } in faults {
        let loses = fix.as_ref().is_some_and(offline::Fix::loses_writes);
        let loss = if loses {
            " (loses writes: needs --accept-loss)"
        } else {
            ""
        };
        output.line(format_args!("fault: {what}\n  {remedy}{loss}"));
    }
}

impl Repair {
    pub fn run(self, output: &mut Output) -> Result<()> {
        let location = self.dirs.location();
        let repair = (!self.dry_run).then(|| offline::Repair::begin(&location)).transpose()?;
        for _ in 0..ROUNDS {
            let found = match &repair {
                Some(repair) => repair.examine()?,
                None => offline::examine(&location)?,
            };
            if found.faults.is_empty() {
                output.line("all data can be read, and fit together");
                return Ok(());
            }
            print_faults(&found.faults, output);
            let Some(repair) = &repair else { return Ok(()) };
            let possible = found.faults.iter().find_map(|fault| {
                let fix = fault.fix.as_ref()?;
                (self.accept_loss || !fix.loses_writes()).then_some(fix)
            });
            match possible {
                Some(fix) => output.line(format_args!("done: {}", repair.apply(fix)?)),
                None => bail!("{} still has faults", self.dirs.data_dir.display()),
            }
        }
        bail!(
            "{} still has faults after several changes",
            self.dirs.data_dir.display()
        )
    }
}

impl Defrag {
    pub fn run(self, output: &mut Output) -> Result<()> {
        let data_dir = &self.dirs.data_dir;
        if let Err(error) = std::fs::metadata(data_dir) {
            let shown = data_dir.display();
            let why = go::error_text(&error);
            bail!("Failed to defragment etcd data[{shown}] (stat {shown}: {why})");
        }
        let (before, after) = offline::defragment(&self.dirs.location())?;
        output.line(format_args!(
            "{}: {} before, {} now",
            data_dir.display(),
            size(before),
            size(after)
        ));
        output.logged.push("finished defragmenting directory");
        Ok(())
    }
}

impl HashKv {
    pub fn run(self, format: Format, output: &mut Output) -> Result<()> {
        let found = if self.file.is_dir() {
            offline::hash(
                &Location {
                    data_dir: self.file,
                    wal_dir: None,
                },
                self.rev,
            )?
        } else {
            restore::hash_of(&self.file, self.rev)?
        };
        let hash = found.hash;
        let at = found.at.0;
        let compacted = found.compacted;
        let cells = [hash.to_string(), at.to_string(), compacted.to_string()];
        output.line(match format {
            Format::Simple => cells.join(", "),
            Format::Json => json!({ "hash": hash, "hashRevision": at, "compactRevision": compacted }).to_string(),
            Format::Fields => {
                format!("\"Hash\" : {hash}\n\"Hash revision\" : {at}\n\"Compact revision\" : {compacted}")
            }
            Format::Table => table(&["HASH", "HASH REVISION", "COMPACT REVISION"], &cells),
        });
        Ok(())
    }
}

impl Migrate {
    pub fn run(self, output: &mut Output) -> Result<()> {
        let target = &self.target_version;
        let parts: Option<Vec<u32>> = target.split('.').map(|part| part.parse().ok()).collect();
        let version = match parts.as_deref() {
            Some([major, minor]) => (*major, *minor),
            _ => {
                let text = format!("wrong target version format, expected \"X.Y\", got {target:?}");
                return Err(UsageError(text).into());
            }
        };
        if version < (3, 5) {
            let text = format!("target version {target:?} not supported. Minimal \"3.5\"");
            return Err(UsageError(text).into());
        }
        if version > (3, 7) {
            bail!("cannot create migration plan: version \"{target}.0\" is not supported");
        }
        // Finds a directory that is none, or of etcd.
        offline::examine(&self.dirs.location())?;
        output.line("storage version up-to-date: the store needs no change");
        output.logged.push("storage version up-to-date");
        if version < (3, 7) {
            output.line("Quorate 0.5.0 opens this directory as it is.");
            output.line("To go back to 0.4.0 or earlier, restore a snapshot with the quoratectl of that release.");
            output.line("To go back to etcd, run quoratectl to-etcd.");
        }
        Ok(())
    }
}
