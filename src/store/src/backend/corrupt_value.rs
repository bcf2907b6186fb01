//! Corrupts a value without breaking a checksum, for tests of the comparison between members.

use std::path::Path;

use redb::ReadableDatabase;

use super::change::RowId;
use super::database::{self, Opened};
use super::disk::{FileLocation, Location, WaitingDisk};
use super::error::{Context, Error};
use super::format;
use super::values::{ValueTables, ValueWriter};

const CACHE_BYTES: usize = 1 << 20;

/// Flips one bit of the value written at `revision` and recomputes all checksums. The file must not be open elsewhere.
/// Returns false if there is no such value, or if it is empty.
pub fn corrupt_value(path: &Path, revision: i64) -> Result<bool, Error> {
    let Some(disk) = FileLocation::new(path).current()? else {
        return Ok(false);
    };
    let Opened { db, metadata, .. } = database::open(WaitingDisk::new(disk, 0), CACHE_BYTES)?;
    let id = RowId { main: revision, sub: 0 };
    let read = db.begin_read().during("begin a read of the backend")?;
    let tables = ValueTables::open(&read, metadata.placement, Default::default())?;
    let copy = |sealed: &[u8]| format::decode_value(id, sealed).map(<[u8]>::to_vec);
    let mut value = tables.reader(|_| {}).read(id, copy).unwrap_or_default();
    let Some(first) = value.first_mut() else {
        return Ok(false);
    };
    *first ^= 1;
    let mut sealed = Vec::new();
    format::encode_value(id, &value, &mut sealed);
    let write = database::begin(&db)?;
    ValueWriter::open(&write, metadata.placement)?.replace(id, &sealed)?;
    write.commit().during("commit to the backend")?;
    Ok(true)
}
