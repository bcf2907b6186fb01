//! Chooses the files from which etcd would start, and checks that they fit together.

use std::fs::{File, TryLockError};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow, bail, ensure};
use quorate_etcdfile::Access;
use quorate_etcdfile::v2::RaftSnapshot;
use quorate_etcdfile::wal::Log;

use crate::restore::database::Database;

pub struct Files {
    pub database: PathBuf,
    snapshots: PathBuf,
    log: PathBuf,
    pub access: Access,
    /// Keeps a stopped etcd from starting during the import.
    _lock: File,
}

impl Files {
    /// Refuses a directory that is not etcd's, or that etcd is using although it should be stopped.
    pub fn find(data_dir: &Path, wal_dir: Option<&Path>, access: Access) -> Result<Self> {
        let snapshots = data_dir.join("member/snap");
        let database = snapshots.join("db");
        let log = wal_dir.map_or_else(|| data_dir.join("member/wal"), Path::to_owned);
        let lock = File::open(&database).map_err(|error| match error.kind() {
            ErrorKind::NotFound if log.exists() => without_database(&database, &error.into()),
            ErrorKind::NotFound => anyhow!(
                "{} is no data directory of etcd: it has no member/snap/db",
                data_dir.display()
            ),
            _ => anyhow!("open {}: {error}", database.display()),
        })?;
        if access == Access::Stopped {
            match lock.try_lock_shared() {
                Err(TryLockError::WouldBlock) => bail!("an etcd is running with {}: stop it first", data_dir.display()),
                locked => locked.with_context(|| format!("lock {}", database.display()))?,
            }
        }
        Ok(Self {
            database,
            snapshots,
            log,
            access,
            _lock: lock,
        })
    }

    pub fn open_log(&self) -> Result<Log> {
        let path = self.log.display();
        let usual = self.snapshots.with_file_name("wal");
        ensure!(
            self.log.exists() || !usual.exists(),
            "{path} does not exist, but {} does, as after a restore without --wal-dir: move it there",
            usual.display()
        );
        ensure!(
            self.log.exists(),
            "{path} does not exist: give --wal-dir if etcd kept its log elsewhere"
        );
        Ok(Log::open_with(&self.log, self.access)?)
    }

    pub fn open_database(&self) -> Result<Database> {
        let opened = Database::open_of_member(&self.database, self.access);
        opened.map_err(|error| without_database(&self.database, &error))
    }

    /// A member that crashed while it installed a leader's snapshot has the newer database under another name.
    pub fn newest_database(&mut self, database: Database, log: &Log) -> Result<Database> {
        let Some(snapshot) = log
            .snapshots
            .last()
            .filter(|snapshot| snapshot.index > database.applied)
        else {
            return Ok(database);
        };
        let received = self.snapshots.join(format!("{:016x}.snap.db", snapshot.index));
        if !received.exists() {
            let error = anyhow!(
                "it ends at entry {}, before the raft snapshot of entry {}",
                database.applied,
                snapshot.index
            );
            return Err(without_database(&self.database, &error));
        }
        self.database = received;
        self.open_database()
    }

    /// The newest readable raft snapshot. `None`: the log has all entries from the first one.
    pub fn snapshot(&self, log: &Log) -> Result<Option<RaftSnapshot>> {
        let mut found = None;
        let mut first_error = None;
        for record in log.snapshots.iter().rev() {
            match RaftSnapshot::read(&self.snapshots, record) {
                Ok(saved) => {
                    found = Some(saved);
                    break;
                }
                Err(error) => first_error = first_error.or(Some(error)),
            }
        }
        match log.entries(found.as_ref().map_or(0, |saved| saved.index)) {
            Ok(_) => Ok(found),
            Err(gap) => Err(first_error.unwrap_or(gap).into()),
        }
    }

    /// Adds advice to an error about the log or the raft snapshots.
    pub fn without_log(&self, error: &anyhow::Error) -> anyhow::Error {
        anyhow!(
            "{error:#}. Import the directory of another member, or restore a backup. As a last resort, `quoratectl \
             snapshot restore --skip-hash-check {}` recovers the v3 data without the last writes, and no v2 data",
            self.database.display()
        )
    }
}

fn without_database(path: &Path, error: &anyhow::Error) -> anyhow::Error {
    anyhow!(
        "{}: {error:#}. Import the directory of another member, or restore a backup",
        path.display()
    )
}
