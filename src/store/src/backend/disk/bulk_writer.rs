//! Writes a new file in long runs, with few syncs.
//!
//! redb writes page by page, syncs several times in each commit, and reuses the pages that one commit frees in the next
//! ones. A new file has no readers yet, and a crash discards it. So its writes are collected in extents, and an extent
//! goes to the disk only when redb has moved on. Left to the kernel, they would make the last sync so long that it
//! delays all other syncs of the disk.

use std::collections::btree_map::{BTreeMap, Entry};
use std::io;
use std::ops::Range;
use std::sync::Arc;

use parking_lot::Mutex;

use super::Disk;
use crate::yielding::Yielding;

const BLOCK: usize = 4096;
/// Blocks of one extent.
const BLOCKS: usize = 128;
const EXTENT: u64 = (BLOCK * BLOCKS) as u64;
/// The extents of the header, of the newest checksums, and of two places at which redb allocates.
const EXTENTS_MIN: usize = 4;
/// This much is written between two syncs. It bounds the last sync on a file system that keeps all writes in its cache.
const UNSYNCED_BYTES_MAX: u64 = 64 << 20;

/// [`Disk::sync`] **makes nothing durable** here. Call [`BulkWriter::finish`] at the end.
#[derive(Debug)]
pub(in crate::backend) struct BulkWriter {
    disk: Arc<dyn Disk>,
    extents_max: usize,
    write_buffer: Mutex<WriteBuffer>,
}

#[derive(Debug, Default)]
struct WriteBuffer {
    /// Length of the file, cached. `None`: query the disk.
    len: Option<u64>,
    /// By their position in the file.
    extents: BTreeMap<u64, Extent>,
    /// Buffers for reuse.
    spare: Vec<Extent>,
    /// Extents from here on are written past the page cache.
    cached_bytes: u64,
    writes: u64,
    unsynced_bytes: u64,
    yielding: Yielding,
}

/// The unwritten blocks of a part of the file.
#[derive(Debug)]
struct Extent {
    memory: Vec<u8>,
    /// Offset in `memory` at which the extent begins. It is aligned to 4096 bytes, as direct writes demand.
    begin: usize,
    held: [bool; BLOCKS],
    /// The number of the last write to it.
    last_write: u64,
}

impl BulkWriter {
    /// The first `cached_bytes` of the file stay in the page cache.
    pub fn new(disk: Arc<dyn Disk>, commit_bytes: usize, cached_bytes: u64) -> Arc<Self> {
        Arc::new(Self {
            disk,
            // The next but one commit fills the pages that a commit has freed.
            extents_max: EXTENTS_MIN + (2 * commit_bytes / EXTENT as usize).min(2 * EXTENTS_MIN),
            write_buffer: Mutex::new(WriteBuffer {
                cached_bytes,
                ..WriteBuffer::default()
            }),
        })
    }

    /// Makes all writes durable.
    pub fn finish(&self) -> io::Result<()> {
        let mut write_buffer = self.write_buffer.lock();
        write_buffer.write_out(&*self.disk)?;
        write_buffer.spare.clear();
        drop(write_buffer);
        self.disk.sync()
    }

    fn read_held(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let write_buffer = self.write_buffer.lock();
        for (position, part) in parts(offset, out.len()) {
            let out = &mut out[part];
            match write_buffer.extents.get(&position.extent) {
                Some(extent) if extent.held[position.block] => {
                    let bytes = &extent.bytes()[position.within()];
                    out.copy_from_slice(&bytes[position.at..position.at + out.len()]);
                }
                _ => self.disk.read(position.offset(), out)?,
            }
        }
        Ok(())
    }
}

impl Disk for BulkWriter {
    fn size(&self) -> io::Result<u64> {
        self.disk.size()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let any_held = {
            let write_buffer = self.write_buffer.lock();
            let first = offset / EXTENT;
            let end = (offset + out.len() as u64).div_ceil(EXTENT);
            write_buffer.extents.range(first..end).next().is_some()
        };
        if any_held {
            self.read_held(offset, out)
        } else {
            self.disk.read(offset, out)
        }
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let mut write_buffer = self.write_buffer.lock();
        if len < write_buffer.len(&*self.disk)? {
            // Held blocks beyond the new end must not be written after the cut, or the file would grow again.
            write_buffer.write_out(&*self.disk)?;
        }
        write_buffer.set_len(&*self.disk, len)
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        let mut write_buffer = self.write_buffer.lock();
        let mut len = write_buffer.len(&*self.disk)?;
        if offset + data.len() as u64 > len {
            len = offset + data.len() as u64;
            write_buffer.set_len(&*self.disk, len)?;
        }
        for (position, part) in parts(offset, data.len()) {
            let data = &data[part];
            if !write_buffer.extents.contains_key(&position.extent) {
                if write_buffer.extents.len() == self.extents_max {
                    write_buffer.write_oldest(&*self.disk)?;
                }
                let empty = write_buffer.spare.pop().unwrap_or_else(Extent::new);
                write_buffer.extents.insert(position.extent, empty);
            }
            write_buffer.writes += 1;
            let writes = write_buffer.writes;
            if let Some(extent) = write_buffer.extents.get_mut(&position.extent) {
                extent.last_write = writes;
                extent.put(&*self.disk, len, position, data)?;
            }
        }
        write_buffer.unsynced_bytes += data.len() as u64;
        write_buffer.yielding.pass(data.len());
        Ok(())
    }

