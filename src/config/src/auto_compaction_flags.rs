//! Parses `--auto-compaction-mode` and `--auto-compaction-retention` by etcd's rules.

use std::fmt;
use std::time::Duration;

use quorate_types::go::{self, GoDuration};

const HOUR_SECS: u64 = 3600;

/// How much history automatic compaction keeps. Zero keeps all of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AutoCompaction {
    /// Keeps the history of this period.
    Periodic(Duration),
    /// Keeps this number of revisions.
    Revision(i64),
}

/// The two errors are separate, because etcd reports them at different stages and with different messages.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Error {
    Mode(String),
    Retention(String),
}

impl AutoCompaction {
    pub(super) fn parse(mode: &str, retention: &str) -> Result<Self, Error> {
        let by_revision = match mode {
            "periodic" => false,
            "revision" => true,
            "" => return Err(Error::Mode("undefined auto-compaction-mode".to_owned())),
            other => return Err(Error::Mode(format!("unknown auto-compaction-mode {other:?}"))),
        };
        let refused = |reason: &str| Error::Retention(format!("error parsing CompactionRetention: {reason}"));
        let retention = if retention.is_empty() { "0" } else { retention };
        if let Some(number) = plain_number(retention) {
            return if by_revision {
                Ok(Self::Revision(number))
            } else {
                u64::try_from(number)
                    .ok()
                    .and_then(|hours| hours.checked_mul(HOUR_SECS))
                    // Longer periods exceed the range of etcd's durations.
                    .filter(|secs| *secs <= i64::MAX as u64 / 1_000_000_000)
                    .map(|secs| Self::Periodic(Duration::from_secs(secs)))
                    .ok_or_else(|| refused(&format!("{retention} hours are more than 292 years")))
            };
        }
        let nanos = go::parse_duration(retention).map_err(|reason| refused(&reason))?;
        match u64::try_from(nanos) {
            // etcd's durations are numbers of nanoseconds, and it uses that number as the number of revisions.
            Ok(_) if by_revision => Ok(Self::Revision(nanos)),
            Ok(nanos) => Ok(Self::Periodic(Duration::from_nanos(nanos))),
            Err(_) => Err(refused(&format!("{retention:?} is negative"))),
        }
    }

    pub fn mode(&self) -> &'static str {
        match self {
            Self::Periodic(_) => "periodic",
            Self::Revision(_) => "revision",
        }
    }
}

/// Parses decimal digits with an optional plus sign.
fn plain_number(text: &str) -> Option<i64> {
    text.parse().ok().filter(|number| *number >= 0)
}

impl Default for AutoCompaction {
    fn default() -> Self {
        Self::Periodic(Duration::ZERO)
    }
}

/// Shows the retention.
impl fmt::Display for AutoCompaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Periodic(period) => GoDuration(*period).fmt(f),
            Self::Revision(count) => count.fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retention_is_read_as_etcd_reads_it() {
        let periodic = |secs| Ok(AutoCompaction::Periodic(Duration::from_secs(secs)));
        let revision = |count| Ok(AutoCompaction::Revision(count));
        let refused = |reason: &str| Err(Error::Retention(format!("error parsing CompactionRetention: {reason}")));
        for (mode, retention, expected) in [
            ("periodic", "0", periodic(0)),
            ("periodic", "", periodic(0)),
            ("periodic", "8", periodic(8 * 3600)),
            ("periodic", "+08", periodic(8 * 3600)),
            ("periodic", "5m", periodic(300)),
            ("periodic", "1h30m", periodic(5400)),
            ("periodic", "-1", refused(r#"time: missing unit in duration "-1""#)),
            ("periodic", "1d", refused(r#"time: unknown unit "d" in duration "1d""#)),
            ("periodic", "x", refused(r#"time: invalid duration "x""#)),
            ("periodic", "-1h", refused(r#""-1h" is negative"#)),
            (
                "periodic",
                "9999999999",
                refused("9999999999 hours are more than 292 years"),
            ),
            ("revision", "1000", revision(1000)),
            ("revision", "0", revision(0)),
            ("revision", "1us", revision(1000)),
            ("revision", "-5", refused(r#"time: missing unit in duration "-5""#)),
            ("revision", "-5s", refused(r#""-5s" is negative"#)),
            ("", "1", Err(Error::Mode("undefined auto-compaction-mode".to_owned()))),
            (
                "Periodic",
                "x",
                Err(Error::Mode(r#"unknown auto-compaction-mode "Periodic""#.to_owned())),
            ),
        ] {
            assert_eq!(AutoCompaction::parse(mode, retention), expected, "{mode} {retention}");
        }
    }
}
