//! Creates a data directory of a new cluster from data of Quorate or etcd.
//!
//! ```text
//! snapshot ──────► database ─┐
//! stopped member ┬► database ┼─► <data-dir>/restoring/member: store, identity ─► <data-dir>/member
//!                └► log, keys of the v2 API ─┘
//! ```
//!
//! A stopped member of Quorate gives a snapshot first, of a copy of its files.
//!
//! The members that are restored from one source with the same `--initial-cluster` have the same first state, as if
//! each had received it from a leader. The last step is a rename, so a failure leaves no half-made data directory.
//!
//! * [`source`] — data that are checked, and their copy into a store;
//! * [`database`] — reads etcd's database file, which is also its snapshot; [`checksums`] — what members compare of it;
//! * [`etcd_member`] — reads a stopped etcd member; [`v2_store`] — its v2 store;
//! * [`quorate_member`] — reads a stopped member of Quorate;
//! * [`stream`] — fills the store from a change stream, such as a continuous backup;
//! * [`inherit`] — the name and peer URLs that an imported member keeps.

mod checksums;
mod database;
mod etcd_member;
mod inherit;
mod quorate_member;
mod source;
mod stream;
mod v2_store;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use quorate_raft::snapshot::founding_membership;
use quorate_store::backend::Applied;
use quorate_store::backend::disk::FileLocation;
use quorate_store::{HashKv, Received, Restorer, RowHasher, SystemTables};
use quorate_types::proto::quorate::ClusterInit;
use quorate_types::{ClusterId, MemberId, url};

use crate::addresses::system_resolve;
use crate::dir::RESTORING;
use crate::initial_cluster::{self, InitialCluster};
use crate::owner::{self, Owner};
use crate::scratch::Scratch;
use crate::{DataDir, History, InitialMembers, Record, export, new_history, offline};

pub(crate) use self::checksums::Checksums;
use self::database::Database;
pub(crate) use self::source::{NewStore, Source};
pub use self::stream::{StreamInput, StreamPosition};

/// The position of raft's first entry, which names the founders.
const FIRST_ENTRY: Applied = Applied { index: 1, term: 0 };

const LOST_AND_FOUND: &str = "lost+found";

/// Where the data come from.
#[derive(Clone)]
pub enum Input<'a> {
    Snapshot {
        file: PathBuf,
        skip_hash_check: bool,
        /// Increases the revision, and marks everything up to it as compacted. 0: does neither.
        bump_revision: u64,
    },
    /// A stopped member of etcd or Quorate.
    Member {
        data_dir: PathBuf,
        wal_dir: Option<PathBuf>,
    },
    Stream(&'a dyn StreamInput),
}

/// As the flags of `etcdutl snapshot restore`. With [`Input::Member`], an empty name, cluster or list of peer URLs
/// follows from the old member.
#[derive(Clone)]
pub struct Settings<'a> {
    pub input: Input<'a>,
    pub name: String,
    pub initial_cluster: String,
    pub initial_cluster_token: String,
    pub initial_advertise_peer_urls: String,
    pub data_dir: Option<PathBuf>,
    pub wal_dir: Option<PathBuf>,
    /// Switches authentication off in the new cluster. Users and roles stay.
    pub without_auth: bool,
    /// Takes only what belongs to the v2 API.
    pub only_v2: bool,
    /// The cluster makes no jump at its first start. That is always so for a member of etcd, which moves with all its
    /// writes.
    pub keeps_revisions: bool,
}

#[derive(Clone, Debug)]
pub struct Restored {
    pub data_dir: PathBuf,
    pub cluster: ClusterId,
    pub member: MemberId,
    pub revision: i64,
    /// The index of the v2 keys, if there are any.
    pub v2_index: Option<u64>,
    /// The cluster's first start raises the revision, the v2 index and the term.
    pub jumps: bool,
    /// The user to whom root has given the files.
    pub owner: Option<Owner>,
    /// Ids and peer URLs of all members of the new cluster.
    pub members: Vec<(MemberId, Vec<String>)>,
    /// Warnings about data that were left out or are uncertain.
    pub warnings: Vec<String>,
}

/// Runs all checks of [`restore`] in a temporary directory.
pub fn dry_run(settings: &Settings) -> anyhow::Result<Restored> {
    let data_dir = check_destination(settings)?;
    let scratch = Scratch::new(&std::env::temp_dir().join(format!("quorate-dry-run-{:016x}", rand::random::<u64>())))?;
    let restored = restore(&Settings {
        data_dir: Some(scratch.path().join("data")),
        ..settings.clone()
    })?;
    let owner = Destination::new(&settings.input, &data_dir).owner;
    Ok(Restored {
        data_dir,
        owner,
        ..restored
    })
}

