//! Finds the end of a JSON value in bytes that come in parts, and checks its syntax. The error texts are those of Go's
//! JSON library, because etcd's gateway passes them on to its clients.

/// Deepest nesting; Go's limit.
const DEPTH_MAX: usize = 10_000;

/// The state of one value. The default is the start of the next value.
#[derive(Debug, Default)]
pub struct Scanner {
    state: State,
    /// The objects and arrays around the current position.
    open: Vec<Within>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Within {
    /// An object, before the colon.
    Name,
    /// An object, after the colon.
    Field,
    Array,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    Value,
    /// After `[`.
    ValueOrEnd,
    /// After a comma in an object.
    Name,
    /// After `{`.
    NameOrEnd,
    /// After a value or a name.
    End,
    String,
    Escape,
    /// In `\u`; this many digits are missing.
    Hex(u8),
    Minus,
    /// After a leading zero, which no digit may follow.
    Zero,
    Digits,
    Point,
    Fraction,
    Exponent,
    ExponentSign,
    ExponentDigits,
    /// In `true`, `false` or `null`; the next letter has this position.
    Word(&'static str, usize),
}

/// Where a value ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Within,
    /// With this byte.
    Ends,
    /// Before this byte. Only the next byte shows where a number ends.
    Ended,
}

impl Scanner {
    /// Reads the next bytes. Returns how many of them belong to the value once it is complete; the scanner is then
    /// ready for the next value.
    pub fn feed(&mut self, bytes: &[u8]) -> Result<Option<usize>, String> {
        let mut at = 0;
        loop {
            if self.state == State::String {
                // Most of a large request is the text of its values.
                let is_plain = |byte: &&u8| **byte != b'"' && **byte != b'\\' && **byte >= 0x20;
                at += bytes[at..].iter().take_while(is_plain).count();
            }
            let Some(byte) = bytes.get(at) else {
                return Ok(None);
            };
            match self.step(*byte)? {
                Step::Within => at += 1,
                Step::Ends => return Ok(Some(self.end(at + 1))),
                Step::Ended => return Ok(Some(self.end(at))),
            }
        }
    }

    /// The input has ended. Returns whether the value is complete.
    pub fn finish(&mut self) -> bool {
        let is_complete = matches!(self.step(b' '), Ok(Step::Ended));
        *self = Self::default();
        is_complete
    }

    fn end(&mut self, len: usize) -> usize {
        *self = Self::default();
        len
    }

    fn step(&mut self, byte: u8) -> Result<Step, String> {
        let is_space = matches!(byte, b' ' | b'\t' | b'\r' | b'\n');
        let digit = byte.is_ascii_digit();
        self.state = match self.state {
            State::Value | State::ValueOrEnd | State::Name | State::NameOrEnd if is_space => self.state,
            State::ValueOrEnd if byte == b']' => return self.close(),
            State::Value | State::ValueOrEnd => return self.begin(byte),
            State::NameOrEnd if byte == b'}' => return self.close(),
            State::Name | State::NameOrEnd if byte == b'"' => State::String,
            State::Name | State::NameOrEnd => {
                return Err(invalid(byte, "looking for beginning of object key string"));
            }
            State::End => return self.after_value(byte, is_space),
            State::String => match byte {
                b'"' => State::End,
                b'\\' => State::Escape,
                0..0x20 => return Err(invalid(byte, "in string literal")),
                _ => State::String,
            },
            State::Escape => match byte {
                b'b' | b'f' | b'n' | b'r' | b't' | b'\\' | b'/' | b'"' => State::String,
                b'u' => State::Hex(4),
                _ => return Err(invalid(byte, "in string escape code")),
            },
            State::Hex(1) if byte.is_ascii_hexdigit() => State::String,
            State::Hex(missing) if byte.is_ascii_hexdigit() => State::Hex(missing - 1),
            State::Hex(_) => return Err(invalid(byte, r"in \u hexadecimal character escape")),
            State::Minus if byte == b'0' => State::Zero,
            State::Minus if digit => State::Digits,
            State::Minus => return Err(invalid(byte, "in numeric literal")),
            State::Digits if digit => State::Digits,
            State::Zero | State::Digits if byte == b'.' => State::Point,
            State::Zero | State::Digits | State::Fraction if byte | 0x20 == b'e' => State::Exponent,
            State::Point | State::Fraction if digit => State::Fraction,
            State::Point => return Err(invalid(byte, "after decimal point in numeric literal")),
            State::Exponent if matches!(byte, b'+' | b'-') => State::ExponentSign,
            State::Exponent | State::ExponentSign | State::ExponentDigits if digit => State::ExponentDigits,
            State::Exponent | State::ExponentSign => return Err(invalid(byte, "in exponent of numeric literal")),
            State::Zero | State::Digits | State::Fraction | State::ExponentDigits => {
                self.state = State::End;
                return self.after_value(byte, is_space);
            }
            State::Word(word, at) => match word.as_bytes()[at] {
                expected if expected != byte => {
                    let expected = char::from(expected);
                    return Err(invalid(byte, &format!("in literal {word} (expecting '{expected}')")));
                }
                _ if at + 1 == word.len() => State::End,
                _ => State::Word(word, at + 1),
            },
        };
        // A text or a word that is a whole value ends with its last byte.
        if self.state == State::End && self.open.is_empty() {
            Ok(Step::Ends)
        } else {
            Ok(Step::Within)
        }
    }

