//! Rows that are sorted by key and packed, and the merge of several such runs.
//!
//! A row takes the part of its key that differs from the key before, and its numbers as varints. The merge frees each
//! block that it has read, so the runs and the index that grows from them are hardly ever larger than the index alone.

use std::cmp::Reverse;
use std::collections::binary_heap::PeekMut;
use std::collections::{BinaryHeap, VecDeque};

use prost::encoding::{decode_varint, encode_varint};

use super::version::Version;
use crate::backend::RowId;

const BLOCK_BYTES: usize = 8 << 10;
/// Most bytes of a row without its key: eight varints.
const NUMBERS_BYTES_MAX: usize = 80;

#[derive(Debug, Default)]
pub(super) struct Run {
    /// No row spans two blocks.
    blocks: VecDeque<Vec<u8>>,
    /// The position in the first block.
    read: usize,
}

impl Run {
    /// `rows` must ascend by key, and the versions of a key by row.
    pub fn of<'a>(rows: impl Iterator<Item = (&'a [u8], Version)>) -> Self {
        let mut run = Self::default();
        let mut block = Vec::new();
        let mut before = &[][..];
        for (key, version) in rows {
            let shared = shared_bytes(key, before);
            let rest = &key[shared..];
            let need = rest.len() + NUMBERS_BYTES_MAX;
            if block.capacity() - block.len() < need {
                run.push(std::mem::replace(&mut block, Vec::with_capacity(need.max(BLOCK_BYTES))));
            }
            let numbers = [
                shared as u64,
                rest.len() as u64,
                version.main as u64,
                version.sub.into(),
                version.value_len.into(),
                version.create as u64,
                version.version as u64,
                version.lease as u64,
            ];
            numbers.into_iter().for_each(|number| encode_varint(number, &mut block));
            block.extend_from_slice(rest);
            before = key;
        }
        run.push(block);
        run
    }

    fn push(&mut self, block: Vec<u8>) {
        if !block.is_empty() {
            self.blocks.push_back(block);
        }
    }

    pub fn heap_bytes(&self) -> usize {
        self.blocks.iter().map(Vec::capacity).sum()
    }

    /// Takes the next row. `key` holds the key before, and gets this one.
    fn pop(&mut self, key: &mut Vec<u8>) -> Option<Version> {
        let block = self.blocks.front()?;
        let mut bytes = &block[self.read..];
        let [shared, rest, main, sub, value_len, create, version, lease] =
            std::array::from_fn(|_| decode_varint(&mut bytes).expect("`Run::of` has written whole rows"));
        let (rest, after) = bytes.split_at(rest as usize);
        key.truncate(shared as usize);
        key.extend_from_slice(rest);
        self.read = block.len() - after.len();
        if after.is_empty() {
            self.blocks.pop_front();
            self.read = 0;
        }
        Some(Version {
            main: main as i64,
            sub: sub as u32,
            value_len: value_len as u32,
            create: create as i64,
            version: version as i64,
            lease: lease as i64,
        })
    }
}

/// The length of the common prefix, in whole words, because comparing single bytes costs more than they save.
fn shared_bytes(a: &[u8], b: &[u8]) -> usize {
    let pairs = a.as_chunks::<4>().0.iter().zip(b.as_chunks::<4>().0);
    4 * pairs.take_while(|(a, b)| a == b).count()
}

/// Passes the rows of all runs to `each`, ascending by key and then by row.
pub(super) fn merge(mut runs: Vec<Run>, mut each: impl FnMut(&[u8], Version)) {
    // The next row of each run: its key, its id and the run's number in the heap, and its version beside it.
    let mut heads = BinaryHeap::<Reverse<(Vec<u8>, RowId, usize)>>::new();
    let mut versions = vec![Version::tombstone(RowId::ZERO); runs.len()];
    for (at, run) in runs.iter_mut().enumerate() {
        let mut key = Vec::new();
        if let Some(version) = run.pop(&mut key) {
            versions[at] = version;
            heads.push(Reverse((key, version.row(), at)));
        }
    }
    while let Some(mut head) = heads.peek_mut() {
        let (key, row, at) = &mut head.0;
        each(key, versions[*at]);
        match runs[*at].pop(key) {
            Some(version) => {
                versions[*at] = version;
                *row = version.row();
            }
            None => drop(PeekMut::pop(head)),
        }
    }
}
