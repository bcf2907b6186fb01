//! Keys and bytes by prefix, in one pass over the index.
//!
//! The keys of a folder are adjacent, so only the folders around the current key are open. Of the closed ones only the
//! largest are kept. So memory depends on the limit and not on the keys.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_types::KeyRange;
use quorate_types::key_range::folder_of;
use quorate_types::proto::inspectpb as pb;

use super::Store;
use crate::mvcc::SLICE_KEYS;
use crate::mvcc::index::Resume;
use crate::mvcc::version::Size;

/// Longer keys and folders count only for the folders above them.
const NAME_BYTES_MAX: usize = 1024;

const REGISTRY: &[u8] = b"/_etcd/registry/";

impl Store {
    /// `ranges` are the ascending parts of `prefix` that the caller may see.
    pub fn usage(&self, prefix: &[u8], ranges: &[KeyRange], depth: usize, limit: usize) -> pb::UsageResponse {
        let shared = self.shared();
        let mut tree = Tree::new(prefix, depth, limit);
        for range in ranges {
            let mut resume = Some(Resume::Start);
            while let Some(at) = resume {
                let mvcc = shared.mvcc.read();
                resume = mvcc
                    .index
                    .scan_sizes(range, &at, SLICE_KEYS, |key, size| tree.add(key, size));
            }
        }
        tree.finish()
    }

    /// The same for the v2 keys. A directory counts as a key, as it does for quotas.
    pub fn v2_usage(&self, prefix: &[u8], depth: usize, limit: usize) -> pb::UsageResponse {
        let mut tree = Tree::new(prefix, depth, limit);
        self.v2(|keys| keys.nodes()).visit(prefix, |path, value_len| {
            let size = Size {
                keys: 1,
                bytes: (path.len() + value_len.unwrap_or(0)) as u64,
                ..Size::default()
            };
            match value_len {
                // The names below it are the tokens of the discovery service, which are secrets.
                _ if path.starts_with(REGISTRY) && prefix.len() > REGISTRY.len() => {}
                _ if path.starts_with(REGISTRY) => _ = tree.count_in_folders(REGISTRY, size),
                Some(_) => tree.add(path, size),
                None => tree.add_directory(path, size),
            }
        });
        tree.finish()
    }
}

struct Tree {
    /// The name of the innermost open folder.
    path: Vec<u8>,
    /// The length of each open folder's name, and its size so far. The first is the prefix.
    open: Vec<(usize, Size)>,
    depth: usize,
    largest: Largest,
}

impl Tree {
    fn new(prefix: &[u8], depth: usize, limit: usize) -> Self {
        Self {
            path: prefix.to_vec(),
            open: vec![(prefix.len(), Size::default())],
            depth,
            largest: Largest {
                limit,
                ..Largest::default()
            },
        }
    }

    fn finish(mut self) -> pb::UsageResponse {
        while self.open.len() > 1 {
            self.close();
        }
        let entries = self.largest.entries.into_iter().rev();
        pb::UsageResponse {
            total: Some(message(self.path, true, 0, self.open[0].1)),
            entries: entries
                .map(|((_, Reverse(level), Reverse(name)), (is_folder, size))| message(name, is_folder, level, size))
                .collect(),
            more: self.largest.has_more,
            ..Default::default()
        }
    }

    fn add(&mut self, key: &[u8], size: Size) {
        if self.count_in_folders(key, size) {
            self.largest.offer(key, false, self.open.len(), size);
        }
    }

    /// A v2 directory counts for its own folder, and gets no further entry.
    fn add_directory(&mut self, path: &[u8], size: Size) {
        self.count_in_folders(&[path, b"/"].concat(), size);
    }

    /// Returns whether the key itself lies within the depth.
    fn count_in_folders(&mut self, key: &[u8], size: Size) -> bool {
        while self.open.len() > 1 && !key.starts_with(&self.path) {
            self.close();
        }
        while self.open.len() <= self.depth {
            match folder_of(key, self.path.len()) {
                Some(folder) if folder.len() <= NAME_BYTES_MAX => {
                    self.path.extend_from_slice(&folder[self.path.len()..]);
                    self.open.push((folder.len(), Size::default()));
                }
                _ => break,
            }
        }
        if let Some((_, folder)) = self.open.last_mut() {
            *folder += size;
        }
        self.open.len() <= self.depth
    }

    fn close(&mut self) {
        let Some((_, size)) = self.open.pop() else { return };
        self.largest.offer(&self.path, true, self.open.len(), size);
        if let Some((name_len, parent)) = self.open.last_mut() {
            *parent += size;
            self.path.truncate(*name_len);
        }
    }
}

/// Bytes, level and name. Among entries of one size the upper levels rank higher, so a folder outranks all below it.
type Rank = (u64, Reverse<usize>, Reverse<Vec<u8>>);

#[derive(Default)]
struct Largest {
    /// Whether each is a folder, and its size.
    entries: BTreeMap<Rank, (bool, Size)>,
    limit: usize,
    has_more: bool,
}

impl Largest {
    fn offer(&mut self, name: &[u8], is_folder: bool, level: usize, size: Size) {
        let bytes = size.bytes + size.history_bytes;
        let is_full = self.entries.len() >= self.limit;
        self.has_more |= is_full || name.len() > NAME_BYTES_MAX;
        let smallest = self.entries.first_key_value().filter(|_| is_full);
        if name.len() > NAME_BYTES_MAX || smallest.is_some_and(|(rank, _)| (bytes, Reverse(level)) <= (rank.0, rank.1))
        {
            return;
        }
        self.entries
            .insert((bytes, Reverse(level), Reverse(name.to_vec())), (is_folder, size));
        if is_full {
            self.entries.pop_first();
        }
    }
}

fn message(name: Vec<u8>, is_folder: bool, level: usize, size: Size) -> pb::Usage {
    pb::Usage {
        name: Bytes::from(name),
        is_folder,
        level: level as u32,
        keys: size.keys,
        bytes: size.bytes,
        history_versions: size.history_versions,
        history_bytes: size.history_bytes,
    }
}
