//! Reads a file that may be corrupt, foreign or made to deceive: no number in it is trusted, and no page is read twice.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use crate::page::{self, BRANCH, BUCKET, ELEMENT, FREE, HEADER, LEAF, MAGIC, VERSION};

/// Deeper trees don't exist: each level multiplies the number of pages by 60 or more.
const DEPTH_MAX: usize = 32;

/// Length of a meta page's content.
const META_LEN: usize = HEADER + 64;

/// Page number that means "there is no list of free pages".
const NO_FREE_LIST: u64 = u64::MAX;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Io(#[from] std::io::Error),
    /// bbolt's texts.
    #[error("invalid database")]
    Invalid,
    #[error("version mismatch")]
    Version,
    #[error("snapshot file integrity check failed: {0}")]
    CorruptDatabase(String),
    /// A fault in the log or in a raft snapshot.
    #[error("{}: {what}", path.display())]
    Corrupt { path: PathBuf, what: String },
}

impl Error {
    pub(crate) fn corrupt(path: &Path, what: impl ToString) -> Self {
        Self::Corrupt {
            path: path.to_owned(),
            what: what.to_string(),
        }
    }
}

fn corrupt(what: impl Into<String>) -> Error {
    Error::CorruptDatabase(what.into())
}

/// A database file, or a snapshot with its hash at the end.
#[derive(Debug)]
pub struct Reader {
    file: File,
    meta: Meta,
}

#[derive(Clone, Copy, Debug)]
struct Meta {
    page_size: u64,
    root: u64,
    free: u64,
    pages: u64,
    transaction: u64,
}

/// Calls a function with each entry. Its error ends the walk.
pub type Each<'a, E> = &'a mut dyn FnMut(&[u8], &[u8]) -> Result<(), E>;

/// [`Each`] with the flags of the entry.
type EachFlagged<'a, E> = &'a mut dyn FnMut(u32, &[u8], &[u8]) -> Result<(), E>;

/// A bucket: the number of its root page, or, if it is small, the page itself.
#[derive(Clone, Debug)]
pub struct Bucket {
    pub name: Vec<u8>,
    root: u64,
    inline: Vec<u8>,
}

/// The pages that were read.
#[derive(Debug)]
pub struct VisitedPages(Vec<bool>);

impl Reader {
    pub fn open(path: &Path) -> Result<Self, Error> {
        Self::new(File::open(path)?)
    }

    pub fn new(file: File) -> Result<Self, Error> {
        let len = file.metadata()?.len();
        let mut found: Option<Meta> = None;
        let mut known = Err(Error::Invalid);
        // The second meta page follows the first, and only one of them may tell the size of a page.
        for offset in std::iter::once(0).chain((9..17).map(|shift| 1 << shift)) {
            let mut raw = [0; META_LEN];
            if offset + META_LEN as u64 > len {
                break;
            }
            file.read_exact_at(&mut raw, offset)?;
            match meta(&raw) {
                Ok(meta) if offset == 0 || offset == meta.page_size => {
                    if found.is_none_or(|found| found.transaction < meta.transaction) {
                        found = Some(meta);
                    }
                }
                Ok(_) | Err(Error::Invalid) => {}
                Err(error) => known = Err(error),
            }
        }
        let Some(meta) = found else { return known };
        // Again, because a running etcd may have extended the file for this commit.
        let len = file.metadata()?.len();
        if meta.pages < 3 || meta.pages.checked_mul(meta.page_size).is_none_or(|bytes| bytes > len) {
            return Err(corrupt(format!(
                "it has {len} bytes, and its {} pages of {} bytes need more: it is incomplete",
                meta.pages, meta.page_size
            )));
        }
        Ok(Self { file, meta })
    }

    /// The length of the database, without a hash that may follow.
    pub fn bytes(&self) -> u64 {
        self.meta.pages * self.meta.page_size
    }

    /// The number of the commit that this reader sees.
    pub(crate) fn transaction(&self) -> u64 {
        self.meta.transaction
    }

    pub fn visited(&self) -> VisitedPages {
        // The number of pages was checked against the length of the file.
        let mut visited = vec![false; usize::try_from(self.meta.pages).unwrap_or(usize::MAX)];
        visited[..2].fill(true);
        VisitedPages(visited)
    }

