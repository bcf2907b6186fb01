//! Turns the JSON text of a request into its protobuf message. The accepted input and the error texts are those of Go's
//! protobuf library, which etcd's gateway uses.
//!
//! A nested message begins with its length, which is known only at its end. So the reader records the position of each
//! length, and inserts all of them in the end.

use std::borrow::Cow;

use base64::alphabet::{self, Alphabet};
use base64::engine::general_purpose::{GeneralPurpose, GeneralPurposeConfig};
use base64::engine::{DecodePaddingMode, Engine as _};
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint};
use quorate_types::Error;
use quorate_types::schema::{Field, Kind, Message};

use super::json_scanner::Scanner;

/// An error shows this many bytes of the refused value at most.
const SHOWN_BYTES_MAX: usize = 1000;

/// Encodes the message that the text describes. The text has passed a [`Scanner`]. The error is for the client.
/// `nested_max` limits the nested messages, because each takes more memory than its text.
pub fn read(message: &'static Message, text: &[u8], nested_max: usize) -> Result<Vec<u8>, String> {
    let mut reader = Reader {
        text,
        at: 0,
        out: Vec::with_capacity(text.len() / 4 * 3 + 16),
        lengths: Vec::new(),
        inserted: 0,
        open: Vec::new(),
    };
    reader.peek();
    reader.begin(message)?;
    while let Some(list) = reader.open.last().map(|level| level.list) {
        match (reader.peek(), list) {
            (b'}', _) => reader.close(),
            (b']', Some(_)) => {
                reader.at += 1;
                reader.level().list = None;
            }
            (_, Some(field)) => reader.nested(field)?,
            (_, None) => reader.field()?,
        }
        if reader.lengths.len() > nested_max {
            // Only a transaction can have many.
            return Err(Error::TooManyOps.text().to_owned());
        }
    }
    Ok(reader.finish())
}

struct Reader<'t> {
    text: &'t [u8],
    at: usize,
    /// The message without the lengths of nested messages.
    out: Vec<u8>,
    /// Where these lengths belong, and what they are.
    lengths: Vec<(usize, usize)>,
    /// Bytes that the known lengths will take.
    inserted: usize,
    open: Vec<Level>,
}

/// A message that is being read.
struct Level {
    message: &'static Message,
    /// Fields that were named, and those of them that have a value. One bit for each field.
    named: u64,
    valued: u64,
    /// The repeated field whose messages are being read.
    list: Option<&'static Field>,
    /// Its entry in `lengths`, and `inserted` when it began. The outermost message has no length.
    length: Option<(usize, usize)>,
}

