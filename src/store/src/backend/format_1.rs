//! Makes files of format 1, for tests of the code that reads and raises them.

use std::sync::Arc;

use redb::{ReadableDatabase, ReadableTable};

use super::database::{self, Opened};
use super::disk::{Disk, WaitingDisk, write_format};
use super::error::{Context, Error};
use super::format::{self, Format};
use super::values::{PIECES, ValueTables};

/// Stores all values whole. The file must not be open elsewhere, and a crash meanwhile loses it.
pub fn rewrite_in_format_1(disk: Arc<dyn Disk>) -> Result<(), Error> {
    let doing = "rewrite the file in format 1";
    let disk = WaitingDisk::new(disk, 0);
    let Opened { db, mut metadata, .. } = database::open(disk.clone(), 1 << 20)?;
    let write = database::begin(&db)?;
    {
        let read = db.begin_read().during(doing)?;
        let tables = ValueTables::open(&read, metadata.placement, Default::default())?;
        let mut values = tables.reader(|_| {});
        let mut whole = write.open_table(format::VALUES).during(doing)?;
        let meta = read.open_table(format::META).during(doing)?;
        for row in meta.iter().during(doing)? {
            let (id, stored) = row.during(doing)?;
            let id = id.value();
            if !format::decode_meta(id, stored.value())?.tombstone {
                values.read(id, |sealed| whole.insert(id, sealed).map(drop).during(doing))?;
            }
        }
        let mut system = write.open_table(format::SYSTEM).during(doing)?;
        metadata.size.in_use = metadata.size.plain_in_use;
        database::put_metadata(&mut system, &metadata)?;
        system.remove(format::PLAIN_IN_USE_RECORD).during(doing)?;
    }
    write.delete_table(PIECES).during(doing)?;
    write.commit().during(doing)?;
    db.close().during(doing)?;
    write_format(&disk, Format::WholeValues)
}