    pub fn buckets(&self, visited: &mut VisitedPages) -> Result<Vec<Bucket>, Error> {
        let mut buckets = Vec::new();
        let mut last = None;
        self.walk(
            self.meta.root,
            None,
            visited,
            &mut last,
            0,
            &mut |flags, name, value| {
                let (root, inline) = value
                    .split_first_chunk()
                    .ok_or_else(|| corrupt("a bucket without a root"))?;
                if flags != BUCKET || inline.len() < 8 {
                    return Err(corrupt(format!("{} is no bucket", name.escape_ascii())));
                }
                buckets.push(Bucket {
                    name: name.to_vec(),
                    root: u64::from_le_bytes(*root),
                    inline: inline[8..].to_vec(),
                });
                Ok(())
            },
        )?;
        Ok(buckets)
    }

    /// Calls `each` with all entries of a bucket, ascending.
    pub fn entries<E: From<Error>>(
        &self,
        bucket: &Bucket,
        visited: &mut VisitedPages,
        each: Each<'_, E>,
    ) -> Result<(), E> {
        self.entries_after(bucket, None, visited, each)
    }

    /// Like [`Self::entries`], but skips the keys up to `after`.
    pub(crate) fn entries_after<E: From<Error>>(
        &self,
        bucket: &Bucket,
        after: Option<&[u8]>,
        visited: &mut VisitedPages,
        each: Each<'_, E>,
    ) -> Result<(), E> {
        let mut last = None;
        let mut take = |flags, key: &[u8], value: &[u8]| match flags {
            0 if after.is_some_and(|after| key <= after) => Ok(()),
            0 => each(key, value),
            _ => Err(corrupt("a bucket within a bucket").into()),
        };
        match bucket.root {
            0 => leaf(&bucket.inline, &mut last, &mut take),
            root => self.walk(root, after, visited, &mut last, 0, &mut take),
        }
    }

    /// Checks that all pages that were not read are free.
    pub fn check_free_pages(&self, mut visited: VisitedPages) -> Result<(), Error> {
        if self.meta.free == NO_FREE_LIST {
            return Ok(());
        }
        let node = self.node(self.meta.free, FREE, &mut visited)?;
        let count = u64::from(u16::from_le_bytes([node[10], node[11]]));
        let numbers = node[HEADER..]
            .as_chunks::<8>()
            .0
            .iter()
            .map(|raw| u64::from_le_bytes(*raw));
        // A number that does not fit into the header is the first of the list.
        let (skip, count) = match count {
            0xffff => (1, numbers.clone().next().unwrap_or(0)),
            count => (0, count),
        };
        let count = usize::try_from(count).unwrap_or(usize::MAX);
        for free in numbers.skip(skip).take(count) {
            let page = usize::try_from(free).ok().and_then(|free| visited.0.get_mut(free));
            match page {
                Some(visited) if !*visited => *visited = true,
                _ => return Err(corrupt(format!("page {free}: reachable freed"))),
            }
        }
        match visited.0.iter().position(|visited| !visited) {
            Some(lost) => Err(corrupt(format!("page {lost}: unreachable unfreed"))),
            None => Ok(()),
        }
    }

    /// Skips the subtrees whose keys all lie before `after`.
    fn walk<E: From<Error>>(
        &self,
        id: u64,
        after: Option<&[u8]>,
        visited: &mut VisitedPages,
        last: &mut Option<Vec<u8>>,
        depth: usize,
        each: EachFlagged<'_, E>,
    ) -> Result<(), E> {
        if depth > DEPTH_MAX {
            return Err(corrupt(format!("page {id}: the tree is too deep")).into());
        }
        let node = self.node(id, 0, visited)?;
        if kind(&node) == LEAF {
            return leaf(&node, last, each);
        }
        for at in 0..count(&node) {
            if let Some(after) = after
                && at + 1 < count(&node)
                && first_key(&node, at + 1)? <= after
            {
                continue;
            }
            let element = element(&node, at)?;
            let child = u64::from_le_bytes([0, 1, 2, 3, 4, 5, 6, 7].map(|byte| element[8 + byte]));
            self.walk(child, after, visited, last, depth + 1, each)?;
        }
        Ok(())
    }

