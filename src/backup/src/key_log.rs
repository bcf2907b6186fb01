//! Lists when the v3 keys below a prefix have changed. It reads only the segments, because the rows of a base have no times.

use std::collections::VecDeque;

use futures_util::StreamExt;
use quorate_stream::Reporter;
use quorate_types::proto::quorate::{Changes, Checkpoint};
use tokio::runtime::Runtime;

use crate::catalog::Catalog;
use crate::clock::is_seamless;
use crate::encryption::Identities;
use crate::headers::{Moment, segment_name};
use crate::{Error, Result, object};

#[derive(Debug)]
pub struct KeyChange {
    pub revision: i64,
    /// That of the next checkpoint. `None` if the backup was not following the cluster.
    pub time_ms: Option<i64>,
    pub key: Vec<u8>,
    pub is_deletion: bool,
}

#[derive(Debug)]
pub enum Entry {
    /// The entries that follow have all changes after this moment. Each later one follows a gap.
    Start(Moment),
    Change(KeyChange),
}

/// Calls `each` in the order of the revisions. After an error, the entries so far are still right. The catalog must have all bases.
pub fn read(
    runtime: &Runtime,
    catalog: &Catalog,
    identities: &Identities,
    reporter: &dyn Reporter,
    prefix: &[u8],
    each: &mut dyn FnMut(Entry),
) -> Result<()> {
    let Some(oldest) = catalog.bases.first() else {
        return Err(Error::refused(format!("{} has no base yet", catalog.store.location)));
    };
    let first = oldest.first_segment;
    let last = catalog.last_segment();
    let mut chain = oldest.chain;
    let mut log = Log::after(oldest.moment, prefix, each);
    let mut segments = catalog.download_segments(first..=last);
    while let Some((number, downloaded)) = runtime.block_on(segments.next()) {
        let (segment, body) = downloaded?;
        if segment.chain != chain {
            chain = segment.chain;
            // A chain without a base tells a moment only at the end of its first segment.
            let base = catalog.bases.iter().find(|base| base.chain == chain);
            log.start(base.map_or(segment.moment, |base| base.moment));
        }
        let named = |error: Error| error.context(segment_name(number));
        let mut frames = catalog.frames(&body[..], identities).map_err(named)?;
        while let Some(changes) = object::read_frame(&mut frames).map_err(Error::corrupt).map_err(named)? {
            log.take(&changes);
        }
        reporter.progress("segments", number - first + 1, last - first + 1);
    }
    log.flush(i64::MAX, None);
    catalog
        .latest_problem
        .as_ref()
        .map_or(Ok(()), |problem| Err(Error::corrupt(problem)))
}

struct Log<'a> {
    prefix: &'a [u8],
    each: &'a mut dyn FnMut(Entry),
    /// The segments of a chain overlap with its base.
    start_revision: i64,
    /// Of the last checkpoint.
    time_ms: i64,
    /// The changes that wait for a checkpoint.
    undated: VecDeque<KeyChange>,
}

impl<'a> Log<'a> {
    fn after(moment: Moment, prefix: &'a [u8], each: &'a mut dyn FnMut(Entry)) -> Self {
        each(Entry::Start(moment));
        Self {
            prefix,
            each,
            start_revision: moment.revision,
            time_ms: moment.time_ms,
            undated: VecDeque::new(),
        }
    }

    fn start(&mut self, moment: Moment) {
        self.flush(i64::MAX, None);
        (self.each)(Entry::Start(moment));
        self.start_revision = moment.revision;
        self.time_ms = moment.time_ms;
    }

    fn take(&mut self, changes: &Changes) {
        let rows = changes.rows.iter();
        let rows = rows.filter(|row| row.revision > self.start_revision && row.key.starts_with(self.prefix));
        self.undated.extend(rows.map(|row| KeyChange {
            revision: row.revision,
            time_ms: None,
            // A copy, because the key shares its memory with all values of the frame.
            key: row.key.to_vec(),
            is_deletion: row.version == 0,
        }));
        if let Some(checkpoint) = &changes.checkpoint {
            self.date(checkpoint);
        }
    }

    fn date(&mut self, checkpoint: &Checkpoint) {
        let time_ms = is_seamless(self.time_ms, checkpoint).then_some(checkpoint.changed_ms);
        self.flush(checkpoint.revision, time_ms);
        self.time_ms = checkpoint.time_ms;
    }

    fn flush(&mut self, revision: i64, time_ms: Option<i64>) {
        while let Some(change) = self.undated.pop_front_if(|change| change.revision <= revision) {
            (self.each)(Entry::Change(KeyChange { time_ms, ..change }));
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_types::proto::quorate::Row;

    use super::*;

    #[test]
    fn a_change_has_the_time_of_its_checkpoint_unless_that_follows_a_pause() {
        let mut times = Vec::new();
        let mut note = |entry| {
            if let Entry::Change(change) = entry {
                times.push((change.revision, change.time_ms));
            }
        };
        let mut log = Log::after(Moment::default(), b"", &mut note);
        // The writer repeats the checkpoint of revision 1 after a later row.
        for (row, revision, changed_ms) in [(1, 1, 500), (2, 1, 500), (3, 3, 900), (4, 4, 9000)] {
            let row = Row {
                revision: row,
                ..Row::default()
            };
            let checkpoint = Some(Checkpoint {
                revision,
                changed_ms,
                time_ms: changed_ms + 50,
                ..Checkpoint::default()
            });
            let rows = vec![row];
            log.take(&Changes { rows, checkpoint });
        }
        assert_eq!(times, [(1, Some(500)), (2, Some(900)), (3, Some(900)), (4, None)]);
    }
}
