//! The state of the cluster at one moment: a base, and the changes from there.
//!
//! [`Replay::open`] downloads and checks the segments first, because a new store must know its last revision before its
//! first row. They wait in a temporary file. The base is read only once, as it arrives.

mod superseded;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufReader, BufWriter, Seek, Write};

use anyhow::{Context, anyhow, bail};
use futures_util::{StreamExt, stream};
use quorate_stream::Reporter;
use quorate_stream::tables::Tables;
use quorate_stream::temporary_space;
use quorate_types::proto::quorate::{Changes, Checkpoint, Lease, LeaseTable, Row};
use tokio::runtime::Runtime;

use self::superseded::Superseded;
use crate::catalog::Catalog;
use crate::encryption::Identities;
use crate::headers::{Base, Moment, format_time, segment_name};
use crate::object::{self, WrongKey};
use crate::store::StoreFailed;
use crate::verify::PARALLEL_DOWNLOADS;

/// A member sends a checkpoint at least once a second. After a longer pause, the backup was not running.
const CHECKPOINT_PAUSE_MAX_MS: i64 = 2000;
/// For a lease that was granted and revoked between two checkpoints.
const BRIEF_TTL_SECS: i64 = 60;
/// For a lease that was granted after the last checkpoint of the backup.
const UNKNOWN_TTL_SECS: i64 = 3600;

#[derive(Clone, Copy, Debug)]
pub enum Target {
    Latest,
    /// Unix time in milliseconds.
    Time(i64),
    Revision(i64),
}

impl Target {
    pub(crate) fn follows(self, base: &Base) -> bool {
        match self {
            Self::Latest => true,
            Self::Time(time_ms) => base.moment.time_ms <= time_ms,
            Self::Revision(revision) => base.moment.revision <= revision,
        }
    }

    /// A chosen moment may be the "last good moment" of an error, which counts on older bases. The latest state has no
    /// such fallback, so that damage never goes unnoticed.
    fn usable_base<'a>(self, catalog: &'a Catalog<'_>) -> Option<&'a Base> {
        let mut bases = catalog.bases.iter().filter(|_| !matches!(self, Self::Latest));
        bases.rfind(|base| self.follows(base) && catalog.is_usable(base))
    }
}

/// Repeats an attempt that has found its base damaged, if there is an older one.
pub fn with_older_bases<T>(
    catalog: &Catalog<'_>,
    target: Target,
    reporter: &dyn Reporter,
    mut attempt: impl FnMut() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    loop {
        let base = target.usable_base(catalog);
        let done = attempt();
        match (base, target.usable_base(catalog)) {
            (Some(base), Some(older)) if done.is_err() && base != older => {
                reporter.note(&format!("warning: {} is corrupt; using an older base", base.data));
            }
            _ => return done,
        }
    }
}

pub struct Replay<'a> {
    runtime: &'a Runtime,
    catalog: &'a Catalog<'a>,
    identities: &'a Identities,
    reporter: &'a dyn Reporter,
    base: &'a Base,
    /// The changes since the base. They may go past `moment`.
    changes: File,
    /// The last checkpoint, with the revision of the last row.
    pub moment: Moment,
    /// The leases of the next checkpoint, for rows after the last one.
    later_leases: Option<Vec<Lease>>,
    pub warnings: Vec<String>,
}

impl<'a> Replay<'a> {
    pub fn open(
        runtime: &'a Runtime,
        catalog: &'a Catalog<'a>,
        identities: &'a Identities,
        reporter: &'a dyn Reporter,
        target: Target,
    ) -> anyhow::Result<Self> {
        if let (Target::Latest, Some(problem)) = (target, &catalog.latest_problem) {
            return Err(runtime.block_on(catalog.with_last_good(anyhow!("{problem}"), &|_| false)));
        }
        let newest = catalog.bases.iter().rfind(|base| target.follows(base));
        let base = target.usable_base(catalog).or(newest);
        let Some(base) = base else {
            return Err(runtime.block_on(out_of_range(catalog, target)));
        };
        let mut replay = Self {
            runtime,
            catalog,
            identities,
            reporter,
            base,
            changes: tempfile::tempfile().with_context(temporary_space)?,
            moment: base.moment,
            later_leases: None,
            warnings: Vec::new(),
        };
        replay.download(target)?;
        Ok(replay)
    }