    /// Reads all pages of a node. `expected`: its kind; 0: a branch or a leaf.
    fn node(&self, id: u64, expected: u16, visited: &mut VisitedPages) -> Result<Vec<u8>, Error> {
        let Meta { page_size, pages, .. } = self.meta;
        if id < 2 || id >= pages {
            return Err(corrupt(format!("page {id}: out of bounds: {pages}")));
        }
        let mut head = [0; HEADER];
        self.file.read_exact_at(&mut head, id * page_size)?;
        let found = kind(&head);
        let is_expected = if expected == 0 {
            [BRANCH, LEAF].contains(&found)
        } else {
            found == expected
        };
        let own = u64::from_le_bytes([0, 1, 2, 3, 4, 5, 6, 7].map(|byte| head[byte]));
        if !is_expected || own != id {
            return Err(corrupt(format!("page {id}: invalid type: {found:#x}")));
        }
        let more = u64::from(u32::from_le_bytes([head[12], head[13], head[14], head[15]]));
        let end = id + 1 + more;
        if end > pages {
            return Err(corrupt(format!("page {id}: it ends after the last page")));
        }
        for page in id..end {
            if std::mem::replace(&mut visited.0[page as usize], true) {
                return Err(corrupt(format!("page {page}: multiple references")));
            }
        }
        let len = usize::try_from((1 + more) * page_size).map_err(|_| corrupt("a page is too long"))?;
        let mut node = vec![0; len];
        self.file.read_exact_at(&mut node, id * page_size)?;
        Ok(node)
    }
}

fn meta(raw: &[u8; META_LEN]) -> Result<Meta, Error> {
    let small = |at: usize| u32::from_le_bytes([0, 1, 2, 3].map(|byte| raw[HEADER + at + byte]));
    let number = |at: usize| u64::from_le_bytes([0, 1, 2, 3, 4, 5, 6, 7].map(|byte| raw[HEADER + at + byte]));
    if small(0) != MAGIC {
        return Err(Error::Invalid);
    }
    if small(4) != VERSION {
        return Err(Error::Version);
    }
    let page_size = u64::from(small(8));
    let is_size = page_size.is_power_of_two() && (512..=1 << 16).contains(&page_size);
    if page::fnv1a(&raw[HEADER..HEADER + 56]) != number(56) || !is_size {
        return Err(Error::Invalid);
    }
    Ok(Meta {
        page_size,
        root: number(16),
        free: number(32),
        pages: number(40),
        transaction: number(48),
    })
}

fn kind(node: &[u8]) -> u16 {
    u16::from_le_bytes([node[8], node[9]])
}

fn count(node: &[u8]) -> usize {
    usize::from(u16::from_le_bytes([node[10], node[11]]))
}

fn element(node: &[u8], at: usize) -> Result<&[u8; ELEMENT], Error> {
    let element = node.get(HEADER + at * ELEMENT..).and_then(|rest| rest.first_chunk());
    element.ok_or_else(|| corrupt("a page has fewer elements than it says"))
}

/// The lowest key below a child of a branch.
fn first_key(branch: &[u8], at: usize) -> Result<&[u8], Error> {
    let raw = element(branch, at)?;
    let number = |at: usize| u32::from_le_bytes([0, 1, 2, 3].map(|byte| raw[at + byte])) as usize;
    let key = branch
        .get(HEADER + at * ELEMENT + number(0)..)
        .and_then(|rest| rest.get(..number(4)));
    key.ok_or_else(|| corrupt("a key ends outside of its page"))
}

/// Calls `each` with the flags, key and value of each element of a leaf.
fn leaf<E: From<Error>>(node: &[u8], last: &mut Option<Vec<u8>>, each: EachFlagged<'_, E>) -> Result<(), E> {
    if node.len() < HEADER || kind(node) != LEAF {
        return Err(corrupt("an inline page is no leaf").into());
    }
    for at in 0..count(node) {
        let raw = element(node, at)?;
        let number = |at: usize| u32::from_le_bytes([0, 1, 2, 3].map(|byte| raw[at + byte]));
        let [key_len, value_len] = [number(8), number(12)].map(|len| len as usize);
        let start = HEADER + at * ELEMENT + number(4) as usize;
        let entry = node.get(start..).and_then(|rest| rest.split_at_checked(key_len));
        let entry = entry.and_then(|(key, rest)| Some((key, rest.get(..value_len)?)));
        let (key, value) = entry.ok_or_else(|| corrupt("an entry ends outside of its page"))?;
        if last.as_ref().is_some_and(|last| last.as_slice() >= key) {
            return Err(corrupt(format!("key {} is out of order", key.escape_ascii())).into());
        }
        let last = last.get_or_insert_default();
        last.clear();
        last.extend_from_slice(key);
        each(number(0), key, value)?;
    }
    Ok(())
}