    fn clear(&self, offset: u64, len: u64) -> io::Result<()> {
        let mut write_buffer = self.write_buffer.lock();
        for (position, part) in parts(offset, len as usize) {
            // A block that is cleared in part still holds unwritten data in its other part. Write everything first.
            if part.len() < BLOCK {
                write_buffer.write_out(&*self.disk)?;
                break;
            }
            if let Some(extent) = write_buffer.extents.get_mut(&position.extent) {
                extent.held[position.block] = false;
            }
        }
        write_buffer.len = None;
        self.disk.clear(offset, len)
    }

    fn sync(&self) -> io::Result<()> {
        let mut write_buffer = self.write_buffer.lock();
        if write_buffer.unsynced_bytes < UNSYNCED_BYTES_MAX {
            return Ok(());
        }
        write_buffer.unsynced_bytes = 0;
        drop(write_buffer);
        self.disk.sync()
    }

    fn allocated(&self) -> io::Result<u64> {
        self.disk.allocated()
    }

    fn reserved(&self) -> u64 {
        self.disk.reserved()
    }

    fn reserve(&self, bytes: u64) -> io::Result<()> {
        self.disk.reserve(bytes)
    }
}

impl WriteBuffer {
    fn len(&mut self, disk: &dyn Disk) -> io::Result<u64> {
        match self.len {
            Some(len) => Ok(len),
            None => Ok(*self.len.insert(disk.size()?)),
        }
    }

    fn set_len(&mut self, disk: &dyn Disk, len: u64) -> io::Result<()> {
        self.len = None;
        disk.set_len(len)?;
        self.len = Some(len);
        Ok(())
    }

    fn write_out(&mut self, disk: &dyn Disk) -> io::Result<()> {
        while let Some((&first, _)) = self.extents.first_key_value() {
            self.write_extent(disk, first)?;
        }
        Ok(())
    }

    fn write_oldest(&mut self, disk: &dyn Disk) -> io::Result<()> {
        let oldest = self.extents.iter().min_by_key(|(_, extent)| extent.last_write);
        let oldest = oldest.map(|(number, _)| *number);
        oldest.map_or(Ok(()), |oldest| self.write_extent(disk, oldest))
    }

    /// After an error the extent is still held.
    fn write_extent(&mut self, disk: &dyn Disk, number: u64) -> io::Result<()> {
        let len = self.len(disk)?;
        let Entry::Occupied(entry) = self.extents.entry(number) else {
            return Ok(());
        };
        let begin = number * EXTENT;
        let extent = entry.get();
        for run in extent.runs() {
            let first = run.start * BLOCK;
            let end = (run.end * BLOCK).min((len - begin) as usize);
            let bytes = &extent.bytes()[first..end];
            // If the file ends within a block, writing the whole block would make it longer.
            if begin < self.cached_bytes || !bytes.len().is_multiple_of(BLOCK) {
                disk.write_through_cache(begin + first as u64, bytes)?;
            } else {
                disk.write_past_cache(begin + first as u64, bytes)?;
            }
        }
        let mut extent = entry.remove();
        extent.held.fill(false);
        self.spare.push(extent);
        Ok(())
    }
}

impl Extent {
    fn new() -> Self {
        let memory = vec![0; BLOCK * (BLOCKS + 1)];
        let begin = memory.as_ptr().align_offset(BLOCK).min(BLOCK);
        Self {
            memory,
            begin,
            held: [false; BLOCKS],
            last_write: 0,
        }
    }

    fn bytes(&self) -> &[u8] {
        &self.memory[self.begin..][..BLOCK * BLOCKS]
    }

    /// Stores `data` in its block. If it covers only a part of the block, the rest is read from the file, which has
    /// `len` bytes.
    fn put(&mut self, disk: &dyn Disk, len: u64, position: BlockPosition, data: &[u8]) -> io::Result<()> {
        let begin = self.begin;
        let block = &mut self.memory[begin..][position.within()];
        if data.len() < BLOCK && !self.held[position.block] {
            let offset = position.offset() - position.at as u64;
            let there = (len - offset).min(BLOCK as u64) as usize;
            disk.read(offset, &mut block[..there])?;
            block[there..].fill(0); // bytes beyond the end read as zeros when the file grows
        }
        block[position.at..position.at + data.len()].copy_from_slice(data);
        self.held[position.block] = true;
        Ok(())
    }

    /// Runs of adjacent held blocks.
    fn runs(&self) -> impl Iterator<Item = Range<usize>> {
        let mut from = 0;
        std::iter::from_fn(move || {
            let start = from + self.held[from..].iter().position(|held| *held)?;
            let rest = &self.held[start..];
            from = start + rest.iter().position(|held| !*held).unwrap_or(rest.len());
            Some(start..from)
        })
    }
}