/// The new data directory, if nothing is in the way.
fn check_destination(settings: &Settings) -> anyhow::Result<PathBuf> {
    let default = || PathBuf::from(format!("{}.etcd", settings.name));
    let data_dir = settings.data_dir.clone().unwrap_or_else(default);
    // An interrupted restore has left only its own directory. A new file system has `lost+found`.
    let is_ours = |name: std::io::Result<fs::DirEntry>| {
        name.is_ok_and(|name| name.file_name() == RESTORING || name.file_name() == LOST_AND_FOUND)
    };
    let is_empty = |dir: &Path| fs::read_dir(dir).is_ok_and(|mut names| names.all(is_ours));
    if data_dir.exists() && !is_empty(&data_dir) {
        bail!(
            "data-dir {:?} not empty or could not be read",
            data_dir.display().to_string()
        );
    }
    // Unlike etcd, this takes an empty directory, because a mount point can't be removed.
    if let Some(wal_dir) = settings.wal_dir.as_ref().filter(|dir| dir.exists() && !is_empty(dir)) {
        bail!("wal-dir {:?} exists", wal_dir.display().to_string());
    }
    let (Input::Snapshot { file: source, .. } | Input::Member { data_dir: source, .. }) = &settings.input else {
        return Ok(data_dir);
    };
    for dir in [data_dir.join(RESTORING), quorate_member::scratch_path(&data_dir)] {
        if let (Ok(source), Ok(dir)) = (source.canonicalize(), dir.canonicalize())
            && source.starts_with(&dir)
        {
            bail!(
                "the source is in {}, which this command uses for temporary files: move it",
                dir.display()
            );
        }
    }
    Ok(data_dir)
}

pub fn restore(settings: &Settings) -> anyhow::Result<Restored> {
    // Refuses wrong flags before it reads gigabytes.
    if !settings.inherits() {
        founders(settings, "")?;
    }
    let data_dir = check_destination(settings)?;
    let destination = Destination::new(&settings.input, &data_dir);
    let mut source = match &settings.input {
        Input::Snapshot {
            file,
            skip_hash_check,
            bump_revision,
        } => Source::of_snapshot(file, *skip_hash_check, *bump_revision)?,
        Input::Member { data_dir: old, wal_dir } => Source::of_member(old, wal_dir.as_deref(), &data_dir)?,
        Input::Stream(stream) => {
            let mut position = stream.open()?;
            if !settings.keeps_revisions {
                // The jump drops the old revisions anyway.
                position.compacted = position.revision;
            }
            let fill = |file: &Path, cluster| stream::fill(*stream, position, settings.without_auth, file, cluster);
            return create_member(&founders(settings, "")?, destination, !settings.keeps_revisions, fill);
        }
    };
    let jumps = !settings.keeps_revisions && source.etcd.is_none();
    let mut warnings = source.warnings().to_vec();
    warnings.extend(source.etcd.as_ref().and_then(|etcd| etcd.undecided_entries.clone()));
    let settings = &settings.inherit(&source.database.cluster, &mut warnings)?;
    if settings.without_auth {
        database::switch_auth_off(&mut source.database.system_tables);
    }
    if settings.only_v2 {
        source.database.forget_v3();
    }
    let founders = founders(settings, &source.mark)?;
    let restored = create_member(&founders, destination, jumps, |file, cluster| {
        let options = quorate_store::Options::for_tools();
        let new = source.fill(Box::new(FileLocation::new(file)), options, cluster, FIRST_ENTRY)?;
        let filled = Filled {
            revision: new.store.revision().0,
            v2_index: new.v2_index,
            fingerprint: export::fingerprint(&new.store)?.wrapping_add(new.v2_index_in_snapshot),
        };
        new.close()?;
        Ok(filled)
    })?;
    Ok(Restored { warnings, ..restored })
}

/// The hash of all keys in a snapshot or in a database of etcd, as members compute it. `revision` 0: of the newest
/// state.
pub fn hash_of(file: &Path, revision: i64) -> anyhow::Result<HashKv> {
    let database = Database::open(file)?;
    let mut hasher = RowHasher::new(revision, database.revision, database.compacted)?;
    database.each_row(&mut |row| {
        hasher.add(row);
        Ok(())
    })?;
    Ok(hasher.finish())
}

