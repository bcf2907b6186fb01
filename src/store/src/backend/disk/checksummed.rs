//! Checksums below redb: every page is checked whenever it is read.
//!
//! redb keeps checksums of its pages but compares them only during a repair. On an ordinary read it trusts the bytes,
//! so a corrupt page would be served or cause a panic. So a CRC32C of each 4 KiB page (its *checksum*) is kept beside
//! the pages:
//!
//! ```text
//!  page 0       superblock: magic, format, CRC
//!  page 1       sums of group 0: 1024 × u32          ┐
//!  page 2       redb's header, in one sector with its own CRC  │ group 0: 4 MiB of redb's pages
//!  page 3…1025  redb's pages                          ┘
//!  page 1026    sums of group 1 …
//! ```
//!
//! Checksums are written with the sync that makes their pages durable. redb copies on write: it never overwrites a page
//! of a committed state that may still be needed, so the checksum of that page does not change either. If a power loss
//! tears a page of checksums between two sectors, it therefore still holds the right checksums of all pages of the
//! committed state.
//!
//! The checksum covers the page's number, so that a page written to the wrong offset is noticed. The checksum 0 stands
//! for a page that was never written. In an intact file redb never reads such a page. A read of one means that page and
//! checksum were both lost, to a hole in the file.
//!
//! redb fails for good after an error. So it gets a corrupt leaf of values if it can still work with it. Each value has
//! a CRC of its own, so only the corrupt ones are lost, and a compaction can remove them.

use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::RwLock;
use redb::BackendError;

use super::trees::{Node, Trees};
use super::{Reader, WaitingDisk, layout};
use crate::backend::format::Format;
use crate::backend::{Damage, Error};

pub(super) const PAGE: u64 = 4096;
/// Checksums in one page.
const GROUP: u64 = PAGE / 4;
/// Space for redb's header. The rest of its sector is the CRC.
pub(super) const HEADER_MAX: usize = SECTOR - 4;
/// Number of checksums that are looked up at once. Most reads are of one page.
const CHECKSUMS_AT_ONCE: usize = 16;
/// The disk is assumed to write a sector of this size completely or not at all.
const SECTOR: usize = 512;
const ZEROS: [u8; PAGE as usize] = [0; PAGE as usize];
/// Pages of zeros become a hole in the file if there are so many. Fewer are written, because giving blocks back to the
/// file system changes its metadata, and all syncs on the disk wait for that.
const HOLE_BYTES_MIN: u64 = 1 << 20;
const MAGIC: &[u8; 16] = b"quorate backend\n";

#[derive(Debug)]
pub(in crate::backend) struct Checksummed {
    disk: WaitingDisk,
    format: Format,
    /// Whether a corrupt leaf of values is an error too.
    pub is_strict: bool,
    /// Length as redb sees it.
    len: AtomicU64,
    /// Each group is loaded when it is first needed.
    groups: RwLock<Vec<Option<Box<Group>>>>,
}

#[derive(Debug)]
struct Group {
    checksums: [u32; GROUP as usize],
    /// One bit for each page: since the file was opened, its last write made it all zeros. Checksums can't show that,
    /// because after a crash they may be older than a page that no committed state uses.
    zeros: [u64; GROUP as usize / 64],
    dirty: bool,
}

impl Group {
    fn is_zero(&self, page: usize) -> bool {
        self.zeros[page / 64] >> (page % 64) & 1 == 1
    }

    fn record(&mut self, page: usize, checksum: u32, is_zero: bool) {
        self.checksums[page] = checksum;
        let bit = 1 << (page % 64);
        if is_zero {
            self.zeros[page / 64] |= bit
        } else {
            self.zeros[page / 64] &= !bit
        }
    }
}

impl Checksummed {
    /// Writes the superblock to an empty disk, or checks the existing one.
    pub fn open(disk: WaitingDisk) -> Result<Self, Error> {
        let failed = Error::disk("read the head of the backend file");
        let len = disk.size().map_err(&failed)?;
        let new = len == 0;
        let (format, len) = if new {
            write_format(&disk, Format::Pieces)?;
            (Format::Pieces, 0)
        } else {
            if len < PAGE {
                return Err(Error::Foreign);
            }
            let mut head = [0; 24];
            disk.read(0, &mut head).map_err(&failed)?;
            (check_head(&head)?, logical_len(len))
        };
        let checksummed = Self {
            disk,
            format,
            is_strict: false,
            len: AtomicU64::new(len),
            groups: RwLock::default(),
        };
        if !new {
            checksummed.check_len(len)?;
        }
        Ok(checksummed)
    }

