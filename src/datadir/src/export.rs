//! Writes the data of a store as a database file of etcd, which is also etcd's snapshot.

use std::io::Write;
use std::ops::ControlFlow;
use std::path::Path;

use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;
use quorate_etcdfile::Writer;
use quorate_etcdfile::schema::{self, Lease, Tables};
use quorate_raft::offline::{last_entry, replay};
use quorate_store::{Applier, Error, Image, Store};
use quorate_types::proto::etcdserverpb::AlarmType;
use quorate_types::proto::quorate::{Ancestry, TableRecord};
use quorate_types::{Revision, limits, version};
use quorate_wal::Wal;

use crate::scratch::Scratch;

/// The directory in `member/` that [`write_with_log`] uses.
pub(crate) const SCRATCH: &str = "exporting";

/// About the bytes that the sink gets at a time.
pub const PIECE_BYTES: usize = 256 << 10;

pub enum Part {
    /// The length of the file in bytes. It comes first.
    Size(u64),
    Piece(Vec<u8>),
}

/// Takes the parts of the file. With [`ControlFlow::Break`] it refuses the rest.
pub type Sink<'a> = &'a mut dyn FnMut(Part) -> ControlFlow<()>;

/// Writes the file in pieces. Ends early when the sink wants no more.
pub fn write(store: &Store, sink: Sink<'_>) -> Result<(), Error> {
    let adjust = |tables: &mut Tables| {
        suit_every_etcd(tables);
        // etcd 3.4 restores this list, and may give its IDs to the new members. They would stop at the upgrade to 3.6.
        tables.removed.clear();
    };
    write_with(store, V2::Included, adjust, sink)
}

