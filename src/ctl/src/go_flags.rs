//! Rewrites a command line that Go's programs accept into one that clap reads in the same way.
//!
//! In Go, flags may stand before their command, switches may have a value, the word after a flag is its value even if
//! it begins with a dash, and integers may have a base.

use std::any::TypeId;
use std::ffi::OsString;

use clap::{Arg, ArgAction, Command};
use quorate_types::go;

use crate::common::command_line::may_take_next_word;

/// `words` begins with the name of the program. The errors are those of etcdctl.
pub fn resolve(words: &[OsString], root: &Command) -> Result<Vec<OsString>, String> {
    let (path, words) = commands_first(words, root);
    let mut resolved = Vec::new();
    let mut words = words.into_iter();
    while let Some(word) = words.next() {
        if word == "--" {
            resolved.push(word);
            break;
        }
        let text = word.to_str().unwrap_or_default();
        let (name, value) = text
            .split_once('=')
            .map_or((text, None), |(name, value)| (name, Some(value)));
        let Some(flag) = find(&path, name) else {
            match value {
                Some(value) if name == "--help" => resolved.extend(boolean(name, value)?.then(|| name.into())),
                _ => resolved.push(word),
            }
            continue;
        };
        match value {
            // Some switches read the value themselves.
            Some(value) if matches!(flag.get_action(), ArgAction::SetTrue) && flag.get_num_args().is_none() => {
                // The last value counts.
                resolved.retain(|earlier| !earlier.to_str().is_some_and(|earlier| is_named(flag, earlier)));
                resolved.extend(boolean(name, value)?.then(|| name.into()));
            }
            Some(value) => resolved.push(with_value(flag, name, value.into())?),
            None if takes_next_word(flag) => {
                let value = words.next().ok_or_else(|| missing_value(name))?;
                resolved.push(with_value(flag, name, value)?);
            }
            None => resolved.push(word),
        }
    }
    resolved.extend(words);
    Ok(resolved)
}

/// Moves the names of the commands before the flags. Also returns those commands, from `root` down.
fn commands_first<'c>(words: &[OsString], root: &'c Command) -> (Vec<&'c Command>, Vec<OsString>) {
    let mut words = words.to_vec();
    let mut path = vec![root];
    let mut command = root;
    let mut at = 1;
    while command.has_subcommands()
        && let Some(word) = words
            .get(at)
            .and_then(|word| word.to_str())
            .filter(|word| *word != "--")
    {
        if word.starts_with('-') {
            let has_value = find(&path, word).map_or_else(|| may_take_next_word(word), takes_next_word);
            at += 1 + usize::from(has_value);
            continue;
        }
        let Some(next) = subcommand(command, word) else { break };
        words[path.len()..=at].rotate_right(1);
        command = next;
        path.push(next);
        at += 1;
    }
    (path, words)
}

/// The command with this name, or the only one whose name begins so.
pub fn subcommand<'c>(parent: &'c Command, name: &str) -> Option<&'c Command> {
    let mut similar = parent
        .get_subcommands()
        .filter(|command| command.get_name().starts_with(name));
    parent
        .find_subcommand(name)
        .or_else(|| similar.next().filter(|_| similar.next().is_none()))
}

fn find<'c>(path: &[&'c Command], name: &str) -> Option<&'c Arg> {
    let mut flags = path.iter().rev().flat_map(|command| command.get_arguments());
    flags.find(|flag| is_named(flag, name))
}

fn is_named(flag: &Arg, name: &str) -> bool {
    match name.strip_prefix("--") {
        Some(long) => flag.get_long() == Some(long),
        None => flag.get_short().is_some_and(|letter| name == format!("-{letter}")),
    }
}

fn takes_next_word(flag: &Arg) -> bool {
    flag.get_action().takes_values() && !flag.is_require_equals_set()
}

/// Joins a flag and its value, with booleans and integers in their plain form.
fn with_value(flag: &Arg, name: &str, value: OsString) -> Result<OsString, String> {
    let kind = flag.get_value_parser().type_id();
    let text = value.to_string_lossy();
    let mut word = OsString::from(format!("{name}="));
    if kind == TypeId::of::<bool>() {
        word.push(boolean(name, &text)?.to_string());
    } else if kind == TypeId::of::<i64>() {
        // Go refuses `09`, but it has only one meaning.
        let number = go::parse_int(&text).or_else(|error| text.parse().map_err(|_| error));
        word.push(number.map_err(|error| invalid(name, &text, "Int", error))?.to_string());
    } else if kind == TypeId::of::<u64>() || kind == TypeId::of::<usize>() {
        let number = go::parse_uint(&text, 64).or_else(|error| text.parse().map_err(|_| error));
        word.push(number.map_err(|error| invalid(name, &text, "Uint", error))?.to_string());
    } else {
        word.push(&value);
    }
    Ok(word)
}

fn boolean(flag: &str, value: &str) -> Result<bool, String> {
    go::parse_bool(value).ok_or_else(|| invalid(flag, value, "Bool", go::NumberError::Syntax))
}

fn invalid(flag: &str, value: &str, kind: &str, error: go::NumberError) -> String {
    let reason = error.text();
    format!("invalid argument {value:?} for {flag:?} flag: strconv.Parse{kind}: parsing {value:?}: {reason}")
}

fn missing_value(flag: &str) -> String {
    if flag.starts_with("--") {
        format!("flag needs an argument: {flag}")
    } else {
        format!("flag needs an argument: '{}' in {flag}", &flag[1..])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_are_read_as_in_go() {
        let root = crate::etcdctl::command("etcdctl");
        let resolved = |line: &str| {
            let words: Vec<_> = line.split(' ').map(OsString::from).collect();
            let words = resolve(&words, &root)?;
            Ok(words.join(" ".as_ref()).into_string().unwrap())
        };
        for (line, wanted) in [
            ("etcdctl get --prefix=true a", "etcdctl get --prefix a"),
            ("etcdctl get --prefix=0 a -- --prefix=1", "etcdctl get a -- --prefix=1"),
            ("etcdctl del a --prefix --prefix=false", "etcdctl del a"),
            (
                "etcdctl -wjson --limit -1 get a --rev 0x10",
                "etcdctl get -wjson --limit=-1 a --rev=16",
            ),
            (
                "etcdctl --consistency s mem --hex list",
                "etcdctl mem list --consistency=s --hex",
            ),
            ("etcdctl get --password -- a", "etcdctl get --password=-- a"),
            ("etcdctl defrag --cluster=1", "etcdctl defrag --cluster"),
            (
                "etcdctl user add --interactive=0",
                "etcdctl user add --interactive=false",
            ),
            ("etcdctl elect -l=true a", "etcdctl elect -l a"),
            ("etcdctl make-mirror --prefix=t a", "etcdctl make-mirror --prefix=t a"),
            (
                "etcdctl lease timetolive --keys=T 1",
                "etcdctl lease timetolive --keys 1",
            ),
        ] {
            assert_eq!(resolved(line), Ok(wanted.to_owned()));
        }
        let error: String = resolved("etcdctl get --prefix=x a").unwrap_err();
        assert!(
            error.starts_with("invalid argument \"x\" for \"--prefix\" flag"),
            "{error}"
        );
    }
}