/// Checks the new membership as a founding member does. `mark` goes into the id of the cluster.
fn founders(settings: &Settings, mark: &str) -> anyhow::Result<InitialCluster> {
    let token = format!("{}{mark}", settings.initial_cluster_token);
    let urls = &settings.initial_advertise_peer_urls;
    let invalid = |reason| anyhow!("invalid value {urls:?} for --initial-advertise-peer-urls: {reason}");
    let urls = url::parse_list(urls).map_err(invalid)?;
    if let Some(url) = urls.iter().find(|url| !url.scheme.is_unix() && url.host.is_empty()) {
        return Err(invalid(format!("unexpected empty host ({url})")));
    }
    let flags = initial_cluster::Flags {
        name: &settings.name,
        initial_cluster: &settings.initial_cluster,
        initial_cluster_token: &token,
        initial_advertise_peer_urls: &urls,
    };
    Ok(initial_cluster::found(&flags, &system_resolve, Duration::ZERO)?)
}

/// The new data directory, as it was before the restore.
struct Destination {
    data_dir: PathBuf,
    /// The outermost directory that the restore creates.
    created: Option<PathBuf>,
    owner: Option<Owner>,
}

impl Destination {
    fn new(input: &Input, data_dir: &Path) -> Self {
        let owner = match input {
            Input::Member { data_dir: source, .. } if !data_dir.exists() => {
                Owner::of(source).or_else(|| Owner::of(&source.join("member")))
            }
            _ => Owner::of(data_dir),
        };
        Self {
            data_dir: data_dir.to_owned(),
            created: owner::first_missing(data_dir),
            owner,
        }
    }

    fn chown(&self, path: &Path) -> anyhow::Result<()> {
        self.owner.map_or(Ok(()), |owner| owner.chown(path))
    }
}

/// The closed store of a new member.
struct Filled {
    revision: i64,
    v2_index: Option<u64>,
    /// Members with different ones refuse each other.
    fingerprint: u64,
}

fn finish(restorer: Restorer, cluster: ClusterInit, tables: SystemTables) -> anyhow::Result<Received> {
    let voters = cluster.members.iter().filter(|member| !member.is_learner);
    let voters: BTreeSet<u64> = voters.map(|member| member.id).collect();
    Ok(restorer.finish(cluster, founding_membership(voters), tables)?)
}

/// `fill` writes the store. After an error, the destination is as it was.
fn create_member(
    founders: &InitialCluster,
    destination: Destination,
    jumps: bool,
    fill: impl FnOnce(&Path, ClusterInit) -> anyhow::Result<Filled>,
) -> anyhow::Result<Restored> {
    let data_dir = &destination.data_dir;
    let was_there = data_dir.exists();
    let left = data_dir.join(RESTORING);
    if left.exists() {
        fs::remove_dir_all(&left).with_context(|| format!("remove {}", left.display()))?;
    }
    let filled = write_member(founders, &destination, jumps, fill).inspect_err(|_| {
        let _ = fs::remove_dir_all(if was_there { &left } else { data_dir });
    })?;
    let members = founders.membership().members.into_iter();
    Ok(Restored {
        revision: filled.revision,
        cluster: ClusterId(founders.cluster_id),
        member: founders.member_id(),
        v2_index: filled.v2_index,
        jumps,
        owner: destination.owner,
        data_dir: destination.data_dir,
        warnings: Vec::new(),
        members: members.map(|member| (MemberId(member.id), member.peer_ur_ls)).collect(),
    })
}

fn write_member(
    founders: &InitialCluster,
    destination: &Destination,
    jumps: bool,
    fill: impl FnOnce(&Path, ClusterInit) -> anyhow::Result<Filled>,
) -> anyhow::Result<Filled> {
    let data_dir = &destination.data_dir;
    let target = data_dir.join(RESTORING);
    let members = founders.membership().members;
    let created = DataDir::open(&target, None)?;
    // Already now, because a repetition after an interruption takes the owner from the directory.
    destination.chown(destination.created.as_ref().unwrap_or(&target))?;
    let cluster = ClusterInit {
        cluster_id: founders.cluster_id,
        members: members.clone(),
        incarnations: Vec::new(),
    };
    let filled = fill(&created.store(), cluster)?;
    if jumps {
        new_history::mark(&target, filled.revision)?;
    }
    created.complete(&Record {
        cluster: ClusterId(founders.cluster_id),
        member: founders.member_id(),
        incarnation: rand::random(),
        log_made: false,
        origin: InitialMembers::Founded(members),
        founded_with: BTreeMap::new(),
        history: History {
            // A founder that expects no jump would serve before it, so the others must refuse it.
            base: Some(filled.fingerprint ^ u64::from(jumps) << 62),
            ..History::default()
        },
    })?;
    drop(created);
    destination.chown(&target)?;
    let renamed = fs::rename(target.join("member"), data_dir.join("member"));
    renamed.with_context(|| format!("rename {}", target.join("member").display()))?;
    fs::remove_dir_all(&target).with_context(|| format!("remove {}", target.display()))?;
    offline::sync_dir(data_dir)?;
    Ok(filled)
}
