//! Estimates the pages that live data needs, which is what a defragmentation would keep, without a walk over the file.
//!
//! redb stores rows in pages of 4 KiB. A leaf takes as many rows as fit, and a row longer than a page gets as many
//! pages as it needs. So each row is charged its share of a leaf that is full of rows of its size.
//! [Pieces](super::values) fill their leaves, so a packed value is charged its bytes and the heads of its leaves.

/// Size of a redb page.
pub(super) const PAGE: usize = 4096;
/// A leaf begins with its kind and its number of rows.
pub(super) const LEAF_HEAD: usize = 4;
/// A leaf stores the end offset of each key and value that has no fixed length.
const OFFSET: usize = 4;
/// Bytes that lead to a leaf: its page number, checksum and last key in a branch page, and its entry in our page of
/// sums. Branch pages are half full, because rows are appended.
const LINK: usize = 80;

/// Size of a file without rows: superblock, sums, headers, tables and allocator state.
pub(super) const EMPTY: u64 = 22 * PAGE as u64;

/// Length of a row's key.
const ROW_ID_LEN: usize = 12;
/// What a piece takes in its leaf beside its bytes.
pub(super) const PIECE_HEAD: usize = ROW_ID_LEN + 4 + OFFSET;

/// Running total over rows and records, updated with each that is added or removed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Size {
    pub in_use: u64,
    /// What `in_use` would be if all values were whole. It is the same in all files with the same data, so a
    /// defragmentation checks its copy by it. Release 0.5.0 does that too, with the figure that is stored in the file.
    pub plain_in_use: u64,
}

impl Size {
    pub(super) fn add_row(&mut self, stored_len: usize) {
        let cost = row_cost(stored_len);
        self.add(cost, cost);
    }

    pub(super) fn subtract_row(&mut self, stored_len: usize) {
        let cost = row_cost(stored_len);
        self.subtract(cost, cost);
    }

    pub(super) fn add_pieces(&mut self, sealed_len: usize, packed_len: usize) {
        self.add(pieces_cost(packed_len), row_cost(sealed_len));
    }

    pub(super) fn subtract_pieces(&mut self, sealed_len: usize, packed_len: usize) {
        self.subtract(pieces_cost(packed_len), row_cost(sealed_len));
    }

    pub(super) fn add_record(&mut self, key_len: usize, stored_len: usize) {
        let cost = record_cost(key_len, stored_len);
        self.add(cost, cost);
    }

    pub(super) fn subtract_record(&mut self, key_len: usize, stored_len: usize) {
        let cost = record_cost(key_len, stored_len);
        self.subtract(cost, cost);
    }

    fn add(&mut self, cost: u64, plain_cost: u64) {
        self.in_use += cost;
        self.plain_in_use += plain_cost;
    }

    fn subtract(&mut self, cost: u64, plain_cost: u64) {
        self.in_use = self.in_use.saturating_sub(cost);
        self.plain_in_use = self.plain_in_use.saturating_sub(plain_cost);
    }
}

/// It does not depend on where the value was cut, so that a defragmentation does not change it.
fn pieces_cost(packed_len: usize) -> u64 {
    let bytes = PIECE_HEAD + packed_len;
    // In pages. A long value has about three leaves beside those of sixteen pages.
    let leaves = bytes.min(3 * PAGE + bytes / 16);
    let cost = bytes + leaves * (LEAF_HEAD + PIECE_HEAD + LINK) / PAGE;
    cost as u64
}

fn row_cost(stored_len: usize) -> u64 {
    share_of_leaf(ROW_ID_LEN + stored_len + OFFSET)
}

/// The bytes that the tombstones of so many keys take, if all keys have about the same length.
pub(crate) fn tombstones_cost(count: u64, key_bytes: u64) -> u64 {
    /// What a row without a value has beside its key, at most.
    const HEAD: usize = 8;
    let key_len = key_bytes.checked_div(count).unwrap_or(0) as usize;
    count * row_cost(HEAD + key_len)
}

/// What a system record adds to the bytes in use.
pub(crate) fn record_file_bytes(name_len: usize, content_len: usize) -> usize {
    record_cost(1 + name_len, super::format::stored_value_len(content_len as u64)) as usize
}

fn record_cost(key_len: usize, stored_len: usize) -> u64 {
    share_of_leaf(key_len + stored_len + 2 * OFFSET)
}

fn share_of_leaf(bytes: usize) -> u64 {
    let cost = match (PAGE - LEAF_HEAD) / bytes {
        0 => (LEAF_HEAD + bytes).next_multiple_of(PAGE) + LINK,
        rows => (PAGE + LINK) / rows,
    };
    cost as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_costs_its_share_of_the_pages_it_lies_in() {
        let page = (PAGE + LINK) as u64;
        // 12 bytes of key and 4 of offset beside each value.
        assert_eq!(row_cost(4076), page);
        assert_eq!(row_cost(4077), page + PAGE as u64, "one byte too long for a page");
        assert_eq!(row_cost(2030), page / 2);
        assert_eq!(row_cost(2031), page);
        assert_eq!(row_cost(65_604), 17 * PAGE as u64 + LINK as u64);
        assert_eq!(record_cost(9, 3), (page as usize / (4092 / 20)) as u64);
    }

    #[test]
    fn what_came_and_went_leaves_nothing() {
        let mut size = Size::default();
        for len in [0, 100, 5000, 1 << 20] {
            size.add_row(len);
            size.add_record(8, len);
            size.add_pieces(len, len / 3);
        }
        for len in [1 << 20, 100, 0, 5000] {
            size.subtract_record(8, len);
            size.subtract_row(len);
            size.subtract_pieces(len, len / 3);
        }
        assert_eq!(size, Size::default());
    }
}
