//! What runs of rows add to etcd's hash, so that a hash need not read them.
//!
//! The hash is one CRC-32C over all versions, in the order of their revisions. The CRC of a concatenation follows from
//! the CRCs of its parts and their lengths. So a commit computes a [`Digest`] of the rows that it has in hand anyway:
//!
//! ```text
//!  rows   │ 7 │ 8 │ 9 │ 10, a long value │ 11, a long value │ 12 │ 13 │
//!  runs   └─── 7…9 ───┴─────── 10 ───────┴─────── 11 ───────┴─ 12…13 ─┘
//! ```
//!
//! A hash counts all rows above the compacted revision, and can take their runs whole. Below it, a hash picks single
//! rows. That is why a long value has a run of its own. Short ones are then read again, which costs about as much as
//! finding them.
//!
//! The digests are a cache in memory, so the file stays one that release 0.5.0 opens. The first hash after a start reads
//! the values, and fills the cache.

use std::collections::BTreeMap;

use parking_lot::RwLock;
use quorate_room::Ceiling;

use super::change::{Row, RowId};
use super::format::MetaRow;
use crate::mvcc::pair;
use crate::mvcc::version::Version;

/// A value of this size has a run of its own, and a shorter run is not worth its memory.
const LONG_BYTES: usize = 1 << 10;
/// A hash reads the rows of the runs that its two revisions cut, so runs must not be huge.
const RUN_BYTES_MAX: usize = 256 << 10;
/// Short rows are gathered up to this size, because each call for a CRC costs as much as several hundred bytes.
const BUFFER_BYTES: usize = 8 << 10;
/// The memory of a run. Runs are appended, which leaves the nodes of the map half full.
const RUN_COST: usize = 2 * size_of::<(RowId, Run)>();

/// Castagnoli's polynomial. In this and all other polynomials here, the highest bit stands for x⁰.
const POLYNOMIAL: u32 = 0x82f6_3b78;
const ONE: u32 = 1 << 31;
/// x to the power of the bits in 1, 2, 4 … bytes.
const SHIFTS: [u32; usize::BITS as usize] = {
    let mut shifts = [ONE >> 8; _];
    let mut at = 1;
    while at < shifts.len() {
        shifts[at] = multiply(shifts[at - 1], shifts[at - 1]);
        at += 1;
    }
    shifts
};

/// Stands for some bytes in a CRC. The crates that combine CRCs build a matrix for each call, which takes longer than
/// reading a pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Digest {
    crc: u32,
    /// x to the power of the number of bits.
    shift: u32,
}

impl Digest {
    fn new(crc: u32, len: usize) -> Self {
        let bits = (0..usize::BITS - len.leading_zeros()).filter(|bit| len >> bit & 1 == 1);
        let shift = bits.fold(ONE, |shift, bit| multiply(shift, SHIFTS[bit as usize]));
        Self { crc, shift }
    }

    /// The CRC of the bytes that `crc` is of, followed by these.
    pub fn append_to(self, crc: u32) -> u32 {
        multiply(crc, self.shift) ^ self.crc
    }
}

/// Modulo [`POLYNOMIAL`].
const fn multiply(mut a: u32, mut b: u32) -> u32 {
    let mut product = 0;
    while a != 0 {
        product ^= b & (a >> 31).wrapping_neg();
        b = b >> 1 ^ POLYNOMIAL & (b & 1).wrapping_neg();
        a <<= 1;
    }
    product
}

/// The rows from a first one up to `last`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Run {
    pub last: RowId,
    pub digest: Digest,
}

/// Sums up rows, and cuts them into runs.
#[derive(Debug, Default)]
pub(crate) struct RunBuilder {
    /// The first and the last row of the open run.
    open: Option<(RowId, RowId)>,
    crc: u32,
    len: usize,
    buffer: Vec<u8>,
}

/// A run that a [`RunBuilder`] has ended.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NewRun {
    pub first: RowId,
    pub run: Run,
    len: usize,
}

impl RunBuilder {
    /// Adds the next row, and passes on the runs that end with it or before it. A tombstone ignores `value`.
    pub fn add(&mut self, key: &[u8], version: &Version, value: &[u8], mut ended: impl FnMut(NewRun)) {
        let is_long = version.value_len as usize >= LONG_BYTES;
        if is_long {
            self.cut().into_iter().for_each(&mut ended);
        }
        self.sum(key, version, value);
        if is_long || self.len >= RUN_BYTES_MAX {
            self.cut().into_iter().for_each(ended);
        }
    }

    /// As in etcd, the input is the row's revision and then its encoded pair.
    fn sum(&mut self, key: &[u8], version: &Version, value: &[u8]) {
        let buffer = &mut self.buffer;
        buffer.extend_from_slice(&version.main.to_be_bytes());
        buffer.push(b'_');
        buffer.extend_from_slice(&i64::from(version.sub).to_be_bytes());
        if version.is_tombstone() {
            buffer.push(b't');
            pair::put_message(buffer, key, &Version::tombstone(RowId::ZERO), b"");
        } else {
            pair::put_message(buffer, key, version, value);
        }
        if buffer.len() >= BUFFER_BYTES {
            self.flush();
        }
        let id = version.row();
        self.open = Some((self.open.map_or(id, |(first, _)| first), id));
    }