    fn download(&mut self, target: Target) -> anyhow::Result<()> {
        let runtime = self.runtime;
        let catalog = self.catalog;
        let base = self.base;
        let first = base.first_segment;
        let last = catalog.last_segment();
        let mut segments = stream::iter(first..=last)
            .map(|number| catalog.segment(number))
            .buffered(PARALLEL_DOWNLOADS);
        let mut cursor = Cursor {
            target,
            moment: base.moment,
            revision: base.moment.revision,
            next: None,
        };
        let mut spool = BufWriter::new(self.changes.try_clone()?);
        let mut frame = Vec::new();
        let mut has_gap = false;
        for number in first..=last {
            let mut read = || {
                let (segment, body) = runtime.block_on(segments.next()).context("a download has vanished")??;
                has_gap = segment.chain != base.chain;
                if has_gap {
                    return Ok(());
                }
                let mut frames = catalog
                    .frames(&body[..], self.identities)
                    .with_context(|| segment_name(number))?;
                while cursor.next.is_none()
                    && let Some(changes) = object::read_frame(&mut frames)?
                {
                    frame.clear();
                    object::append_frame(&mut frame, &cursor.take(changes));
                    spool.write_all(&frame).with_context(temporary_space)?;
                }
                if cursor.next.is_none() && cursor.moment.applied_index >= segment.moment.applied_index {
                    cursor.moment = cursor.moment.later(catalog.end_of(&segment));
                }
                anyhow::Ok(())
            };
            match read() {
                Ok(()) => {}
                Err(error) if error.is::<StoreFailed>() => return Err(error),
                Err(_) if cursor.has_reached_target() => break,
                Err(error) if error.is::<WrongKey>() => {
                    return Err(runtime.block_on(catalog.with_last_good(error, &|_| false)));
                }
                Err(error) => bail!("{error:#}. The last good moment is {}", cursor.moment),
            }
            self.reporter.progress("segments", number - first + 1, last - first + 1);
            if has_gap || cursor.next.is_some() {
                break;
            }
        }
        spool.flush().with_context(temporary_space)?;
        self.moment = cursor.moment;
        match (target, &cursor.next) {
            (Target::Latest, _) if has_gap => {
                bail!(
                    "the latest changes follow a gap, and have no base yet. The last good moment is {}",
                    cursor.moment
                )
            }
            (Target::Latest, _) => {}
            (Target::Time(time_ms), Some(next)) if time_ms > cursor.moment.time_ms + CHECKPOINT_PAUSE_MAX_MS => {
                self.warnings.push(format!(
                    "the backup knows no times between {} and {}, so it uses the former. --revision reaches the writes in between",
                    cursor.moment,
                    Moment::of(next)
                ));
            }
            (Target::Time(_), Some(_)) => {}
            _ if !cursor.has_reached_target() => return Err(runtime.block_on(out_of_range(catalog, target))),
            (Target::Time(_), None) => {}
            (Target::Revision(revision), next) => {
                let is_soon = |next: &Checkpoint| next.time_ms <= cursor.moment.time_ms + CHECKPOINT_PAUSE_MAX_MS;
                if revision > cursor.moment.revision && !next.as_ref().is_some_and(is_soon) {
                    self.warnings.push(format!(
                        "the v3 keys are those of revision {revision}, but leases, users and v2 data are those of {}, \
                         because the backup was behind",
                        cursor.moment
                    ));
                }
                self.moment.revision = revision;
            }
        }
        self.later_leases = cursor.next.map(|next| next.leases.unwrap_or_default().leases);
        Ok(())
    }

    /// Equal for all replays of one state.
    pub fn fingerprint(&self) -> u64 {
        let id = u64::from_str_radix(&self.catalog.manifest.id, 16).unwrap_or(0);
        id ^ self.moment.applied_index.rotate_left(32) ^ self.moment.revision.unsigned_abs()
    }

