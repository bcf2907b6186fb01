//! Finds the target among the bases and changes of a backup.

use quorate_types::proto::quorate::{Changes, Checkpoint};

use crate::Target;
use crate::clock::{Window, is_seamless};
use crate::headers::{Base, Moment};

/// Whether a replay from this base can reach the target.
pub fn precedes(base: &Base, target: Target, window: Window) -> bool {
    let index = base.moment.applied_index;
    match target {
        Target::Latest => true,
        // A base of the window's last index may have been taken after the jump.
        Target::Time(time_ms) => {
            index <= window.first_index || index < window.last_index && base.moment.time_ms <= time_ms
        }
        Target::Revision(revision) => base.moment.revision <= revision,
    }
}

pub struct Cursor {
    target: Target,
    window: Window,
    /// The last checkpoint that is not past the target.
    pub moment: Moment,
    /// Of the last row.
    revision: i64,
    /// The last segment that was read to its end.
    segment: u64,
    /// The first checkpoint past the target.
    pub next: Option<Checkpoint>,
}

impl Cursor {
    pub fn new(base: &Base, target: Target, window: Window) -> Self {
        Self {
            target,
            window,
            moment: base.moment,
            revision: base.moment.revision,
            segment: base.first_segment - 1,
            next: None,
        }
    }

    /// Removes what the base has already, and a checkpoint past the target.
    pub fn take(&mut self, mut changes: Changes) -> Changes {
        changes.rows.retain(|row| row.revision > self.revision);
        self.revision = changes.rows.last().map_or(self.revision, |row| row.revision);
        // A checkpoint of the same entry changes nothing, but may be later.
        changes
            .checkpoint
            .take_if(|checkpoint| checkpoint.applied_index < self.moment.applied_index);
        self.next = changes.checkpoint.take_if(|checkpoint| self.is_past_target(checkpoint));
        if let Some(checkpoint) = &changes.checkpoint {
            self.advance(Moment::of(checkpoint));
        }
        changes
    }

    fn is_past_target(&self, checkpoint: &Checkpoint) -> bool {
        let index = checkpoint.applied_index;
        match self.target {
            Target::Latest => false,
            Target::Time(_) if index <= self.moment.applied_index.max(self.window.first_index) => false,
            Target::Time(time_ms) => checkpoint.changed_ms > time_ms || index > self.window.last_index,
            Target::Revision(revision) => checkpoint.revision > revision,
        }
    }

    fn advance(&mut self, moment: Moment) {
        // A time from before the window may be the later one by its number.
        let enters_window =
            self.segment < self.window.first_segment && moment.applied_index >= self.moment.applied_index;
        self.moment = if enters_window {
            moment
        } else {
            self.moment.later(moment)
        };
    }

    pub fn end_segment(&mut self, number: u64, end: Moment) {
        self.advance(end);
        self.segment = number;
    }

    pub fn has_reached_target(&self) -> bool {
        match self.target {
            _ if self.next.is_some() => true,
            Target::Latest => false,
            Target::Time(time_ms) => self.segment >= self.window.first_segment && self.moment.time_ms >= time_ms,
            Target::Revision(revision) => self.revision.max(self.moment.revision) >= revision,
        }
    }

    /// Says how the state differs from the target, if the backup was not following the cluster then.
    pub fn warning(&self) -> Option<String> {
        let moment = self.moment;
        match (self.target, &self.next) {
            (_, Some(next)) if is_seamless(moment.time_ms, next) => None,
            (Target::Time(time_ms), Some(next)) if time_ms > moment.time_ms => Some(format!(
                "the backup knows no times between {moment} and {}, so it uses the former. --revision reaches the writes in between",
                Moment::of(next)
            )),
            (Target::Revision(revision), _) if revision > moment.revision => Some(format!(
                "the v3 keys are those of revision {revision}, but leases, users and v2 data are those of {moment}, \
                 because the backup was behind"
            )),
            _ => None,
        }
    }
}