    fn flush(&mut self) {
        self.crc = crc32c::crc32c_append(self.crc, &self.buffer);
        self.len += self.buffer.len();
        self.buffer.clear();
    }

    /// Ends the open run, if there is one.
    pub fn cut(&mut self) -> Option<NewRun> {
        let (first, last) = self.open.take()?;
        self.flush();
        let len = std::mem::take(&mut self.len);
        let digest = Digest::new(std::mem::take(&mut self.crc), len);
        let run = Run { last, digest };
        Some(NewRun { first, run, len })
    }
}

/// The known runs by their first rows. Rows never change, so a run is right for as long as none of its rows is removed.
#[derive(Debug)]
pub(crate) struct Digests {
    runs: RwLock<BTreeMap<RowId, Run>>,
    runs_max: Ceiling,
}

impl Digests {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self {
            runs: RwLock::default(),
            runs_max: Ceiling::new(bytes_max / RUN_COST),
        }
    }

    pub fn resize(&self, bytes_max: usize) {
        self.runs_max.set(bytes_max / RUN_COST);
        let mut runs = self.runs.write();
        while runs.len() > self.runs_max.get() {
            runs.pop_first();
        }
    }

    pub fn starting_at(&self, first: RowId) -> Option<Run> {
        self.runs.read().get(&first).copied()
    }

    /// The run must have all rows from its first to its last one.
    pub fn keep(&self, NewRun { first, run, len }: NewRun) {
        if len < LONG_BYTES {
            return;
        }
        let mut runs = self.runs.write();
        // A hash that begins or ends within a run has found only a part of it.
        let before = runs.range(..=run.last).next_back();
        if runs.len() < self.runs_max.get() && before.is_none_or(|(_, before)| before.last < first) {
            runs.insert(first, run);
        }
    }

    /// Takes the rows of a commit.
    pub(super) fn add<'r>(&self, rows: impl Iterator<Item = &'r Row>) {
        let mut builder = RunBuilder::default();
        for row in rows {
            let version = Version::of(&MetaRow::of(row));
            builder.add(&row.key, &version, &row.value, |run| self.keep(run));
        }
        builder.cut().into_iter().for_each(|run| self.keep(run));
    }

    /// Forgets the runs that had one of these rows.
    pub(super) fn remove(&self, removed: &[RowId]) {
        let mut runs = self.runs.write();
        for id in removed {
            let before = runs.range(..=id).next_back();
            if let Some((&first, _)) = before.filter(|(_, run)| run.last >= *id) {
                runs.remove(&first);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Rng;

    fn row(main: i64, len: usize) -> Row {
        Row {
            id: RowId { main, sub: 0 },
            key: "key".into(),
            create: 1,
            version: main,
            lease: 0,
            tombstone: false,
            value: vec![b'v'; len].into(),
        }
    }

    fn known(digests: &Digests) -> Vec<(i64, i64)> {
        let runs = digests.runs.read();
        runs.iter().map(|(first, run)| (first.main, run.last.main)).collect()
    }

    #[test]
    fn a_digest_continues_a_crc_as_its_bytes_would() {
        let mut rng = Rng(1);
        for len in [0, 1, 2, 255, 4096, 13_500, 1_500_001] {
            let (before, bytes) = (rng.bytes(20), rng.bytes(len));
            let digest = Digest::new(crc32c::crc32c(&bytes), len);
            let whole = crc32c::crc32c(&[&before[..], &bytes].concat());
            assert_eq!(digest.append_to(crc32c::crc32c(&before)), whole, "{len} bytes");
        }
    }

    #[test]
    fn long_values_have_runs_of_their_own_which_end_with_their_rows() {
        let digests = Digests::new(1 << 20);
        let lens = [600, 600, 600, 2000, 2000, 10, 2000, 600, 600];
        let rows: Vec<_> = lens.into_iter().zip(1..).map(|(len, main)| row(main, len)).collect();
        digests.add(rows.iter());
        assert_eq!(known(&digests), [(1, 3), (4, 4), (5, 5), (7, 7), (8, 9)]);
        digests.remove(&[2, 5, 6].map(|main| RowId { main, sub: 0 }));
        assert_eq!(known(&digests), [(4, 4), (7, 7), (8, 9)]);
    }

    #[test]
    fn the_budget_holds() {
        let digests = Digests::new(10 * RUN_COST);
        let rows: Vec<_> = (1..100).map(|main| row(main, 2000)).collect();
        digests.add(rows.iter());
        assert_eq!(known(&digests).len(), 10);
        digests.resize(3 * RUN_COST);
        assert_eq!(known(&digests).len(), 3);
    }
}
