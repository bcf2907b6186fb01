//! The moments that can be restored from a catalog of [`Depth::All`](super::Depth::All).

use super::Catalog;
use crate::headers::{Moment, segment_name};
use crate::{Error, Result};

/// Every moment in between can be restored.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Range {
    pub from: Moment,
    pub to: Moment,
}

impl Catalog {
    /// The problems that show in a listing, or that a writer has found. Call it before [`Catalog::ranges`].
    pub async fn known_problems(&self) -> Result<Vec<String>> {
        let mut problems = self.problems.clone();
        let reported: Vec<_> = self.bases.iter().filter_map(|base| base.corrupt.as_ref()).collect();
        let mut add = |checked| match checked {
            Err(Error::Corrupt(problem)) => {
                problems.push(problem);
                Ok(())
            }
            Err(Error::Offline(_)) => Ok(()),
            other => other,
        };
        for base in &self.bases {
            // A reported object is read, because it may have been repaired since.
            if reported.contains(&&base.data) {
                add(self.check_base(base).await)?;
            } else {
                add(self.check_size(base).map(drop))?;
            }
        }
        let first = self.bases.first().map_or(u64::MAX, |base| base.first_segment);
        let numbers = reported.iter().filter_map(|name| name.rsplit('/').next()?.parse().ok());
        for number in numbers.filter(|number| *number >= first && self.segments.contains_key(number)) {
            add(self.segment(number).await.map(drop))?;
        }
        let mut missing = (first..=self.last_segment()).filter(|number| !self.segments.contains_key(number));
        problems.extend(missing.next().map(|number| match missing.count() {
            0 => format!("{} is missing", segment_name(number)),
            more => format!("{} and {more} later segments are missing", segment_name(number)),
        }));
        Ok(problems)
    }

    /// Oldest first. Reads only the last segment of each.
    pub async fn ranges(&self) -> Result<Vec<Range>> {
        let is_usable = |number: &u64| {
            self.segments.contains_key(number) && !self.corrupt.borrow().contains(&segment_name(*number))
        };
        let mut ranges = Vec::<Range>::new();
        let mut covered = 0;
        for base in self.bases.iter().filter(|base| self.is_usable(base)) {
            let contains_base =
                |range: &&mut Range| base.first_segment <= covered && base.moment.revision <= range.to.revision;
            if let Some(range) = ranges.last_mut().filter(contains_base) {
                range.to = self.manifest.later(base.moment, range.to);
                continue;
            }
            let mut to = base.moment;
            covered = base.first_segment - 1 + (base.first_segment..).take_while(is_usable).count() as u64;
            while covered >= base.first_segment {
                match self.segment(covered).await {
                    Ok((segment, _)) if segment.chain == base.chain => {
                        to = self.manifest.later(to, self.end_of(&segment));
                        break;
                    }
                    Ok((segment, _)) => covered = segment.chain.min(covered) - 1,
                    Err(Error::Corrupt(_) | Error::Offline(_)) => covered -= 1,
                    Err(error) => return Err(error),
                }
            }
            ranges.push(Range { from: base.moment, to });
        }
        Ok(ranges)
    }

    /// [`Catalog::ranges`] from a new listing, for a catalog of any depth.
    pub async fn all_ranges(&self) -> Result<Vec<Range>> {
        let catalog = self.read_again().await?;
        catalog.known_problems().await?;
        catalog.ranges().await
    }

    /// Adds the last moment that can be restored to an error about a corrupt object.
    pub async fn with_last_good(&self, error: Error) -> Error {
        let Error::Corrupt(_) = error else { return error };
        match self.all_ranges().await.as_deref() {
            Ok([.., last]) => error.followed_by(format!("The last good moment is {}", last.to)),
            Ok([]) => error.followed_by("The backup has no good moment"),
            Err(_) => error,
        }
    }
}
