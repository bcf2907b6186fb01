//! Records the revisions that no response names: those of abandoned writes, and those that an import skips.
//!
//! An abandoned write may be applied even after the proposer has dropped it, and then nothing tells which revision is
//! its own. So for a while the member records the keys of all revisions. It begins with those since the proposal,
//! because a caller can leave between the apply and the response.
//!
//! A revision that escapes the bounds below has no line, which readers notice.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_raft::ProposeError;
use quorate_store::Store;
use quorate_store::command::{Command, Outcome};
use quorate_store::event::{Event, EventBatch, EventKind};
use quorate_store::tables::v2::event::{Action, Change, NodeView};
use quorate_types::Error;
use quorate_types::proto::quorate::{Bump, replicate::Step};

use super::applied::OVERHEAD_BYTES;
use super::{Audit, Entry, Line};
use crate::activity::scope::without_token;

/// For how long revisions are recorded after a write was abandoned.
const WINDOW: Duration = Duration::from_secs(10);
/// A longer pause between two entries counts as this much, so that the window outlasts a loss of the quorum.
const PAUSE_MAX: Duration = Duration::from_millis(100);
/// For each API.
const RECENT_BYTES_MAX: usize = 1 << 20;

/// The latest revisions of one API.
#[derive(Default)]
pub struct Recent {
    /// With the memory that each keeps.
    unrecorded: VecDeque<(Applied, usize)>,
    bytes: usize,
    /// What was left of [`WINDOW`], and when.
    window: Option<(Duration, Instant)>,
    last: i64,
    /// The revisions before and after the latest gap.
    jump: (i64, i64),
}

pub enum Applied {
    V3(Arc<EventBatch>),
    V2(Change),
}

/// A command on its way through the log. It is abandoned if it is dropped before [`Self::end`].
pub struct Proposal<'a> {
    audit: &'a Audit,
    /// `None` after the end.
    command: Option<&'a Command>,
    /// Where the v3 and the v2 keys were before it.
    revision: i64,
    v2_index: i64,
}

impl Audit {
    pub fn proposal<'a>(&'a self, command: &'a Command, store: &Store) -> Proposal<'a> {
        let v2_index = match command {
            Command::Replicate(_) => store.v2(|keys| keys.index()) as i64,
            Command::V2Write(_) => self.recent_v2.lock().last,
            _ => 0,
        };
        Proposal {
            audit: self,
            command: Some(command),
            revision: store.revision().0,
            v2_index,
        }
    }

    pub fn v3_changed(&self, batches: &[Arc<EventBatch>]) {
        self.recent_v3
            .lock()
            .add(self, batches.iter().cloned().map(Applied::V3));
    }
}

impl Proposal<'_> {
    pub fn end(mut self, result: &Result<Outcome, ProposeError>) {
        match result.as_ref().map(|outcome| &outcome.result) {
            Err(ProposeError::Unknown | ProposeError::Stopped) | Ok(Err(Error::ResponseUnreadable)) => {}
            Err(_) | Ok(Err(_)) => self.command = None,
            Ok(Ok(_)) => {
                if let Some(Command::Replicate(replicate)) = self.command.take()
                    && let Some(Step::Bump(bump)) = &replicate.step
                {
                    self.bumped(bump);
                }
            }
        }
    }

    fn bumped(&self, bump: &Bump) {
        for (service, recent, before, target) in [
            ("KV", &self.audit.recent_v3, self.revision, bump.revision),
            ("v2", &self.audit.recent_v2, self.v2_index, bump.v2_index as i64),
        ] {
            let used = recent.lock().last_up_to(target).max(before);
            if used < target {
                self.audit
                    .write(&Entry::internal(Some(target)), [service, "Skipped"], |line| {
                        line.number("skipped", target - used);
                    });
            }
        }
    }
}

