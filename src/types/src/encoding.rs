//! Decodes text files as editors save them: UTF-8 or UTF-16, with or without a byte-order mark, and with any line ends.

const MARK: char = '\u{feff}';

/// Decodes a file that a person has written. Its lines end with `\n`.
pub fn text(bytes: &[u8]) -> Result<String, &'static str> {
    decode(bytes).map(|text| normalise(&text))
}

/// Like [`text`], for formats whose data are ASCII. The text around them may have any encoding.
pub fn lossy_text(bytes: &[u8]) -> String {
    let text = decode(bytes).unwrap_or_else(|_| String::from_utf8_lossy(bytes).into_owned());
    normalise(&text).replace(MARK, "")
}

/// Unifies line ends, and removes marks at the start of lines, where joined files have them.
pub(crate) fn normalise(text: &str) -> String {
    // Among other line ends, a lone CR is content.
    let line_end = if text.contains('\n') { "\r\n" } else { "\r" };
    let text = text.replace(line_end, "\n");
    text.split_inclusive('\n')
        .map(|line| line.trim_start_matches(MARK))
        .collect()
}

/// Whether a text that begins with these bytes is UTF-16.
pub fn is_utf16(bytes: &[u8]) -> bool {
    matches!(
        bytes,
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [1..=0xff, 0, ..] | [0, 1..=0xff, ..]
    )
}

/// Returns the text without its byte-order mark.
pub fn decode(bytes: &[u8]) -> Result<String, &'static str> {
    match bytes {
        [0xff, 0xfe, rest @ ..] => decode_utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => decode_utf16(rest, u16::from_be_bytes),
        // No text has a NUL, so it is the upper half of the first character.
        [1..=0xff, 0, ..] => decode_utf16(bytes, u16::from_le_bytes),
        [0, 1..=0xff, ..] => decode_utf16(bytes, u16::from_be_bytes),
        _ => match std::str::from_utf8(bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes)) {
            Ok(text) => Ok(text.to_owned()),
            Err(_) => Err("it is neither valid UTF-8 nor UTF-16 with a byte-order mark"),
        },
    }
}

fn decode_utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, &'static str> {
    let (units, rest) = bytes.as_chunks();
    let text = char::decode_utf16(units.iter().map(|pair| unit(*pair))).collect::<Result<String, _>>();
    match text {
        Ok(text) if rest.is_empty() => Ok(text),
        _ => Err("it begins like UTF-16, but is not valid UTF-16"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_way_a_file_was_saved_does_not_change_its_text() {
        for bytes in [
            &b"a\r\nb\r\n"[..],
            b"a\rb\r",
            b"\xef\xbb\xbfa\n\xef\xbb\xbfb\n",
            b"a\0\n\0b\0\n\0",
            b"\0a\0\n\0b\0\n",
        ] {
            assert_eq!(text(bytes).as_deref(), Ok("a\nb\n"), "{bytes:?}");
        }
        assert_eq!(text(b"a\rb\n").as_deref(), Ok("a\rb\n"));
        assert_eq!(lossy_text(b"\xe9\r\na"), "\u{fffd}\na");
    }

    #[test]
    fn a_mark_tells_the_encoding() {
        let text = "name: \u{1f980} é\r\n";
        let units: Vec<u16> = text.encode_utf16().collect();
        let little = units.iter().flat_map(|unit| unit.to_le_bytes());
        let big = units.iter().flat_map(|unit| unit.to_be_bytes());
        for bytes in [
            text.as_bytes().to_vec(),
            [b"\xef\xbb\xbf", text.as_bytes()].concat(),
            [0xff, 0xfe].into_iter().chain(little.clone()).collect(),
            [0xfe, 0xff].into_iter().chain(big).collect(),
        ] {
            assert_eq!(decode(&bytes).as_deref(), Ok(text));
        }
        assert_eq!(decode(&[0xff, 0xfe]).as_deref(), Ok(""));
        for bytes in [vec![0xff, 0xfe, b'a'], vec![0xfe, 0xff, 0xd8, 0x00], vec![b'a', 0xe9]] {
            assert!(decode(&bytes).is_err(), "{bytes:?}");
        }
    }
}
