//! When a batch of this member has passed each stage of the write path. Only monitoring reads these times.
//!
//! ```text
//! queued ── queue ──► sent ── forwarding ──► appended ── sync ──► synced ── quorum, apply ──► applied
//! ```
//!
//! If a quorum of other members syncs first, the batch is applied without this member's sync, and that stage is empty.
//!
//! The commands of a batch share one record, so a command costs no reading of the clock.

use parking_lot::Mutex;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Runs only while the state machine applies an entry.
#[derive(Default)]
pub struct ApplyClock(Mutex<ApplyTime>);

#[derive(Default)]
struct ApplyTime {
    finished: Duration,
    running_since: Option<Instant>,
}

impl ApplyClock {
    pub fn start(&self, now: Instant) {
        self.0.lock().running_since = Some(now);
    }

    pub fn stop(&self, now: Instant) {
        let mut time = self.0.lock();
        if let Some(since) = time.running_since.take() {
            time.finished += now - since;
        }
    }

    fn read(&self, now: Instant) -> Duration {
        let time = self.0.lock();
        time.finished + time.running_since.map_or(Duration::ZERO, |since| now - since)
    }
}

/// The progress of one batch. A batch that is sent again keeps its first times.
pub struct Progress {
    apply_clock: Arc<ApplyClock>,
    marks: Mutex<Marks>,
}

#[derive(Clone, Copy, Default)]
struct Marks {
    forwarded: Option<Instant>,
    /// These three have the reading of the [`ApplyClock`].
    appended: Option<(Instant, Duration)>,
    synced: Option<(Instant, Duration)>,
    applied: Option<(Instant, Duration)>,
}

/// When each stage of a command has ended. The stages that it has not reached end with the one before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StageEnds {
    pub queue: Instant,
    pub forwarding: Instant,
    /// The sync of this member's log. The other members sync meanwhile.
    pub sync: Instant,
    pub quorum: Instant,
    /// Apply includes the earlier entries that were applied after the sync.
    pub apply: Instant,
}

impl Progress {
    pub(super) fn new(apply_clock: Arc<ApplyClock>) -> Self {
        let marks = Mutex::default();
        Self { apply_clock, marks }
    }

    pub(super) fn forwarded(&self, now: Instant) {
        self.marks.lock().forwarded.get_or_insert(now);
    }

    pub(crate) fn appended(&self, now: Instant) {
        let mark = (now, self.apply_clock.read(now));
        self.marks.lock().appended.get_or_insert(mark);
    }

    pub(crate) fn synced(&self, now: Instant) {
        let mark = (now, self.apply_clock.read(now));
        self.marks.lock().synced.get_or_insert(mark);
    }

    pub(super) fn applied(&self, now: Instant) {
        self.marks.lock().applied = Some((now, self.apply_clock.read(now)));
    }

    /// The stages so far. If the batch is not applied yet, its present stage ends now.
    pub fn stage_ends(&self) -> StageEnds {
        let marks = *self.marks.lock();
        let (end, apply_time) = marks.applied.unwrap_or_else(|| {
            let now = Instant::now();
            (now, self.apply_clock.read(now))
        });
        let append = marks.appended.unwrap_or((end, apply_time));
        let appended = append.0;
        let (synced, apply_time_before) = match (marks.synced, marks.applied) {
            (Some(sync), _) if sync.0 <= end => sync,
            (_, Some(_)) => append,
            (_, None) => (end, apply_time),
        };
        let applying = apply_time.saturating_sub(apply_time_before).min(end - synced);
        StageEnds {
            queue: marks.forwarded.map_or(appended, |forwarded| forwarded.min(appended)),
            forwarding: appended,
            sync: synced,
            quorum: end - applying,
            apply: end,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_apply_of_an_earlier_entry_is_no_wait_for_the_quorum() {
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        let clock = Arc::<ApplyClock>::default();
        let progress = Progress::new(clock.clone());
        progress.forwarded(at(1));
        progress.appended(at(3));
        clock.start(at(4));
        progress.synced(at(10));
        clock.stop(at(50));
        clock.start(at(70));
        clock.stop(at(71));
        progress.applied(at(71));
        let expected = StageEnds {
            queue: at(1),
            forwarding: at(3),
            sync: at(10),
            quorum: at(30),
            apply: at(71),
        };
        assert_eq!(progress.stage_ends(), expected);
    }

    #[test]
    fn a_batch_that_is_applied_first_has_not_waited_for_the_sync() {
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        let progress = Progress::new(Arc::default());
        progress.appended(at(1));
        progress.applied(at(5));
        let before_sync = progress.stage_ends();
        progress.synced(at(200));
        assert_eq!(progress.stage_ends(), before_sync);
        assert_eq!((before_sync.sync, before_sync.quorum), (at(1), at(5)));
    }

    #[test]
    fn a_caller_that_gives_up_sees_the_stage_that_hangs() {
        let progress = Progress::new(Arc::default());
        let appended = Instant::now() - Duration::from_secs(1);
        progress.appended(appended);
        let ends = progress.stage_ends();
        assert_eq!((ends.queue, ends.forwarding), (appended, appended));
        assert!(ends.sync >= appended + Duration::from_secs(1));
        assert_eq!(ends.apply, ends.sync);
    }
}
