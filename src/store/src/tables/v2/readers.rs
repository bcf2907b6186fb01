//! Limits the memory that open listings keep alive.
//!
//! A listing shows one moment of the tree, so it keeps the nodes that are replaced or removed while its client reads.
//! The tree counts those bytes, and cancels a listing when the count has grown by more than the limit since it began.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use super::listing::{Cursor, Listing};

#[derive(Debug, Default)]
pub(super) struct Readers {
    /// Bytes that the tree has given up while a listing may have needed them. It only grows.
    pub retired: usize,
    /// `None`: no limit.
    pub bytes_max: Option<usize>,
    /// Oldest first.
    open: Mutex<VecDeque<Reader>>,
}

#[derive(Debug)]
struct Reader {
    cursor: Weak<Mutex<Option<Cursor>>>,
    /// The tree's index, and [`Readers::retired`], when the listing began.
    index: u64,
    retired: usize,
}

impl Reader {
    fn has_ended(&self) -> bool {
        self.cursor.strong_count() == 0
    }
}

impl Readers {
    pub fn track(&self, listing: &Listing, index: u64) {
        let mut open = self.open.lock();
        if open.len() == open.capacity() {
            open.retain(|reader| !reader.has_ended());
        }
        open.push_back(Reader {
            cursor: Arc::downgrade(&listing.cursor),
            index,
            retired: self.retired,
        });
    }

    /// Counts a node that was written at index `modified` and is replaced or removed now.
    pub fn retire(&mut self, modified: u64, bytes: usize) {
        let open = self.open.get_mut();
        while open.back().is_some_and(Reader::has_ended) {
            open.pop_back();
        }
        if open.back().is_some_and(|newest| modified <= newest.index) {
            self.retired += bytes;
        }
    }

    pub fn cancel_slow(&mut self) {
        let open = self.open.get_mut();
        let is_slow = |reader: &Reader| self.bytes_max.is_some_and(|max| self.retired - reader.retired > max);
        while open.front().is_some_and(is_slow) {
            if let Some(cursor) = open.pop_front().and_then(|reader| reader.cursor.upgrade()) {
                *cursor.lock() = None;
            }
        }
    }
}

/// Listings belong to the tree that made them.
impl Clone for Readers {
    fn clone(&self) -> Self {
        Self::default()
    }
}

/// Listings are not part of the replicated state.
impl PartialEq for Readers {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}
