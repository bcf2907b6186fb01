//! Reads `--user-rate-limits` and `--prefix-quotas`, which are lists of `NAME=LIMIT`.

use quorate_runtime::logging::{Level, Record};
use quorate_types::list;
use quorate_types::size::parse_size;

use crate::Exit;
use crate::settings::Settings;

pub(super) fn user_rate_limits(settings: &Settings, notices: &mut Vec<Record>) -> Result<Vec<(String, u32)>, Exit> {
    let rate = |text: &str| {
        text.parse()
            .map_err(|_| "expected a whole number of requests per second".to_owned())
    };
    pairs(settings, "user-rate-limits", "alice=100", rate, notices)
}

pub(super) fn prefix_quotas(settings: &Settings, notices: &mut Vec<Record>) -> Result<Vec<(String, u64)>, Exit> {
    pairs(settings, "prefix-quotas", "/shop/=100MiB", parse_size, notices)
}

fn pairs<T>(
    settings: &Settings,
    flag: &str,
    example: &str,
    parse: impl Fn(&str) -> Result<T, String>,
    notices: &mut Vec<Record>,
) -> Result<Vec<(String, T)>, Exit> {
    let mut pairs: Vec<(String, T)> = Vec::new();
    for entry in settings.list(flag) {
        let invalid = |why: String| Exit::refused(format_args!("--{flag} has the entry {entry:?}: {why}"));
        let listed = list::pairs(&entry, &parse).map_err(|why| invalid(format!("{why}, as in {example}")))?;
        for (name, limit) in listed {
            if pairs.iter().any(|(earlier, _)| earlier == name) {
                return Err(invalid("an earlier entry has the same name".to_owned()));
            }
            if name.contains(|letter| letter == '=' || list::is_separator(letter)) {
                let record = Record::new(
                    Level::Warn,
                    "the name of a limit looks like a list, but counts as one name",
                );
                notices.push(record.field("flag", flag).field("name", name));
            }
            pairs.push((name.to_owned(), limit));
        }
    }
    Ok(pairs)
}
