//! Formats times as Go's `RFC3339Nano` does in UTC.

use jiff::SignedDuration;
use jiff::civil::{DateTime, datetime};

/// A civil time, because [`jiff::Timestamp`] lacks the last day of the year 9999, which stands for "never".
const EPOCH: DateTime = datetime(1970, 1, 1, 0, 0, 0, 0);

/// Formats a Unix time. Returns `None` outside the years 0 to 9999.
pub fn format(since_epoch: SignedDuration) -> Option<String> {
    let time = EPOCH.checked_add(since_epoch).ok()?;
    (time.year() >= 0).then(|| format!("{time}Z"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_years_with_four_digits_are_formatted() {
        for (millis, text) in [
            (1_500, Some("1970-01-01T00:00:01.5Z")),
            (-1, Some("1969-12-31T23:59:59.999Z")),
            (253_402_300_799_000, Some("9999-12-31T23:59:59Z")),
            (253_402_300_800_000, None),
            (-62_167_219_200_000, Some("0000-01-01T00:00:00Z")),
            (-62_167_219_200_001, None),
            (i64::MIN, None),
        ] {
            assert_eq!(format(SignedDuration::from_millis(millis)).as_deref(), text);
        }
    }
}