    /// The format that the file had when it was opened.
    pub fn format(&self) -> Format {
        self.format
    }

    /// True while the file has nothing but the superblock.
    pub fn is_new(&self) -> bool {
        self.len.load(Ordering::Acquire) == 0
    }

    /// Refuses a file that was cut short. redb would take it for a new one, or panic.
    fn check_len(&self, len: u64) -> Result<(), Error> {
        // A file gets its final name only after redb has written to it, so an empty one has lost its pages.
        if len > 0 {
            let mut header = [0; layout::LEN];
            let read = read_header(self.disk.reader(), &mut header);
            read.map_err(|error| Error::database("read the header of the backend file")(error.into()))?;
            if layout::stored_len(&header).is_none_or(|stored| stored <= len) {
                return Ok(());
            }
        }
        Err(Error::Corrupt {
            what: format!("its file was cut short, to {len} bytes of pages"),
        })
    }

    /// Loads the group if necessary and runs `with` on it. `change` marks it to be written at the next sync.
    fn group<T>(&self, group: u64, change: bool, with: impl FnOnce(&mut Group) -> T) -> io::Result<T> {
        let mut groups = self.groups.write();
        let at = group as usize;
        if groups.len() <= at {
            groups.resize_with(at + 1, || None);
        }
        let loaded = match &mut groups[at] {
            Some(loaded) => loaded,
            none => none.insert(self.load(group)?),
        };
        loaded.dirty |= change;
        Ok(with(loaded))
    }

    fn load(&self, group: u64) -> io::Result<Box<Group>> {
        let mut bytes = [0; PAGE as usize];
        let mut checksums = [0; GROUP as usize];
        let pages = self
            .len
            .load(Ordering::Acquire)
            .div_ceil(PAGE)
            .saturating_sub(group * GROUP);
        if pages > 0 {
            self.disk.read(checksums_at(group), &mut bytes)?;
            for (checksum, bytes) in checksums.iter_mut().zip(bytes.as_chunks::<4>().0).take(pages as usize) {
                *checksum = u32::from_le_bytes(*bytes);
            }
        }
        Ok(Box::new(Group {
            checksums,
            zeros: [0; GROUP as usize / 64],
            dirty: false,
        }))
    }

    /// Fills `out` with the expected checksums of the pages from `first` on, which must lie in one group.
    fn expected(&self, first: u64, out: &mut [u32]) -> io::Result<()> {
        let group = first / GROUP;
        let at = (first % GROUP) as usize;
        if let Some(Some(loaded)) = self.groups.read().get(group as usize) {
            out.copy_from_slice(&loaded.checksums[at..at + out.len()]);
            return Ok(());
        }
        let len = out.len();
        self.group(group, false, |loaded| {
            out.copy_from_slice(&loaded.checksums[at..at + len])
        })
    }

    /// Makes `count` pages from `first` on, which must lie in one group, read as zeros. Pages that are known to do so
    /// are left alone: every commit writes a row of 64 pages of which redb uses one or two.
    fn clear(&self, first: u64, count: usize) -> io::Result<()> {
        let at = (first % GROUP) as usize;
        let others = self.group(first / GROUP, false, |group| {
            let mut others = (at..at + count).filter(|page| !group.is_zero(*page));
            let first = others.next()?;
            let others = first..others.next_back().unwrap_or(first) + 1;
            let was_written = group.checksums[others.clone()].iter().all(|checksum| *checksum != 0);
            Some((others, was_written))
        })?;
        let Some((pages, was_written)) = others else {
            return Ok(());
        };
        let offset = page_at(first - at as u64 + pages.start as u64);
        let len = pages.len() as u64 * PAGE;
        if was_written && len < HOLE_BYTES_MIN {
            self.disk.write(offset, &vec![0; len as usize])
        } else {
            self.disk.clear(offset, len)
        }
    }

    /// Writes all changed checksums. The lock is not held during a write, because a write blocks while the disk is full
    /// and readers need the checksums meanwhile.
    fn flush_checksums(&self) -> io::Result<()> {
        let mut next = 0;
        while let Some((group, bytes)) = self.take_dirty(next) {
            let written = self.disk.write(checksums_at(group as u64), &bytes);
            if written.is_err()
                && let Some(Some(loaded)) = self.groups.write().get_mut(group)
            {
                loaded.dirty = true;
            }
            written?;
            next = group + 1;
        }
        Ok(())
    }