    fn begin(&mut self, byte: u8) -> Result<Step, String> {
        self.state = match byte {
            b'{' => {
                self.push(byte, Within::Name)?;
                State::NameOrEnd
            }
            b'[' => {
                self.push(byte, Within::Array)?;
                State::ValueOrEnd
            }
            b'"' => State::String,
            b'-' => State::Minus,
            b'0' => State::Zero,
            b'1'..=b'9' => State::Digits,
            b't' => State::Word("true", 1),
            b'f' => State::Word("false", 1),
            b'n' => State::Word("null", 1),
            _ => return Err(invalid(byte, "looking for beginning of value")),
        };
        Ok(Step::Within)
    }

    fn push(&mut self, byte: u8, within: Within) -> Result<(), String> {
        if self.open.len() == DEPTH_MAX {
            return Err(invalid(byte, "exceeded max depth"));
        }
        self.open.push(within);
        Ok(())
    }

    fn close(&mut self) -> Result<Step, String> {
        self.open.pop();
        self.state = State::End;
        if self.open.is_empty() {
            Ok(Step::Ends)
        } else {
            Ok(Step::Within)
        }
    }

    fn after_value(&mut self, byte: u8, is_space: bool) -> Result<Step, String> {
        let Some(within) = self.open.last_mut() else {
            return Ok(Step::Ended);
        };
        if is_space {
            return Ok(Step::Within);
        }
        self.state = match (*within, byte) {
            (Within::Name, b':') => {
                *within = Within::Field;
                State::Value
            }
            (Within::Field, b',') => {
                *within = Within::Name;
                State::Name
            }
            (Within::Array, b',') => State::Value,
            (Within::Field, b'}') | (Within::Array, b']') => return self.close(),
            (Within::Name, _) => return Err(invalid(byte, "after object key")),
            (Within::Field, _) => return Err(invalid(byte, "after object key:value pair")),
            (Within::Array, _) => return Err(invalid(byte, "after array element")),
        };
        Ok(Step::Within)
    }
}

fn invalid(byte: u8, context: &str) -> String {
    format!("invalid character {} {context}", quoted(byte))
}

/// A byte as Go quotes it.
fn quoted(byte: u8) -> String {
    match byte {
        b'\'' => r"'\''".to_owned(),
        b'\\' => r"'\\'".to_owned(),
        0x07 => r"'\a'".to_owned(),
        0x08 => r"'\b'".to_owned(),
        0x0c => r"'\f'".to_owned(),
        b'\n' => r"'\n'".to_owned(),
        b'\r' => r"'\r'".to_owned(),
        b'\t' => r"'\t'".to_owned(),
        0x0b => r"'\v'".to_owned(),
        0..0x20 | 0x7f => format!(r"'\x{byte:02x}'"),
        0x80..=0xa0 | 0xad => format!(r"'\u{byte:04x}'"),
        _ => format!("'{}'", char::from(byte)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The values in a text, or the first error.
    fn scan(text: &str, part: usize) -> Result<Vec<String>, String> {
        let mut scanner = Scanner::default();
        let mut values = Vec::new();
        let mut value = Vec::new();
        for mut bytes in text.as_bytes().chunks(part) {
            while let Some(len) = scanner.feed(bytes)? {
                value.extend_from_slice(&bytes[..len]);
                values.push(String::from_utf8(std::mem::take(&mut value)).unwrap());
                bytes = &bytes[len..];
            }
            value.extend_from_slice(bytes);
        }
        if scanner.finish() {
            values.push(String::from_utf8(value).unwrap());
        }
        Ok(values)
    }

    #[test]
    fn values_end_where_they_end_however_they_come() {
        for (text, values) in [
            ("", vec![]),
            (" \n", vec![]),
            ("{}", vec!["{}"]),
            (r#"{"a":1}{"b":[]}"#, vec![r#"{"a":1}"#, r#"{"b":[]}"#]),
            ("{}\n{}\n", vec!["{}", "\n{}"]),
            (
                r#"{"a":{"}":"\"}"},"b":[1,[true],-0.5e+3]}"#,
                vec![r#"{"a":{"}":"\"}"},"b":[1,[true],-0.5e+3]}"#],
            ),
            ("12 34", vec!["12", " 34"]),
            (r#""é\u00e9\\" null"#, vec![r#""é\u00e9\\""#, " null"]),
            (r#"{"a":"#, vec![]),
        ] {
            for part in 1..=text.len().max(1) {
                let found = scan(text, part);
                assert_eq!(found.unwrap(), values, "{text} in parts of {part}");
            }
        }
    }

    #[test]
    fn syntax_errors_have_gos_texts() {
        for (text, error) in [
            ("x", "invalid character 'x' looking for beginning of value"),
            ("{x", "invalid character 'x' looking for beginning of object key string"),
            (
                r#"{"a":1,}"#,
                "invalid character '}' looking for beginning of object key string",
            ),
            (r#"{"a" 1"#, "invalid character '1' after object key"),
            (r#"{"a":1 "b""#, "invalid character '\"' after object key:value pair"),
            ("[1 2", "invalid character '2' after array element"),
            ("[1}", "invalid character '}' after array element"),
            ("\"\n", r"invalid character '\n' in string literal"),
            (r#""\x"#, "invalid character 'x' in string escape code"),
            (r#""\u12x"#, r"invalid character 'x' in \u hexadecimal character escape"),
            ("-a", "invalid character 'a' in numeric literal"),
            ("1.a", "invalid character 'a' after decimal point in numeric literal"),
            ("1e,", "invalid character ',' in exponent of numeric literal"),
            ("[01", "invalid character '1' after array element"),
            ("trap", "invalid character 'a' in literal true (expecting 'u')"),
            ("nil", "invalid character 'i' in literal null (expecting 'u')"),
            ("\u{7f}", r"invalid character '\x7f' looking for beginning of value"),
            ("é", "invalid character 'Ã' looking for beginning of value"),
            ("'", r"invalid character '\'' looking for beginning of value"),
        ] {
            assert_eq!(scan(text, 1).unwrap_err(), error, "{text}");
        }
    }

    #[test]
    fn nesting_has_a_limit() {
        assert!(scan(&"[".repeat(DEPTH_MAX), 4096).is_ok());
        let error = "invalid character '[' exceeded max depth";
        assert_eq!(scan(&"[".repeat(DEPTH_MAX + 1), 4096).unwrap_err(), error);
    }
}
