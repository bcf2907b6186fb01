//! The data directory of a stopped etcd member as a source: its database, the entries that its log has after the last
//! commit of it, and the keys of the v2 API.

use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use quorate_etcdfile::raft::{self, Request};
use quorate_etcdfile::v2::Saved;
use quorate_etcdfile::wal::Log;
use quorate_store::Applier;
use quorate_store::backend::Applied;
use quorate_store::command::{Command, Commands, Principal};
use quorate_types::proto::quorate::{LeaseGrant, LeaseRevoke, V2UsersRecord};

use super::database::Database;
use super::keys::Keys;

/// Commands that are applied at a time.
const BATCH: usize = 512;

/// Where the parts of a member are.
pub struct Places {
    pub database: PathBuf,
    snapshots: PathBuf,
    log: PathBuf,
}

impl Places {
    /// Refuses a directory that is none of etcd, or that etcd is using.
    pub fn find(data_dir: &Path, wal_dir: Option<&Path>) -> anyhow::Result<Self> {
        let member = data_dir.join("member");
        let places = Self {
            database: member.join("snap/db"),
            snapshots: member.join("snap"),
            log: wal_dir.map_or_else(|| member.join("wal"), Path::to_owned),
        };
        let database = File::open(&places.database)
            .with_context(|| format!("{} is no data directory of etcd", data_dir.display()))?;
        // A running etcd holds a lock on the file.
        if database.try_lock_shared().is_err() {
            bail!("an etcd is running with {}: stop it first", data_dir.display());
        }
        Ok(places)
    }
}

/// What the database of the member does not have.
pub struct Rest {
    log: Log,
    /// The last entry that the database has.
    applied: u64,
    /// Whether the database says that users have to log in.
    has_auth_on: bool,
    /// The last entry in `keys`.
    saved: u64,
    keys: Keys,
}

impl Rest {
    pub fn open(places: &Places, database: &Database) -> anyhow::Result<Self> {
        let applied = database.applied;
        let saved = Saved::newest(&places.snapshots)?;
        let (saved, keys) = match saved {
            Some(saved) => (saved.index, Keys::of(&saved.store)?),
            None => (0, Keys::default()),
        };
        let log = Log::open(&places.log, saved.min(applied)).context("read the log")?;
        let mut rest = Self {
            log,
            applied,
            has_auth_on: database.has_auth_on(),
            saved,
            keys,
        };
        rest.replay_keys()?;
        Ok(rest)
    }

    /// Applies the requests of the v2 API, and what else changed the index of the v2 store.
    fn replay_keys(&mut self) -> anyhow::Result<()> {
        for entry in self.log.entries() {
            let entry = entry?;
            if entry.index <= self.saved || entry.data.is_empty() {
                continue;
            }
            match entry.kind {
                raft::REQUEST => self.keys.request(&request(&entry)?),
                _ => self.keys.membership(&entry.data)?,
            }
        }
        Ok(())
    }

    /// Index and term of the last raft entry. Equal for members with equal data.
    pub fn last(&self) -> (u64, u64) {
        self.log.last().unwrap_or((self.applied.max(self.saved), 0))
    }

    /// The keys of the v2 API, if there ever were any.
    pub fn keys(&self) -> anyhow::Result<Option<quorate_store::tables::v2::Tree>> {
        self.keys.clone().of_clients()
    }

    /// The users and roles of the v2 API, and whether they count.
    pub fn v2_users(&self) -> Vec<V2UsersRecord> {
        self.keys.users()
    }

    /// Whether the log may have requests of the v3 API that the database lacks.
    pub fn has_requests(&self) -> bool {
        self.log.last().is_some_and(|(index, _)| index > self.applied)
    }

    /// Applies the requests of the v3 API that the database lacks. `at`: the last position of the store.
    pub fn apply(&self, applier: &mut Applier, mut at: Applied) -> anyhow::Result<()> {
        let mut commands = Commands::default();
        let mut outcomes = Vec::new();
        let mut apply = |commands: &mut Commands| {
            if commands.is_empty() {
                return Ok(());
            }
            at.index += 1;
            outcomes.clear();
            applier.apply(at, std::mem::take(commands), &mut outcomes)
        };
        for entry in self.log.entries() {
            let entry = entry?;
            if entry.index <= self.applied || entry.kind != raft::REQUEST || entry.data.is_empty() {
                continue;
            }
            let request = request(&entry)?;
            // etcd writes this one into the database at once, but not always the number of its entry.
            if request.auth_enable.is_some() && self.has_auth_on {
                continue;
            }
            if request.changes_users() {
                bail!(
                    "the last requests of this member changed users or roles, and its database does not have them yet: \
                     start etcd with this directory, stop it in order, and import it then"
                );
            }
            if let Some(command) = command(request) {
                // etcd has judged it.
                commands.push(Principal::Member, command);
            }
            if commands.len() >= BATCH {
                apply(&mut commands)?;
            }
        }
        apply(&mut commands)?;
        Ok(())
    }
}

fn request(entry: &raft::Entry) -> anyhow::Result<Request> {
    raft::request(&entry.data).with_context(|| format!("read log entry {}", entry.index))
}

/// The command with the same effect. Requests about the cluster have none, because the members are new.
fn command(request: Request) -> Option<Command> {
    let Request {
        put,
        delete_range,
        txn,
        compaction,
        lease_grant,
        lease_revoke,
        ..
    } = request;
    put.map(Command::Put)
        .or(delete_range.map(Command::DeleteRange))
        .or(txn.map(Command::Txn))
        .or(compaction.map(Command::Compact))
        .or(lease_grant.map(|grant| {
            Command::LeaseGrant(LeaseGrant {
                id: grant.id,
                ttl_secs: grant.ttl,
            })
        }))
        .or(lease_revoke.map(|revoke| {
            Command::LeaseRevoke(LeaseRevoke {
                id: revoke.id,
                expired_in_term: 0,
            })
        }))
}
