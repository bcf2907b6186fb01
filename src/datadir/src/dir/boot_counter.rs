//! `boot`: the number of the latest start of this member.
//!
//! Peers distinguish the batches that a member sends by the number of the start they come from. So no two starts may
//! have the same number, whatever a crash has lost. The file is overwritten in place, because a full disk would prevent
//! a new file and thus the start.
//!
//! ```text
//! 0    boot 000000000000000c 000000000000000c ⏎     even starts
//! 512  boot 000000000000000b 000000000000000b ⏎     odd starts
//! 1024
//! ```
//!
//! The number grows by a random step. So a member on an older copy of its disk does not repeat the numbers that it has
//! used since the copy, and its peers can tell.
//!
//! A start overwrites the older record. If that write is torn, the two halves of the record differ, and the previous
//! record is intact, because it is in another sector. But a bad record may also be that of a start that has served. So
//! the next start takes the highest number that it can have had for the previous one, and writes both records.

use super::Error;
use quorate_os::atomic_file;
use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

const SLOT: usize = 512;
const FILE: usize = 2 * SLOT;
const STEP_MAX: u64 = 1 << 14;

/// The numbers of this start and of the one before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Boot {
    /// From 1.
    pub number: u64,
    /// 0 at the first start. After a bad record, the highest number that it can have had.
    pub previous: u64,
}

/// Counts this start durably. `expected`: the member was started before, so the file
/// must exist. On btrfs even an overwrite needs space, which `make_room` should free.
pub(super) fn count(path: &Path, expected: bool, make_room: impl Fn() -> bool) -> Result<Boot, Error> {
    let corrupt = |reason: &str| Error::corrupt(path, reason);
    let content = match fs::read(path) {
        Ok(content) => content,
        Err(error) if error.kind() == io::ErrorKind::NotFound && !expected => {
            create(path, 1)?;
            return Ok(Boot { number: 1, previous: 0 });
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Err(corrupt("it is missing")),
        Err(error) => return Err(Error::io("read", path)(error)),
    };
    let valid = newest(&content).ok_or_else(|| corrupt("neither of its two records is valid"))?;
    let has_bad_record = has_bad_record(&content);
    let last = valid.saturating_add(if has_bad_record { STEP_MAX } else { 0 });
    // Odd, so that the two records alternate.
    let step = rand::random_range(0..STEP_MAX) | 1;
    let boot = last.checked_add(step).ok_or_else(|| corrupt("its number overflows"))?;
    let write = || -> io::Result<()> {
        let file = OpenOptions::new().write(true).open(path)?;
        // Afterwards the two records are again at most one step apart.
        for number in [boot].into_iter().chain(has_bad_record.then_some(last)) {
            loop {
                match file.write_all_at(record(number).as_bytes(), at(number) as u64) {
                    Err(error) if error.kind() == io::ErrorKind::StorageFull && make_room() => {}
                    wrote => break wrote?,
                }
            }
            file.sync_data()?;
        }
        Ok(())
    };
    write().map_err(Error::io("write", path))?;
    Ok(Boot {
        number: boot,
        previous: last,
    })
}

pub(super) fn is_intact(path: &Path) -> bool {
    fs::read(path).is_ok_and(|content| newest(&content).is_some() && !has_bad_record(&content))
}

/// Replaces a lost or corrupt file. The microseconds since 1970 exceed every number that the member has used, because
/// they grow faster than a member can restart.
pub(super) fn recreate(path: &Path) -> Result<(), Error> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    create(path, u64::try_from(now.as_micros()).unwrap_or(u64::MAX))
}

fn create(path: &Path, boot: u64) -> Result<(), Error> {
    let mut content = vec![0; FILE];
    for number in [boot.saturating_sub(1), boot] {
        let record = record(number);
        content[at(number)..][..record.len()].copy_from_slice(record.as_bytes());
    }
    atomic_file::replace(path, &content).map_err(Error::io("write", path))
}