enum Token<'t> {
    Text(Cow<'t, [u8]>),
    Number(&'t [u8]),
    Word(&'t [u8]),
    /// The start of an object or an array.
    Open,
}

impl<'t> Reader<'t> {
    /// Skips what separates tokens, and returns the first byte of the next one. The syntax has been checked, so commas
    /// and colons are where they belong.
    fn peek(&mut self) -> u8 {
        while let Some(b' ' | b'\t' | b'\r' | b'\n' | b',' | b':') = self.text.get(self.at) {
            self.at += 1;
        }
        self.text.get(self.at).copied().unwrap_or(b'}')
    }

    fn level(&mut self) -> &mut Level {
        self.open.last_mut().expect("called only while a message is open")
    }

    fn begin(&mut self, message: &'static Message) -> Result<(), String> {
        if self.peek() != b'{' {
            return Err(self.unexpected());
        }
        self.at += 1;
        self.open.push(Level {
            message,
            named: 0,
            valued: 0,
            list: None,
            length: None,
        });
        Ok(())
    }

    fn close(&mut self) {
        self.at += 1;
        if let Some((length, inserted_before)) = self.open.pop().and_then(|level| level.length) {
            let (start, len) = &mut self.lengths[length];
            *len = self.out.len() - *start + self.inserted - inserted_before;
            self.inserted += encoded_len_varint(*len as u64);
        }
    }

    fn nested(&mut self, field: &'static Field) -> Result<(), String> {
        let Kind::Message(message) = field.kind else {
            return Err(self.unexpected());
        };
        self.begin(message)?;
        encode_key(field.number, WireType::LengthDelimited, &mut self.out);
        self.level().length = Some((self.lengths.len(), self.inserted));
        self.lengths.push((self.out.len(), 0));
        Ok(())
    }

    fn finish(self) -> Vec<u8> {
        if self.lengths.is_empty() {
            return self.out;
        }
        let mut whole = Vec::with_capacity(self.out.len() + self.inserted);
        let mut copied = 0;
        for (at, len) in self.lengths {
            whole.extend_from_slice(&self.out[copied..at]);
            encode_varint(len as u64, &mut whole);
            copied = at;
        }
        whole.extend_from_slice(&self.out[copied..]);
        whole
    }

    /// Reads a field of the innermost message: its name, and its value unless that is a message or a list of them.
    fn field(&mut self) -> Result<(), String> {
        let start = self.at;
        let name = self.string()?;
        let raw = start..self.at;
        let message = self.level().message;
        let Some(position) = message.position(&name) else {
            self.peek();
            self.skip();
            return Ok(());
        };
        let field = &message.fields[position];
        let bit = 1u64 << position;
        let level = self.level();
        if level.named & bit != 0 {
            return Err(self.malformed(start, format_args!("duplicate field {}", self.shown(raw))));
        }
        level.named |= bit;
        if self.peek() == b'n' {
            self.skip();
            return Ok(());
        }
        if field.is_repeated {
            return self.list(field);
        }
        let level = self.level();
        level.valued |= bit;
        let valued = level.valued;
        if let Some(oneof) = field.oneof {
            let mut others = message
                .fields
                .iter()
                .enumerate()
                .filter(|(other, _)| *other != position);
            if others.any(|(other, field)| field.oneof == Some(oneof) && valued & (1 << other) != 0) {
                let raw = self.shown(raw);
                return Err(self.malformed(start, format_args!("error parsing {raw}, oneof {oneof} is already set")));
            }
        }
        match field.kind {
            Kind::Message(_) => self.nested(field),
            _ => self.scalar(field),
        }
    }

    fn list(&mut self, field: &'static Field) -> Result<(), String> {
        if self.peek() != b'[' {
            return Err(self.unexpected());
        }
        self.at += 1;
        if let Kind::Message(_) = field.kind {
            self.level().list = Some(field);
            return Ok(());
        }
        while self.peek() != b']' {
            self.scalar(field)?;
        }
        self.at += 1;
        Ok(())
    }

    fn scalar(&mut self, field: &'static Field) -> Result<(), String> {
        let start = self.at;
        let token = self.token()?;
        let kind = match field.kind {
            Kind::Bool => "bool",
            Kind::Int32 => "int32",
            Kind::Int64 => "int64",
            Kind::Uint32 => "uint32",
            Kind::Uint64 => "uint64",
            Kind::String => "string",
            Kind::Bytes => "bytes",
            Kind::Enum(_) => "enum",
            Kind::Message(_) => "message",
        };
        let number = match (field.kind, &token) {
            (Kind::Bool, Token::Word(b"true")) => Some(1),
            (Kind::Bool, Token::Word(b"false")) => Some(0),
            // Negative numbers are written as 64 bits in two's complement, whatever the type.
            (Kind::Int32, token) => integer(token)
                .and_then(|number| i32::try_from(number).ok())
                .map(|n| n as u64),
            (Kind::Int64, token) => integer(token)
                .and_then(|number| i64::try_from(number).ok())
                .map(|n| n as u64),
            (Kind::Uint32, token) => integer(token)
                .and_then(|number| u32::try_from(number).ok())
                .map(u64::from),
            (Kind::Uint64, token) => integer(token).and_then(|number| u64::try_from(number).ok()),
            (Kind::Enum(_), Token::Number(number)) => {
                whole(number).and_then(|n| i32::try_from(n).ok()).map(|n| n as u64)
            }
            (Kind::Enum(of), Token::Text(name)) => match of.number(name) {
                Some(number) => Some(number as u64),
                // As unknown fields are ignored, so are unknown names.
                None => return Ok(()),
            },
            (Kind::String, Token::Text(text)) => {
                self.put_bytes(field, text);
                return Ok(());
            }
            (Kind::Bytes, Token::Text(text)) => match base64(text) {
                Some(bytes) => {
                    self.put_bytes(field, &bytes);
                    return Ok(());
                }
                None => None,
            },
            _ => None,
        };
        let Some(number) = number else {
            let name = field.json_name;
            let raw = self.shown(start..self.at);
            return Err(self.malformed(start, format_args!("invalid value for {kind} field {name}: {raw}")));
        };
        if number != 0 || has_presence(field) {
            encode_key(field.number, WireType::Varint, &mut self.out);
            encode_varint(number, &mut self.out);
        }
        Ok(())
    }

    fn put_bytes(&mut self, field: &Field, bytes: &[u8]) {
        if !bytes.is_empty() || has_presence(field) {
            encode_key(field.number, WireType::LengthDelimited, &mut self.out);
            encode_varint(bytes.len() as u64, &mut self.out);
            self.out.extend_from_slice(bytes);
        }
    }

    /// Reads a scalar value. Of an object or an array, it reads only the first byte.
    fn token(&mut self) -> Result<Token<'t>, String> {
        let start = self.at;
        match self.peek() {
            b'"' => return Ok(Token::Text(self.string()?)),
            b'{' | b'[' => {
                self.at += 1;
                return Ok(Token::Open);
            }
            _ => self.skip_plain(),
        }
        let token = &self.text[start..self.at];
        Ok(match token.first() {
            Some(b'-' | b'0'..=b'9') => Token::Number(token),
            _ => Token::Word(token),
        })
    }

    /// Skips a number or a word.
    fn skip_plain(&mut self) {
        let rest = &self.text[self.at..];
        let is_part = |byte: &&u8| matches!(**byte, b'+' | b'-' | b'.' | b'0'..=b'9' | b'a'..=b'z' | b'A'..=b'Z');
        self.at += rest.iter().take_while(is_part).count();
    }

    /// Skips the next value, whatever it is.
    fn skip(&mut self) {
        let mut depth = 0usize;
        loop {
            match self.peek() {
                b'"' => {
                    self.skip_string();
                }
                b'{' | b'[' => {
                    depth += 1;
                    self.at += 1;
                }
                b'}' | b']' => {
                    depth = depth.saturating_sub(1);
                    self.at += 1;
                }
                _ => self.skip_plain(),
            }
            if depth == 0 || self.at >= self.text.len() {
                return;
            }
        }
    }

    /// Skips a string. Returns whether it has escapes.
    fn skip_string(&mut self) -> bool {
        let mut has_escapes = false;
        self.at += 1;
        loop {
            match self.text.get(self.at) {
                Some(b'\\') => {
                    has_escapes = true;
                    self.at += 2;
                }
                Some(b'"') | None => {
                    self.at += 1;
                    return has_escapes;
                }
                Some(_) => self.at += 1,
            }
        }
    }

    fn string(&mut self) -> Result<Cow<'t, [u8]>, String> {
        let start = self.at;
        let has_escapes = self.skip_string();
        let text = &self.text[start + 1..self.at - 1];
        let Ok(valid) = std::str::from_utf8(text) else {
            return Err(self.syntax(start, format_args!("invalid UTF-8 in string")));
        };
        if !has_escapes {
            return Ok(Cow::Borrowed(text));
        }
        match unescaped(valid) {
            Ok(text) => Ok(Cow::Owned(text.into_bytes())),
            Err(escape) => Err(self.syntax(start, format_args!("invalid escape code {escape:?} in string"))),
        }
    }

    fn unexpected(&mut self) -> String {
        let start = self.at;
        match self.token() {
            Ok(_) => self.syntax(start, format_args!("unexpected token {}", self.shown(start..self.at))),
            Err(error) => error,
        }
    }

    fn shown(&self, token: std::ops::Range<usize>) -> String {
        let token = &self.text[token];
        let mut text = String::from_utf8_lossy(&token[..token.len().min(SHOWN_BYTES_MAX)]).into_owned();
        if token.len() > SHOWN_BYTES_MAX {
            text.push('…');
        }
        text
    }

    fn malformed(&self, at: usize, what: std::fmt::Arguments<'_>) -> String {
        let (line, column) = self.position(at);
        format!("proto: (line {line}:{column}): {what}")
    }

    fn syntax(&self, at: usize, what: std::fmt::Arguments<'_>) -> String {
        let (line, column) = self.position(at);
        format!("proto: syntax error (line {line}:{column}): {what}")
    }

    /// Line and column, counted from 1.
    fn position(&self, at: usize) -> (usize, usize) {
        let before = &self.text[..at];
        let line = before.iter().filter(|byte| **byte == b'\n').count() + 1;
        let begin = before
            .iter()
            .rposition(|byte| *byte == b'\n')
            .map_or(0, |newline| newline + 1);
        (line, String::from_utf8_lossy(&before[begin..]).chars().count() + 1)
    }
}

