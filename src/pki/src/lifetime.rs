//! How long certificates are valid, as users write it: `90d`, `1y`, `12h30m`.

use std::str::FromStr;

use jiff::SignedDuration;

const UNITS: [(char, i64); 5] = [('y', 365 * 86_400), ('d', 86_400), ('h', 3600), ('m', 60), ('s', 1)];

/// A certificate can't name a year after 9999.
const LIFETIME_MAX: SignedDuration = SignedDuration::from_hours(1000 * 365 * 24);

/// A period of at least one second and at most 1000 years.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lifetime(pub SignedDuration);

impl Lifetime {
    pub const YEAR: Self = Self(SignedDuration::from_hours(365 * 24));
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum LifetimeError {
    #[error("expected numbers with the units y, d, h, m or s, for example 90d or 12h30m")]
    Malformed,
    #[error("must be longer than 0")]
    Zero,
    #[error("must not be longer than 1000y")]
    TooLong,
}

impl FromStr for Lifetime {
    type Err = LifetimeError;

    fn from_str(text: &str) -> Result<Self, LifetimeError> {
        let mut seconds = Some(0i64);
        let mut rest = text;
        while !rest.is_empty() {
            let end = rest
                .find(|letter: char| !letter.is_ascii_digit())
                .ok_or(LifetimeError::Malformed)?;
            let (number, after) = rest.split_at(end);
            let mut after = after.chars();
            let unit = UNITS.into_iter().find(|(unit, _)| after.clone().next() == Some(*unit));
            let (_, unit) = unit.filter(|_| !number.is_empty()).ok_or(LifetimeError::Malformed)?;
            let part = number.parse().ok().and_then(|number: i64| number.checked_mul(unit));
            seconds = seconds.zip(part).and_then(|(sum, part)| sum.checked_add(part));
            after.next();
            rest = after.as_str();
        }
        match seconds {
            Some(0) if text.is_empty() => Err(LifetimeError::Malformed),
            Some(0) => Err(LifetimeError::Zero),
            Some(seconds) if seconds <= LIFETIME_MAX.as_secs() => Ok(Self(SignedDuration::from_secs(seconds))),
            _ => Err(LifetimeError::TooLong),
        }
    }
}

/// The period in the largest unit of which it has at least two, as in "12 days".
pub fn rounded(period: SignedDuration) -> String {
    let seconds = period.as_secs().abs();
    let names = ["years", "days", "hours", "minutes", "seconds"];
    let units = UNITS.into_iter().zip(names);
    let found = units.into_iter().find(|((_, unit), _)| seconds >= 2 * unit);
    let ((_, unit), name) = found.unwrap_or((('s', 1), "seconds"));
    format!("{} {name}", (seconds + unit / 2) / unit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn periods_are_read_as_people_write_them() {
        let seconds = |text: &str| text.parse().map(|Lifetime(period)| period.as_secs());
        assert_eq!(seconds("1y"), Ok(31_536_000));
        assert_eq!(seconds("90d"), Ok(7_776_000));
        assert_eq!(seconds("12h30m5s"), Ok(45_005));
        for (text, why) in [
            ("", "expected"),
            ("365", "expected"),
            ("d", "expected"),
            ("-1d", "expected"),
            ("1.5d", "expected"),
            ("1 d", "expected"),
            ("1é", "expected"),
            ("0d", "longer than 0"),
            ("1001y", "1000y"),
            ("9223372036854775807y", "1000y"),
            ("99999999999999999999s", "1000y"),
        ] {
            let error = seconds(text).unwrap_err().to_string();
            assert!(error.contains(why), "{text:?}: {error}");
        }
    }

    #[test]
    fn periods_are_shown_in_their_largest_unit() {
        for (seconds, text) in [
            (0, "0 seconds"),
            (61, "61 seconds"),
            (-7200, "2 hours"),
            (365 * 86_400 - 1, "365 days"),
            (366 * 86_400, "366 days"),
            (3650 * 86_400 - 1, "10 years"),
        ] {
            assert_eq!(rounded(SignedDuration::from_secs(seconds)), text);
        }
    }
}