    /// Encodes the first changed group from `from` on and marks it as written.
    fn take_dirty(&self, from: usize) -> Option<(usize, [u8; PAGE as usize])> {
        let mut groups = self.groups.write();
        let behind = groups.iter_mut().enumerate().skip(from);
        let (group, loaded) = behind
            .filter_map(|(group, loaded)| Some((group, loaded.as_mut()?)))
            .find(|(_, loaded)| loaded.dirty)?;
        loaded.dirty = false;
        let mut bytes = [0; PAGE as usize];
        for (bytes, checksum) in bytes.as_chunks_mut::<4>().0.iter_mut().zip(&loaded.checksums) {
            *bytes = checksum.to_le_bytes();
        }
        Some((group, bytes))
    }

    /// The first page of a run in one group whose checksum does not match.
    fn first_corrupt(&self, first: u64, bytes: &[u8]) -> io::Result<Option<u64>> {
        let parts = bytes.chunks(CHECKSUMS_AT_ONCE * PAGE as usize);
        for (part, first) in parts.zip((first..).step_by(CHECKSUMS_AT_ONCE)) {
            let mut expected = [0; CHECKSUMS_AT_ONCE];
            self.expected(first, &mut expected[..part.len() / PAGE as usize])?;
            if let Some(page) = first_mismatch(first, part, expected) {
                return Ok(Some(page));
            }
        }
        Ok(None)
    }

    /// Records the corruption, and decides whether redb gets the node.
    #[cold]
    fn judge(&self, node: Node, page: u64) -> io::Result<()> {
        let error = page_error(page);
        let is_usable = |trees: Trees<'_>| trees.is_usable_leaf(node);
        let is_confined = !self.is_strict && Trees::read(self.disk.reader()).is_ok_and(is_usable);
        let what = error.to_string();
        self.disk.damage.note(Damage { what, is_confined });
        if is_confined { Ok(()) } else { Err(error) }
    }

    fn write_header(&self, data: &[u8]) -> io::Result<()> {
        let mut sector = [0; SECTOR];
        sector[..data.len()].copy_from_slice(data);
        let crc = crc32c::crc32c(&sector[..HEADER_MAX]);
        sector[HEADER_MAX..].copy_from_slice(&crc.to_le_bytes());
        self.disk.write(page_at(0), &sector)?;
        self.disk.settled.wrote_header(&sector);
        Ok(())
    }
}

impl redb::StorageBackend for Checksummed {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.len.load(Ordering::Acquire))
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        if offset + out.len() as u64 > self.len.load(Ordering::Acquire) {
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "read beyond the end of the backend file").into());
        }
        if offset == 0 && out.len() <= HEADER_MAX {
            return Ok(read_header(self.disk.reader(), out)?);
        }
        let mut corrupt = None;
        for (page, run) in runs(offset, out.len())? {
            let bytes = &mut out[run];
            self.disk.read(page_at(page), bytes)?;
            corrupt = corrupt.or(self.first_corrupt(page, bytes)?);
        }
        let len = out.len();
        Ok(corrupt.map_or(Ok(()), |page| self.judge(Node { offset, len }, page))?)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        let before = self.len.load(Ordering::Acquire);
        let pages = len.div_ceil(PAGE);
        if len < before {
            // Pages that are cut off count as never written if the file grows again.
            let group = pages / GROUP;
            self.group(group, true, |loaded| {
                loaded.checksums[(pages % GROUP) as usize..].fill(0)
            })?;
            self.groups.write().truncate(pages.div_ceil(GROUP) as usize);
        }
        self.disk.set_len(physical_len(len))?;
        self.len.store(len, Ordering::Release);
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.flush_checksums()?;
        Ok(self.disk.sync()?)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        if offset == 0 && data.len() <= HEADER_MAX {
            return Ok(self.write_header(data)?);
        }
        self.disk.settled.writes_page();
        for (page, run) in runs(offset, data.len())? {
            let bytes = &data[run];
            // redb gives a long row 2, 4, 8 … pages. The pages that the row does not fill stay a hole in the file.
            let (used, rest) = bytes.split_at(without_zeros(bytes));
            if !used.is_empty() {
                self.disk.write(page_at(page), used)?;
            }
            if !rest.is_empty() {
                self.clear(page + used.len() as u64 / PAGE, rest.len() / PAGE as usize)?;
            }
            self.group(page / GROUP, true, |group| {
                let used = page + used.len() as u64 / PAGE;
                for (bytes, page) in bytes.chunks(PAGE as usize).zip(page..) {
                    group.record((page % GROUP) as usize, checksum(page, bytes), page >= used);
                }
            })?;
        }
        Ok(())
    }
}

