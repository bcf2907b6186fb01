//! Writes a file in one go. Its first page already names the root and the number of pages, so the writer runs twice
//! over the same entries: first it counts, then it writes.
//!
//! ```no_run
//! # use quorate_etcdfile::Writer;
//! # fn entries() -> Vec<(&'static [u8], &'static [u8])> { vec![] }
//! let fill = |writer: &mut Writer| {
//!     writer.bucket(b"key");
//!     for (key, value) in entries() {
//!         writer.put(key, value.len(), |out| out.extend_from_slice(value));
//!     }
//! };
//! let mut counting = Writer::counting();
//! fill(&mut counting);
//! let mut writing = Writer::writing(counting.end());
//! fill(&mut writing);
//! writing.end();
//! ```
//!
//! Leaf pages are long, because the writer keeps the first key of each until its bucket ends. bbolt splits them when it
//! changes them.

use crate::page::{self, BRANCH, BUCKET, ELEMENT, FREE, FREE_PAGE, HEADER, LEAF, PAGE};

/// A leaf ends before it becomes longer than this, unless it has a single entry.
const LEAF_BYTES: usize = 64 << 10;

/// Maximum number of pages below a branch page.
const FANOUT: usize = 128;

/// The size of a file, which the first run finds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Size {
    pages: u64,
    root: u64,
}

impl Size {
    pub fn bytes(&self) -> u64 {
        self.pages * PAGE as u64
    }
}

/// Takes the buckets in ascending order of their names, and the entries of each in ascending order of their keys.
#[derive(Debug)]
pub struct Writer {
    /// False in the first run.
    writes: bool,
    next_page: u64,
    leaf: Node,
    /// The finished pages of this bucket that have none above them yet.
    children: Vec<Child>,
    bucket: Option<Vec<u8>>,
    /// The buckets before this one, with their roots.
    buckets: Vec<Child>,
    out: Vec<u8>,
}

#[derive(Debug)]
struct Child {
    /// The first key below the page, or the name of the bucket.
    key: Vec<u8>,
    page: u64,
}

/// A page that is being filled.
#[derive(Debug, Default)]
struct Node {
    first: Vec<u8>,
    /// The lengths of each key and its value.
    lens: Vec<(u32, u32)>,
    data_len: usize,
    /// Keys and values. Empty in the first run.
    data: Vec<u8>,
}

impl Node {
    fn len(&self) -> usize {
        HEADER + self.lens.len() * ELEMENT + self.data_len
    }
}

impl Writer {
    /// The first run. It needs the lengths of the values, and not the values.
    pub fn counting() -> Self {
        Self {
            writes: false,
            next_page: FREE_PAGE + 1,
            leaf: Node::default(),
            children: Vec::new(),
            bucket: None,
            buckets: Vec::new(),
            out: Vec::new(),
        }
    }

    /// The second run. It must get the same entries as the first.
    pub fn writing(size: Size) -> Self {
        let mut out = Vec::new();
        for id in 0..2 {
            out.extend_from_slice(&page::meta(id, size.root, size.pages));
        }
        out.extend_from_slice(&page::header(FREE_PAGE, FREE, 0, 1));
        out.resize(3 * PAGE, 0);
        Self {
            writes: true,
            out,
            ..Self::counting()
        }
    }

    /// Ends the bucket before, and begins the next.
    pub fn bucket(&mut self, name: &[u8]) {
        self.end_bucket();
        self.bucket = Some(name.to_vec());
    }

    /// Adds an entry. `value` appends exactly `value_len` bytes. It is called only in the second run.
    pub fn put(&mut self, key: &[u8], value_len: usize, value: impl FnOnce(&mut Vec<u8>)) {
        if !self.leaf.lens.is_empty() && self.leaf.len() + ELEMENT + key.len() + value_len > LEAF_BYTES {
            self.end_leaf();
        }
        let leaf = &mut self.leaf;
        if leaf.lens.is_empty() {
            leaf.first = key.to_vec();
        }
        // Keys and values arrive in requests of far less than 4 GiB.
        let len = |len: usize| u32::try_from(len).unwrap_or(u32::MAX);
        leaf.lens.push((len(key.len()), len(value_len)));
        leaf.data_len += key.len() + value_len;
        if leaf.len() > LEAF_BYTES {
            // A long entry has a leaf of its own. It goes straight to the output, because each copy takes memory.
            let leaf = std::mem::take(leaf);
            let page = self.write_leaf(&leaf, 0, |out| {
                out.extend_from_slice(key);
                value(out);
            });
            self.children.push(Child { key: leaf.first, page });
        } else if self.writes {
            leaf.data.extend_from_slice(key);
            value(&mut leaf.data);
            debug_assert_eq!(leaf.data.len(), leaf.data_len, "the value is as long as announced");
        }
    }

