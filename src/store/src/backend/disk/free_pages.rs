//! Finds the pages that redb does not use, so that their blocks can go back to the volume without a copy of the file.
//!
//! Each commit stores the state of redb's allocator, from which redb continues after a crash. A page that is free there
//! belongs neither to that commit nor to an older one that a reader holds: redb itself may overwrite it at any time.
//!
//! The allocator of a region has one bitmap for each size of run. For example, in a region of eight pages, these say that
//! pages 1 and 4 to 7 are free:
//!
//! ```text
//! runs of 1 page   1 0 1 1 1 1 1 1
//! runs of 2 pages  1 1 1 1
//! runs of 4 pages  1 0
//! ```

use std::io;
use std::ops::{ControlFlow, Range};

use parking_lot::Mutex;

use super::WaitingDisk;
use super::checksummed::{PAGE, file_ranges};
use super::trees::{Trees, commit_slot, malformed, slices, u32_at};

/// The first byte of the key of a region in the allocator's table. The number of the region follows.
const REGION_KEY: u8 = 3;
/// The key of the id of the commit that has written the table.
const COMMIT_KEY: &[u8] = &[5, 0, 0, 0, 0];

/// Whether the last commit in the file accounts for all written pages. After a commit, redb may put records of its own into
/// free pages, and any reader's thread may write them out.
#[derive(Debug, Default)]
pub(super) struct Settled(Mutex<SettledState>);

#[derive(Debug, Default)]
struct SettledState {
    slot: Option<usize>,
    is_settled: bool,
}

impl Settled {
    /// Must precede the write. It waits for [`WaitingDisk::trim`].
    pub fn writes_page(&self) {
        self.0.lock().is_settled = false;
    }

    pub fn wrote_header(&self, header: &[u8]) {
        let slot = commit_slot(header);
        let mut state = self.0.lock();
        state.is_settled |= state.slot.replace(slot).is_some_and(|before| before != slot);
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::backend) enum Trimmed {
    /// The free pages are known only after the next commit.
    Nothing,
    Enough,
    AllFreePages,
}

impl WaitingDisk {
    /// Punches holes for free pages until the file takes `bytes` less. It begins at the end, which redb reuses last. No commit
    /// may run meanwhile.
    pub fn trim(&self, bytes: u64) -> io::Result<Trimmed> {
        let state = self.settled.0.lock();
        if !state.is_settled {
            return Ok(Trimmed::Nothing);
        }
        let goal = self.disk.allocated()?.saturating_sub(bytes);
        let mut trimmed = Trimmed::AllFreePages;
        each_free_run(&Trees::read(self.reader())?, |pages| {
            for range in file_ranges(pages).rev() {
                if self.disk.trim(range)? && self.disk.allocated()? <= goal {
                    trimmed = Trimmed::Enough;
                    return Ok(ControlFlow::Break(()));
                }
            }
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(trimmed)
    }
}

/// Calls `each` with the numbers of the free pages, from the last run to the first.
fn each_free_run(trees: &Trees<'_>, mut each: impl FnMut(Range<u64>) -> io::Result<ControlFlow<()>>) -> io::Result<()> {
    let rows = trees.redb_rows(b"allocator_state")?;
    let commit = trees.commit_id().to_le_bytes();
    if !rows.iter().any(|(key, value)| key == COMMIT_KEY && *value == commit) {
        return Ok(());
    }
    for (key, allocator) in rows.iter().rev().filter(|(key, _)| key.first() == Some(&REGION_KEY)) {
        let first = u32_at(key, 1).and_then(|region| trees.region_offset(region as u64));
        let (first, runs) = first.zip(free_runs(allocator)).ok_or_else(malformed)?;
        for run in runs.into_iter().rev() {
            if each(first / PAGE + run.start..first / PAGE + run.end)?.is_break() {
                return Ok(());
            }
        }
    }
    Ok(())
}

/// The free pages of one region, ascending. Neighbours are joined.
fn free_runs(allocator: &[u8]) -> Option<Vec<Range<u64>>> {
    let orders = usize::from(*allocator.first()?) + 1;
    let pages = u32_at(allocator, 4)?;
    let mut runs = Vec::new();
    for (order, tree) in parts(allocator, 8, orders)?.into_iter().enumerate() {
        // The upper levels of the tree only summarise the last one.
        let bitmap = parts(tree, 4, u32_at(tree, 0)?)?.pop()?;
        let len = u32_at(bitmap, 0).filter(|len| Some(*len) == pages.checked_shr(order as u32))?;
        let bits = bitmap.get(4..4 + len.div_ceil(8))?;
        let free = (0..len as u64).filter(|nth| bits[*nth as usize / 8] >> (nth % 8) & 1 == 0);
        runs.extend(free.map(|nth| nth << order..(nth + 1) << order));
    }
    runs.sort_unstable_by_key(|run| run.start);
    runs.dedup_by(|next, run| {
        let touches = run.end == next.start;
        if touches {
            run.end = next.end;
        }
        touches
    });
    Some(runs)
}

/// Cuts out the `count` parts that follow the list of their ends, which is at `ends`.
fn parts(bytes: &[u8], ends: usize, count: usize) -> Option<Vec<&[u8]>> {
    slices(bytes, count, ends + 4 * count, None, ends).map(|(parts, _)| parts)
}
