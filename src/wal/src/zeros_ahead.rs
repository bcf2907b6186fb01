//! Writes zeros a little ahead of short batches, so that their syncs stay cheap.
//!
//! A new segment is allocated, but not written. The sync of a block's first write also commits the file system's
//! journal, which doubles its time and its operations on the device. Filling the whole segment beforehand would avoid
//! that, but write each byte of a growing log twice. So a short batch that reaches new blocks pays once for the next
//! [`STEP_BYTES`]. A long batch hardly notices the journal, and gets no zeros.

use std::ops::Range;

const STEP_BYTES: u64 = 256 << 10;
const LONG_BATCH_BYTES: u64 = 64 << 10;
/// Linux caches a write in a folio of its size, and each later append and sync walks all blocks of its folio.
const WRITE_BYTES: u64 = 32 << 10;

static ZEROS: [u8; WRITE_BYTES as usize] = [0; _];

/// For one segment. The default is for one whose blocks may all be new.
#[derive(Debug, Default)]
pub(crate) struct ZerosAhead {
    written_upto: u64,
}

impl ZerosAhead {
    pub fn new(is_recycled: bool) -> Self {
        let written_upto = if is_recycled { u64::MAX } else { 0 };
        Self { written_upto }
    }

    /// The writes that should follow that of `batch` before its sync, with their offsets.
    pub fn after(
        &mut self,
        batch: Range<u64>,
        segment_bytes: u64,
    ) -> impl Iterator<Item = (&'static [u8], u64)> + use<> {
        let mut end = batch.end;
        if batch.end > self.written_upto && batch.end - batch.start < LONG_BATCH_BYTES {
            end = (batch.end + STEP_BYTES)
                .next_multiple_of(WRITE_BYTES)
                .min(segment_bytes);
            self.written_upto = end;
        }
        let mut at = batch.end;
        std::iter::from_fn(move || {
            let offset = at;
            at = (at + 1).next_multiple_of(WRITE_BYTES).min(end);
            (offset < at).then(|| (&ZEROS[..(at - offset) as usize], offset))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SEGMENT_BYTES: u64 = 4 << 20;

    /// Returns how many batches got zeros, and their bytes.
    fn fill(mut ahead: ZerosAhead, batch_bytes: u64) -> (u64, u64) {
        let (mut batches, mut bytes) = (0, 0);
        for start in (0..SEGMENT_BYTES / batch_bytes).map(|nth| nth * batch_bytes) {
            let end = start + batch_bytes;
            let mut next = end;
            for (zeros, offset) in ahead.after(start..end, SEGMENT_BYTES) {
                assert_eq!(offset, next, "zeros begin where the batch ends");
                next += zeros.len() as u64;
            }
            assert!(next <= SEGMENT_BYTES);
            batches += u64::from(next > end);
            bytes += next - end;
        }
        (batches, bytes)
    }

    #[test]
    fn only_short_batches_in_new_blocks_get_zeros() {
        assert_eq!(fill(ZerosAhead::new(false), 400).0, 15);
        assert_eq!(fill(ZerosAhead::new(false), 100_000), (0, 0));
        assert_eq!(fill(ZerosAhead::new(true), 400), (0, 0));
    }
}
