//! The types of flags, and how their text is parsed. Rules and error texts are those of Go's `flag` package and of
//! etcd's own flag types.

use super::feature_gates::Gates;
use quorate_types::size::parse_size;
use quorate_types::url::{Url, parse_list};
use quorate_types::{go, list};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Bool,
    Int,
    Uint,
    Uint32,
    Duration,
    /// A size in bytes: an integer, or a text with a unit.
    Size,
    /// Sizes that are an `Int` or a `Uint` in etcd. They keep its errors, but may have a unit.
    IntSize,
    UintSize,
    Text,
    Urls,
    /// A comma-separated text or, in the file, also a list. Duplicates are removed.
    List,
    /// `*`, an empty text, or URLs.
    Cors,
    ClusterState,
    DiscoveryFallback,
    V2Deprecation,
    /// `A=true,B=false`
    Gates,
    /// Accepts any text, and also no value.
    Anything,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Value {
    Bool(bool),
    Int(i64),
    Uint(u64),
    /// The duration in nanoseconds. It may be negative.
    Duration(i64),
    Text(String),
    Urls(Vec<Url>),
    List(Vec<String>),
    Gates(Gates),
}

impl Kind {
    /// Whether the flag may have no value on the command line.
    pub fn is_switch(self) -> bool {
        matches!(self, Kind::Bool | Kind::Anything)
    }

    /// `Ok(None)` means that the text is valid and keeps the current value.
    pub fn parse(self, text: &str) -> Result<Option<Value>, String> {
        let value = match self {
            Kind::Bool => Value::Bool(go::parse_bool(text).ok_or("parse error")?),
            Kind::Int => Value::Int(go::parse_int(text).map_err(go::NumberError::flag_text)?),
            Kind::Uint => Value::Uint(go::parse_uint(text, 64).map_err(go::NumberError::flag_text)?),
            Kind::Uint32 => {
                // etcd returns the error text of its library here.
                let invalid = |error: go::NumberError| format!("strconv.ParseUint: parsing {text:?}: {}", error.text());
                Value::Uint(go::parse_uint(text, 32).map_err(invalid)?)
            }
            Kind::Duration => Value::Duration(go::parse_duration(text).map_err(|_| "parse error")?),
            Kind::Size => Value::Uint(parse_size(text)?),
            Kind::IntSize => return Kind::Int.parse(&without_unit(text)),
            Kind::UintSize => return Kind::Uint.parse(&without_unit(text)),
            Kind::Text | Kind::Anything => Value::Text(text.to_owned()),
            // An empty URL list keeps the current value.
            Kind::Urls if text.is_empty() => return Ok(None),
            Kind::Urls => Value::Urls(parse_list(text)?),
            // An empty list of allowed names must not allow all.
            Kind::List if list::items(text).next().is_none() => Value::List(vec![String::new()]),
            Kind::List => Value::List(unique(list::items(text).map(str::to_owned))),
            Kind::Cors => {
                if !matches!(text, "" | "*") {
                    parse_list(text)?;
                }
                Value::Text(text.to_owned())
            }
            Kind::ClusterState => choice(text, &["new", "existing", "auto"], || "invalid value".to_owned())?,
            Kind::DiscoveryFallback => choice(text, &["exit", "proxy"], || "invalid value".to_owned())?,
            Kind::V2Deprecation => {
                let known = ["write-only", "write-only-skip-check", "write-only-drop-data", "gone"];
                choice(text, &known, || format!("invalid value {text:?}"))?
            }
            Kind::Gates => Value::Gates(Gates::parse(text)?),
        };
        Ok(Some(value))
    }
}

/// Converts a size with a unit to its number of bytes, and keeps any other text.
fn without_unit(text: &str) -> String {
    match parse_size(text) {
        Ok(bytes) if text.ends_with(char::is_alphabetic) => bytes.to_string(),
        _ => text.to_owned(),
    }
}

fn choice(text: &str, known: &[&str], error_text: impl FnOnce() -> String) -> Result<Value, String> {
    if known.contains(&text) {
        Ok(Value::Text(text.to_owned()))
    } else {
        Err(error_text())
    }
}

/// Removes duplicates and keeps the order.
pub(super) fn unique(items: impl Iterator<Item = String>) -> Vec<String> {
    let mut seen = Vec::new();
    for item in items {
        if !seen.contains(&item) {
            seen.push(item);
        }
    }
    seen
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_hold_each_item_once() {
        let list = |items: &[&str]| Ok(Some(Value::List(items.iter().map(|item| (*item).to_owned()).collect())));
        assert_eq!(Kind::List.parse("b,a,b"), list(&["b", "a"]));
        assert_eq!(Kind::List.parse(""), list(&[""]));
    }
}
