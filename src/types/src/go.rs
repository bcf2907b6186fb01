//! Numbers, booleans, strings and durations as Go's standard library reads and prints them. Settings accept what etcd accepts,
//! and log lines, error texts and metrics pages equal etcd's.

mod duration;
mod float;
mod parse;
mod string;

pub use duration::GoDuration;
pub use float::GoFloat;
pub use parse::{NumberError, parse_bool, parse_decimal, parse_duration, parse_int, parse_uint};
pub use string::unquote;

/// Formats texts as Go prints a list of strings.
pub fn quoted_list<'a>(texts: impl IntoIterator<Item = &'a str>) -> String {
    let quoted: Vec<_> = texts.into_iter().map(|text| format!("{text:?}")).collect();
    format!("[{}]", quoted.join(" "))
}

/// An error of the operating system in the words of Go, which has no number behind it.
pub fn error_text(error: &impl ToString) -> String {
    let text = error.to_string();
    let text = text.split(" (os error").next().unwrap_or_default();
    let mut letters = text.chars();
    letters
        .next()
        .map_or_else(String::new, |first| first.to_lowercase().chain(letters).collect())
}