#[derive(Clone, Copy)]
struct BlockPosition {
    extent: u64,
    /// Block within the extent.
    block: usize,
    /// Byte within the block.
    at: usize,
}

impl BlockPosition {
    fn offset(self) -> u64 {
        self.extent * EXTENT + (self.block * BLOCK + self.at) as u64
    }

    /// Byte range of the block within its extent.
    fn within(self) -> Range<usize> {
        self.block * BLOCK..(self.block + 1) * BLOCK
    }
}

/// Splits a range of the file at block boundaries. Each part comes with its position and its byte range in the buffer.
fn parts(offset: u64, len: usize) -> impl Iterator<Item = (BlockPosition, Range<usize>)> {
    let mut done = 0;
    std::iter::from_fn(move || {
        let offset = offset + done as u64;
        let within = (offset % EXTENT) as usize;
        let position = BlockPosition {
            extent: offset / EXTENT,
            block: within / BLOCK,
            at: within % BLOCK,
        };
        let begin = done;
        done += (BLOCK - position.at).min(len - done);
        (done > begin).then_some((position, begin..done))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{MemDisk, Rng};

    const SECTOR: u64 = 512;

    fn image_of(disk: &dyn Disk) -> Vec<u8> {
        let mut image = vec![0; disk.size().unwrap() as usize];
        disk.read(0, &mut image).unwrap();
        image
    }

    #[test]
    fn what_is_read_is_what_was_written() {
        let mut rng = Rng(7);
        let disk = MemDisk::default();
        let writer = BulkWriter::new(Arc::new(disk.clone()), 0, 10 * EXTENT);
        let mut model = Vec::new();
        for round in 0..10_000 {
            let len = model.len() as u64;
            match rng.below(40) {
                0 => {
                    let most = [20, 40 * EXTENT / SECTOR][rng.below(2) as usize];
                    let len = rng.below(most) * SECTOR;
                    writer.set_len(len).unwrap();
                    model.resize(len as usize, 0);
                }
                1 => {
                    writer.finish().unwrap();
                    assert!(image_of(&disk) == model, "round {round}");
                }
                2..20 if len > 0 => {
                    let offset = rng.below(len);
                    let mut out = vec![0; rng.below((len - offset).min(20_000) + 1) as usize];
                    writer.read(offset, &mut out).unwrap();
                    assert!(out == model[offset as usize..][..out.len()], "round {round}");
                }
                _ if len > 0 => {
                    let offset = rng.below(len / SECTOR) * SECTOR;
                    let data = vec![rng.below(256) as u8; ((1 + rng.below(40)) * SECTOR) as usize];
                    writer.write(offset, &data).unwrap();
                    model.resize(model.len().max(offset as usize + data.len()), 0);
                    assert_eq!(writer.size().unwrap(), model.len() as u64);
                    model[offset as usize..][..data.len()].copy_from_slice(&data);
                }
                _ => {}
            }
        }
    }

    #[test]
    fn neighbours_are_written_together_and_lie_in_memory_as_on_the_disk() {
        #[derive(Debug, Default)]
        struct Watched(Mutex<Vec<(u64, usize)>>);
        impl Disk for Watched {
            fn size(&self) -> io::Result<u64> {
                Ok(4 * EXTENT)
            }
            fn read(&self, _: u64, _: &mut [u8]) -> io::Result<()> {
                unreachable!("whole blocks are not read first")
            }
            fn set_len(&self, _: u64) -> io::Result<()> {
                Ok(())
            }
            fn write(&self, _: u64, _: &[u8]) -> io::Result<()> {
                unreachable!("all goes past the cache")
            }
            fn clear(&self, _: u64, _: u64) -> io::Result<()> {
                unreachable!("nothing is cleared")
            }
            fn write_past_cache(&self, offset: u64, data: &[u8]) -> io::Result<()> {
                assert!(data.as_ptr().align_offset(BLOCK) == 0 && offset.is_multiple_of(BLOCK as u64));
                self.0.lock().push((offset, data.len()));
                Ok(())
            }
            fn sync(&self) -> io::Result<()> {
                self.0.lock().push((u64::MAX, 0));
                Ok(())
            }
            fn allocated(&self) -> io::Result<u64> {
                Ok(0)
            }
            fn reserved(&self) -> u64 {
                0
            }
            fn reserve(&self, _: u64) -> io::Result<()> {
                Ok(())
            }
        }
        let watched = Arc::new(Watched::default());
        let writer = BulkWriter::new(watched.clone(), 0, 0);
        let block = BLOCK as u64;
        for at in [9, 3, 1, 2, 127, 128, 129] {
            writer.write(at * block, &[1; BLOCK]).unwrap();
        }
        writer.sync().unwrap();
        assert!(watched.0.lock().is_empty());
        writer.finish().unwrap();
        let expected = [
            (block, 3 * BLOCK),
            (9 * block, BLOCK),
            (127 * block, BLOCK),
            (EXTENT, 2 * BLOCK),
            (u64::MAX, 0),
        ];
        assert_eq!(*watched.0.lock(), expected);
    }
}