impl Drop for Proposal<'_> {
    fn drop(&mut self) {
        let audit = self.audit;
        match self.command {
            Some(Command::Put(_) | Command::DeleteRange(_) | Command::Txn(_)) => {
                audit.recent_v3.lock().record_after(audit, self.revision);
            }
            Some(Command::V2Write(_)) => audit.recent_v2.lock().record_after(audit, self.v2_index),
            _ => {}
        }
    }
}

impl Recent {
    /// Takes the revisions of one entry.
    pub fn add(&mut self, audit: &Audit, entry: impl Iterator<Item = Applied>) {
        let shorten = |(left, at): (Duration, Instant)| left.checked_sub(at.elapsed().min(PAUSE_MAX));
        self.window = self.window.and_then(shorten).map(|left| (left, Instant::now()));
        for applied in entry {
            let revision = applied.revision();
            if revision - 1 != self.last {
                self.jump = (self.last, revision);
            }
            self.last = revision;
            let bytes = applied.held_bytes();
            if self.window.is_some() {
                applied.record(audit, bytes);
            } else if bytes <= RECENT_BYTES_MAX {
                self.bytes += bytes;
                self.unrecorded.push_back((applied, bytes));
            }
        }
        while self.bytes > RECENT_BYTES_MAX
            && let Some((_, bytes)) = self.unrecorded.pop_front()
        {
            self.bytes -= bytes;
        }
    }

    fn record_after(&mut self, audit: &Audit, revision: i64) {
        self.window = Some((WINDOW, Instant::now()));
        let first = self
            .unrecorded
            .partition_point(|(applied, _)| applied.revision() <= revision);
        for (applied, bytes) in self.unrecorded.drain(first..) {
            self.bytes -= bytes;
            applied.record(audit, bytes);
        }
    }

    /// The highest revision up to `limit` that a change may have used.
    fn last_up_to(&self, limit: i64) -> i64 {
        let (before, after) = self.jump;
        limit.min(if limit < after { before } else { self.last })
    }
}

impl Applied {
    fn revision(&self) -> i64 {
        match self {
            Self::V3(batch) => batch.revision.0,
            Self::V2(change) => change.event.index as i64,
        }
    }

    fn held_bytes(&self) -> usize {
        let of_event = |event: &Event| match &event.kind {
            EventKind::Put { value, .. } => OVERHEAD_BYTES + event.key.len() + value.len(),
            EventKind::Delete => OVERHEAD_BYTES + event.key.len(),
        };
        let of_node = |node: &NodeView| node.path.len() + node.value.as_ref().map_or(0, |value| value.len());
        match self {
            Self::V3(batch) => batch.events.iter().map(of_event).sum(),
            Self::V2(Change { event, removed }) => {
                let nodes = event.before.iter().chain([&event.node]).map(of_node);
                let paths = removed.iter().map(|path| path.len());
                nodes.chain(paths).map(|bytes| OVERHEAD_BYTES + bytes).sum()
            }
        }
    }

    fn record(self, audit: &Audit, held_bytes: usize) {
        let (service, lines) = match &self {
            Self::V3(batch) => ("KV", batch.events.len()),
            Self::V2(change) if change.event.action == Action::Expire => return,
            Self::V2(change) => ("v2", change.removed.len().max(1)),
        };
        let revision = Some(self.revision());
        audit.write_series([service, "Applied"], revision, lines, held_bytes, move |line, nth| {
            self.describe(line, nth);
            line.number("more", (lines - 1 - nth) as i64);
        });
    }

    fn describe(&self, line: &mut Line<'_>, nth: usize) {
        match self {
            Self::V3(batch) => {
                line.text("key", &batch.events[nth].key);
                match batch.events[nth].kind {
                    EventKind::Put { lease, .. } => line.id("lease", lease as u64),
                    EventKind::Delete => line.number("deleted", 1),
                }
            }
            Self::V2(Change { event, removed }) => {
                line.text("key", without_token(removed.get(nth).unwrap_or(&event.node.path)));
                let is_deleted = matches!(event.action, Action::Delete | Action::CompareAndDelete);
                line.number("deleted", is_deleted.into());
            }
        }
    }
}