/// Leaves out what one of etcd 3.4 to 3.7 would refuse or misread.
fn suit_every_etcd(tables: &mut Tables) {
    // etcd refuses a newer version than its own, also at an upgrade long after the restore.
    tables.storage_version = None;
    // Without the gate `LeaseCheckpoint`, etcd never clears a remaining time, and grants only that at each renewal.
    for lease in &mut tables.leases {
        lease.remaining_secs = 0;
    }
    // It is about our store and quota. etcd raises its own, but never disarms one.
    tables.alarms.retain(|alarm| alarm.alarm() != AlarmType::Nospace);
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum V2 {
    Included,
    LeftOut,
}

fn write_with(store: &Store, v2: V2, adjust: impl FnOnce(&mut Tables), sink: Sink<'_>) -> Result<(), Error> {
    // Include everything that was acknowledged before the call.
    store.flush()?;
    let image = store.image()?;
    let mut tables = tables(&image)?;
    adjust(&mut tables);
    let mut counting = Writer::counting();
    tables.write(&mut counting, |writer| versions(&image, writer, None))?;
    if v2 == V2::Included {
        v2_buckets(&image, &mut counting, None)?;
    }
    let size = counting.end();
    if sink(Part::Size(size.bytes())).is_break() {
        return Ok(());
    }
    let mut writing = Writer::writing(size);
    tables.write(&mut writing, |writer| versions(&image, writer, Some(sink)))?;
    if v2 == V2::Included {
        v2_buckets(&image, &mut writing, Some(sink))?;
    }
    writing.end();
    let _ = sink(Part::Piece(writing.take()));
    Ok(())
}

/// [`write()`] for a member without a quorum. Its last log entries may have been acknowledged although it never learned
/// of their commit. So they are applied to a copy of the store in `data_dir`, and the file is written from that.
pub fn write_with_log(store: &Store, wal: &Wal, data_dir: &Path, sink: Sink<'_>) -> anyhow::Result<()> {
    /// All calls use one directory, so that a crash leaves one copy at most.
    static SCRATCH_LOCK: Mutex<()> = Mutex::new(());
    if last_entry(wal, store).index <= store.applied_index() {
        return Ok(write(store, sink)?);
    }
    let _only = SCRATCH_LOCK.lock();
    let scratch = Scratch::new(&data_dir.join("member").join(SCRATCH))?;
    // The member's plan of memory has no share for a second set of caches.
    let mut options = quorate_store::Options {
        value_cache_bytes: PIECE_BYTES,
        ..Default::default()
    };
    options.backend.cache_bytes = 1 << 20;
    let (copy, mut applier) = Store::open(&scratch.path().join("store.redb"), options, Box::new(()))?;
    copy_store(store, &copy, &mut applier)?;
    replay(wal, &mut applier)?;
    write(&copy, sink)?;
    applier.close()?;
    Ok(())
}

/// Fills an empty store with the data of another one, as a snapshot from a leader would.
pub(crate) fn copy_store(from: &Store, to: &Store, applier: &mut Applier) -> Result<(), Error> {
    from.flush()?;
    let image = from.image()?;
    if image.applied().is_some() {
        let mut incoming = to.receive()?;
        for piece in image.read() {
            incoming.push(piece?)?;
        }
        applier.install(incoming.finish()?)?;
    }
    Ok(())
}

/// Writes the file to a disk, without the hash that follows it in a response. Only Quorate may read it. Blocks.
pub(crate) fn write_to(store: &Store, out: &mut impl Write) -> anyhow::Result<()> {
    write_file(store, V2::Included, |_| (), out)
}

/// [`write_to`] for a member of etcd. The v2 data and the tenant limits are left out, because etcd would carry them along
/// without updating them, and they would return with the next switch.
pub(crate) fn write_for_etcd(
    store: &Store,
    adjust: impl FnOnce(&mut Tables),
    out: &mut impl Write,
) -> anyhow::Result<()> {
    let adjust = |tables: &mut Tables| {
        suit_every_etcd(tables);
        tables.auth.retain(|(bucket, key, _)| !limits::is_record(bucket, key));
        adjust(tables);
    };
    write_file(store, V2::LeftOut, adjust, out)
}

/// The size of the file that [`write_for_etcd`] writes. Reads no values. Blocks.
pub(crate) fn bytes_for_etcd(store: &Store) -> Result<u64, Error> {
    let mut bytes = 0;
    write_with(store, V2::LeftOut, suit_every_etcd, &mut |part| {
        if let Part::Size(size) = part {
            bytes = size;
        }
        ControlFlow::Break(())
    })?;
    Ok(bytes)
}

fn write_file(store: &Store, v2: V2, adjust: impl FnOnce(&mut Tables), out: &mut impl Write) -> anyhow::Result<()> {
    let mut failed = None;
    write_with(store, v2, adjust, &mut |part| match part {
        Part::Size(_) => ControlFlow::Continue(()),
        Part::Piece(piece) => match out.write_all(&piece) {
            Ok(()) => ControlFlow::Continue(()),
            Err(error) => {
                failed = Some(error);
                ControlFlow::Break(())
            }
        },
    })?;
    failed.map_or(Ok(()), |error| Err(error.into()))
}

/// Writes all versions of all keys, and passes on what is finished.
fn versions(image: &Image, writer: &mut Writer, mut sink: Option<Sink<'_>>) -> Result<(), Error> {
    image.each_version(sink.is_some(), |version, value| {
        let (key, len) = schema::revision(version.main, version.sub, version.tombstone);
        writer.put(&key[..len], version.encoded_len(), |out| version.encode(value, out));
        pass_on(writer, &mut sink)
    })
}

/// Gives the sink the finished pages if they fill a piece.
fn pass_on(writer: &mut Writer, sink: &mut Option<Sink<'_>>) -> ControlFlow<()> {
    let Some(sink) = sink.as_mut().filter(|_| writer.ready() >= PIECE_BYTES) else {
        return ControlFlow::Continue(());
    };
    let pages = writer.take();
    if pages.len() <= PIECE_BYTES + PIECE_BYTES / 2 {
        return sink(Part::Piece(pages));
    }
    // A long value is split, because the sink limits its memory by the number of pieces.
    let mut pieces = pages.chunks(PIECE_BYTES);
    pieces.try_for_each(|piece| sink(Part::Piece(piece.to_vec())))
}

fn v2_buckets(image: &Image, writer: &mut Writer, mut sink: Option<Sink<'_>>) -> Result<(), Error> {
    let mut current = "";
    let mut count = 0u64;
    let mut is_refused = false;
    let mut record = |bucket: &'static str, name: &[u8], value: &[u8]| {
        if is_refused {
            return;
        }
        if std::mem::replace(&mut current, bucket) != bucket {
            writer.bucket(bucket.as_bytes());
        }
        count += 1;
        let head = record_head(name, value.len());
        writer.put(&count.to_be_bytes(), head.len() + value.len(), |out| {
            out.extend_from_slice(&head);
            out.extend_from_slice(value);
        });
        is_refused = pass_on(writer, &mut sink).is_break();
    };
    image.each_v2_record(&mut |name, value| record(schema::V2_KEYS, name, value))?;
    image.each_v2_user_record(&mut |name, value| record(schema::V2_USERS, name, value))
}

