//! Reads a file into the kernel's page cache, in the background.
//!
//! The file is cold after a reboot. Requests would fetch it page by page, and cloud disks limit the number of reads.
//! Read in order, it takes a sixtieth as many.

use std::sync::Weak;

use quorate_os::thread::{self, Priority};

use super::disk::Disk;
use crate::yielding::Yielding;

/// The largest read that cloud disks count as one operation. The log's syncs wait behind about one of them.
const READ_BYTES: usize = 256 << 10;
const NICE: i32 = 10;

/// Reads up to `bytes_max` on a new thread, which ends early if the file is closed. Errors are left to the readers that
/// need the pages.
pub(super) fn start(disk: Weak<dyn Disk>, bytes_max: u64) {
    if bytes_max == 0 {
        return;
    }
    let warm = move || {
        // If this fails, the thread runs at normal priority.
        let _ = thread::set_priority(Priority::Nice(NICE));
        read(&disk, bytes_max)
    };
    // Without the thread, requests warm the file.
    let _ = std::thread::Builder::new().name("warm".into()).spawn(warm);
}

/// Returns the offset that it has reached.
fn read(disk: &Weak<dyn Disk>, bytes_max: u64) -> u64 {
    let mut buffer = vec![0; READ_BYTES];
    let mut yielding = Yielding::default();
    let mut offset = 0;
    for _ in 0..bytes_max / READ_BYTES as u64 {
        match disk.upgrade().and_then(|disk| disk.warm(offset, &mut buffer)) {
            Some(next) => offset = next,
            None => break,
        }
        yielding.pass(READ_BYTES);
    }
    offset
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::backend::disk::{FileLocation, Location};

    #[test]
    fn it_ends_at_its_limit_at_the_end_and_with_the_file() {
        let directory = tempfile::tempdir().unwrap();
        let disk = FileLocation::new(&directory.path().join("store")).incoming().unwrap();
        disk.write(0, &vec![7; 3_000_000]).unwrap();
        let handle = Arc::downgrade(&disk);
        assert_eq!(read(&handle, 1 << 20), 1 << 20);
        assert_eq!(read(&handle, u64::MAX), 3_000_000);
        drop(disk);
        assert_eq!(read(&handle, u64::MAX), 0);
    }
}
