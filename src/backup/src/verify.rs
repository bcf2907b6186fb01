//! Reads every object that a restore may need.

use futures_util::StreamExt;
use quorate_stream::Reporter;
use quorate_types::proto::quorate::Changes;
use tokio::runtime::Runtime;

use crate::catalog::Catalog;
use crate::encryption::Identities;
use crate::headers::{Segment, base_name, segment_name};
use crate::{Error, Result, object};

const PROBLEMS_SHOWN: usize = 5;

/// Without `identities`, only the checksums are checked. The catalog must have all bases.
pub fn verify(
    runtime: &Runtime,
    catalog: &Catalog,
    identities: Option<&Identities>,
    reporter: &dyn Reporter,
) -> Result<()> {
    let mut problems = catalog.problems.clone();
    let mut lacks_key = false;
    let mut offline = catalog.offline_bases.len();
    if catalog.offline_bases.contains(&catalog.last_base) {
        problems.push(format!("{} is in an archive tier", base_name(catalog.last_base)));
    }
    // `number` is that of the segment, or of the base's first segment.
    let mut report = |error, number| {
        lacks_key |= matches!(error, Error::WrongKey(_));
        match error {
            Error::Offline(_) if number < catalog.last_base => offline += 1,
            Error::Corrupt(problem) | Error::Offline(problem) | Error::WrongKey(problem) => problems.push(problem),
            _ => return Err(error),
        }
        Ok(())
    };
    for base in &catalog.bases {
        let mut order = Order::default();
        let mut check = |changes| order.check(&changes).map_err(|error| error.context(&base.data));
        let read = match identities {
            Some(identities) => catalog.read_base(runtime, base, identities, reporter, &mut check),
            None => runtime.block_on(catalog.check_base(base)),
        };
        read.or_else(|error| report(error, base.first_segment))?;
    }
    let first = catalog.bases.first().map_or(u64::MAX, |base| base.first_segment);
    let last = catalog.last_segment();
    let mut segments = catalog.download_segments(first..=last);
    let mut previous: Option<Segment> = None;
    while let Some((number, downloaded)) = runtime.block_on(segments.next()) {
        let name = segment_name(number);
        let checked = downloaded.and_then(|(segment, body)| {
            let before = previous
                .replace(segment.clone())
                .filter(|before| before.chain == segment.chain);
            let mut order = Order(before.map_or(0, |before| before.revision), u32::MAX);
            let Some(identities) = identities else { return Ok(()) };
            let decoded = catalog.frames(&body[..], identities).and_then(|mut frames| {
                while let Some(changes) = object::read_frame(&mut frames).map_err(Error::corrupt)? {
                    order.check(&changes)?;
                }
                Ok(())
            });
            decoded.map_err(|error| error.context(&name))
        });
        checked
            .inspect_err(|error| catalog.remember(&name, error))
            .or_else(|error| report(error, number))?;
        reporter.progress("segments", number - first + 1, last - first + 1);
    }
    if offline > 0 {
        reporter.note(&format!(
            "warning: {offline} old objects are in an archive tier, and were not checked"
        ));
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
    let text = problems.join("; ") + &more;
    if lacks_key {
        return Err(Error::WrongKey(text));
    }
    let error = runtime.block_on(catalog.with_last_good(Error::Corrupt(text)));
    Err(error.followed_by("`backup run` takes a new base if the latest state needs one"))
}

/// The revision and position of the last row.
#[derive(Default)]
struct Order(i64, u32);

impl Order {
    fn check(&mut self, changes: &Changes) -> Result<()> {
        for row in &changes.rows {
            if (row.revision, row.sub) <= (self.0, self.1) {
                return Err(Error::Corrupt(format!("revision {} is out of order", row.revision)));
            }
            *self = Self(row.revision, row.sub);
        }
        Ok(())
    }
}
