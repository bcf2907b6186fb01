//! Keeps two histories of one lineage apart, each in a backup of its own.
//!
//! The copy of a cluster's only voter looks like a member that has moved, so it may continue the backup. The original then
//! lacks all that was stored since the copy's start. It must not be left without a backup for that.
//!
//! ```text
//!   stored     A ──── A ─ C ─── C      the copy has started, and has begun the epoch C
//!   original   A ──── A ───── A        lacks only epochs that it never was in: it gets a branch
//!   older disk A ─ D ───── D           lacks writes of an epoch that it was in: it is refused
//! ```
//!
//! A branch is stored like a lineage. Its lineage is that of its cluster, combined with the ID of its manifest by XOR.

use quorate_history::Relation;
use quorate_store::planted;
use quorate_types::proto::quorate::Checkpoint;

use super::continuity;
use crate::catalog::{Catalog, Depth};
use crate::headers::{Ancestor, Manifest, Moment};
use crate::{Error, Result};

/// The backup that a cluster continues, among those of its lineage.
pub fn continued<'a>(own: &[&'a Catalog], present: &Checkpoint) -> Option<&'a Catalog> {
    let relation = |catalog: &Catalog| continuity::compare(catalog.end, present);
    let proven = own.iter().filter(|catalog| relation(catalog) == Relation::Same);
    // An empty one fits every cluster.
    let proven = proven.max_by_key(|catalog| catalog.end.applied_index);
    let unknown = || {
        own.iter()
            .rfind(|catalog| matches!(relation(catalog), Relation::Unknown(_)))
    };
    proven.or_else(unknown).copied()
}

/// The manifest of a branch, for a cluster that continues none of its lineage's backups. `None` if it has lost writes.
pub async fn begin(own: &[&Catalog], present: &Checkpoint, manifest: &Manifest) -> Result<Option<Manifest>> {
    let mut parents = Vec::new();
    for catalog in own {
        match fork(catalog, present).await {
            Ok(Fork::AtOtherStart(revision)) => {
                parents.extend((!planted!(OriginalRefused)).then_some((revision, catalog)))
            }
            Ok(Fork::InOwnEpoch) => return Ok(None),
            Ok(Fork::BeforeBackup) | Err(Error::Corrupt(_) | Error::Offline(_)) => {}
            Err(error) => return Err(error),
        }
    }
    let Some((revision, parent)) = parents.into_iter().max_by_key(|(revision, _)| *revision) else {
        return Ok(None);
    };
    let mut branch = manifest.clone();
    branch.lineage = other_lineage(manifest).unwrap_or_default();
    branch.ancestors = parent.manifest.ancestors.clone();
    let name = parent.name();
    branch.ancestors.push(Ancestor { name, revision });
    Ok(Some(branch))
}

/// Whether this is a backup of the lineage called `name`, or of a branch of it.
pub fn is_of(manifest: &Manifest, name: &str) -> bool {
    let of_branch = other_lineage(manifest).map(|lineage| format!("{}-{lineage}", manifest.cluster_id));
    manifest.name() == name || of_branch.as_deref() == Some(name)
}

/// Turns the lineage of a cluster into that of its branch, and back.
fn other_lineage(manifest: &Manifest) -> Option<String> {
    let number = |text| u64::from_str_radix(text, 16).ok();
    Some(format!("{:x}", number(&manifest.lineage)? ^ number(&manifest.id)?))
}

/// Where a backup has its first moment that the cluster lacks.
enum Fork {
    /// With the last stored revision that the cluster has; 0 if that is pruned.
    AtOtherStart(i64),
    /// Or in an unknown one.
    InOwnEpoch,
    BeforeBackup,
}

async fn fork(catalog: &Catalog, present: &Checkpoint) -> Result<Fork> {
    let catalog = Catalog::read(&catalog.store, Depth::All).await?;
    let numbers = Vec::from_iter(catalog.segments.keys().copied());
    let (mut shared, mut lacking) = (Moment::default(), catalog.end);
    let mut undecided = &numbers[..];
    while !undecided.is_empty() {
        let middle = undecided.len() / 2;
        let moment = catalog.segment(undecided[middle]).await?.0.moment;
        match continuity::compare(moment, present) {
            Relation::Same | Relation::Unknown(_) => (shared, undecided) = (moment, &undecided[middle + 1..]),
            Relation::Behind | Relation::Forked(_) => (lacking, undecided) = (moment, &undecided[..middle]),
        }
    }
    Ok(if lacking.epoch == 0 || has_been_in(present, lacking.epoch) {
        Fork::InOwnEpoch
    } else if shared.applied_index > 0 || numbers.first() > Some(&1) {
        Fork::AtOtherStart(shared.revision)
    } else {
        Fork::BeforeBackup
    })
}

pub fn has_been_in(present: &Checkpoint, epoch: u64) -> bool {
    let mut epochs = present.ancestry.iter().flat_map(|ancestry| &ancestry.epochs);
    epochs.any(|own| own.id == epoch)
}
