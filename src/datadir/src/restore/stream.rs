//! Fills the store of a new member from a change stream. It builds no index, so its memory does not grow with the keys.

use std::path::Path;

use anyhow::Context;
use quorate_history::numbers;
use quorate_store::backend::{Row, RowId};
use quorate_store::{RestoredLease, Store, SystemTables};
use quorate_types::proto::quorate::{self as wire, Checkpoint, ClusterInit};

use super::database::switch_auth_off;
use super::{FIRST_ENTRY, Filled, finish};

/// It sizes the buffers of a store that is being written.
const MEMORY_BYTES: usize = 512 << 20;

/// The state that a stream ends with.
#[derive(Clone, Copy, Debug)]
pub struct StreamPosition {
    pub revision: i64,
    /// 0: never compacted.
    pub compacted: i64,
    /// Equal for all who read the same state.
    pub fingerprint: u64,
    /// Increases the revision and the v2 index, and marks the history as compacted. 0: does neither.
    pub bump: u64,
}

pub trait StreamInput {
    /// Runs once, after the flags and the destination were checked.
    fn open(&self) -> anyhow::Result<StreamPosition>;

    /// Calls `each` with the rows in ascending order, and returns all tables whole. It may leave out the rows that a
    /// compaction at `compacted` removes.
    fn read(&self, compacted: i64, each: &mut dyn FnMut(wire::Row) -> anyhow::Result<()>)
    -> anyhow::Result<Checkpoint>;
}

pub(super) fn fill(
    stream: &dyn StreamInput,
    position: StreamPosition,
    without_auth: bool,
    file: &Path,
    cluster: ClusterInit,
) -> anyhow::Result<Filled> {
    let bump = numbers::restore_bump(position.revision, position.bump);
    let revision = position
        .revision
        .checked_add_unsigned(bump)
        .filter(|revision| *revision <= i64::MAX / 2);
    let revision = revision.context("--bump-revision is too large")?;
    let compacted = match (bump, position.compacted) {
        (0, ..=0) => -1,
        (0, compacted) => compacted,
        _ => revision,
    };
    let options = quorate_store::Options {
        state_bytes: MEMORY_BYTES,
        background_compaction: false,
        ..quorate_store::Options::for_tools()
    };
    let (store, applier) = Store::open(file, options, Box::new(()))?;
    let mut restorer = store.begin_restore_without_index(FIRST_ENTRY, revision, compacted)?;
    let checkpoint = stream.read(compacted, &mut |row| Ok(restorer.version(&stored(row))?))?;
    let mut tables = system_tables(checkpoint)?;
    if let Some(tree) = &mut tables.v2 {
        tree.bump(tree.index().saturating_add(bump));
    }
    if without_auth {
        switch_auth_off(&mut tables);
    }
    let v2_index = tables.v2.as_ref().map(|tree| tree.index());
    let received = finish(restorer, cluster, tables)?;
    applier.close()?;
    received.leave_for_next_start()?;
    Ok(Filled {
        revision,
        v2_index,
        fingerprint: position.fingerprint.wrapping_add(bump) ^ u64::from(without_auth) << 63,
    })
}

fn stored(row: wire::Row) -> Row {
    let tombstone = row.version == 0;
    Row {
        id: RowId {
            main: row.revision,
            sub: row.sub,
        },
        key: row.key,
        create: if tombstone { row.revision } else { row.create_revision },
        version: row.version,
        lease: row.lease,
        tombstone,
        value: row.value,
    }
}

fn system_tables(checkpoint: Checkpoint) -> anyhow::Result<SystemTables> {
    let lease = |lease: wire::Lease| RestoredLease {
        id: lease.id,
        ttl_secs: lease.ttl_secs,
        remaining_secs: lease.remaining_secs,
    };
    let mut tables = SystemTables {
        leases: checkpoint
            .leases
            .unwrap_or_default()
            .leases
            .into_iter()
            .map(lease)
            .collect(),
        ancestors: checkpoint.ancestry.unwrap_or_default().ancestors,
        ..SystemTables::default()
    };
    tables.set_users(&checkpoint.users.unwrap_or_default());
    let v2 = tables.set_v2(
        &checkpoint.v2_keys.unwrap_or_default(),
        &checkpoint.v2_users.unwrap_or_default(),
    );
    v2.context("the v2 keys are corrupt")?;
    Ok(tables)
}
