//! The length that the file must have according to redb's header.
//!
//! After a crash redb trusts the file's length instead of its header, and panics if the file was cut short. This check
//! finds that before. redb makes a file longer, durably, before it updates the header, and shorter only afterwards. So
//! a file shorter than its header says has lost data, with or without a crash.

/// Field offsets in the header of redb's file format 3.
const MAGIC: &[u8; 9] = b"redb\x1A\x0A\xA9\x0D\x0A";
const PAGE_SIZE: usize = 12;
pub(super) const REGION_HEADER_PAGES: usize = 16;
pub(super) const REGION_DATA_PAGES: usize = 20;
const FULL_REGIONS: usize = 24;
const TRAILING_DATA_PAGES: usize = 28;
pub(super) const LEN: usize = 32;

/// The file length that a header describes. The caller has checked the header's checksum. `None` if redb had not
/// finished creating the file.
pub(super) fn stored_len(header: &[u8; LEN]) -> Option<u64> {
    if !header.starts_with(MAGIC) {
        return None;
    }
    let number = |at: usize| {
        let bytes = [header[at], header[at + 1], header[at + 2], header[at + 3]];
        u64::from(u32::from_le_bytes(bytes))
    };
    let region = |data_pages: u64| number(REGION_HEADER_PAGES) + data_pages;
    let trailing = match number(TRAILING_DATA_PAGES) {
        0 => 0,
        data_pages => region(data_pages),
    };
    let full = number(FULL_REGIONS).saturating_mul(region(number(REGION_DATA_PAGES)));
    let pages = full.saturating_add(trailing).saturating_add(1);
    Some(pages.saturating_mul(number(PAGE_SIZE)))
}
