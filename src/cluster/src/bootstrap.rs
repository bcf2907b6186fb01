//! Decides this member's ids and cluster at its start. A member with data reads them from its data directory and
//! ignores the bootstrap settings.
//!
//! ```text
//! data? ─ yes ────────────────────────────────────────────────────────────► read identity and origin
//!   └─ no ─ new ──────► settings valid? ─► running already? ─► founds  ─┐
//!        ├─ existing ─► which member are we? ─► versions?   ─► joins   ─┼─► write identity and origin
//!        │              └ no file written up to here ┘                  │
//!        └─ auto ─► write a promise ─► query all founders, and wait ────┘
//! ```
//!
//! * [`founders`] — chooses where the founding members are listed; [`srv`] — in DNS; [`discovery`] — at a discovery
//!   service;
//! * [`already_running`] — checks that the cluster is not running yet; [`join_existing`] — finds this member in a
//!   running cluster;
//! * [`auto`] — finds out whether this member founds or joins;
//! * [`conversion`] — runs before all this, if the data directory is etcd's;
//! * [`startup_status`] — the member's status meanwhile;
//! * [`peers`] — requests to other members.

pub mod already_running;
pub mod auto;
pub mod conversion;
pub mod discovery;
mod founders;
pub mod join_existing;
#[cfg(test)]
mod mock_peers;
pub mod peers;
pub mod srv;
pub mod startup_status;

use auto::peer_status::PeerStatus;
use peers::Peers;
use quorate_config::{ClusterState, Config, Discovery};
use quorate_datadir::addresses::Resolve;
use quorate_datadir::{Boot, Contents, DataDir, History, InitialMembers, Record, initial_cluster, inspect};
use quorate_types::proto::etcdserverpb::Member;
use quorate_types::{ClusterId, MemberId};
use startup_status::StartupStatus;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;
use tracing::{info, warn};

/// As `--expect-cluster-id`, it makes a member without data wait. A member with data starts, because a cluster that is
/// installed again on its old volumes needs no restore.
const AWAITS_RESTORE: ClusterId = ClusterId(u64::MAX);

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    DataDir(#[from] quorate_datadir::Error),
    #[error(transparent)]
    Srv(#[from] srv::Error),
    #[error("failed to join discovery cluster ({0})")]
    Discovery(discovery::Error),
    #[error(transparent)]
    InitialCluster(#[from] initial_cluster::Error),
    #[error(transparent)]
    Running(#[from] already_running::Error),
    #[error(transparent)]
    Existing(#[from] join_existing::Error),
    #[error(
        "--expect-cluster-id={expected}, but {found}: correct the flag, or give this member the data directory of that \
         cluster"
    )]
    OtherCluster { expected: ClusterId, found: String },
    #[error(
        "with --expect-cluster-id={0} a member founds no cluster: start it with --initial-cluster-state=existing or auto"
    )]
    FoundsNothing(ClusterId),
    #[error("--force-new-cluster needs the data of a member that has served, and {} has none", .0.display())]
    NothingToForce(PathBuf),
    #[error("--suspend-start: this member stays down while a restore or a recovery replaces the cluster's data")]
    Suspended,
    #[error("without these settings of the configuration file, this member could found a cluster of its own: {0}")]
    MisplacedKeys(String),
}

// Not derived, because the text above already contains that of the cause.
impl From<discovery::Error> for Error {
    fn from(error: discovery::Error) -> Self {
        Self::Discovery(error)
    }
}

/// The sources that a member without data queries at its start.
#[derive(Clone, Copy)]
pub struct Sources<'a> {
    /// The addresses of a host name.
    pub resolve: Resolve<'a>,
    /// The SRV records of a name.
    pub lookup: srv::Lookup<'a>,
    /// Connects to the discovery service of these settings.
    pub discovery: Connect<'a>,
    pub peers: &'a dyn Peers,
    /// Publishes on the peer port this member's status for others that have no data either. `None`: nothing.
    pub publish_peer_status: &'a dyn Fn(Option<PeerStatus>),
    /// Publishes the status for `/quorate/member`.
    pub publish_startup_status: &'a dyn Fn(StartupStatus),
    /// How long the lookup of a name is retried.
    pub resolve_timeout: Duration,
}

