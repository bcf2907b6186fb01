//! The state of the cluster at one moment: a base, and the changes from there.
//!
//! [`Replay::open`] downloads and checks the segments first, because a new store must know its last revision before its
//! first row. They wait in a temporary file. The base is read only once, as it arrives.

mod cursor;
mod superseded;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufReader, BufWriter, Seek, Write};

use futures_util::StreamExt;
use quorate_stream::Reporter;
use quorate_stream::tables::Tables;
use quorate_types::proto::quorate::{Ancestor, Ancestry, Changes, Checkpoint, Lease, LeaseTable, Row};
use tokio::runtime::Runtime;

use self::cursor::Cursor;
use self::superseded::Superseded;
use crate::catalog::Catalog;
use crate::clock::Window;
use crate::encryption::Identities;
use crate::headers::{Base, Moment, parse_lineage_name, segment_name};
use crate::{Error, Result, Target, object};

/// For a lease that was granted and revoked between two checkpoints.
const BRIEF_TTL_SECS: i64 = 60;
/// For a lease that was granted after the last checkpoint of the backup.
const UNKNOWN_TTL_SECS: i64 = 3600;

/// The base to begin with, and where to look for the target. `None` if the backup does not reach it.
///
/// A chosen moment may be the "last good moment" of an error, which counts on older bases. The latest state has no such
/// fallback, so that corruption never goes unnoticed.
fn find_start(catalog: &Catalog, target: Target) -> Result<Option<(&Base, Window)>> {
    let window = match target {
        Target::Time(time_ms) => catalog.window(time_ms)?,
        Target::Latest | Target::Revision(_) => Some(Window::ALL),
    };
    let Some(window) = window else { return Ok(None) };
    let mut bases = catalog
        .bases
        .iter()
        .rev()
        .filter(|base| cursor::precedes(base, target, window));
    let usable = bases
        .clone()
        .find(|base| target == Target::Latest || catalog.is_usable(base));
    Ok(usable.or(bases.next()).map(|base| (base, window)))
}

/// Repeats an attempt that has found its base corrupt, if there is an older one.
pub fn with_older_bases<T, E>(
    catalog: &Catalog,
    target: Target,
    reporter: &dyn Reporter,
    mut attempt: impl FnMut() -> Result<T, E>,
) -> Result<T, E> {
    let usable_base = || Some(find_start(catalog, target).ok()??.0).filter(|base| catalog.is_usable(base));
    loop {
        let base = usable_base();
        let done = attempt();
        match (base, usable_base()) {
            (Some(base), Some(older)) if done.is_err() && base != older => {
                reporter.note(&format!(
                    "warning: {} is corrupt or offline; using an older base",
                    base.data
                ));
            }
            _ => return done,
        }
    }
}

/// Why a replay reads no further segment.
#[derive(PartialEq)]
enum Stop {
    Target,
    Gap,
    End,
}

pub struct Replay<'a> {
    runtime: &'a Runtime,
    catalog: &'a Catalog,
    identities: &'a Identities,
    reporter: &'a dyn Reporter,
    base: &'a Base,
    /// The changes since the base. They may go past `moment`.
    changes: File,
    /// The last checkpoint, with the revision of the last row.
    pub moment: Moment,
    /// The leases of the next checkpoint, for rows after the last one.
    later_leases: Option<Vec<Lease>>,
    pub warning: Option<String>,
}

impl<'a> Replay<'a> {
    pub fn open(
        runtime: &'a Runtime,
        catalog: &'a Catalog,
        identities: &'a Identities,
        reporter: &'a dyn Reporter,
        target: Target,
    ) -> Result<Self> {
        if let (Target::Latest, Some(problem)) = (target, &catalog.latest_problem) {
            return Err(runtime.block_on(catalog.with_last_good(Error::corrupt(problem))));
        }
        let Some((base, window)) = find_start(catalog, target)? else {
            return Err(runtime.block_on(out_of_range(catalog, target)));
        };
        let mut replay = Self {
            runtime,
            catalog,
            identities,
            reporter,
            base,
            changes: tempfile::tempfile().map_err(Error::temporary_file)?,
            moment: base.moment,
            later_leases: None,
            warning: None,
        };
        let mut cursor = Cursor::new(base, target, window);
        let mut spool = BufWriter::new(&replay.changes);
        let downloaded = runtime.block_on(replay.download(&mut cursor, &mut spool));
        let last_good = format!("The last good moment is {}", cursor.moment);
        match downloaded {
            Ok(_) | Err(Error::Corrupt(_) | Error::Offline(_) | Error::WrongKey(_)) if cursor.has_reached_target() => {}
            Ok(Stop::End) if target == Target::Latest => {}
            Ok(_) if target == Target::Latest => {
                return Err(
                    Error::refused("the latest changes follow a gap, and have no base yet").followed_by(last_good)
                );
            }
            Ok(_) => return Err(runtime.block_on(out_of_range(catalog, target))),
            Err(error @ Error::Corrupt(_)) => return Err(error.followed_by(last_good)),
            Err(error) => return Err(error),
        }
        spool.into_inner().map_err(Error::temporary_file)?;
        replay.moment = cursor.moment;
        if let Target::Revision(revision) = target {
            replay.moment.revision = revision;
        }
        replay.warning = cursor.warning();
        replay.later_leases = cursor.next.map(|next| next.leases.unwrap_or_default().leases);
        Ok(replay)
    }

