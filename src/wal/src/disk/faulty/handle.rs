//! An open file of the faulty disk.

use std::io;

use super::file::{self, Content};
use super::{FaultyDisk, Inode, ReadFault, Volume, eio};
use crate::disk::File;

#[derive(Debug)]
pub(super) struct FaultyFile {
    pub disk: FaultyDisk,
    pub inode: Inode,
    pub power_cycle: u64,
    pub writable: bool,
}

impl FaultyFile {
    fn writable(&self) -> io::Result<()> {
        if self.writable {
            Ok(())
        } else {
            Err(io::Error::new(
                io::ErrorKind::PermissionDenied,
                "the file was opened for reading",
            ))
        }
    }

    fn with<T>(&self, act: impl FnOnce(&mut Volume) -> io::Result<T>) -> io::Result<T> {
        let mut volume = self.disk.0.volume.lock();
        volume.alive(self.power_cycle)?;
        act(&mut volume)
    }
}

fn content(volume: &mut Volume, inode: Inode) -> io::Result<&mut Content> {
    volume.files.get_mut(&inode).ok_or_else(|| eio("the file is gone"))
}

impl File for FaultyFile {
    fn len(&self) -> io::Result<u64> {
        self.with(|volume| Ok(content(volume, self.inode)?.len() as u64))
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.writable()?;
        self.with(|volume| {
            let from = content(volume, self.inode)?.len();
            volume.grow(from, len as usize)?;
            let cut = volume.call()?;
            content(volume, self.inode)?.set_len(len as usize);
            if cut { Err(eio("power cut")) } else { Ok(()) }
        })
    }

    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<()> {
        self.with(|volume| match volume.misreads.get(&self.inode).cloned() {
            None => content(volume, self.inode)?.read(buf, offset),
            Some(ReadFault::Error) => Err(eio("read error")),
            Some(ReadFault::Stale(bytes)) => file::read(&bytes, buf, offset),
            Some(ReadFault::Shifted(by)) => content(volume, self.inode)?.read(buf, offset.saturating_add_signed(by)),
        })
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.writable()?;
        self.with(|volume| {
            let from = content(volume, self.inode)?.len();
            let end = offset as usize + bytes.len();
            volume.grow(from, end)?;
            let cut = volume.call()?;
            volume.writes += 1;
            let fails = volume.fail_write_at == Some(volume.writes);
            let part = if fails { &bytes[..bytes.len() / 2] } else { bytes };
            content(volume, self.inode)?.write(part, offset as usize);
            match (cut, fails) {
                (true, _) => Err(eio("power cut")),
                (_, true) => Err(eio("write error")),
                _ => Ok(()),
            }
        })
    }

    fn sync(&self) -> io::Result<()> {
        let mut volume = self.disk.0.volume.lock();
        while volume.held && volume.power_cycle == self.power_cycle {
            self.disk.0.resumed.wait(&mut volume);
        }
        let time = volume.sync_time;
        if !time.is_zero() {
            drop(volume);
            std::thread::sleep(time);
            volume = self.disk.0.volume.lock();
        }
        volume.alive(self.power_cycle)?;
        if volume.call()? {
            return Err(eio("power cut"));
        }
        volume.syncs += 1;
        if volume.fail_sync_at == Some(volume.syncs) {
            content(&mut volume, self.inode)?.sync_failed();
            return Err(eio("sync error"));
        }
        content(&mut volume, self.inode)?.sync();
        Ok(())
    }
}
