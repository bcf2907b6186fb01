//! Packs a sealed value: its length as a varint, then its bytes, or an LZ4 block of them if that is shorter.
//!
//! The CRC is that of the plain bytes, so it also finds a mistake of the compressor.

use lz4_flex::block;

use crate::backend::format::{put_varint, take_varint};

/// Shorter values would save too few bytes for the time that the attempt takes.
const COMPRESSED_BYTES_MIN: usize = 512;
/// A block has to save one in this many bytes, because each read pays for the decompression.
const SAVING_MIN: usize = 8;
/// No LZ4 block expands more.
const EXPANSION_MAX: usize = 255;

/// Has the buffers, which are reused from one value to the next.
#[derive(Default)]
pub(in crate::backend) struct Packer {
    block: Vec<u8>,
    packed: Vec<u8>,
}

impl Packer {
    pub fn pack(&mut self, sealed: &[u8]) -> &[u8] {
        let bytes = compress(sealed, &mut self.block).unwrap_or(sealed);
        self.packed.clear();
        put_varint(&mut self.packed, sealed.len() as u64);
        self.packed.extend_from_slice(bytes);
        &self.packed
    }
}

/// `None` if that is not worth it.
fn compress<'b>(sealed: &[u8], buffer: &'b mut Vec<u8>) -> Option<&'b [u8]> {
    if sealed.len() < COMPRESSED_BYTES_MIN {
        return None;
    }
    let room = at_least(buffer, block::get_maximum_output_size(sealed.len()));
    let len = block::compress_into(sealed, room).ok()?;
    (len <= sealed.len() - sealed.len() / SAVING_MIN).then_some(&room[..len])
}

/// The length of the sealed value, from the start of a packed one.
pub(in crate::backend) fn sealed_len(mut packed: &[u8]) -> Option<usize> {
    usize::try_from(take_varint(&mut packed)?).ok()
}

/// Returns the sealed value, in `packed` or in `buffer`. `None` if the bytes are malformed.
pub(super) fn unpack<'a>(mut packed: &'a [u8], buffer: &'a mut Vec<u8>) -> Option<&'a [u8]> {
    let len = usize::try_from(take_varint(&mut packed)?).ok()?;
    if len == packed.len() {
        return Some(packed);
    }
    // Before the allocation, because the length may be corrupt.
    if len > packed.len().saturating_mul(EXPANSION_MAX) {
        return None;
    }
    let sealed = at_least(buffer, len);
    let found = block::decompress_into(packed, sealed).ok()?;
    (found == len).then_some(sealed)
}

/// The first `len` bytes of the buffer, whatever they are.
fn at_least(buffer: &mut Vec<u8>, len: usize) -> &mut [u8] {
    if buffer.len() < len {
        *buffer = vec![0; len];
    }
    &mut buffer[..len]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Rng;

    #[test]
    fn values_read_back_and_grow_by_their_length_at_most() {
        let mut rng = Rng(1);
        let mut packer = Packer::default();
        let mut buffer = Vec::new();
        for len in [1_500_000, 0, 1, 511, 512, 4096, 70_000] {
            let random = rng.bytes(len);
            for (sealed, shrinks) in [(random, false), (vec![0; len], len >= COMPRESSED_BYTES_MIN)] {
                let packed = packer.pack(&sealed);
                assert_eq!(packed.len() < len / 8, shrinks, "{len} bytes");
                assert!(packed.len() <= len + 3);
                assert_eq!(sealed_len(packed), Some(len));
                assert!(unpack(packed, &mut buffer) == Some(&sealed[..]), "{len} bytes");
            }
        }
    }

    #[test]
    fn a_wrong_length_is_malformed() {
        let block = block::compress(&[7; 1000]);
        for len in [0, 999, 1001, u64::MAX] {
            let mut packed = Vec::new();
            put_varint(&mut packed, len);
            packed.extend_from_slice(&block);
            assert_eq!(unpack(&packed, &mut Vec::new()), None, "{len}");
        }
        assert_eq!(unpack(&[], &mut Vec::new()), None);
    }
}
