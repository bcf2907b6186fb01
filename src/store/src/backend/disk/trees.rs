//! Follows the B-trees of redb's last commit in the file itself.
//!
//! redb can't check its pages while it serves: its cache hides the disk, and it fails for good at the first corrupt page.
//! A scan of the whole file would not do either, because after a crash free pages may have wrong checksums.
//!
//! ```text
//! header ─┬─ tree of tables ──────── meta, values, pieces, system
//!         └─ tree of redb's tables ─ free pages, allocator state
//! ```
//!
//! The offsets are those of redb's file format 3. Only pages with a valid checksum are followed.

use std::io;
use std::ops::ControlFlow;

use super::Reader;
use super::checksummed::{HEADER_MAX, PAGE, read_header, read_unchecked, verify};
use super::layout::{REGION_DATA_PAGES, REGION_HEADER_PAGES};

/// The lowest bit of this byte of the header says which slot has the last commit.
const FLAGS: usize = 9;
const SLOTS: [usize; 2] = [64, 192];
/// In a slot: the flag that a tree of tables exists, and its root.
const OWN_TABLES: (usize, usize) = (1, 8);
const REDB_TABLES: (usize, usize) = (2, 40);
/// In a slot: the id of its commit.
const COMMIT_ID: usize = 104;
/// In the definition of a table: the same, and the flag that its keys have one length, and that length.
const TABLE_ROOT: (usize, usize) = (9, 10);
const KEY_LEN: (usize, usize) = (42, 43);

const LEAF: u8 = 1;
const BRANCH: u8 = 2;

/// A leaf that was filled in order has such a gap too.
const GAP_BYTES_MIN: usize = 256;

/// The tables whose rows can be lost one by one, because the index knows which must exist.
const VALUE_TABLES: [&[u8]; 2] = [b"pieces", b"values"];

/// One or more pages, as redb addresses them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::backend) struct Node {
    pub offset: u64,
    pub len: usize,
}

pub(in crate::backend) struct Table {
    pub name: Vec<u8>,
    root: Option<Node>,
    key_len: Option<usize>,
}

/// The state of a walk through a table.
#[derive(Default)]
pub(in crate::backend) struct Walk {
    /// The nodes with keys up to this one are done. A key stays a valid position while the tree changes.
    pub after: Option<Vec<u8>>,
    pub bytes_left: usize,
    pub corrupt: Vec<(Node, io::Error)>,
    /// The size of the leaves that it has read, and the gaps in them.
    pub leaf_bytes: usize,
    pub gap_bytes: usize,
    /// The unused pages of large leaves. They are holes, but those of a copy may not be.
    pub padding_bytes: usize,
}

/// The caller must hold a read transaction from before [`Trees::read`], or redb may reuse the pages.
pub(in crate::backend) struct Trees<'d> {
    disk: Reader<'d>,
    header: [u8; HEADER_MAX],
}

/// A key and its value.
type Row = (Vec<u8>, Vec<u8>);

/// A node, and a key that none of its rows exceeds.
type Child<'a> = (Node, Option<&'a [u8]>);

impl<'d> Trees<'d> {
    pub fn read(disk: Reader<'d>) -> io::Result<Self> {
        let mut header = [0; HEADER_MAX];
        // A commit overwrites the header in place, and a read may see half of that.
        read_header(disk, &mut header).or_else(|error| match error.kind() {
            io::ErrorKind::InvalidData => read_header(disk, &mut header),
            _ => Err(error),
        })?;
        Ok(Self { disk, header })
    }

    /// Whether no commit has followed.
    pub fn is_current(&self) -> io::Result<bool> {
        Ok(Self::read(self.disk)?.header == self.header)
    }

    /// The backend's tables, by name.
    pub fn tables(&self) -> io::Result<Vec<Table>> {
        self.tables_at(OWN_TABLES)
    }

    /// No read transaction protects their pages, so a finding counts only while this commit [is current](Self::is_current).
    pub fn redb_tables(&self) -> io::Result<Vec<Table>> {
        self.tables_at(REDB_TABLES)
    }

    /// The keys and values of one of redb's tables, in order. No commit may run meanwhile.
    pub fn redb_rows(&self, name: &[u8]) -> io::Result<Vec<Row>> {
        let table = self.redb_tables()?.into_iter().find(|table| table.name == name);
        table.map_or(Ok(Vec::new()), |table| self.rows(table.root, table.key_len))
    }

    pub fn commit_id(&self) -> u64 {
        u64::from_le_bytes(std::array::from_fn(|nth| self.slot()[COMMIT_ID + nth]))
    }

