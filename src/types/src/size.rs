//! Sizes in bytes, as people and Kubernetes write them.

use crate::go::{self, NumberError};

/// Parses `67108864`, `64MiB`, `64 Mi`, `1.5Gi`, `500M`, `500MB` or `5e8`. Units with an `i` are powers of 1024, and
/// the others of 1000. A fraction of a byte is rounded up, as in Kubernetes.
pub fn parse_size(text: &str) -> Result<u64, String> {
    let text = text.trim();
    bytes(text.strip_prefix('+').unwrap_or(text)).map_err(|error| match error {
        NumberError::Syntax => "expected a number of bytes, or a size such as 512Mi, 1.5GiB or 500M".to_owned(),
        NumberError::Range => error.flag_text(),
    })
}

fn bytes(text: &str) -> Result<u64, NumberError> {
    // Without a unit, it may have a base, as in `0x1E`. A leading zero is none.
    if let Ok(bytes) = text.parse().or_else(|_| go::parse_uint(text, 64)) {
        return Ok(bytes);
    }
    let with_unit = text.char_indices().find_map(|(at, _)| {
        let (number, unit) = text.split_at(at);
        Some((number.trim_end(), factor(unit)?))
    });
    let (number, factor) = with_unit.ok_or(NumberError::Syntax)?;
    let (numerator, denominator) = fraction(number)?;
    let bytes = numerator.checked_mul(factor).ok_or(NumberError::Range)?;
    u64::try_from(bytes.div_ceil(denominator)).map_err(|_| NumberError::Range)
}

fn factor(unit: &str) -> Option<u128> {
    // A thousandth in Kubernetes, and a mebibyte in Docker.
    if unit == "m" {
        return None;
    }
    let unit = unit.to_ascii_uppercase();
    let (prefix, rest) = unit.split_at_checked(1)?;
    let power = "BKMGTPE".find(prefix)? as u32;
    match (prefix, rest) {
        ("B", _) => rest.is_empty().then_some(1),
        (_, "" | "B") => Some(1000u128.pow(power)),
        (_, "I" | "IB") => Some(1024u128.pow(power)),
        ("E", exponent) => Some(10u128.saturating_pow(exponent.parse().ok()?)),
        _ => None,
    }
}

/// Returns numerator and denominator.
fn fraction(number: &str) -> Result<(u128, u128), NumberError> {
    let (whole, decimals) = number.split_once('.').unwrap_or((number, ""));
    let digits = format!("{whole}{decimals}");
    if digits.is_empty() || !digits.bytes().all(|digit| digit.is_ascii_digit()) {
        return Ok((go::parse_uint(number, 64)?.into(), 1));
    }
    let denominator = 10u128.checked_pow(decimals.len() as u32);
    digits.parse().ok().zip(denominator).ok_or(NumberError::Range)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_the_spellings_of_kubernetes_and_of_people() {
        for (text, bytes) in [
            ("0", 0),
            ("010", 10),
            ("0x1E", 30),
            ("1_024KiB", 1 << 20),
            ("0x10MiB", 16 << 20),
            ("100B", 100),
            ("512Mi", 512 << 20),
            ("010Mi", 10 << 20),
            (" 64 mib\r\n", 64 << 20),
            ("1.5Gi", 3 << 29),
            ("+.5Ti", 1 << 39),
            ("0.1Ki", 103),
            ("2k", 2_000),
            ("500M", 500_000_000),
            ("64MB", 64_000_000),
            ("1E", 1_000_000_000_000_000_000),
            ("129e6", 129_000_000),
            ("8.589934592e+09", 8 << 30),
        ] {
            assert_eq!(parse_size(text), Ok(bytes), "{text}");
        }
    }

    #[test]
    fn what_is_no_size_or_could_be_two_is_refused() {
        for text in [
            "", "MiB", "-1", "-1Mi", "512m", "1.5", "1,5Gi", "1.2.3M", "1MM", "1Xi", "1é",
        ] {
            assert!(parse_size(text).unwrap_err().starts_with("expected"), "{text}");
        }
        for text in ["16Ei", "17179869184GiB", "1e99"] {
            assert_eq!(parse_size(text).unwrap_err(), "value out of range", "{text}");
        }
    }
}
