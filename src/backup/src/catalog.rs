//! What the backup of one lineage contains.
//!
//! * `read` — finds its objects; `ranges` — the moments that can be restored; `download` — reads a base.

mod download;
mod ranges;
mod read;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io::BufRead;

use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};

pub use self::ranges::Range;
pub use self::read::Depth;
use crate::clock::{self, Window};
use crate::encryption::Identities;
use crate::headers::{Base, Head, Manifest, Moment, Segment, segment_name};
use crate::store::{Listed, Store};
use crate::{Error, Result, object};

/// For descriptions, and for segments of up to [`SMALL_BYTES`].
const PARALLEL_REQUESTS: usize = 32;
const SMALL_BYTES: u64 = 256 << 10;
/// A segment may have 8 MiB.
const PARALLEL_LARGE_REQUESTS: usize = 4;

pub struct Catalog {
    pub(crate) store: Store,
    pub(crate) manifest: Manifest,
    /// False if the manifest comes from a copy.
    pub(crate) has_manifest: bool,
    pub(crate) head: Option<Head>,
    /// Oldest first.
    pub bases: Vec<Base>,
    /// The highest number of a description, even if that is corrupt.
    pub(crate) last_base: u64,
    pub(crate) segments: BTreeMap<u64, Listed>,
    /// The bases' data by their names.
    pub(crate) base_data: BTreeMap<String, Listed>,
    /// The last moment that was stored, whether it can be restored or not.
    pub end: Moment,
    /// The descriptions of bases, or a head, that cannot be used.
    pub(crate) problems: Vec<String>,
    /// The one of them that may hide the latest state.
    pub(crate) latest_problem: Option<String>,
    /// The numbers of the descriptions that are in an archive tier. `bases` lacks them.
    pub offline_bases: Vec<u64>,
    /// The objects that a download has found corrupt or offline.
    corrupt: RefCell<BTreeSet<String>>,
}

impl Catalog {
    pub fn is_encrypted(&self) -> bool {
        self.manifest.is_encrypted
    }

    pub fn cluster_id(&self) -> &str {
        &self.manifest.cluster_id
    }

    /// See [`crate::lineage_name`].
    pub fn name(&self) -> String {
        self.manifest.name()
    }

    /// The name of the lineage from which this one has forked, and the revision if that is known.
    pub fn parent(&self) -> Option<(&str, Option<i64>)> {
        let parent = self.manifest.ancestors.last()?;
        Some((&parent.name, Some(parent.revision).filter(|revision| *revision > 0)))
    }

    pub fn segment_count(&self) -> usize {
        self.segments.len()
    }

    pub fn bytes(&self) -> u64 {
        self.segments
            .values()
            .chain(self.base_data.values())
            .map(|listed| listed.bytes)
            .sum()
    }

    /// When the store got the newest base, by its own clock.
    pub(crate) fn last_base_micros(&self) -> Option<i64> {
        self.base_data.values().map(|listed| listed.modified_micros).max()
    }

    /// The number of the last segment that was written, whether it still exists or not.
    pub(crate) fn last_segment(&self) -> u64 {
        let listed = self.segments.last_key_value().map_or(0, |(number, _)| *number);
        listed
            .max(self.head.as_ref().map_or(0, |head| head.last_segment))
            .max(self.last_base)
    }

    /// `None` if the time is outside of the backup.
    pub(crate) fn window(&self, time_ms: i64) -> Result<Option<Window>> {
        let Some(first) = self.bases.first() else {
            return Ok(None);
        };
        clock::window(&self.manifest.clock_jumps, first, self.end, time_ms)
    }

    /// Downloads and checks a segment. Returns its header and body.
    pub(crate) async fn segment(&self, number: u64) -> Result<(Segment, Bytes)> {
        self.open_segment(number, None).await
    }

    async fn open_segment(&self, number: u64, downloaded: Option<Bytes>) -> Result<(Segment, Bytes)> {
        let name = segment_name(number);
        let read = async {
            let object = match downloaded {
                Some(object) => object,
                None => self.store.get(&name).await?.ok_or_else(|| Error::missing(&name))?,
            };
            let (segment, body): (Segment, _) = object::open(&object).map_err(|error| error.context(&name))?;
            if segment.id != self.manifest.id || segment.number != number {
                return Err(Error::Corrupt(format!("{name} was replaced by another segment")));
            }
            Ok((segment, object.slice_ref(body)))
        };
        read.await.inspect_err(|error| self.remember(&name, error))
    }

    /// Downloads several segments at a time, and yields them in order.
    pub(crate) fn download_segments(
        &self,
        numbers: impl Iterator<Item = u64>,
    ) -> impl Stream<Item = (u64, Result<(Segment, Bytes)>)> + Unpin {
        let small = move |number| async move {
            (
                number,
                self.store.get_if_small(&segment_name(number), SMALL_BYTES).await,
            )
        };
        let whole = move |(number, object)| async move { (number, self.open_segment(number, object).await) };
        let small = stream::iter(numbers).map(small).buffered(PARALLEL_REQUESTS);
        small.map(whole).buffered(PARALLEL_LARGE_REQUESTS)
    }

    /// The last moment of a segment. The head extends that of the last one.
    pub(crate) fn end_of(&self, segment: &Segment) -> Moment {
        match &self.head {
            Some(head) if head.last_segment == segment.number && head.moment.revision == segment.moment.revision => {
                head.moment
            }
            _ => segment.moment,
        }
    }

    pub(crate) fn check_size(&self, base: &Base) -> Result<Listed> {
        let listed = *self
            .base_data
            .get(&base.data)
            .ok_or_else(|| Error::missing(&base.data))?;
        if listed.bytes != base.bytes {
            return Err(Error::Corrupt(format!(
                "{} has {} bytes instead of {}",
                base.data, listed.bytes, base.bytes
            )));
        }
        Ok(listed)
    }

    /// Keeps a corrupt or offline object out of the ranges.
    pub(crate) fn remember(&self, name: &str, error: &Error) {
        if let Error::Corrupt(_) | Error::Offline(_) = error {
            self.corrupt.borrow_mut().insert(name.to_owned());
        }
    }

    pub(crate) fn is_usable(&self, base: &Base) -> bool {
        self.check_size(base).is_ok() && !self.corrupt.borrow().contains(&base.data)
    }

    pub(crate) fn frames<'b>(&self, body: impl BufRead + 'b, identities: &Identities) -> Result<impl BufRead + 'b> {
        object::frames(body, self.is_encrypted().then_some(identities))
    }
}
