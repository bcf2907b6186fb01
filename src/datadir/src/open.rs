//! Opens the store and the log of a member, and checks that they belong to its identity and to each other.

mod error;
pub mod stand_in;

use std::path::Path;
use std::sync::Arc;

use quorate_store::{Applier, EventSink, Store};
use quorate_types::MemberId;
use quorate_wal::{LogPos, RealDisk, Wal};
use tracing::warn;

use crate::dir::QUARANTINED;
use crate::{DataDir, Record};

pub use error::{Cause, Mismatch, OpenError};

pub struct Options {
    pub store: quorate_store::Options,
    /// [`open`] sets its owner and its applied position.
    pub log: quorate_wal::Options,
    pub events: Box<dyn EventSink>,
}

impl Options {
    pub fn new(dir: &DataDir) -> Self {
        Self {
            store: quorate_store::Options::default(),
            log: quorate_wal::Options::new(dir.wal()),
            events: Box::new(()),
        }
    }
}

pub struct Files {
    pub store: Store,
    pub applier: Applier,
    pub wal: Wal,
    /// See [`Contents::Quarantined`](crate::Contents::Quarantined).
    pub is_quarantined: bool,
}

/// Recovers both files from a crash, and creates those of a new member. Blocks.
pub fn open(dir: &DataDir, record: &Record, mut options: Options) -> Result<Files, OpenError> {
    // Only a crash leaves this directory, and it takes nothing but space.
    let _ = std::fs::remove_dir_all(dir.root().join("member").join(crate::export::SCRATCH));
    let path = dir.store();
    check_store_exists(&path, record)?;
    let (store, applier) =
        Store::open(&path, options.store, options.events).map_err(|error| OpenError::of_store(error, &path))?;
    check_store(&store, &path, record)?;

    dir.claim_log(record)?;
    options.log.make_room = Arc::new(store.reserve_lender());
    options.log.dispensable_upto = Some(store.durable().last.index);
    let wal = open_log(dir, record, options.log, required_entry(&store))?;
    check_gap(store.durable().last.index, &path, wal.state().0, dir.wal())?;
    dir.mark_log_created()?;
    Ok(Files {
        store,
        applier,
        wal,
        is_quarantined: dir.paths().has_marker(QUARANTINED),
    })
}

/// `applied`: the entry that the log must reach.
fn open_log(
    dir: &DataDir,
    record: &Record,
    mut options: quorate_wal::Options,
    applied: Option<LogPos>,
) -> Result<Wal, OpenError> {
    options.owner = record.incarnation;
    options.applied = applied;
    let (wal, recovered) =
        Wal::open(options, Arc::new(RealDisk)).map_err(|error| OpenError::of_log(error, dir.wal(), dir.root()))?;
    if let Some(torn) = recovered.torn {
        let segment = torn.segment;
        let offset = torn.offset;
        warn!(%segment, offset, what = torn.what, "removed an incomplete write from the end of the log");
    }
    Ok(wal)
}

/// Refuses to create a store for a restored member, because its first data are in no log.
pub(crate) fn check_store_exists(path: &Path, record: &Record) -> Result<(), Mismatch> {
    // Earlier releases did not record a restore. But it leaves the store's reserve file, and no log.
    let is_restored = record.began_with_data() || !record.log_made && path.with_extension("redb.reserve").exists();
    if is_restored && matches!(path.try_exists(), Ok(false)) {
        return Err(Mismatch::StoreLost { store: path.to_owned() });
    }
    Ok(())
}

/// Checks that the store belongs to this identity.
pub(crate) fn check_store(store: &Store, path: &Path, record: &Record) -> Result<(), Mismatch> {
    let path = path.to_owned();
    let own = record.cluster;
    let member = record.member;
    let has_other_incarnation = store
        .incarnation(member)
        .is_some_and(|found| found != record.incarnation);
    let has_other_id = sole_member(store).is_some_and(|(id, found)| id != member && found == Some(record.incarnation));
    match store.cluster_id() {
        None if record.began_with_data() => Err(Mismatch::StoreLost { store: path }),
        Some(found) if found != own => Err(Mismatch::OtherCluster {
            store: path,
            found,
            own,
        }),
        _ if has_other_incarnation || has_other_id => Err(Mismatch::OtherIncarnation { store: path, member }),
        _ => Ok(()),
    }
}

/// The id and the incarnation of the member, if the store lists exactly one.
pub(crate) fn sole_member(store: &Store) -> Option<(MemberId, Option<u64>)> {
    let [only] = &store.members()[..] else { return None };
    Some((MemberId(only.id), store.incarnation(MemberId(only.id))))
}

/// The entry that the log must reach. After a snapshot install the log may end before the last entry in the store.
pub(crate) fn required_entry(store: &Store) -> Option<LogPos> {
    let durable = store.durable().last;
    (durable.index > 0 && store.installed() != Some(durable)).then_some(LogPos {
        term: durable.term,
        index: durable.index,
    })
}

/// The log is purged only up to entries that are durable in the store.
pub(crate) fn check_gap(applied: u64, path: &Path, purged: Option<LogPos>, wal: &Path) -> Result<(), Mismatch> {
    match purged {
        Some(purged) if purged.index > applied => Err(Mismatch::Gap {
            store: path.to_owned(),
            applied,
            wal: wal.to_owned(),
            first: purged.index + 1,
        }),
        _ => Ok(()),
    }
}