/// The encoding of a [`TableRecord`] up to its value, which is not copied, because an event may have megabytes. The name
/// is a part of the record, because a path may be longer than bbolt's keys.
fn record_head(name: &[u8], value_len: usize) -> Vec<u8> {
    let record = TableRecord {
        name: Bytes::copy_from_slice(name),
        value: Some(Bytes::new()),
    };
    let mut head = record.encode_to_vec();
    // The last byte is the length of the empty value.
    head.pop();
    prost::encoding::encode_varint(value_len as u64, &mut head);
    head
}

/// A CRC-32C of keys, history, leases and users, however far the compaction has come. Returns the revision, too. Blocks.
pub fn hash(store: &Store) -> Result<(u32, Revision), Error> {
    loop {
        store.flush()?;
        let image = store.image()?;
        match store.hash_now(image.revision()) {
            // A compaction has passed the image.
            Err(Error::Refused(quorate_types::Error::Compacted)) => {}
            keys => return Ok((hash_tables(keys?.hash, &image)?, Revision(image.revision()))),
        }
    }
}

/// A number that is equal for stores with equal [hashes](hash) and revisions.
pub(crate) fn fingerprint(store: &Store) -> Result<u64, Error> {
    let (hash, revision) = hash(store)?;
    Ok(revision.0.cast_unsigned() << 32 | u64::from(hash))
}

fn hash_tables(hash: u32, image: &Image) -> Result<u32, Error> {
    let tables = Tables {
        applied: (0, 0),
        ancestry: None,
        is_compaction_finished: false,
        ..tables(image)?
    };
    let mut counting = Writer::counting();
    tables.write(&mut counting, |_| Ok::<_, Error>(()))?;
    let mut writing = Writer::writing(counting.end());
    tables.write(&mut writing, |_| Ok::<_, Error>(()))?;
    writing.end();
    Ok(crc32c::crc32c_append(hash, &writing.take()))
}

fn tables(image: &Image) -> Result<Tables, Error> {
    let contents = image.contents()?;
    let lease = |lease: &quorate_store::LeaseInfo| Lease {
        id: lease.id.0,
        ttl_secs: lease.ttl_secs,
        remaining_secs: lease.remaining_secs.unwrap_or(0),
    };
    let ancestry = Ancestry {
        ancestors: contents.ancestors,
        epochs: Vec::new(),
    };
    Ok(Tables {
        ancestry: Some(ancestry.encode_to_vec()),
        members: contents.members,
        removed: contents.removed,
        leases: contents.leases.iter().map(lease).collect(),
        alarms: contents.alarms,
        auth: contents.auth,
        applied: image.applied().map_or((0, 0), |applied| (applied.index, applied.term)),
        compacted: Some(image.compacted()).filter(|compacted| *compacted > 0),
        is_compaction_finished: image.compacted() >= image.revision(),
        storage_version: Some(version::STORAGE_VERSION.to_owned()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn head_and_value_are_a_record() {
        for len in [0, 1, 127, 128, 2_000_000] {
            let name = Bytes::from("/a");
            let value = Bytes::from(vec![7; len]);
            let encoded = [&record_head(&name, len)[..], &value].concat();
            let value = Some(value);
            assert!(encoded == TableRecord { name, value }.encode_to_vec(), "{len} bytes");
        }
    }

    #[test]
    fn a_long_value_reaches_the_sink_in_pieces() {
        let fill = |writer: &mut Writer| {
            writer.bucket(b"key");
            writer.put(b"long", 2_000_000, |out| out.resize(out.len() + 2_000_000, 7));
        };
        let mut counting = Writer::counting();
        fill(&mut counting);
        let mut writer = Writer::writing(counting.end());
        fill(&mut writer);
        let mut lens = Vec::new();
        let mut sink = |part| {
            if let Part::Piece(piece) = part {
                lens.push(piece.len());
            }
            ControlFlow::Continue(())
        };
        assert!(pass_on(&mut writer, &mut Some(&mut sink)).is_continue());
        assert!(lens.iter().sum::<usize>() > 2_000_000, "{lens:?}");
        assert!(lens.iter().all(|len| *len <= PIECE_BYTES), "{lens:?}");
    }
}