    /// Where the pages of a region begin.
    pub fn region_offset(&self, region: u64) -> Option<u64> {
        let header_pages = u32_at(&self.header, REGION_HEADER_PAGES)? as u64;
        let region_pages = header_pages + u32_at(&self.header, REGION_DATA_PAGES)? as u64;
        Some((1 + region * region_pages + header_pages) * PAGE)
    }

    /// Checks the nodes of a table in the order of their keys. Breaks when the walk has no bytes left.
    pub fn check(&self, table: &Table, walk: &mut Walk) -> io::Result<ControlFlow<()>> {
        match table.root {
            Some(root) => self.check_below(root, table.key_len, walk),
            None => Ok(ControlFlow::Continue(())),
        }
    }

    /// Whether a corrupt node is a leaf of values that redb can still work with: it is well formed, and in its place.
    pub fn is_usable_leaf(&self, node: Node) -> bool {
        let Ok((tables, bytes)) = self.tables().and_then(|tables| Ok((tables, self.unchecked(node)?))) else {
            return false;
        };
        let mut tables = tables.iter().filter(|table| VALUE_TABLES.contains(&&table.name[..]));
        tables.any(|table| {
            let rows = leaf_rows(&bytes, table.key_len).unwrap_or_default();
            let ends = rows.first().zip(rows.last());
            let is_here = |key| self.leads_to(table, key, node).unwrap_or(false);
            rows.is_sorted_by(|a, b| a.0 < b.0) && ends.is_some_and(|(first, last)| is_here(first.0) && is_here(last.0))
        })
    }

    fn check_below(&self, node: Node, key_len: Option<usize>, walk: &mut Walk) -> io::Result<ControlFlow<()>> {
        walk.bytes_left = walk.bytes_left.saturating_sub(node.len);
        let bytes = match self.checked(node) {
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                walk.corrupt.push((node, error));
                return Ok(ControlFlow::Continue(()));
            }
            read => read?,
        };
        if bytes[0] == LEAF {
            walk.leaf_bytes += node.len;
            let unused = node.len.saturating_sub(used_bytes(&bytes, key_len).unwrap_or(node.len));
            if node.len > PAGE as usize {
                // Such a leaf has one long row, so no rewrite closes its gap.
                walk.padding_bytes += unused - unused % PAGE as usize;
            } else if unused >= GAP_BYTES_MIN {
                walk.gap_bytes += unused;
            }
        }
        for (child, last_key) in self.children(&bytes, key_len)? {
            if last_key
                .zip(walk.after.as_deref())
                .is_some_and(|(last, after)| last <= after)
            {
                continue;
            }
            if self.check_below(child, key_len, walk)?.is_break() {
                return Ok(ControlFlow::Break(()));
            }
            if let Some(last_key) = last_key.filter(|_| walk.bytes_left == 0) {
                walk.after = Some(last_key.to_vec());
                return Ok(ControlFlow::Break(()));
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Whether the search for a key ends at this node.
    fn leads_to(&self, table: &Table, key: &[u8], leaf: Node) -> io::Result<bool> {
        let mut next = table.root;
        let mut sibling = None;
        while let Some(node) = next.filter(|node| *node != leaf) {
            let bytes = self.checked(node)?;
            let children = self.children(&bytes, table.key_len)?;
            let child = children.iter().find(|(_, last)| last.is_none_or(|last| key <= last));
            next = child.map(|(child, _)| *child);
            sibling = children.iter().map(|(child, _)| *child).find(|child| *child != leaf);
        }
        // After a lost write, an old leaf can stand in the place of a branch.
        let is_leaf = |node| Ok::<_, io::Error>(self.unchecked(node)?[0] == LEAF);
        Ok(next.is_some() && sibling.map_or(Ok(true), is_leaf)?)
    }

    fn slot(&self) -> &[u8] {
        &self.header[SLOTS[commit_slot(&self.header)]..]
    }

    fn tables_at(&self, root: (usize, usize)) -> io::Result<Vec<Table>> {
        let table = |(name, definition): Row| {
            let has_key_len = definition.get(KEY_LEN.0).is_some_and(|flag| *flag != 0);
            Ok(Table {
                name,
                root: self.root(&definition, TABLE_ROOT)?,
                key_len: u32_at(&definition, KEY_LEN.1).filter(|_| has_key_len),
            })
        };
        let definitions = self.rows(self.root(self.slot(), root)?, None)?;
        definitions.into_iter().map(table).collect()
    }

    fn rows(&self, root: Option<Node>, key_len: Option<usize>) -> io::Result<Vec<Row>> {
        let mut rows = Vec::new();
        let mut nodes = Vec::from_iter(root);
        while let Some(node) = nodes.pop() {
            let bytes = self.checked(node)?;
            nodes.extend(
                self.children(&bytes, key_len)?
                    .into_iter()
                    .rev()
                    .map(|(child, _)| child),
            );
            let found = leaf_rows(&bytes, key_len).unwrap_or_default();
            rows.extend(found.into_iter().map(|(key, value)| (key.to_vec(), value.to_vec())));
        }
        Ok(rows)
    }

    fn root(&self, bytes: &[u8], (flag, number): (usize, usize)) -> io::Result<Option<Node>> {
        match bytes.get(flag) {
            Some(0) => Ok(None),
            _ => self.node_at(bytes, number).map(Some).ok_or_else(malformed),
        }
    }

    /// The children of a branch, each but the last with a key that none of its rows exceeds. A leaf has none.
    fn children<'b>(&self, bytes: &'b [u8], key_len: Option<usize>) -> io::Result<Vec<Child<'b>>> {
        if bytes[0] != BRANCH {
            return Ok(Vec::new());
        }
        let count = count_of(bytes);
        // Each child has a checksum of 16 bytes, and a number of 8.
        let numbers = 8 + 16 * (count + 1);
        let key_ends = numbers + 8 * (count + 1);
        let first_key = key_ends + if key_len.is_some() { 0 } else { 4 * count };
        let (keys, _) = slices(bytes, count, first_key, key_len, key_ends).ok_or_else(malformed)?;
        let child = |nth| Some((self.node_at(bytes, numbers + 8 * nth)?, keys.get(nth).copied()));
        (0..=count).map(child).collect::<Option<_>>().ok_or_else(malformed)
    }

