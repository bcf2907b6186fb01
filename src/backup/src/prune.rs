//! Deletes what is needed only for moments before a given time.

use quorate_store::planted;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};

use crate::catalog::Catalog;
use crate::headers::{BASE_DATA, Base, base_name, segment_name};
use crate::{Error, Result};

const PARALLEL_DELETES: usize = 8;

#[derive(Debug, Default)]
pub struct Obsolete {
    pub bases: usize,
    pub segments: usize,
    pub bytes: u64,
    descriptions: Vec<String>,
    others: Vec<String>,
}

/// Keeps the newest base from before the retention, and everything after it. So the newest base always stays.
///
/// `now_ms` must be the earliest of the clocks that the caller has, so that one that is ahead deletes nothing. The
/// catalog must have all segments.
pub async fn find(catalog: &Catalog, now_ms: i64, retention: Duration) -> Result<Obsolete> {
    if !catalog.problems.is_empty() {
        return Err(Error::Corrupt(format!(
            "nothing was deleted, because {}. Delete a corrupt description of a base yourself; `backup run` replaces the head",
            catalog.problems.join("; ")
        )));
    }
    let (Some(first_kept), Some(newest)) = (first_kept(&catalog.bases, now_ms, retention), catalog.bases.last()) else {
        return Ok(Obsolete::default());
    };
    let (obsolete, kept) = catalog.bases.split_at(first_kept);
    let oldest = &catalog.bases[first_kept];
    let (obsolete_offline, kept_offline): (Vec<u64>, Vec<u64>) = catalog
        .offline_bases
        .iter()
        .partition(|number| **number < oldest.first_segment);
    // The older bases are the only substitute for this one. They need the same later segments, so those are not read.
    if obsolete.len() + obsolete_offline.len() > 0 && !planted!(PruneUnchecked) {
        match catalog.check_base(oldest).await {
            // Its size was right, and the older ones have been archived before it.
            Ok(()) | Err(Error::Offline(_)) => {}
            Err(error) => return Err(error.context("nothing was deleted")),
        }
    }
    // A writer may be working on a later base.
    let unfinished_from = format!("{BASE_DATA}/{:012}", newest.first_segment);
    let is_obsolete = |name: &String| {
        let is_of = |number| name.starts_with(&format!("{BASE_DATA}/{number:012}"));
        *name < unfinished_from && kept.iter().all(|base| base.data != *name) && !kept_offline.iter().any(is_of)
    };
    let data = catalog.base_data.iter().filter(|(name, _)| is_obsolete(name));
    let segments = catalog.segments.range(..oldest.first_segment);
    // A writer continues from the last segment.
    let segments = segments.filter(|(number, _)| **number < catalog.last_segment());
    let others = segments
        .clone()
        .map(|(number, listed)| (segment_name(*number), listed.bytes));
    let (others, sizes): (Vec<_>, Vec<_>) = others
        .chain(data.map(|(name, listed)| (name.clone(), listed.bytes)))
        .unzip();
    let numbers = obsolete.iter().map(|base| base.first_segment).chain(obsolete_offline);
    let descriptions = Vec::from_iter(numbers.map(base_name));
    Ok(Obsolete {
        bases: descriptions.len(),
        segments: segments.count(),
        bytes: sizes.iter().sum(),
        descriptions,
        others,
    })
}

/// The position of the newest base from before the retention. A base whose time is in the future, or before that of an
/// older base, was taken with a wrong clock, and decides nothing.
fn first_kept(bases: &[Base], now_ms: i64, retention: Duration) -> Option<usize> {
    let keep_from_ms = now_ms.saturating_sub(i64::try_from(retention.as_millis()).unwrap_or(i64::MAX));
    let times = bases.iter().map(|base| base.moment.time_ms).zip(0..);
    let past = times.filter(|(time_ms, _)| *time_ms <= now_ms);
    let (_, position) = past.take_while(|(time_ms, _)| *time_ms <= keep_from_ms).max()?;
    Some(position)
}

/// Deletes the descriptions first, so that an interruption leaves no base without its data or segments.
pub async fn delete(catalog: &Catalog, obsolete: &Obsolete) -> Result<()> {
    for name in &obsolete.descriptions {
        catalog.store.delete(name).await?;
    }
    let deletes = stream::iter(&obsolete.others).map(|name| catalog.store.delete(name));
    deletes.buffer_unordered(PARALLEL_DELETES).try_collect().await
}