/// Whether the message differs if the field is left out while it has its default value.
fn has_presence(field: &Field) -> bool {
    field.is_repeated || field.oneof.is_some()
}

/// Resolves escapes. The error is the first invalid one.
fn unescaped(text: &str) -> Result<String, &str> {
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find('\\') {
        out.push_str(&rest[..at]);
        rest = &rest[at..];
        let escape = rest.as_bytes()[1];
        if escape != b'u' {
            out.push(match escape {
                b'b' => '\u{8}',
                b'f' => '\u{c}',
                b'n' => '\n',
                b'r' => '\r',
                b't' => '\t',
                other => char::from(other),
            });
            rest = &rest[2..];
            continue;
        }
        let unit = |text: &str| {
            text.strip_prefix("\\u")
                .and_then(|text| u16::from_str_radix(text.get(..4)?, 16).ok())
        };
        let first = unit(rest).ok_or(rest)?;
        // A character beyond the first 65,536 has two escapes.
        let second = unit(&rest[6..]).filter(|_| (0xd800..0xdc00).contains(&first));
        let units = [first, second.unwrap_or_default()];
        let len = if second.is_some() { 2 } else { 1 };
        match char::decode_utf16(units[..len].iter().copied()).next() {
            Some(Ok(character)) => out.push(character),
            _ => return Err(&rest[..6]),
        }
        rest = &rest[6 * len..];
    }
    out.push_str(rest);
    Ok(out)
}