fn newest(content: &[u8]) -> Option<u64> {
    numbers(content).into_iter().flatten().max()
}

fn has_bad_record(content: &[u8]) -> bool {
    // Release 0.5.0 writes only one record at the first start.
    let is_first = newest(content) == Some(1) && content.iter().take(SLOT).all(|byte| *byte == 0);
    numbers(content).contains(&None) && !is_first
}

fn numbers(content: &[u8]) -> [Option<u64>; 2] {
    [0, SLOT].map(|at| parse(content.get(at..at + SLOT)?))
}

fn record(boot: u64) -> String {
    format!("boot {boot:016x} {boot:016x}\n")
}

fn at(boot: u64) -> usize {
    if boot.is_multiple_of(2) { 0 } else { SLOT }
}

fn parse(slot: &[u8]) -> Option<u64> {
    let line = slot.split(|byte| *byte == b'\n').next()?;
    let mut words = std::str::from_utf8(line).ok()?.split(' ');
    let word = words.next()?;
    let one = words.next()?;
    let other = words.next()?;
    let whole = word == "boot" && one == other && one.len() == 16;
    whole.then(|| u64::from_str_radix(one, 16).ok()).flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_start_has_a_number_of_its_own() {
        let temp = tempfile::tempdir().unwrap();
        let path = temp.path().join("boot");
        let mut last = 0;
        for _ in 0..20 {
            let boot = count(&path, last > 0, || false).unwrap();
            assert!(boot.previous == last && boot.number > last, "{boot:?} after {last}");
            assert_ne!(at(boot.number), at(last), "the newer record stays intact");
            assert_eq!(fs::metadata(&path).unwrap().len(), FILE as u64);
            last = boot.number;
        }
        fs::remove_file(&path).unwrap();
        assert!(
            matches!(count(&path, true, || false), Err(Error::Corrupt { .. })),
            "a lost count does not restart at 1"
        );
    }

    #[test]
    fn a_torn_write_loses_no_number_that_was_used() {
        for starts in 1..=3 {
            for cut in 0..=record(0).len() {
                let temp = tempfile::tempdir().unwrap();
                let path = temp.path().join("boot");
                let used = (0..starts).fold(0, |last, _| count(&path, last > 0, || false).unwrap().number);
                let next = record(used + 1);
                // The power fails while the next start writes its record.
                let file = OpenOptions::new().write(true).open(&path).unwrap();
                file.write_all_at(&next.as_bytes()[..cut], at(used + 1) as u64).unwrap();
                let boot = count(&path, true, || false).unwrap().number;
                assert!(boot > used, "{boot} after {used}, torn at {cut}");
            }
        }
    }

    /// Peers take a member for rolled back if they have seen a later start than the one before this.
    #[test]
    fn a_flipped_bit_hides_no_start() {
        let temp = tempfile::tempdir().unwrap();
        let path = temp.path().join("boot");
        let mut used = count(&path, false, || false).unwrap().number;
        for byte in 0..record(0).len() {
            for slot in [used, used + 1].map(at) {
                let mut content = fs::read(&path).unwrap();
                content[slot + byte] ^= 1 << (byte % 8);
                fs::write(&path, content).unwrap();
                assert!(!is_intact(&path));
                let boot = count(&path, true, || false).unwrap();
                assert!(
                    boot.previous >= used && boot.number > boot.previous,
                    "{boot:?} after {used}"
                );
                assert!(is_intact(&path));
                used = boot.number;
            }
        }
    }

    #[test]
    fn a_corrupt_file_is_refused() {
        let temp = tempfile::tempdir().unwrap();
        let path = temp.path().join("boot");
        let full = format!("{:0<512}", record(u64::MAX));
        for content in ["", "boot 1 1\n", &"x".repeat(FILE), full.as_str()] {
            fs::write(&path, content).unwrap();
            let refused = count(&path, true, || false).unwrap_err();
            assert!(matches!(refused, Error::Corrupt { .. }), "{content:?}: {refused}");
        }
    }
}
