//! Deletes what is needed only for moments before a given time.

use anyhow::{Context, ensure};
use futures_util::{StreamExt, TryStreamExt, stream};

use crate::catalog::Catalog;
use crate::headers::{BASE_DATA, base_name, segment_name};

const PARALLEL_DELETES: usize = 8;

#[derive(Debug, Default)]
pub struct Obsolete {
    pub bases: usize,
    pub segments: usize,
    pub bytes: u64,
    descriptions: Vec<String>,
    others: Vec<String>,
}

/// Keeps the newest base from before `keep_from_ms`, and everything after it. So the newest base always stays.
pub fn find(catalog: &Catalog<'_>, keep_from_ms: i64) -> anyhow::Result<Obsolete> {
    ensure!(
        catalog.problems.is_empty(),
        "nothing was deleted, because {}. Delete a corrupt description of a base yourself; `backup run` replaces the head",
        catalog.problems.join("; ")
    );
    let older = catalog
        .bases
        .iter()
        .rposition(|base| base.moment.time_ms <= keep_from_ms);
    let (Some(older), Some(newest)) = (older, catalog.bases.last()) else {
        return Ok(Obsolete::default());
    };
    let (obsolete, kept) = catalog.bases.split_at(older);
    let oldest = &catalog.bases[older];
    catalog.check_size(oldest).context("nothing was deleted")?;
    // A writer may be working on a later base.
    let unfinished_from = format!("{BASE_DATA}/{:012}", newest.first_segment);
    let is_obsolete = |name: &String| *name < unfinished_from && kept.iter().all(|base| base.data != *name);
    let data = catalog.base_data.iter().filter(|(name, _)| is_obsolete(name));
    let segments = catalog.segments.range(..oldest.first_segment);
    // A writer continues from the last segment.
    let segments = segments.filter(|(number, _)| **number < catalog.last_segment());
    let others = segments.clone().map(|(number, bytes)| (segment_name(*number), *bytes));
    let (others, sizes): (Vec<_>, Vec<_>) = others.chain(data.map(|(name, bytes)| (name.clone(), *bytes))).unzip();
    Ok(Obsolete {
        bases: obsolete.len(),
        segments: segments.count(),
        bytes: sizes.iter().sum(),
        descriptions: obsolete.iter().map(|base| base_name(base.first_segment)).collect(),
        others,
    })
}

/// Deletes the descriptions first, so that an interruption leaves no base without its data or segments.
pub async fn delete(catalog: &Catalog<'_>, obsolete: &Obsolete) -> anyhow::Result<()> {
    for name in &obsolete.descriptions {
        catalog.store.delete(name).await?;
    }
    let deletes = stream::iter(&obsolete.others).map(|name| catalog.store.delete(name));
    deletes.buffer_unordered(PARALLEL_DELETES).try_collect().await
}