/// An integer may also be written as a string, because JavaScript's numbers have only 53 bits.
fn integer(token: &Token<'_>) -> Option<i128> {
    match token {
        Token::Number(number) => whole(number),
        Token::Text(text) => {
            let mut scanner = Scanner::default();
            let is_number =
                text.last().is_some_and(u8::is_ascii_digit) && scanner.feed(text) == Ok(None) && scanner.finish();
            is_number.then(|| whole(text))?
        }
        Token::Word(_) | Token::Open => None,
    }
}

/// The value of a JSON number that has no fraction: `5`, `5.0` and `50e-1` are the same.
fn whole(number: &[u8]) -> Option<i128> {
    /// More than the largest 64-bit number has.
    const DIGITS_MAX: usize = 20;
    let text = std::str::from_utf8(number).ok()?;
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (sign, mantissa) = match mantissa.strip_prefix('-') {
        Some(mantissa) => (-1, mantissa),
        None => (1, mantissa),
    };
    let (digits, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let fraction = fraction.trim_end_matches('0');
    let digits = [digits, fraction].concat();
    let digits = digits.trim_start_matches('0');
    if digits.is_empty() {
        return Some(0);
    }
    let shift = exponent.parse::<i64>().ok()?.checked_sub(fraction.len() as i64)?;
    let zeros = usize::try_from(shift.unsigned_abs()).ok()?;
    let digits = match shift {
        0.. if digits.len().saturating_add(zeros) <= DIGITS_MAX => digits.to_owned() + &"0".repeat(zeros),
        0.. => return None,
        _ => {
            let (digits, cut) = digits.split_at_checked(digits.len().checked_sub(zeros)?)?;
            cut.bytes().all(|digit| digit == b'0').then(|| digits.to_owned())?
        }
    };
    digits.parse::<i128>().ok().map(|value| sign * value)
}

/// Decodes both alphabets, with and without padding. As in Go, line breaks are ignored.
fn base64(text: &[u8]) -> Option<Vec<u8>> {
    const fn engine(alphabet: &Alphabet, padding: DecodePaddingMode) -> GeneralPurpose {
        let config = GeneralPurposeConfig::new()
            .with_decode_allow_trailing_bits(true)
            .with_decode_padding_mode(padding);
        GeneralPurpose::new(alphabet, config)
    }
    static STANDARD: GeneralPurpose = engine(&alphabet::STANDARD, DecodePaddingMode::Indifferent);
    static URL_SAFE: GeneralPurpose = engine(&alphabet::URL_SAFE, DecodePaddingMode::Indifferent);
    let mut breaks = false;
    let mut is_url_safe = false;
    for byte in text {
        breaks |= matches!(byte, b'\r' | b'\n');
        is_url_safe |= matches!(byte, b'-' | b'_');
    }
    let text = if breaks {
        Cow::Owned(
            text.iter()
                .copied()
                .filter(|byte| !matches!(byte, b'\r' | b'\n'))
                .collect(),
        )
    } else {
        Cow::Borrowed(text)
    };
    let engine = if is_url_safe { &URL_SAFE } else { &STANDARD };
    engine.decode(&text).ok()
}

#[cfg(test)]
mod tests;