    /// Decodes a page number: 20 bits of index, 20 of region, and at the top 5 for the power of two of its pages.
    fn node_at(&self, bytes: &[u8], at: usize) -> Option<Node> {
        const BITS_20: u64 = 0xf_ffff;
        let number = u64::from_le_bytes(*bytes.get(at..)?.first_chunk()?);
        let order = number >> 59;
        let index = number & (BITS_20 >> order);
        Some(Node {
            offset: self.region_offset(number >> 20 & BITS_20)? + (index << order) * PAGE,
            len: usize::try_from(PAGE << order).ok()?,
        })
    }

    fn checked(&self, node: Node) -> io::Result<Vec<u8>> {
        let bytes = self.unchecked(node)?;
        verify(self.disk, node.offset, &bytes)?;
        Ok(bytes)
    }

    fn unchecked(&self, node: Node) -> io::Result<Vec<u8>> {
        // A reused page may be taken for a branch, and name a node of any size.
        if node.len > 1 << 20 && node.len as u64 > self.disk.disk.size()? {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let mut bytes = vec![0; node.len];
        read_unchecked(self.disk, node.offset, &mut bytes)?;
        Ok(bytes)
    }
}

/// Which slot of a header has the last commit. Each commit changes that.
pub(super) fn commit_slot(header: &[u8]) -> usize {
    usize::from(header[FLAGS] & 1)
}

/// Where the rows of a leaf end.
fn used_bytes(leaf: &[u8], key_len: Option<usize>) -> Option<usize> {
    let ends = count_of(leaf) * if key_len.is_some() { 1 } else { 2 };
    u32_at(leaf, 4 * ends)
}

/// The keys and values of a leaf whose values differ in length. `None` for any other bytes.
fn leaf_rows(bytes: &[u8], key_len: Option<usize>) -> Option<Vec<(&[u8], &[u8])>> {
    if bytes[0] != LEAF {
        return None;
    }
    let count = count_of(bytes);
    let value_ends = 4 + if key_len.is_some() { 0 } else { 4 * count };
    let (keys, first_value) = slices(bytes, count, value_ends + 4 * count, key_len, 4)?;
    let (values, _) = slices(bytes, count, first_value, None, value_ends)?;
    Some(keys.into_iter().zip(values).collect())
}

/// Cuts `count` neighbours from `start` on, and returns where they end. Without a `len`, their ends are listed at `ends`.
pub(super) fn slices(
    bytes: &[u8],
    count: usize,
    mut start: usize,
    len: Option<usize>,
    ends: usize,
) -> Option<(Vec<&[u8]>, usize)> {
    let mut found = Vec::new();
    for nth in 0..count {
        let end = len.map(|len| start + len).or_else(|| u32_at(bytes, ends + 4 * nth))?;
        found.push(bytes.get(start..end)?);
        start = end;
    }
    Some((found, start))
}

fn count_of(node: &[u8]) -> usize {
    u16::from_le_bytes([node[2], node[3]]).into()
}

pub(super) fn u32_at(bytes: &[u8], at: usize) -> Option<usize> {
    usize::try_from(u32::from_le_bytes(*bytes.get(at..)?.first_chunk()?)).ok()
}

pub(super) fn malformed() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "a page of the file is malformed")
}
