//! The moment that a user asks for.

use std::fmt;

use crate::format_time;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    Latest,
    /// Unix time in milliseconds.
    Time(i64),
    Revision(i64),
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Latest => f.write_str("the latest state"),
            Self::Time(time_ms) => f.write_str(&format_time(*time_ms)),
            Self::Revision(revision) => write!(f, "revision {revision}"),
        }
    }
}
