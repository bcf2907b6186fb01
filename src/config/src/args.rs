//! Reads the command line, in the syntax of Go's `flag` package, and the `ETCD_…` variables.

use std::ffi::OsString;

use quorate_client::http::{Location, Proxy};
use quorate_runtime::logging::{Level, Record};
use quorate_types::redact;

use super::experimental_flags::{Renamed, Successor};
use super::flags::{TABLE, find};
use super::settings::{SettingSource, Settings};
use super::value::Kind;
use super::{Exit, usage};

/// Reads the arguments into `settings`. Returns the first positional argument, if there is one.
pub(super) fn read_args(settings: &mut Settings, words: &[String]) -> Result<Option<String>, Exit> {
    let mut words = words.iter();
    while let Some(word) = words.next() {
        let name_and_value = match word.strip_prefix("--").or_else(|| word.strip_prefix('-')) {
            None => return Ok(Some(word.clone())),
            Some("") if word == "--" => return Ok(words.next().cloned()),
            Some("") => return Ok(Some(word.clone())),
            Some(rest) => rest,
        };
        if name_and_value.starts_with(['-', '=']) {
            return Err(Exit::usage(&format!("bad flag syntax: {word}")));
        }
        let (name, value) = match name_and_value.split_once('=') {
            Some((name, value)) => (name, Some(value)),
            None => (name_and_value, None),
        };
        let current = find(name);
        let Some(successor) = current.map(Successor::Flag).or_else(|| Successor::of(name)) else {
            if matches!(name, "h" | "help") {
                return Err(Exit::success(usage::flags(), usage::synopsis()));
            }
            return Err(Exit::usage(&format!("flag provided but not defined: -{name}")));
        };
        let kind = successor.kind();
        let value = match value {
            Some(value) => value,
            None if kind.is_switch() => "true",
            None => match words.next() {
                Some(value) => value,
                None => return Err(Exit::usage(&format!("flag needs an argument: -{name}"))),
            },
        };
        match kind.parse(value) {
            Ok(value) => match current {
                Some(index) => settings.set(index, SettingSource::CommandLine, value),
                None => settings.renamed.push(Renamed {
                    name: name.to_owned(),
                    successor,
                    origin: SettingSource::CommandLine,
                    value,
                }),
            },
            Err(reason) if kind == Kind::Bool => {
                return Err(Exit::usage(&format!(
                    "invalid boolean value {value:?} for -{name}: {reason}"
                )));
            }
            Err(reason) => {
                let value = redact::secrets(value);
                return Err(Exit::usage(&format!(
                    "invalid value {value:?} for flag -{name}: {reason}"
                )));
            }
        }
    }
    Ok(None)
}

/// Reads the variables into `settings` and adds a notice for each. An empty variable counts as unset. A variable whose
/// setting is also given as a flag terminates the process, even if the values are equal.
pub(super) fn read_env(
    settings: &mut Settings,
    env: &[(String, OsString)],
    notices: &mut Vec<Record>,
) -> Result<(), Exit> {
    let mut used = Vec::new();
    let mut conflicts = Vec::new();
    let mut refusal = None;
    for (index, flag) in TABLE.iter().enumerate() {
        let name = flag.env_name();
        let Some((_, value)) = env.iter().find(|(key, _)| *key == name) else {
            continue;
        };
        used.push(name.clone());
        if value.is_empty() || is_special(&name) {
            continue;
        }
        if settings.origin(index).is_some() {
            conflicts.push(name);
            continue;
        }
        let shown = redact(flag.name, &value.to_string_lossy());
        let Some(value) = value.to_str() else {
            let text = format!("invalid value {shown:?} for {name}: it is not valid UTF-8");
            refusal.get_or_insert_with(|| Exit::refused(text));
            continue;
        };
        match flag.kind.parse(value) {
            Ok(parsed) => {
                settings.set(index, SettingSource::Environment, parsed);
                let record = Record::new(Level::Info, "recognized and used environment variable");
                notices.push(record.field("variable-name", name).field("variable-value", shown));
            }
            Err(reason) => {
                refusal
                    .get_or_insert_with(|| Exit::refused(format_args!("invalid value {shown:?} for {name}: {reason}")));
            }
        }
    }
    for (name, value) in env {
        let value = value.to_string_lossy();
        if is_special(name) {
            let record = Record::new(Level::Warn, "cannot set special environment variable");
            notices.push(record.field("key", name.as_str()).field("value", value.into_owned()));
        } else if let Some(renamed) = renamed_variable(name, &value) {
            settings.renamed.push(renamed);
        } else if !used.contains(name) {
            let value = if looks_secret(name) {
                "(hidden)".to_owned()
            } else {
                redact::secrets(&value)
            };
            let record = Record::new(Level::Warn, "unrecognized environment variable");
            notices.push(record.field("environment-variable", format!("{name}={value}")));
        }
    }
    if let Some(name) = conflicts.into_iter().next() {
        let text = "conflicting environment variable is shadowed by corresponding command-line flag \
                    (either unset environment variable or disable flag))";
        return Err(Exit::fatal(
            Record::new(Level::Fatal, text).field("environment-variable", name),
        ));
    }
    refusal.map_or(Ok(()), Err)
}

