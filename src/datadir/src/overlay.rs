//! A file whose changes stay in memory, so that a check can open a store without touching it.

use std::collections::HashMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use anyhow::Context;
use parking_lot::Mutex;
use quorate_store::backend;
use quorate_store::backend::disk::{Disk, Location};

const PAGE: u64 = 4096;

#[derive(Debug)]
pub struct Overlay(Arc<Pages>);

#[derive(Debug)]
struct Pages {
    file: Option<File>,
    changes: Mutex<Changes>,
}

#[derive(Debug)]
struct Changes {
    len: u64,
    /// Bytes of the file after this count as zeros, because it was shorter once.
    file_len: u64,
    pages: HashMap<u64, Vec<u8>>,
}

impl Overlay {
    pub fn open(path: &Path) -> anyhow::Result<Self> {
        let file = File::open(path).with_context(|| format!("open {}", path.display()))?;
        let len = file.metadata()?.len();
        Ok(Self::of(Some(file), len))
    }

    pub fn empty() -> Self {
        Self::of(None, 0)
    }

    fn of(file: Option<File>, len: u64) -> Self {
        let changes = Changes {
            len,
            file_len: len,
            pages: HashMap::new(),
        };
        Self(Arc::new(Pages {
            file,
            changes: Mutex::new(changes),
        }))
    }
}

impl Location for Overlay {
    fn current(&self) -> Result<Option<Arc<dyn Disk>>, backend::Error> {
        Ok(Some(self.0.clone()))
    }

    fn incoming(&self) -> Result<Arc<dyn Disk>, backend::Error> {
        Err(backend::Error::NoSpaceForCopy)
    }

    fn adopt(&self) -> Result<(), backend::Error> {
        Err(backend::Error::NoSpaceForCopy)
    }

    fn discard(&self) {}
}

impl Pages {
    /// The page as it was in the file, with zeros after the end.
    fn original(&self, page: u64, file_len: u64) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; PAGE as usize];
        let begin = page * PAGE;
        let len = file_len.saturating_sub(begin).min(PAGE) as usize;
        self.read_file(&mut bytes[..len], begin)?;
        Ok(bytes)
    }

    /// Without a file, `out` is always empty.
    fn read_file(&self, out: &mut [u8], offset: u64) -> io::Result<()> {
        self.file
            .as_ref()
            .map_or(Ok(()), |file| file.read_exact_at(out, offset))
    }
}

/// The pages that a range touches: number, where the range begins in the page, and how many bytes it has there.
fn pages(offset: u64, len: usize) -> impl Iterator<Item = (u64, usize, usize)> {
    let end = offset + len as u64;
    let first = offset / PAGE;
    (first..end.div_ceil(PAGE)).map(move |page| {
        let begin = offset.max(page * PAGE);
        let stop = end.min((page + 1) * PAGE);
        (page, (begin - page * PAGE) as usize, (stop - begin) as usize)
    })
}

impl Disk for Pages {
    fn size(&self) -> io::Result<u64> {
        Ok(self.changes.lock().len)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let changes = self.changes.lock();
        let end = offset + out.len() as u64;
        if end > changes.len {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let changed = |(page, ..): (u64, usize, usize)| changes.pages.contains_key(&page);
        if end <= changes.file_len && !pages(offset, out.len()).any(changed) {
            return self.read_file(out, offset);
        }
        let mut rest = out;
        for (page, begin, len) in pages(offset, rest.len()) {
            let (piece, after) = rest.split_at_mut(len);
            match changes.pages.get(&page) {
                Some(bytes) => piece.copy_from_slice(&bytes[begin..begin + len]),
                None => piece.copy_from_slice(&self.original(page, changes.file_len)?[begin..begin + len]),
            }
            rest = after;
        }
        Ok(())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let mut changes = self.changes.lock();
        changes.file_len = changes.file_len.min(len);
        changes.len = len;
        changes.pages.retain(|page, bytes| {
            let kept = len.saturating_sub(page * PAGE).min(PAGE) as usize;
            bytes[kept..].fill(0);
            kept > 0
        });
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        let mut changes = self.changes.lock();
        let mut rest = data;
        for (page, begin, len) in pages(offset, data.len()) {
            if !changes.pages.contains_key(&page) {
                let original = self.original(page, changes.file_len)?;
                changes.pages.insert(page, original);
            }
            let (piece, after) = rest.split_at(len);
            if let Some(bytes) = changes.pages.get_mut(&page) {
                bytes[begin..begin + len].copy_from_slice(piece);
            }
            rest = after;
        }
        changes.len = changes.len.max(offset + data.len() as u64);
        Ok(())
    }

    fn clear(&self, offset: u64, len: u64) -> io::Result<()> {
        let zeros = vec![0; usize::try_from(len).map_err(io::Error::other)?];
        self.write(offset, &zeros)
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }

    fn allocated(&self) -> io::Result<u64> {
        self.size()
    }

    fn reserved(&self) -> u64 {
        0
    }

    fn reserve(&self, _: u64) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_are_read_back_and_the_file_stays() {
        let temp = tempfile::tempdir().unwrap();
        let path = temp.path().join("file");
        let original: Vec<u8> = (0..10_000u32).map(|byte| byte as u8).collect();
        std::fs::write(&path, &original).unwrap();
        let overlay = Overlay::open(&path).unwrap();
        let mut model = original.clone();
        let disk = overlay.current().unwrap().unwrap();
        for (offset, len) in [(10, 5), (4090, 20), (9_990, 9_000), (0, 4096)] {
            disk.write(offset, &vec![7; len]).unwrap();
            let end = offset as usize + len;
            model.resize(model.len().max(end), 0);
            model[offset as usize..end].fill(7);
        }
        disk.set_len(5000).unwrap();
        disk.set_len(12_000).unwrap();
        model.truncate(5000);
        model.resize(12_000, 0);
        let mut read = vec![1; 12_000];
        disk.read(0, &mut read).unwrap();
        assert!(read == model);
        assert!(disk.read(11_999, &mut [0; 2]).is_err());
        assert_eq!(std::fs::read(&path).unwrap(), original);
    }
}
