//! All lineages at a location. The first one may be at the top; the others have a directory each.
//!
//! A lineage *supersedes* those that were there when its backup began, for as long as they get no further moment. So the
//! latest state follows a restore, and becomes ambiguous if two clusters have lived side by side. No cluster's clock takes part.

use std::sync::Arc;

use quorate_store::planted;
use quorate_stream::Reporter;

use crate::catalog::{Catalog, Depth};
use crate::headers::{BASE_DATA, parse_lineage_name};
use crate::store::Store;
use crate::writer::branches;
use crate::{Error, Result, Target};

pub struct Family {
    pub(crate) root: Store,
    /// In the order in which their backups began.
    pub(crate) lineages: Vec<Catalog>,
    /// Why other lineages cannot be read.
    pub(crate) unreadable: Vec<Error>,
    /// The lineage that the location has named.
    named: Option<String>,
}

impl Family {
    /// `LOCATION/NAME` names one lineage, also the one at the top.
    pub async fn open(location: &str, depth: Depth, reporter: Arc<dyn Reporter>) -> Result<Self> {
        if let Some(family) = Self::around(location, depth, &reporter).await {
            return Ok(family);
        }
        let mut family = Self::read(Store::open(location, false, reporter)?, depth).await?;
        if family.lineages.is_empty() {
            let error = family.unreadable.pop();
            return Err(error.unwrap_or_else(|| Error::Refused(format!("{location} has no backup"))));
        }
        Ok(family)
    }

    /// For a writer. The location of one lineage stands for its family, because no reader looks below a lineage.
    pub async fn open_root(location: &str, reporter: Arc<dyn Reporter>) -> Result<Store> {
        match Self::around(location, Depth::Newest, &reporter).await {
            Some(family) => Ok(family.root),
            None => Store::open(location, true, reporter),
        }
    }

    /// `None` unless the location names a lineage.
    async fn around(location: &str, depth: Depth, reporter: &Arc<dyn Reporter>) -> Option<Self> {
        let trimmed = location.trim_end_matches('/');
        let (parent, name) = trimmed.rsplit_once('/').unwrap_or((".", trimmed));
        parse_lineage_name(name).filter(|_| !parent.ends_with(":/"))?;
        let read = async { Self::read(Store::open(parent, false, reporter.clone())?, depth).await };
        // The credentials may be for this lineage only.
        let warn = |error: &Error| reporter.note(&format!("warning: the other lineages are unknown: {error}"));
        let family = read.await.inspect_err(warn).ok()?.naming(name);
        let exists = family.selected().next().is_some();
        exists.then_some(family)
    }

    pub(crate) async fn read(root: Store, depth: Depth) -> Result<Self> {
        let names = root.directories().await?;
        let names = names.iter().filter(|name| parse_lineage_name(name).is_some());
        let mut lineages = Vec::new();
        let mut unreadable = Vec::new();
        let mut archived = Vec::new();
        for store in [root.clone()].into_iter().chain(names.map(|name| root.below(name))) {
            match Catalog::find(&store, depth).await {
                Ok(catalog) => lineages.extend(catalog),
                Err(error @ Error::Corrupt(_)) => unreadable.push(error),
                Err(error @ Error::Offline(_)) => archived.push((store, error)),
                Err(error) => return Err(error),
            }
        }
        // Only the store's clock tells whether an archived lineage could have the latest state.
        let last_base_micros = lineages.iter().filter_map(Catalog::last_base_micros).max();
        for (store, error) in archived {
            let bases = store.list(BASE_DATA, 0).await?;
            if bases.values().map(|listed| listed.modified_micros).max() >= last_base_micros {
                unreadable.push(error);
            }
        }
        lineages.sort_by_key(|lineage| {
            (
                lineage.manifest.predecessors.as_ref().map(Vec::len),
                lineage.end.time_ms,
            )
        });
        Ok(Self {
            root,
            lineages,
            unreadable,
            named: None,
        })
    }

    pub(crate) fn naming(self, name: &str) -> Self {
        Self {
            named: Some(name.to_owned()),
            unreadable: Vec::new(),
            ..self
        }
    }

    /// The lineage that the location names, or all.
    pub fn selected(&self) -> impl Iterator<Item = &Catalog> {
        let is_selected = |lineage: &&Catalog| self.named.as_ref().is_none_or(|name| *name == lineage.name());
        self.lineages.iter().filter(is_selected)
    }

    /// The backups of the lineage called `name`. It has several if a copy of its cluster was backed up here too.
    pub fn histories_of(&self, name: &str) -> impl Iterator<Item = &Catalog> {
        let is_own = move |lineage: &&Catalog| branches::is_of(&lineage.manifest, name);
        self.lineages.iter().filter(is_own)
    }

    /// The lineages that no other one supersedes.
    pub(crate) fn current(&self) -> impl Iterator<Item = &Catalog> {
        let is_current = |old: &&Catalog| !self.lineages.iter().any(|new| replaces(new, old, Target::Latest));
        self.lineages.iter().filter(is_current)
    }

    pub fn unreadable(&self) -> &[Error] {
        &self.unreadable
    }

    pub fn has_several(&self) -> bool {
        self.selected().count() + self.unreadable.len() > 1
    }