    /// Calls `each` with the rows in ascending order, and returns all tables whole. It leaves out many of the rows that
    /// a compaction at `compacted` would remove, so that a new member needs little more memory than the old one.
    pub fn read(&self, compacted: i64, each: &mut dyn FnMut(Row) -> anyhow::Result<()>) -> anyhow::Result<Checkpoint> {
        let mut superseded = Superseded::new(compacted);
        if compacted > self.base.moment.revision {
            self.each_change(&mut |changes| {
                changes.rows.iter().for_each(|row| superseded.note(row));
                Ok(())
            })?;
        }
        let mut tables = Tables::default();
        let mut unknown_leases = BTreeMap::new();
        let unknown_ttl_secs = self.later_leases.as_ref().map_or(UNKNOWN_TTL_SECS, |_| BRIEF_TTL_SECS);
        let mut revision = 0;
        let mut apply = |changes: Changes| {
            for row in changes.rows {
                revision = row.revision;
                unknown_leases.extend((row.lease != 0).then_some((row.lease, unknown_ttl_secs)));
                if !superseded.contains(&row) {
                    each(row)?;
                }
            }
            if let Some(checkpoint) = changes.checkpoint {
                tables.apply(&checkpoint);
                // The writer may repeat a checkpoint after later rows.
                if checkpoint.revision >= revision {
                    unknown_leases.clear();
                }
            }
            Ok(())
        };
        let read = self.catalog.read_base(
            self.runtime,
            self.base,
            Some(self.identities),
            self.reporter,
            &mut apply,
        );
        let read = read.and_then(|()| self.each_change(&mut apply));
        read.map_err(|error| self.explain(error))?;
        for lease in self.later_leases.iter().flatten().filter(|lease| !lease.is_revoked) {
            unknown_leases
                .entry(lease.id)
                .and_modify(|ttl_secs| *ttl_secs = lease.ttl_secs);
        }
        for (id, ttl_secs) in unknown_leases {
            tables.leases.entry(id).or_insert(Lease {
                id,
                ttl_secs,
                ..Lease::default()
            });
        }
        Ok(Checkpoint {
            leases: Some(LeaseTable {
                is_whole: true,
                leases: tables.leases.into_values().collect(),
            }),
            users: Some(tables.users.whole()),
            v2_users: Some(tables.v2_users.whole()),
            v2_keys: Some(tables.v2_keys.whole()),
            ..Checkpoint::default()
        })
    }

    fn explain(&self, error: anyhow::Error) -> anyhow::Error {
        if error.is::<StoreFailed>() {
            error
        } else {
            self.runtime.block_on(self.catalog.with_last_good(error, &|_| false))
        }
    }

    fn each_change(&self, each: &mut dyn FnMut(Changes) -> anyhow::Result<()>) -> anyhow::Result<()> {
        (&self.changes).rewind()?;
        let mut frames = BufReader::with_capacity(128 << 10, &self.changes);
        let first = self.base.moment.revision;
        let last = self.moment.revision;
        while let Some(mut changes) = object::read_frame(&mut frames)? {
            changes.rows.retain(|row| row.revision <= last);
            if let Some(row) = changes.rows.last() {
                self.reporter
                    .progress("revisions", row.revision.abs_diff(first), last.abs_diff(first));
            }
            each(changes)?;
        }
        Ok(())
    }
}

/// Finds the target among the changes.
struct Cursor {
    target: Target,
    /// The last checkpoint that is not past the target.
    moment: Moment,
    /// Of the last row.
    revision: i64,
    /// The first checkpoint past the target.
    next: Option<Checkpoint>,
}

impl Cursor {
    /// Removes what the base has already, and a checkpoint past the target.
    fn take(&mut self, mut changes: Changes) -> Changes {
        changes.rows.retain(|row| row.revision > self.revision);
        self.revision = changes.rows.last().map_or(self.revision, |row| row.revision);
        // A checkpoint of the same entry changes nothing, but may be later.
        changes
            .checkpoint
            .take_if(|checkpoint| checkpoint.applied_index < self.moment.applied_index);
        self.next = changes.checkpoint.take_if(|checkpoint| match self.target {
            Target::Latest => false,
            Target::Time(time_ms) => {
                checkpoint.changed_ms > time_ms && checkpoint.applied_index > self.moment.applied_index
            }
            Target::Revision(revision) => checkpoint.revision > revision,
        });
        if let Some(checkpoint) = &changes.checkpoint {
            self.moment = self.moment.later(Moment::of(checkpoint));
        }
        changes
    }

    fn has_reached_target(&self) -> bool {
        match self.target {
            Target::Latest => false,
            Target::Time(time_ms) => self.moment.time_ms >= time_ms,
            Target::Revision(revision) => self.revision.max(self.moment.revision) >= revision,
        }
    }
}

async fn out_of_range(catalog: &Catalog<'_>, target: Target) -> anyhow::Error {
    let wanted = match target {
        Target::Latest => return anyhow!("{} has no base yet", catalog.store.location),
        Target::Time(time_ms) => format_time(time_ms),
        Target::Revision(revision) => format!("revision {revision}"),
    };
    let ranges = catalog.ranges().await.unwrap_or_default();
    let ranges: Vec<_> = ranges
        .iter()
        .map(|range| format!("{} to {}", range.from, range.to))
        .collect();
    if ranges.is_empty() {
        anyhow!("the backup does not reach {wanted}: it has no base yet")
    } else {
        anyhow!(
            "the backup does not reach {wanted}. It covers {}",
            ranges.join(", and ")
        )
    }
}
