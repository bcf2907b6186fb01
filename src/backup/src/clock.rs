//! Finds the part of a backup to which a time belongs, although the cluster's clock may have been stepped.
//!
//! ```text
//!   time ▲      ╱│
//!        │     ╱ │      ╱      Between two jumps, times ascend with positions.
//!        │    │  │    ╱        A time that two such spans have is refused.
//!        │   ╱    ╲ ╱
//!        └──────────────► position
//! ```

use crate::format_time;
use crate::headers::{Base, Jump, Moment};
use crate::{Error, Result};
use quorate_store::planted;
use quorate_types::proto::quorate::Checkpoint;

/// A member sends a checkpoint at least once a second. After a longer pause, the backup was not running.
const CHECKPOINT_PAUSE_MAX_MS: i64 = 2000;

/// Whether the backup has followed the cluster from a checkpoint of this time to the next one.
pub fn is_seamless(time_ms: i64, next: &Checkpoint) -> bool {
    // A stream begins with whole tables.
    let is_new_stream = next.leases.as_ref().is_some_and(|leases| leases.is_whole);
    !is_new_stream && (next.time_ms - time_ms).abs() <= CHECKPOINT_PAUSE_MAX_MS
}
/// The clocks of two members may differ by this much.
const SKEW_MAX_MS: i64 = 500;
const FORWARD_JUMP_MIN_MS: i64 = 10_000;
const JUMPS_MAX: usize = 256;

/// The log indexes among which to look for a time.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Window {
    pub first_index: u64,
    pub last_index: u64,
    /// Earlier segments have only times from before the window.
    pub first_segment: u64,
}

impl Window {
    pub const ALL: Self = Self {
        first_index: 0,
        last_index: u64::MAX,
        first_segment: 0,
    };
}

impl Jump {
    pub fn between(before: Moment, after: Moment, segment: u64) -> Option<Self> {
        let is_steady = (-SKEW_MAX_MS..FORWARD_JUMP_MIN_MS).contains(&(after.time_ms - before.time_ms));
        (before.applied_index > 0 && !is_steady).then_some(Self {
            before: before.stamp(),
            after: after.stamp(),
            revision: before.revision,
            segment,
        })
    }
}

/// Keeps a forward jump only next to a backward one, because each scheduled run begins with a forward jump.
pub fn record(jumps: &mut Vec<Jump>, jump: Jump) {
    if !jump.is_backward() && !jumps.iter().rev().take(2).any(Jump::is_backward) {
        jumps.pop();
    }
    if jumps.len() >= JUMPS_MAX {
        jumps.remove(0);
    }
    jumps.push(jump);
}

/// `None` if the time is outside of the backup, which reaches from the base `first` to `end`.
pub fn window(jumps: &[Jump], first: &Base, end: Moment, time_ms: i64) -> Result<Option<Window>> {
    let jumps = &jumps[jumps.partition_point(|jump| jump.segment < first.first_segment)..];
    if !jumps.iter().any(Jump::is_backward) || planted!(ClockTrusted) {
        return Ok((first.moment.time_ms..=end.time_ms)
            .contains(&time_ms)
            .then_some(Window::ALL));
    }
    let mut observed = Vec::new();
    let mut skipped = Vec::new();
    let mut from = first.moment.stamp();
    let mut window = Window {
        first_index: from.index,
        ..Window::ALL
    };
    for jump in jumps {
        window.last_index = jump.before.index;
        // The clock has run on between the last checkpoint and the step.
        let margin_ms = if jump.is_backward() { CHECKPOINT_PAUSE_MAX_MS } else { 0 };
        if (from.time_ms..=jump.before.time_ms + margin_ms).contains(&time_ms) {
            observed.push((window, jump.revision));
        } else if (jump.before.time_ms..jump.after.time_ms).contains(&time_ms) {
            skipped.push((window, jump.revision));
        }
        from = jump.after;
        window = Window {
            first_index: from.index,
            last_index: u64::MAX,
            first_segment: jump.segment,
        };
    }
    if (from.time_ms..=end.time_ms).contains(&time_ms) {
        observed.push((window, end.revision));
    }
    let found = if observed.is_empty() { skipped } else { observed };
    match found[..] {
        [] => Ok(None),
        [(window, _)] => Ok(Some(window)),
        [(_, revision), ..] => Err(Error::Refused(format!(
            "the cluster's clock was set back, so it showed {} once up to revision {revision}, and again later: choose \
             the moment with --revision",
            format_time(time_ms)
        ))),
    }
}
