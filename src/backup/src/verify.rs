//! Reads every object that a restore may need.

use std::collections::BTreeSet;

use anyhow::{Context, anyhow, ensure};
use futures_util::{StreamExt, stream};
use quorate_stream::Reporter;
use quorate_types::proto::quorate::Changes;
use tokio::runtime::Runtime;

use crate::catalog::Catalog;
use crate::encryption::Identities;
use crate::headers::{Segment, segment_name};
use crate::object::{self, WrongKey};
use crate::store::StoreFailed;

/// Segments that are downloaded at a time.
pub(crate) const PARALLEL_DOWNLOADS: usize = 4;
const PROBLEMS_SHOWN: usize = 5;

/// Without `identities`, only the checksums are checked.
pub fn verify(
    runtime: &Runtime,
    catalog: &Catalog<'_>,
    identities: Option<&Identities>,
    reporter: &dyn Reporter,
) -> anyhow::Result<()> {
    let mut problems = catalog.problems.clone();
    let mut damaged = BTreeSet::new();
    let mut report = |name: String, error: anyhow::Error| {
        if error.is::<StoreFailed>() {
            return Err(error);
        }
        problems.push(format!("{error:#}"));
        damaged.extend((!error.is::<WrongKey>()).then_some(name));
        Ok(())
    };
    for base in &catalog.bases {
        let mut order = Order::default();
        let read = catalog.read_base(runtime, base, identities, reporter, &mut |changes| {
            order.check(&changes)
        });
        read.or_else(|error| report(base.data.clone(), error))?;
    }
    let first = catalog.bases.first().map_or(u64::MAX, |base| base.first_segment);
    let last = catalog.last_segment();
    let mut segments = stream::iter(first..=last)
        .map(|number| catalog.segment(number))
        .buffered(PARALLEL_DOWNLOADS);
    let mut previous: Option<Segment> = None;
    for number in first..=last {
        let mut check = || {
            let (segment, body) = runtime.block_on(segments.next()).context("a download has vanished")??;
            let before = previous
                .replace(segment.clone())
                .filter(|before| before.chain == segment.chain);
            let mut order = Order(before.map_or(0, |before| before.revision), u32::MAX);
            let Some(identities) = identities else { return Ok(()) };
            let mut decode = || {
                let mut frames = catalog.frames(&body[..], identities)?;
                while let Some(changes) = object::read_frame(&mut frames)? {
                    order.check(&changes)?;
                }
                anyhow::Ok(())
            };
            decode().with_context(|| segment_name(number))
        };
        check().or_else(|error| report(segment_name(number), error))?;
        reporter.progress("segments", number - first + 1, last - first + 1);
    }
    // The segments of a chain are of no use before it has a base.
    if let Some(segment) = previous.filter(|segment| catalog.bases.last().is_none_or(|base| base.chain < segment.chain))
    {
        problems.push(format!(
            "{} follows a gap, and has no base yet",
            segment_name(segment.chain)
        ));
    }
    problems.extend(catalog.bases.is_empty().then(|| "there is no base".to_owned()));
    let more = match problems.len() {
        0 => return Ok(()),
        1..=PROBLEMS_SHOWN => String::new(),
        count => format!("; and {} more problems", count - PROBLEMS_SHOWN),
    };
    problems.truncate(PROBLEMS_SHOWN);
    let error = anyhow!("{}{more}", problems.join("; "));
    Err(runtime.block_on(catalog.with_last_good(error, &|name| damaged.contains(name))))
}

/// The revision and position of the last row.
#[derive(Default)]
struct Order(i64, u32);

impl Order {
    fn check(&mut self, changes: &Changes) -> anyhow::Result<()> {
        for row in &changes.rows {
            ensure!(
                (row.revision, row.sub) > (self.0, self.1),
                "revision {} is out of order",
                row.revision
            );
            *self = Self(row.revision, row.sub);
        }
        Ok(())
    }
}
