//! `datetime` and the methods of Go's `time.Time`.
//!
//! The template engine has no methods. So a time is the text that Go prints for it, and [`super::syntax`] turns
//! `datetime.UTC.Format "15:04"` into `timeMethod datetime "UTC.Format" "15:04"`.

use anyhow::{Context, Result, bail};
use gtmpl_ng::Value;
use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};

/// The name under which templates reach [`call`].
pub const METHOD: &str = "timeMethod";

/// The elements of Go's layouts as `strftime` formats. Each one stands before those that it starts with.
const ELEMENTS: [(&str, &str); 24] = [
    ("January", "%B"),
    ("Jan", "%b"),
    ("Monday", "%A"),
    ("Mon", "%a"),
    ("MST", "%Z"),
    ("2006", "%Y"),
    ("_2006", "_%Y"),
    ("002", "%j"),
    ("__2", "%_j"),
    ("_2", "%e"),
    ("01", "%m"),
    ("02", "%d"),
    ("03", "%I"),
    ("04", "%M"),
    ("05", "%S"),
    ("06", "%y"),
    ("15", "%H"),
    ("1", "%-m"),
    ("2", "%-d"),
    ("3", "%-I"),
    ("4", "%-M"),
    ("5", "%-S"),
    ("PM", "%p"),
    ("pm", "%P"),
];

pub fn now() -> String {
    display(&ZonedDateTime::now())
}

fn display(time: &ZonedDateTime) -> String {
    format(time, "2006-01-02 15:04:05.999999999 -0700 MST")
}

/// Calls a chain of methods, such as `UTC.Year`. `layout` is the argument of `Format`.
pub fn call(time: &str, methods: &str, layout: Option<&str>) -> Result<Value> {
    let (instant, zone) = time.rsplit_once(' ').unwrap_or_default();
    let instant = Timestamp::strptime("%F %T%.f %z", instant).with_context(|| format!("{time:?} is not a time"))?;
    let time = instant.to_zoned_datetime(if zone == "UTC" {
        TimeZone::UTC
    } else {
        TimeZone::system()
    });
    let (method, rest) = methods.split_once('.').unwrap_or((methods, ""));
    let value: Value = match method {
        "UTC" => display(&instant.to_zoned_datetime(TimeZone::UTC)).into(),
        "Local" => display(&instant.to_zoned_datetime(TimeZone::system())).into(),
        "String" => display(&time).into(),
        "Format" => format(&time, layout.context("Format needs a layout")?).into(),
        "Year" => time.year().into(),
        "Month" => format(&time, "January").into(),
        "Weekday" => format(&time, "Monday").into(),
        "Day" => time.day().into(),
        "YearDay" => time.day_of_year().into(),
        "Hour" => time.hour().into(),
        "Minute" => time.minute().into(),
        "Second" => time.second().into(),
        "Nanosecond" => time.subsec_nanosecond().into(),
        "Unix" => instant.as_second().into(),
        "UnixMilli" => instant.as_millisecond().into(),
        "UnixMicro" => instant.as_microsecond().into(),
        "UnixNano" => i64::try_from(instant.as_nanosecond())?.into(),
        _ => bail!("datetime.{method} is not supported"),
    };
    match rest {
        "" | "String" => Ok(value),
        rest => call(&value.to_string(), rest, layout),
    }
}

fn format(time: &ZonedDateTime, mut layout: &str) -> String {
    let mut text = String::new();
    while let Some(first) = layout.chars().next() {
        let found = fraction(time, layout)
            .or_else(|| offset(time, layout))
            .or_else(|| element(time, layout));
        let (part, rest) = found.unwrap_or_else(|| (first.into(), &layout[first.len_utf8()..]));
        text += &part;
        layout = rest;
    }
    text
}

/// Formats the start of the layout, and returns its rest.
fn element<'a>(time: &ZonedDateTime, layout: &'a str) -> Option<(String, &'a str)> {
    let (name, format) = ELEMENTS.iter().find(|(name, _)| layout.starts_with(name))?;
    let rest = &layout[name.len()..];
    let is_word = matches!(*name, "Jan" | "Mon") && rest.starts_with(|letter: char| letter.is_ascii_lowercase());
    (!is_word).then(|| (time.strftime(format).to_string(), rest))
}

/// `.000` has a fixed width, and `.999` drops trailing zeros.
fn fraction<'a>(time: &ZonedDateTime, layout: &'a str) -> Option<(String, &'a str)> {
    let digits = layout.strip_prefix(['.', ','])?;
    let digit = digits.chars().next().filter(|digit| matches!(digit, '0' | '9'))?;
    let rest = digits.trim_start_matches(digit);
    if rest.starts_with(|letter: char| letter.is_ascii_digit()) {
        return None;
    }
    let mut text = format!("{}{:09}", &layout[..1], time.subsec_nanosecond());
    text.truncate(layout.len() - rest.len());
    if digit == '9' {
        text.truncate(text.trim_end_matches(['0', '.', ',']).len());
    }
    Some((text, rest))
}

/// `-07:00` and its variants. With `Z` for the sign, UTC is written as `Z`.
fn offset<'a>(time: &ZonedDateTime, layout: &'a str) -> Option<(String, &'a str)> {
    let digits = layout.strip_prefix(['-', 'Z'])?;
    let shapes = ["07:00:00", "070000", "07:00", "0700", "07"];
    let shape = shapes.into_iter().find(|shape| digits.starts_with(shape))?;
    let mut text = if layout.starts_with('Z') && time.offset().is_zero() {
        "Z".to_owned()
    } else {
        time.strftime("%::z").to_string()
    };
    text.retain(|letter| letter != ':' || shape.contains(':'));
    text.truncate(1 + shape.len());
    Some((text, &digits[shape.len()..]))
}