/// Writes the superblock durably. Only its first sector has content, so a power loss leaves the old one or the new one.
pub(in crate::backend) fn write_format(disk: &WaitingDisk, format: Format) -> Result<(), Error> {
    let mut page = [0; PAGE as usize];
    page[..16].copy_from_slice(MAGIC);
    page[16..20].copy_from_slice(&(format as u32).to_le_bytes());
    let crc = crc32c::crc32c(&page[..20]);
    page[20..24].copy_from_slice(&crc.to_le_bytes());
    disk.write(0, &page)
        .and_then(|()| disk.sync())
        .map_err(Error::disk("write the head of the backend file"))
}

pub(in crate::backend) fn check_superblock(disk: Reader<'_>) -> Result<(), Error> {
    let mut head = [0; 24];
    let read = disk.read(0, &mut head);
    read.map_err(Error::disk("read the head of the backend file"))?;
    check_head(&head).map(drop)
}

pub(super) fn read_header(disk: Reader<'_>, out: &mut [u8]) -> io::Result<()> {
    let mut sector = [0; SECTOR];
    disk.read(page_at(0), &mut sector)?;
    let (body, crc) = sector.split_at(HEADER_MAX);
    if crc32c::crc32c(body).to_le_bytes() != *crc {
        return Err(checksum_error("header"));
    }
    out.copy_from_slice(&body[..out.len()]);
    Ok(())
}

pub(super) fn read_unchecked(disk: Reader<'_>, offset: u64, out: &mut [u8]) -> io::Result<()> {
    runs(offset, out.len())?.try_for_each(|(page, run)| disk.read(page_at(page), &mut out[run]))
}

/// Compares committed pages with their checksums on the disk, which the next start will use.
pub(super) fn verify(disk: Reader<'_>, offset: u64, bytes: &[u8]) -> io::Result<()> {
    for (first, run) in runs(offset, bytes.len())? {
        let mut stored = vec![0; 4 * (run.len() / PAGE as usize)];
        disk.read(checksums_at(first / GROUP) + 4 * (first % GROUP), &mut stored)?;
        let expected = stored.as_chunks().0.iter().copied().map(u32::from_le_bytes);
        if let Some(page) = first_mismatch(first, &bytes[run], expected) {
            return Err(page_error(page));
        }
    }
    Ok(())
}

fn first_mismatch(first: u64, bytes: &[u8], expected: impl IntoIterator<Item = u32>) -> Option<u64> {
    let mut pages = (first..).zip(bytes.chunks(PAGE as usize)).zip(expected);
    let found = pages.find(|((page, bytes), expected)| checksum(*page, bytes) != *expected);
    found.map(|((page, _), _)| page)
}

fn check_head(head: &[u8; 24]) -> Result<Format, Error> {
    let (body, crc) = head.split_at(20);
    let (magic, found) = body.split_at(16);
    if magic != MAGIC {
        return Err(Error::Foreign);
    }
    if crc32c::crc32c(body).to_le_bytes() != *crc {
        return Err(Error::Corrupt {
            what: "checksum of the file's head does not match".into(),
        });
    }
    let known = Format::Pieces as u32;
    match found.try_into().map(u32::from_le_bytes) {
        Ok(found) if found > known => Err(Error::Format { found, known }),
        Ok(found) if found == Format::Pieces as u32 => Ok(Format::Pieces),
        _ => Ok(Format::WholeValues),
    }
}

/// Splits a read or write at group boundaries. Each part comes with its first page and its byte range in the buffer.
fn runs(offset: u64, len: usize) -> io::Result<impl Iterator<Item = (u64, Range<usize>)>> {
    if !offset.is_multiple_of(PAGE) || !(len as u64).is_multiple_of(PAGE) {
        return Err(io::Error::new(
            io::ErrorKind::InvalidInput,
            "backend file is read and written by whole pages",
        ));
    }
    let mut done = 0;
    Ok(std::iter::from_fn(move || {
        let page = (offset + done) / PAGE;
        let left = len as u64 - done;
        let run = left.min((GROUP - page % GROUP) * PAGE);
        let at = done as usize;
        done += run;
        (run > 0).then_some((page, at..at + run as usize))
    }))
}

/// Where the file has these pages of redb. The checksums lie between the ranges.
pub(super) fn file_ranges(pages: Range<u64>) -> impl DoubleEndedIterator<Item = Range<u64>> {
    (pages.start / GROUP..pages.end.div_ceil(GROUP)).map(move |group| {
        let first = pages.start.max(group * GROUP);
        let end = pages.end.min((group + 1) * GROUP);
        page_at(first)..page_at(first) + (end - first) * PAGE
    })
}