    async fn download(&self, cursor: &mut Cursor, spool: &mut impl Write) -> Result<Stop> {
        let first = self.base.first_segment;
        let last = self.catalog.last_segment();
        let mut segments = self.catalog.download_segments(first..=last);
        let mut frame = Vec::new();
        while let Some((number, downloaded)) = segments.next().await {
            let (segment, body) = downloaded?;
            if segment.chain != self.base.chain {
                return Ok(Stop::Gap);
            }
            let named = |error: Error| error.context(segment_name(number));
            let mut frames = self.catalog.frames(&body[..], self.identities).map_err(named)?;
            while let Some(changes) = object::read_frame(&mut frames).map_err(Error::corrupt).map_err(named)? {
                frame.clear();
                object::append_frame(&mut frame, &cursor.take(changes));
                spool.write_all(&frame).map_err(Error::temporary_file)?;
                if cursor.next.is_some() {
                    return Ok(Stop::Target);
                }
            }
            if cursor.moment.applied_index >= segment.moment.applied_index {
                cursor.end_segment(number, self.catalog.end_of(&segment));
            }
            self.reporter.progress("segments", number - first + 1, last - first + 1);
        }
        Ok(Stop::End)
    }

    /// Whether the backup has a later state, so that the same target gives the same state again.
    pub fn is_settled(&self) -> bool {
        self.later_leases.is_some()
    }

    /// Equal for all replays of one state.
    pub fn fingerprint(&self) -> u64 {
        let id = u64::from_str_radix(&self.catalog.manifest.id, 16).unwrap_or(0);
        id ^ self.moment.applied_index.rotate_left(32) ^ self.moment.revision.unsigned_abs()
    }

    /// Calls `each` with the rows in ascending order, and returns all tables whole. It leaves out many of the rows that
    /// a compaction at `compacted` would remove, so that a new member needs little more memory than the old one.
    pub fn read(&self, compacted: i64, each: &mut dyn FnMut(Row) -> Result<()>) -> Result<Checkpoint> {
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
        let read = self
            .catalog
            .read_base(self.runtime, self.base, self.identities, self.reporter, &mut apply);
        let read = read.and_then(|()| self.each_change(&mut apply));
        read.map_err(|error| self.runtime.block_on(self.catalog.with_last_good(error)))?;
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
            ancestry: Some(self.ancestry()),
            ..Checkpoint::default()
        })
    }

    /// Of a cluster that is restored from this replay.
    fn ancestry(&self) -> Ancestry {
        let own = self.catalog.name();
        let older = self
            .catalog
            .manifest
            .ancestors
            .iter()
            .map(|ancestor| (&ancestor.name, ancestor.revision));
        let ancestors = older
            .chain([(&own, self.moment.revision)])
            .filter_map(|(name, revision)| {
                let (cluster_id, lineage) = parse_lineage_name(name)?;
                Some(Ancestor {
                    cluster_id,
                    lineage,
                    revision,
                })
            });
        Ancestry {
            ancestors: ancestors.collect(),
            epochs: Vec::new(),
        }
    }

    fn each_change(&self, each: &mut dyn FnMut(Changes) -> Result<()>) -> Result<()> {
        (&self.changes).rewind().map_err(Error::temporary_file)?;
        let mut frames = BufReader::with_capacity(128 << 10, &self.changes);
        let first = self.base.moment.revision;
        let last = self.moment.revision;
        while let Some(mut changes) = object::read_frame(&mut frames).map_err(Error::temporary_file)? {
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

async fn out_of_range(catalog: &Catalog, target: Target) -> Error {
    let ranges = match catalog.all_ranges().await {
        Ok(ranges) => ranges,
        Err(error) => return error,
    };
    let ranges: Vec<_> = ranges
        .iter()
        .map(|range| format!("{} to {}", range.from, range.to))
        .collect();
    let error = Error::Refused(if ranges.is_empty() {
        format!(
            "the backup does not reach {target}: {} has no base yet",
            catalog.store.location
        )
    } else {
        format!(
            "the backup does not reach {target}. It covers {}",
            ranges.join(", and ")
        )
    });
    match catalog.offline_bases.len() {
        0 => error,
        count => error.followed_by(format!("{count} more bases are in an archive tier")),
    }
}
