//! Parses numbers, booleans and durations as Go's standard library does.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NumberError {
    Syntax,
    Range,
}

impl NumberError {
    /// The error text of Go's `strconv`.
    pub fn text(self) -> &'static str {
        match self {
            NumberError::Syntax => "invalid syntax",
            NumberError::Range => "value out of range",
        }
    }

    /// The error text of Go's `flag`.
    pub fn flag_text(self) -> String {
        match self {
            NumberError::Syntax => "parse error".to_owned(),
            NumberError::Range => "value out of range".to_owned(),
        }
    }
}

pub fn parse_bool(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(false),
        _ => None,
    }
}

/// Accepts decimal, `0x`, `0o`, `0b`, and octal after a leading `0`, with underscores between digits.
pub fn parse_uint(text: &str, bits: u32) -> Result<u64, NumberError> {
    let lower = text.to_ascii_lowercase();
    let (radix, digits, prefixed) = match lower.as_bytes() {
        [b'0', b'x', ..] => (16, &lower[2..], true),
        [b'0', b'o', ..] => (8, &lower[2..], true),
        [b'0', b'b', ..] => (2, &lower[2..], true),
        [b'0', _, ..] => (8, &lower[1..], true),
        _ => (10, lower.as_str(), false),
    };
    let mut value = Some(0u64);
    let mut last_was_digit = prefixed; // a prefix may be followed by an underscore
    for byte in digits.bytes() {
        if byte == b'_' {
            if !last_was_digit {
                return Err(NumberError::Syntax);
            }
            last_was_digit = false;
            continue;
        }
        let digit = char::from(byte).to_digit(radix).ok_or(NumberError::Syntax)?;
        value = value.and_then(|value| value.checked_mul(u64::from(radix))?.checked_add(u64::from(digit)));
        last_was_digit = true;
    }
    if digits.is_empty() || !last_was_digit {
        return Err(NumberError::Syntax);
    }
    value
        .filter(|value| bits >= 64 || value >> bits == 0)
        .ok_or(NumberError::Range)
}

pub fn parse_int(text: &str) -> Result<i64, NumberError> {
    let (negative, digits) = match text.as_bytes() {
        [b'-', ..] => (true, &text[1..]),
        [b'+', ..] => (false, &text[1..]),
        _ => (false, text),
    };
    let magnitude = i128::from(parse_uint(digits, 64)?);
    i64::try_from(if negative { -magnitude } else { magnitude }).map_err(|_| NumberError::Range)
}

/// Like [`parse_int`], except that leading zeros do not mean octal.
pub fn parse_decimal(text: &str) -> Result<i64, NumberError> {
    text.parse().or_else(|_| parse_int(text))
}

/// Parses `1h30m`, `300ms`, `-1.5h` or `0` and returns nanoseconds. The error texts are those of Go's `time`.
pub fn parse_duration(text: &str) -> Result<i64, String> {
    let invalid = || format!("time: invalid duration {text:?}");
    let (negative, mut rest) = match text.as_bytes() {
        [b'-', ..] => (true, &text[1..]),
        [b'+', ..] => (false, &text[1..]),
        _ => (false, text),
    };
    if rest == "0" {
        return Ok(0);
    }
    if rest.is_empty() {
        return Err(invalid());
    }
    let mut total: i128 = 0;
    while !rest.is_empty() {
        let (whole, after) = split_digits(rest);
        let (fraction, after) = after.strip_prefix('.').map_or(("", after), split_digits);
        if whole.is_empty() && fraction.is_empty() {
            return Err(invalid());
        }
        let unit_end = after
            .find(|letter: char| letter == '.' || letter.is_ascii_digit())
            .unwrap_or(after.len());
        let (unit, after) = after.split_at(unit_end);
        let scale: i128 = match unit {
            "ns" => 1,
            "us" | "µs" | "μs" => 1_000,
            "ms" => 1_000_000,
            "s" => 1_000_000_000,
            "m" => 60_000_000_000,
            "h" => 3_600_000_000_000,
            "" => return Err(format!("time: missing unit in duration {text:?}")),
            _ => return Err(format!("time: unknown unit {unit:?} in duration {text:?}")),
        };
        if !whole.is_empty() {
            total += i128::from(whole.parse::<u64>().map_err(|_| invalid())?) * scale;
        }
        // Digits after the 15th are below a nanosecond in every unit.
        let fraction = &fraction[..fraction.len().min(15)];
        if let Ok(digits) = fraction.parse::<i128>() {
            total += digits * scale / 10i128.pow(fraction.len() as u32);
        }
        if total > i128::from(i64::MAX) + 1 {
            return Err(invalid());
        }
        rest = after;
    }
    i64::try_from(if negative { -total } else { total }).map_err(|_| invalid())
}