/// The length without trailing pages that hold only zeros. Most writes are of one page, and are not searched.
fn without_zeros(bytes: &[u8]) -> usize {
    if bytes.len() as u64 <= PAGE {
        return bytes.len();
    }
    let zeros = bytes.rchunks(PAGE as usize).take_while(|page| *page == ZEROS);
    bytes.len() - zeros.map(<[u8]>::len).sum::<usize>()
}

/// The checksum of a page. Never 0, which stands for a page that was never written.
fn checksum(page: u64, bytes: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&page.to_le_bytes()), bytes).max(1)
}

/// Offset of one of redb's pages.
fn page_at(page: u64) -> u64 {
    checksums_at(page / GROUP) + (1 + page % GROUP) * PAGE
}

fn checksums_at(group: u64) -> u64 {
    PAGE + group * (GROUP + 1) * PAGE
}

fn physical_len(len: u64) -> u64 {
    if len == 0 {
        PAGE
    } else {
        page_at((len - 1) / PAGE) + (len - 1) % PAGE + 1
    }
}

fn logical_len(physical: u64) -> u64 {
    let body = physical.saturating_sub(PAGE);
    let group = body / ((GROUP + 1) * PAGE);
    group * GROUP * PAGE + (body % ((GROUP + 1) * PAGE)).saturating_sub(PAGE)
}

fn page_error(page: u64) -> io::Error {
    checksum_error(&format!("page {page}"))
}

fn checksum_error(what: &str) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!("checksum of {what} of the file does not match"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lengths_go_there_and_back() {
        for pages in [0, 1, 2, GROUP - 1, GROUP, GROUP + 1, 5 * GROUP] {
            for more in [0, 1, 320, PAGE - 1] {
                let len = pages * PAGE + more;
                assert_eq!(logical_len(physical_len(len)), len);
            }
        }
    }

    #[test]
    fn pages_and_checksums_never_share_an_offset() {
        let mut offsets: Vec<u64> = (0..3 * GROUP).map(page_at).chain((0..3).map(checksums_at)).collect();
        offsets.sort_unstable();
        assert_eq!(offsets[0], PAGE, "the superblock is before all");
        assert!(offsets.windows(2).all(|pair| pair[1] - pair[0] == PAGE));
    }

    /// However long rows are written over each other, all pages read back, also after the file was opened again.
    #[test]
    fn rows_that_end_in_zeros_read_back_and_are_cleared_once() {
        use crate::testing::MemDisk;
        use redb::StorageBackend as _;
        use std::sync::Arc;

        const ROW: usize = 64 * PAGE as usize;
        let disk = Arc::new(MemDisk::default());
        let open = || Checksummed::open(WaitingDisk::new(disk.clone(), 0)).unwrap();
        let row = |pages: usize| {
            let mut row = vec![7; pages * PAGE as usize];
            row.resize(ROW, 0);
            row
        };
        let mut checksummed = open();
        checksummed.set_len(PAGE + ROW as u64).unwrap();
        checksummed.write(0, &[1; HEADER_MAX]).unwrap();
        for (nth, pages) in [1, 3, 64, 2, 0, 1].into_iter().enumerate() {
            let row = row(pages);
            for _ in 0..2 {
                checksummed.write(PAGE, &row).unwrap();
                let mut back = vec![1; ROW];
                checksummed.read(PAGE, &mut back).unwrap();
                assert!(back == row, "{pages} pages");
            }
            let before = disk.writes();
            checksummed.write(PAGE, &row).unwrap();
            assert_eq!(disk.writes() - before, u64::from(pages > 0), "zeros are written once");
            checksummed.sync_data().unwrap();
            if nth % 2 == 1 {
                checksummed = open();
            }
        }
    }

    #[test]
    fn runs_cover_the_buffer_and_stay_within_groups() {
        let len = (3 * GROUP * PAGE) as usize;
        let all: Vec<_> = runs((GROUP - 1) * PAGE, len).unwrap().collect();
        assert_eq!(all.len(), 4);
        assert_eq!(all[0], (GROUP - 1, 0..PAGE as usize));
        assert_eq!(all.last().map(|(_, run)| run.end), Some(len));
        assert!(
            all.windows(2)
                .all(|pair| pair[0].1.end == pair[1].1.start && pair[1].0.is_multiple_of(GROUP))
        );
        assert!(runs(5, 4096).is_err());
    }
}
