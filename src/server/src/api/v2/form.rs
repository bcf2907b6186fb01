//! Reads forms and queries as Go's `net/http` does, with its error texts. Names and values are bytes, because clients
//! may send any.

#[cfg(any(test, feature = "testing"))]
pub mod properties;

use std::borrow::Cow;

use memchr::{memchr, memchr2};

/// Bytes without escapes. They are copied only if there were any.
type Text<'t> = Cow<'t, [u8]>;

/// The fields of the keys API.
const NAMES: [&str; 14] = [
    "value",
    "ttl",
    "dir",
    "prevExist",
    "prevIndex",
    "prevValue",
    "refresh",
    "recursive",
    "sorted",
    "quorum",
    "wait",
    "waitIndex",
    "stream",
    "noValueOnSuccess",
];

/// The first value of each of [`NAMES`]. Other fields are checked and dropped, because a form may have millions.
#[derive(Debug, Default)]
pub struct Form<'t>(Vec<(&'static str, Text<'t>)>);

impl<'t> Form<'t> {
    /// Appends the fields of a query or of a form's body.
    pub fn add(&mut self, text: &'t [u8]) -> Result<(), String> {
        let mut rest = text;
        while !rest.is_empty() {
            let (field, after) = split(rest, b'&');
            rest = after;
            if field.is_empty() {
                continue;
            }
            if memchr(b';', field).is_some() {
                return Err("invalid semicolon separator in query".to_owned());
            }
            let (name, value) = split(field, b'=');
            let name = unescape(name, Plus::IsSpace)?;
            let value = unescape(value, Plus::IsSpace)?;
            if let Some(name) = NAMES.iter().find(|known| *known.as_bytes() == *name)
                && self.get(name).is_none()
            {
                self.0.push((name, value));
            }
        }
        Ok(())
    }

    pub fn get(&self, name: &str) -> Option<&[u8]> {
        debug_assert!(NAMES.contains(&name), "{name} is not kept");
        let found = self.0.iter().find(|(given, _)| *given == name);
        found.map(|(_, value)| &**value)
    }
}

/// Splits the text at the first `at`.
fn split(text: &[u8], at: u8) -> (&[u8], &[u8]) {
    match memchr(at, text) {
        Some(end) => (&text[..end], &text[end + 1..]),
        None => (text, b""),
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Plus {
    /// In queries and forms.
    IsSpace,
    /// In paths.
    IsPlus,
}

/// Resolves `%` escapes.
pub fn unescape(text: &[u8], plus: Plus) -> Result<Cow<'_, [u8]>, String> {
    if memchr2(b'%', b'+', text).is_none() {
        return Ok(Cow::Borrowed(text));
    }
    let mut out = Vec::with_capacity(text.len());
    let mut rest = text;
    while let Some((first, after)) = rest.split_first() {
        rest = after;
        match first {
            b'%' => {
                let digit = |at: usize| after.get(at).and_then(|byte| char::from(*byte).to_digit(16));
                let (Some(high), Some(low)) = (digit(0), digit(1)) else {
                    let shown = &after[..after.len().min(2)];
                    return Err(format!("invalid URL escape {:?}", format!("%{}", shown.escape_ascii())));
                };
                out.push((high << 4 | low) as u8);
                rest = &after[2..];
            }
            b'+' if plus == Plus::IsSpace => out.push(b' '),
            byte => out.push(*byte),
        }
    }
    Ok(Cow::Owned(out))
}

const FORM: &str = "application/x-www-form-urlencoded";

/// Whether a body with this content type is a form. Bodies of other types are ignored.
pub fn is_form(content_type: &str) -> Result<bool, String> {
    match content_type {
        "" => return Ok(false),
        FORM => return Ok(true),
        _ => {}
    }
    let name = content_type.split(';').next().unwrap_or_default().trim();
    let is_token = |text: &str| {
        text.bytes()
            .all(|byte| byte.is_ascii_graphic() && !b"()<>@,;:\\\"/[]?=".contains(&byte))
    };
    let refused = match name.split_once('/') {
        None if name.is_empty() => "no media type",
        None if is_token(name) => return Ok(false),
        None => "expected slash after first token",
        Some(("", _)) => "no media type",
        Some((first, _)) if !is_token(first) => "expected slash after first token",
        Some((_, "")) => "expected token after slash",
        Some((_, second)) if !is_token(second) => "unexpected content after media subtype",
        Some(_) => return Ok(name.eq_ignore_ascii_case(FORM)),
    };
    Err(format!("mime: {refused}"))
}

/// Bytes as text, for error messages.
pub fn shown(bytes: &[u8]) -> Cow<'_, str> {
    String::from_utf8_lossy(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_read_as_go_reads_them() {
        let mut form = Form::default();
        form.add(b"value=1+2%2B&&dir&value=3&a&t%74l=%ff=").unwrap();
        assert_eq!(form.get("value"), Some(&b"1 2+"[..]));
        assert_eq!(form.get("dir"), Some(&b""[..]));
        assert_eq!(form.get("ttl"), Some(&b"\xff="[..]));
        assert_eq!(form.get("wait"), None);
        assert_eq!(form.0.len(), 3);
        for (text, error) in [
            ("a=%zz", r#"invalid URL escape "%zz""#),
            ("%4", r#"invalid URL escape "%4""#),
            ("a=1;b=2", "invalid semicolon separator in query"),
        ] {
            assert_eq!(Form::default().add(text.as_bytes()), Err(error.to_owned()));
        }
        assert_eq!(&*unescape(b"/a+b%20", Plus::IsPlus).unwrap(), b"/a+b ");
    }

    #[test]
    fn only_forms_are_read() {
        assert_eq!(is_form("application/x-www-form-urlencoded; charset=utf-8"), Ok(true));
        assert_eq!(is_form("Application/X-WWW-Form-Urlencoded"), Ok(true));
        assert_eq!(is_form("application/json"), Ok(false));
        assert_eq!(is_form("json"), Ok(false));
        assert_eq!(is_form(""), Ok(false));
        assert_eq!(is_form("x/"), Err("mime: expected token after slash".to_owned()));
        assert_eq!(is_form(";"), Err("mime: no media type".to_owned()));
    }
}