    /// The bytes that are finished and were not taken before.
    pub fn take(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.out)
    }

    /// The number of bytes that [`Self::take`] would return.
    pub fn ready(&self) -> usize {
        self.out.len()
    }

    /// Ends the file. [`Self::take`] then returns its last bytes.
    pub fn end(&mut self) -> Size {
        self.end_bucket();
        let buckets = std::mem::take(&mut self.buckets);
        let mut root = Node::default();
        for Child { key, page } in &buckets {
            root.lens.push((key.len() as u32, 16));
            root.data.extend_from_slice(key);
            root.data.extend_from_slice(&page.to_le_bytes());
            root.data.extend_from_slice(&0u64.to_le_bytes());
        }
        root.data_len = root.data.len();
        let root = self.write_leaf(&root, BUCKET, |out| out.extend_from_slice(&root.data));
        Size {
            pages: self.next_page,
            root,
        }
    }

    fn end_bucket(&mut self) {
        let Some(name) = self.bucket.take() else { return };
        // An empty bucket has an empty leaf.
        if !self.leaf.lens.is_empty() || self.children.is_empty() {
            self.end_leaf();
        }
        let mut level = std::mem::take(&mut self.children);
        while level.len() > 1 {
            let pages = level.len().div_ceil(FANOUT);
            let each = level.len().div_ceil(pages);
            level = level.chunks(each).map(|below| self.write_branch(below)).collect();
        }
        let page = level.first().map_or(0, |root| root.page);
        self.buckets.push(Child { key: name, page });
    }

    fn end_leaf(&mut self) {
        let leaf = std::mem::take(&mut self.leaf);
        let page = self.write_leaf(&leaf, 0, |out| out.extend_from_slice(&leaf.data));
        self.children.push(Child { key: leaf.first, page });
    }

    /// `data` appends the keys and values.
    fn write_leaf(&mut self, leaf: &Node, flags: u32, data: impl FnOnce(&mut Vec<u8>)) -> u64 {
        let id = self.begin(LEAF, leaf.lens.len(), leaf.len());
        if self.writes {
            self.out.reserve(leaf.len().next_multiple_of(PAGE));
            let mut offset = leaf.lens.len() * ELEMENT;
            for (key, value) in &leaf.lens {
                for number in [flags, offset as u32, *key, *value] {
                    self.out.extend_from_slice(&number.to_le_bytes());
                }
                offset += *key as usize + *value as usize;
                offset -= ELEMENT;
            }
            let start = self.out.len();
            data(&mut self.out);
            debug_assert_eq!(
                self.out.len() - start,
                leaf.data_len,
                "the data is as long as announced"
            );
            self.fill_page();
        }
        id
    }

    fn write_branch(&mut self, below: &[Child]) -> Child {
        let keys: usize = below.iter().map(|child| child.key.len()).sum();
        let page = self.begin(BRANCH, below.len(), HEADER + below.len() * ELEMENT + keys);
        if self.writes {
            let mut offset = below.len() * ELEMENT;
            for child in below {
                for number in [offset as u32, child.key.len() as u32] {
                    self.out.extend_from_slice(&number.to_le_bytes());
                }
                self.out.extend_from_slice(&child.page.to_le_bytes());
                offset += child.key.len();
                offset -= ELEMENT;
            }
            below.iter().for_each(|child| self.out.extend_from_slice(&child.key));
            self.fill_page();
        }
        let key = below.first().map(|child| child.key.clone()).unwrap_or_default();
        Child { key, page }
    }

    /// Numbers the pages of a node and writes its header.
    fn begin(&mut self, kind: u16, count: usize, len: usize) -> u64 {
        let id = self.next_page;
        let pages = len.div_ceil(PAGE) as u64;
        self.next_page += pages;
        if self.writes {
            self.out.extend_from_slice(&page::header(id, kind, count, pages));
        }
        id
    }

    /// Fills the last page with zeros. What was taken before always ended with a page.
    fn fill_page(&mut self) {
        self.out.resize(self.out.len().next_multiple_of(PAGE), 0);
    }
}
