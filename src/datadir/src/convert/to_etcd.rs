//! The way back: replaces the data of a stopped member with a directory of etcd.
//!
//! The member's Raft state is translated as it is: the ids, the vote, and the index and term of each entry. So etcd's
//! own Raft elects the most advanced member, and sends a snapshot to those that were behind.
//!
//! That is exact only for entries that are committed or empty, because a batch is not one entry of etcd. Taking another
//! one for committed could leave the member ahead of its leader, and dropping it could lose an acknowledged write. So
//! such a member is refused.

use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{BufWriter, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use quorate_etcdfile::raft::Owner;
use quorate_etcdfile::raft_state::{ConfState, RaftState, SEGMENT};
use quorate_etcdfile::schema::Tables;
use quorate_os::atomic_file;
use quorate_raft::offline::{last_vote, replay, replay_committed};
use quorate_store::{Applier, Store};
use quorate_types::proto::etcdserverpb::Member;
use quorate_types::{ClusterId, MemberId, Url};
use quorate_wal::{RealDisk, Wal};

use super::swap::{Direction, Swap};
use super::{original, v2_store};
use crate::dir::Paths;
use crate::offline::{Location, keeping_owner, open_on_overlay, sync_dir};
use crate::overlay::Overlay;
use crate::{Contents, DataDir, Record, export, inspect, open};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

pub struct Reverted {
    /// Where the files of Quorate are now. `None` after a dry run.
    pub kept: Option<PathBuf>,
    pub way: Way,
}

pub enum Way {
    /// This call has only finished an interrupted one.
    Resumed,
    /// The new cluster had given this member nothing newer than the conversion, so it has etcd's own files again.
    Original,
    Exported(Written),
}

pub struct Written {
    pub cluster: ClusterId,
    pub member: MemberId,
    pub members: usize,
    pub revision: i64,
    /// The size of etcd's database, which is what etcd compares with its quota.
    pub database_bytes: u64,
    /// Only etcd 3.4 and 3.5 start with them.
    pub has_v2_data: bool,
}

/// `alone`: the member keeps all of its log, and becomes the only one of its cluster. A dry run does all the work, and then
/// discards it. Returns `None` if the directory is etcd's already.
pub fn to_etcd(location: &Location, alone: bool, is_dry_run: bool) -> Result<Option<Reverted>> {
    let root = &location.data_dir;
    let wal_dir = location.wal_dir.as_deref();
    let mut swap = Swap::lock(&Paths::new(root, wal_dir))?;
    ensure!(
        !(is_dry_run && Swap::is_unfinished(&Paths::new(root, wal_dir))),
        "an exchange of the files in {} was interrupted, and a dry run can't finish it: repeat the command that began it",
        root.display()
    );
    if let Some((Direction::ToEtcd, kept)) = swap.resume(&Paths::new(root, wal_dir))? {
        return Ok(Some(Reverted {
            kept: Some(kept),
            way: Way::Resumed,
        }));
    }
    if Paths::new(root, wal_dir).holds_etcd() {
        ensure!(
            !alone,
            "{} has etcd's format already: give --force-new-cluster to etcd",
            root.display()
        );
        return Ok(None);
    }
    let paths = location.stopped()?;
    // Held until the end, because a supervisor may start the member at any moment.
    let _locked = keeping_owner(&paths, || Ok(DataDir::open(root, wal_dir)?))?;
    let record = match inspect(root, wal_dir)? {
        Contents::Ready(record) if !DataDir::is_rolled_back(root) => record,
        _ => bail!("the cluster has removed this member, or rejects its data. {ADD_AGAIN}"),
    };
    swap.discard_staged()?;
    let way = keeping_owner(&paths, || {
        // The store stays as it is, so that the member can return to Quorate.
        let (store, mut applier) = open_on_overlay(Overlay::open(&paths.store)?, false)?;
        let wal = open_log(&paths, &record, &store)?;
        let way = stage(&store, &mut applier, &wal, &record, alone, &swap);
        wal.close()?;
        way
    })?;
    let kept = if is_dry_run {
        swap.discard_staged()?;
        None
    } else {
        Some(swap.commit(Direction::ToEtcd)?)
    };
    Ok(Some(Reverted { kept, way }))
}

const ADD_AGAIN: &str =
    "Take the other members back to etcd, remove this one there, and add it again with an empty directory";

fn open_log(paths: &Paths, record: &Record, store: &Store) -> Result<Wal> {
    open::check_store(store, &paths.store, record)?;
    let mut options = quorate_wal::Options::new(&paths.wal);
    options.owner = record.incarnation;
    options.applied = open::required_entry(store);
    let (wal, _) = Wal::open(options, Arc::new(RealDisk)).context("open the log; see `quoratectl check`")?;
    open::check_gap(store.durable().last.index, &paths.store, wal.state().0, &paths.wal)?;
    Ok(wal)
}

fn stage(store: &Store, applier: &mut Applier, wal: &Wal, record: &Record, alone: bool, swap: &Swap) -> Result<Way> {
    let staging = swap.staging();
    let mut undecided = replay_committed(wal, applier).context("apply the log")?;
    // The converted data have no position in etcd's log, so they can't be exported before a leader has confirmed them.
    let has_nothing_newer =
        applier.applied().is_none_or(|applied| applied.term == 0) && !undecided.iter().any(|entry| entry.has_commands);
    let can_export_alone = alone && applier.applied().is_some();
    if has_nothing_newer
        && !can_export_alone
        && let Some(suffix) = original::suffix(swap.root())?
    {
        ensure!(
            !alone,
            "this member has only etcd's own files: leave out --force-new-cluster, and give that flag to etcd"
        );
        original::stage(swap, &suffix).context("this member has no data but etcd's own files")?;
        return Ok(Way::Original);
    }
    let is_sole = |store: &Store| store.members().iter().all(|member| member.id == record.member.0);
    if alone || is_sole(store) {
        replay(wal, applier).context("apply the log")?;
        undecided.clear();
    }
    let writes = undecided.iter().filter(|entry| entry.has_commands).count();
    ensure!(
        writes == 0,
        "this member stopped before it learned whether its last {writes} log entries were committed, so nothing was \
         changed. If a majority still has Quorate's data, stop the clients, start those members, stop them again, and \
         repeat this. Otherwise, if the other members are a majority without this one: {ADD_AGAIN}. If they are not, \
         stop them, add --force-new-cluster here, and add them again with empty directories. That loses the writes \
         that this member lacks, so use the one with the most recent log: see 'A lost majority' in the manual"
    );
    ensure!(
        store.standby().is_none_or(|standby| standby.is_complete),
        "this is a standby that has only a part of its source's data: start it and let it load the rest"
    );
    let mut members = store.members();
    let own = members.iter().position(|member| member.id == record.member.0);
    let (Some(applied), Some(own)) = (applier.applied(), own) else {
        bail!("this member was removed, or has not received its cluster's data yet. {ADD_AGAIN}");
    };
    let mut removed = Vec::new();
    if alone {
        let own = Member {
            is_learner: false,
            ..members.swap_remove(own)
        };
        members.iter().try_for_each(refuse_running)?;
        removed.extend(members.iter().map(|member| member.id));
        members = vec![own];
    }
    swap.check_space(export::bytes_for_etcd(store)?)?;
    // A store that was restored has the term 0, which etcd takes for a missing one.
    let term = applied.term.max(1);
    let state = RaftState {
        owner: Owner {
            member: record.member.0,
            cluster: record.cluster.0,
        },
        index: applied.index,
        term,
        membership: ConfState::of(&members),
        vote: last_vote(wal)?.filter(|(voted, _)| *voted >= term).unwrap_or((term, 0)),
        later_terms: undecided.iter().map(|entry| entry.pos.term).collect(),
    };
    let member = staging.join("member");
    let [snap, log] = ["snap", "wal"].map(|name| member.join(name));
    for dir in [&snap, &log] {
        let created = DirBuilder::new().recursive(true).mode(0o700).create(dir);
        created.with_context(|| format!("create {}", dir.display()))?;
    }
    let adjust = |tables: &mut Tables| {
        tables.applied = (state.index, state.term);
        tables.members = members.clone();
        tables.removed.append(&mut removed);
        removed = tables.removed.clone();
    };
    let database = snap.join("db");
    let written = write_database(store, adjust, &database);
    let database_bytes = written.with_context(|| format!("write {}", database.display()))?;
    let v2 = v2_store::of(store, &members, &removed);
    let (name, snapshot) = state.snapshot_file(v2);
    for (path, content) in [(snap.join(name), snapshot), (log.join(SEGMENT), state.segment())] {
        atomic_file::replace(&path, &content).with_context(|| format!("write {}", path.display()))?;
    }
    [&member, staging].into_iter().try_for_each(sync_dir)?;
    Ok(Way::Exported(Written {
        cluster: record.cluster,
        member: record.member,
        members: members.len(),
        revision: store.revision().0,
        database_bytes,
        has_v2_data: v2_store::has_client_data(store),
    }))
}

/// Members that still run would go on as a second cluster with the same id.
fn refuse_running(member: &Member) -> Result<()> {
    for url in member.peer_ur_ls.iter().filter_map(|url| Url::parse(url).ok()) {
        let mut addresses = url.authority().to_socket_addrs().into_iter().flatten();
        ensure!(
            !addresses.any(|address| TcpStream::connect_timeout(&address, CONNECT_TIMEOUT).is_ok()),
            "member {} responds at {}, so nothing was changed: stop it, or remove --force-new-cluster",
            member.name,
            url.raw
        );
    }
    Ok(())
}

/// Returns the file's size.
fn write_database(store: &Store, adjust: impl FnOnce(&mut Tables), path: &Path) -> Result<u64> {
    let file: fs::File = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    let mut out = BufWriter::new(&file);
    export::write_for_etcd(store, adjust, &mut out)?;
    out.flush()?;
    file.sync_all()?;
    Ok(file.metadata()?.len())
}