fn split_digits(text: &str) -> (&str, &str) {
    let end = text.find(|letter: char| !letter.is_ascii_digit());
    text.split_at(end.unwrap_or(text.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_may_have_a_base_and_underscores() {
        for (text, value) in [
            ("0", Ok(0)),
            ("10", Ok(10)),
            ("+7", Ok(7)),
            ("-5", Ok(-5)),
            ("0x10", Ok(16)),
            ("0o17", Ok(15)),
            ("0b11", Ok(3)),
            ("0100", Ok(64)),
            ("1_000", Ok(1000)),
            ("0x_ff", Ok(255)),
            ("9223372036854775807", Ok(i64::MAX)),
            ("-9223372036854775808", Ok(i64::MIN)),
            ("9223372036854775808", Err(NumberError::Range)),
            ("99999999999999999999", Err(NumberError::Range)),
            ("", Err(NumberError::Syntax)),
            ("-", Err(NumberError::Syntax)),
            ("--1", Err(NumberError::Syntax)),
            ("1e3", Err(NumberError::Syntax)),
            ("_1", Err(NumberError::Syntax)),
            ("1_", Err(NumberError::Syntax)),
            ("1__0", Err(NumberError::Syntax)),
            ("08", Err(NumberError::Syntax)),
            ("0x", Err(NumberError::Syntax)),
            (" 1", Err(NumberError::Syntax)),
            ("é", Err(NumberError::Syntax)),
        ] {
            assert_eq!(parse_int(text), value, "{text}");
        }
        assert_eq!(parse_uint("-1", 64), Err(NumberError::Syntax));
        assert_eq!(parse_uint("4294967295", 32), Ok(4_294_967_295));
        assert_eq!(parse_uint("4294967296", 32), Err(NumberError::Range));
        assert_eq!(parse_uint("18446744073709551615", 64), Ok(u64::MAX));
    }

    #[test]
    fn durations_are_gos() {
        for (text, nanos) in [
            ("0", Some(0)),
            ("300ms", Some(300_000_000)),
            ("1h30m", Some(5_400_000_000_000)),
            ("1h1.5m", Some(3_690_000_000_000)),
            (".5s", Some(500_000_000)),
            ("1.s", Some(1_000_000_000)),
            ("-2us", Some(-2_000)),
            ("2µs", Some(2_000)),
            ("1.0000000000000000000001s", Some(1_000_000_000)),
            ("5", None),
            ("", None),
            ("-", None),
            ("s", None),
            (".s", None),
            ("1.2.3s", None),
            ("1x", None),
            ("1d", None),
            ("1 s", None),
            ("3000000h", None),
            ("99999999999999999999999s", None),
        ] {
            assert_eq!(parse_duration(text).ok(), nanos, "{text}");
        }
        for (text, reason) in [
            ("abc", r#"time: invalid duration "abc""#),
            ("-1", r#"time: missing unit in duration "-1""#),
            ("5m3", r#"time: missing unit in duration "5m3""#),
            ("1d", r#"time: unknown unit "d" in duration "1d""#),
        ] {
            assert_eq!(parse_duration(text), Err(reason.to_owned()));
        }
    }
}