/// With an invalid value the variable counts as unrecognized, as in etcd 3.7, so it does not prevent the start.
fn renamed_variable(name: &str, value: &str) -> Option<Renamed> {
    let flag = name.strip_prefix("ETCD_")?.to_lowercase().replace('_', "-");
    let successor = Successor::of(&flag).filter(|_| !value.is_empty())?;
    Some(Renamed {
        name: name.to_owned(),
        successor,
        origin: SettingSource::Environment,
        value: successor.kind().parse(value).ok()?,
    })
}

/// etcd's images set this variable to their release. It is not a setting.
fn is_special(name: &str) -> bool {
    name == "ETCD_VERSION"
}

/// An unknown variable may belong to a wrapper script and contain a password.
fn looks_secret(name: &str) -> bool {
    ["PASS", "SECRET", "TOKEN", "KEY", "CREDENTIAL", "USER", "DISCOVERY"]
        .iter()
        .any(|part| name.contains(part))
}

/// The command line for the log, without the values of secret flags.
pub(super) fn loggable(words: &[String]) -> Vec<String> {
    let mut previous = "";
    let mut shown = Vec::with_capacity(words.len());
    for word in words {
        // A word is the value of the flag before it, or a flag with its own value.
        let text = redact(flag_name(previous), word);
        shown.push(match text.split_once('=') {
            Some((flag, value)) => format!("{flag}={}", redact(flag_name(flag), value)),
            None => text,
        });
        previous = word;
    }
    shown
}

/// Empty if the word is not a flag.
fn flag_name(word: &str) -> &str {
    word.strip_prefix('-').unwrap_or_default().trim_start_matches('-')
}

/// The value of a flag without passwords and tokens.
fn redact(flag: &str, value: &str) -> String {
    let shown = match flag {
        _ if value.is_empty() => Some(String::new()),
        "discovery-user" | "discovery-password" | "discovery-token" => None,
        // It may be the password itself.
        "root-password-file" if !std::path::Path::new(value).exists() => None,
        "auth-token" => {
            let options = value.split(',').map(|option| match option.split_once('=') {
                Some(("priv-key", file)) if !std::path::Path::new(file).exists() => "priv-key=(hidden)",
                _ => option,
            });
            Some(redact::secrets(&options.collect::<Vec<_>>().join(",")))
        }
        "discovery" => Location::parse(value)
            .ok()
            .map(|url| format!("{}/(hidden)", url.server)),
        "discovery-proxy" => Proxy::parse(value).ok().map(|proxy| proxy.to_string()),
        _ => Some(redact::secrets(value)),
    };
    shown.unwrap_or_else(|| "(hidden)".to_owned())
}

/// Converts the arguments to text. The error names the first one that is not valid UTF-8.
pub(super) fn texts(words: impl Iterator<Item = OsString>) -> Result<Vec<String>, Exit> {
    let text = |(at, word): (usize, OsString)| {
        word.into_string()
            .map_err(|word| Exit::usage(&format!("argument {at} is not valid UTF-8: {}", word.to_string_lossy())))
    };
    words.enumerate().map(text).collect()
}

/// Returns the `ETCD_…` variables. All others are ignored, even if they are not valid UTF-8.
pub(super) fn etcd_variables(env: impl Iterator<Item = (OsString, OsString)>) -> Vec<(String, OsString)> {
    env.filter_map(|(name, value)| Some((name.into_string().ok()?, value)))
        .filter(|(name, _)| name.starts_with("ETCD_"))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn discovery_urls_are_logged_without_token_and_password() {
        for flag in ["--discovery", "-discovery-proxy"] {
            for url in [
                "http://u:a,secret@h/secret?k=secret",
                "u:secret@h:1",
                "http://u:a/secret@h",
            ] {
                let shown = loggable(&[format!("{flag}={url}"), flag.to_owned(), url.to_owned()]);
                assert!(!shown.concat().contains("secret"), "{shown:?}");
            }
        }
    }

    #[test]
    fn secrets_do_not_reach_the_log() {
        let words = [
            "q",
            "--discovery-password=hunter2",
            "-discovery-user",
            "u:hunter2",
            "--name=m",
            "http://u:hunter2@h:1,http://i:1",
        ];
        let words: Vec<_> = words.iter().map(|word| (*word).to_owned()).collect();
        let shown = loggable(&words).join(" ");
        let expected =
            "q --discovery-password=(hidden) -discovery-user (hidden) --name=m http://(hidden)@h:1,http://i:1";
        assert_eq!(shown, expected);
    }
}
