//! Removes `:authority` from header blocks if the library would not accept its value.
//!
//! HPACK (RFC 7541) compresses headers with a dynamic table that both ends keep. A literal may be inserted as the
//! newest entry, and later references count from the newest entry. An entry that we remove is missing in the library's
//! table, so references to older entries must be lowered by one. The library's table is therefore always a subset of
//! the client's, in the same order and no larger: every other entry that the client can refer to, the library has as
//! well.
//!
//! No header is decoded for this. It needs only the length of each representation, and two bits per entry: whether the
//! entry is an authority, and whether it was removed.

use super::text::Text;

/// Index of `:authority` in the static table, where its value is empty.
const AUTHORITY: usize = 1;
/// The index of the newest entry of the dynamic table.
const NEWEST: usize = 62;

/// First byte of each kind of representation (§6), and how many of its bits belong to the index.
const INDEXED: u8 = 0x80;
const INDEXED_BITS: u32 = 7;
const INSERTED: u8 = 0x40;
const INSERTED_BITS: u32 = 6;
const RESIZED: u8 = 0x20;
const RESIZED_BITS: u32 = 5;
const LITERAL_BITS: u32 = 4;

/// Flags of the newest entries of the client's table; the lowest bit is the newest entry. A table has fewer than 128
/// entries, because it holds 4 KiB and an entry takes at least 33 bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Table {
    authorities: u128,
    left_out: u128,
}

/// The library's index for a reference to the dynamic table.
enum Moved {
    To(usize),
    LeftOut,
}

impl Table {
    fn insert(&mut self, is_authority: bool, is_left_out: bool) {
        self.authorities = self.authorities << 1 | u128::from(is_authority);
        self.left_out = self.left_out << 1 | u128::from(is_left_out);
    }

    /// An index beyond the table stays as it is: the library reports the error.
    fn moved(&self, index: usize) -> Moved {
        let Some(entry) = entry(index) else {
            return Moved::To(index);
        };
        if self.left_out >> entry & 1 == 1 {
            return Moved::LeftOut;
        }
        let newer = self.left_out & ((1 << entry) - 1);
        Moved::To(index - newer.count_ones() as usize)
    }

    fn is_authority(&self, index: usize) -> bool {
        index == AUTHORITY || entry(index).is_some_and(|entry| self.authorities >> entry & 1 == 1)
    }

    /// Returns the block that the library must see, or `None` if the original can stay, which is the usual case.
    pub(super) fn change(&mut self, block: &[u8]) -> Option<Vec<u8>> {
        let mut reader = Reader { block, at: 0 };
        let mut changes = Changes {
            block,
            copied: 0,
            out: None,
        };
        while reader.at < block.len() {
            // The library finds the same error and closes the connection.
            if self.next(&mut reader, &mut changes).is_none() {
                break;
            }
        }
        changes.finish()
    }

    /// Handles one representation. `None` if it is malformed.
    fn next(&mut self, reader: &mut Reader<'_>, changes: &mut Changes<'_>) -> Option<()> {
        let start = reader.at;
        let first = *reader.block.get(start)?;
        if first & INDEXED != 0 {
            let index = reader.integer(INDEXED_BITS)?;
            match self.moved(index) {
                Moved::To(AUTHORITY) | Moved::LeftOut => {
                    changes.replace(start, reader.at);
                }
                Moved::To(to) if to != index => {
                    put_integer(changes.replace(start, reader.at), INDEXED, INDEXED_BITS, to);
                }
                Moved::To(_) => {}
            }
            return Some(());
        }
        let (kind, bits) = if first & INSERTED != 0 {
            (INSERTED, INSERTED_BITS)
        } else if first & RESIZED != 0 {
            reader.integer(RESIZED_BITS)?;
            return Some(());
        } else {
            // Both kinds of literal without indexing (§6.2.2, §6.2.3).
            (first & 0x10, LITERAL_BITS)
        };
        let index = reader.integer(bits)?;
        let after_index = reader.at;
        let is_authority = if index == 0 {
            reader.text()?.is_authority_name()
        } else {
            self.is_authority(index)
        };
        let value = reader.text()?;
        let is_left_out = is_authority && !value.is_authority();
        if is_left_out {
            changes.replace(start, reader.at);
        } else {
            match self.moved(index) {
                Moved::To(to) if to == index => {}
                Moved::To(to) => put_integer(changes.replace(start, after_index), kind, bits, to),
                // Only authorities are removed, and their name has a static index as well.
                Moved::LeftOut => put_integer(changes.replace(start, after_index), kind, bits, AUTHORITY),
            }
        }
        if kind == INSERTED {
            self.insert(is_authority, is_left_out);
        }
        Some(())
    }
}

/// The position in the dynamic table, 0 for the newest entry. `None` for an index of the static table.
fn entry(index: usize) -> Option<usize> {
    index.checked_sub(NEWEST).filter(|entry| *entry < 128)
}

/// A block with some parts replaced. It allocates nothing until the first replacement.
struct Changes<'a> {
    block: &'a [u8],
    copied: usize,
    out: Option<Vec<u8>>,
}

impl Changes<'_> {
    /// Removes the bytes from `start` to `end`. The caller appends the replacement to the returned buffer.
    fn replace(&mut self, start: usize, end: usize) -> &mut Vec<u8> {
        let out = self.out.get_or_insert_with(|| Vec::with_capacity(self.block.len()));
        out.extend_from_slice(&self.block[self.copied..start]);
        self.copied = end;
        out
    }

    fn finish(self) -> Option<Vec<u8>> {
        let mut out = self.out?;
        out.extend_from_slice(&self.block[self.copied..]);
        Some(out)
    }
}

struct Reader<'a> {
    block: &'a [u8],
    at: usize,
}

impl<'a> Reader<'a> {
    /// Reads an integer of which the first byte holds the given number of bits (§5.1). `None` if it ends beyond the
    /// block or is longer than the library accepts.
    fn integer(&mut self, bits: u32) -> Option<usize> {
        let mask = (1 << bits) - 1;
        let mut value = usize::from(*self.block.get(self.at)? & mask);
        self.at += 1;
        if value < usize::from(mask) {
            return Some(value);
        }
        for shift in [0, 7, 14, 21] {
            let byte = *self.block.get(self.at)?;
            self.at += 1;
            value += usize::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Some(value);
            }
        }
        None
    }

    fn text(&mut self) -> Option<Text<'a>> {
        let is_coded = *self.block.get(self.at)? & 0x80 != 0;
        let len = self.integer(7)?;
        let bytes = self.block.get(self.at..self.at.checked_add(len)?)?;
        self.at += len;
        Some(Text { bytes, is_coded })
    }
}

pub(super) fn put_integer(out: &mut Vec<u8>, kind: u8, bits: u32, value: usize) {
    let mask = (1 << bits) - 1;
    if value < mask {
        return out.push(kind | value as u8);
    }
    out.push(kind | mask as u8);
    let mut rest = value - mask;
    while rest >= 0x80 {
        out.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.push(rest as u8);
}
