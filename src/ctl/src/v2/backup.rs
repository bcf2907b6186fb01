//! `backup`: the data directory of a new cluster with one member, made from that of a stopped one.

use std::path::PathBuf;

use clap::Args;
use quorate_datadir::restore::{self, Input, Settings};

use super::{BAD_ARGS, CommandResult, Failure, Session};

/// Copy the data of a stopped member to a new data directory, with new ids
#[derive(Debug, Args)]
pub struct Backup {
    /// Data directory of the stopped member, of etcd or Quorate
    #[arg(long, value_name = "FOLDER")]
    data_dir: PathBuf,
    /// The --wal-dir of that member, if it had one
    #[arg(long, value_name = "FOLDER")]
    wal_dir: Option<PathBuf>,
    /// Where to make the new data directory
    #[arg(long, value_name = "FOLDER")]
    backup_dir: PathBuf,
    /// The --wal-dir with which the copy will be started
    #[arg(long, value_name = "FOLDER")]
    backup_wal_dir: Option<PathBuf>,
    /// Also copy the keys of the v3 API
    #[arg(long)]
    with_v3: bool,
}

impl Backup {
    pub fn run(self, session: Session<'_>) -> CommandResult {
        let restored = restore::restore(&Settings {
            input: Input::Member {
                data_dir: self.data_dir,
                wal_dir: self.wal_dir,
            },
            name: "default".to_owned(),
            initial_cluster: "default=http://localhost:2380".to_owned(),
            initial_cluster_token: format!("backup-{:016x}", rand::random::<u64>()),
            initial_advertise_peer_urls: "http://localhost:2380".to_owned(),
            data_dir: Some(self.backup_dir),
            wal_dir: self.backup_wal_dir,
            without_auth: false,
            only_v2: !self.with_v3,
        });
        let restored = restored.map_err(|error| Failure::new(BAD_ARGS, format!("{error:#}")))?;
        for warning in &restored.warnings {
            writeln!(session.err, "warning: {warning}")?;
        }
        let dir = restored.data_dir.display();
        Ok(writeln!(
            session.err,
            "copied the data to {dir}: start a member with it"
        )?)
    }
}