pub type Connect<'a> = &'a dyn Fn(&Discovery) -> Result<Box<dyn discovery::Service>, discovery::Error>;

/// A member whose ids are decided and whose data directory is locked by this process.
#[derive(Debug)]
pub struct Prepared {
    pub data_dir: DataDir,
    pub identity: Identity,
    /// The number of the start before this one; 0 if there was none.
    pub previous_boot: u64,
    pub start: Start,
    /// The content of the identity file.
    pub record: Record,
}

/// Identifies this process among all starts of all members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identity {
    pub cluster: ClusterId,
    pub member: MemberId,
    /// The random number of the data directory.
    pub incarnation: u64,
    /// The number of this start of the data directory, from 1.
    pub boot: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// A new member that founds the cluster together with the other members of its origin.
    Found,
    /// A new member that was added to a running cluster.
    Join,
    /// A member that was started before.
    Restart,
}

/// Blocks for a while for names that don't resolve and for other members, and without limit while founders are missing
/// at a discovery service, or while another process holds the data directory. If a new member is refused, nothing has
/// been written.
pub fn prepare(config: &Config, sources: &Sources<'_>) -> Result<Prepared, Error> {
    if config.is_suspended {
        return Err(Error::Suspended);
    }
    let root = config.data_dir.as_path();
    let wal_dir = config.wal_dir.as_deref();
    let is_auto = config.initial_cluster_state == ClusterState::Auto;
    config.superseded.set_aside(root)?;
    if is_auto {
        DataDir::set_removed_aside(root, wal_dir)?;
    }
    let decide = || decide(config, sources).inspect_err(advise);
    let is_new = match inspect(root, wal_dir) {
        // Another process may just be moving the files. With the lock, no other one does.
        Err(error) if is_auto && error.is_corrupt() => DataDir::open(root, wal_dir)?.record()?.is_none(),
        found => found? == Contents::Empty,
    };
    let decided = match is_new {
        // A member with data needs no bootstrap settings, and etcd has started with the same file.
        true if !config.misplaced_bootstrap_keys.is_empty() => {
            return Err(Error::MisplacedKeys(config.misplaced_bootstrap_keys.join("; ")));
        }
        true if is_auto => {
            auto::check(config, sources)?;
            // On Kubernetes all members share their flags with the survivor.
            if config.force_new_cluster {
                warn!("--force-new-cluster has no effect, because this member has no data");
            }
            None
        }
        true if config.force_new_cluster => return Err(Error::NothingToForce(root.to_path_buf())),
        true => Some(decide()?),
        false => None,
    };
    let data_dir = DataDir::open(root, wal_dir)?;
    if let Some(mut record) = data_dir.record()? {
        // Bootstrap flags apply to new members only. This one has voted and acknowledged writes under its stored
        // identity, so it keeps that identity, and founds or joins as it first decided.
        check_restart(config, &record)?;
        let counted = !record.origin.members().is_empty();
        if !counted {
            record.origin = InitialMembers::Founded(vec![alone(config, record.member)]);
        }
        let boot = data_dir.count_boot(counted)?;
        if !counted {
            data_dir.write_record(&record)?;
        }
        return Ok(prepared(data_dir, record, Start::Restart, boot));
    }
    let mut record = match decided {
        Some(record) => record,
        None if is_auto => auto::decide(config, sources, &data_dir)?,
        None => decide()?,
    };
    record.history.base = matches!(record.origin, InitialMembers::Founded(_)).then_some(History::EMPTY_BASE);
    // Others may have founded a cluster with this number.
    if let Some(promise) = data_dir.promise()? {
        record.incarnation = promise.incarnation;
    }
    info!(
        "member-id" = %record.member,
        "cluster-id" = %record.cluster,
        members = record.origin.members().len(),
        founds = matches!(record.origin, InitialMembers::Founded(_)),
        "decided the ids of this member and its cluster"
    );
    // Count the start before the identity is written: if the count is missing beside an identity, it was lost.
    let boot = data_dir.count_boot(false)?;
    data_dir.write_record(&record)?;
    data_dir.forget_promise();
    let start = match record.origin {
        InitialMembers::Founded(_) => Start::Found,
        InitialMembers::Joined(_) => Start::Join,
    };
    Ok(prepared(data_dir, record, start, boot))
}

