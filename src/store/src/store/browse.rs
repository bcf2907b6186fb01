//! Folders, searches and the versions of a key, from the index alone. A listing shows the newest version of each key
//! when it gets there, so it holds back no compaction, and is not of one revision.

use bytes::Bytes;
use quorate_types::key_range::prefix_end;
use quorate_types::proto::inspectpb as pb;
use quorate_types::{KeyRange, LeaseId};

use super::Store;
use crate::mvcc::SLICE_KEYS;
use crate::mvcc::index::Resume;
use crate::mvcc::version::Version;

/// A page ends when its keys have this many bytes.
const PAGE_BYTES: usize = 1 << 20;
/// The folders of a page share this many counted keys, because the console lists them again after each change.
const COUNTED_KEYS_MAX: usize = 200_000;

impl Store {
    /// One page of a folder or a search. `ranges` are the ascending parts of the prefix that the caller may see.
    pub fn list(&self, request: &pb::ListRequest, ranges: &[KeyRange], limit: usize) -> pb::ListResponse {
        let mut page = self.list_names(request, ranges, limit);
        let folders = page.entries.iter().filter(|entry| entry.is_folder).count();
        for folder in page.entries.iter_mut().filter(|entry| entry.is_folder) {
            let keys_max = COUNTED_KEYS_MAX / folders;
            let keys = self.count_folder(&folder.key, ranges, keys_max + 1);
            folder.keys = keys.min(keys_max) as u64;
            folder.more_keys = keys > keys_max;
        }
        page
    }

    /// Counts the keys of a folder that lie in `ranges`, up to `keys_max`.
    fn count_folder(&self, folder: &Bytes, ranges: &[KeyRange], keys_max: usize) -> usize {
        let shared = self.shared();
        let mut keys = 0;
        let mut is_done = false;
        for range in ranges {
            let rest = KeyRange {
                start: (&range.start).max(folder).clone(),
                end: range.end.clone(),
            };
            let mut resume = range.contains(&rest.start).then_some(Resume::Start);
            while let Some(at) = resume {
                let mvcc = shared.mvcc.read();
                resume = mvcc.index.scan(&rest, &at, i64::MAX, SLICE_KEYS, |key, _| {
                    is_done = keys == keys_max || !key.starts_with(folder);
                    keys += usize::from(!is_done);
                    !is_done
                });
                if is_done {
                    return keys;
                }
            }
        }
        keys
    }

    fn list_names(&self, request: &pb::ListRequest, ranges: &[KeyRange], limit: usize) -> pb::ListResponse {
        let shared = self.shared();
        let mut page = pb::ListResponse::default();
        let mut bytes = 0;
        let mut from = request.from.clone();
        for range in ranges {
            let mut resume = Some(Resume::Start);
            while let Some(at) = resume {
                let rest = KeyRange {
                    start: (&range.start).max(&from).clone(),
                    end: range.end.clone(),
                };
                let mut found = None;
                resume = shared
                    .mvcc
                    .read()
                    .index
                    .scan(&rest, &at, i64::MAX, SLICE_KEYS, |key, version| {
                        found = entry(request, key, version);
                        found.is_none()
                    });
                let Some(entry) = found else { continue };
                if page.entries.len() == limit || bytes >= PAGE_BYTES {
                    page.next = entry.key;
                    return page;
                }
                if entry.is_folder {
                    from = prefix_end(&entry.key).into();
                    resume = Some(Resume::Start);
                }
                bytes += entry.key.len();
                page.entries.push(entry);
            }
        }
        page
    }

    /// The versions of a key that can still be read, the newest first.
    pub fn key_history(&self, key: &[u8], before: i64, limit: usize) -> pb::HistoryResponse {
        let shared = self.shared();
        let mvcc = shared.mvcc.read();
        let mut versions = mvcc.index.versions_before(key, before, limit + 1);
        // A running compaction may not have reached this key yet.
        let at_floor = mvcc.index.get(key, mvcc.compacted);
        versions.retain(|version| version.main > mvcc.compacted || Some(*version) == at_floor);
        let shown = versions.iter().take(limit).map(|version| pb::KeyVersion {
            revision: version.main,
            version: version.version,
            value_bytes: version.value_len.into(),
        });
        pb::HistoryResponse {
            header: None,
            versions: shown.collect(),
            more: versions.len() > limit,
            compacted: mvcc.compacted.max(0),
        }
    }

    /// The newest version of a key, if the key exists.
    pub fn newest(&self, key: &[u8]) -> Option<Version> {
        self.root.current.load().mvcc.read().index.newest(key)
    }

    /// The first `count` keys of a lease in byte order, without those that are longer than `bytes_max`.
    pub fn first_lease_keys(&self, id: LeaseId, count: usize, bytes_max: usize) -> Vec<Bytes> {
        let shared = self.shared();
        let tables = shared.tables.read();
        let first = tables.leases.keys(id).take(count);
        first
            .filter(|key| key.len() <= bytes_max)
            .map(Bytes::copy_from_slice)
            .collect()
    }
}

fn entry(request: &pb::ListRequest, key: &[u8], version: Version) -> Option<pb::ListEntry> {
    let wanted = &request.contains;
    if wanted.is_empty()
        && let Some(folder) = folder_of(key, request.prefix.len(), &request.separator)
    {
        return Some(pb::ListEntry {
            key: Bytes::copy_from_slice(folder),
            is_folder: true,
            ..Default::default()
        });
    }
    let is_match = wanted.is_empty() || key.windows(wanted.len()).any(|part| part.eq_ignore_ascii_case(wanted));
    is_match.then(|| pb::ListEntry {
        key: Bytes::copy_from_slice(key),
        is_folder: false,
        mod_revision: version.main,
        value_bytes: version.value_len.into(),
        lease: version.lease,
        ..Default::default()
    })
}

/// [`quorate_types::key_range::folder_of`] for any separator. An empty one means a slash.
fn folder_of<'a>(key: &'a [u8], parent_len: usize, separator: &str) -> Option<&'a [u8]> {
    let separator = if separator.is_empty() { "/" } else { separator }.as_bytes();
    let mut rest = key.get(parent_len..)?;
    while let Some(after) = rest.strip_prefix(separator) {
        rest = after;
    }
    let name_len = rest.windows(separator.len()).position(|part| part == separator)?;
    Some(&key[..key.len() - rest.len() + name_len + separator.len()])
}
