//! What the scenario `timeline` records for its plot.

use std::ops::Range;
use std::time::Duration;

use quorate_load::paced::Sample;

/// After this time without a response, the client sends a request once more. Otherwise the plot would show etcd's
/// request timeout of 7 s for each put that was forwarded to the dead leader.
pub const PATIENCE: Duration = Duration::from_millis(500);

pub struct Timeline {
    /// Puts per second, and as many gets.
    pub rate: u64,
    /// The live data that the defragmentation copies.
    pub data_bytes: u64,
    pub length: Duration,
    pub samples: Vec<Sample>,
    pub phases: Vec<Phase>,
}

pub struct Phase {
    pub fault: Fault,
    pub during: Range<Duration>,
    /// The longest request from shortly before this fault until shortly before the next one.
    pub slowest: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    SlowLeader,
    /// A slow disk at the member that the client talks to.
    SlowMember,
    /// Of the member that the client talks to.
    Defragmentation,
    /// Of the leader.
    Crash,
}
