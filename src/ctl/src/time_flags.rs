//! Parses the values of flags that are durations or points in time.

use std::time::Duration;

use quorate_types::go;

/// As in Go, and also whole days such as `7d`.
pub fn duration(text: &str) -> Result<Duration, String> {
    if let Some(days) = text.strip_suffix('d').and_then(|days| days.parse::<u32>().ok()) {
        return Ok(Duration::from_secs(u64::from(days) * 24 * 3600));
    }
    go_duration(text).ok_or_else(|| "give a duration such as 5s, 6h or 7d".to_owned())
}

/// Exactly as in Go, but not negative.
pub fn go_duration(text: &str) -> Option<Duration> {
    let nanos = go::parse_duration(text).ok()?;
    u64::try_from(nanos).ok().map(Duration::from_nanos)
}

pub fn positive_duration(text: &str) -> Result<Duration, String> {
    let duration = Some(duration(text)?).filter(|duration| *duration >= Duration::from_millis(10));
    duration.ok_or_else(|| "give at least 10ms".to_owned())
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Time {
    pub unix_ms: i64,
    /// It was given as a duration before now, so the same flag names a later time in the next command.
    pub is_age: bool,
}

/// A time with its zone, or a duration before now.
pub fn time(text: &str) -> Result<Time, String> {
    match (text.parse::<jiff::Timestamp>(), duration(text)) {
        (Ok(time), _) => Ok(Time {
            unix_ms: time.as_millisecond(),
            is_age: false,
        }),
        (_, Ok(ago)) => Ok(Time {
            unix_ms: ms_ago(ago),
            is_age: true,
        }),
        _ => Err("give a time with its zone, such as 2026-01-31T08:15:00Z, or how long ago, such as 10m".to_owned()),
    }
}

fn ms_ago(ago: Duration) -> i64 {
    quorate_stream::now_ms().saturating_sub(i64::try_from(ago.as_millis()).unwrap_or(i64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_needs_its_zone() {
        assert_eq!(time("1970-01-01T01:00:01.5+01:00").unwrap().unix_ms, 1500);
        assert!(time("2026-01-31T08:15:00").is_err());
        assert!(time("2d").unwrap().unix_ms < time("47h").unwrap().unix_ms);
        assert!(duration("-1s").is_err() && positive_duration("0").is_err());
    }
}
