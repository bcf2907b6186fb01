//! The leader, as far as this member knows.

use crate::runtime::watch;

/// A leader and its term.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    pub term: u64,
    /// `None`: this member knows of no leader.
    pub leader: Option<u64>,
}

/// Receives each change of the leader or its term.
pub type LeadershipWatch = watch::Receiver<Leadership>;