    /// The location that names only this lineage.
    pub fn location_of(&self, lineage: &Catalog) -> String {
        self.root.below(&lineage.name()).location
    }

    /// The one lineage that has the target. Of several, it takes only the one called `preferred`.
    pub fn choose(&self, target: Target, preferred: Option<&str>) -> Result<&Catalog> {
        let all: Vec<_> = self.selected().collect();
        // Another lineage would silently restore other data.
        if let Some(error) = self.unreadable.first() {
            return Err(self.ask(error, &all));
        }
        if let Some(last) = all.last().filter(|_| all.len() == 1 || planted!(LastLineageWins)) {
            return Ok(last);
        }
        let covering: Vec<_> = all.iter().copied().filter(|lineage| covers(lineage, target)).collect();
        let mut candidates = covering.clone();
        candidates.retain(|old| !covering.iter().any(|new| replaces(new, old, target)));
        let preferred = covering.iter().rfind(|lineage| preferred == Some(&lineage.name()));
        match (preferred, &candidates[..]) {
            (Some(one), _) | (None, [one]) => Ok(one),
            (None, []) => Err(Error::Refused(format!(
                "the backup does not reach {target}. It has these lineages:{}",
                self.list(&all)
            ))),
            (None, _) => Err(self.ask(
                format!("{target} is ambiguous, because several lineages have it"),
                &candidates,
            )),
        }
    }

    fn ask(&self, reason: impl std::fmt::Display, candidates: &[&Catalog]) -> Error {
        let lines = self.list(candidates);
        Error::Refused(format!("{reason}. Choose a lineage by giving its location:{lines}"))
    }

    fn list(&self, lineages: &[&Catalog]) -> String {
        let line = |lineage: &&Catalog| format!("\n  {}", self.describe(lineage));
        lineages.iter().map(line).collect()
    }

    pub fn describe(&self, lineage: &Catalog) -> String {
        let mut text = self.location_of(lineage);
        text += &match lineage.bases.first() {
            Some(first) => format!(": from {} to {}", first.moment, lineage.end),
            None => ": no base".to_owned(),
        };
        match (lineage.end.keys, lineage.bases.last()) {
            (Some(keys), _) => text += &format!(", {keys} keys"),
            (None, Some(base)) => text += &format!(", a base of {} bytes", base.bytes),
            (None, None) => {}
        }
        if let Some((parent, revision)) = lineage.parent() {
            text += &format!(", forked from {parent}");
            text.extend(revision.map(|revision| format!(" at revision {revision}")));
        }
        text
    }

    /// The last revision that the lineage called `name` has inherited from `ancestor`, if that is known.
    pub fn fork(&self, name: &str, ancestor: &str) -> Option<i64> {
        let lineage = self.lineages.iter().rfind(|lineage| lineage.name() == name)?;
        let known = lineage.manifest.ancestors.iter().find(|known| known.name == ancestor)?;
        Some(known.revision).filter(|revision| *revision > 0)
    }

    /// Names the backed-up writes of a lineage's parent that it has not taken over.
    pub fn left_behind(&self, lineage: &Catalog) -> Option<String> {
        let (name, revision) = lineage.parent()?;
        let parent = self.lineages.iter().rfind(|other| other.name() == name)?;
        let lacks = match revision {
            Some(revision) if revision >= parent.end.revision => return None,
            Some(revision) => format!("lacks the writes after revision {revision}"),
            None => "may lack the last writes".to_owned(),
        };
        Some(format!("this lineage {lacks} of {}", self.describe(parent)))
    }

    /// The time of the newest moment, by the clusters' clocks.
    pub fn end_ms(&self) -> i64 {
        self.lineages
            .iter()
            .map(|lineage| lineage.end.time_ms)
            .max()
            .unwrap_or(0)
    }
}

fn covers(lineage: &Catalog, target: Target) -> bool {
    match (target, lineage.bases.first()) {
        (Target::Latest, _) => true,
        (Target::Time(time_ms), _) => !matches!(lineage.window(time_ms), Ok(None)),
        (Target::Revision(revision), Some(first)) => (first.moment.revision..=lineage.end.revision).contains(&revision),
        (Target::Revision(_), None) => false,
    }
}

/// Whether `old` is no candidate beside `new`, if both cover the target.
fn replaces(new: &Catalog, old: &Catalog, target: Target) -> bool {
    // Release 0.3 could store one lineage both at the top and in its directory.
    if new.name() == old.name() {
        return new.end.stamp() > old.end.stamp();
    }
    match target {
        Target::Latest => supersedes(new, old),
        Target::Time(_) => false,
        Target::Revision(revision) => new
            .parent()
            .is_some_and(|(name, fork)| name == old.name() && Some(revision) <= fork),
    }
}

fn supersedes(new: &Catalog, old: &Catalog) -> bool {
    if let Some(predecessors) = &new.manifest.predecessors {
        return predecessors
            .iter()
            .any(|seen| seen.id == old.manifest.id && old.end.stamp() <= seen.end);
    }
    // Release 0.3 has recorded no ancestry. A successor begins after its predecessor in both time and revision.
    let first = new.bases.first().map(|base| base.moment);
    first.is_some_and(|first| first.time_ms > old.end.time_ms && first.revision >= old.end.revision)
}