fn prepared(data_dir: DataDir, record: Record, start: Start, boot: Boot) -> Prepared {
    // A member must start on a full disk.
    if let Err(error) = data_dir.keep_etcd_out() {
        warn!(%error, "nothing keeps etcd from starting on this data directory");
    }
    Prepared {
        data_dir,
        identity: Identity {
            cluster: record.cluster,
            member: record.member,
            incarnation: record.incarnation,
            boot: boot.number,
        },
        previous_boot: boot.previous,
        start,
        record,
    }
}

/// Checks that a member with this identity may start again with these settings. Reads only.
pub fn check_restart(config: &Config, record: &Record) -> Result<(), Error> {
    let root = &config.data_dir;
    if config.expected_cluster != Some(AWAITS_RESTORE) {
        expect(config, record.cluster, || {
            format!("{} has data of cluster {}", root.display(), record.cluster)
        })?;
    }
    if DataDir::is_rolled_back(root) && !config.force_new_cluster && !record.history.forcing {
        return Err(quorate_datadir::Error::RolledBack { path: root.clone() }.into());
    }
    Ok(())
}

/// Checks that the cluster is the expected one, if the settings name one.
fn expect(config: &Config, cluster: ClusterId, found: impl FnOnce() -> String) -> Result<(), Error> {
    match config.expected_cluster {
        Some(expected) if expected != cluster => Err(Error::OtherCluster {
            expected,
            found: found(),
        }),
        _ => Ok(()),
    }
}

/// Decides ids and origin of a new member. Writes nothing.
fn decide(config: &Config, sources: &Sources<'_>) -> Result<Record, Error> {
    if let (ClusterState::New, Some(expected)) = (config.initial_cluster_state, config.expected_cluster) {
        return Err(Error::FoundsNothing(expected));
    }
    let config = &*founders::settle(config, sources)?;
    let Sources {
        resolve,
        peers,
        resolve_timeout,
        ..
    } = *sources;
    let (cluster, member, origin) = match config.initial_cluster_state {
        // `auto` decides by itself, with a data directory.
        ClusterState::New | ClusterState::Auto => {
            let founding = initial_cluster::found(&config.founding(), resolve, resolve_timeout)?;
            already_running::wait_for_others(&founding, peers, resolve_timeout)?;
            let founders = founding.membership();
            (
                founders.cluster,
                founding.member_id(),
                InitialMembers::Founded(founders.members),
            )
        }
        ClusterState::Existing => {
            let joined = join_existing::join(config, resolve, peers, resolve_timeout)?;
            let cluster = joined.membership.cluster;
            expect(config, cluster, || {
                format!("{} is a member of cluster {cluster}", joined.by)
            })?;
            (
                joined.membership.cluster,
                joined.member,
                InitialMembers::Joined(joined.membership.members),
            )
        }
    };
    Ok(Record {
        cluster,
        member,
        incarnation: rand::random(),
        log_made: false,
        origin,
        founded_with: BTreeMap::new(),
        history: History::default(),
    })
}

/// Logs what to do about the errors whose etcd text does not say it.
fn advise(error: &Error) {
    if let Error::Running(already_running::Error::AlreadyBootstrapped(id))
    | Error::Existing(join_existing::Error::AlreadyBootstrapped(id)) = error
    {
        warn!(
            "member-id" = %id,
            "this member has served before, and its data is missing: remove it with 'etcdctl member remove {id}', add \
             it again with 'etcdctl member add', and start it with an empty data directory and \
             --initial-cluster-state=existing"
        );
    }
}

/// The only founder of a cluster whose identity file has format 1. That format has no member list, because all clusters
/// had one member.
fn alone(config: &Config, member: MemberId) -> Member {
    let urls = config.initial_advertise_peer_urls.iter();
    Member {
        id: member.0,
        peer_ur_ls: urls.map(|url| url.raw.clone()).collect(),
        ..Default::default()
    }
}

#[cfg(test)]
mod tests;
