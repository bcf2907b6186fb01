//! A location with one backup for each history of a cluster, so that a backup goes on after a restore or a forced
//! start.

use quorate_stream::Reporter;
use quorate_stream::source::Source;

use crate::catalog::Catalog;
use crate::replay::Target;
use crate::store::Store;

/// The location of this source's backup below `parent`.
pub fn location(parent: &str, source: &Source) -> String {
    below(parent, &format!("{:x}-{:x}", source.cluster_id, source.lineage))
}

fn below(parent: &str, name: &str) -> String {
    format!("{}/{name}", parent.trim_end_matches('/'))
}

/// The backup at `location`. If there is none, the one below it that began last before the target.
pub async fn open(location: &str, target: Target, reporter: &dyn Reporter) -> anyhow::Result<Store> {
    let parent = Store::open(location, false)?;
    if Catalog::read_manifest(&parent).await?.is_some() {
        return Ok(parent);
    }
    let is_lineage = |name: &String| {
        let ids = name.split_once('-');
        ids.is_some_and(|ids| [ids.0, ids.1].iter().all(|id| u64::from_str_radix(id, 16).is_ok()))
    };
    let mut found = Vec::new();
    for name in parent.directories().await?.into_iter().filter(is_lineage) {
        let store = Store::open(&below(location, &name), false)?;
        // A backup that can't be read is an error, because an older one would silently restore older data.
        let catalog = Catalog::read(&store).await?;
        let first = catalog.bases.first().cloned();
        let problem = catalog.problems.first().cloned();
        match (first, problem) {
            (Some(first), _) => found.push((first, store)),
            (None, Some(problem)) => anyhow::bail!("{}: {problem}", store.location),
            (None, None) => reporter.note(&format!("warning: {} has no base", store.location)),
        }
    }
    found.sort_by_key(|(first, _)| first.moment.time_ms);
    let chosen = found.iter().rposition(|(first, _)| target.follows(first)).unwrap_or(0);
    let count = found.len();
    let Some((_, store)) = found.into_iter().nth(chosen) else {
        return Ok(parent);
    };
    if count > 1 {
        reporter.note(&format!("using {}, one of {count} lineages", store.location));
    }
    Ok(store)
}
