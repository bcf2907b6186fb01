//! Opens the log of a member whose store is corrupt, and an empty store in its place.
//!
//! The member can then vote and acknowledge entries. The stand-in lives in memory, and knows only the members. The corrupt
//! file is not opened, and keeps its name until a snapshot from a peer is durable. Only a volume without room for both loses
//! it earlier.

use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::sync::Arc;

use quorate_store::backend::disk::{Disk, FileLocation, Location};
use quorate_store::command::Command;
use quorate_store::{Applied, Store, backend};
use quorate_types::proto::etcdserverpb::Member;
use quorate_types::proto::quorate::ClusterInit;

use super::{Files, OpenError, Options, open_log};
use crate::dir::QUARANTINED;
use crate::overlay::Overlay;
use crate::{DataDir, Record, peers};

/// Whether the member in this directory has peers that could send it a copy, and a log to go on with.
pub fn is_possible(root: &Path) -> bool {
    DataDir::identity(root).is_some_and(|record| {
        let has_peers = members(root, &record).iter().any(|other| other.id != record.member.0);
        has_peers && record.log_made && !record.history.forcing
    })
}

/// Whether the volume has less free space than the corrupt file takes.
pub fn lacks_room(root: &Path) -> bool {
    let (store, _) = DataDir::files(root, None);
    let allocated = std::fs::metadata(store).map_or(0, |file| file.blocks() * 512);
    quorate_os::fs::free_bytes(root).is_some_and(|free| free < allocated)
}

/// Gives the space of the corrupt file to its copy. The rest still counts as a corrupt store, and never as a new one. Blocks.
pub fn discard_corrupt_file(root: &Path) -> std::io::Result<()> {
    const REMAINS: &[u8] = b"This store was corrupt, and has made room for a copy from a peer.\n";
    let remains = REMAINS.repeat(256);
    let (store, _) = DataDir::files(root, None);
    let file = std::fs::File::options().write(true).open(store)?;
    file.write_all_at(&remains, 0)?;
    file.sync_data()?;
    file.set_len(remains.len() as u64)?;
    file.sync_all()
}

/// Blocks.
pub fn open(dir: &DataDir, record: &Record, mut options: Options) -> Result<Files, OpenError> {
    // Only the purged entries, because the copy may need all others.
    options.log.dispensable_upto = Some(0);
    let wal = open_log(dir, record, options.log, None)?;
    let path = dir.store();
    let failed = |error| OpenError::of_store(error, &path);
    let location = StandIn {
        empty: Overlay::empty(),
        corrupt: FileLocation::new(&path),
    };
    options.store.is_stand_in = true;
    let (store, mut applier) = Store::open_in(Box::new(location), options.store, options.events).map_err(failed)?;
    // The stand-in claims the last committed entry, so that raft looks for none that is purged.
    if let Some(last) = wal
        .committed()
        .into_iter()
        .chain(wal.state().0)
        .max_by_key(|pos| pos.index)
    {
        let entry = Applied {
            index: last.index,
            term: last.term,
        };
        let init = Command::ClusterInit(ClusterInit {
            cluster_id: record.cluster.0,
            members: members(dir.root(), record),
            incarnations: Vec::new(),
        });
        applier.apply(entry, vec![init], &mut Vec::new()).map_err(failed)?;
        store.flush().map_err(failed)?;
    }
    Ok(Files {
        store,
        applier,
        wal,
        is_quarantined: dir.paths().has_marker(QUARANTINED),
    })
}

fn members(root: &Path, record: &Record) -> Vec<Member> {
    peers::read(root).unwrap_or_else(|| record.origin.members().to_vec())
}

#[derive(Debug)]
struct StandIn {
    empty: Overlay,
    corrupt: FileLocation,
}

impl Location for StandIn {
    fn current(&self) -> Result<Option<Arc<dyn Disk>>, backend::Error> {
        self.empty.current()
    }

    fn incoming(&self) -> Result<Arc<dyn Disk>, backend::Error> {
        self.corrupt.incoming()
    }

    fn adopt(&self) -> Result<(), backend::Error> {
        self.corrupt.adopt()
    }

    fn discard(&self) {
        self.corrupt.discard();
    }
}
