//! Finds the command among the words of a command line, and rearranges them for the parser.

use std::ffi::OsString;

use clap::Args;

use super::GlobalFlags;

/// The position of the command among these words. Flags may come before it, also those of the command itself.
pub fn command_at(words: &[OsString]) -> Option<usize> {
    let mut at = 0;
    loop {
        let word = words.get(at)?.to_str()?;
        if !word.starts_with('-') {
            return Some(at);
        }
        at += if takes_value(word) { 2 } else { 1 };
    }
}

/// Moves the command before its flags, where the parser looks for it. `words` begins with the name of the program.
pub fn command_first(words: &[OsString]) -> Vec<OsString> {
    let mut words = words.to_vec();
    if let Some(at) = command_at(&words[1..]) {
        words[1..at + 2].rotate_right(1);
    }
    words
}

/// Whether the word after this flag is its value. As in etcdctl, that is so for all but the known ones without a value.
fn takes_value(flag: &str) -> bool {
    let known = GlobalFlags::augment_args(clap::Command::new(""));
    let is_switch = known.get_arguments().any(|argument| {
        let long = argument.get_long().map(|long| format!("--{long}"));
        argument.is_require_equals_set() && long.as_deref() == Some(flag)
    });
    !is_switch && flag != "--all-members" && may_take_next_word(flag)
}

/// The same guess for a flag whose command is not known yet. `-wjson` has its value already.
pub fn may_take_next_word(flag: &str) -> bool {
    let is_bare = (flag.starts_with("--") || flag.len() == 2) && !flag.contains('=');
    is_bare && !["-h", "--help", "--version"].contains(&flag)
}

/// Removes the global flags other than `kept`, for a command that needs no server. Aliases and runbooks pass them to all.
pub fn without_global_flags(words: &[OsString], kept: Option<&str>) -> Vec<OsString> {
    let global = GlobalFlags::augment_args(clap::Command::new(""));
    let is_removed = |word: &str| {
        let mut flags = global.get_arguments().filter(|flag| flag.get_long() != kept);
        flags.any(|flag| match word.strip_prefix("--") {
            Some(long) => long.split('=').next() == flag.get_long(),
            None => flag
                .get_short()
                .is_some_and(|letter| word.starts_with(&format!("-{letter}"))),
        })
    };
    let mut left = Vec::new();
    let mut words = words.iter().cloned();
    while let Some(word) = words.next() {
        match word.to_str() {
            Some("--") => left.extend(std::iter::once(word).chain(&mut words)),
            Some(flag) if is_removed(flag) && takes_value(flag) => drop(words.next()),
            Some(flag) if is_removed(flag) => {}
            _ => left.push(word),
        }
    }
    left
}

/// Joins the lists of endpoints, which may be given several times. Of other flags, the last one counts.
pub fn merge_endpoint_flags(words: &[OsString]) -> Vec<OsString> {
    const FLAG: &str = "--endpoints";
    let end = words.iter().position(|word| word == "--").unwrap_or(words.len());
    let (flags, rest) = words.split_at(end);
    let mut others = Vec::new();
    let mut lists = Vec::new();
    let mut flags = flags.iter();
    while let Some(word) = flags.next() {
        let text = word.to_str().unwrap_or_default();
        match text.strip_prefix(FLAG) {
            Some("") => lists.extend(flags.next().map(|list| list.to_string_lossy().into_owned())),
            Some(list) if list.starts_with('=') => lists.push(list[1..].to_owned()),
            _ => others.push(word.clone()),
        }
    }
    if !lists.is_empty() {
        others.push(format!("{FLAG}={}", lists.join(",")).into());
    }
    others.extend_from_slice(rest);
    others
}

/// Turns `help get` into `get --help`. `words` does not contain the program's name.
pub fn help_as_flag(words: &[OsString]) -> Option<Vec<OsString>> {
    let at = command_at(words).filter(|at| words[*at] == "help")?;
    Some([&words[at + 1..], &["--help".into()]].concat())
}
