//! Reads `--user-rate-limits` and `--prefix-quotas`, which are lists of `NAME=LIMIT`.

use crate::config::Exit;
use crate::config::settings::Settings;
use crate::config::value::parse_size;

pub(super) fn user_rate_limits(settings: &Settings) -> Result<Vec<(String, u32)>, Exit> {
    let rate = |text: &str| {
        text.parse()
            .map_err(|_| "expected a whole number of requests per second".to_owned())
    };
    pairs(settings, "user-rate-limits", "alice=100", rate)
}

pub(super) fn prefix_quotas(settings: &Settings) -> Result<Vec<(String, u64)>, Exit> {
    pairs(settings, "prefix-quotas", "/shop/=100MiB", parse_size)
}

fn pairs<T>(
    settings: &Settings,
    flag: &str,
    example: &str,
    parse: impl Fn(&str) -> Result<T, String>,
) -> Result<Vec<(String, T)>, Exit> {
    let mut pairs: Vec<(String, T)> = Vec::new();
    for entry in settings
        .list(flag)
        .iter()
        .map(|entry| entry.trim())
        .filter(|entry| !entry.is_empty())
    {
        let invalid = |why: String| Exit::refused(format_args!("--{flag} has the entry {entry:?}: {why}"));
        let pair = entry.rsplit_once('=').filter(|(name, _)| !name.is_empty());
        let (name, limit) = pair.ok_or_else(|| invalid(format!("expected a name and a limit, as in {example}")))?;
        if pairs.iter().any(|(earlier, _)| earlier == name) {
            return Err(invalid("an earlier entry has the same name".to_owned()));
        }
        pairs.push((name.to_owned(), parse(limit).map_err(invalid)?));
    }
    Ok(pairs)
}
